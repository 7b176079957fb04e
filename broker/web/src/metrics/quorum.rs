//! Metrics of the metadata quorum, under the names of Strimzi's KRaft dashboard (`KafkaRaftMetrics`).

use millrace_metadata::image::ClusterImage;
use millrace_metadata::image::Unsupported;
use millrace_service::Service;
use millrace_service::report::QuorumReport;

use super::exposition::{Exposition, Labels};

pub(super) fn write_metrics(
    exposition: &mut Exposition,
    service: &Service,
    image: &ClusterImage,
    has_authorizer: bool,
) {
    let QuorumReport { status, voters, is_voter, repairs, .. } = service.quorum_report();
    let state = match status.leader {
        Some(leader) if leader == service.node_id() => "leader",
        _ if !is_voter => "observer",
        Some(_) => "follower",
        None => "unattached",
    };
    exposition
        .start_gauge("kafka_server_raftmetrics_current_state", "1 for the state of this node in the quorum.");
    exposition.write_sample(&Labels::new(&[("current_state", &state)]), 1);
    for (name, help, value) in [
        (
            "kafka_server_raftmetrics_current_leader",
            "Node id of the active controller, or -1.",
            status.leader.unwrap_or(-1).into(),
        ),
        (
            "kafka_server_raftmetrics_current_epoch",
            "Number of the last election of a controller.",
            status.epoch.into(),
        ),
        (
            "kafka_server_raftmetrics_high_watermark",
            "End of the committed metadata records.",
            status.high_watermark,
        ),
        (
            "kafka_server_raftmetrics_log_end_offset",
            "End of this node's metadata log.",
            service.metadata_log_end(),
        ),
        (
            "millrace_controller_connected",
            "1 while this node is the active controller or follows it. If 0, its metrics of partitions and groups may be outdated.",
            status.follows_controller().into(),
        ),
    ] {
        exposition.write_gauge(name, help, value);
    }
    exposition.write_gauge(
        "millrace_quorum_voters",
        "Number of nodes that elect the active controller.",
        voters.keys.len(),
    );
    exposition.write_gauge(
        "millrace_metadata_log_repairs",
        "How often this node has started with a damaged or incomplete metadata log or vote, since its disk was new.",
        repairs,
    );
    let unsupported = image.unsupported(has_authorizer);
    let acls = usize::from(unsupported.contains(&Unsupported::Acls));
    exposition.start_gauge(
        "millrace_unsupported_metadata",
        "1 if the cluster has feature levels that Millrace does not support, or ACLs and this node has no authorizer.",
    );
    for (kind, count) in [("acls", acls), ("features", unsupported.len() - acls)] {
        exposition.write_sample(&Labels::new(&[("kind", &kind)]), count.min(1));
    }
}
