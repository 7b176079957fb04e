//! Fetches that wait for records while their topics are created and deleted.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use millrace_log::disk::sim::{Call, SimDisk};
use millrace_log::{Intervals, LogConfig, LogDir, LogError, LogManager, ManagerConfig, TopicPartition};
use millrace_protocol::Uuid;
use millrace_protocol::messages::fetch::{FetchPartition, FetchTopic};
use millrace_protocol::records::Batch;
use millrace_replication::leader::PartitionState;
use millrace_tests::records::batch;

use super::*;
use crate::metrics::PartitionMetrics;
use crate::{Leadership, Replica, Throttled};

mod memory;
mod sweep;
mod tiering;

const WAIT: Duration = Duration::from_secs(60);
const BY_NAME: i16 = 12;

/// Partitions on a simulated disk.
struct Fixture {
    disk: SimDisk,
    partitions: Arc<Partitions>,
    sessions: FetchSessions,
}

impl Fixture {
    fn new() -> Self {
        let config = ManagerConfig {
            dirs: vec![PathBuf::from("/data")],
            metadata_dir: PathBuf::from("/data"),
            format_new_dirs: false,
            node_id: 1,
            cluster_id: None,
            open_files_max: 64,
            threads_per_dir: 1,
            dedupe_bytes_max: 1 << 20,
            intervals: Intervals::default(),
        };
        let disk = SimDisk::new();
        let dirs = LogManager::check(Arc::new(disk.clone()), config).unwrap();
        let logs = Arc::new(LogManager::open(dirs, |_| None, 0).unwrap());
        let partitions = Partitions::new(
            logs,
            Arc::new(PartitionMetrics::new(&prometheus::Registry::new()).unwrap()),
            100,
            WAIT,
        );
        Self { disk, partitions, sessions: FetchSessions::new(100, Duration::ZERO) }
    }

    fn create(&self, topic_id: Uuid, count: i32) {
        let failed = self.try_create(topic_id, count);
        assert!(failed.is_empty(), "{failed:?}");
    }

    fn try_create(&self, topic_id: Uuid, count: i32) -> Vec<(TopicPartition, LogError)> {
        self.partitions.apply(&(0..count).map(|index| replica(topic_id, index)).collect::<Vec<_>>())
    }

    fn remove(&self, topic_id: Uuid) {
        let failed = self.partitions.remove(topic_id);
        assert!(failed.is_empty(), "{failed:?}");
    }

    fn fetch(&self, version: i16, request: &FetchRequest) -> Fetch {
        self.fetch_of(None, version, request)
    }

    fn fetch_of(&self, follower: Option<Follower>, version: i16, request: &FetchRequest) -> Fetch {
        let uses_ids = version >= FIRST_WITH_IDS;
        let context = self.sessions.context(request, uses_ids, follower.map(|it| it.node_id), None).unwrap();
        Fetch {
            is_repair: false,
            partitions: Arc::clone(&self.partitions),
            context,
            version,
            follower,
            rack: None,
            read_committed: false,
            throttled_rate: u64::MAX,
            start: 0,
            bytes_max: 1 << 20,
            reader: None,
        }
    }

    fn start(&self, request: FetchRequest) -> FirstRead {
        self.start_from(None, request)
    }

    fn start_from(&self, follower: Option<Follower>, request: FetchRequest) -> FirstRead {
        let params =
            FetchParams { version: BY_NAME, correlation_id: 1, follower, bytes_max: 1 << 20, reader: None };
        let replication =
            ReplicationConfig { leader_throttled_rate: u64::MAX, ..ReplicationConfig::default() };
        start(&self.partitions, &self.sessions, &replication, params, request)
    }
}

fn replica(topic_id: Uuid, index: i32) -> Replica {
    Replica {
        is_in_sync: true,
        is_dispensable: false,
        topic: "t".into(),
        topic_id,
        index,
        leadership: Leadership { leader_id: 1, leader_epoch: 0, is_leader: true, is_replicated: false },
        state: PartitionState::default(),
        min_insync_replicas: 1,
        throttled: Throttled::default(),
        config: Arc::new(LogConfig::default()),
        dir: LogDir::New,
    }
}

fn request(topic_id: Uuid, session_epoch: i32, partitions: &[i32]) -> FetchRequest {
    let partition =
        |&partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let partitions = partitions.iter().map(partition).collect();
    let topics = vec![FetchTopic { topic: "t".into(), topic_id, partitions }];
    FetchRequest { session_epoch, topics, max_wait_ms: 60_000, min_bytes: 1, ..FetchRequest::default() }
}

