//! Restores of whole clusters and of single topics from a backup.

mod mistakes;
mod positions;
mod scheduled;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::config::ClientConfig;
use millrace_client::net::RequestOptions;
use millrace_client::{
    Admin, Client, ClientError, CommittedOffset, ConfigResource, ElectionType, NewTopic, OffsetSpec,
    Producer, ProducerConfig, QuotaEntity, Record, ResourceKind, TopicPartition, TransactionalProducer,
};
use millrace_metadata::acls::{self, Acl, Operation, PatternType, PermissionType};
use millrace_protocol::messages::backup::DescribeBackupResponse;
use millrace_protocol::messages::create_acls::CreateAclsRequest;
use millrace_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponseTopic};
use millrace_protocol::messages::schema_registry::SchemaRegistryRequest;
use millrace_protocol::{ErrorCode, Uuid};
use millrace_runtime::clock::now_ms;
use millrace_security::sasl::{ITERATIONS_DEFAULT, SaltedPassword, ScramHash};
use millrace_storage::sim::{Call, Fault, Faults};
use millrace_storage::{Backup, envelope};
use millrace_tests::jobs::configure;
use millrace_tests::pipeline::{Pipeline, list_offset, read_committed};
use millrace_tests::records::fetch_request;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::SETTINGS;
use super::cluster::{CLIENT_PORT, Cluster, Crash};
use super::network::{HostId, address_of};
use super::seeds::simulate;
use super::topic::{
    COMPACTED, Nodes, SMALL_SEGMENTS, STEP_MAX, Topic, create_with, scenario, seconds, within,
};
use super::workload::{committed_offset, connect};

const INTERVAL: Duration = seconds(2);
const BACKUP: [&str; 4] = [
    "object.storage.url=file:///backups",
    "object.storage.upload.interval.ms=2000",
    "transaction.state.log.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=1",
];
const LATEST: &str = "object.storage.restore.from=latest";
const AUTHORIZER: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];
/// After this time, no write of a destroyed cluster can still reach the store.
const OUTAGE: Duration = seconds(70);
const RECOVERY_MAX: Duration = seconds(150);

fn admin_of(cluster: &mut Cluster) -> Admin {
    Admin::new(Client::new(cluster.client()).unwrap())
}

async fn create(admin: &Admin, name: &str, replicas: &[i32], settings: &[&str]) -> TopicPartition {
    let topic =
        NewTopic { name: name.to_owned(), assignments: vec![replicas.to_vec()], ..NewTopic::default() };
    create_with(admin, topic, settings).await;
    TopicPartition::new(name, 0)
}

fn producer_config(client: ClientConfig) -> ProducerConfig {
    let defaults = ProducerConfig::new("");
    ProducerConfig {
        client: ClientConfig { in_flight_max: defaults.client.in_flight_max, ..client },
        ..defaults
    }
}

/// Writes a batch for each value, whose key is its first byte.
async fn write(cluster: &mut Cluster, topic: &str, values: impl IntoIterator<Item = String>) {
    let producer = Producer::new(producer_config(cluster.client())).await.unwrap();
    for value in values {
        let (key, value) = (Some(&value.as_bytes()[..1]), Some(value.as_bytes()));
        let record = Record { partition: Some(0), key, value, ..Record::to(topic) };
        producer.send(record).await.unwrap().await.unwrap();
    }
}

fn numbers(range: std::ops::Range<usize>) -> impl Iterator<Item = String> {
    range.map(|number| number.to_string())
}

/// Waits until the state of the backup meets a condition.
async fn await_backup(
    admin: &Admin,
    condition: impl Fn(&DescribeBackupResponse) -> bool,
) -> DescribeBackupResponse {
    within(RECOVERY_MAX, async || match admin.describe_backup().await {
        Ok(backup) if condition(&backup) => Ok(backup),
        other => Err(format!("{other:?}")),
    })
    .await
}

/// Waits for a complete restore point that has all that was written so far.
async fn await_point(admin: &Admin) -> DescribeBackupResponse {
    let after_ms = now_ms() + INTERVAL.as_millis() as i64 / 2;
    await_backup(admin, |backup| backup.complete_point_ms > after_ms).await
}

async fn await_restore(admin: &Admin) -> DescribeBackupResponse {
    await_backup(admin, |it| !it.restored_from.is_empty() && !it.is_restoring).await
}

async fn describe(
    client: &ClientConfig,
    id: HostId,
    topic: &str,
) -> Result<MetadataResponseTopic, ClientError> {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    Ok(connect(client, id).await?.send(request).await?.topics.remove(0))
}

/// Creates the topic `name` from the backup, or returns why that is refused.
async fn restore_as(admin: &Admin, name: &str, from: &str) -> Result<TopicPartition, String> {
    let configs = vec![("object.storage.restore.from".to_owned(), from.to_owned())];
    let topic = NewTopic { name: name.to_owned(), configs, ..NewTopic::default() };
    let created = admin.create_topics(vec![topic], false).await.unwrap().remove(0).1;
    created.map(|_| TopicPartition::new(name, 0)).map_err(|error| error.to_string())
}

/// Waits until node 1 has refused to restore the cluster, and returns why.
async fn refusal(cluster: &mut Cluster) -> String {
    format!("{:#}", timeout(STEP_MAX, cluster.wait_until_failed(1)).await.expect("the node has started"))
}

/// The word after `prefix` in a message.
fn word_after<'a>(message: &'a str, prefix: &str) -> &'a str {
    message.split_once(prefix).expect(message).1.split(' ').next().unwrap()
}

/// The objects of the backup with this name.
fn objects(cluster: &Cluster, backup: &str) -> BTreeMap<String, Bytes> {
    cluster.store.objects().into_iter().filter(|(key, _)| key.starts_with(backup)).collect()
}

/// The key of the first data object of a topic.
fn data_object(cluster: &Cluster, topic_id: Uuid) -> String {
    let directory = format!("{topic_id}/0/0");
    cluster.store.objects().into_keys().find(|key| key.contains(&directory)).unwrap()
}

