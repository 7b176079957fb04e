//! The rules of tiered partitions: when a replica deletes its records, and that they can be read afterwards.

use futures_util::future::join_all;
use millrace_log::config::TieringConfig;
use millrace_log::{AbortedTransaction, ReadRequest, TransactionMarker};
use millrace_protocol::records::ProducerState;
use tokio::time::timeout;

use super::*;
use crate::remote::{RemoteCache, RemoteError, RemoteLog, RemoteRead};
use crate::tiering::Retention;

/// The smallest reservation of the cache.
const OBJECT_MEMORY: u64 = 64 << 10;
const RANGE_FILE: &str = "/t-0/remote-range";

impl Leader {
    /// A replica that keeps no record that is in the store.
    fn tiered(bucket: &SimStore, epoch: i32) -> Self {
        let replica = Self::new(bucket, epoch);
        replica.configure(|config| config.tiering = Some(TieringConfig { local_ms: -1, local_bytes: 0 }));
        replica
    }

    /// With 40 records `a` in the store only.
    async fn offloaded(bucket: &SimStore) -> Self {
        let replica = Self::tiered(bucket, 0);
        replica.write(0, 40, "a");
        replica.offload().await;
        replica
    }

    fn configure(&self, change: impl FnOnce(&mut LogConfig)) {
        let mut config = LogConfig::clone(&self.log.config());
        change(&mut config);
        self.log.update_config(config.into());
    }

    /// Starts again after a power failure, without checkpoints.
    fn crash(&mut self, seed: u64) {
        self.disk.crash(seed);
        let params = OpenLog {
            partition: self.log.partition().clone(),
            dir: self.log.dir().into(),
            config: self.log.config(),
            recovery_point: 0,
            log_start_offset: 0,
            high_watermark: 0,
            first_dirty_offset: 0,
            clean: false,
            now_ms: NOW_MS,
        };
        self.log = Arc::new(Log::open(&FilePool::new(Arc::new(self.disk.clone()), 64), params).unwrap());
        self.log.advance_high_watermark(self.log.end_offset());
    }

    /// Appends and commits a batch with two records, or a marker.
    fn send(&self, producer: Option<i64>, is_commit: Option<bool>, timestamp_ms: i64) {
        let (base_offset, control) = (self.log.end_offset(), is_commit.is_some());
        let base_sequence = if control { -1 } else { 2 * base_offset as i32 };
        let mut batch = BatchBuilder::new(BatchOptions {
            base_offset,
            leader_epoch: self.epoch,
            producer: producer.map(|id| ProducerState { id, epoch: 0, base_sequence }),
            transactional: producer.is_some(),
            control,
            ..BatchOptions::default()
        });
        match is_commit {
            Some(is_commit) => {
                batch.append(timestamp_ms, Some(&[0, 0, 0, is_commit.into()]), Some(&[0; 6]), &[]);
            }
            None => (0..2).for_each(|it| _ = batch.append(timestamp_ms + it, Some(b"k"), Some(b"v"), &[])),
        }
        self.log.append_as_follower(batch.build().unwrap(), NOW_MS).unwrap();
        self.log.advance_high_watermark(self.log.end_offset());
    }

    fn follow(&self, leader: &Log) {
        while let Some(found) = leader.read(&request(self.log.end_offset(), 300, i64::MAX)).unwrap() {
            match self.log.append_as_follower(found.read_to_bytes().unwrap(), NOW_MS) {
                // As a partition does if its empty log starts inside a batch (KAFKA-6975).
                Err(LogError::UnexpectedOffset { base_offset, log_end })
                    if log_end == self.log.start_offset() =>
                {
                    self.log.truncate_fully(base_offset, NOW_MS).unwrap();
                }
                appended => _ = appended.unwrap(),
            }
        }
        self.log.advance_high_watermark(leader.high_watermark());
    }