/// The error codes of fetches by name and by id, without and with a session, when `change` happens between the first read
/// and the registration.
fn errors_after(change: impl Fn(&Fixture)) -> Vec<ErrorCode> {
    let id = Uuid([1; 16]);
    let cases = [BY_NAME, FIRST_WITH_IDS].into_iter().flat_map(|version| [(version, -1), (version, 0)]);
    let errors = cases.map(|(version, session_epoch)| {
        let fixture = Fixture::new();
        fixture.create(id, 1);
        let fetch = fixture.fetch(version, &request(id, session_epoch, &[0]));
        let first = fetch.read();
        change(&fixture);
        match fetch.delay(&first, 1, WAIT, super::Waiting::Consumer) {
            FirstRead::Complete(reply) => reply.response.responses[0].partitions[0].error_code,
            FirstRead::Delayed(_) => panic!("version {version}, session {session_epoch}: the fetch waits"),
        }
    });
    errors.collect()
}

#[test]
fn a_topic_that_is_deleted_while_a_fetch_registers_is_reported_at_once() {
    let errors = errors_after(|fixture| fixture.remove(Uuid([1; 16])));
    let (name, id) = (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::UNKNOWN_TOPIC_ID);
    assert_eq!(errors, [name, name, id, id]);
}

#[test]
fn a_topic_that_is_created_again_while_a_fetch_registers_has_another_id() {
    let errors = errors_after(|fixture| {
        fixture.remove(Uuid([1; 16]));
        fixture.create(Uuid([2; 16]), 1);
    });
    let (name, id) = (ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_ID);
    assert_eq!(errors, [name, name, id, id]);
}

