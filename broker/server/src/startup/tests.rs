//! A broker without sockets, on a disk whose reads can be delayed.

mod directories;
mod flushes;
mod kafka_fixes;
mod metadata_log;
mod stalls;

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use millrace_client::net::{ConnectionKind, NodeAddress};
use millrace_log::disk::{DirEntry, DiskFile, FileStat, OpenMode, OsDisk};
use millrace_network::{Chunk, Dispatched, Handler as _, Session};
use millrace_network::{Identity, Principal};
use millrace_protocol::header::{
    RequestHeader, ResponseHeader, request_header_version, response_header_version,
};
use millrace_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use millrace_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millrace_protocol::messages::delete_groups::DeleteGroupsRequest;
use millrace_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use millrace_protocol::messages::describe_groups::DescribeGroupsRequest;
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::find_coordinator::FindCoordinatorRequest;
use millrace_protocol::messages::heartbeat::HeartbeatRequest;
use millrace_protocol::messages::join_group::JoinGroupRequest;
use millrace_protocol::messages::leave_group::LeaveGroupRequest;
use millrace_protocol::messages::list_groups::ListGroupsRequest;
use millrace_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::offset_delete::OffsetDeleteRequest;
use millrace_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use millrace_protocol::messages::produce::{PartitionProduceData, ProduceRequest};
use millrace_protocol::messages::sync_group::SyncGroupRequest;
use millrace_protocol::wire::{Reader, Writer};
use millrace_protocol::{ErrorCode, Message, Request, Uuid};
use millrace_runtime::clock::now_ms;
use millrace_service::config::Inputs;
use millrace_service::logging::{self, LogFormat};
use millrace_tests::records::{FETCH_VERSION, PRODUCE_VERSION, batch, produce_request};
use parking_lot::{Condvar, Mutex};

use super::*;

/// How long a test waits for a condition.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Delays the reads and the creation of the log files of a topic.
#[derive(Debug, Default)]
struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct GateState {
    /// The topic whose reads wait.
    closed_to: Option<&'static str>,
    waiting: usize,
    /// Number of reads that can continue.
    passes: usize,
    /// Whether appends wait as well.
    delays_writes: bool,
    /// Whether syncs wait as well.
    delays_syncs: bool,
}

impl Gate {
    fn close_to(&self, topic: &'static str) {
        self.state.lock().closed_to = Some(topic);
    }

    fn open(&self) {
        self.state.lock().closed_to = None;
        self.changed.notify_all();
    }

    /// Lets one waiting read continue. Returns whether there was one.
    fn release_one(&self) -> bool {
        let mut state = self.state.lock();
        if state.waiting <= state.passes {
            return false;
        }
        state.passes += 1;
        self.changed.notify_all();
        true
    }

    fn has_waiting_reads(&self) -> bool {
        self.state.lock().waiting > 0
    }

    fn pass(&self, path: &Path) {
        let directory = path.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
        let is_log = path.extension().is_some_and(|extension| extension == "log");
        let mut state = self.state.lock();
        let closed =
            |state: &GateState| is_log && state.closed_to.is_some_and(|topic| directory.starts_with(topic));
        state.waiting += 1;
        while closed(&state) && state.passes == 0 {
            self.changed.wait(&mut state);
        }
        state.waiting -= 1;
        if closed(&state) {
            state.passes -= 1;
        }
    }
}

/// The system's disk, with reads delayed by a gate.
#[derive(Debug, Clone, Default)]
struct GatedDisk(Arc<Gate>);

#[derive(Debug)]
struct GatedFile {
    gate: Arc<Gate>,
    path: std::path::PathBuf,
    file: Box<dyn DiskFile>,
}

