//! Checks which topics and groups a namespace may manage in a secured cluster.

use millrace_metadata::acls::ResourceKind;

use super::{EntityReconciler, EntityResource};
use crate::model::problem::Problem;
use crate::model::scope::{NOT_ALLOWED, Scope, prefixes};
use crate::runtime::index::KafkaEntity;

impl<E: EntityResource> EntityReconciler<'_, E> {
    /// In a secured cluster of another namespace, a resource manages only what a User next to it may name.
    pub(crate) fn check_scope(&self, is_creator: bool) -> Result<(), Problem> {
        match self.object.governing_topic() {
            Some(topic) => self.check_topics_in_scope([topic].iter()),
            None => self.check_name(E::ACL_KIND, &self.object.entity().name, is_creator),
        }
    }

    /// Like [`Self::check_scope`], for topics that the resource refers to.
    pub(crate) fn check_topics_in_scope<'t>(
        &self,
        mut topics: impl Iterator<Item = &'t String>,
    ) -> Result<(), Problem> {
        topics.try_for_each(|name| {
            let topic = KafkaEntity { name: name.clone(), ..self.object.entity() };
            self.check_name(
                ResourceKind::TOPIC,
                name,
                self.context.index.has_created(&self.key.namespace, &topic),
            )
        })
    }

    /// A resource in the namespace of a secured cluster may name any topic. This check is for a name that the operator chooses
    /// for it, because another namespace can read the topics that it owns.
    pub(crate) fn check_no_tenant_has(&self, name: &str) -> Result<(), Problem> {
        let topic = KafkaEntity { name: name.to_owned(), ..self.object.entity() };
        let (index, home) = (&self.context.index, topic.cluster.namespace.as_str());
        let security = index.cluster(&topic.cluster).and_then(|cluster| cluster.security);
        let Some(security) = security.filter(|_| self.key.namespace == home) else { return Ok(()) };

        let owner = index.owner(&index.topics, &topic);
        let owner = owner.as_ref().map(|owner| owner.namespace.as_str());
        tenant_of(name, home, owner, &prefixes(&security)).map_or(Ok(()), |tenant| {
            Err(Problem::new(NOT_ALLOWED, format!("it belongs to namespace {tenant}; free that name")))
        })
    }

    fn check_name(&self, kind: ResourceKind, name: &str, is_creator: bool) -> Result<(), Problem> {
        let (cluster, namespace) = (self.object.entity().cluster, self.key.namespace.as_str());
        let security = self.context.index.cluster(&cluster).and_then(|cluster| cluster.security);
        let Some(security) = security.filter(|_| namespace != cluster.namespace) else {
            return Ok(());
        };
        let (assigned, has_created) = (prefixes(&security), |_: &str| is_creator);
        let scope = Scope { namespace, prefixes: &assigned, has_created: &has_created };
        let Some(reason) = scope.refusal_of_name(kind, name, true) else { return Ok(()) };
        Err(Problem::new(
            NOT_ALLOWED,
            format!("{reason}; the cluster assigns prefixes in spec.security.users"),
        ))
    }
}

/// The namespace other than `home` that owns the Topic of this name, or has its longest prefix.
fn tenant_of<'a>(
    topic: &str,
    home: &str,
    owner: Option<&'a str>,
    prefixes: &[(&'a str, &str)],
) -> Option<&'a str> {
    let matching = || prefixes.iter().filter(|(_, prefix)| topic.starts_with(prefix));
    let longest = matching().map(|(_, prefix)| prefix.len()).max();
    let assigned = matching().filter(|(_, prefix)| Some(prefix.len()) == longest);
    owner.into_iter().chain(assigned.map(|(namespace, _)| *namespace)).find(|namespace| *namespace != home)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_belongs_to_the_tenant_that_claims_it_or_has_its_prefix() {
        let prefixes = [("shop", "dlq.shop"), ("kafka", "dlq.shop-audit")];
        let tenant = |topic, owner| tenant_of(topic, "kafka", owner, &prefixes);
        assert_eq!(tenant("dlq.payments", Some("bank")), Some("bank"));
        assert_eq!(tenant("dlq.shopping", None), Some("shop"));
        assert_eq!(tenant("dlq.shopping", Some("kafka")), Some("shop"));
        assert_eq!(tenant("dlq.payments", None), None);
        assert_eq!(tenant("dlq.payments", Some("kafka")), None);
        assert_eq!(tenant("dlq.shop-audit", None), None);
    }
}