    async fn retention(&self) -> Result<Retention<'_>, UploadError> {
        Retention::load(self.store.child(&layout::partition(TOPIC, 0)), &self.log, None).await
    }

    async fn delete_local(&self) -> Result<(), UploadError> {
        let ends = self.log.beyond_local_retention(NOW_MS)?;
        self.retention().await?.delete_local(&ends, 0, &|| true, NOW_MS).await
    }

    async fn offload(&self) -> PointPartition {
        let point = self.point().await;
        self.delete_local().await.unwrap();
        assert_eq!(self.log.start_offset(), self.log.end_offset());
        point
    }

    /// The start of the partition and that of the local log.
    fn starts(&self) -> (i64, i64) {
        (self.log.tiered_start_offset(), self.log.start_offset())
    }
}

fn request(offset: i64, max_bytes: usize, upper_bound: i64) -> ReadRequest {
    ReadRequest { offset, max_bytes, upper_bound, min_one_batch: true }
}

/// What the consumers of one broker share.
struct Reader(Arc<RemoteCache>);

impl Reader {
    fn new(bucket: &SimStore, objects: u64) -> Self {
        let (cache, store) = (Arc::new(RemoteCache::default()), bucket.store());
        cache.enable(objects * OBJECT_MEMORY);
        tokio::spawn(Arc::clone(&cache).run(move || Ok(store.clone())));
        Self(cache)
    }

    async fn remote<T>(
        &self,
        log: &Log,
        read: impl Fn(&RemoteLog) -> Result<T, RemoteError>,
    ) -> Result<T, RemoteError> {
        let remote =
            RemoteLog { cache: &self.0, topic_id: TOPIC, index: 0, range: log.remote_range().unwrap() };
        loop {
            match read(&remote) {
                Err(RemoteError::Pending) => self.0.progress().await,
                result => return result,
            }
        }
    }

    /// The offsets and values that a `read_committed` consumer returns, by the algorithm of Kafka's `CompletedFetch`.
    async fn consume(
        &self,
        log: &Log,
        mut offset: i64,
        max_bytes: usize,
    ) -> Result<Vec<(i64, Bytes)>, RemoteError> {
        let (start, mut found) = (offset, Vec::new());
        while offset < log.last_stable_offset() {
            let request = request(offset, max_bytes, log.last_stable_offset());
            let (bytes, mut aborted): (_, Vec<AbortedTransaction>) = if offset < log.start_offset() {
                match self.remote(log, |remote| remote.read(&request, true, true)).await? {
                    RemoteRead::Batches(bytes, aborted) => (bytes, aborted),
                    other => panic!("{other:?} at {offset}"),
                }
            } else {
                let (range, aborted) = log.read_committed(&request).unwrap().unwrap();
                (range.read_to_bytes().unwrap(), aborted)
            };
            let mut aborting = BTreeSet::new();
            for batch in Batches::new(bytes).complete().map(Result::unwrap) {
                offset = batch.header.next_offset();
                aborting
                    .extend(aborted.extract_if(.., |it| it.first_offset < offset).map(|it| it.producer_id));
                if let Some(marker) = TransactionMarker::parse(&batch) {
                    aborting.retain(|id| marker.is_commit || *id != batch.header.producer_id);
                } else if !aborting.contains(&batch.header.producer_id) {
                    let records = batch.records(1 << 20).unwrap().map(Result::unwrap);
                    let records = records.filter(|it| it.offset >= start);
                    found.extend(records.map(|it| (it.offset, Bytes::copy_from_slice(&it.value.unwrap()))));
                }
            }
        }
        Ok(found)
    }

    /// The values of the whole partition, joined.
    async fn values(&self, log: &Log) -> Result<String, RemoteError> {
        let records = self.consume(log, log.tiered_start_offset(), 200).await?;
        Ok(records.iter().map(|(_, value)| str::from_utf8(value).unwrap()).collect())
    }