impl Disk for GatedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let file = OsDisk.open(path, mode)?;
        Ok(Box::new(GatedFile { gate: Arc::clone(&self.0), path: path.to_owned(), file }))
    }
    fn stat(&self, path: &Path) -> io::Result<FileStat> {
        OsDisk.stat(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk.list(path)
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        OsDisk.create_dir_all(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove_file(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        OsDisk.sync_dir(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Debug + Send + Sync>> {
        OsDisk.lock(path)
    }
}

impl DiskFile for GatedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.gate.pass(&self.path);
        self.file.read_at(buf, offset)
    }
    fn write_all_at(&self, bufs: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        if self.gate.state.lock().delays_writes {
            self.gate.pass(&self.path);
        }
        self.file.write_all_at(bufs, offset)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.gate.pass(&self.path);
        self.file.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        if self.gate.state.lock().delays_syncs {
            self.gate.pass(&self.path);
        }
        self.file.sync_data()
    }
    fn raw_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
    fn read_cached(&self, _buf: &mut [u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

/// A broker without sockets, in a temporary directory.
struct Fixture {
    scratch: tempfile::TempDir,
    /// `log.dirs`, below `scratch`.
    dirs: &'static [&'static str],
    gate: Arc<Gate>,
    overrides: &'static [&'static str],
}

impl Fixture {
    fn new() -> Self {
        Self::with(&[])
    }

    fn with(overrides: &'static [&'static str]) -> Self {
        Self { scratch: tempfile::tempdir().unwrap(), dirs: &["data"], gate: Arc::default(), overrides }
    }

    fn dir(&self, name: &str) -> std::path::PathBuf {
        self.scratch.path().join(name)
    }

    fn config(&self) -> Arc<LiveConfig> {
        let dirs: Vec<_> = self.dirs.iter().map(|name| self.dir(name).display().to_string()).collect();
        let mut overrides = vec![
            format!("log.dirs={}", dirs.join(",")),
            "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
            "http.listen=".to_owned(),
            "offsets.topic.num.partitions=1".to_owned(),
        ];
        overrides.extend(self.overrides.iter().map(|text| (*text).to_owned()));
        let inputs = Inputs { overrides, ..Inputs::default() };
        Arc::new(LiveConfig::load_from(inputs).unwrap().0)
    }

    /// Starts the broker. Calls `before_groups_open` when the logs are open, but not the groups.
    async fn start(&self, before_groups_open: impl FnOnce()) -> Arc<Services> {
        let (config, metrics) = (self.config(), Arc::new(Metrics::new().unwrap()));
        let settings = Arc::clone(&config.load());
        let sockets = bind_all(&settings).await.unwrap();
        let disk = Arc::new(WatchedDisk::new(GatedDisk(Arc::clone(&self.gate)), std::iter::empty()));
        let services = tokio::task::block_in_place(|| {
            let checked = check_dirs(disk, &settings, 100).unwrap();
            let listener = settings.cluster.inter_broker_listener.clone();
            let peers = Arc::new(Peers::new(settings.node_id, listener, None, PeerSecurity::default()));
            open_services(
                checked,
                &config,
                &sockets.listeners,
                (peers, Stores::default()),
                levels(),
                metrics,
                100,
            )
            .unwrap()
        });
        open_partitions(&services).await.unwrap();
        before_groups_open();
        services.groups.load();
        services
    }
}

fn levels() -> LogLevels {
    logging::start(LogFormat::Text, "warn").unwrap()
}

/// Sends a request as a connection does.
fn send<R: Request>(services: &Arc<Services>, request: &R, version: i16) -> Dispatched {
    send_from("127.0.0.1:1", "test", services, request, version)
}

/// As [`send`], with the address and id of the client.
fn send_from<R: Request>(
    address: &str,
    client_id: &str,
    services: &Arc<Services>,
    request: &R,
    version: i16,
) -> Dispatched {
    let header = RequestHeader {
        request_api_key: R::API_KEY.number(),
        request_api_version: version,
        correlation_id: 1,
        client_id: Some(client_id.to_owned()),
    };
    let mut writer = Writer::default();
    header.encode(&mut writer, request_header_version(R::API_KEY, version)).unwrap();
    request.encode(&mut writer, version).unwrap();
    let session =
        Arc::new(Session::new(address.parse::<SocketAddr>().unwrap().ip(), "PLAINTEXT".into(), false));
    services.handle(&session, writer.finish_in_memory().unwrap())
}

/// As [`send`], and waits for the response.
async fn call<R: Request>(services: &Arc<Services>, request: &R, version: i16) -> R::Response {
    decode::<R>(send(services, request, version), version).await
}

async fn decode<R: Request>(dispatched: Dispatched, version: i16) -> R::Response {
    let response = match dispatched {
        Dispatched::Done(response) => response.unwrap(),
        Dispatched::Close(reason) => panic!("{reason}"),
        Dispatched::Pending { response, .. } => response.await.unwrap(),
    };
    let mut bytes = BytesMut::new();
    for chunk in response.unwrap().chunks {
        let Chunk::Memory(part) = chunk else { panic!("a response with files") };
        bytes.extend_from_slice(&part);
    }
    let mut reader = Reader::new(Bytes::from(bytes).slice(4..));
    ResponseHeader::decode(&mut reader, response_header_version(R::API_KEY, version)).unwrap();
    R::Response::decode(&mut reader, version).unwrap()
}

async fn create(services: &Arc<Services>, topic: &str, partitions: i32) {
    create_with(services, topic, partitions, &[]).await;
}

async fn create_with(services: &Arc<Services>, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
    let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    });
    let topic = CreatableTopic {
        name: topic.to_owned(),
        num_partitions: partitions,
        replication_factor: 1,
        configs: configs.collect(),
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 1_000, ..Default::default() };
    assert_eq!(call(services, &request, 5).await.topics[0].error_code, ErrorCode::NONE);
}

