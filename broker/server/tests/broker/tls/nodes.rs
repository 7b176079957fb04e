//! Certificates that belong to one node, and the change of running nodes from plaintext to TLS.

use std::io::Read as _;
use std::net::SocketAddr;

use millrace_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use millrace_protocol::messages::envelope::EnvelopeRequest;
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::vote::{VoteRequest, VoteRequestPartition, VoteRequestTopic};
use millrace_protocol::messages::write_share_group_state::{WriteShareGroupStateRequest, WriteStateData};
use millrace_protocol::{ErrorCode, Request, decode_from_bytes, encode_to_bytes};
use millrace_tests::{Connection, Millrace, Pki, local_address, partition, until, wait_for_replicas};

use super::{Client, assert_fails, millrace, properties, write_records};

const REFUSED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;

/// Sends a request of a flexible version on a new connection with the certificate of `user`.
fn ask<R: Request>(pki: &Pki, user: &str, address: SocketAddr, request: &R, version: i16) -> R::Response {
    let mut client = Client::connect(address, &properties(pki, Some(user)));
    let body = [&[0][..], &encode_to_bytes(request, version).unwrap()].concat();
    client.send(R::API_KEY.number(), version, &body).unwrap();
    let mut length = [0; 4];
    client.0.read_exact(&mut length).unwrap();
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    client.0.read_exact(&mut response).unwrap();
    decode_from_bytes(response.split_off(5).into(), version).unwrap()
}

fn fetch(topic: &str, replica_id: i32) -> FetchRequest {
    let partitions =
        vec![FetchPartition { partition_max_bytes: 1, current_leader_epoch: -1, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.to_owned(), partitions, ..Default::default() }];
    FetchRequest { replica_id, topics, ..Default::default() }
}