/// Lets only the client with this configuration use a resource.
async fn reserve(client: &ClientConfig, kind: acls::ResourceKind, name: &str, others: &[Operation]) {
    let host = client.client_id.strip_prefix("client-").unwrap().parse().unwrap();
    let allow = |host: String, operation| Acl {
        kind,
        name: name.to_owned(),
        pattern: PatternType::LITERAL,
        principal: "User:ANONYMOUS".to_owned(),
        host,
        operation,
        permission: PermissionType::ALLOW,
    };
    let mut all = vec![allow(address_of(host, 0).ip().to_string(), Operation::ALL)];
    all.extend(others.iter().map(|operation| allow("*".to_owned(), *operation)));
    let request = CreateAclsRequest { creations: all.iter().map(Into::into).collect() };
    let response = connect(client, 1).await.unwrap().send(request).await.unwrap();
    assert!(response.results.iter().all(|result| result.error_code.is_ok()), "{response:?}");
}

/// Destroys all disks, and starts `brokers` empty nodes with further `settings`.
async fn replace(cluster: &mut Cluster, brokers: HostId, controllers: HostId, settings: &[&str]) {
    cluster.destroy(controllers, settings);
    sleep(OUTAGE).await;
    (1..=brokers).for_each(|id| cluster.start_broker(id));
}

#[test]
fn pipelines_and_restores_survive_random_faults() {
    simulate("restores::pipelines_and_restores_survive_random_faults", 1, disaster);
}

/// All disks are destroyed while leaders change. The new cluster has another size, and loses nodes during its restore.
async fn disaster(seed: u64) {
    let mut random = fastrand::Rng::with_seed(!seed);
    let settings = [&SETTINGS[..], &BACKUP, &["leader.imbalance.check.interval.seconds=3"]].concat();
    let mut cluster = Cluster::start(seed, 3, 3, &settings);
    let admin = admin_of(&mut cluster);
    Pipeline::prepare(&admin).await;
    let mut pipeline = Pipeline::start("before", || cluster.client(), random.fork());
    timeout(RECOVERY_MAX, pipeline.advance(5)).await.expect("the pipeline does not start");
    let name = await_point(&admin).await.backup;
    cluster.store.set_faults(Faults::all(0.02));
    for _ in 0..random.u8(1..4) {
        let id = random.u8(1..=3);
        match random.u8(..3) {
            0 => cluster.stop_broker(id).await,
            1 => cluster.crash_broker(id, Crash::Kill),
            _ => cluster.crash_broker(id, Crash::PowerFailure),
        }
        sleep(Duration::from_millis(random.u64(..3_000))).await;
        cluster.start_broker(id);
        timeout(RECOVERY_MAX, pipeline.advance(random.usize(1..20))).await.expect("the pipeline has stopped");
    }
    let is_calm = seed.is_multiple_of(2);
    if is_calm {
        cluster.store.set_faults(Faults::all(0.0));
        await_point(&admin).await;
    } else {
        cluster.crash_broker(random.u8(1..=3), Crash::PowerFailure);
    }
    sleep(Duration::from_millis(random.u64(..2 * INTERVAL.as_millis() as u64))).await;
    cluster.check_processes().await;

    let (mut acknowledged, destroyed, destroyed_ms) = (pipeline.acknowledged(), Instant::now(), now_ms());
    let brokers = random.u8(1..=4);
    let factor = brokers.min(3);
    let mut settings = vec![LATEST.to_owned(), format!("transaction.state.log.replication.factor={factor}")];
    if brokers != 3 {
        settings.push(format!("object.storage.restore.brokers={brokers}"));
    }
    drop((pipeline, admin));
    cluster.destroy(if brokers < 3 { 1 } else { 3 }, &Vec::from_iter(settings.iter().map(String::as_str)));
    cluster.store.clear_faults();
    sleep(OUTAGE).await;
    let source = objects(&cluster, &name);
    let root = Backup::open(&cluster.store.store(), &name).await.unwrap().cluster;
    let (newest, complete) = (root.newest.unwrap(), root.newest_complete.unwrap());
    if newest.number > complete.number + 2 {
        let time = jiff::Timestamp::from_millisecond(complete.time_ms).unwrap();
        cluster.configure(&[&format!("object.storage.restore.time={time}")]);
    }
    let lost = Duration::from_millis(destroyed_ms.saturating_sub(complete.time_ms).max(0).unsigned_abs());
    eprintln!("seed {seed}: onto {brokers} brokers, from {complete:?} of {newest:?}, which is {lost:?} old");
    assert!(!is_calm || lost <= INTERVAL + seconds(1), "the newest complete point is {lost:?} old");
    acknowledged.retain(|record| destroyed - record.time > lost + seconds(1));

    cluster.store.set_faults(Faults { latency_max: seconds(1) / 2, ..Faults::default() });
    for id in 1..=brokers {
        cluster.start_broker(id);
        sleep(Duration::from_millis(random.u64(..2_000))).await;
    }
    let admin = admin_of(&mut cluster);
    let mut pipeline = Pipeline::start("after", || cluster.client(), random.fork());
    for _ in 0..random.u8(..5) {
        let (id, wait_max) = (random.u8(1..=brokers), Duration::from_millis(random.u64(..8_000)));
        let crash = if brokers >= 3 && random.bool() { Crash::PowerFailure } else { Crash::Kill };
        cluster.crash_after_writes(id, random.usize(1..200), wait_max, crash).await;
        sleep(Duration::from_millis(random.u64(..2_000))).await;
        cluster.start_broker(id);
        sleep(Duration::from_millis(random.u64(..3_000))).await;
    }
    assert_eq!(await_restore(&admin).await.restored_point_ms, complete.time_ms);
    timeout(RECOVERY_MAX, pipeline.advance(10)).await.expect("the pipeline does not continue");
    timeout(RECOVERY_MAX, pipeline.audit(&acknowledged)).await.expect("the pipeline does not finish");
    let described = describe(&cluster.client(), 1, "copies").await.unwrap();
    assert!(
        described.partitions.iter().all(|it| it.replica_nodes.len() == usize::from(factor)),
        "{described:?}"
    );
    assert_ne!(await_point(&admin).await.backup, name, "the new cluster writes a backup of its own");
    assert!(objects(&cluster, &name) == source, "the restore has changed its source");
    cluster.check_processes().await;
}

