//! Decides which of the brokers' volumes are expanded and which claims are deleted, and protects volumes whose claims a user has
//! deleted.

use millrace_crds::Condition;

use super::roll::Step;
use crate::controllers::broker_cluster::children::{Children, Volume};
use crate::controllers::broker_cluster::pools::NodeSet;
use crate::model::conditions::{CLAIM_DELETED, PERSISTENT_STORAGE, is_false};
use crate::model::quantity::bytes;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct VolumePlan {
    /// Claims that have to request the wanted size.
    pub resize: Vec<String>,
    /// Claims that requested it and do not have it yet.
    pub resizing: Vec<String>,
}

/// Compares the volumes with the wanted size. A volume that is larger remains.
pub(crate) fn plan(size: &str, volumes: &[Volume]) -> VolumePlan {
    let wanted = bytes(size).unwrap_or(0);
    let is_smaller = |size: &str| bytes(size).is_none_or(|bytes| bytes < wanted);
    let mut plan = VolumePlan::default();
    for volume in volumes {
        let (name, requested) = (&volume.name, &volume.requested);
        match &volume.capacity {
            // Kubernetes cannot resize it.
            None if is_smaller(requested) => plan.resizing.push(format!("{name} (not bound yet)")),
            Some(_) if is_smaller(requested) => plan.resize.push(name.clone()),
            Some(capacity) if is_smaller(capacity) => {
                // After a failure, a claim can request less (KEP-1790).
                if volume.is_infeasible && bytes(requested) > Some(wanted) {
                    plan.resize.push(name.clone());
                } else {
                    let message = volume.message.as_ref().map(|message| format!(" ({message})"));
                    plan.resizing.push(format!("{name}{}", message.unwrap_or_default()));
                }
            }
            _ => {}
        }
    }
    plan
}

/// What a volume needs to get the VolumeAttributesClass of the spec.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Modification {
    Request,
    Wait,
    /// With the reason.
    Stuck(&'static str),
}

/// `None` if the volume has the class, or has no storage yet. The claim template cannot change, so it does not name the class: a
/// misspelt one would keep all new claims Pending.
pub(super) fn modification(class: &str, volume: &Volume) -> Option<Modification> {
    volume.capacity.as_ref()?;
    if volume.attributes_class.as_deref() != Some(class) {
        return Some(Modification::Request);
    }
    match volume.modification.as_deref() {
        Some("Pending") => Some(Modification::Stuck("that class may not exist")),
        Some("Infeasible") => Some(Modification::Stuck("the storage driver has refused it")),
        // A driver that cannot change volumes reports nothing.
        _ => (volume.current_attributes_class.as_deref() != Some(class)).then_some(Modification::Wait),
    }
}

/// The volumes of a set of nodes.
pub(super) fn of(nodes: NodeSet<'_>, children: &Children) -> Vec<Volume> {
    children.volumes.iter().filter(|volume| nodes.has_claim(&volume.name)).cloned().collect()
}

/// The size to which the spec can be reduced while an expansion has not happened.
pub(crate) fn smallest_size(volumes: &[Volume]) -> Option<String> {
    let sizes = volumes.iter().flat_map(|volume| [Some(&volume.requested), volume.capacity.as_ref()]);
    let sizes: Option<Vec<&String>> = sizes.collect();
    sizes?.into_iter().min_by_key(|size| bytes(size)).cloned()
}

/// The condition PersistentStorage, while running brokers have claims that were deleted.
pub(super) fn deleted_claims(children: &Children) -> Option<Condition> {
    let deleted = children.deleted_claims();
    let claims = Vec::from_iter(deleted.iter().map(|(_, volume)| volume.name.as_str())).join(", ");
    let volumes =
        Vec::from_iter(deleted.iter().filter_map(|(_, volume)| volume.released_with_pod.as_deref()));
    let message = format!(
        "these volume claims were deleted, so their brokers lose all records when their pods stop: {claims}. The operator does not \
         restart these brokers. Keep the volumes with kubectl patch pv {} -p \
         '{{\"spec\":{{\"persistentVolumeReclaimPolicy\":\"Retain\"}}}}', and follow MillraceVolumeClaimDeleted in the runbook",
        volumes.join(" ")
    );
    (!deleted.is_empty()).then(|| is_false(PERSISTENT_STORAGE, CLAIM_DELETED, message))
}

