//! Keeps the brokers on their object store while it may have the only copy of the old records of tiered topics.

use kube::ResourceExt;

use super::action::Action;
use super::observed::Observed;
use super::pass::{Pass, Planned};
use crate::api::error::ReconcileError;
use crate::broker_cluster::ValidatedCluster;
use crate::kafka::monitor::Health;
use crate::problem::Problem;

/// The annotation of a StatefulSet with the [`location`] in its brokers' files.
pub(super) const LOCATION_ANNOTATION: &str = "millrace.dev/object-storage";
/// The annotation of a BrokerCluster that allows the change to one [`location`].
const ACCEPT_ANNOTATION: &str = "millrace.dev/accept-object-storage";
const NO_LOCATION: &str = "none";
const TOPICS_SHOWN: usize = 10;

/// Where the brokers write their backup: `URL`, or `URL@ENDPOINT`.
pub(super) fn location(cluster: &ValidatedCluster) -> Option<String> {
    let store = cluster.object_storage.as_ref().filter(|store| store.backup != Some(false))?;
    let parts = [&store.url].into_iter().chain(&store.endpoint).map(|part| part.trim_end_matches('/'));
    Some(Vec::from_iter(parts).join("@"))
}

/// Refuses another location, or none, unless no topic is tiered or the user has accepted it.
pub(super) fn check(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let location = location(&pass.cluster);
    let wanted = location.as_deref().unwrap_or(NO_LOCATION);
    let current = pass.children.stateful_sets().find_map(|set| set.annotations().get(LOCATION_ANNOTATION));
    let accepted = seen.resource.object.annotations().get(ACCEPT_ANNOTATION);
    let Some(current) = current.filter(|it| *it != wanted && accepted.is_none_or(|it| it != wanted)) else {
        return Ok(Vec::new());
    };
    let accept = format!("annotate the BrokerCluster with {ACCEPT_ANNOTATION}={wanted}");
    let (cause, remedy) = match seen.health {
        Health::Unknown => return Ok(vec![Action::Fail(ReconcileError::busy())]),
        Health::Reachable => {
            let topics = seen.tiered_topics()?;
            if topics.is_empty() {
                return Ok(Vec::new());
            }
            let remedy = match location {
                Some(_) => format!("copy the backup to the new location, and then {accept}"),
                None => "turn off tiering for these topics, which deletes their old records".to_owned(),
            };
            (format!("only it has the old records of the tiered topics {}", listing(topics)), remedy)
        }
        // There has never been a backup, and the change may be what lets the brokers start.
        Health::Unreachable(_) if seen.resource.status.backup_url.is_none() => return Ok(Vec::new()),
        Health::Unreachable(_) => (
            "the operator cannot ask them whether only that store has the old records of tiered topics"
                .to_owned(),
            format!("make sure that no topic needs that store, and then {accept}"),
        ),
    };
    let message = format!(
        "the brokers keep the object store {current}, because {cause}. Take the change of objectStorage back, or {remedy}"
    );
    Ok(vec![Action::fail(Problem::new("ObjectStorageInUse", message))])
}

fn listing(topics: &[String]) -> String {
    match topics.split_at_checked(TOPICS_SHOWN) {
        Some((shown, more @ [_, ..])) => format!("{} and {} more", shown.join(", "), more.len()),
        _ => topics.join(", "),
    }
}
