//! Lets a snapshot finish without records that the leader has already deleted, by an entry that it
//! must commit again after a restart.
//!
//! A node removes dense files as soon as it applies the entry that deletes their records. After a
//! restart it only knows the commit of its last checkpoint, which may be older. Its snapshot is as
//! of that checkpoint, so the receiver asks for the removed records. If the leader needs that
//! receiver for a majority, each would wait for the other.
//!
//! So the leader names the records that it lacks and that an unapplied entry in its journal
//! deletes. The receiver finishes the snapshot without them, but still counts them as missing. If
//! the entry is never committed, they are fetched like any lost records.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::dense::jobs::copy::BatchRange;
use crate::metadata::{Applied, Catalog, Command};
use crate::shard::log::entry::ControlItem;
use crate::shard::peers::wire::settled::WantedRange;
use crate::shard::storage::settle::context::Context;
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::Offset;

/// On the leader: the offset up to which its unapplied entries delete each partition.
pub(super) struct PendingDeletions(BTreeMap<PartitionKey, Offset>);

impl PendingDeletions {
    /// The deletions that `asker` may be told of. There are only any if this node leads, has
    /// committed nothing in its term, and may need the asker's vote for that.
    pub fn for_member(context: &Context<'_>, asker: NodeId) -> PendingDeletions {
        let log = &context.group.log;
        let mut deleted_until = BTreeMap::new();
        let is_voter = log.replica.group_members().voters.contains(&asker);
        if !log.replica.is_leader() || log.is_serving() || !is_voter {
            return PendingDeletions(deleted_until);
        }
        let mut commands = Vec::new();
        for item in log.unapplied_items() {
            match item {
                ControlItem::LogStart { partition, offset, .. } => {
                    let until = deleted_until.entry(*partition).or_insert(*offset);
                    *until = (*offset).max(*until);
                }
                // Only the journal of Raft group 0 has commands that delete topics. Other groups
                // hear of such a deletion once group 0 can commit again.
                ControlItem::Command { command, .. } => commands.push(command),
                _ => {}
            }
        }
        let gone = deleted_by(&commands, context.catalog);
        deleted_until.extend(gone.into_iter().map(|key| (key, Offset(i64::MAX))));
        PendingDeletions(deleted_until)
    }

    /// A batch range that announces a pending deletion, for each part of these offsets that this
    /// node lacks and is about to delete.
    pub fn batch_ranges(
        &self,
        context: &Context<'_>,
        key: PartitionKey,
        offsets: Range<Offset>,
    ) -> Vec<BatchRange> {
        let log = &context.group.log;
        let Some((until, partition)) = self.0.get(&key).zip(log.partitions.by_key(key)) else {
            return Vec::new();
        };
        let gaps = log.settled.missing(partition).into_iter();
        let gaps =
            gaps.map(|gap| gap.start.max(offsets.start)..gap.end.min(offsets.end).min(*until));
        gaps.filter(|gap| !gap.is_empty()).map(|gap| BatchRange::being_deleted(key, gap)).collect()
    }
}

/// The partitions that these commands delete for good. Whether a command purges a topic may depend
/// on those before it, so all are tried on a copy of the catalog.
fn deleted_by(commands: &[&Command], catalog: &Catalog) -> Vec<PartitionKey> {
    let deletes =
        |command: &&Command| matches!(command, Command::DeleteTopic { .. } | Command::Trash(_));
    let mut gone = Vec::new();
    if commands.iter().any(deletes) || !(commands.is_empty() || catalog.trash().is_empty()) {
        let mut catalog = catalog.clone();
        for command in commands {
            if let Ok(Applied::TopicDeleted { keys, .. }) = catalog.apply(command) {
                gone.extend(keys);
            }
            gone.extend(catalog.trash().purged().iter().flat_map(|purged| &purged.keys));
        }
    }
    gone
}

/// Whether all records that the receiver of a snapshot is `missing` are among those that the leader
/// has `named` as about to be deleted.
pub(super) fn cover(named: &[WantedRange], missing: &[WantedRange]) -> bool {
    let by_start = named.iter().map(|(key, offsets)| ((*key, offsets.start), offsets.end));
    let by_start = BTreeMap::from_iter(by_start);
    missing.iter().all(|(key, offsets)| {
        let nearest = by_start.range((*key, Offset(0))..=(*key, offsets.start)).next_back();
        nearest.is_some_and(|(_, end)| offsets.end <= *end)
    })
}
