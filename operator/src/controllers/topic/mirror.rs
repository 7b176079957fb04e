//! What a Topic does with a mirror: it shows its phase, and adds no partitions. Has no side effects.

use millrace_crds::Condition;
use millrace_metadata::config::MirrorPhase;

use crate::kafka::topics::TopicObservation;
use crate::model::conditions::{MIRRORING, is_false, is_true};
use crate::model::problem::Problem;

pub(super) const STOPPED: &str = "Stopped";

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