/// Blocks the restart of a broker that would lose its volume. Even with other replicas, only a user may give up a volume.
pub(super) fn protect(step: Step, children: &Children) -> Step {
    match children.deleted_claims().into_iter().find(|(broker, _)| step == Step::Restart(*broker)) {
        Some((broker, Volume { name, .. })) => Step::Blocked(format!(
            "broker {broker} would lose its records, because its volume claim {name} was deleted; see the condition \
             PersistentStorage"
        )),
        None => step,
    }
}

/// Which of the claims that were never bound are deleted.
#[derive(Debug)]
pub(crate) enum UnboundClaims {
    All,
    Named(Vec<String>),
}

/// The unbound claims that remain of an earlier cluster, or of brokers that were removed before they were scheduled.
pub(crate) fn unused_claims(children: &Children) -> Option<UnboundClaims> {
    if children.stateful_set.is_none() && children.volumes.iter().any(|volume| volume.capacity.is_none()) {
        return Some(UnboundClaims::All);
    }
    (!children.unused_claims.is_empty()).then(|| UnboundClaims::Named(children.unused_claims.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(name: &str, requested: &str, capacity: Option<&str>) -> Volume {
        let capacity = capacity.map(str::to_owned);
        Volume { name: name.into(), requested: requested.into(), capacity, ..Volume::default() }
    }

    #[test]
    fn smaller_volumes_are_expanded_and_larger_ones_remain() {
        let volumes = [
            volume("data-0", "1Gi", Some("1Gi")),
            volume("data-1", "2Gi", Some("2Gi")),
            volume("data-2", "1024Gi", Some("1Ti")),
            volume("data-3", "2Gi", Some("1Gi")),
            volume("data-4", "2048Mi", None),
            volume("data-5", "1Gi", None),
        ];
        let resizing = vec!["data-3".into(), "data-5 (not bound yet)".into()];
        assert_eq!(plan("2Gi", &volumes), VolumePlan { resize: vec!["data-0".into()], resizing });
    }

    #[test]
    fn bound_volumes_get_the_attributes_class() {
        let needed = |capacity, class: Option<&str>, status: Option<&str>| {
            let (attributes_class, status) = (class.map(str::to_owned), status.map(str::to_owned));
            modification(
                "fast",
                &Volume { attributes_class, modification: status, ..volume("data-0", "1Gi", capacity) },
            )
        };
        let bound = Some("1Gi");
        assert_eq!(needed(None, None, None), None);
        assert_eq!(needed(bound, None, None), Some(Modification::Request));
        assert_eq!(needed(bound, Some("fsat"), Some("Pending")), Some(Modification::Request));
        assert_eq!(needed(bound, Some("fast"), Some("InProgress")), Some(Modification::Wait));
        for status in ["Pending", "Infeasible"] {
            assert!(matches!(needed(bound, Some("fast"), Some(status)), Some(Modification::Stuck(_))));
        }
        assert_eq!(needed(bound, Some("fast"), None), Some(Modification::Wait));
        let fast = || Some("fast".to_owned());
        let done = Volume {
            attributes_class: fast(),
            current_attributes_class: fast(),
            ..volume("data-0", "1Gi", bound)
        };
        assert_eq!(modification("fast", &done), None);
    }

    #[test]
    fn a_failed_expansion_can_be_reverted() {
        let failed = [Volume { is_infeasible: true, ..volume("data-0", "4Gi", Some("1Gi")) }];
        assert_eq!(plan("2Gi", &failed).resize, ["data-0"]);
        assert_eq!(plan("4Gi", &failed).resize, [""; 0]);
        assert_eq!(plan("1Gi", &failed), VolumePlan::default());
        assert_eq!(plan("2Gi", &[volume("data-0", "4Gi", Some("1Gi"))]).resize, [""; 0], "in progress");
        assert_eq!(smallest_size(&failed).as_deref(), Some("1Gi"));
        assert_eq!(smallest_size(&[volume("data-0", "2Gi", Some("20Gi"))]).as_deref(), Some("2Gi"));
        assert_eq!((smallest_size(&[volume("data-0", "2Gi", None)]), smallest_size(&[])), (None, None));
    }
}
