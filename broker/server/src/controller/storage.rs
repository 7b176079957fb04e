//! The metadata log `__cluster_metadata-0`, its snapshots and the state of the quorum, in Kafka's file formats. A snapshot
//! contains the whole image, so that the records before it can be deleted.

mod repair;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_log::disk::{Disk, OpenMode, read_file, write_file};
use millrace_log::{FilePool, Log, LogConfig, OpenLog, ReadRequest, TopicPartition};
use millrace_metadata::MetadataRecord;
use millrace_metadata::image::CLUSTER_METADATA_TOPIC;
use millrace_protocol::messages::control_records::{
    KRaftVersionRecord, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord, Voter, VotersRecord,
    VotersRecordVoter,
};
use millrace_protocol::records::{Batch, BatchBuilder, BatchOptions, Batches};
use millrace_protocol::wire::{EncodeError, Reader, Writer};
use millrace_protocol::{Message, Uuid};
use millrace_replication::raft::{OffsetAndEpoch, QuorumState, ReplicaKey};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

use super::ControllerError;
use super::voters::{VoterHistory, VoterSet};
use crate::config::MetadataLogConfig;

/// Maximum size of a decompressed batch.
const BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Size of one read from the log.
const READ_BYTES: usize = 8 * 1024 * 1024;
/// Number of records in each batch of a snapshot.
const SNAPSHOT_BATCH_RECORDS: usize = 1024;
const SNAPSHOT_SUFFIX: &str = ".checkpoint";
const SEGMENT_SUFFIX: &str = ".log";
const QUORUM_STATE_FILE: &str = "quorum-state";
const OPEN_FILES_MAX: usize = 16;

/// Types of control records (Kafka's `ControlRecordType`).
const LEADER_CHANGE: i16 = 2;
const SNAPSHOT_HEADER: i16 = 3;
const SNAPSHOT_FOOTER: i16 = 4;
const KRAFT_VERSION: i16 = 5;
const KRAFT_VOTERS: i16 = 6;

/// The level of the feature `kraft.version` at which the log has VotersRecords.
const KRAFT_VERSION_WITH_VOTERS: i16 = 1;

/// This node's replica of the metadata log.
#[derive(Debug)]
pub(crate) struct Storage {
    log: Log,
    pool: Arc<FilePool>,
    /// The position of the newest snapshot.
    snapshot: Mutex<Option<OffsetAndEpoch>>,
    voters: Mutex<VoterHistory>,
    /// The epoch in which this node is the active controller. Locked while the quorum handles an event, so that no other task
    /// changes the log.
    leading: Mutex<Option<i32>>,
}