/// Also, a restore needs no permission to write, and `latest` follows a chain of restores.
#[test]
fn a_restore_brings_back_topics_positions_users_and_quotas() {
    let settings = [&BACKUP[..], &[LATEST, "log.cleaner.backoff.ms=500"]].concat();
    scenario(Nodes::Three, &settings, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let plain = create(&admin, "plain", &[1, 2, 3], &["max.message.bytes=5000", SMALL_SEGMENTS]).await;
        let table = create(&admin, "table", &[2, 3, 1], &COMPACTED).await;
        let emptied = create(&admin, "emptied", &[3], &[]).await;
        for topic in ["plain", "emptied"] {
            write(&mut cluster, topic, numbers(0..30)).await;
        }
        for _ in 0..12 {
            write(&mut cluster, "table", numbers(10..20).chain([fastrand::alphabetic().to_string()])).await;
            sleep(seconds(1)).await;
        }
        let deleted = admin.delete_records(vec![(plain.clone(), 7), (emptied.clone(), 30)]).await.unwrap();
        assert!(deleted.iter().all(|(_, result)| result.is_ok()), "{deleted:?}");
        let position = vec![(plain.clone(), CommittedOffset::at(20))];
        admin.alter_group_offsets("readers", position).await.unwrap().remove(0).1.unwrap();
        configure(&admin, ResourceKind::Group, "workers", &[("share.delivery.count.limit", "7")]).await;
        configure(&admin, ResourceKind::Broker, "", &[("log.segment.bytes", "2000000")]).await;
        let password = SaltedPassword::new(ScramHash::Sha256, "secret", ITERATIONS_DEFAULT).unwrap();
        admin.set_password("alice", &password).await.unwrap();
        let rate = [("producer_byte_rate", Some(1e6))];
        admin.alter_client_quotas(&QuotaEntity::user("alice"), &rate).await.unwrap();

        let state = async |cluster: &mut Cluster| {
            let (admin, mut state) = (admin_of(cluster), Vec::new());
            for partition in [&plain, &table, &emptied] {
                let start = list_offset(&admin, partition, OffsetSpec::Earliest).await;
                let end = list_offset(&admin, partition, OffsetSpec::Latest).await;
                let id = describe(&cluster.client(), 1, &partition.topic).await.unwrap().topic_id;
                // Compaction continues, and keeps the last value of each key.
                let mut records = read_committed(cluster.client(), partition).await;
                if *partition == table {
                    let latest = BTreeMap::from_iter(records.into_iter().map(|it| (it.1[0], it)));
                    records = latest.into_values().collect();
                }
                state.push(format!("{partition} {id} {start}..{end} {records:?}"));
            }
            for (kind, name) in [(ResourceKind::Topic, "plain"), (ResourceKind::Group, "workers")] {
                let resource = ConfigResource { kind, name: name.to_owned() };
                let found = admin.describe_configs(vec![resource], Default::default()).await.unwrap();
                state.push(format!("{found:?}"));
            }
            let position = within(STEP_MAX, async || {
                committed_offset(&admin, "readers", &plain).await.ok_or_else(String::new)
            });
            state.push(format!("{}", position.await));
            state.push(format!("{:?}", admin.list_users().await.unwrap()));
            state.push(format!("{:?}", admin.describe_client_quotas(&[]).await.unwrap()));
            state
        };
        let first = await_point(&admin).await.backup;
        let mut expected = state(&mut cluster).await;

        cluster.store.inject(Call::Put, &first, Fault::Deny, usize::MAX);
        cluster.store.inject(Call::Delete, &first, Fault::Deny, usize::MAX);
        replace(&mut cluster, 3, 3, &[]).await;
        let admin = admin_of(&mut cluster);
        assert_eq!(await_restore(&admin).await.restored_from, first);
        assert_eq!(state(&mut cluster).await, expected);

        write(&mut cluster, "plain", numbers(30..40)).await;
        let second = await_point(&admin).await.backup;
        expected = state(&mut cluster).await;
        assert!(expected[0].contains(" 7..40 "), "{expected:?}");
        // `min.insync.replicas=2` does not stop a partition that has only one replica now.
        replace(&mut cluster, 1, 1, &["object.storage.restore.brokers=1"]).await;
        assert_eq!(await_restore(&admin_of(&mut cluster)).await.restored_from, second);
        assert_eq!(state(&mut cluster).await, expected);
        write(&mut cluster, "plain", numbers(40..41)).await;
    });
}

#[test]
fn the_schema_registry_continues_after_a_restore() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let ask = async |client: &ClientConfig, id, target: &str, schema: Option<&str>| {
            let body = schema.map(|it| serde_json::json!({ "schema": format!("{it:?}") }).to_string());
            let method = if body.is_some() { "POST" } else { "GET" }.to_owned();
            let request = SchemaRegistryRequest {
                method,
                target: target.to_owned(),
                body: body.unwrap_or_default().into(),
            };
            let connection =
                within(STEP_MAX, async || connect(client, id).await.map_err(|it| it.to_string()));
            let response = connection
                .await
                .send_with(RequestOptions::with_timeout(STEP_MAX), |_| request)
                .await
                .unwrap();
            assert!(response.error_code.is_ok() && response.registry_code == 0, "{response:?}");
            serde_json::from_slice::<serde_json::Value>(&response.body).unwrap()
        };
        let (client, admin) = (cluster.client(), admin_of(&mut cluster));
        await_point(&admin).await;
        assert_eq!(ask(&client, 1, "/subjects/a/versions", Some("string")).await["id"], 1);
        await_point(&admin).await;

        // The first request arrives while the topic is downloaded.
        replace(&mut cluster, 3, 3, &[LATEST]).await;
        cluster.store.set_faults(Faults { latency_max: seconds(1) / 2, ..Faults::default() });
        let client = cluster.client();
        assert!(ask(&client, 2, "/subjects/b/versions", Some("long")).await["id"].as_i64() > Some(1));
        for id in 1..=3 {
            assert_eq!(ask(&client, id, "/schemas/ids/1", None).await["schema"], "\"string\"");
            assert_eq!(ask(&client, id, "/subjects", None).await, serde_json::json!(["a", "b"]));
        }
    });
}