#[tokio::test]
async fn a_waiting_fetch_returns_when_its_topic_is_deleted() {
    let fixture = Fixture::new();
    fixture.create(Uuid([1; 16]), 1);
    let FirstRead::Delayed(delayed) = fixture.start(request(Uuid::ZERO, -1, &[0])) else {
        panic!("there are no records")
    };
    fixture.remove(Uuid([1; 16]));
    let (reply, _) = tokio::time::timeout(WAIT / 2, delayed.wait()).await.unwrap();
    let code = reply.response.responses[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}

/// Whether a fetch of an idle partition and `other` waits for records, without and with a session.
fn waits_with(fixture: &Fixture, other: &FetchTopic) -> [bool; 2] {
    [-1, 0].map(|session_epoch| {
        let mut request = request(Uuid::ZERO, session_epoch, &[0]);
        request.topics.push(other.clone());
        matches!(fixture.start(request), FirstRead::Delayed(_))
    })
}

#[test]
fn unknown_partitions_do_not_end_the_wait() {
    let fixture = Fixture::new();
    fixture.create(Uuid([1; 16]), 1);
    let other = |topic: &str, partition| {
        let partitions = vec![FetchPartition { partition, ..FetchPartition::default() }];
        FetchTopic { topic: topic.into(), partitions, ..FetchTopic::default() }
    };
    assert_eq!(waits_with(&fixture, &other("absent", 0)), [true; 2], "a topic that does not exist");
    assert_eq!(waits_with(&fixture, &other("t", 1)), [true; 2], "a partition that does not exist");
    fixture.disk.fail(Call::Open, "/t-1/", 5, 0, usize::MAX);
    assert_eq!(fixture.try_create(Uuid([1; 16]), 2).len(), 1);
    assert_eq!(waits_with(&fixture, &other("t", 1)), [false; 2], "a partition on a failing disk");
}

/// Broker 2, which copies the partitions of this one.
const FOLLOWER: Follower = Follower { node_id: 2, broker_epoch: -1 };

/// Creates partitions of topic `t` on the brokers 1 and 2.
fn create_replicated(fixture: &Fixture, count: i32) {
    let replicas = (0..count).map(|index| {
        let mut replicated = replica(Uuid([1; 16]), index);
        replicated.leadership.is_replicated = true;
        replicated.state =
            PartitionState { replicas: vec![1, 2], isr: vec![1, 2], ..PartitionState::default() };
        replicated
    });
    assert!(fixture.partitions.apply(&replicas.collect::<Vec<_>>()).is_empty());
}

fn append(fixture: &Fixture, index: i32) {
    let records = Batch::parse(&batch(&[b"x"])).unwrap();
    fixture.partitions.leader("t", index).unwrap().append(records, None, &mut { usize::MAX }).unwrap();
}

/// A follower can apply the creation of a topic before the leader does. Meanwhile its other partitions are idle.
#[test]
fn a_follower_does_not_wait_with_an_unknown_partition() {
    let fixture = Fixture::new();
    create_replicated(&fixture, 1);
    let waits = [vec![0], vec![0, 1]].map(|partitions| {
        let request = request(Uuid::ZERO, 0, &partitions);
        matches!(fixture.start_from(Some(FOLLOWER), request), FirstRead::Delayed(_))
    });
    assert_eq!(waits, [true, false]);
    let partition = fixture.partitions.leader("t", 0).unwrap();
    let counted = partition.topic_metrics().fetch_requests.load(Ordering::Relaxed);
    assert_eq!(counted, 0, "followers are no consumers");
}

/// A broker of Kafka fetches before it is registered, and does not list its idle partitions again.
#[test]
fn a_follower_joins_the_isr_when_it_has_a_broker_epoch() {
    let fixture = Fixture::new();
    let mut replicated = replica(Uuid([1; 16]), 0);
    replicated.leadership.is_replicated = true;
    replicated.state = PartitionState { replicas: vec![1, 2], isr: vec![1], ..PartitionState::default() };
    assert!(fixture.partitions.apply(&[replicated]).is_empty());
    let fetch = |broker_epoch, mut request: FetchRequest| {
        request.replica_state.replica_epoch = broker_epoch;
        fixture.fetch_of(Some(Follower { broker_epoch, ..FOLLOWER }), BY_NAME, &request).read_again().response
    };
    let session_id = fetch(-1, request(Uuid::ZERO, 0, &[0])).session_id;
    let manager = fixture.partitions.isr_manager();
    manager.set_active_brokers([(1, 5), (2, 53)].into());
    fetch(53, FetchRequest { session_id, ..request(Uuid::ZERO, 1, &[]) });
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let proposals = std::pin::pin!(manager.proposals()).poll(&mut context);
    let proposed = proposals.map(|all| Vec::from_iter(all.into_values().flat_map(|proposal| proposal.isr)));
    assert_eq!(proposed, vec![(1, 5), (2, 53)].into());
}

/// Two brokers with thousands of idle partitions must be idle, too.
#[test]
fn a_follower_fetches_only_partitions_that_have_changed() {
    const PARTITIONS: i32 = 100;
    let fixture = Fixture::new();
    create_replicated(&fixture, PARTITIONS);
    let all: Vec<_> = (0..PARTITIONS).collect();
    // The partitions that a request reads, and those in its response.
    let read = |request: &FetchRequest| {
        let fetch = fixture.fetch_of(Some(FOLLOWER), BY_NAME, request);
        let found = fetch.read();
        let read: Vec<_> = found.partitions.iter().map(|(_, found)| found.data.partition_index).collect();
        let response = fetch.reply(found).response;
        let sent = response.responses.iter().flat_map(|topic| &topic.partitions);
        (response.session_id, read, sent.map(|data| data.partition_index).collect::<Vec<_>>())
    };
    let (session_id, first, sent) = read(&request(Uuid::ZERO, 0, &all));
    assert_eq!((first, sent), (all.clone(), all));
    let next = |session_epoch, partitions: &[i32], fetch_offset| {
        let mut request = request(Uuid::ZERO, session_epoch, partitions);
        request.topics[0].partitions.iter_mut().for_each(|partition| partition.fetch_offset = fetch_offset);
        read(&FetchRequest { session_id, ..request })
    };
    assert_eq!(next(1, &[], 0), (session_id, vec![], vec![]));
    append(&fixture, 7);
    append(&fixture, 7);
    append(&fixture, 3);
    assert_eq!(next(2, &[], 0), (session_id, vec![7, 3], vec![7, 3]));
    assert_eq!(next(3, &[], 0), (session_id, vec![7, 3], vec![7, 3]), "the follower has not stored them");
    // The follower acknowledges the records, and learns that they are committed.
    assert_eq!(next(4, &[7], 2), (session_id, vec![7, 3], vec![7, 3]));
    assert_eq!(next(5, &[3], 1).2, [3]);
    next(6, &[], 0);
    assert_eq!(next(7, &[], 0), (session_id, vec![], vec![]));
    let high_watermark = |index| fixture.partitions.leader("t", index).unwrap().high_watermark();
    assert_eq!((high_watermark(7), high_watermark(3)), (2, 1));
}

/// The first Fetch on a connection that the follower has closed is handled after the first one on its next connection.
#[test]
fn a_late_fetch_does_not_take_the_changes_from_the_current_session() {
    let fixture = Fixture::new();
    create_replicated(&fixture, 1);
    let fetch = |request: FetchRequest| fixture.fetch_of(Some(FOLLOWER), BY_NAME, &request).read_again();
    let session_id = fetch(request(Uuid::ZERO, 0, &[0])).response.session_id;
    assert_ne!(fetch(request(Uuid::ZERO, 0, &[0])).response.session_id, session_id);
    let next = |session_epoch| fetch(FetchRequest { session_id, ..request(Uuid::ZERO, session_epoch, &[]) });
    assert_eq!(next(1).files.len(), 0);
    append(&fixture, 0);
    assert_eq!(next(2).files.len(), 1);
}

#[tokio::test]
async fn an_append_ends_the_wait_of_a_follower() {
    let fixture = Fixture::new();
    create_replicated(&fixture, 2);
    let FirstRead::Delayed(delayed) = fixture.start_from(Some(FOLLOWER), request(Uuid::ZERO, 0, &[0, 1]))
    else {
        panic!("there are no records")
    };
    append(&fixture, 1);
    let (reply, _) = tokio::time::timeout(WAIT / 2, delayed.wait()).await.unwrap();
    assert_eq!(reply.files.len(), 1);
}

/// KIP-392. Broker 2 is in the consumer's rack.
#[test]
fn consumers_are_sent_to_the_replica_in_their_rack() {
    let fixture = Fixture::new();
    create_replicated(&fixture, 1);
    append(&fixture, 0);
    let active = [(1, 1), (2, 2)].into();
    fixture.partitions.set_active_brokers(active, [(1, "a".to_owned()), (2, "b".to_owned())].into());
    let mut position = request(Uuid::ZERO, 0, &[0]);
    position.topics[0].partitions[0].fetch_offset = 1;
    position.topics[0].partitions[0].log_start_offset = 0;
    fixture.fetch_of(Some(FOLLOWER), BY_NAME, &position).read();
    let preferred = |rack: &str| {
        let fetch = fixture.fetch(BY_NAME, &request(Uuid::ZERO, -1, &[0]));
        let fetch = Fetch { rack: Some(rack.to_owned()), ..fetch };
        let found = fetch.read();
        (found.partitions[0].1.data.preferred_read_replica, found.bytes > 0)
    };
    assert_eq!(preferred("b"), (2, false));
    assert_eq!((preferred("a"), preferred("c")), ((-1, true), (-1, true)));
}

/// A follower does not know all offsets. Otherwise, the consumer would reset its position.
#[test]
fn an_unknown_offset_sends_a_consumer_back_to_the_leader() {
    let fixture = Fixture::new();
    let mut followed = replica(Uuid([1; 16]), 0);
    followed.leadership = Leadership { leader_id: 2, leader_epoch: 0, is_leader: false, is_replicated: true };
    assert!(fixture.partitions.apply(&[followed]).is_empty());
    let errors = [0, 5].map(|fetch_offset| {
        let mut request = request(Uuid::ZERO, -1, &[0]);
        request.topics[0].partitions[0].fetch_offset = fetch_offset;
        fixture.fetch(BY_NAME, &request).read().partitions[0].1.data.error_code
    });
    assert_eq!(errors, [ErrorCode::NONE, ErrorCode::OFFSET_NOT_AVAILABLE]);
}

/// Only the first batch of a response can exceed `partition_max_bytes`.
#[test]
fn busy_partitions_do_not_keep_back_a_large_batch() {
    let fixture = Fixture::new();
    fixture.create(Uuid([1; 16]), 3);
    for (index, value_bytes) in [(0, 10), (1, 1_000), (2, 10)] {
        let records = Batch::parse(&batch(&[&vec![0; value_bytes][..]])).unwrap();
        let partition = fixture.partitions.leader("t", index).unwrap();
        partition.append(records, None, &mut { usize::MAX }).unwrap();
    }
    let with_records = |request: &FetchRequest| {
        let fetch = fixture.fetch(BY_NAME, request);
        let response = fetch.reply(fetch.read()).response;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let with_records = partitions.filter(|data| matches!(data.records, Some(RecordSet::External(_))));
        (response.session_id, with_records.map(|data| data.partition_index).collect::<Vec<_>>())
    };
    let mut request = request(Uuid::ZERO, 0, &[0, 1, 2]);
    request.topics[0].partitions.iter_mut().for_each(|partition| partition.partition_max_bytes = 200);
    let (session_id, first) = with_records(&request);
    assert_eq!(first, [0, 2]);
    let next = FetchRequest { session_id, session_epoch: 1, ..FetchRequest::default() };
    assert_eq!(with_records(&next).1, [1, 2, 0]);
}