impl Storage {
    /// Opens the log in `metadata.log.dir`, and recovers it completely. The log is short because of the snapshots.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        settings: &MetadataLogConfig,
        configured_voters: VoterSet,
        now_ms: i64,
    ) -> Result<Self, ControllerError> {
        let pool = FilePool::new(disk, OPEN_FILES_MAX);
        let partition = TopicPartition::new(CLUSTER_METADATA_TOPIC, 0);
        let dir = settings.dir.join(partition.dir_name());
        let snapshot = files(pool.disk(), &dir, SNAPSHOT_SUFFIX)?.pop().map(|(position, _)| position);
        let mut config = LogConfig::default();
        // Records are deleted only after a snapshot.
        config.retention.ms = -1;
        config.message.max_bytes = u32::MAX >> 1;
        config.segment.bytes = settings.segment_bytes;
        config.segment.ms = settings.segment_ms;
        let start_offset = snapshot.map_or(0, |snapshot| snapshot.offset);
        let open = OpenLog {
            partition,
            dir: dir.into(),
            config: Arc::new(config),
            recovery_point: 0,
            log_start_offset: start_offset,
            high_watermark: start_offset,
            first_dirty_offset: 0,
            clean: false,
            now_ms,
        };
        let log = Log::open(&pool, open)?;
        let voters = Mutex::new(VoterHistory::new(configured_voters));
        let storage = Self { log, pool, snapshot: Mutex::new(snapshot), voters, leading: Mutex::default() };
        storage.read_voters()?;
        Ok(storage)
    }

    /// Reads the voters in the snapshot and the log.
    fn read_voters(&self) -> Result<(), ControllerError> {
        let mut history = self.voters.lock();
        if let Some((position, path)) = files(self.pool.disk(), self.log.dir(), SNAPSHOT_SUFFIX)?.pop() {
            let voters = voters_of_snapshot(read_batches(self.pool.disk(), &path)?)?;
            voters.into_iter().for_each(|voters| history.add(VoterSet::new(position.offset - 1, voters)));
        }
        let mut offset = self.log.start_offset();
        loop {
            let batches = Batches::new(self.read(offset, i64::MAX, READ_BYTES)?);
            if batches.rest().is_empty() {
                return Ok(());
            }
            for batch in batches {
                let batch = batch?;
                voters_in(&batch)?.into_iter().for_each(|voters| history.add(voters));
                offset = batch.header.next_offset();
            }
        }
    }

    // State of the log

    pub(super) fn lock_leadership(&self) -> MutexGuard<'_, Option<i32>> {
        self.leading.lock()
    }

    /// Locked while the state machine of the quorum handles an event.
    pub(super) fn lock_voters(&self) -> MutexGuard<'_, VoterHistory> {
        self.voters.lock()
    }

    /// The voters in the last written VotersRecord, committed or not. Without one, the configured voters.
    pub(crate) fn voters(&self) -> Arc<VoterSet> {
        Arc::clone(self.voters.lock().newest())
    }

    /// The epoch of the record at `offset`.
    pub(super) fn epoch_at(&self, offset: i64) -> i32 {
        self.log.epoch_at(offset)
    }

    pub(crate) fn start_offset(&self) -> i64 {
        self.log.start_offset()
    }

    pub(crate) fn snapshot(&self) -> Option<OffsetAndEpoch> {
        *self.snapshot.lock()
    }

    /// The offset of the next record, and the epoch of the last one.
    pub(crate) fn end(&self) -> OffsetAndEpoch {
        let epoch = self.snapshot().map_or(0, |snapshot| snapshot.epoch).max(self.log.latest_epoch());
        OffsetAndEpoch { offset: self.log.end_offset(), epoch }
    }

    /// See [`LogView::end_of_epoch`](millrace_replication::raft::LogView::end_of_epoch).
    pub(super) fn end_of_epoch(&self, epoch: i32) -> OffsetAndEpoch {
        let (start, end) = (self.log.start_offset(), self.end());
        if epoch >= end.epoch {
            return end;
        }
        let has_older_epochs = start < end.offset && (0..=epoch).contains(&self.log.epoch_at(start));
        if has_older_epochs && let Some(found) = self.log.end_offset_for_epoch(epoch) {
            return OffsetAndEpoch { offset: found.end_offset, epoch: found.epoch };
        }
        let is_at_start = |snapshot: &OffsetAndEpoch| snapshot.offset == start && snapshot.epoch <= epoch;
        self.snapshot().filter(is_at_start).unwrap_or(OffsetAndEpoch { offset: start, epoch: 0 })
    }

    // Appends

    /// Appends records as the active controller of `epoch`. Fails if the log does not end at `base_offset`. [`Storage::flush`]
    /// makes the records durable.
    pub(super) fn append(
        &self,
        epoch: i32,
        base_offset: i64,
        records: &[MetadataRecord],
        now_ms: i64,
    ) -> Result<(), ControllerError> {
        let batch = encode(records, base_offset, epoch, now_ms)?;
        let leading = self.leading.lock();
        if *leading != Some(epoch) || self.log.end_offset() != base_offset {
            return Err(ControllerError::NotController);
        }
        // The batch already has its offset and epoch.
        self.log.append_as_follower(batch, now_ms)?;
        Ok(())
    }

    /// Makes all records before `end_offset` durable.
    pub(super) fn flush(&self, end_offset: i64) -> Result<(), ControllerError> {
        self.log.flush(end_offset)?;
        Ok(())
    }

    pub(super) fn is_flushed(&self, end_offset: i64) -> bool {
        self.log.recovery_point() >= end_offset
    }

    /// Appends the first record of an epoch that this node leads. If this node is the only configured voter, also appends a
    /// VotersRecord. Returns the end of the log. [`Storage::flush`] makes the records durable.
    pub(super) fn append_leader_change(
        &self,
        epoch: i32,
        leader: &VotersRecordVoter,
        granted: &[i32],
        now_ms: i64,
    ) -> Result<i64, ControllerError> {
        let voters = self.voters();
        let voter = |voter_id| Voter { voter_id, ..Voter::default() };
        let message = LeaderChangeMessage {
            version: 0,
            leader_id: leader.voter_id,
            voters: voters.keys.iter().map(|key| voter(key.id)).collect(),
            granting_voters: granted.iter().copied().map(voter).collect(),
        };
        let mut records = vec![control(LEADER_CHANGE, &message)?];
        if voters.offset < 0 && voters.keys.len() == 1 {
            records.extend(voters_records(vec![leader.clone()])?);
        }
        self.append_batches(encode_control(&records, self.log.end_offset(), epoch, now_ms)?, now_ms)
    }

    /// Appends the new voters. Returns the end of the log, which is durable.
    pub(super) fn append_voters(
        &self,
        epoch: i32,
        voters: Vec<VotersRecordVoter>,
        now_ms: i64,
    ) -> Result<i64, ControllerError> {
        let batch = encode_control(&voters_records(voters)?, self.log.end_offset(), epoch, now_ms)?;
        self.append_replicated(batch, now_ms)
    }

    /// Appends batches of the active controller. Returns the end of the log, which is durable.
    pub(super) fn append_replicated(&self, records: Bytes, now_ms: i64) -> Result<i64, ControllerError> {
        let end_offset = self.append_batches(records, now_ms)?;
        self.log.flush(end_offset)?;
        Ok(end_offset)
    }

    fn append_batches(&self, records: Bytes, now_ms: i64) -> Result<i64, ControllerError> {
        // The last batch can be incomplete.
        let (mut complete, mut changes) = (0, Vec::new());
        for batch in Batches::new(records.clone()).complete() {
            let batch = batch?;
            complete += batch.bytes.len();
            changes.extend(voters_in(&batch)?);
        }
        self.log.append_as_follower(records.slice(..complete), now_ms)?;
        changes.into_iter().for_each(|voters| self.voters.lock().add(voters));
        Ok(self.log.end_offset())
    }

    /// Deletes the records from `offset` on, because the active controller does not have them.
    pub(super) fn truncate(&self, offset: i64, now_ms: i64) -> Result<(), ControllerError> {
        self.log.truncate_to(offset, now_ms)?;
        self.voters.lock().truncate(offset);
        Ok(())
    }

    /// Advances the high watermark to `offset`.
    pub(super) fn commit(&self, offset: i64) {
        self.log.advance_high_watermark(offset);
    }

    pub(super) fn close(&self) -> Result<(), ControllerError> {
        Ok(self.log.close()?)
    }

    // Reads

    /// Reads batches before `upper_bound`, starting with the one that contains `offset`.
    pub(crate) fn read(
        &self,
        offset: i64,
        upper_bound: i64,
        max_bytes: usize,
    ) -> Result<Bytes, ControllerError> {
        let request = ReadRequest { offset, max_bytes, upper_bound, min_one_batch: true };
        Ok(self.log.read(&request)?.map(|range| range.read_to_bytes()).transpose()?.unwrap_or_default())
    }

    /// Reads batches for another replica, including uncommitted ones. `None` if this node does not lead `epoch`, because the
    /// records may have been replaced.
    pub(crate) fn read_as_leader(
        &self,
        epoch: i32,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, ControllerError> {
        let records = self.read(offset, i64::MAX, max_bytes)?;
        Ok((*self.leading.lock() == Some(epoch)).then_some(records))
    }

    /// Reads some of the records from `offset` to `committed`. Returns them and the offset after the last one.
    pub(super) fn read_records(
        &self,
        offset: i64,
        committed: i64,
    ) -> Result<(Vec<MetadataRecord>, i64), ControllerError> {
        let (mut records, mut end_offset) = (Vec::new(), offset);
        for batch in Batches::new(self.read(offset, committed, READ_BYTES)?) {
            let batch = batch?;
            if batch.header.base_offset >= offset {
                decode(&batch, &mut records)?;
            }
            end_offset = batch.header.next_offset();
        }
        Ok((records, end_offset))
    }

    // Snapshots

    /// The records of the newest snapshot, and its position.
    pub(super) fn read_snapshot(&self) -> Result<(Vec<MetadataRecord>, OffsetAndEpoch), ControllerError> {
        let disk = self.pool.disk();
        let Some((position, path)) = files(disk, self.log.dir(), SNAPSHOT_SUFFIX)?.pop() else {
            return Ok((Vec::new(), OffsetAndEpoch::default()));
        };
        Ok((read_records_of(disk, &path)?, position))
    }

    /// Reads a part of a snapshot. Returns the part and the size of the snapshot, or `None` if it does not exist. Blocks on
    /// the disk.
    pub(crate) fn read_snapshot_part(
        &self,
        snapshot: OffsetAndEpoch,
        position: u64,
        max_bytes: usize,
    ) -> Result<Option<(Bytes, u64)>, ControllerError> {
        let (disk, path) = (self.pool.disk(), self.snapshot_path(snapshot));
        let read = || {
            let size = disk.stat(&path)?.len;
            let part_bytes = size.saturating_sub(position).min(max_bytes as u64);
            let mut part = vec![0; usize::try_from(part_bytes).unwrap_or_default()];
            let read_bytes = disk.open(&path, OpenMode::Read)?.read_at(&mut part, position)?;
            part.truncate(read_bytes);
            Ok::<_, std::io::Error>((Bytes::from(part), size))
        };
        match read() {
            Ok(part) => Ok(Some(part)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(ControllerError::file(&path, &error)),
        }
    }

    /// The time of the last record, in milliseconds since 1970.
    pub(super) fn last_timestamp_ms(&self) -> Result<i64, ControllerError> {
        let end_offset = self.log.end_offset();
        let batches = match self.snapshot() {
            Some(snapshot) if end_offset == self.start_offset() => {
                read_batches(self.pool.disk(), &self.snapshot_path(snapshot))?
            }
            _ => Batches::new(self.read((end_offset - 1).max(0), i64::MAX, 1)?),
        };
        Ok(batches.last().transpose()?.map_or(0, |batch| batch.header.max_timestamp))
    }

    /// Size of the log since the newest snapshot.
    pub(super) fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
    }

    /// Writes a snapshot of the image at `end_offset`. Then deletes older snapshots, and the records before `end_offset` that the
    /// other replicas have copied: those before `replicated_offset`.
    pub(super) fn write_snapshot(
        &self,
        records: &[MetadataRecord],
        end_offset: i64,
        replicated_offset: i64,
        now_ms: i64,
    ) -> Result<(), ControllerError> {
        let epoch = self.log.epoch_at(end_offset - 1).max(self.snapshot().map_or(0, |older| older.epoch));
        let header = SnapshotHeaderRecord { version: 0, last_contained_log_timestamp: now_ms };
        let mut control_records = vec![control(SNAPSHOT_HEADER, &header)?];
        if let Some(voters) = self.voters.lock().recorded_before(end_offset) {
            control_records.extend(voters_records(voters.voters.clone())?);
        }
        let mut bytes = encode_control(&control_records, 0, epoch, now_ms)?.to_vec();
        let mut base_offset = control_records.len() as i64;
        for chunk in records.chunks(SNAPSHOT_BATCH_RECORDS) {
            bytes.extend_from_slice(&encode(chunk, base_offset, epoch, now_ms)?);
            base_offset += chunk.len() as i64;
        }
        let footer = SnapshotFooterRecord { version: 0 };
        let footer = control(SNAPSHOT_FOOTER, &footer)?;
        bytes.extend_from_slice(&encode_control(&[footer], base_offset, epoch, now_ms)?);
        self.add_snapshot(OffsetAndEpoch { offset: end_offset, epoch }, &bytes)?;
        self.voters.lock().delete_before(end_offset);
        self.log.roll(now_ms)?;
        self.log.delete_records(end_offset.min(replicated_offset))?;
        self.log.apply_retention(now_ms)?;
        Ok(())
    }

    /// Replaces the log with a snapshot from the active controller.
    pub(super) fn install_snapshot(
        &self,
        position: OffsetAndEpoch,
        bytes: &Bytes,
        now_ms: i64,
    ) -> Result<(), ControllerError> {
        for batch in Batches::new(bytes.clone()) {
            batch?.validate()?;
        }
        let voters = voters_of_snapshot(Batches::new(bytes.clone()))?;
        self.add_snapshot(position, bytes)?;
        self.log.truncate_fully(position.offset, now_ms)?;
        let mut history = self.voters.lock();
        history.truncate(0);
        voters.into_iter().for_each(|voters| history.add(VoterSet::new(position.offset - 1, voters)));
        Ok(())
    }

    fn add_snapshot(&self, position: OffsetAndEpoch, bytes: &[u8]) -> Result<(), ControllerError> {
        let (disk, path) = (self.pool.disk(), self.snapshot_path(position));
        write_file(disk, &path, bytes, true).map_err(|error| ControllerError::file(&path, &error))?;
        *self.snapshot.lock() = Some(position);
        for (older, path) in files(disk, self.log.dir(), SNAPSHOT_SUFFIX)? {
            if older.offset < position.offset {
                disk.remove_file(&path).map_err(|error| ControllerError::file(&path, &error))?;
            }
        }
        Ok(())
    }

    fn snapshot_path(&self, OffsetAndEpoch { offset, epoch }: OffsetAndEpoch) -> PathBuf {
        self.log.dir().join(format!("{offset:020}-{epoch:010}{SNAPSHOT_SUFFIX}"))
    }

    /// Deletes the files of segments that were replaced by a snapshot.
    pub(super) fn delete_obsolete(&self, now_ms: i64) -> Result<(), ControllerError> {
        self.log.remove_deleted_files(now_ms)?;
        Ok(())
    }

    // The state of the quorum (Kafka's `FileQuorumStateStore`)

    /// Reads the last vote. Returns the default if this node has never voted.
    pub(super) fn read_quorum_state(&self) -> Result<QuorumState, ControllerError> {
        let path = self.log.dir().join(QUORUM_STATE_FILE);
        let text = match read_file(self.pool.disk(), &path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(QuorumState::default()),
            text => text.map_err(|error| ControllerError::file(&path, &error))?,
        };
        let parse = || {
            let state: Value = serde_json::from_slice(&text).ok()?;
            let number = |name: &str| state[name].as_i64().and_then(|number| i32::try_from(number).ok());
            let voted_id = number("votedId").filter(|id| *id >= 0);
            let directory = state["votedDirectoryId"].as_str().and_then(|id| id.parse().ok());
            let voted = voted_id.map(|id| ReplicaKey { id, directory_id: directory.unwrap_or_default() });
            Some(QuorumState { epoch: number("leaderEpoch")?, voted })
        };
        parse().ok_or_else(|| ControllerError::Damaged { path: path.display().to_string(), offset: 0 })
    }

    /// Replaces the last vote, durably.
    pub(super) fn write_quorum_state(&self, state: &QuorumState) -> Result<(), ControllerError> {
        let path = self.log.dir().join(QUORUM_STATE_FILE);
        let voted = state.voted.unwrap_or(ReplicaKey { id: -1, directory_id: Uuid::ZERO });
        let text = json!({
            "leaderId": -1,
            "leaderEpoch": state.epoch,
            "votedId": voted.id,
            "votedDirectoryId": voted.directory_id.to_string(),
            "data_version": 1,
            "createdBy": "millrace",
        });
        let written = write_file(self.pool.disk(), &path, text.to_string().as_bytes(), true);
        written.map_err(|error| ControllerError::file(&path, &error))
    }
}

