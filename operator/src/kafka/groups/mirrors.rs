//! Finds the mirrors among the topics of groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_client::{Admin, ClientError, Feature};
use millrace_metadata::config::{MIRROR_STATE, MirrorState};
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
    let is_promoted = |state: &String| MirrorState::parse(state).is_some_and(|state| !state.is_read_only());

    for group in observations.iter_mut().flatten() {
        for topic in topics(group) {
            match states.get(&*topic).map(is_promoted) {
                Some(true) => group.reads_promoted = true,
                Some(false) => _ = group.mirrors.insert(topic),
                None => {}
            }
        }
    }
    Ok(())
}

fn topics(group: &GroupObservation) -> BTreeSet<Arc<str>> {
    group.counted().map(|(partition, _)| &partition.topic).chain(group.errors.keys()).cloned().collect()
}
