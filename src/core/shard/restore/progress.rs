//! Leaves the *progress* of consumers out of the last entries of a backup's journals: committed
//! offsets, finished records of queues, and the deletion of records that were read.
//!
//! The results that consumers have produced for that progress may lie after the end of another
//! journal in the backup (`peers/backup_point` explains why). Without the progress, consumers do
//! that work again, as if they had crashed.

use std::collections::{BTreeSet, VecDeque};

use crate::coordinator;
use crate::queues::QueueRecord;
use crate::shard::log::entry::{AppendedEntry, ControlItem};
use crate::shard::log::states::{Decided, StateKind, Stores};
use crate::shard::peers::backup_point::Indexes;
use crate::transactions::KnownEnds;
use hutong_protocol::model::codec::DecodeError;
use hutong_protocol::model::ids::RaftGroupId;

/// How much of the consumers' progress in a backup's journals is kept. By default, all of it is.
#[derive(Debug, Default)]
pub struct KeptProgress {
    /// For each group, the last entry whose committed offsets and other progress of consumers are
    /// kept. No checkpoint is later than that.
    pub until: Indexes,
    /// Whether the backup has all records of each transaction that commits after `until`. Then the
    /// offsets of those transactions are kept, too.
    pub has_whole_transactions: bool,
}

impl KeptProgress {
    /// Removes a group's entries after `until` from `entries`, and returns them without the
    /// consumers' progress.
    pub(super) fn split_off(
        &self,
        group: RaftGroupId,
        entries: &mut VecDeque<AppendedEntry>,
    ) -> VecDeque<AppendedEntry> {
        let Some(until) = self.until.get(&group) else { return VecDeque::new() };
        let mut later = entries.split_off(entries.partition_point(|entry| entry.index <= *until));
        for entry in &mut later {
            entry.control.retain(|item| !matches!(item, ControlItem::LogStart { .. }));
            for item in &mut entry.control {
                // Records that can't be decoded stay, so that they are reported when applied.
                if let ControlItem::State(decided) = item
                    && let Ok(kept) = self.kept_of(decided)
                {
                    decided.batch.records = kept;
                }
            }
        }
        later
    }

    fn kept_of(&self, decided: &Decided) -> Result<Vec<u8>, DecodeError> {
        let records = &decided.batch.records;
        let mut kept = Vec::new();
        match decided.kind {
            StateKind::Transactions | StateKind::Moves | StateKind::ArrivalTimes => {
                kept.extend(records)
            }
            StateKind::ConsumerGroups => {
                for record in coordinator::Record::decode_all(records) {
                    match record? {
                        coordinator::Record::OffsetsCommitted { .. } => {}
                        coordinator::Record::OffsetsStaged { .. }
                            if !self.has_whole_transactions => {}
                        other => other.encode(&mut kept),
                    }
                }
            }
            StateKind::Queues => return kept_of_queues(records),
            // Records about packs are left out of a backup's last entries, since they may follow
            // from a deletion of read records, which is left out, too. The backup has the blocks of
            // the new packs anyway.
            StateKind::Packs => {}
        }
        Ok(kept)
    }

    /// Drops the consumer offsets of open transactions that only a backup's entries after `until`
    /// could commit. `ends` has the outcomes of transactions that the entries up to `until` show,
    /// in all groups.
    pub(super) fn drop_undecided(&self, stores: &mut Stores, ends: &KnownEnds) {
        if self.has_whole_transactions || self.until.is_empty() {
            return;
        }
        for opened in
            stores.transactions.all_opened().filter(|opened| !ends.outcome_of(opened).commit)
        {
            stores.consumer_groups.end_transaction(opened.producer.id, false);
        }
    }
}

/// The records about queues that aren't progress of consumers. A queue that a mirror has copied is
/// left out as a whole. Without its changes, it would begin at offset 0 and still look like the
/// copy.
fn kept_of_queues(records: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let all = QueueRecord::decode_all(records).collect::<Result<Vec<_>, _>>()?;
    let mut kept = Vec::new();
    let copied = BTreeSet::from_iter(all.iter().filter_map(|record| match record {
        QueueRecord::Copied(id, _) => Some(id),
        _ => None,
    }));
    for record in &all {
        match record {
            QueueRecord::Change(..) | QueueRecord::Copied(..) => {}
            QueueRecord::Begin { id, .. } if copied.contains(id) => {}
            QueueRecord::Begin { .. } | QueueRecord::Drop(_) => record.encode(&mut kept),
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::{Edit, ImportedState, QueueId};
    use hutong_protocol::model::ids::PartitionKey;

    #[test]
    fn a_queue_that_is_copied_at_a_backup_point_is_left_out_as_a_whole() {
        let [own, copy] =
            [1, 2].map(|subscription| QueueId { partition: PartitionKey(0), subscription });
        let begin = |id| QueueRecord::Begin { id, number: 1, levels: 1, offset: 0 };
        let change = |id| QueueRecord::Change(id, vec![(0, Edit::Next(9))]);
        let mark = QueueRecord::Copied(copy, ImportedState { print: 9, number: 1, has_run: false });
        let mut all = Vec::new();
        for record in [begin(own), change(own), begin(copy), change(copy), mark] {
            record.encode(&mut all);
        }
        let kept = kept_of_queues(&all).unwrap();
        assert_eq!(Vec::from_iter(QueueRecord::decode_all(&kept)), [Ok(begin(own))]);
    }
}
