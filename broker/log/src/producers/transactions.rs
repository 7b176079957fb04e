//! What a leader checks before it appends a batch or a marker of a transaction (Kafka's `ProducerAppendInfo` and
//! `VerificationStateEntry`). Followers check nothing.

use millrace_protocol::records::{BatchHeader, NO_SEQUENCE, ProducerState};

use super::Producers;
use crate::LogError;
use crate::transactions::{EndTransaction, OpenTransaction, VerificationGuard};

/// Unknown producers whose first batch a partition remembers.
const FIRST_BATCHES_KEPT: usize = 1000;
/// The first `transaction.version` in which every marker has a higher epoch than the records of its transaction.
const FIRST_WITH_EPOCH_BUMP: i8 = 2;

/// The lowest sequence number that an unknown producer has sent in its latest epoch. Such a producer may start with any number, so
/// a later batch could overtake one whose verification has failed.
pub(super) type FirstBatch = ProducerState;

impl Producers {
    /// The ongoing transaction with the lowest first offset.
    pub(crate) fn oldest_transaction(&self) -> Option<OpenTransaction> {
        let (&(first_offset, producer_id), started_ms) = self.ongoing.first_key_value()?;
        let producer = self.by_id.get(&producer_id);
        // Not in release builds, because each append gets here.
        debug_assert_eq!(
            producer.and_then(|it| it.txn_first_offset),
            Some(first_offset),
            "producer {producer_id}"
        );
        let producer = producer?;
        Some(OpenTransaction {
            producer_id,
            producer_epoch: producer.epoch,
            first_offset,
            started_ms: started_ms.unwrap_or(producer.last_timestamp_ms),
            last_timestamp_ms: producer.last_timestamp_ms,
        })
    }

    /// Records the time if the batch has started a transaction. Its own timestamps may be those of old events.
    pub(crate) fn set_start_time(&mut self, header: &BatchHeader, now_ms: i64) {
        if let Some(started_ms) = self.ongoing.get_mut(&(header.base_offset, header.producer_id)) {
            *started_ms = Some(now_ms);
        }
    }

    /// The state was restored from a snapshot at `offset`.
    pub(crate) fn forget_markers_before(&mut self, offset: i64) {
        self.markers_known_from = self.markers_known_from.max(offset);
    }

    /// Whether a batch would start a transaction, and needs a verification first.
    pub(crate) fn start_verification(&mut self, batch: ProducerState) -> Result<bool, LogError> {
        if batch.base_sequence >= 0 && !self.by_id.contains_key(&batch.id) {
            self.remember_first_batch(batch);
        }
        self.starts_transaction(batch.id, batch.epoch)
    }

    fn remember_first_batch(&mut self, batch: FirstBatch) {
        let first_batches = &mut self.outside.get_or_insert_default().first_batches;
        match first_batches.iter_mut().find(|first| first.id == batch.id) {
            Some(first) if first.epoch < batch.epoch => *first = batch,
            Some(first) if first.epoch == batch.epoch => {
                first.base_sequence = first.base_sequence.min(batch.base_sequence);
            }
            Some(_) => {}
            None => {
                if first_batches.len() == FIRST_BATCHES_KEPT {
                    first_batches.pop_front();
                }
                first_batches.push_back(batch);
            }
        }
    }

    /// The epoch is checked first: a producer can recover from that error, but not from an invalid state (KAFKA-19690).
    fn starts_transaction(&self, producer_id: i64, epoch: i16) -> Result<bool, LogError> {
        if producer_id < 0 {
            return Err(LogError::InvalidRecord("transactional batch without a producer id".to_owned()));
        }
        let Some(producer) = self.by_id.get(&producer_id) else { return Ok(true) };
        if epoch < producer.epoch {
            return Err(LogError::InvalidProducerEpoch {
                producer_id,
                current: producer.epoch,
                found: epoch,
            });
        }
        Ok(epoch > producer.epoch || producer.txn_first_offset.is_none())
    }

    /// Checks that a transactional batch continues a transaction, or starts one that the coordinator will end.
    pub(crate) fn check_verified(
        &self,
        header: &BatchHeader,
        guard: Option<VerificationGuard>,
    ) -> Result<(), LogError> {
        let (producer_id, epoch) = (header.producer_id, header.producer_epoch);
        if !self.starts_transaction(producer_id, epoch)? {
            return Ok(());
        }
        let guard = guard.ok_or(LogError::NotInTransaction { producer_id })?;
        // With epoch bumps, a marker of the batch's epoch ends the previous transaction (KAFKA-18654).
        let has_ended = self.by_id.get(&producer_id).is_some_and(|producer| {
            !guard.bumps_epoch && producer.epoch == epoch && producer.last_marker_offset >= guard.end_offset
        });
        if has_ended {
            Err(LogError::NotInTransaction { producer_id })
        } else if self.markers_known_from > guard.end_offset {
            // The forgotten marker may be that of another producer, so only the coordinator can reject the batch for good.
            Err(LogError::VerificationOutdated { producer_id })
        } else {
            Ok(())
        }
    }

    /// Checks the sequence number with which an unknown producer starts a transaction.
    pub(crate) fn check_first_sequence(
        &self,
        header: &BatchHeader,
        bumps_epoch: bool,
    ) -> Result<(), LogError> {
        let (producer_id, found) = (header.producer_id, header.base_sequence);
        if self.by_id.contains_key(&producer_id) {
            return Ok(());
        }
        let is_same = |first: &&FirstBatch| (first.id, first.epoch) == (producer_id, header.producer_epoch);
        let lowest =
            self.outside().first_batches.iter().find(is_same).map_or(found, |first| first.base_sequence);
        // With epoch bumps, every transaction starts at 0.
        let (is_first, last) =
            if bumps_epoch { (found == 0, NO_SEQUENCE) } else { (found <= lowest, lowest - 1) };
        if is_first { Ok(()) } else { Err(LogError::OutOfOrderSequence { producer_id, last, found }) }
    }

    /// Checks that the producer of a batch without the transactional flag has no ongoing transaction.
    pub(crate) fn check_no_transaction(&self, producer_id: i64) -> Result<(), LogError> {
        let is_ongoing = !self.ongoing.is_empty()
            && self.by_id.get(&producer_id).is_some_and(|producer| producer.txn_first_offset.is_some());
        if is_ongoing { Err(LogError::ExpectedTransactional { producer_id }) } else { Ok(()) }
    }

    /// Checks that a marker is neither from an earlier transaction nor from an earlier coordinator.
    pub(crate) fn check_marker(&self, end: &EndTransaction) -> Result<(), LogError> {
        let (producer_id, found) = (end.producer_id, end.producer_epoch);
        if producer_id < 0 || found < 0 {
            return Err(LogError::InvalidRecord("marker without a producer id and epoch".to_owned()));
        }
        let Some(producer) = self.by_id.get(&producer_id) else { return Ok(()) };
        // A repeated marker is accepted until the next transaction starts (KAFKA-19999). The last epoch cannot be bumped.
        let is_late = end.transaction_version >= FIRST_WITH_EPOCH_BUMP
            && found == producer.epoch
            && producer.txn_first_offset.is_some()
            && found != i16::MAX;
        if found < producer.epoch || is_late {
            return Err(LogError::InvalidProducerEpoch { producer_id, current: producer.epoch, found });
        }
        let (current, found) = (producer.coordinator_epoch, end.marker.coordinator_epoch);
        if found < current {
            Err(LogError::CoordinatorFenced { producer_id, current, found })
        } else {
            Ok(())
        }
    }
}