/// A large partition would otherwise never be restored from a store that fails now and then.
#[test]
fn a_download_continues_at_the_object_that_has_failed() {
    scenario(Nodes::Four, &BACKUP, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        create(&admin, "t", &[2], &[]).await;
        let values = Vec::from_iter(numbers(0..6).map(|number| number.repeat(600_000)));
        for pair in values.chunks(2) {
            write(&mut cluster, "t", pair.to_vec()).await;
            await_point(&admin).await;
        }
        let directory = format!("{}/0/0", describe(&cluster.client(), 1, "t").await.unwrap().topic_id);
        let keys = Vec::from_iter(cluster.store.objects().into_keys().filter(|key| key.contains(&directory)));
        assert_eq!(keys.len(), 3);
        cluster.store.inject(Call::Get, &keys[1], Fault::LoseRequest, usize::MAX);
        let configs = vec![("object.storage.restore.from".to_owned(), "t".to_owned())];
        let topic = NewTopic { name: "copy".to_owned(), configs, ..NewTopic::default() };
        admin.create_topics(vec![topic], false).await.unwrap().remove(0).1.unwrap();
        sleep(seconds(1)).await;
        cluster.store.inject(Call::Get, &keys[0], Fault::LoseRequest, usize::MAX);
        sleep(seconds(10)).await;
        assert_eq!(admin.describe_backup().await.unwrap().restore_partitions_remaining, 1);

        cluster.store.clear_faults();
        cluster.store.inject(Call::Get, &keys[0], Fault::LoseRequest, usize::MAX);
        await_backup(&admin, |it| it.restore_partitions_remaining == 0).await;
        let read = read_committed(cluster.client(), &TopicPartition::new("copy", 0)).await;
        assert!(read.into_iter().eq((0..).zip(values.into_iter().map(Bytes::from))));
    });
}

/// The advice to take the newest partial point would lose all records that the second cluster has not uploaded.
#[test]
fn a_backup_without_a_complete_point_names_the_one_before_it() {
    let settings = [&BACKUP[..], &[LATEST, "object.storage.restore.brokers=1"]].concat();
    scenario(Nodes::Four, &settings, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let partition = create(&admin, "t", &[1], &[]).await;
        write(&mut cluster, "t", numbers(0..10)).await;
        let first = await_point(&admin).await.backup;
        cluster.store.inject(Call::Put, "topics/", Fault::Deny, usize::MAX);
        replace(&mut cluster, 1, 1, &[]).await;
        await_backup(&admin_of(&mut cluster), |it| it.newest_point > 0).await;

        replace(&mut cluster, 1, 1, &[]).await;
        let (error, advice) =
            (cluster.wait_until_failed(1).await, format!("object.storage.restore.from={first}"));
        assert!(format!("{error:#}").contains(&advice), "{error:#}");
        cluster.configure(&[&advice]);
        cluster.start_broker(1);
        let time = word_after(&refusal(&mut cluster).await, "object.storage.restore.time=").to_owned();
        cluster.configure(&[&format!("object.storage.restore.time={time}")]);
        cluster.start_broker(1);
        assert_eq!(read_committed(cluster.client(), &partition).await.len(), 10);
    });
}

#[test]
fn settings_that_remain_from_an_earlier_restore_do_not_bring_back_an_outdated_backup() {
    let settings = [&BACKUP[..], &["object.storage.restore.brokers=1"]].concat();
    scenario(Nodes::Four, &settings, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let partition = create(&admin, "t", &[1], &[]).await;
        let mut newest = await_point(&admin).await.backup;
        let (first, mut from) = (newest.clone(), String::new());
        for round in 0..2 {
            from = format!("object.storage.restore.from={newest}");
            replace(&mut cluster, 1, 1, &[&from]).await;
            write(&mut cluster, "t", numbers(round..round + 1)).await;
            newest = await_point(&admin_of(&mut cluster)).await.backup;
        }
        replace(&mut cluster, 0, 1, &[]).await;
        for from in [from, format!("object.storage.restore.from={first}")] {
            cluster.configure(&[&from]);
            cluster.start_broker(1);
            let error = refusal(&mut cluster).await;
            assert_eq!(word_after(&error, "object.storage.restore.from="), newest, "{error}");
        }
        cluster.configure(&[&format!("object.storage.restore.from={newest}")]);
        cluster.start_broker(1);
        assert_eq!(read_committed(cluster.client(), &partition).await.len(), 2);
    });
}

#[test]
fn the_other_topics_are_restored_although_one_has_lost_its_manifest() {
    scenario(Nodes::Four, &BACKUP, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        for topic in ["intact", "damaged"] {
            create(&admin, topic, &[1], &[]).await;
            write(&mut cluster, topic, numbers(0..10)).await;
        }
        let name = await_point(&admin).await.backup;
        let topic_id = describe(&cluster.client(), 1, "damaged").await.unwrap().topic_id;
        replace(&mut cluster, 0, 1, &[LATEST, "object.storage.restore.brokers=1"]).await;
        let manifest = format!("{name}/topics/{topic_id}/0/manifest");
        assert!(cluster.store.remove(&manifest));
        cluster.start_broker(1);
        let (error, advice) = (refusal(&mut cluster).await, "object.storage.restore.allow.damaged=true");
        assert!(error.contains(&manifest) && error.contains(advice), "{error}");

        cluster.configure(&[advice]);
        cluster.start_broker(1);
        assert_eq!(read_committed(cluster.client(), &TopicPartition::new("intact", 0)).await.len(), 10);
        let admin = admin_of(&mut cluster);
        await_backup(&admin, |it| it.restore_error.as_ref().is_some_and(|it| it.contains(&manifest))).await;
        assert_eq!(describe(&cluster.client(), 1, "damaged").await.unwrap().partitions[0].leader_id, -1);
        admin.delete_topics(vec!["damaged".to_owned()]).await.unwrap().remove(0).1.unwrap();
        await_restore(&admin).await;
        assert_ne!(await_point(&admin).await.backup, name);
    });
}

