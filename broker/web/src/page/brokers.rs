//! The brokers of the cluster. A broker runs if the metadata says so and it has just answered.

use std::collections::HashMap;

use millrace_metadata::image::BrokerImage;
use millrace_service::Service;
use millrace_service::report::{Report, is_almost_full};
use serde_json::{Value, json};

use super::view::View;

/// The data directories of a broker together.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Disks {
    size_bytes: i64,
    free_bytes: i64,
    pub(super) has_error: bool,
    /// Whether one of them is.
    pub(super) is_almost_full: bool,
}

impl Disks {
    /// Those of another broker, if it has reported them.
    pub(super) fn reported(report: &Report) -> Option<Self> {
        let mut disks = Self::default();
        for directory in report.directories.as_ref()? {
            disks.add(directory.size_bytes, directory.free_bytes, directory.has_error);
        }
        Some(disks)
    }

    /// Adds a data directory. Sizes that are not known are negative.
    pub(super) fn add(&mut self, size_bytes: i64, free_bytes: i64, has_error: bool) {
        self.size_bytes += size_bytes.max(0);
        self.free_bytes += free_bytes.max(0);
        self.has_error |= has_error;
        self.is_almost_full |= is_almost_full(size_bytes, free_bytes);
    }
}

/// All registered brokers.
pub(super) fn rows(service: &Service, view: &View) -> Vec<Value> {
    let mut leaders: HashMap<i32, usize> = HashMap::new();
    let mut replicas: HashMap<i32, usize> = HashMap::new();
    for partition in view.image.topics.iter().flat_map(|topic| topic.partitions.values()) {
        *leaders.entry(partition.leader).or_default() += 1;
        partition.replicas.iter().for_each(|id| *replicas.entry(*id).or_default() += 1);
    }
    let count = |counts: &HashMap<i32, usize>, id| counts.get(&id).copied().unwrap_or(0);
    let rows = view.image.brokers.values().map(|broker| {
        let report = view.reports.get(&broker.id);
        let disks = if broker.id == view.node_id { Some(local_disks(service)) } else { report.and_then(Disks::reported) };
        json!({
            "id": broker.id,
            "address": broker.endpoints.first().map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)),
            "rack": broker.rack,
            "state": state(broker, view),
            "error": report.and_then(|report| report.error.as_deref()),
            "leaders": count(&leaders, broker.id),
            "replicas": count(&replicas, broker.id),
            "disks": disks.map(|disks| json!({
                "size": disks.size_bytes,
                "free": disks.free_bytes,
                "error": disks.has_error,
            })),
        })
    });
    rows.collect()
}

fn state(broker: &BrokerImage, view: &View) -> &'static str {
    match broker {
        _ if broker.fenced => "offline",
        _ if view.is_unreachable(broker.id) => "unreachable",
        _ if broker.in_controlled_shutdown => "stopping",
        _ => "running",
    }
}

fn local_disks(service: &Service) -> Disks {
    let mut disks = Disks::default();
    for data_dir in service.replicas().data_dirs() {
        let (size, free) =
            data_dir.space().map_or((-1, -1), |space| (space.size_bytes, space.usable_bytes()));
        disks.add(size, free, service.replicas().disk_error(data_dir).is_some());
    }
    disks
}