    /// Checks that `log` answers like `whole`, which is not tiered.
    async fn compare(&self, log: &Log, whole: &Log, random: &mut fastrand::Rng) {
        let (start, end) = (whole.start_offset(), whole.end_offset());
        assert_eq!(
            (log.tiered_start_offset(), log.last_stable_offset()),
            (start, whole.last_stable_offset())
        );
        for offset in [start, random.i64(start..=end)] {
            let found = self.consume(log, offset, random.usize(1..600)).await.unwrap();
            assert_eq!(found, self.consume(whole, offset, 1 << 20).await.unwrap());
        }
        for offset in start..end {
            let epoch = whole.epoch_at(offset);
            assert_eq!(log.epoch_at(offset), epoch);
            assert_eq!(log.end_offset_for_epoch(epoch), whole.end_offset_for_epoch(epoch));
        }
        if log.remote_range().is_some() {
            let timestamp_ms = NOW_MS + random.i64(0..end + 100);
            let found = self.remote(log, |it| it.offset_for_timestamp(timestamp_ms, 1 << 20)).await.unwrap();
            let found = found.or(log.offset_for_timestamp(timestamp_ms).unwrap());
            assert_eq!(found, whole.offset_for_timestamp(timestamp_ms).unwrap());
            let local = log.max_timestamp().unwrap();
            let found = self.remote(log, |it| it.max_timestamp(local, 1 << 20)).await.unwrap();
            let first_from = |timestamp_ms| whole.offset_for_timestamp(timestamp_ms).unwrap();
            let latest_ms = found.unwrap().timestamp_ms;
            assert_eq!((first_from(latest_ms), first_from(latest_ms + 1)), (found, None));
        }
    }
}

/// Two replicas take turns, lose power while they delete, and lose their disks. The store has faults.
#[tokio::test(start_paused = true)]
async fn a_tiered_log_answers_like_one_that_has_kept_everything() {
    let (mut aborted_pages, mut wipes) = (0, 0);
    for seed in 0..4 {
        println!("seed {seed}");
        // The names of the objects are random.
        fastrand::seed(seed);
        let (bucket, mut random) = (SimStore::new(seed), fastrand::Rng::with_seed(seed));
        let (mut whole, reader) = (Leader::new(&bucket, 0), Reader::new(&bucket, 8));
        let mut replicas = [Leader::tiered(&bucket, 0), Leader::tiered(&bucket, 0)];
        replicas[1].configure(|config| config.segment.bytes = 1700);
        // It has no start, so that a replica can always follow it.
        let source = Leader::new(&bucket, 0);
        let mut open = BTreeSet::new();
        for _ in 0..30 {
            if random.u8(..3) == 0 {
                whole.epoch += 1;
                replicas.swap(0, 1);
            }
            for _ in 0..random.usize(1..25) {
                let producer = Some(random.i64(0..5)).filter(|id| *id < 4);
                let ends = producer.is_some_and(|id| !open.insert(id) && random.bool() && open.remove(&id));
                let timestamp_ms = NOW_MS + whole.log.end_offset() + random.i64(0..100);
                whole.send(producer, ends.then(|| random.u8(..3) == 0), timestamp_ms);
            }
            source.follow(&whole.log);
            if seed % 2 == 1 && random.u8(..6) == 0 {
                let end = whole.log.last_stable_offset();
                whole.log.delete_records(random.i64(whole.log.start_offset()..=end)).unwrap();
            }
            let catch_up = |replica: &Leader| {
                replica.follow(&source.log);
                replica.log.advance_start_offset(whole.log.start_offset()).unwrap();
            };
            replicas.iter().for_each(catch_up);
            bucket.set_faults(Faults::all(0.03));
            replicas[0].epoch = whole.epoch;
            for _ in 0..3 {
                replicas[0].upload().step().await.ok();
            }
            let replica = &mut replicas[random.usize(..2)];
            if random.bool() {
                replica.disk.halt_after(random.usize(..40));
                replica.delete_local().await.ok();
                replica.crash(random.u64(..));
                assert!(replica.starts().0 <= whole.log.start_offset(), "{:?}", replica.starts());
                catch_up(replica);
            } else {
                replica.delete_local().await.ok();
            }
            bucket.clear_faults();
            if let Some((range, producers)) =
                replicas[0].log.local_start().unwrap().filter(|_| random.u8(..5) == 0)
            {
                (replicas[1], wipes) = (Leader::tiered(&bucket, 0), wipes + 1);
                replicas[1].log.restart_at_local_start(&range, &producers, NOW_MS).unwrap();
                catch_up(&replicas[1]);
            }
            for replica in &replicas {
                if replica.log.remote_range().is_some_and(|it| it.is_unconfirmed()) {
                    replica.retention().await.unwrap();
                }
                reader.compare(&replica.log, &whole.log, &mut random).await;
                let sorted = |log: &Log| {
                    BTreeMap::from_iter(log.producers().into_iter().map(|it| (it.producer_id, it)))
                };
                assert!(
                    seed % 2 == 1 || sorted(&replica.log) == sorted(&whole.log),
                    "{:?}",
                    replica.log.producers()
                );
            }
        }
        assert!(replicas[0].log.start_offset() > whole.log.end_offset() / 2);
        aborted_pages += manifest(&bucket).current().unwrap().index.as_ref().unwrap().pages.len();
    }
    assert!(aborted_pages > 0 && wipes > 0);
}

