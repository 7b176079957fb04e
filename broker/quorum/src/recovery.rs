//! Continuing with the metadata of one node after a majority of the controllers was lost. Kafka has no such command.
//!
//! The node may have missed any number of changes, so each counter skips ahead. Offsets do too, because they are the epochs of
//! brokers. The result is a snapshot, which also replaces the log of each node that has more of the lost history.

use std::path::Path;
use std::sync::Arc;

use millrace_log::disk::Disk;
use millrace_metadata::controller::{SKIPPED_EPOCHS, fence_others, skip_counters};
use millrace_metadata::image::{ClusterImage, MetadataTransaction, PartitionImage};
use millrace_protocol::messages::control_records::VotersRecordVoter;
use millrace_replication::raft::{OffsetAndEpoch, ReplicaKey};
use millrace_runtime::clock::now_ms;

use super::driver::with_version;
use super::storage::{Storage, encode_snapshot};
use super::voters::VoterSet;
use crate::{ControllerError, MetadataLogConfig, QuorumConfig};

/// Added to the end of the metadata log. A controller of Kafka writes two records each second, and needs 15 years for these.
const SKIPPED_OFFSETS: i64 = 1_000_000_000;
/// The next producer id is at least the time in microseconds. Then a recovery also skips the ids after an earlier recovery that
/// its node has missed.
const PRODUCER_IDS_PER_MS: i64 = 1_000;

/// Whether the quorum was recovered between two epochs. The recovered node may have started from a lower epoch than `earlier`.
pub(crate) fn is_recovered_between(earlier: i32, later: i32) -> bool {
    later.saturating_sub(earlier) > SKIPPED_EPOCHS / 2
}

/// The metadata on one node, after the majority of the controllers was lost.
#[derive(Debug)]
pub struct RecoveryReport {
    /// The end of its metadata log.
    pub end: OffsetAndEpoch,
    /// Time of the last record.
    pub written_at_ms: i64,
    /// Node ids of the other voters.
    pub others: Vec<i32>,
    /// Partitions that lose records if all of these nodes have lost their data.
    pub only_on_others: Vec<String>,
}

/// Makes a stopped node the only voter and skips counters if `is_confirmed`; changes nothing otherwise. A node that is the only
/// voter already skips them too: it may have missed that others joined, or be restored from a backup.
pub fn recover_quorum(
    disk: Arc<dyn Disk>,
    quorum: &QuorumConfig,
    log: &MetadataLogConfig,
    ReplicaKey { id, directory_id }: ReplicaKey,
    is_confirmed: bool,
) -> Result<RecoveryReport, ControllerError> {
    let mut own =
        VotersRecordVoter { voter_id: id, voter_directory_id: directory_id, ..VotersRecordVoter::default() };
    let configured = VoterSet::configured(quorum, &own);
    // First, because opening a damaged log would remove the records after the damage.
    let mut image = read_image(&*disk, &log.dir)?;
    let storage = Storage::open(Arc::clone(&disk), log, configured, now_ms())?;
    let (end, voters, written_at_ms) = (storage.end(), storage.voters(), storage.last_timestamp_ms()?);
    let others: Vec<i32> = voters.keys.iter().map(|voter| voter.id).filter(|voter| *voter != id).collect();
    own.voter_directory_id = storage.replacement().map_or(directory_id, |new| new.directory_id);
    let is_only_on_others = |partition: &PartitionImage| {
        let complete = [&partition.isr[..], &partition.elr].concat();
        let replicas = if complete.is_empty() { &partition.last_known_elr } else { &complete };
        replicas.iter().all(|id| others.contains(id))
    };
    let only_on_others = image.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter().filter(|(_, partition)| is_only_on_others(partition));
        partitions.map(|(index, _)| format!("{}-{index}", topic.name))
    });
    let only_on_others = only_on_others.collect();
    if is_confirmed {
        let position = OffsetAndEpoch {
            offset: end.offset.saturating_add(SKIPPED_OFFSETS),
            epoch: end.epoch.max(storage.read_quorum_state()?.epoch).saturating_add(SKIPPED_EPOCHS),
        };
        image.next_producer_id = image.next_producer_id.max(now_ms().saturating_mul(PRODUCER_IDS_PER_MS));
        let changes = if others.is_empty() { skip_counters(&image) } else { fence_others(&image, id) };
        let records: Vec<_> = image.apply(&changes)?.0.snapshot_records().collect();
        own.endpoints = voters.voter(id).map_or_else(Vec::new, |known| known.endpoints.clone());
        let snapshot = encode_snapshot(&records, Some(vec![with_version(own)]), position.epoch, now_ms())?;
        storage.remove_checkpoint()?;
        storage.install_snapshot(position, &snapshot, now_ms())?;
    }
    storage.close()?;
    Ok(RecoveryReport { end, written_at_ms, others, only_on_others })
}

/// Reads the metadata in `metadata.log.dir`, committed or not. Changes nothing on disk.
fn read_image(disk: &dyn Disk, metadata_dir: &Path) -> Result<ClusterImage, ControllerError> {
    let records = MetadataTransaction::default().filter(super::storage::read(disk, metadata_dir)?);
    Ok(ClusterImage::new("").apply(&records)?.0)
}
