//! Broker settings of the node and of the cluster metadata.

use super::super::def::ConfigType::{Boolean, Int, List, Long, String};
use super::super::def::UpdateMode::ClusterWide;
use super::super::def::Validator::{Any, AtLeast, Custom, OneOf};
use super::super::def::{ConfigDef, Synonym, broker, same};

const NODE_ID_SYNONYMS: &[Synonym] = &[same("node.id"), same("broker.id")];

pub(super) static NODE: &[ConfigDef] = &[
    broker(
        "node.id",
        Int,
        Some("1"),
        AtLeast(0),
        "Id of this node, unique in the cluster. The broker stores it in the data directory at the first \
         start. Kafka has no default.",
    )
    .units(NODE_ID_SYNONYMS),
    broker(
        "broker.id",
        Int,
        None,
        AtLeast(-1),
        "Older name of node.id; -1 means not set. If both are set, they must be equal.",
    )
    .units(NODE_ID_SYNONYMS),
    broker(
        "process.roles",
        List,
        Some("broker,controller"),
        OneOf(&["broker", "controller"]),
        "Roles of this node. A node with the role controller is in controller.quorum.voters. Without the role \
         broker, it has no partitions and serves no clients.",
    ),
    broker(
        "broker.rack",
        String,
        None,
        Any,
        "Rack or availability zone of this broker. Replicas are spread over racks, and clients can read \
         it.",
    ),
    broker(
        "auto.create.topics.enable",
        Boolean,
        Some("true"),
        Any,
        "Create a missing topic when a client first asks for its metadata.",
    ),
    broker(
        "delete.topic.enable",
        Boolean,
        Some("true"),
        Any,
        "Allow topics to be deleted. If false, DeleteTopics fails with TOPIC_DELETION_DISABLED.",
    ),
    broker(
        "schema.registry.mode",
        String,
        None,
        OneOf(&["follow", "write"]),
        "Millrace only: with follow, the schema registry serves the topic _schemas while another registry writes it. \
         With write, only Millrace writes it. If it is not set, an existing topic is followed, and otherwise the first \
         change sets it to write.",
    )
    .dynamic(ClusterWide),
    broker(
        "default.replication.factor",
        Int,
        Some("1"),
        Custom {
            rule: "Value must be between 1 and 32767",
            check: |value| value.as_i64().is_some_and(|count| (1..=32_767).contains(&count)),
        },
        "Default replication factor of new topics. If you do not set it, it is 3 in a cluster of three or more brokers.",
    ),
    broker("num.partitions", Int, Some("1"), AtLeast(1), "Default number of partitions of new topics."),
    broker(
        "request.timeout.ms",
        Int,
        Some("30000"),
        AtLeast(1),
        "Has no effect: requests to other brokers have fixed timeouts. Clients have a setting of the same name.",
    ),
    broker(
        "controller.listener.names",
        List,
        None,
        Any,
        "Names of the listeners on which the controller serves other brokers. Clients do not see them. \
         Without such a listener, no other broker can join.",
    ),
    broker(
        "controller.quorum.voters",
        List,
        Some(""),
        Any,
        "The controllers, each as ID@HOST:PORT with a port of controller.listener.names: one, three or five. \
         They elect one of them, which decides as long as a majority is running. Other nodes join their \
         cluster. Empty means that this node is the only controller. After the first start, the list only has \
         the addresses; kafka-metadata-quorum changes the controllers.",
    ),
    broker(
        "controller.quorum.bootstrap.servers",
        List,
        Some(""),
        Any,
        "All controllers as HOST:PORT, instead of controller.quorum.voters, if their number can change. \
         Requires process.roles, unless it names a controller listener of this node. If none of them has a \
         cluster, the one with the lowest node.id creates it.",
    ),
    broker(
        "controller.quorum.auto.join.enable",
        Boolean,
        Some("true"),
        Any,
        "Whether a node with the role controller becomes a voter when it starts. If false, add it with \
         kafka-metadata-quorum; a voter with a replaced disk joins in any case. Kafka 4.2 has the default false.",
    ),
    broker(
        "existing.cluster.id",
        String,
        None,
        Any,
        "Millrace only: the id of the cluster that this node belongs to, as millrace cluster shows it. The node then \
         refuses the data of other clusters, and never creates a new cluster, even if it has lost its disk.",
    ),
    broker(
        "controller.quorum.fetch.timeout.ms",
        Int,
        Some("1000"),
        AtLeast(1),
        "Time without a response of the active controller after which the others elect another one. They do \
         not wait if its process has ended. Kafka's default is 2000.",
    ),
    broker(
        "controller.quorum.election.timeout.ms",
        Int,
        Some("300"),
        AtLeast(1),
        "Shortest time for an election of the active controller. Each attempt adds a random time up to the \
         same length. Kafka's default is 1000.",
    ),
    broker(
        "broker.heartbeat.interval.ms",
        Int,
        Some("500"),
        AtLeast(1),
        "Time between two heartbeats of a broker to the controller. Kafka's default is 2000.",
    ),
    broker(
        "broker.session.timeout.ms",
        Int,
        Some("3000"),
        AtLeast(1),
        "Time without heartbeats after which the controller moves the leaderships of a broker to others. The \
         controller does not wait if the broker's process has ended. Kafka's default is 9000.",
    ),
    broker(
        "auto.leader.rebalance.enable",
        Boolean,
        Some("true"),
        Any,
        "Let the first replica of each partition lead again when it is in sync, for example after its broker was \
         restarted. The controller does this for a few partitions at a time.",
    ),
    broker(
        "leader.imbalance.check.interval.seconds",
        Long,
        Some("300"),
        AtLeast(1),
        "How often the controller looks for partitions that another replica leads than the first.",
    ),
    broker(
        "metadata.log.dir",
        String,
        None,
        Any,
        "Directory of the metadata log. If not set, the first of log.dirs is used.",
    ),
    broker(
        "metadata.log.segment.bytes",
        Int,
        Some("1073741824"),
        AtLeast(8_388_608),
        "Size at which a new segment of the metadata log is started.",
    ),
    broker(
        "metadata.log.segment.ms",
        Long,
        Some("604800000"),
        Any,
        "Age at which a new segment of the metadata log is started.",
    ),
    broker(
        "metadata.log.max.record.bytes.between.snapshots",
        Long,
        Some("20971520"),
        AtLeast(1),
        "Bytes of metadata records after which the broker writes a snapshot and may delete older records.",
    ),
];