#[tokio::test(start_paused = true)]
async fn records_stay_unless_the_store_shows_them() {
    type Harm = fn(&SimStore, &str);
    let harms: [Harm; 6] = [
        |bucket, key| _ = bucket.remove(key),
        |bucket, key| bucket.set(key, bucket.objects()[key].slice(..100)),
        |bucket, key| bucket.set(key, bucket.objects()[&data_objects(bucket)[4]].clone()),
        |bucket, _| _ = bucket.remove(&layout::manifest(TOPIC, 0)),
        |bucket, key| bucket.inject(Call::Get, key, Fault::Deny, usize::MAX),
        |bucket, _| bucket.inject(Call::Get, "", Fault::Hang, usize::MAX),
    ];
    for harm in harms {
        let bucket = SimStore::new(1);
        let leader = Leader::tiered(&bucket, 0);
        leader.write(0, 40, "a");
        leader.delete_local().await.unwrap();
        leader.point().await;
        harm(&bucket, &data_objects(&bucket)[3]);
        leader.delete_local().await.unwrap_err();
        assert_eq!(leader.starts(), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn records_whose_write_was_discarded_go_after_their_second_upload() {
    let bucket = SimStore::new(1);
    let leader = Leader::tiered(&bucket, 0);
    leader.write(0, 40, "a");
    bucket.inject(Call::Put, "/00000000000000000005-", Fault::Discard, 1);
    let point = leader.point().await;
    leader.delete_local().await.unwrap_err();
    assert_eq!(leader.clean(&point).await.len(), 1);
    leader.offload().await;
    assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), "a".repeat(40));
}

#[tokio::test(start_paused = true)]
async fn a_small_object_is_not_replaced_by_one_whose_write_was_discarded() {
    let bucket = SimStore::new(1);
    let leader = Leader { limits: Limits::new(400, 300, 3, 4000), ..Leader::tiered(&bucket, 0) };
    let follower = Leader::tiered(&bucket, 0);
    leader.write(0, 1, "a");
    leader.point().await;
    follower.follow(&leader.log);
    follower.delete_local().await.unwrap();
    leader.write(0, 1, "b");
    bucket.inject(Call::Put, "/00000000000000000000-", Fault::Discard, 1);
    leader.upload().step().await.unwrap_err();
    let reader = Reader::new(&bucket, 4);
    assert_eq!((follower.starts(), reader.values(&follower.log).await.unwrap()), ((0, 1), "a".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn records_stay_if_the_store_has_others_or_belongs_to_another_cluster() {
    let bucket = SimStore::new(1);
    let (leader, diverged) = (Leader::tiered(&bucket, 2), Leader::tiered(&bucket, 1));
    for (replica, epoch) in [(&leader, 2), (&diverged, 1)] {
        replica.write(0, 20, "a");
        replica.write(epoch, 20, "b");
    }
    leader.point().await;
    diverged.delete_local().await.unwrap();
    assert!((1..=20).contains(&diverged.log.start_offset()), "{:?}", diverged.starts());

    let (ends, retention) =
        (leader.log.beyond_local_retention(NOW_MS).unwrap(), leader.retention().await.unwrap());
    retention.delete_local(&ends, 1, &|| true, NOW_MS).await.unwrap();
    retention.delete_local(&ends, 0, &|| false, NOW_MS).await.unwrap();
    assert_eq!(leader.starts(), (0, 0));
    // The log changes after the proof.
    let replace = || {
        leader.log.truncate_to(20, NOW_MS).unwrap();
        leader.write(3, 20, "c");
        leader.log.roll(NOW_MS).is_ok()
    };
    retention.delete_local(&ends, 0, &replace, NOW_MS).await.unwrap();
    assert_eq!(leader.starts(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn records_stay_until_the_store_knows_how_their_transaction_ends() {
    let bucket = SimStore::new(1);
    let leader = Leader::tiered(&bucket, 0);
    leader.send(Some(1), None, NOW_MS);
    leader.write(0, 40, "a");
    leader.point().await;
    leader.delete_local().await.unwrap();
    leader.send(Some(1), Some(false), NOW_MS);
    leader.delete_local().await.unwrap();
    assert_eq!(leader.starts(), (0, 0));
    leader.offload().await;
    assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), "a".repeat(40));
}

#[tokio::test(start_paused = true)]
async fn an_unclean_leader_keeps_the_remote_records_in_its_new_generation() {
    let bucket = SimStore::new(1);
    let (old, new) = (Leader::tiered(&bucket, 0), Leader::tiered(&bucket, 1));
    old.write(0, 33, "a");
    new.follow(&old.log);
    old.write(0, 30, "b");
    old.offload().await;
    new.delete_local().await.unwrap();
    assert_eq!(new.starts(), (0, 33));
    new.write(1, 40, "c");
    let point = new.offload().await;
    let (reader, expected) = (Reader::new(&bucket, 4), "a".repeat(33) + &"c".repeat(40));
    assert_eq!(reader.values(&old.log).await.unwrap(), "a".repeat(33) + &"b".repeat(30));
    new.upload().clean(Some(&PointPartition { start: 0, ..point }), Some(i64::MAX)).await.unwrap();
    assert_eq!(manifest(&bucket).generations.len(), 1);
    assert_eq!(Reader::new(&bucket, 4).values(&new.log).await.unwrap(), expected);
    assert_eq!(values(&bucket, None).await, expected);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_or_deleted_while_the_manifest_lacks_the_remote_records() {
    let bucket = SimStore::new(1);
    let leader = Leader::offloaded(&bucket).await;
    let (key, saved) = (layout::manifest(TOPIC, 0), bucket.objects());
    bucket.remove(&key);
    leader.write(0, 5, "b");
    let changes = bucket.changes();
    assert!(matches!(leader.upload().step().await, Err(UploadError::LacksRemote(40))));
    assert!(matches!(leader.upload().clean(None, None).await, Err(UploadError::LacksRemote(40))));
    assert_eq!((bucket.changes(), leader.starts()), (changes, (0, 40)));
    bucket.set(&key, saved[&key].clone());
    leader.offload().await;
    assert_eq!(values(&bucket, None).await, "a".repeat(40) + "bbbbb");

    // DeleteRecords gives them up.
    bucket.remove(&key);
    leader.log.delete_records(45).unwrap();
    leader.write(0, 2, "c");
    leader.offload().await;
    assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), "cc");
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_lost_its_file_takes_the_start_from_the_manifest() {
    for is_removed in [false, true] {
        let bucket = SimStore::new(1);
        let mut leader = Leader::offloaded(&bucket).await;
        leader.log.delete_records(7).unwrap();
        leader.upload().step().await.unwrap();
        if is_removed {
            leader.disk.remove_all(Path::new(RANGE_FILE));
        } else {
            leader
                .disk
                .damage(Path::new(RANGE_FILE), |bytes| *bytes.iter_mut().nth_back(1).unwrap() ^= 1)
                .unwrap();
        }
        leader.crash(1);
        assert_eq!(leader.starts(), (0, 40));
        leader.write(0, 2, "b");
        leader.offload().await;
        assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), "a".repeat(33) + "bb");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_is_freed() {
    let bucket = SimStore::new(1);
    let mut leader = Leader::tiered(&bucket, 0);
    leader.write(0, 40, "a");
    leader.log.roll(NOW_MS).unwrap();
    leader.point().await;
    leader.disk.set_capacity(leader.disk.used_bytes());
    // The checkpoint of the leader epochs finds no space, as it does when other records expire.
    leader.delete_local().await.unwrap_err();
    leader.log.apply_retention_on_full_disk(NOW_MS).unwrap();
    assert_eq!((leader.starts(), leader.log.size_bytes()), ((0, 40), 0));
    leader.disk.set_capacity(usize::MAX);
    leader.crash(1);
    leader.retention().await.unwrap();
    assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), "a".repeat(40));
}

#[tokio::test(start_paused = true)]
async fn remote_records_expire_by_age_and_size_and_their_objects_go_with_the_points() {
    let bucket = SimStore::new(1);
    let leader = Leader::tiered(&bucket, 0);
    (0..100).for_each(|batch| leader.send(None, None, NOW_MS + 10 * batch));
    let first = leader.offload().await;
    let expired = async |now_ms| leader.retention().await.unwrap().expired_offset(now_ms).await.unwrap();
    assert_eq!(expired(NOW_MS + RETENTION_MS).await, 0);
    assert!((90..=100).contains(&expired(NOW_MS + RETENTION_MS + 500).await));
    assert_eq!(expired(NOW_MS + 2 * RETENTION_MS).await, 200);

    // Records that wait for their upload do not count, and local ones do not expire before remote ones.
    let quarter = manifest(&bucket).current().unwrap().bytes() as i64 / 4;
    leader.configure(|config| config.retention.bytes = quarter);
    leader.write(0, 200, "b");
    assert_eq!(leader.log.apply_retention(NOW_MS + 2 * RETENTION_MS).unwrap(), 0);
    let start = expired(NOW_MS).await;
    assert!((140..=150).contains(&start), "{start}");

    leader.log.delete_records(start).unwrap();
    let last = leader.point().await;
    leader.clean(&first).await;
    assert_eq!(values(&bucket, Some(&first)).await, "v".repeat(200));
    leader.clean(&last).await;
    assert!(layout::name(&data_objects(&bucket)[0]).starts_with(&format!("{start:020}")));
    let expected = "v".repeat(200 - start as usize) + &"b".repeat(200);
    assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), expected);
}

/// A restore point from the time of an earlier leader can start later than the partition does now.
#[tokio::test(start_paused = true)]
async fn objects_stay_until_the_start_of_the_partition_has_passed_them() {
    let bucket = SimStore::new(1);
    let leader = Leader::offloaded(&bucket).await;
    leader.clean(&PointPartition { start: 30, ..leader.point().await }).await;
    assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), "a".repeat(40));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_does_not_bring_back_deleted_records() {
    let bucket = SimStore::new(1);
    let (old, new) = (Leader::offloaded(&bucket).await, Leader::tiered(&bucket, 1));
    let (range, producers) = old.log.local_start().unwrap().unwrap();
    new.log.restart_at_local_start(&range, &producers, NOW_MS).unwrap();
    old.log.delete_records(17).unwrap();
    old.upload().step().await.unwrap();
    new.upload().step().await.unwrap();
    assert_eq!(new.starts(), (17, 40));
}