fn commit() -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: 7,
        ..OffsetCommitRequestPartition::default()
    };
    OffsetCommitRequest {
        group_id: "g".to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..OffsetCommitRequest::default()
    }
}

fn fetch_offsets() -> OffsetFetchRequest {
    let group = OffsetFetchRequestGroup { group_id: "g".to_owned(), ..OffsetFetchRequestGroup::default() };
    OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() }
}

fn find_coordinator() -> FindCoordinatorRequest {
    FindCoordinatorRequest { coordinator_keys: vec!["g".to_owned()], ..FindCoordinatorRequest::default() }
}

/// The responses while groups are loading are those of `GroupCoordinatorService`.
async fn expect_loading(services: &Arc<Services>) {
    let loading = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
    let group_id = || "g".to_owned();
    let found = call(services, &find_coordinator(), 4).await;
    assert_eq!((found.coordinators[0].error_code, found.coordinators[0].node_id), (ErrorCode::NONE, 1));
    let join = JoinGroupRequest {
        group_id: group_id(),
        member_id: "m".to_owned(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        ..JoinGroupRequest::default()
    };
    let joined = call(services, &join, 5).await;
    assert_eq!((joined.error_code, joined.member_id.as_str(), joined.generation_id), (loading, "m", -1));
    let sync = SyncGroupRequest { group_id: group_id(), ..SyncGroupRequest::default() };
    assert_eq!(call(services, &sync, 3).await.error_code, loading);
    // Heartbeats succeed, so that members do not rejoin.
    let heartbeat = HeartbeatRequest { group_id: group_id(), ..HeartbeatRequest::default() };
    assert_eq!(call(services, &heartbeat, 4).await.error_code, ErrorCode::NONE);
    let leave = LeaveGroupRequest { group_id: group_id(), ..LeaveGroupRequest::default() };
    assert_eq!(call(services, &leave, 3).await.error_code, loading);
    let committed = call(services, &commit(), 8).await;
    assert_eq!(committed.topics[0].partitions[0].error_code, loading);
    let fetched = call(services, &fetch_offsets(), 8).await;
    assert_eq!((fetched.groups[0].error_code, fetched.groups[0].topics.len()), (loading, 0));
    let old = OffsetFetchRequest { group_id: group_id(), ..OffsetFetchRequest::default() };
    assert_eq!(call(services, &old, 5).await.error_code, loading);
    let listed = call(services, &ListGroupsRequest::default(), 4).await;
    assert_eq!((listed.error_code, listed.groups.len()), (loading, 0));
    let describe = DescribeGroupsRequest { groups: vec![group_id()], ..DescribeGroupsRequest::default() };
    let described = call(services, &describe, 5).await.groups.remove(0);
    assert_eq!((described.error_code, described.group_state.as_str()), (loading, ""));
    let delete = DeleteGroupsRequest { groups_names: vec![group_id()] };
    assert_eq!(call(services, &delete, 2).await.results[0].error_code, loading);
    let delete_offsets = OffsetDeleteRequest { group_id: group_id(), topics: Vec::new() };
    assert_eq!(call(services, &delete_offsets, 0).await.error_code, loading);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_for_loading_groups_get_an_error() {
    let fixture = Fixture::new();
    let services = fixture.start(|| {}).await;
    create(&services, "t", 1).await;
    call(&services, &find_coordinator(), 4).await;
    let committed = call(&services, &commit(), 8).await;
    assert_eq!(committed.topics[0].partitions[0].error_code, ErrorCode::NONE);
    stop(&services, TaskTracker::new(), Tasks::default()).await.unwrap();
    drop(services);

    let services = fixture.start(|| fixture.gate.close_to("__consumer_offsets")).await;
    let started = Instant::now();
    while !fixture.gate.has_waiting_reads() {
        assert!(started.elapsed() < TIMEOUT, "the groups are not loading");
        tokio::task::yield_now().await;
    }
    expect_loading(&services).await;
    fixture.gate.open();
    let group = loop {
        let group = call(&services, &fetch_offsets(), 8).await.groups.remove(0);
        if group.error_code.is_ok() {
            break group;
        }
        assert_eq!(group.error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        assert!(started.elapsed() < TIMEOUT, "the groups are still loading");
        tokio::task::yield_now().await;
    };
    assert_eq!(group.topics[0].partitions[0].committed_offset, 7, "requests during loading had no effect");
    stop(&services, TaskTracker::new(), Tasks::default()).await.unwrap();
}

/// A small request can have a large response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_responses_reserve_memory_until_they_are_sent() {
    const TOPICS: usize = 400;
    let fixture = Fixture::with(&["socket.request.max.bytes=1048576", "queued.max.request.bytes=4194304"]);
    let services = fixture.start(|| {}).await;
    let names: Vec<_> = (0..TOPICS).map(|number| format!("topic-{number}")).collect();
    let topic = |name: &String| CreatableTopic {
        name: name.clone(),
        num_partitions: 1,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let topics = names.iter().map(topic).collect();
    let request = CreateTopicsRequest { topics, timeout_ms: 1_000, ..CreateTopicsRequest::default() };
    call(&services, &request, 5).await;
    let resource = |resource_name: &String| DescribeConfigsResource {
        resource_type: 2,
        resource_name: resource_name.clone(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: names.iter().map(resource).collect(),
        include_synonyms: true,
        include_documentation: true,
    };
    let mut responses = Vec::new();
    while let Dispatched::Done(Ok(Some(response))) = send(&services, &request, 4) {
        responses.push(response);
        assert!(responses.len() < 10, "the memory of responses is not limited");
    }
    let size: usize = responses.iter().map(millrace_network::Response::memory_bytes).sum();
    assert!((1..=4_194_304).contains(&size), "{} responses of {size} bytes", responses.len());
    assert_eq!(services.connections.budget.in_use_bytes(), size);
    responses.clear();
    assert_eq!(services.connections.budget.in_use_bytes(), 0);
    assert!(matches!(send(&services, &request, 4), Dispatched::Done(Ok(Some(_)))));
}

/// A fetch of `count` partitions of the topic `large_fetch`.
fn fetch_partitions(count: i32, session_epoch: i32) -> FetchRequest {
    let partition = |partition| FetchPartition { partition, partition_max_bytes: 1, ..Default::default() };
    let partitions = (0..count).map(partition).collect();
    let topic = FetchTopic { topic: "wide".to_owned(), partitions, ..Default::default() };
    let topics = vec![topic];
    FetchRequest {
        max_wait_ms: 60_000,
        min_bytes: 1,
        max_bytes: 1,
        session_epoch,
        topics,
        ..Default::default()
    }
}

/// Produces a record to `count` partitions.
fn produce_to_partitions(count: i32) -> ProduceRequest {
    let data = |index| PartitionProduceData { index, records: Some(batch(&[b"x"])) };
    let mut request = produce_request("wide", 0, -1, None);
    request.topic_data[0].partition_data = (0..count).map(data).collect();
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_with_many_partitions_reserve_memory() {
    const WIDE: i32 = 200;
    const LARGE: i32 = 5_000;
    const ENTRY_BYTES: usize = 256;
    let fixture = Fixture::with(&["socket.request.max.bytes=8388608", "queued.max.request.bytes=33554432"]);
    let services = fixture.start(|| {}).await;
    let topic = CreatableTopic {
        name: "wide".to_owned(),
        num_partitions: WIDE,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 1_000, ..Default::default() };
    call(&services, &request, 5).await;
    let in_use = || services.connections.budget.in_use_bytes();

    let Dispatched::Pending { response: small_fetch, pipelined: true, .. } =
        send(&services, &fetch_partitions(1, -1), FETCH_VERSION)
    else {
        panic!("there are no records")
    };
    assert_eq!(in_use(), 0, "small requests need no reservation");
    let Dispatched::Pending { response: large_fetch, pipelined: true, .. } =
        send(&services, &fetch_partitions(WIDE, -1), FETCH_VERSION)
    else {
        panic!("there are no records")
    };
    assert_eq!(in_use(), (1 + WIDE as usize) * ENTRY_BYTES, "while the fetch waits");
    drop(small_fetch);

    let Dispatched::Pending { response, pipelined: true, .. } =
        send(&services, &produce_to_partitions(WIDE), PRODUCE_VERSION)
    else {
        panic!("the response must wait only for the syncs")
    };
    let written = response.await.unwrap().unwrap();
    assert_eq!(in_use(), (1 + WIDE as usize) * ENTRY_BYTES + written.memory_bytes());
    drop(written);
    let read = large_fetch.await.unwrap().unwrap();
    assert_eq!(in_use(), read.memory_bytes(), "the append completes the fetch");
    drop(read);
    assert_eq!(in_use(), 0);

    let requests = [
        send(&services, &fetch_partitions(LARGE, -1), FETCH_VERSION),
        send(&services, &fetch_partitions(LARGE, 0), FETCH_VERSION),
        send(&services, &produce_to_partitions(LARGE), PRODUCE_VERSION),
    ];
    for dispatched in requests {
        let Dispatched::Pending { response, pipelined: false, .. } = dispatched else {
            panic!("large requests are handled in order on the CPU pool")
        };
        let response = response.await.unwrap().unwrap();
        assert_eq!(in_use(), response.memory_bytes());
        drop(response);
        assert_eq!(in_use(), 0);
    }
    let unknown = call(&services, &produce_to_partitions(LARGE), PRODUCE_VERSION).await;
    let codes = unknown.responses[0].partition_responses.iter().map(|partition| partition.error_code);
    assert_eq!(codes.filter(|code| code.is_err()).count(), (LARGE - WIDE) as usize);
}

/// Any client can choose the id `__admin_client`, so it is accepted only from this machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_topics_are_writable_from_this_machine_only() {
    let fixture = Fixture::with(&[]);
    let services = fixture.start(|| {}).await;
    call(&services, &find_coordinator(), 4).await;
    let request = produce_request("__consumer_offsets", 0, -1, Some(batch(&[b"x"])));
    let rejected = ErrorCode::INVALID_TOPIC_EXCEPTION;
    let cases = [
        ("127.0.0.1:1", "client", rejected),
        ("192.0.2.1:1", "__admin_client", rejected),
        ("[2001:db8::1]:1", "__admin_client", rejected),
        // The topic is compacted, so this record without a key is rejected later.
        ("127.0.0.1:1", "__admin_client", ErrorCode::INVALID_RECORD),
        ("[::ffff:127.0.0.1]:1", "__admin_client", ErrorCode::INVALID_RECORD),
    ];
    for (address, client_id, expected) in cases {
        let sent = send_from(address, client_id, &services, &request, PRODUCE_VERSION);
        let response = decode::<ProduceRequest>(sent, PRODUCE_VERSION).await;
        let error_code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(error_code, expected, "{client_id} at {address}");
    }
}

/// The response to CreateDelegationToken repeats the principal of its request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_request_has_the_identity_of_its_client() {
    let fixture = Fixture::with(&[]);
    let services = fixture.start(|| {}).await;
    let listener = Listener { is_for_controller: true, ..services.config.load().listeners[0].clone() };
    let listener = BoundListener::bind(&listener, &services.config.load().socket).unwrap();
    let controller = NodeAddress { id: None, host: "127.0.0.1".into(), port: listener.address.port() };
    let acceptor = Acceptor {
        handler: Arc::clone(&services),
        connections: Arc::clone(&services.connections),
        tasks: TaskTracker::new(),
        shutdown: CancellationToken::new(),
    };
    tokio::spawn(async move { acceptor.run(&listener).await });
    let principal = Principal { kind: "User".to_owned(), name: "alice".to_owned() };
    let client = (&Identity { principal, address: [192, 0, 2, 1].into() }, Some("app"));
    let (peers, kind) = (&services.peers, ConnectionKind::Shared);
    let request = CreateDelegationTokenRequest::default();
    let response = peers.forward(&controller, kind, client, &request, TIMEOUT).await.unwrap().unwrap();
    assert_eq!(response.token_requester_principal_name, "alice");
    let response = peers.call(&controller, kind, request, TIMEOUT).await.unwrap();
    assert_eq!(response.token_requester_principal_name, "ANONYMOUS");
    let refused = peers.forward(&controller, kind, client, &ListGroupsRequest::default(), TIMEOUT).await;
    assert_eq!(refused.unwrap(), Err(ErrorCode::INVALID_REQUEST), "this API is not forwarded");
}
