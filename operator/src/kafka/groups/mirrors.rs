//! Finds the mirrors among the topics of groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_client::{Admin, ClientError, Feature};
use millrace_metadata::config::{MIRROR_STATE, MirrorPhase, MirrorState};
use millrace_metadata::image::MIRROR_VERSION;

use super::GroupObservation;

/// Sends no request to a cluster that has never had a mirror.
pub(super) async fn add(
    admin: &Admin,
    features: &[Feature],
    observations: &mut [Result<GroupObservation, ClientError>],
) -> Result<(), ClientError> {
    if !features.iter().any(|feature| feature.name == MIRROR_VERSION && feature.level > 0) {
        return Ok(());
    }

    let names = BTreeSet::from_iter(observations.iter().flatten().flat_map(topics));
    let states = admin.topic_setting(names.iter().map(ToString::to_string).collect(), MIRROR_STATE).await?;

    for group in observations.iter_mut().flatten() {
        for topic in topics(group) {
            let Some(state) = states.get(&*topic) else { continue };
            let phase = MirrorState::parse(state).map(|state| state.phase);
            if phase == Some(MirrorPhase::Promoted) {
                group.reads_promoted = true;
            } else {
                group.reads_stopped |= phase == Some(MirrorPhase::Stopped);
                group.mirrors.insert(topic);
            }
        }
    }
    Ok(())
}

fn topics(group: &GroupObservation) -> BTreeSet<Arc<str>> {
    group.counted().map(|(partition, _)| &partition.topic).chain(group.errors.keys()).cloned().collect()
}