#[tokio::test(start_paused = true)]
async fn a_missing_or_damaged_object_is_an_error_until_it_is_back() {
    let bucket = SimStore::new(1);
    let (leader, reader) = (Leader::offloaded(&bucket).await, Reader::new(&bucket, 1));
    let (keys, objects) = (data_objects(&bucket), bucket.objects());
    let mut damaged = objects[&keys[3]].to_vec();
    damaged[70] ^= 1;
    for bytes in
        [None, Some(damaged.into()), Some(objects[&keys[3]].slice(..100)), Some(objects[&keys[4]].clone())]
    {
        bytes.map_or_else(|| _ = bucket.remove(&keys[3]), |bytes| bucket.set(&keys[3], bytes));
        let read = reader.values(&leader.log).await;
        assert!(
            matches!(read, Err(RemoteError::Store(StoreError { kind: ErrorKind::Damaged, .. }))),
            "{read:?}"
        );
        bucket.set(&keys[3], objects[&keys[3]].clone());
        sleep(PAUSE).await;
        assert_eq!(reader.values(&leader.log).await.unwrap(), "a".repeat(40));
    }
}

/// A consumer whose fetch has ended without records comes back only later.
#[tokio::test(start_paused = true)]
async fn a_fast_reader_does_not_evict_the_object_that_a_slow_one_has_asked_for() {
    let bucket = SimStore::new(1);
    let (leader, reader) = (Leader::offloaded(&bucket).await, Reader::new(&bucket, 1));
    reader.values(&leader.log).await.unwrap();
    let range = leader.log.remote_range().unwrap();
    let remote = RemoteLog { cache: &reader.0, topic_id: TOPIC, index: 0, range };
    let read = || remote.read(&request(0, 1, 40), false, false);
    assert!(matches!(read(), Err(RemoteError::Pending)));
    let slow = async {
        sleep(Duration::from_secs(2)).await;
        read().map(drop)
    };
    let (slow, fast) = tokio::join!(slow, reader.consume(&leader.log, 20, 200));
    slow.unwrap();
    assert_eq!(fast.unwrap().len(), 20);
}