fn encode(
    records: &[MetadataRecord],
    base_offset: i64,
    leader_epoch: i32,
    now_ms: i64,
) -> Result<Bytes, ControllerError> {
    let options = BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() };
    let mut batch = BatchBuilder::new(options);
    for record in records {
        batch.append(now_ms, None, Some(&record.encode()?), &[]);
    }
    Ok(batch.build()?)
}

/// Encodes a control record in version 0. Returns its key and its value.
fn control(kind: i16, message: &impl Message) -> Result<([u8; 4], Bytes), EncodeError> {
    let mut value = Writer::default();
    message.encode(&mut value, 0)?;
    let [high, low] = kind.to_be_bytes();
    Ok(([0, 0, high, low], value.finish().0))
}

/// Encodes a batch of control records.
fn encode_control(
    records: &[([u8; 4], Bytes)],
    base_offset: i64,
    leader_epoch: i32,
    now_ms: i64,
) -> Result<Bytes, ControllerError> {
    let options = BatchOptions { base_offset, leader_epoch, control: true, ..BatchOptions::default() };
    let mut batch = BatchBuilder::new(options);
    for (key, value) in records {
        batch.append(now_ms, Some(key), Some(value), &[]);
    }
    Ok(batch.build()?)
}

/// The control records that list the voters.
fn voters_records(voters: Vec<VotersRecordVoter>) -> Result<[([u8; 4], Bytes); 2], EncodeError> {
    let version = KRaftVersionRecord { version: 0, k_raft_version: KRAFT_VERSION_WITH_VOTERS };
    Ok([control(KRAFT_VERSION, &version)?, control(KRAFT_VOTERS, &VotersRecord { version: 0, voters })?])
}

