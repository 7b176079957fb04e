//! Follows the transactions of a log while it is compacted (Kafka's `CleanedTransactionMetadata`).

use std::collections::{BTreeMap, HashSet};

use millrace_protocol::records::{Batch, BatchHeader};

use crate::transactions::{AbortedTransaction, TransactionMarker};

/// What a batch is to compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BatchKind {
    /// Records that are committed, or not part of a transaction.
    Data,
    /// Records of an aborted transaction.
    Aborted,
    /// A control batch that must stay, with its entry of `.txnindex` if it aborts a transaction.
    Control(Option<AbortedTransaction>),
    /// The marker of a transaction that has no batches left.
    UnusedMarker,
}

/// The state of one pass over a log. It lasts from segment to segment and from group to group (KAFKA-8351).
#[derive(Debug, Default)]
pub(crate) struct CleanedTransactions {
    /// The aborted transactions that overlap the current segment, by producer id and offset of the marker.
    aborted: BTreeMap<(i64, i64), AbortedTransaction>,
    /// Producers with a transactional batch after their last marker.
    ongoing: HashSet<i64>,
}

impl CleanedTransactions {
    /// Starts a segment. `aborted` covers all of it, not only the part in the key map (KAFKA-13727).
    pub(crate) fn start_segment(&mut self, aborted: Vec<AbortedTransaction>) {
        self.aborted = aborted.into_iter().map(|txn| ((txn.producer_id, txn.last_offset), txn)).collect();
    }

    /// Classifies the next batch. A marker counts as used if this pass has read a batch of its transaction, even one
    /// that it removes: a consumer may have read that batch.
    pub(crate) fn classify(&mut self, batch: &Batch) -> BatchKind {
        let header = &batch.header;
        if !header.attributes.is_control() {
            if !header.attributes.is_transactional() {
                return BatchKind::Data;
            }
            self.ongoing.insert(header.producer_id);
            return if self.aborted_with(header).is_some() { BatchKind::Aborted } else { BatchKind::Data };
        }
        if header.record_count == 0 {
            return BatchKind::UnusedMarker;
        }
        if TransactionMarker::parse(batch).is_none() {
            return BatchKind::Control(None);
        }
        if self.ongoing.remove(&header.producer_id) {
            BatchKind::Control(self.aborted_with(header))
        } else {
            BatchKind::UnusedMarker
        }
    }

    fn aborted_with(&self, header: &BatchHeader) -> Option<AbortedTransaction> {
        let id = header.producer_id;
        let (_, next) = self.aborted.range((id, header.base_offset)..=(id, i64::MAX)).next()?;
        (next.first_offset <= header.last_offset()).then_some(*next)
    }
}
