//! What the levels of `metadata.version` permit.

use millrace_metadata::MetadataRecord;
use millrace_metadata::acls::{Authorizer, Operation, Requester, Resource, ResourceKind};
use millrace_metadata::controller::{
    ControllerApi, QuorumFeatures, Registration, broker_heartbeat, fence_broker, handle, register_broker,
    update_features,
};
use millrace_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use millrace_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use millrace_protocol::messages::metadata_records as r;
use millrace_protocol::messages::unregister_controller::UnregisterControllerRequest;
use millrace_protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};

use super::common::registration;
use super::*;

const METADATA: &str = "metadata.version";
const ELR: &str = "eligible.leader.replicas.version";
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// Two brokers in a cluster without other features.
fn cluster_at(level: i16) -> ClusterImage {
    let mut image = cluster(&[(1, None), (2, None)]);
    image.features.clear();
    image.features.insert(METADATA.to_owned(), level);
    image
}

fn send<R: ControllerApi>(image: &mut ClusterImage, request: &R) -> R::Response {
    let empty = ConfigMap::new();
    let settings = ControllerSettings { node_id: 1, static_configs: &empty };
    let rng = &mut Rng::with_seed(image.acls.iter().count() as u64);
    let decision = handle(
        image,
        QuorumFeatures { voters: &[], kraft_version: 1 },
        request.to_request(),
        &settings,
        100,
        rng,
    );
    *image = after(image, &decision);
    R::from_reply(decision.reply).expect("its reply")
}

/// Returns the records, or the reason for the refusal.
fn update(
    image: &ClusterImage,
    voters: &[i32],
    changes: &[(&str, i16, i8)],
) -> Result<Vec<MetadataRecord>, String> {
    let updates = changes.iter().map(|&(feature, max_version_level, upgrade_type)| FeatureUpdateKey {
        feature: feature.to_owned(),
        max_version_level,
        upgrade_type,
        ..Default::default()
    });
    let request = UpdateFeaturesRequest { feature_updates: updates.collect(), ..Default::default() };
    let empty = ConfigMap::new();
    let settings = ControllerSettings { node_id: 1, static_configs: &empty };
    let decision = update_features(QuorumFeatures { voters, kraft_version: 1 }, image, &request, &settings);
    match decision.reply.error_message {
        Some(message) => Err(message.rsplit_once(". ").expect("Kafka's message").1.to_owned()),
        None => Ok(decision.records),
    }
}

fn with_controller(image: &ClusterImage, controller_id: i32, max_supported_version: i16) -> ClusterImage {
    let feature =
        r::ControllerFeature { name: METADATA.to_owned(), min_supported_version: 7, max_supported_version };
    let record = r::RegisterControllerRecord { controller_id, features: vec![feature], ..Default::default() };
    image.apply(&[record.into()]).expect("valid").0
}

/// The image after its snapshot was written and read.
fn through_snapshot(image: &ClusterImage) -> ClusterImage {
    let encoded =
        image.snapshot_records().map(|record| record.encode(image.metadata_version()).expect("encodes"));
    let records: Vec<_> = encoded.map(|bytes| MetadataRecord::decode(bytes).expect("decodes")).collect();
    ClusterImage::new(&image.cluster_id).apply(&records).expect("valid").0
}

#[test]
fn records_have_the_versions_of_the_level() {
    for (level, version) in [(21, 1), (22, 1), (23, 2), (33, 2)] {
        let mut image = cluster_at(level);
        create(&mut image, vec![manual("t", &[(0, &[1])])]);
        alter(&mut image, 2, "t", &[(SET, "unclean.leader.election.enable", Some("true"))]);
        let mut records = fence_broker(&image, 1);
        image = image.apply(&records).expect("valid").0;
        // The only replica returns with a new disk.
        let empty = ConfigMap::new();
        let settings = ControllerSettings { node_id: 1, static_configs: &empty };
        let new_disk = Registration { log_dirs: vec![Uuid([5; 16])], ..registration(1, None) };
        records.extend(register_broker(&image, &new_disk, &settings, 100).records);
        records.extend(image.snapshot_records());
        records.retain(|it| matches!(it, MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_)));
        let versions: Vec<_> = records.iter().map(|it| it.encode(level).expect("encodes")[2]).collect();
        assert_eq!(versions, [version; 3], "level {level}");
        assert_eq!(through_snapshot(&image), image);
    }
}