/// The voters in a batch, if it contains a VotersRecord.
fn voters_in(batch: &Batch) -> Result<Option<VoterSet>, ControllerError> {
    if !batch.header.attributes.is_control() {
        return Ok(None);
    }
    for record in batch.records(BATCH_BYTES_MAX)? {
        let record = record?;
        if record.key.is_some_and(|key| key.ends_with(&KRAFT_VOTERS.to_be_bytes())) {
            let decoded = VotersRecord::decode(&mut Reader::new(record.value.unwrap_or_default()), 0);
            let decoded = decoded
                .map_err(|error| ControllerError::Record { offset: record.offset, reason: error.into() })?;
            return Ok(Some(VoterSet::new(record.offset, decoded.voters)));
        }
    }
    Ok(None)
}

/// The voters that a snapshot lists in its first batch.
fn voters_of_snapshot(mut batches: Batches) -> Result<Option<Vec<VotersRecordVoter>>, ControllerError> {
    let first = batches.next().transpose()?;
    Ok(first.map(|batch| voters_in(&batch)).transpose()?.flatten().map(|voters| voters.voters))
}

/// Reads the newest snapshot and the records after it. Changes nothing on disk, so that the broker can still refuse to
/// start.
pub(super) fn read(disk: &dyn Disk, log_dir: &Path) -> Result<Vec<MetadataRecord>, ControllerError> {
    let dir = log_dir.join(TopicPartition::new(CLUSTER_METADATA_TOPIC, 0).dir_name());
    let mut records = Vec::new();
    let mut next = 0;
    if let Some((position, path)) = files(disk, &dir, SNAPSHOT_SUFFIX)?.pop() {
        records = read_records_of(disk, &path)?;
        next = position.offset;
    }
    for (_, path) in files(disk, &dir, SEGMENT_SUFFIX)? {
        let mut batches =
            read_batches(disk, &path)?.map(|batch| batch.ok().filter(|batch| batch.validate().is_ok()));
        while let Some(batch) = batches.next() {
            let Some(batch) = batch else {
                // Almost every batch is synced before the next one, so only the last can be incomplete. Opening the log
                // removes it.
                let is_torn = !batches.any(|later| later.is_some());
                let path = path.display().to_string();
                return if is_torn {
                    Ok(records)
                } else {
                    Err(ControllerError::Damaged { path, offset: next })
                };
            };
            if batch.header.base_offset >= next {
                decode(&batch, &mut records)?;
                next = batch.header.next_offset();
            }
        }
    }
    Ok(records)
}