#[tokio::test(start_paused = true)]
async fn many_readers_share_a_bounded_cache_and_all_advance() {
    read_together(100).await;
}

/// There are more objects than fit, and the store hangs at first.
async fn read_together(readers: usize) {
    let bucket = SimStore::new(1);
    let (leader, reader) = (Leader::tiered(&bucket, 0), Reader::new(&bucket, 3));
    leader.write(0, 100, "a");
    leader.offload().await;
    bucket.inject(Call::Get, "/0", Fault::Hang, 10);
    let read = async |start| {
        assert_eq!(reader.consume(&leader.log, start, 200).await.unwrap().len() as i64, 100 - start)
    };
    let starts = (0..100).chain((90..100).cycle()).take(readers);
    timeout(Duration::from_secs(900), join_all(starts.map(read))).await.unwrap();
    sleep(Duration::from_secs(200)).await;
    assert_eq!(reader.0.used_bytes(), 0);

    // Responses that are still being sent count too.
    let fetch =
        async |offset| reader.remote(&leader.log, |it| it.read(&request(offset, 1, 100), false, true)).await;
    let mut responses = join_all([0, 25, 50].map(fetch)).await;
    timeout(2 * PAUSE, fetch(75)).await.unwrap_err();
    responses.pop();
    timeout(2 * PAUSE, fetch(75)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn aborted_records_that_compaction_has_removed_do_not_return_with_tiering() {
    let tiering = Some(TieringConfig { local_ms: -1, local_bytes: 0 });
    for was_tiered in [false, true] {
        let bucket = SimStore::new(1);
        let leader = Leader::new(&bucket, 0);
        leader.configure(|config| config.tiering = tiering.filter(|_| was_tiered));
        leader.write(0, 10, "a");
        leader.point().await;
        leader.configure(|config| (config.tiering, config.retention.policy.compact) = (None, true));
        leader.send(Some(1), None, NOW_MS);
        leader.send(Some(1), Some(false), NOW_MS);
        leader.write(0, 10, "a");
        leader.point().await;
        leader.compact();
        leader.configure(|config| (config.tiering, config.retention.policy.compact) = (tiering, false));
        leader.offload().await;
        assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), "a".repeat(20) + "lastlast");
    }
}