#[test]
fn a_topic_comes_from_a_point_that_lacks_its_records_only_with_the_exact_time() {
    scenario(Nodes::Four, &BACKUP, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        for topic in ["t", "other"] {
            create(&admin, topic, &[1], &[]).await;
            write(&mut cluster, topic, numbers(0..10)).await;
        }
        await_point(&admin).await;
        let topic_id = describe(&cluster.client(), 1, "t").await.unwrap().topic_id;
        cluster.store.inject(Call::Put, &topic_id.to_string(), Fault::Deny, usize::MAX);
        write(&mut cluster, "t", numbers(10..20)).await;
        await_backup(&admin, |it| it.newest_point > it.complete_point + 1).await;

        restore_as(&admin, "other-copy", "other@2099-01-01T00:00Z").await.unwrap();
        let error = restore_as(&admin, "copy", "t@2099-01-01T00:00Z").await.unwrap_err();
        assert!(error.contains("t-0 may lack records"), "{error}");
        let from = format!("t@{}", word_after(&error, "exact time "));
        let copy = restore_as(&admin, "copy", &from).await.unwrap();
        assert_eq!(read_committed(cluster.client(), &copy).await.len(), 10);
    });
}

#[test]
fn records_lost_in_unclean_elections_are_restored_after_their_points_have_expired() {
    let settings = [&BACKUP[..], &["object.storage.restore.window.ms=4000"]].concat();
    scenario(Nodes::Four, &settings, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let topic = Topic::create(&mut cluster, &[2, 3], &["min.insync.replicas=1"]).await;
        for (leader, follower, count) in [(2, 3, 10), (3, 2, 5)] {
            cluster.stop_broker(follower).await;
            write(&mut cluster, "t", numbers(0..count)).await;
            await_point(&admin).await;
            cluster.stop_broker(leader).await;
            cluster.start_broker(follower);
            within(STEP_MAX, async || {
                topic.elect(ElectionType::Unclean).await;
                let elected = topic.state().await.leader;
                if elected == Some(follower) { Ok(()) } else { Err(format!("{elected:?}")) }
            })
            .await;
            cluster.start_broker(leader);
            topic.in_sync().await;
        }
        write(&mut cluster, "t", numbers(0..2)).await;
        let after_loss = await_point(&admin).await.newest_point;
        await_backup(&admin, |it| it.oldest_point > after_loss + 2).await;
        for (name, from, count) in [("now", "t", 2), ("last", "t@lost", 5), ("first", "t@lost-2", 10)] {
            let copy = restore_as(&admin, name, from).await.unwrap();
            assert_eq!(read_committed(cluster.client(), &copy).await.len(), count, "{from}");
        }
        for (from, cause) in [("t@lost-3", "no records that t has lost"), ("t@lost-0", "must be")] {
            let error = restore_as(&admin, "wrong", from).await.unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    });
}

/// The point has the group with its partitions, but not their state.
#[test]
fn a_reset_repairs_a_queue_whose_state_a_partial_point_lacks() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let partition = create(&admin, "t", &[1, 2, 3], &[]).await;
        write(&mut cluster, "t", numbers(0..10)).await;
        let reset = async |admin: &Admin, group: &str| {
            let reset = admin.alter_share_group_offsets(group, vec![(partition.clone(), 5)]).await;
            reset.unwrap().remove(0).1.unwrap();
        };
        reset(&admin, "early").await;
        await_point(&admin).await;
        let states = describe(&cluster.client(), 1, "__share_group_state").await.unwrap().topic_id;
        cluster.store.inject(Call::Put, &states.to_string(), Fault::Deny, usize::MAX);
        reset(&admin, "late").await;
        await_backup(&admin, |it| it.newest_point > it.complete_point + 2).await;

        let settings =
            [LATEST, "object.storage.restore.brokers=1", "object.storage.restore.time=2099-01-01T00:00Z"];
        replace(&mut cluster, 1, 1, &settings).await;
        let admin = admin_of(&mut cluster);
        await_restore(&admin).await;
        let start_offset = async || {
            let found = admin.describe_share_group_offsets(vec!["late".to_owned()]).await;
            found.into_iter().next().unwrap().1.unwrap().remove(&partition).unwrap().unwrap().start_offset
        };
        assert_eq!(start_offset().await, None);
        reset(&admin, "late").await;
        assert_eq!(start_offset().await, Some(5));
    });
}