#[test]
fn no_downgrade_leaves_a_level_that_has_changed_the_records() {
    let lowest = |from| {
        let image = cluster_at(from);
        (1..=from).find(|to| update(&image, &[], &[(METADATA, *to, SAFE_DOWNGRADE)]).is_ok())
    };
    assert_eq!([22, 23, 27, 29, 30, 31, 32, 33].map(lowest), [21, 23, 23, 23, 30, 30, 32, 33].map(Some));
    let refusal = update(&cluster_at(30), &[], &[(METADATA, 29, UNSAFE_DOWNGRADE)]);
    assert_eq!(refusal, Err("Unsafe metadata downgrade is not supported in this version.".to_owned()));
}

#[test]
fn eligible_leader_replicas_need_their_records() {
    let image = cluster_at(21);
    let refusal = update(&image, &[], &[(ELR, 1, UPGRADE)]).expect_err("too old");
    assert!(refusal.ends_with("depends on metadata.version level 23"), "{refusal}");
    // As `kafka-features.sh upgrade --release-version 4.4` sends it.
    let release = [(ELR, 1, UPGRADE), ("kraft.version", 1, UPGRADE), (METADATA, 33, UPGRADE)];
    let records = update(&image, &[], &release).expect("valid");
    assert_eq!(records[0], r::FeatureLevelRecord { name: METADATA.to_owned(), feature_level: 33 }.into());
    let (image, _) = image.apply(&records).expect("valid");
    assert!(image.is_elr_enabled() && !image.features.contains_key("kraft.version"));
}

#[test]
fn voters_must_support_a_new_level() {
    let image = with_controller(&cluster_at(27), 100, 27);
    let upgrade = |voters: &[i32]| update(&image, voters, &[(METADATA, 30, UPGRADE)]).err();
    assert_eq!(upgrade(&[1, 100]).as_deref(), Some("Controller 100 only supports versions 7-27"));
    assert!(upgrade(&[1, 101]).is_some_and(|reason| reason.starts_with("controller 101 has not registered")));
    assert_eq!(upgrade(&[1, 2]), None, "controller 100 has left the quorum");
}

#[test]
fn controllers_are_unregistered() {
    let unregister = |image: &mut ClusterImage, controller_id| {
        send(image, &UnregisterControllerRequest { controller_id }).error_code.name()
    };
    assert_eq!(unregister(&mut with_controller(&cluster_at(32), 100, 33), 100), "UNSUPPORTED_VERSION");
    let mut image = with_controller(&cluster_at(33), 100, 33);
    let errors = [1, 100, 100].map(|id| unregister(&mut image, id));
    assert_eq!(errors, ["INVALID_REQUEST", "NONE", "CONTROLLER_ID_NOT_REGISTERED"]);
    assert_eq!(through_snapshot(&image), cluster_at(33));
}

#[test]
fn a_cordoned_broker_gets_no_new_replicas() {
    let report = |image: &mut ClusterImage, cordoned_log_dirs| {
        let broker_epoch = image.broker(2).expect("registered").epoch;
        let request =
            BrokerHeartbeatRequest { broker_id: 2, broker_epoch, cordoned_log_dirs, ..Default::default() };
        let decision = broker_heartbeat(image, &request);
        *image = after(image, &decision);
        decision.records.len()
    };
    let cordoned = || Some(vec![directory(2)]);
    let setting = [(SET, "cordoned.log.dirs", Some("*"))];
    assert_eq!(report(&mut cluster_at(29), cordoned()), 0);
    assert!(alter(&mut cluster_at(29), 4, "2", &setting).contains("requires metadata.version >= 4.3-IV0"));

    let mut image = cluster_at(30);
    assert_eq!(alter(&mut image, 4, "2", &setting), "2: NONE\n");
    assert_eq!([cordoned(), cordoned(), None].map(|dirs| report(&mut image, dirs)), [1, 0, 0]);
    assert_eq!(through_snapshot(&image), image);
    assert_eq!(create(&mut image, vec![topic("one", 4, 1)]), "one: NONE\n");
    assert_eq!(image.topics.on_broker(2).count(), 0);
    assert!(create(&mut image, vec![topic("two", 1, 2)]).starts_with("two: INVALID_REPLICATION_FACTOR"));
    report(&mut image, Some(Vec::new()));
    assert_eq!(create(&mut image, vec![topic("two", 1, 2)]), "two: NONE\n");
}

