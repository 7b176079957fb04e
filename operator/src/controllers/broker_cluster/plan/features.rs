//! Enables transactions, the consumer group protocol and share groups when all brokers support them (KIP-584).

use kube::ResourceExt;
use millrace_client::Feature;

use super::action::{Action, Request};
use super::observed::Observed;
use super::pass::{Pass, Planned};
use super::roll::Step;

/// With any value but `true`, the operator changes no feature.
const ANNOTATION: &str = "millrace.dev/enable-features";
const LEVELS: [(&str, i16); 3] = [("group.version", 1), ("share.version", 2), ("transaction.version", 2)];

/// Whether the broker that returned these features supports all levels that the operator enables.
fn are_supported(features: &[Feature]) -> bool {
    LEVELS
        .iter()
        .all(|(name, level)| features.iter().any(|it| it.name == *name && it.supported.contains(level)))
}

/// The features whose levels are too low, with the wanted levels. Empty if the broker does not support all of them.
pub(crate) fn missing_levels(features: &[Feature]) -> Vec<(String, i16)> {
    let too_low =
        LEVELS.iter().filter(|(name, level)| level_of(features, name) < *level && are_supported(features));
    too_low.map(|(name, level)| ((*name).to_owned(), *level)).collect()
}

fn level_of(features: &[Feature], name: &str) -> i16 {
    features.iter().find(|feature| feature.name == name).map_or(0, |feature| feature.level)
}

/// Enables the features if all brokers run with the current spec, and none is added or removed.
pub(super) fn enable(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let is_allowed = seen.resource.object.annotations().get(ANNOTATION).is_none_or(|value| value == "true");
    let is_settled = pass.is_ready() && pass.removal == Step::Done && pass.voters == Step::Done;
    if !is_allowed || !is_settled {
        return Ok(Vec::new());
    }
    Ok(match seen.features()?.as_deref().map(missing_levels) {
        Ok(levels) if levels.is_empty() => Vec::new(),
        Ok(levels) => vec![Action::Brokers(Request::EnableFeatures(levels))],
        Err(error) => vec![Action::Log("cannot enable the features", error.clone())],
    })
}