/// The transactions span several objects and the start of the log.
#[test]
fn aborted_and_open_transactions_stay_hidden_after_a_restore() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let partition = create(&admin, "t", &[1, 2, 3], &[]).await;
        let mut producers = Vec::new();
        for name in ["aborted", "committed", "open"] {
            let config = producer_config(cluster.client());
            let mut producer = TransactionalProducer::init(config, name, seconds(600)).await.unwrap();
            producer.begin().unwrap();
            producers.push((name, producer));
        }
        for _ in 0..3 {
            for (name, producer) in &mut producers {
                let value = format!("{name}{}", " ".repeat(400_000));
                let record = Record { partition: Some(0), value: Some(value.as_bytes()), ..Record::to("t") };
                producer.send(record).await.unwrap().await.unwrap();
            }
            await_point(&admin).await;
        }
        producers[0].1.abort().await.unwrap();
        producers[1].1.commit().await.unwrap();
        producers[2].1.send_offsets("g", &[(partition.clone(), CommittedOffset::at(5))]).await.unwrap();
        admin.delete_records(vec![(partition.clone(), 3)]).await.unwrap().remove(0).1.unwrap();
        await_point(&admin).await;

        replace(&mut cluster, 3, 3, &[LATEST]).await;
        let admin = admin_of(&mut cluster);
        await_restore(&admin).await;
        write(&mut cluster, "t", ["later".to_owned()]).await;
        let read = timeout(STEP_MAX, read_committed(cluster.client(), &partition)).await;
        let read = read.expect("a transaction is still open");
        let read = Vec::from_iter(read.iter().map(|(offset, value)| (*offset, value.trim_ascii_end())));
        assert_eq!(read, [(4, &b"committed"[..]), (7, b"committed"), (12, b"later")]);
        assert_eq!(committed_offset(&admin, "g", &partition).await, Some(-1));
    });
}

/// Asks a broker for the last record of two topics as often as possible, and notes its different answers.
async fn probe(client: ClientConfig, id: HostId, answers: Arc<Mutex<BTreeMap<(&str, String), usize>>>) {
    loop {
        sleep(Duration::from_millis(20)).await;
        let Ok(connection) = connect(&client, id).await else { continue };
        for topic in ["open", "secret"] {
            let topics =
                Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
            let creating = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
            let Ok(described) = connection.send(creating).await else { break };
            let mut request = fetch_request(topic, 9, 1 << 20);
            request.topics[0].topic_id = described.topics[0].topic_id;
            let Ok(mut response) = connection.send(request).await else { break };
            let data = response.responses.remove(0).partitions.remove(0);
            let code =
                Some(described.topics[0].error_code).filter(|code| code.is_err()).unwrap_or(data.error_code);
            let answer = if data.records.is_some_and(|it| !it.is_empty()) { "records" } else { code.name() };
            *answers.lock().entry((topic, answer.to_owned())).or_default() += 1;
        }
    }
}

#[test]
fn no_client_is_served_before_the_acls_and_the_records_are_restored() {
    let settings = [&BACKUP[..], &AUTHORIZER].concat();
    scenario(Nodes::Four, &settings, async |mut cluster| {
        let (owner, admin) = (cluster.client(), admin_of(&mut cluster));
        for topic in ["open", "secret"] {
            create(&admin, topic, &[1], &[]).await;
            write(&mut cluster, topic, numbers(0..10)).await;
        }
        reserve(&owner, acls::ResourceKind::TOPIC, "secret", &[]).await;
        await_point(&admin).await;

        replace(&mut cluster, 0, 1, &[LATEST]).await;
        cluster.store.set_faults(Faults { latency_max: seconds(1), ..Faults::default() });
        let (answers, mut probes) = (Arc::default(), JoinSet::new());
        // The old cluster had four brokers, and needs only one for each partition.
        (1..=2).for_each(|id| cluster.start_broker(id));
        for id in 1..=2 {
            probes.spawn(probe(cluster.client(), id, Arc::clone(&answers)));
        }
        await_restore(&admin_of(&mut cluster)).await;
        sleep(seconds(1)).await;
        probes.shutdown().await;
        let answers = std::mem::take(&mut *answers.lock());
        let found = Vec::from_iter(answers.keys().map(|(topic, answer)| (*topic, answer.as_str())));
        let expected = [
            ("open", "NOT_LEADER_OR_FOLLOWER"),
            ("open", "records"),
            ("secret", "TOPIC_AUTHORIZATION_FAILED"),
        ];
        assert_eq!(found, expected, "{answers:?}");
    });
}

#[test]
fn a_restore_that_fails_names_the_cause_and_can_be_repeated() {
    let settings = [&BACKUP[..], &AUTHORIZER].concat();
    scenario(Nodes::Four, &settings, async |mut cluster| {
        let (owner, admin) = (cluster.client(), admin_of(&mut cluster));
        let partition = create(&admin, "t", &[1, 2, 3], &[]).await;
        write(&mut cluster, "t", numbers(0..10)).await;
        reserve(&owner, acls::ResourceKind::GROUP, "g", &[]).await;
        let name = await_point(&admin).await.backup;
        let topic_id = describe(&owner, 1, "t").await.unwrap().topic_id;
        replace(&mut cluster, 0, 1, &[LATEST, "object.storage.restore.brokers=1"]).await;
        let (store, source) = (cluster.store.clone(), cluster.store.objects());
        let (data, root) = (data_object(&cluster, topic_id), format!("{name}/cluster"));

        // The node keeps its disk, so it must not have created a cluster in an earlier attempt.
        let fails = async |cluster: &mut Cluster, cause: &str| {
            cluster.start_broker(1);
            let error = timeout(STEP_MAX, cluster.wait_until_failed(1)).await.expect(cause);
            let error = format!("{error:#}");
            assert!(error.starts_with("cannot restore the cluster: ") && error.contains(cause), "{error}");
        };
        cluster.cluster_id = millrace_storage::layout::cluster_id(&name).map(str::to_owned);
        fails(&mut cluster, "has the id").await;
        cluster.cluster_id = None;
        cluster.destroy(1, &[]);
        let mistakes = [
            ("authorizer.class.name=", AUTHORIZER[0], "has ACLs"),
            ("log.retention.ms=3600000", "log.retention.ms=604800000", "set log.retention.ms=604800000"),
            ("object.storage.restore.from=other", LATEST, "other"),
            (
                "object.storage.restore.time=2001-01-01T00:00Z",
                "object.storage.restore.time=2099-01-01T00:00Z",
                "2001",
            ),
        ];
        for (mistake, correction, cause) in mistakes {
            cluster.configure(&[mistake]);
            fails(&mut cluster, cause).await;
            cluster.configure(&[correction]);
        }
        for (call, key) in [(Call::List, ""), (Call::Get, ""), (Call::Get, "manifest")] {
            store.inject(call, key, Fault::Deny, usize::MAX);
            fails(&mut cluster, "denied").await;
            store.clear_faults();
        }
        store.set(&root, envelope::seal("cluster", 2, b"{}"));
        fails(&mut cluster, "newer").await;
        store.set(&root, source[&root].clone());
        store.remove(&data);
        fails(&mut cluster, &data).await;

        // Only the download finds a wrong bit. The partition stays unavailable, and continues when the object is intact again.
        let mut damaged = source[&data].to_vec();
        damaged[source[&data].len() / 2] ^= 1;
        store.set(&data, damaged.into());
        cluster.start_broker(1);
        let admin = admin_of(&mut cluster);
        let error =
            await_backup(&admin, |it| it.restore_error.as_ref().is_some_and(|it| it.contains(&data))).await;
        assert!(error.is_restoring && error.restore_error.unwrap().contains("damaged"));
        sleep(3 * INTERVAL).await;
        assert_eq!(describe(&cluster.client(), 1, "t").await.unwrap().partitions[0].leader_id, -1);
        assert_eq!(
            admin.describe_backup().await.unwrap().newest_point,
            -1,
            "`latest` would find this cluster"
        );
        store.set(&data, source[&data].clone());
        await_restore(&admin).await;
        assert_eq!(read_committed(cluster.client(), &partition).await.len(), 10);
        assert!(objects(&cluster, &name) == source, "the restore has changed its source");

        // A node with data needs neither the settings nor the store.
        cluster.stop_broker(1).await;
        store.inject(Call::Get, "", Fault::Deny, usize::MAX);
        cluster.start_broker(1);
        assert_eq!(read_committed(cluster.client(), &partition).await.len(), 10);
    });
}