#[test]
fn kafka_registers_brokers_with_cordoned_directories() {
    let log_dirs = vec![directory(3)];
    let cordoned_log_dirs = Some(log_dirs.clone());
    let record = r::RegisterBrokerRecord { broker_id: 3, log_dirs, cordoned_log_dirs, ..Default::default() };
    let bytes = MetadataRecord::from(record).encode(30).expect("encodes");
    let (image, _) = cluster_at(30).apply(&[MetadataRecord::decode(bytes).expect("decodes")]).expect("valid");
    assert!(image.is_cordoned(3) && through_snapshot(&image).is_cordoned(3));
}

#[test]
fn only_cordoned_directories_need_the_newest_record_versions() {
    // The frame version and the type precede the version.
    let version = |record: MetadataRecord| record.encode(30).expect("encodes")[2];
    for (cordoned_log_dirs, expected) in [(None, (3, 2)), (Some(Vec::new()), (4, 3))] {
        let registration =
            r::RegisterBrokerRecord { cordoned_log_dirs: cordoned_log_dirs.clone(), ..Default::default() };
        let change = r::BrokerRegistrationChangeRecord { cordoned_log_dirs, ..Default::default() };
        assert_eq!((version(registration.into()), version(change.into())), expected);
    }
}

#[test]
fn acls_apply_to_subnets() {
    const ALLOW: i8 = 3;
    const DENY: i8 = 2;
    let add = |image: &mut ClusterImage, permission_type, host: &str| {
        let read_topic = AclCreation {
            resource_type: 2,
            resource_name: "t".to_owned(),
            resource_pattern_type: 3,
            principal: "User:a".to_owned(),
            host: host.to_owned(),
            operation: 3,
            permission_type,
        };
        send(image, &CreateAclsRequest { creations: vec![read_topic] }).results[0].error_code
    };
    assert_eq!(add(&mut cluster_at(31), DENY, "10.0.0.0/8"), ErrorCode::UNSUPPORTED_VERSION);
    let mut image = cluster_at(32);
    for invalid in ["", "10.0.0.0/33", "10.0.0.0/", "10..0.0/8", "0é.0.0.0/8", "example.com/8"] {
        assert_eq!(add(&mut image, DENY, invalid), ErrorCode::INVALID_REQUEST, "{invalid}");
    }
    for (permission, host) in [
        (ALLOW, "10.0.0.0/8"),
        (DENY, "010.1.2.3/24"),
        (ALLOW, "2001:db8::/32"),
        (DENY, "2001:db8:1:0::0:0:0:1/64"),
    ] {
        assert_eq!(add(&mut image, permission, host), ErrorCode::NONE, "{host}");
    }
    let may_read = |address: &&str| {
        let requester = Requester::new("User:a".to_owned(), address.parse().expect("an address"));
        let topic = Resource { kind: ResourceKind::TOPIC, name: "t" };
        Authorizer::default().decide(&image.acls, &requester, Operation::READ, topic).allows()
    };
    let allowed = ["10.0.0.0", "10.255.255.255", "::ffff:10.1.3.0", "2001:db8::1"];
    let denied = ["10.1.2.0", "10.1.2.255", "::ffff:10.1.2.9", "11.0.0.0", "2001:db9::1", "2001:db8:1::2"];
    assert!(allowed.iter().all(may_read) && !denied.iter().any(may_read));
}
