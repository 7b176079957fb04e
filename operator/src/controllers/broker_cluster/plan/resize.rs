//! Chooses the size of the volumes, which is that of the spec or up to `storage.maxSize` as they fill, and their attributes.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::LogDir;
use millrace_crds::Condition;

use super::action::{Action, Outcome};
use super::objects::{Change, Kind};
use super::observed::Observed;
use super::pass::{Pass, Planned};
use super::status::storage_resized;
use super::volumes::{self, Modification, UnboundClaims};
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::properties::log_dir;
use crate::controllers::broker_cluster::children::{Volume, claim_of};
use crate::controllers::broker_cluster::pools::NodeSet;
use crate::kubernetes::error::ReconcileError;
use crate::model::conditions::{STORAGE_RESIZED, is_false};
use crate::model::problem::Problem;
use crate::model::quantity::bytes;

/// How often the free space of volumes that may grow is read.
pub(super) const PERIOD: Duration = Duration::from_secs(20);
const ATTRIBUTES_REJECTED: &str = "AttributesRejected";

pub(super) fn is_automatic(cluster: &ValidatedCluster) -> bool {
    cluster.node_sets().filter_map(NodeSet::storage).any(|storage| storage.max_size.is_some())
}

/// Deletes the StatefulSet of a pool that has got no volume and now asks for less, because the size in it cannot change. The next
/// pass creates it again.
pub(super) fn recreate_empty_pool(pass: &mut Pass, _: &Observed<'_>) -> Planned {
    let is_too_large = |nodes: NodeSet<'_>| {
        let template = claim_of(pass.children.stateful_set_of(nodes)?)?.spec.as_ref()?;
        let requested = template.resources.as_ref()?.requests.as_ref()?.get("storage")?;
        Some(bytes(&requested.0)? > bytes(&nodes.pool?.storage.as_ref()?.size)?)
    };
    let is_empty = |nodes: &NodeSet<'_>| !pass.claims.iter().any(|claim| nodes.has_claim(&claim.name));
    let found = pass.cluster.node_sets().filter(is_empty).find(|nodes| is_too_large(*nodes) == Some(true));
    let Some(nodes) = found else { return Ok(Vec::new()) };
    let claims = volumes::of(nodes, &pass.children).into_iter().map(|volume| volume.name);
    Ok(vec![
        Action::Object(Change::Delete(Kind::StatefulSet, nodes.name())),
        Action::DeleteUnboundClaims(UnboundClaims::Named(claims.collect())),
        Action::Fail(ReconcileError::busy()),
    ])
}

pub(super) fn request(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let (unknown, mut actions) = (BTreeMap::new(), Vec::new());
    let disks = if is_automatic(&pass.cluster) && seen.is_reachable() { seen.disks()? } else { &unknown };
    for nodes in pass.cluster.node_sets() {
        let volumes = volumes::of(nodes, &pass.children);
        let Some((size, problem)) = wanted_size(nodes, &volumes, disks) else { continue };
        let plan = volumes::plan(&size, &volumes);
        actions.extend(plan.resize.into_iter().map(|name| Action::ResizeClaim { name, size: size.clone() }));
        pass.resize.pending.extend(plan.resizing);
        pass.resize.problem = pass.resize.problem.take().or(problem);

        let Some(class) = nodes.storage().and_then(|storage| storage.volume_attributes_class_name.as_ref())
        else {
            continue;
        };
        for volume in &volumes {
            let name = volume.name.clone();
            match volumes::modification(class, volume) {
                Some(Modification::Request) => {
                    actions.push(Action::ModifyClaim { name, class: class.clone() })
                }
                Some(Modification::Wait) => pass
                    .resize
                    .pending
                    .push(format!("{name} (the storage driver has not confirmed the class {class})")),
                Some(Modification::Stuck(reason)) => {
                    let message =
                        format!("volume {name} does not get the VolumeAttributesClass {class}: {reason}");
                    pass.resize.problem.get_or_insert(Problem::new(ATTRIBUTES_REJECTED, message));
                }
                None => {}
            }
        }
    }
    Ok(actions)
}

/// The condition StorageResized, after the actions of [`request`].
pub(super) fn condition(pass: &Pass, outcome: &Outcome) -> Condition {
    let resizing = [&pass.resize.pending[..], &outcome.resized_claims].concat();
    let rejected = outcome.class_rejection.as_ref().map(|rejection| {
        Problem::new(
            ATTRIBUTES_REJECTED,
            format!("the volumes cannot get storage.volumeAttributesClassName: {rejection}"),
        )
    });
    match (pass.resize.problem.as_ref().or(rejected.as_ref()), outcome.resize_rejection.as_deref()) {
        (Some(problem), None) if resizing.is_empty() => {
            is_false(STORAGE_RESIZED, problem.reason, &problem.message)
        }
        (_, rejection) => storage_resized(&resizing, rejection),
    }
}