/// Whether the directory has a snapshot or a segment with records.
pub(super) fn has_records(disk: &dyn Disk, log_dir: &Path) -> Result<bool, ControllerError> {
    let dir = log_dir.join(TopicPartition::new(CLUSTER_METADATA_TOPIC, 0).dir_name());
    let segments = files(disk, &dir, SEGMENT_SUFFIX)?;
    let has_bytes = |path: &Path| disk.stat(path).is_ok_and(|file| file.len > 0);
    Ok(segments.iter().any(|(_, path)| has_bytes(path)) || !files(disk, &dir, SNAPSHOT_SUFFIX)?.is_empty())
}

fn read_batches(disk: &dyn Disk, path: &Path) -> Result<Batches, ControllerError> {
    match read_file(disk, path) {
        Ok(bytes) => Ok(Batches::new(bytes.into())),
        Err(error) => Err(ControllerError::file(path, &error)),
    }
}

fn read_records_of(disk: &dyn Disk, snapshot: &Path) -> Result<Vec<MetadataRecord>, ControllerError> {
    let mut records = Vec::new();
    for batch in read_batches(disk, snapshot)? {
        decode(&batch?, &mut records)?;
    }
    Ok(records)
}

/// Decodes a batch and appends its records to `records`.
fn decode(batch: &Batch, records: &mut Vec<MetadataRecord>) -> Result<(), ControllerError> {
    if batch.header.attributes.is_control() {
        return Ok(());
    }
    for record in batch.records(BATCH_BYTES_MAX)? {
        let record = record?;
        let offset = record.offset;
        let decoded = MetadataRecord::decode(record.value.unwrap_or_default());
        records.push(decoded.map_err(|reason| ControllerError::Record { offset, reason })?);
    }
    Ok(())
}

