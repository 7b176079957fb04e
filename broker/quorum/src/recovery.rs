//! Continuing with the metadata of one node after a majority of the controllers was lost. Kafka has no such command.

use std::path::Path;
use std::sync::Arc;

use millrace_log::disk::Disk;
use millrace_metadata::controller::fence_others;
use millrace_metadata::image::{ClusterImage, MetadataTransaction, PartitionImage};
use millrace_protocol::messages::control_records::VotersRecordVoter;
use millrace_replication::raft::{OffsetAndEpoch, ReplicaKey};
use millrace_runtime::clock::now_ms;

use super::driver::with_version;
use super::storage::Storage;
use super::voters::VoterSet;
use crate::{ControllerError, MetadataLogConfig, QuorumConfig};

/// Added to the epoch of a recovered quorum, because the remaining node may not know the last elections.
pub(crate) const UNKNOWN_EPOCHS_MAX: i32 = 10_000;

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

/// Makes a stopped node the only voter if `is_confirmed`. Changes nothing without that, or if it is the only one already.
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
    let image = read_image(&*disk, &log.dir)?;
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
    if is_confirmed && !others.is_empty() {
        let epoch = end.epoch.max(storage.read_quorum_state()?.epoch) + UNKNOWN_EPOCHS_MAX;
        storage.remove_checkpoint()?;
        let records = fence_others(&image, id);
        if !records.is_empty() {
            *storage.lock_leadership() = Some(epoch);
            storage.append(epoch, end.offset, &records, image.metadata_version(), now_ms())?;
        }
        own.endpoints = voters.voter(id).map_or_else(Vec::new, |known| known.endpoints.clone());
        storage.append_voters(epoch, vec![with_version(own)], now_ms())?;
    }
    storage.close()?;
    Ok(RecoveryReport { end, written_at_ms, others, only_on_others })
}

/// Reads the metadata in `metadata.log.dir`, committed or not. Changes nothing on disk.
fn read_image(disk: &dyn Disk, metadata_dir: &Path) -> Result<ClusterImage, ControllerError> {
    let records = MetadataTransaction::default().filter(super::storage::read(disk, metadata_dir)?);
    Ok(ClusterImage::new("").apply(&records)?.0)
}
