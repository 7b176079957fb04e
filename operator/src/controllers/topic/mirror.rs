//! What a Topic does with a mirror: it adopts the topic, shows its phase, and adds no partitions. Has no side effects.

use millrace_crds::{Condition, ConditionStatus, TopicOrigin, TopicStatus};
use millrace_metadata::config::{MIRROR_STATE, MirrorPhase};

use crate::kafka::topics::TopicObservation;
use crate::model::conditions::{MIRRORING, has, is_false, is_true};
use crate::model::problem::Problem;

pub(super) const STOPPED: &str = "Stopped";

/// A mirror can fill an empty topic that the Topic has created. Its configs then come from the source, so the Topic
/// must not reset them. The namespace keeps its rights as the creator.
pub(super) fn adopt(status: &mut TopicStatus, topic: &TopicObservation, namespace: &str) {
    if status.origin == Some(TopicOrigin::Created) && topic.configs.contains_key(MIRROR_STATE) {
        status.origin = Some(TopicOrigin::Adopted);
        status.origin_namespace.get_or_insert_with(|| namespace.to_owned());
    }
}

/// Only the process creates a deleted mirror again. An empty topic in its place would look ready, and accept producers.
pub(super) fn check_creation(status: &TopicStatus) -> Result<(), Problem> {
    if has(&status.conditions, MIRRORING, ConditionStatus::True) {
        let message = "the mirror was deleted, and millrace mirror run has not created it again; for an ordinary topic, delete \
                       this Topic and apply it again";
        return Err(Problem::new("MirrorDeleted", message));
    }
    Ok(())
}

pub(super) fn cannot_grow(topic: &TopicObservation) -> Problem {
    let message = format!(
        "the topic is a mirror, and keeps the {} partitions of its source until it is promoted",
        topic.partition_count()
    );
    Problem::new("MirrorCannotGrow", message)
}

/// The condition Mirroring of a topic that is or was a mirror.
pub(crate) fn condition(topic: &TopicObservation) -> Option<Condition> {
    let state = topic.mirror_state()?;
    Some(match state.phase {
        MirrorPhase::Promoted => {
            is_false(MIRRORING, "Promoted", "the mirror was promoted, and accepts producers")
        }
        MirrorPhase::Sealed => is_true(MIRRORING, "Promoting", "the mirror is being promoted"),
        MirrorPhase::Stopped => {
            is_true(MIRRORING, STOPPED, format!("the mirror has stopped: {}", state.reason))
        }
        _ => is_true(
            MIRRORING,
            "ReadOnly",
            "the topic is a read-only mirror; millrace mirror status shows its lag",
        ),
    })
}
