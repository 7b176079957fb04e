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
    let mut states =
        admin.topic_setting(names.iter().map(ToString::to_string).collect(), MIRROR_STATE).await?;
    states.retain(|_, state| MirrorState::parse(state).is_none_or(|state| state.is_read_only()));

    for group in observations.iter_mut().flatten() {
        group.mirrors = topics(group).into_iter().filter(|topic| states.contains_key(&**topic)).collect();
    }
    Ok(())
}

fn topics(group: &GroupObservation) -> BTreeSet<Arc<str>> {
    group.counted().map(|(partition, _)| &partition.topic).chain(group.errors.keys()).cloned().collect()
}