#[test]
fn the_restore_waits_for_late_brokers_and_outlasts_the_disk_of_its_leader() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let partition = create(&admin, "t", &[1, 2, 3], &[]).await;
        write(&mut cluster, "t", numbers(0..10)).await;
        await_point(&admin).await;

        // Node 1 is only a controller, so that any broker can lose its disk.
        replace(&mut cluster, 0, 1, &[LATEST]).await;
        cluster.start_controller(1);
        (2..=3).for_each(|id| cluster.start_broker(id));
        sleep(seconds(60)).await;
        for (from, to) in (2..=4).flat_map(|from| (2..=4).map(move |to| (from, to))) {
            cluster.network.cut_port(from, to, CLIENT_PORT);
        }
        cluster.start_broker(4);
        let client = cluster.client();
        let downloaded = within(STEP_MAX, async || match describe(&client, 4, "t").await {
            Ok(mut topic) if topic.partitions.iter().any(|it| it.leader_id > 0) => {
                Ok(topic.partitions.remove(0))
            }
            other => Err(format!("{other:?}")),
        });
        let downloaded = downloaded.await;
        assert_eq!((downloaded.replica_nodes.len(), downloaded.isr_nodes.len()), (3, 1));

        let leader = HostId::try_from(downloaded.leader_id).unwrap();
        cluster.lose_disk(leader);
        cluster.network.repair();
        cluster.start_broker(leader);
        await_restore(&admin_of(&mut cluster)).await;
        assert_eq!(read_committed(cluster.client(), &partition).await.len(), 10);
    });
}

#[test]
fn groups_skip_no_new_record_after_a_partial_restore_point() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let partition = create(&admin, "t", &[1, 2, 3], &[]).await;
        write(&mut cluster, "t", numbers(0..10)).await;
        let complete = await_point(&admin).await.complete_point;
        let topic_id = describe(&cluster.client(), 1, "t").await.unwrap().topic_id;
        cluster.store.inject(Call::Put, &topic_id.to_string(), Fault::Deny, usize::MAX);
        write(&mut cluster, "t", numbers(10..20)).await;
        for (group, offset) in [("behind", 5), ("ahead", 20)] {
            let position = vec![(partition.clone(), CommittedOffset::at(offset))];
            admin.alter_group_offsets(group, position).await.unwrap().remove(0).1.unwrap();
            let (group, position) = (format!("{group} workers"), vec![(partition.clone(), offset)]);
            admin.alter_share_group_offsets(&group, position).await.unwrap().remove(0).1.unwrap();
        }
        let after_ms = now_ms() + 1_000;
        await_backup(&admin, |it| it.newest_point_ms > after_ms && it.newest_point > complete + 4).await;

        replace(&mut cluster, 1, 1, &[LATEST, "object.storage.restore.brokers=1"]).await;
        let error = format!("{:#}", cluster.wait_until_failed(1).await);
        assert!(error.contains("t-0 may lack records") && error.contains("restore.time"), "{error}");
        cluster.configure(&["object.storage.restore.time=2099-01-01T00:00Z"]);
        cluster.start_broker(1);
        let admin = admin_of(&mut cluster);
        await_restore(&admin).await;
        write(&mut cluster, "t", numbers(100..120)).await;
        for (group, offset) in [("behind", 5), ("ahead", 10)] {
            assert_eq!(committed_offset(&admin, group, &partition).await, Some(offset));
            let found = admin.describe_share_group_offsets(vec![format!("{group} workers")]).await;
            let found = found.into_iter().next().unwrap().1.unwrap().remove(&partition).unwrap().unwrap();
            assert_eq!(found.start_offset, Some(offset));
        }
    });
}