/// The size for all volumes of a set, and why it is not enough. They grow together, so that a new or replaced volume has room for
/// as many records as the others. A step starts from the actual capacity, so none is added while one is in progress.
fn wanted_size(
    nodes: NodeSet<'_>,
    volumes: &[Volume],
    disks: &BTreeMap<i32, Vec<LogDir>>,
) -> Option<(String, Option<Problem>)> {
    let storage = nodes.storage()?;
    let Some(max) = &storage.max_size else { return Some((storage.size.clone(), None)) };
    // A request that the storage has not granted may be a mistake, and must not spread to the other volumes.
    let mut sizes = Vec::from_iter(volumes.chunks(1).filter_map(volumes::smallest_size));
    sizes.push(storage.size.clone());
    let mut problem = None;
    for volume in volumes {
        let (name, capacity) = (&volume.name, volume.capacity.as_deref().and_then(bytes));
        let Some((capacity, (total, free))) = capacity.zip(space(name, disks)) else { continue };
        if free >= total / 4 {
            continue;
        }
        let filling = format!("volume {name} is more than three quarters full");
        if Some(capacity) >= bytes(max) {
            let message = format!(
                "{filling}, and has reached {max}. Raise {}, or shorten the retention of topics",
                nodes.size_limit_field()?
            );
            problem = Some(Problem::new("MaxSizeReached", message));
        } else if total.abs_diff(capacity) > capacity / 4 {
            let message = format!(
                "{filling}, but a larger claim would not help: its file system is shared, or has not followed the last expansion"
            );
            problem = Some(Problem::new("FileSystemDiffers", message));
        } else {
            // Large steps, because some clouds allow only a few expansions a day.
            sizes.push(format!("{}Mi", (capacity + capacity / 2).div_ceil(1 << 20)));
        }
    }
    let largest = sizes.into_iter().max_by_key(|size| bytes(size))?;
    Some((std::cmp::min_by_key(max.clone(), largest, |size| bytes(size)), problem))
}

/// The total and the free bytes of a claim's file system.
fn space(claim: &str, disks: &BTreeMap<i32, Vec<LogDir>>) -> Option<(u128, u128)> {
    let (path, node) = (log_dir(claim.split_once('-')?.0), claim.rsplit_once('-')?.1.parse::<i32>().ok()?);
    let dir = disks.get(&node)?.iter().find(|dir| dir.path == path)?;
    Some((dir.total_bytes?.try_into().ok()?, dir.usable_bytes?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use millrace_protocol::ErrorCode;

    use super::*;
    use crate::controllers::broker_cluster::observe::tests::cluster;

    /// The size and the problem for a pool with this second disk. The numbers are GiB.
    fn wanted(requested: &str, capacity: &str, total: i64, free: i64) -> String {
        let cluster = cluster(
            "{storage: {size: 10Gi, maxSize: 20Gi}, pools: [{name: a, firstId: 7, replicas: 1, disks: 2}]}",
        );
        let (name, capacity) = ("data1-main-pool-a-7".to_owned(), Some(capacity.to_owned()));
        let volume = Volume { name, requested: requested.to_owned(), capacity, ..Volume::default() };
        let dir = LogDir {
            path: "/var/lib/millrace-data1/data".into(),
            error: ErrorCode::NONE,
            total_bytes: Some(total << 30),
            usable_bytes: Some(free << 30),
            replicas: Vec::new(),
        };
        let (size, problem) = wanted_size(cluster.set_of(7), &[volume], &[(7, vec![dir])].into()).unwrap();
        problem.map_or(size.clone(), |problem| format!("{size} {}", problem.reason))
    }

    #[test]
    fn volumes_grow_one_step_at_a_time_up_to_the_limit() {
        assert_eq!(wanted("10Gi", "10Gi", 10, 3), "10Gi");
        assert_eq!(wanted("100Ti", "10Gi", 10, 3), "10Gi", "the storage has refused it");
        assert_eq!(wanted("10Gi", "10Gi", 10, 2), "15360Mi");
        assert_eq!(wanted("16Gi", "16Gi", 16, 4), "16Gi");
        assert_eq!(wanted("17Gi", "17Gi", 17, 4), "20Gi", "before the default retention gives way at 80%");
        assert_eq!(wanted("15Gi", "10Gi", 10, 0), "15360Mi", "the step is in progress");
        assert_eq!(wanted("15Gi", "15Gi", 15, 9), "15Gi", "also for a new volume");
        assert_eq!(wanted("15Gi", "15Gi", 15, 1), "20Gi");
        assert_eq!(wanted("20Gi", "20Gi", 20, 1), "20Gi MaxSizeReached");
        assert_eq!(wanted("99Gi", "99Gi", 99, 90), "20Gi", "it was expanded by hand");
    }

    #[test]
    fn a_claim_does_not_grow_without_its_file_system() {
        assert_eq!(wanted("15Gi", "15Gi", 10, 1), "15Gi FileSystemDiffers");
        assert_eq!(wanted("10Gi", "10Gi", 500, 1), "10Gi FileSystemDiffers");
    }
}
