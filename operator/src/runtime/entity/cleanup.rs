//! Deletes the entity of a deleted resource, if its deletion policy asks for that.

use kube::runtime::controller::Action;
use millrace_client::ClientError;

use super::{EntityReconciler, EntityResource};
use crate::kafka::monitor::Health;
use crate::kubernetes::error::ReconcileError;
use crate::kubernetes::finalizer;
use crate::model::conditions::{READY, is_false};
use crate::model::resource::is_paused;
use crate::runtime::cluster_access::{FIRST_RESPONSE_WAIT, check_restore, invalid_cluster};
use crate::runtime::index::KafkaEntity;

impl<E: EntityResource> EntityReconciler<'_, E> {
    pub(super) async fn clean_up(&mut self) -> Result<Action, ReconcileError> {
        if !finalizer::is_set(self.object) {
            return Ok(Action::await_change());
        }
        let entity = self.object.entity();
        if self.deletes(&entity) {
            match self.why_kept(&entity.cluster).await? {
                Some(reason) => {
                    let note = format!("{} {} was not deleted, because {reason}", E::NOUN, entity.name);
                    self.warn("Retained", note).await;
                }
                None => self.delete(&entity).await?,
            }
        }
        E::before_removal(self).await?;
        self.set_finalizer(false).await?;
        Ok(Action::await_change())
    }

    /// Whether the resource asks for the deletion of its entity, and is entitled to it.
    fn deletes(&self, entity: &KafkaEntity) -> bool {
        let index = &self.context.index;
        self.object.deletes_entity()
            && !is_paused(self.object)
            && self.check_scope(self.object.has_created(&self.status)).is_ok()
            && index.owner(E::claims(index), entity).as_ref() == Some(&self.key)
    }

    /// Deletes the entity. If that fails, the resource remains until another attempt succeeds, unless its
    /// namespace is being deleted.
    async fn delete(&mut self, entity: &KafkaEntity) -> Result<(), ReconcileError> {
        let deleted = match self.context.index.cluster(&entity.cluster) {
            Some(cluster) => {
                let monitor = match self.context.monitors.get(&entity.cluster, &cluster) {
                    // The operator has no certificate for a secured cluster.
                    Err(ClientError::Closed) if self.abandons_cleanup().await? => return Ok(()),
                    monitor => monitor?,
                };
                if monitor.health() == Health::Unknown {
                    return Err(ReconcileError::Postponed(FIRST_RESPONSE_WAIT));
                }
                let _permit = E::permits(&monitor).try_acquire().map_err(|_| ReconcileError::busy())?;
                let is_foreign = match check_restore(&entity.cluster, &cluster, monitor.cluster().as_deref())
                {
                    Err(error) if monitor.health() == Health::Reachable => Err(error.to_string()),
                    _ => monitor.if_reachable(self.object.is_foreign(&self.status, monitor.admin())).await,
                };
                match is_foreign {
                    Ok(true) => return Ok(()),
                    Ok(false) => monitor.if_reachable(E::delete(monitor.admin(), &entity.name)).await,
                    Err(reason) => Err(reason),
                }
            }
            None => Err(invalid_cluster(&entity.cluster)),
        };
        let Err(reason) = deleted else {
            self.event("Deleted", format!("{} {} was deleted", E::NOUN, entity.name)).await;
            self.controller.cleaned.lock().insert(self.key.clone());
            E::after_deletion(self).await;
            return Ok(());
        };
        if self.is_namespace_deleted().await? {
            return Ok(());
        }
        let message = format!(
            "the {noun} cannot be deleted: {reason}; to delete only the resource and keep the {noun}, set \
             spec.deletionPolicy to Retain",
            noun = E::NOUN
        );
        self.update_conditions(vec![is_false(READY, "DeletionBlocked", &message)]).await?;
        Err(ReconcileError::Waiting(message))
    }
}
