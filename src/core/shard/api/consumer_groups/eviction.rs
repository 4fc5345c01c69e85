//! Deletes the longest idle consumer groups (LRU eviction) when a Raft group runs out of room for
//! offsets that never expire.
//!
//! Near the limit on the number of groups, idle groups of any age may be deleted, since new groups
//! would otherwise be refused. Exceeding the memory limit refuses no client. So to free memory,
//! only groups are deleted that have been idle for so long that Kafka would have deleted them, too.
//! No group is evicted if a user has set how long its offsets stay.

use super::{Coordination, group_of};
use crate::coordinator::{Record, StoredGroup};
use crate::shard::boundary::output::{LogLevel, Output};
use hutong_protocol::limits::{CONSUMER_GROUPS_MAX, RETENTION_INTERVAL};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::text::printable;

/// From this many consumer groups on, idle ones are deleted. The room up to the limit is for groups
/// that are created during the eviction.
pub(super) const GROUPS_CROWDED: usize = CONSUMER_GROUPS_MAX / 100 * 95;
/// An eviction reduces the number of consumer groups to this.
const GROUPS_KEPT: usize = CONSUMER_GROUPS_MAX / 100 * 90;

const HOUR_MS: i64 = 3_600_000;
/// For how long a group must be idle before it is deleted to free memory.
const IDLE_MS_MIN: i64 = 7 * 24 * HOUR_MS;

/// How many of the deleted groups the log names.
const NAMES_MAX: usize = 10;

/// When a group without members was last used. `None` if it must stay.
fn idle_since(stored: &StoredGroup) -> Option<i64> {
    let mut since = stored.classic().map_or(0, |state| state.changed_at);
    for offset in stored.offsets.values() {
        if offset.expires_at.is_some() {
            return None;
        }
        since = since.max(offset.committed_at);
    }
    (stored.member_count() == 0 && stored.staged.is_empty()).then_some(since)
}

impl Coordination<'_> {
    /// How much memory the groups of one Raft group may take with their offsets.
    pub(super) fn offsets_bytes_max(&self) -> usize {
        self.config.memory.consumer_groups / 2
    }

    /// Deletes the longest idle groups of a Raft group, until there is room again.
    #[cold]
    pub(super) fn evict(&mut self, raft_group: RaftGroupId) {
        let (config, log) = (self.catalog.broker_config(), &group_of(self.groups, raft_group).log);
        let (Some(now), Some(coordinator)) = (self.agreed_time(), self.coordinator(raft_group))
        else {
            return;
        };
        if config.holds_retention
            || config.offsets_retention_ms(self.catalog.level()).is_some()
            || log.refuses_records(0)
            || coordinator.is_expiring()
            || self.now.time < coordinator.evicts_from
        {
            return;
        }
        let store = &log.stores.consumer_groups;
        let unused = store.groups().filter(|(id, _)| coordinator.group(id).is_none());
        let mut idle =
            Vec::from_iter(unused.filter_map(|(id, group)| Some((idle_since(group)?, id, group))));
        // Groups without offsets go first, since nothing is lost with them.
        idle.sort_by_key(|(since, _, group)| (!group.offsets.is_empty(), *since));

        let (bytes_max, mut count) = (self.offsets_bytes_max(), store.len());
        let mut bytes: usize = store.groups().map(|(id, group)| group.bytes(id)).sum();
        let is_crowded = count >= GROUPS_CROWDED;
        let count_kept = if is_crowded { GROUPS_KEPT } else { count };
        let bytes_kept = if bytes > bytes_max { bytes_max / 10 * 9 } else { bytes };
        let old = self.read_barrier.proof(self.now).and_then(|proof| proof.ago(Some(IDLE_MS_MIN)));
        let (mut records, mut last_used) = (Vec::new(), 0);
        for (since, id, group) in idle {
            let is_old = old.is_some_and(|old| since <= old);
            if count > count_kept || (bytes > bytes_kept && is_old) {
                (count, bytes) = (count - 1, bytes - group.bytes(id));
                last_used = last_used.max(since);
                let offsets = group.offsets.iter().map(|(key, kept)| (*key, kept.committed_at));
                let (group, offsets) = (id.to_owned(), offsets.collect());
                records.push(Record::OffsetsExpired { group, offsets });
            }
        }
        if !records.is_empty() {
            let why = match is_crowded {
                true => format!("it may keep only {CONSUMER_GROUPS_MAX} of them"),
                false => format!("their offsets may take only {} MiB", bytes_max >> 20),
            };
            let hours = now.0.saturating_sub(last_used).max(0) / HOUR_MS;
            let line = told(raft_group, &records, &why, hours);
            self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
        }
        self.with(raft_group, |coordinator, context| {
            records.into_iter().for_each(|record| _ = coordinator.expire_offsets(record));
            coordinator.is_too_large = false;
            if count > count_kept {
                coordinator.evicts_from = context.now.time + RETENTION_INTERVAL;
            }
        });
    }
}

fn told(raft_group: RaftGroupId, deleted: &[Record], why: &str, hours: i64) -> String {
    // The groups that were used last are the likeliest to be missed.
    let last = deleted.iter().rev().take(NAMES_MAX);
    let mut names = Vec::from_iter(last.map(|record| printable(record.group())));
    if deleted.len() > NAMES_MAX {
        names.push(format!("and {} more", deleted.len() - NAMES_MAX));
    }
    format!(
        "Raft group {raft_group}: the longest idle consumer groups are deleted with their offsets, \
         because {why}: {}. Each was idle for {hours} h or more. Delete groups that aren't needed, \
         or set offsets.retention.minutes",
        names.join(", ")
    )
}
