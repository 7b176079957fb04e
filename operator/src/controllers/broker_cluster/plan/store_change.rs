//! Keeps the brokers on their object store while it may have the only copy of the old records of tiered topics.

use kube::ResourceExt;

use super::action::Action;
use super::observed::Observed;
use super::pass::{Pass, Planned};
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::kafka::monitor::Health;
use crate::kubernetes::error::ReconcileError;
use crate::model::problem::Problem;

/// The annotation of a BrokerCluster that allows one change of the [`location`], as `OLD to NEW`.
const ACCEPT_ANNOTATION: &str = "millrace.dev/accept-object-storage";
const NO_LOCATION: &str = "none";
const TOPICS_SHOWN: usize = 10;

/// Where brokers write their backup: `URL`, or `URL@ENDPOINT`.
fn location(url: &str, endpoint: Option<&str>) -> String {
    Vec::from_iter(std::iter::once(url).chain(endpoint).map(|part| part.trim_end_matches('/'))).join("@")
}

fn location_in_spec(cluster: &ValidatedCluster) -> Option<String> {
    let store = cluster.object_storage.as_ref().filter(|store| store.backup != Some(false))?;
    Some(location(&store.url, store.endpoint.as_deref()))
}

fn location_in_properties(file: &str) -> Option<String> {
    let value = |name: &str| file.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let url =
        value("object.storage.url").filter(|_| value("object.storage.backup.enable") != Some("false"))?;
    Some(location(url, value("object.storage.endpoint")).replace(r"\\", r"\"))
}

/// Refuses another location, or none, unless no topic is tiered or the user has accepted this change.
pub(super) fn check(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if seen.resource.is_settled() {
        return Ok(Vec::new());
    }
    let in_spec = location_in_spec(&pass.cluster);
    let wanted = in_spec.as_deref().unwrap_or(NO_LOCATION);
    let Some(current) = location_in_properties(seen.properties()?).filter(|it| it.as_str() != wanted) else {
        return Ok(Vec::new());
    };
    let change = format!("{current} to {wanted}");
    // No copy makes up for a removal, so it is accepted only while the brokers cannot name their tiered topics.
    let can_accept = in_spec.is_some() || matches!(seen.health, Health::Unreachable(_));
    if can_accept && seen.resource.object.annotations().get(ACCEPT_ANNOTATION) == Some(&change) {
        return Ok(Vec::new());
    }
    let accept = format!("annotate the BrokerCluster with {ACCEPT_ANNOTATION}='{change}'");
    let (cause, remedy) = match seen.health {
        Health::Unknown => return Ok(vec![Action::Fail(ReconcileError::busy())]),
        Health::Reachable => {
            let topics = seen.tiered_topics()?;
            if topics.is_empty() {
                return Ok(Vec::new());
            }
            let remedy = match in_spec {
                Some(_) => format!(
                    "make sure that {wanted} has these records, without overwriting a backup there, and then {accept}"
                ),
                None => "turn off tiering for these topics, which deletes their old records".to_owned(),
            };
            (format!("the tiered topics {} read their old records from it", listing(topics)), remedy)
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
