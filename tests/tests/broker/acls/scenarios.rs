//! Clients with some permissions, changes of ACLs, clusters, and the HTTP listener.

use millrace_metadata::acls::{Acl, AclFilter, CLUSTER_NAME, Operation as O, PatternType, ResourceKind as K};
use millrace_protocol::header::{RequestHeader, request_header_version};
use millrace_protocol::messages as m;
use millrace_protocol::messages::fetch::FetchRequest;
use millrace_protocol::{ApiKey, ErrorCode, encode_to_bytes};
use millrace_tests::{Cluster, Connection, Millrace, http_get, local_address, records, until};

use super::every_api::{commit, new};
use super::{
    ADMIN, AUTHORIZER, GUEST, OPEN_AT_FIRST, OTHER_GUEST, allow, connect, create_acls, deny, errors, restrict,
};

const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

fn start(settings: &[&str]) -> (Millrace, Connection, Connection) {
    let broker =
        Millrace::start(&[&[AUTHORIZER, OPEN_AT_FIRST, "offsets.topic.num.partitions=2"], settings].concat());
    let (mut admin, guest) = (broker.connect(), connect(GUEST, broker.address));
    restrict(&mut admin);
    (broker, admin, guest)
}

fn write(connection: &mut Connection, topic: &str) -> ErrorCode {
    records::produce(connection, topic, records::batch(&[b"x"])).error_code
}

fn read(connection: &mut Connection, topic: &str) -> ErrorCode {
    records::fetch(connection, topic, 0, 1 << 20).error_code
}

fn topics(connection: &mut Connection) -> Vec<String> {
    let all = connection.request(&new!(metadata::MetadataRequest { topics: None }), 12);
    all.topics.into_iter().filter_map(|topic| topic.name).collect()
}

fn delete(admin: &mut Connection, filter: &AclFilter) -> m::delete_acls::DeleteAclsFilterResult {
    admin
        .request(&new!(delete_acls::DeleteAclsRequest { filters: vec![filter.into()] }), 3)
        .filter_results
        .remove(0)
}

fn describe(admin: &mut Connection, filter: &AclFilter) -> Vec<Acl> {
    let response = admin.request(&m::describe_acls::DescribeAclsRequest::from(filter), 3);
    response.resources.iter().flat_map(Acl::described).collect()
}

#[test]
fn a_denial_has_precedence_and_implies_nothing() {
    let (mut broker, mut admin, mut guest) = start(&[]);
    for topic in ["orders", "orders-eu", "payments"] {
        broker.create_topic(topic, &[]);
    }
    let denial = deny(GUEST, O::READ, K::TOPIC, "orders-*");
    let acls = [
        allow(GUEST, O::READ, K::TOPIC, "orders"),
        allow(GUEST, O::READ, K::TOPIC, "orders-eu"),
        denial.clone(),
    ];
    create_acls(&mut admin, &acls);
    let check = |guest: &mut Connection| {
        assert_eq!(
            ["orders", "orders-eu", "payments"].map(|topic| read(guest, topic)),
            [ErrorCode::NONE, DENIED, DENIED]
        );
        assert_eq!(write(guest, "orders"), DENIED);
        assert_eq!(topics(guest), ["orders", "orders-eu"]);
    };
    check(&mut guest);
    let request = new!(metadata::MetadataRequest {
        topics: None,
        include_topic_authorized_operations: true,
        include_cluster_authorized_operations: true
    });
    let response = guest.request(&request, 10);
    let operations: Vec<_> = response.topics.iter().map(|topic| topic.topic_authorized_operations).collect();
    assert_eq!(operations, [1 << O::READ.0 | 1 << O::DESCRIBE.0, 1 << O::DESCRIBE.0]);
    assert_eq!(response.cluster_authorized_operations, 0);

    let log = broker.process.output();
    let has_line = |parts: &[&str]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(has_line(&["audit", "denied", GUEST, "Fetch", "TOPIC:orders-eu", "PREFIXED:orders-"]), "{log}");
    assert!(has_line(&["audit", "allowed", ADMIN, "CreateTopics", "TOPIC:payments"]), "{log}");
    assert!(has_line(&["audit", "ACL created", &denial.to_string()]), "{log}");

    broker.process.kill();
    broker.restart();
    let mut guest = connect(GUEST, broker.address);
    check(&mut guest);
    assert_eq!(delete(&mut broker.connect(), &denial.into()).matching_acls.len(), 1);
    assert_eq!(read(&mut guest, "orders-eu"), ErrorCode::NONE);
}