#[tokio::test(start_paused = true)]
async fn the_records_of_an_unclean_leader_do_not_expire_with_those_that_it_has_lost() {
    let bucket = SimStore::new(1);
    let (old, new) = (Leader::tiered(&bucket, 0), Leader::tiered(&bucket, 1));
    old.write(0, 33, "a");
    new.follow(&old.log);
    old.write(0, 60, "b");
    old.point().await;
    new.delete_local().await.unwrap();
    new.write(1, 20, "c");
    new.configure(|config| config.retention.bytes = 5000);
    let retention = new.retention().await.unwrap();
    assert_eq!(retention.expired_offset(NOW_MS).await.unwrap(), 0);
    assert_eq!(retention.expired_offset(NOW_MS + 2 * RETENTION_MS).await.unwrap(), 33);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_whose_marker_an_unclean_leader_has_lost_gets_its_new_outcome() {
    let bucket = SimStore::new(1);
    let (old, new) = (Leader::tiered(&bucket, 0), Leader::tiered(&bucket, 1));
    old.send(Some(1), None, NOW_MS);
    old.write(0, 20, "a");
    new.follow(&old.log);
    old.send(Some(1), Some(false), NOW_MS);
    old.point().await;
    new.send(Some(1), Some(true), NOW_MS);
    new.offload().await;
    assert_eq!(Reader::new(&bucket, 4).values(&new.log).await.unwrap(), "vv".to_owned() + &"a".repeat(20));
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_its_file_gives_up_nothing_because_of_an_old_manifest() {
    let bucket = SimStore::new(1);
    let (mut leader, key) = (Leader::offloaded(&bucket).await, layout::manifest(TOPIC, 0));
    let older = bucket.objects()[&key].clone();
    leader.write(0, 20, "b");
    leader.offload().await;
    bucket.set(&key, older);
    leader.disk.remove_all(Path::new(RANGE_FILE));
    leader.crash(1);
    assert!(matches!(leader.upload().step().await, Err(UploadError::LacksRemote(60))));
    assert_eq!(leader.starts(), (0, 60));
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_its_file_gives_up_nothing_because_of_a_missing_manifest() {
    let bucket = SimStore::new(1);
    let (mut leader, key) = (Leader::offloaded(&bucket).await, layout::manifest(TOPIC, 0));
    let manifest = bucket.objects()[&key].clone();
    bucket.remove(&key);
    leader.disk.remove_all(Path::new(RANGE_FILE));
    leader.crash(1);
    assert!(matches!(leader.upload().step().await, Err(UploadError::LacksRemote(40))));
    assert!(leader.retention().await.is_err());
    bucket.set(&key, manifest);
    leader.point().await;
    assert_eq!(Reader::new(&bucket, 4).values(&leader.log).await.unwrap(), "a".repeat(40));

    // Only an empty directory shows that there are no remote records.
    bucket.objects().into_keys().for_each(|key| _ = bucket.remove(&key));
    leader.disk.remove_all(Path::new(RANGE_FILE));
    leader.crash(2);
    leader.retention().await.unwrap();
    assert_eq!(leader.starts(), (40, 40));
}

#[tokio::test(start_paused = true)]
async fn records_stay_if_a_copy_of_the_cluster_has_uploaded_others_in_the_same_epoch() {
    let bucket = SimStore::new(1);
    let (leader, copy) = (Leader::tiered(&bucket, 0), Leader::tiered(&bucket, 0));
    leader.write(0, 20, "a");
    copy.write(0, 20, "b");
    copy.point().await;
    leader.delete_local().await.unwrap();
    assert_eq!(leader.starts(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_crashes_while_it_starts_again_keeps_no_earlier_transaction() {
    for changes in 0..40 {
        let mut follower = Leader::tiered(&SimStore::new(1), 0);
        follower.send(Some(1), None, NOW_MS);
        follower.log.roll(NOW_MS).unwrap();
        follower.disk.halt_after(changes);
        follower.log.truncate_fully(5000, NOW_MS).ok();
        follower.crash(changes as u64);
        assert!(follower.log.end_offset() < 5000 || follower.log.producers().is_empty(), "{changes}");
    }
}

mod long {
    #[tokio::test(start_paused = true)]
    async fn a_thousand_readers_advance_after_the_store_has_hung() {
        super::read_together(1000).await;
    }
}
