//! Leaves the *progress* of consumers out of the last entries of a backup's journals: committed
//! offsets, finished records of queues, and the deletion of records that were read.
//!
//! The results that belong to it may lie behind the end of another journal; `peers/cut` has the
//! argument. Without the progress, consumers do that work again, as after a crash of theirs.

use std::collections::VecDeque;

use crate::coordinator;
use crate::queues;
use crate::shard::log::entry::{AppendedEntry, ControlItem};
use crate::shard::log::states::{Decided, StateKind, Stores};
use crate::shard::peers::cut::Indexes;
use crate::transactions::KnownEnds;
use hutong_protocol::model::codec::DecodeError;
use hutong_protocol::model::ids::RaftGroupId;

/// How much progress counts. By default, all does.
#[derive(Debug, Default)]
pub struct Progress {
    /// The last entry of each group whose progress counts. No checkpoint is later than that.
    pub until: Indexes,
    /// Whether a transaction that commits in the later entries is there whole. Then its offsets
    /// count, too.
    pub has_whole_transactions: bool,
}

impl Progress {
    /// Takes the later entries away, and returns them without their progress.
    pub(super) fn split_off(
        &self,
        group: RaftGroupId,
        entries: &mut VecDeque<AppendedEntry>,
    ) -> VecDeque<AppendedEntry> {
        let Some(until) = self.until.get(&group) else { return VecDeque::new() };
        let mut later = entries.split_off(entries.partition_point(|it| it.index <= *until));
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
        let (records, mut kept) = (&decided.batch.records, Vec::new());
        match decided.kind {
            StateKind::Transactions => kept.extend(records),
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
            StateKind::Queues => {
                for record in queues::Record::decode_all(records) {
                    match record? {
                        queues::Record::Change(..) => {}
                        other => other.encode(&mut kept),
                    }
                }
            }
        }
        Ok(kept)
    }

    /// Drops the staged offsets that only the later entries could commit. `ends` is what the
    /// earlier entries of all groups know.
    pub(super) fn drop_undecided(&self, stores: &mut Stores, ends: &KnownEnds) {
        if self.has_whole_transactions || self.until.is_empty() {
            return;
        }
        for opened in stores.transactions.all_opened().filter(|it| !ends.outcome_of(it).commit) {
            stores.consumer_groups.end_transaction(opened.producer.id, false);
        }
    }
}
