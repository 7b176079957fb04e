//! A cluster of Apache Kafka with feature levels or ACLs that Millrace lacks refuses new nodes of Millrace, and keeps its members.
//! A node with an authorizer joins a cluster with ACLs.

use std::net::SocketAddr;
use std::process::Command;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use millrace_tests::{
    CONTROLLER_ID, Connection, Millrace, MixedCluster, local_address, metadata, metric, paths, quorum, until,
};

const ACLS: &str = r#"millrace_unsupported_metadata{kind="acls"}"#;
const FEATURES: &str = r#"millrace_unsupported_metadata{kind="features"}"#;

/// Asserts that a node exits with these reasons, also when it starts again with the metadata that it has copied.
fn assert_refused(node: &mut Millrace, reasons: &[&str]) {
    for attempt in 1..=2 {
        if attempt == 2 {
            node.respawn();
        }
        assert_eq!(node.process.wait(), Some(1), "attempt {attempt}");
        let output = node.process.output();
        let refusal = output.lines().last().unwrap();
        assert!(reasons.iter().all(|reason| refusal.contains(reason)), "{output}");
    }
}

fn members(kafka: SocketAddr) -> (Vec<i32>, Vec<i32>) {
    let mut kafka = Connection::open(kafka);
    let mut brokers: Vec<_> = metadata(&mut kafka, None).brokers.iter().map(|each| each.node_id).collect();
    let mut voters: Vec<_> =
        quorum(&mut kafka).unwrap().current_voters.iter().map(|voter| voter.replica_id).collect();
    brokers.sort_unstable();
    voters.sort_unstable();
    (brokers, voters)
}

mod long {
    use super::*;

    #[test]
    fn new_nodes_do_not_join_a_cluster_with_unsupported_features_or_acls() {
        let settings = [
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
            "broker.heartbeat.interval.ms=500",
            "broker.session.timeout.ms=3000",
        ];
        let (controller, http) = (local_address(), local_address());
        let Some(cluster) = MixedCluster::start_at_release("3.8", controller, &settings) else {
            return paths::missing_tool("Kafka");
        };
        let kafka = cluster.start_kafka(1);
        let properties = std::fs::read_to_string(kafka.data.with_extension("properties")).unwrap();
        let servers = properties.lines().find(|line| line.starts_with("controller.quorum.")).unwrap();
        let spawn = |id: i32, roles: &str, own: &[&str]| {
            let (id, roles) = (format!("node.id={id}"), format!("process.roles={roles}"));
            let common = [&id, &roles, servers, "controller.listener.names=CONTROLLER"];
            Millrace::spawn_at(local_address(), &[&common, own].concat())
        };
        let listener = format!("listeners=CONTROLLER://{controller}");
        let mut new_controller = spawn(21, "controller", &[&listener]);
        let mut broker = spawn(11, "broker", &[&format!("http.listen={http}")]);
        for node in [&mut new_controller, &mut broker] {
            assert_refused(node, &["has metadata.version=20", "upgrade --feature metadata.version=21"]);
        }
        assert_eq!(members(kafka.address), (vec![1], vec![CONTROLLER_ID]));

        let upgrade = ["upgrade", "--feature", "metadata.version=21"];
        let _output = cluster.run_tool("org.apache.kafka.tools.FeatureCommand", kafka.address, &upgrade);
        broker.restart();
        assert_eq!((metric(http, ACLS), metric(http, FEATURES)), (Some(0.0), Some(0.0)));
        // Kafka's tool may send this to the broker of Millrace, which rejects it.
        let acl = AclCreation {
            resource_type: 2,
            resource_name: "t".to_owned(),
            resource_pattern_type: 3,
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission_type: 3,
        };
        let created =
            Connection::open(kafka.address).request(&CreateAclsRequest { creations: vec![acl.clone()] }, 2);
        assert!(created.results[0].error_code.is_ok(), "{created:?}");
        let assert_reported = |broker: &Millrace| {
            until("the member reports the ACL", || {
                let is_logged = broker.process.output().contains("has ACLs, which Millrace does not enforce");
                (is_logged && metric(http, ACLS) == Some(1.0)).then_some(())
            });
        };
        assert_reported(&broker);
        new_controller.respawn();
        for node in [&mut new_controller, &mut spawn(12, "broker", &[])] {
            assert_refused(node, &["has ACLs", "kafka-acls.sh --remove"]);
        }
        assert_eq!(members(kafka.address), (vec![1, 11], vec![CONTROLLER_ID]));

        // A node with an authorizer joins, and applies the ACLs that it has from Kafka's controller. It is no super user for itself.
        let own_http = local_address();
        let own = [settings[0], "allow.everyone.if.no.acl.found=true", &format!("http.listen={own_http}")];
        let mut enforcing = spawn(13, "broker", &own);
        enforcing.wait_ready();
        assert_eq!(metric(own_http, ACLS), Some(0.0));
        let mut client = enforcing.connect();
        let mut error = |topic| metadata(&mut client, Some(topic)).topics[0].error_code;
        assert_eq!(error("t"), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        assert_ne!(error("u"), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        // Kafka's controller accepts the changes that it forwards.
        let creations = vec![AclCreation { principal: "User:ANONYMOUS".to_owned(), ..acl }];
        let created = enforcing.connect().request(&CreateAclsRequest { creations }, 2);
        assert!(created.results[0].error_code.is_ok(), "{created:?}");
        until("the new ACL applies", || (error("t") != ErrorCode::TOPIC_AUTHORIZATION_FAILED).then_some(()));
        enforcing.process.terminate();

        // A member starts, even with a new disk.
        broker.process.terminate();
        std::fs::remove_dir_all(&broker.data).unwrap();
        broker.restart();
        assert_reported(&broker);

        let (_, servers) = servers.split_once('=').unwrap();
        let mut remove = Command::new("java");
        remove.args(["-XX:TieredStopAtLevel=1", "-cp"]).arg(paths::kafka_4_1_libs().unwrap().join("*"));
        remove.args(["org.apache.kafka.tools.AclCommand", "--remove", "--force", "--topic", "t"]);
        let removed =
            remove.args(["--bootstrap-controller", servers.split(',').next().unwrap()]).output().unwrap();
        assert!(removed.status.success(), "{removed:?}");
        until("the member reports no ACL", || (metric(http, ACLS) == Some(0.0)).then_some(()));
        new_controller.respawn();
        until("the controller is a voter", || {
            (members(kafka.address).1 == [21, CONTROLLER_ID]).then_some(())
        });
    }
}