#[test]
fn nothing_expires_for_a_while_after_a_restore() {
    let retention = [
        "offsets.retention.minutes=1",
        "offsets.retention.check.interval.ms=1000",
        "log.retention.check.interval.ms=1000",
    ];
    scenario(Nodes::Three, &[&BACKUP[..], &retention].concat(), async |mut cluster| {
        let admin = admin_of(&mut cluster);
        let partition = create(&admin, "t", &[1, 2, 3], &["retention.ms=60000"]).await;
        write(&mut cluster, "t", numbers(0..10)).await;
        let position = vec![(partition.clone(), CommittedOffset::at(5))];
        admin.alter_group_offsets("g", position).await.unwrap().remove(0).1.unwrap();
        await_point(&admin).await;

        // The outage is longer than the retention.
        let pause = "object.storage.restore.retention.pause.ms=30000";
        replace(&mut cluster, 1, 1, &[LATEST, "object.storage.restore.brokers=1", pause]).await;
        let admin = admin_of(&mut cluster);
        await_restore(&admin).await;
        let state = async || {
            let start = list_offset(&admin, &partition, OffsetSpec::Earliest).await;
            (start, committed_offset(&admin, "g", &partition).await)
        };
        sleep(seconds(25)).await;
        assert_eq!(state().await, (0, Some(5)));
        within(STEP_MAX, async || match state().await {
            (10, Some(-1)) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    });
}

/// The producer's first batch in the new topic has the same sequence number as its batch in the backup.
#[test]
fn a_running_producer_loses_no_record_in_a_restored_topic() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let admin = admin_of(&mut cluster);
        create(&admin, "t", &[1, 2, 3], &[]).await;
        let producer = Producer::new(producer_config(cluster.client())).await.unwrap();
        let config = producer_config(cluster.client());
        let mut transactional = TransactionalProducer::init(config, "id", seconds(600)).await.unwrap();
        let record = |topic, value| Record { partition: Some(0), value: Some(value), ..Record::to(topic) };
        producer.send(record("t", &b"old"[..])).await.unwrap().await.unwrap();
        for value in ["aborted", "committed", "open"] {
            transactional.begin().unwrap();
            transactional.send(record("t", value.as_bytes())).await.unwrap().await.unwrap();
            match value {
                "aborted" => transactional.abort().await.unwrap(),
                "committed" => transactional.commit().await.unwrap(),
                _ => {}
            }
        }
        await_point(&admin).await;

        let configs = vec![("object.storage.restore.from".to_owned(), "t".to_owned())];
        let topic = NewTopic { name: "copy".to_owned(), configs, ..NewTopic::default() };
        admin.create_topics(vec![topic], false).await.unwrap().remove(0).1.unwrap();
        producer.send(record("copy", b"new")).await.unwrap().await.unwrap();
        transactional.send(record("copy", b"continued")).await.unwrap().await.unwrap();
        transactional.commit().await.unwrap();
        let read = read_committed(cluster.client(), &TopicPartition::new("copy", 0)).await;
        let values = Vec::from_iter(read.into_iter().map(|(_, value)| value));
        assert_eq!(values, ["old", "committed", "new", "continued"]);
    });
}

#[test]
fn a_deleted_topic_and_an_earlier_state_are_restored_into_a_running_cluster() {
    let settings = [&BACKUP[..], &AUTHORIZER].concat();
    scenario(Nodes::Four, &settings, async |mut cluster| {
        let (owner, guest) = (cluster.client(), admin_of(&mut cluster));
        let admin = Admin::new(Client::new(owner.clone()).unwrap());
        create(&admin, "orders", &[2, 3, 4], &["max.message.bytes=5000"]).await;
        write(&mut cluster, "orders", numbers(0..10)).await;
        let earlier_ms = await_point(&admin).await.complete_point_ms;
        write(&mut cluster, "orders", numbers(10..20)).await;
        await_point(&admin).await;
        admin.delete_topics(vec!["orders".to_owned()]).await.unwrap().remove(0).1.unwrap();
        create(&admin, "orders", &[2], &[]).await;
        let others = [Operation::CREATE, Operation::DESCRIBE, Operation::CLUSTER_ACTION];
        reserve(&owner, acls::ResourceKind::CLUSTER, acls::CLUSTER_NAME, &others).await;

        let restore = async |admin: &Admin, name: &str, from: &str, num_partitions| {
            let configs = vec![("object.storage.restore.from".to_owned(), from.to_owned())];
            let topic = NewTopic { name: name.to_owned(), num_partitions, configs, ..NewTopic::default() };
            let created = admin.create_topics(vec![topic], false).await.unwrap().remove(0).1;
            created.map(drop).map_err(|error| error.code().unwrap())
        };
        assert_eq!(
            restore(&guest, "stolen", "orders", None).await,
            Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        );
        assert_eq!(restore(&admin, "orders", "orders", None).await, Err(ErrorCode::TOPIC_ALREADY_EXISTS));
        for from in ["", "unknown", "orders@yesterday", "orders@1", "../orders"] {
            assert_eq!(restore(&admin, "wrong", from, None).await, Err(ErrorCode::INVALID_CONFIG), "{from}");
        }
        // The newest point still has the deleted topic, and later ones have its successor.
        restore(&admin, "at-once", "orders", None).await.unwrap();
        await_point(&admin).await;
        await_point(&admin).await;
        restore(&admin, "later", "orders", Some(2)).await.unwrap();
        restore(&admin, "earlier", &format!("orders@{earlier_ms}"), None).await.unwrap();
        for (topic, count) in [("at-once", 20), ("later", 20), ("earlier", 10)] {
            write(&mut cluster, topic, numbers(count..count + 1)).await;
            let read = read_committed(cluster.client(), &TopicPartition::new(topic, 0)).await;
            assert_eq!(read, Vec::from_iter((0..).zip(numbers(0..count + 1).map(Bytes::from))), "{topic}");
            assert_eq!(describe(&owner, 1, topic).await.unwrap().partitions[0].replica_nodes.len(), 3);
            let resource = ConfigResource { kind: ResourceKind::Topic, name: topic.to_owned() };
            let configs = admin.describe_configs(vec![resource], Default::default()).await.unwrap();
            let configs = format!("{configs:?}");
            assert!(configs.contains("\"5000\"") && !configs.contains("restore.from"), "{configs}");
        }
        await_point(&admin).await;
    });
}

mod long {
    #[test]
    fn pipelines_continue_after_many_disasters() {
        // The process of each seed runs the test with this name, which must not be ignored.
        super::simulate("restores::pipelines_and_restores_survive_random_faults", 60, super::disaster);
    }
}