#[test]
fn each_topic_and_group_of_a_request_is_checked() {
    let (broker, mut admin, mut guest) = start(&[]);
    broker.create_topic("theirs", &[]);
    let own = [O::CREATE, O::WRITE, O::READ].map(|operation| allow(GUEST, operation, K::TOPIC, "own*"));
    create_acls(&mut admin, &own);
    create_acls(
        &mut admin,
        &[allow(GUEST, O::READ, K::GROUP, "own"), allow(GUEST, O::DESCRIBE, K::TOPIC, "seen")],
    );

    let topic = |name: &str| {
        new!(create_topics::CreatableTopic {
            name: name.to_owned(),
            num_partitions: 1,
            replication_factor: 1
        })
    };
    let created = guest
        .request(&new!(create_topics::CreateTopicsRequest { topics: vec![topic("new"), topic("own")] }), 7);
    let results: Vec<_> =
        created.topics.iter().map(|it| (&*it.name, it.error_code, it.topic_config_error_code)).collect();
    assert_eq!(results, [("own", ErrorCode::NONE, DENIED), ("new", DENIED, ErrorCode::NONE)]);
    assert!(!format!("{created:?}").contains("retention.ms"));
    let names = ["own-auto", "seen", "unseen"]
        .map(|name| new!(metadata::MetadataRequestTopic { name: Some(name.to_owned()) }));
    let used = guest.request(
        &new!(metadata::MetadataRequest { topics: Some(names.to_vec()), allow_auto_topic_creation: true }),
        12,
    );
    assert_eq!(
        used.topics.iter().map(|it| it.error_code).collect::<Vec<_>>(),
        [ErrorCode::NONE, DENIED, DENIED]
    );
    assert_eq!(topics(&mut admin), ["own", "own-auto", "theirs"]);

    let producer =
        guest.request(&new!(init_producer_id::InitProducerIdRequest { transactional_id: None }), 4);
    assert_eq!(producer.error_code, ErrorCode::NONE, "WRITE on a topic is enough");
    let mut both = records::produce_request("theirs", 0, -1, Some(records::batch(&[b"x"])));
    both.topic_data
        .push(m::produce::TopicProduceData { name: "own".to_owned(), ..both.topic_data[0].clone() });
    assert_eq!(errors(&format!("{:?}", guest.request(&both, 12))), ["TOPIC_AUTHORIZATION_FAILED"]);
    assert_eq!(["own", "theirs"].map(|topic| records::read_all(&mut admin, topic).len()), [1, 0]);

    guest.request(&new!(find_coordinator::FindCoordinatorRequest { key: "own".to_owned() }), 3);
    for group in ["own", "theirs"] {
        until("offsets are committed", || {
            errors(&format!("{:?}", admin.request(&commit(group, &["theirs"], 7), 8)))
                .is_empty()
                .then_some(())
        });
    }
    let committed = guest.request(&commit("own", &["own", "theirs"], 1), 8);
    assert_eq!(errors(&format!("{committed:?}")), ["TOPIC_AUTHORIZATION_FAILED"]);
    let offsets = |connection: &mut Connection| {
        let all = connection
            .request(&new!(offset_fetch::OffsetFetchRequest { group_id: "own".to_owned(), topics: None }), 7);
        let mut offsets: Vec<_> =
            all.topics.iter().map(|topic| topic.partitions[0].committed_offset).collect();
        offsets.sort_unstable();
        offsets
    };
    assert_eq!((offsets(&mut guest), offsets(&mut admin)), (vec![1], vec![1, 7]));
    let topic =
        new!(offset_fetch::OffsetFetchRequestTopic { name: "theirs".to_owned(), partition_indexes: vec![0] });
    let named = guest.request(
        &new!(offset_fetch::OffsetFetchRequest { group_id: "own".to_owned(), topics: Some(vec![topic]) }),
        7,
    );
    let partitions: Vec<_> = named
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|it| (it.error_code, it.committed_offset))
        .collect();
    assert_eq!(partitions, [(DENIED, -1)]);
    let groups = guest.request(&new!(list_groups::ListGroupsRequest {}), 4).groups;
    assert_eq!(groups.iter().map(|group| &*group.group_id).collect::<Vec<_>>(), ["own"]);

    // The client id of Kafka's tools does not open internal topics, although the client is on this machine.
    create_acls(&mut admin, &[allow(GUEST, O::WRITE, K::TOPIC, "*")]);
    let mut write_internal = || {
        let header = RequestHeader {
            request_api_key: 0,
            request_api_version: 12,
            correlation_id: 1,
            client_id: Some("__admin_client".to_owned()),
        };
        let header = encode_to_bytes(&header, request_header_version(ApiKey::Produce, 12)).unwrap();
        let request = records::produce_request("__consumer_offsets", 0, -1, Some(records::batch(&[b"x"])));
        guest.send_frame(&[header, encode_to_bytes(&request, 12).unwrap()].concat());
        guest.receive::<m::produce::ProduceRequest>(12).responses[0].partition_responses[0].error_code
    };
    assert_eq!(write_internal(), ErrorCode::INVALID_TOPIC_EXCEPTION);
    create_acls(&mut admin, &[allow(GUEST, O::ALTER, K::CLUSTER, CLUSTER_NAME)]);
    assert_ne!(write_internal(), ErrorCode::INVALID_TOPIC_EXCEPTION);
}