/// The files in `dir` with this suffix, sorted by the offset in their names. The name of a snapshot also has its epoch:
/// `OFFSET-EPOCH.checkpoint`.
fn files(
    disk: &dyn Disk,
    dir: &Path,
    suffix: &str,
) -> Result<Vec<(OffsetAndEpoch, PathBuf)>, ControllerError> {
    let entries = match disk.list(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(ControllerError::file(dir, &error)),
    };
    let found = entries.into_iter().filter_map(|entry| {
        let (offset, epoch) = {
            let stem = entry.name.strip_suffix(suffix)?;
            stem.split_once('-').unwrap_or((stem, "0"))
        };
        let position = OffsetAndEpoch { offset: offset.parse().ok()?, epoch: epoch.parse().ok()? };
        Some((position, dir.join(&entry.name)))
    });
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|(position, _)| position.offset);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use millrace_log::disk::OsDisk;
    use millrace_protocol::messages::metadata_records::FeatureLevelRecord;

    use super::*;

    fn open(dir: &Path) -> Storage {
        let settings = MetadataLogConfig {
            dir: dir.to_owned(),
            segment_bytes: 1 << 20,
            segment_ms: i64::MAX,
            snapshot_bytes: 1 << 20,
        };
        Storage::open(Arc::new(OsDisk), &settings, VoterSet::new(-1, Vec::new()), 0).unwrap()
    }

    /// Opens the log as the leader of `epoch`.
    fn open_as_leader(dir: &Path, epoch: i32) -> Storage {
        let storage = open(dir);
        *storage.lock_leadership() = Some(epoch);
        storage
    }

    fn append(storage: &Storage, epoch: i32, numbers: &[i16]) -> i64 {
        let base_offset = storage.end().offset;
        let records: Vec<_> = numbers.iter().copied().map(level).collect();
        storage.append(epoch, base_offset, &records, 0).unwrap();
        storage.flush(storage.end().offset).unwrap();
        base_offset
    }

    fn level(number: i16) -> MetadataRecord {
        FeatureLevelRecord { name: "metadata.version".into(), feature_level: number }.into()
    }

    fn levels(records: &[MetadataRecord]) -> Vec<i16> {
        let levels = records.iter().map(|record| match record {
            MetadataRecord::FeatureLevel(level) => level.feature_level,
            other => panic!("unexpected {other:?}"),
        });
        levels.collect()
    }

    #[test]
    fn records_survive_an_unclean_stop() {
        let dir = tempfile::tempdir().unwrap();
        let storage = open_as_leader(dir.path(), 1);
        assert_eq!(append(&storage, 1, &[1, 2]), 0);
        assert_eq!(append(&storage, 1, &[3]), 2);
        drop(storage);
        assert_eq!(levels(&read(&OsDisk, dir.path()).unwrap()), [1, 2, 3]);
        assert_eq!(open(dir.path()).end(), OffsetAndEpoch { offset: 3, epoch: 1 });
        assert_eq!(levels(&read(&OsDisk, dir.path()).unwrap()), [1, 2, 3]);
    }

    #[test]
    fn only_the_leader_of_the_epoch_appends() {
        let dir = tempfile::tempdir().unwrap();
        let storage = open_as_leader(dir.path(), 2);
        for (epoch, base_offset) in [(1, 0), (2, 1)] {
            let rejected = storage.append(epoch, base_offset, &[level(1)], 0);
            assert!(matches!(rejected, Err(ControllerError::NotController)), "{epoch} at {base_offset}");
        }
        *storage.lock_leadership() = None;
        assert!(storage.append(2, 0, &[level(1)], 0).is_err());
        assert_eq!(storage.end().offset, 0);
    }

    #[test]
    fn an_incomplete_last_batch_is_removed_and_other_damage_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let storage = open_as_leader(dir.path(), 1);
        for number in 1..=3 {
            append(&storage, 1, &[number]);
        }
        drop(storage);
        let log = dir.path().join("__cluster_metadata-0/00000000000000000000.log");
        let whole = std::fs::read(&log).unwrap();
        let damage = |batch: usize| {
            let mut bytes = whole.clone();
            bytes[whole.len() / 3 * batch - 2] ^= 1;
            std::fs::write(&log, bytes).unwrap();
        };
        for batch in [1, 2] {
            damage(batch);
            let error = read(&OsDisk, dir.path()).unwrap_err().to_string();
            assert!(error.contains(&format!("damaged at offset {}", batch - 1)), "{error}");
        }
        damage(3);
        assert_eq!(levels(&read(&OsDisk, dir.path()).unwrap()), [1, 2]);
        assert_eq!(open(dir.path()).end().offset, 2);
    }

    #[test]
    fn a_snapshot_replaces_the_records_before_it() {
        let dir = tempfile::tempdir().unwrap();
        let storage = open_as_leader(dir.path(), 3);
        for number in 0..10 {
            append(&storage, 3, &[number]);
        }
        storage.commit(10);
        // A replica still needs the last records.
        storage.write_snapshot(&[level(9)], 10, 8, 0).unwrap();
        assert_eq!((storage.start_offset(), storage.end_of_epoch(3).offset), (8, 10));
        storage.write_snapshot(&[level(9)], 10, 10, 0).unwrap();
        assert_eq!(storage.size_bytes(), 0);
        append(&storage, 3, &[10]);
        drop(storage);
        let storage = open(dir.path());
        assert_eq!(levels(&read(&OsDisk, dir.path()).unwrap()), [9, 10]);
        assert_eq!(storage.end(), OffsetAndEpoch { offset: 11, epoch: 3 });
        assert_eq!(storage.snapshot(), Some(OffsetAndEpoch { offset: 10, epoch: 3 }));
        assert_eq!(storage.end_of_epoch(2), OffsetAndEpoch { offset: 10, epoch: 0 });

        // Another node continues with the same snapshot.
        let (part, size) =
            storage.read_snapshot_part(storage.snapshot().unwrap(), 0, 1 << 20).unwrap().unwrap();
        assert_eq!(part.len() as u64, size);
        let other_dir = tempfile::tempdir().unwrap();
        let other = open_as_leader(other_dir.path(), 1);
        append(&other, 1, &[7]);
        other.install_snapshot(storage.snapshot().unwrap(), &part, 0).unwrap();
        assert_eq!(other.end(), OffsetAndEpoch { offset: 10, epoch: 3 });
        other.append_replicated(storage.read(10, i64::MAX, 1 << 20).unwrap(), 0).unwrap();
        assert_eq!(levels(&read(&OsDisk, other_dir.path()).unwrap()), [9, 10]);
    }

    #[test]
    fn the_log_and_its_snapshots_list_the_voters() {
        let dir = tempfile::tempdir().unwrap();
        let storage = open_as_leader(dir.path(), 1);
        let append = |storage: &Storage, ids: &[i32]| {
            let voters = ids.iter().map(|id| VotersRecordVoter { voter_id: *id, ..Default::default() });
            storage.append_voters(1, voters.collect(), 0).unwrap();
        };
        let listed = |storage: &Storage| (storage.voters().offset, storage.voters().ids());
        assert_eq!(listed(&storage), (-1, String::new()));
        // The first of two records is the feature level.
        append(&storage, &[1]);
        append(&storage, &[1, 2]);
        assert_eq!(listed(&storage), (3, "1, 2".to_owned()));
        drop(storage);
        let storage = open_as_leader(dir.path(), 1);
        assert_eq!(listed(&storage), (3, "1, 2".to_owned()));
        storage.truncate(2, 0).unwrap();
        assert_eq!(listed(&storage), (1, "1".to_owned()));
        append(&storage, &[1, 3]);
        storage.commit(4);
        storage.write_snapshot(&[level(9)], 4, 4, 0).unwrap();
        drop(storage);
        let storage = open(dir.path());
        assert_eq!(listed(&storage), (3, "1, 3".to_owned()));

        let (position, other_dir) = (storage.snapshot().unwrap(), tempfile::tempdir().unwrap());
        let (snapshot, _) = storage.read_snapshot_part(position, 0, 1 << 20).unwrap().unwrap();
        let other = open(other_dir.path());
        other.install_snapshot(position, &snapshot, 0).unwrap();
        assert_eq!(listed(&other), (3, "1, 3".to_owned()));
        assert_eq!(levels(&read(&OsDisk, other_dir.path()).unwrap()), [9]);
    }

    #[test]
    fn epochs_end_where_the_next_one_starts() {
        let dir = tempfile::tempdir().unwrap();
        let storage = open(dir.path());
        for epoch in [2, 5] {
            *storage.lock_leadership() = Some(epoch);
            append(&storage, epoch, &[1, 2]);
        }
        let end = |epoch| {
            let OffsetAndEpoch { offset, epoch } = storage.end_of_epoch(epoch);
            (offset, epoch)
        };
        assert_eq!([1, 2, 4, 5, 9].map(end), [(0, 0), (2, 2), (2, 2), (4, 5), (4, 5)]);
        storage.truncate(2, 0).unwrap();
        assert_eq!(storage.end(), OffsetAndEpoch { offset: 2, epoch: 2 });
    }

    #[test]
    fn the_last_vote_is_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let storage = open(dir.path());
        assert_eq!(storage.read_quorum_state().unwrap(), QuorumState::default());
        let voted = Some(ReplicaKey { id: 2, directory_id: Uuid([7; 16]) });
        for state in [QuorumState { epoch: 5, voted }, QuorumState { epoch: 6, voted: None }] {
            storage.write_quorum_state(&state).unwrap();
            assert_eq!(storage.read_quorum_state().unwrap(), state);
        }
    }
}