#[test]
fn running_nodes_change_to_certificates_with_which_each_acts_only_as_itself() {
    let pki = Pki::default();
    for name in ["broker-1", "broker-2", "broker-3", "admin"] {
        pki.issue(name, "ca");
    }
    let addresses = [(); 3].map(|()| [(); 4].map(|()| local_address()));
    let voters: Vec<_> = (1..=3).map(|id| format!("{id}@{}", addresses[id - 1][3])).collect();
    let mut brokers = [1, 2, 3].map(|id| {
        let [plain, tls, nodes, controller] = addresses[id - 1];
        let settings = [
            &format!("node.id={id}"),
            &format!("controller.quorum.voters={}", voters.join(",")),
            &format!("listeners=PLAINTEXT://{plain},SSL://{tls},BROKERS://{nodes},CONTROLLER://{controller}"),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,BROKERS:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "controller.listener.names=CONTROLLER",
            "inter.broker.listener.name=BROKERS",
            "ssl.client.auth=required",
            &pki.setting("ssl.keystore.location", &format!("broker-{id}.pem")),
            &pki.setting("ssl.truststore.location", "ca.crt"),
        ];
        Millrace::spawn_at(plain, &settings)
    });
    brokers.iter_mut().for_each(Millrace::wait_ready);
    let (admin, [plain, tls, nodes, _]) = (properties(&pki, Some("admin")), addresses[0]);
    until("three brokers", || {
        (millrace_tests::metadata(&mut brokers[0].connect(), None).brokers.len() == 3).then_some(())
    });
    millrace(
        "topics create t --partitions 1 --replication-factor 3 --config min.insync.replicas=3",
        tls,
        &admin,
    )
    .unwrap();
    let records = write_records(&pki, 1500);

    let secured = [
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,BROKERS:SSL,CONTROLLER:SSL",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:CN=admin;User:ANONYMOUS",
        "node.principal=User:CN=broker-{id}",
    ];
    for step in ["accept", "connect", "none"] {
        for broker in &mut brokers {
            broker.process.terminate();
            broker.respawn_with(&[&secured[..], &[&format!("inter.broker.tls.migration={step}")]].concat());
            broker.wait_ready();
            wait_for_replicas(plain, "t", &[1, 2, 3]);
            millrace(&format!("produce t --file {}", pki.path("records").display()), tls, &admin).unwrap();
        }
        assert_eq!(Connection::open(nodes).is_ready(), step != "none", "plaintext after {step:?}");
    }
    assert!(millrace("consume t --from-beginning --until-end", tls, &admin).unwrap() == records.repeat(9));

    let leader = partition(&mut brokers[0].connect(), "t").unwrap().leader_id;
    let [_, tls, nodes, controller] = addresses[leader as usize - 1];
    let (own, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let node = format!("broker-{own}");
    for (user, id, is_refused) in [(&*node, own, false), (&node, other, true), ("admin", own, true)] {
        let error = ask(&pki, user, nodes, &fetch("t", id), 12).responses[0].partitions[0].error_code;
        assert_eq!(error == ErrorCode::TOPIC_AUTHORIZATION_FAILED, is_refused, "{user} as {id}: {error}");
        let partitions = vec![VoteRequestPartition { replica_id: id, ..Default::default() }];
        let topics = vec![VoteRequestTopic { topic_name: "__cluster_metadata".to_owned(), partitions }];
        let errors = [
            ask(&pki, user, controller, &fetch("__cluster_metadata", id), 12).error_code,
            ask(&pki, user, controller, &VoteRequest { topics, ..Default::default() }, 0).error_code,
            ask(&pki, user, controller, &BrokerHeartbeatRequest { broker_id: id, ..Default::default() }, 0)
                .error_code,
        ];
        assert_eq!(errors.map(|error| error == REFUSED), [is_refused; 3], "{user} as {id}: {errors:?}");
    }
    let topics = vec![WriteStateData { partitions: vec![Default::default()], ..Default::default() }];
    let write = WriteShareGroupStateRequest { group_id: "g".to_owned(), topics };
    for (user, listener, is_refused) in [(&*node, nodes, false), ("admin", nodes, true), ("admin", tls, true)]
    {
        let error = ask(&pki, user, listener, &write, 0).results[0].partitions[0].error_code;
        assert_eq!(error == REFUSED, is_refused, "{user} writes the state of a share group: {error}");
    }
    assert_eq!(ask(&pki, "admin", controller, &EnvelopeRequest::default(), 0).error_code, REFUSED);
    let log = brokers[leader as usize - 1].process.output();
    assert!(log.contains(&format!("the certificate is not that of node {other}")), "{log}");
    // On a listener for clients, the certificate of a node is an ordinary user.
    assert_fails(millrace("topics create u", tls, &properties(&pki, Some(&node))), "uthoriz");
}

#[test]
fn a_node_principal_that_cannot_be_enforced_prevents_the_start() {
    let pki = Pki::default();
    pki.issue("broker-1", "ca");
    for (setting, cause) in [
        ("node.id=2", "the certificate is that of User:CN=broker-1, and not that of node 2"),
        ("ssl.client.auth=none", "listener SSL needs ssl.client.auth=required"),
        ("authorizer.class.name=", "it needs authorizer.class.name"),
        ("listener.security.protocol.map=SSL:PLAINTEXT", "whose protocol must be SSL and not PLAINTEXT"),
        ("node.principal=User:broker", "expected a principal with {id} once"),
    ] {
        let address = local_address();
        let settings = [
            &format!("listeners=SSL://{address}"),
            "node.id=1",
            "node.principal=User:CN=broker-{id}",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "ssl.client.auth=required",
            &pki.setting("ssl.keystore.location", "broker-1.pem"),
            &pki.setting("ssl.truststore.location", "ca.crt"),
            setting,
        ];
        let mut broker = Millrace::spawn_at(address, &settings);
        assert_ne!(broker.process.wait(), Some(0));
        assert!(broker.process.output().contains(cause), "{}", broker.process.output());
    }
}