#[test]
fn a_fetch_session_belongs_to_its_client_and_follows_the_acls() {
    let (broker, mut admin, mut guest) = start(&[]);
    broker.create_topic("t", &[]);
    let permission = allow(GUEST, O::READ, K::TOPIC, "t");
    create_acls(&mut admin, &[permission.clone(), allow(OTHER_GUEST, O::READ, K::TOPIC, "t")]);
    let request = records::fetch_request("t", 0, 1 << 20);
    let session_id = guest.request(&FetchRequest { session_epoch: 0, ..request.clone() }, 12).session_id;
    assert_ne!(session_id, 0);
    let next =
        |session_epoch| FetchRequest { session_id, session_epoch, topics: Vec::new(), ..request.clone() };

    let mut other = connect(OTHER_GUEST, broker.address);
    assert_eq!(other.request(&next(1), 12).error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    other.request(&next(-1), 12);
    assert_eq!(
        guest.request(&next(1), 12).error_code,
        ErrorCode::NONE,
        "another client has closed the session"
    );

    // READ is not enough to act as a follower.
    let as_follower = guest.request(&FetchRequest { replica_id: 2, ..request.clone() }, 12);
    assert_eq!(as_follower.responses[0].partitions[0].error_code, DENIED);

    guest.send(&FetchRequest { min_bytes: 1, max_wait_ms: 25_000, ..next(2) }, 12);
    assert!(guest.is_idle_for(std::time::Duration::from_millis(200)));
    delete(&mut admin, &permission.into());
    assert_eq!(write(&mut admin, "t"), ErrorCode::NONE);
    for response in [guest.receive::<FetchRequest>(12), guest.request(&next(3), 12)] {
        let partition = &response.responses[0].partitions[0];
        assert_eq!((partition.error_code, partition.high_watermark), (DENIED, -1));
    }
}

#[test]
fn acls_are_validated_limited_and_filtered() {
    let (_broker, mut admin, _) = start(&[]);
    let valid = allow(GUEST, O::READ, K::GROUP, "app*");
    let acls = [
        Acl { kind: K::CLUSTER, ..valid.clone() },
        Acl { name: String::new(), ..valid.clone() },
        Acl { kind: K::ANY, ..valid.clone() },
        Acl { pattern: PatternType::MATCH, ..valid.clone() },
        Acl { operation: O(99), ..valid.clone() },
        Acl { principal: "alice".to_owned(), ..valid.clone() },
        valid.clone(),
        valid.clone(),
    ];
    let create = |admin: &mut Connection, acls: &[Acl]| {
        let request =
            new!(create_acls::CreateAclsRequest { creations: acls.iter().map(Into::into).collect() });
        admin.request(&request, 3).results.iter().map(|result| result.error_code).collect::<Vec<_>>()
    };
    assert_eq!(
        create(&mut admin, &acls),
        [&[ErrorCode::INVALID_REQUEST; 6][..], &[ErrorCode::NONE; 2]].concat()
    );
    create_acls(&mut admin, std::slice::from_ref(&valid));
    let of_group =
        |pattern| AclFilter { kind: K::GROUP, name: Some("app-1".to_owned()), pattern, ..AclFilter::ANY };
    assert_eq!(
        describe(&mut admin, &of_group(PatternType::MATCH)),
        [allow(ADMIN, O::ALL, K::GROUP, "*"), valid]
    );
    assert_eq!(describe(&mut admin, &of_group(PatternType::ANY)), []);
    assert_eq!(delete(&mut admin, &of_group(PatternType(0))).error_code, ErrorCode::INVALID_REQUEST);

    let many: Vec<_> =
        (0..10_001).map(|number| allow(OTHER_GUEST, O::READ, K::TOPIC, &format!("t{number}"))).collect();
    assert_eq!(create(&mut admin, &many), [ErrorCode::POLICY_VIOLATION; 10_001]);
    many.chunks(10_000).for_each(|acls| create_acls(&mut admin, acls));
    let all = AclFilter { host: Some(OTHER_GUEST.to_owned()), ..AclFilter::ANY };
    assert_eq!(delete(&mut admin, &all).error_code, ErrorCode::INVALID_REQUEST);
    assert_eq!(describe(&mut admin, &all).len(), 10_001);
}

#[test]
fn only_a_super_user_changes_the_password_of_a_super_user() {
    let (_broker, mut admin, _) = start(&["super.users=User:root"]);
    let mut remove = |name: &str| {
        let deletions = vec![new!(alter_user_scram_credentials::ScramCredentialDeletion {
            name: name.to_owned(),
            mechanism: 1
        })];
        admin
            .request(
                &new!(alter_user_scram_credentials::AlterUserScramCredentialsRequest {
                    deletions: deletions
                }),
                0,
            )
            .results[0]
            .error_code
    };
    assert_eq!(remove("root"), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    assert_ne!(remove("alice"), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
}

#[test]
fn http_shows_only_health_and_metrics() {
    let http = local_address();
    // Not even if clients without a login are super users, as they are for nodes with PLAINTEXT listeners.
    let (broker, mut admin, _) =
        start(&[&format!("http.listen={http}"), "http.records.enable=true", "super.users=User:ANONYMOUS"]);
    broker.create_topic("secret", &[]);
    write(&mut admin, "secret");
    for path in
        ["/api/topic?name=secret", "/api/group?name=secret", "/api/records?topic=secret", "/log-level"]
    {
        let (status, text) = http_get(http, path);
        assert!(status == 403 && text.contains("authorizer"), "{path}: {status} {text}");
    }
    let mut put = Connection::open(http);
    put.send_bytes(b"PUT /log-level HTTP/1.0\r\nContent-Length: 5\r\n\r\ndebug");
    let response = std::io::read_to_string(put.stream()).unwrap();
    assert!(response.starts_with("HTTP/1.0 403"), "{response}");
    let (_, status) = http_get(http, "/api/status?find=secret");
    assert!(status.contains(r#""offline_partitions":0"#) && !status.contains("secret"), "{status}");
    assert_eq!(["/", "/livez", "/readyz", "/metrics"].map(|path| http_get(http, path).0), [200; 4]);
}

#[test]
fn super_users_form_a_cluster_in_which_all_brokers_have_the_acls() {
    let mut cluster = Cluster::start(3, &[AUTHORIZER, "super.users=User:ANONYMOUS"]);
    cluster.create_topic(1, "t", 1, 3);
    let acls = [1, 2, 3].map(|id| allow(GUEST, O::READ, K::TOPIC, &format!("t{id}")));
    for (broker, acl) in cluster.brokers.iter().zip(&acls) {
        create_acls(&mut broker.connect(), std::slice::from_ref(acl));
    }
    cluster.brokers.iter_mut().for_each(|broker| broker.process.kill());
    cluster.brokers.iter_mut().for_each(Millrace::respawn);
    for broker in &mut cluster.brokers {
        broker.wait_ready();
        assert_eq!(describe(&mut broker.connect(), &AclFilter::ANY), acls);
    }
    until("a record is replicated", || {
        cluster.brokers.iter().find(|broker| write(&mut broker.connect(), "t").is_ok())
    });
}

#[test]
fn a_node_without_the_acls_answers_only_super_users() {
    // The other controllers never start, so this one cannot know whether the cluster has ACLs.
    let (address, controller, directory) = (local_address(), local_address(), tempfile::tempdir().unwrap());
    std::fs::create_dir(directory.path().join("data")).unwrap();
    std::fs::write(
        directory.path().join("data/meta.properties"),
        "version=1\ncluster.id=MillraceTestsMixed000w\nnode.id=1\ndirectory.id=MillraceTestsNode0001w\n",
    )
    .unwrap();
    let listeners = format!("listeners=PLAINTEXT://{address},CONTROLLER://{controller}");
    let voters =
        format!("controller.quorum.voters=1@{controller},2@{},3@{}", local_address(), local_address());
    let settings = [AUTHORIZER, OPEN_AT_FIRST, &listeners, &voters, "controller.listener.names=CONTROLLER"];
    let mut node = Millrace::spawn_with(&[], address, directory.path(), &settings);
    assert_eq!(node.process.wait(), Some(2));
    assert!(node.process.output().contains("super.users must list"), "{}", node.process.output());

    // The controllers would refuse each other's votes.
    node.respawn_with(&["super.users=User:node"]);
    assert_eq!(node.process.wait(), Some(2));

    node.respawn_with(&[
        "super.users=User:node",
        &format!("{listeners},NODES://{}", local_address()),
        "controller.listener.names=NODES,CONTROLLER",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,NODES:SASL_PLAINTEXT",
        "sasl.mechanism.controller.protocol=PLAIN",
        "listener.name.nodes.sasl.enabled.mechanisms=PLAIN",
        "listener.name.nodes.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=\"node\" password=\"secret\" user_node=\"secret\";",
    ]);
    let mut client = until("the node listens", || Connection::try_open(controller));
    let describe = new!(describe_cluster::DescribeClusterRequest {});
    client.send(&describe, 0);
    client.wait_until_closed();
    until("the reason is logged", || {
        node.process.output().contains("User:ANONYMOUS is not in super.users").then_some(())
    });

    node.process.kill();
    node.respawn_with(&["super.users=User:ANONYMOUS"]);
    let mut client = until("the node listens", || Connection::try_open(controller));
    assert_eq!(client.request(&describe, 0).cluster_id, "MillraceTestsMixed000w");
}
