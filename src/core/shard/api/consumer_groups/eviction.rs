//! Deletes the longest idle consumer groups (LRU eviction) when a Raft group runs out of room for
//! offsets that never expire.
//!
//! A group only loses its offsets if it has been idle for so long that Kafka would have deleted it,
//! too. If that makes too little room, new groups are refused at the limit on their number or
//! their memory. No group is evicted if a user has set how long its offsets stay.

use std::time::Duration;

use super::{Coordination, group_of};
use crate::coordinator::{CommittedOffset, Record, StoredGroup};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::log::state_budget::BudgetUser;
use hutong_protocol::limits::{CONSUMER_GROUPS_MAX, MemorySizes};
use hutong_protocol::model::ids::{FirstKey, RaftGroupId};
use hutong_protocol::model::text::printable;

/// From this many consumer groups on, idle ones are deleted. The room up to the limit is for groups
/// that are created during the eviction.
pub(super) const GROUPS_CROWDED: usize = CONSUMER_GROUPS_MAX / 100 * 95;
/// An eviction reduces the number of consumer groups to this.
const GROUPS_KEPT: usize = CONSUMER_GROUPS_MAX / 100 * 90;

const HOUR_MS: i64 = 3_600_000;
/// For how long a group must be idle before it is deleted with its offsets.
const IDLE_MS_MIN: i64 = 7 * 24 * HOUR_MS;
/// A group of the new protocol has no stored time at which its last member left. So if its newest
/// commit is older than this by then, the coordinator repeats that commit.
const RENEWAL_AGE_MS: i64 = HOUR_MS;

/// The pause after a search that has found too few idle groups.
const SEARCH_PAUSE: Duration = Duration::from_secs(600);

/// How many of the deleted groups one line of the log names.
const NAMES_PER_LINE: usize = 100;

/// The latest time at which a group without members may have been used. `None` if it must stay.
fn idle_since(stored: &StoredGroup) -> Option<i64> {
    let mut since = stored.classic().map_or(0, |state| state.changed_at);
    let unrecorded_ms = if stored.modern().is_some() { RENEWAL_AGE_MS } else { 0 };
    for offset in stored.offsets.values() {
        if offset.expires_at.is_some() {
            return None;
        }
        since = since.max(offset.committed_at.saturating_add(unrecorded_ms));
    }
    (stored.member_count() == 0 && stored.staged.is_empty()).then_some(since)
}

/// The commit that shows that a group was still in use at `now`, unless its newest one shows that.
fn renewal(stored: &StoredGroup, now: i64) -> Option<(FirstKey, CommittedOffset)> {
    let is_stale = idle_since(stored).is_some_and(|since| since < now);
    let (key, newest) = stored.offsets.iter().max_by_key(|(_, offset)| offset.committed_at)?;
    is_stale.then(|| (*key, CommittedOffset { committed_at: now, copied: None, ..newest.clone() }))
}

/// From how much memory on the idle groups of one Raft group are deleted. New groups are only
/// refused at `stored_bytes_max`.
pub(super) fn bytes_crowded(memory: &MemorySizes, stored_bytes_max: usize) -> usize {
    (memory.consumer_groups / 2).min(stored_bytes_max / 100 * 95)
}

impl Coordination<'_> {
    /// For how long a consumer group has certainly been idle. `None` if it is in use, or if no
    /// majority has confirmed this node's clock.
    pub(super) fn idle_ms(&self, raft_group: RaftGroupId, id: &str) -> Option<u64> {
        self.coordinator(raft_group).filter(|coordinator| !coordinator.is_in_use(id))?;
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(id)?;
        let now = self.read_barrier.proof(self.now)?.ago(Some(0))?;
        Some(now.saturating_sub(idle_since(stored)?).max(0) as u64)
    }

    fn do_offsets_expire(&self) -> bool {
        self.catalog.broker_config().offsets_retention_ms().is_some()
    }

    /// Records that the groups of the new protocol whose last members have left were in use until
    /// now. Some clients commit nothing while their topic is quiet.
    #[cold]
    pub(super) fn renew_emptied(&mut self, raft_group: RaftGroupId) {
        let is_needed = !self.do_offsets_expire();
        let has_room = !group_of(self.groups, raft_group).log.refuses_records(0);
        self.with(raft_group, |coordinator, context| {
            // The repeated commit must not undo one that isn't applied yet.
            let may_write = has_room && coordinator.is_drained();
            for id in std::mem::take(coordinator.emptied_groups()) {
                let stored = context.store.group(&id).filter(|_| is_needed);
                match stored.and_then(|stored| renewal(stored, context.now.wallclock.0)) {
                    Some(offset) if may_write => coordinator.repeat_commit(&id, offset),
                    Some(_) => _ = coordinator.emptied_groups().insert(id),
                    None => {}
                }
            }
        });
    }

    /// Deletes the longest idle groups of a Raft group, until there is room again.
    #[cold]
    pub(super) fn evict(&mut self, raft_group: RaftGroupId) {
        let log = &group_of(self.groups, raft_group).log;
        let (Some(now), Some(coordinator)) = (self.agreed_time(), self.coordinator(raft_group))
        else {
            return;
        };
        if self.catalog.broker_config().holds_retention
            || self.do_offsets_expire()
            || log.refuses_records(0)
            || coordinator.is_expiring()
            || self.now.time < coordinator.evicts_from
        {
            return;
        }
        let store = &log.stores.consumer_groups;
        let old = self.read_barrier.proof(self.now).and_then(|proof| proof.ago(Some(IDLE_MS_MIN)));
        let unused = store.groups().filter(|(id, _)| !coordinator.is_in_use(id));
        let idle = unused.filter_map(|(id, group)| Some((idle_since(group)?, id, group)));
        // Nothing is lost with a group without offsets, so those go first and at any age.
        let mut idle = Vec::from_iter(idle.filter(|(since, _, group)| {
            group.offsets.is_empty() || old.is_some_and(|old| *since <= old)
        }));
        idle.sort_by_key(|(since, _, group)| (!group.offsets.is_empty(), *since));

        let bytes_max = bytes_crowded(&log.memory, log.state_room().max(BudgetUser::Offsets));
        let mut count = store.len();
        let mut bytes = store.bytes();
        let is_crowded = count >= GROUPS_CROWDED;
        let count_kept = if is_crowded { GROUPS_KEPT } else { count };
        let bytes_kept = if bytes > bytes_max { bytes_max / 10 * 9 } else { bytes };
        let mut records = Vec::new();
        let mut losers = Vec::new();
        for (since, id, group) in idle {
            if count <= count_kept && bytes <= bytes_kept {
                break;
            }
            count -= 1;
            bytes -= group.bytes(id);
            if !group.offsets.is_empty() {
                losers.push(Evicted { id, idle_hours: now.0.saturating_sub(since) / HOUR_MS });
            }
            let offsets = group.offsets.iter().map(|(key, kept)| (*key, kept.committed_at));
            let offsets = offsets.collect();
            records.push(Record::OffsetsExpired { group: id.to_owned(), offsets });
        }
        let why = match is_crowded {
            true => format!("it may keep only {CONSUMER_GROUPS_MAX} of them"),
            false => format!("their offsets may take only {} MiB", bytes_max >> 20),
        };
        // The groups that were used last are the likeliest to be missed.
        losers.reverse();
        let lines = losers.chunks(NAMES_PER_LINE).map(|some| told(raft_group, some, &why));
        self.outputs.extend(lines.map(|line| Output::Log { level: LogLevel::Warn, line }));
        self.with(raft_group, |coordinator, context| {
            records.into_iter().for_each(|record| _ = coordinator.expire_offsets(record));
            if count >= GROUPS_CROWDED || bytes > bytes_max {
                coordinator.evicts_from = context.now.time + SEARCH_PAUSE;
            }
        });
    }
}

/// A group that is deleted with its offsets.
struct Evicted<'a> {
    id: &'a str,
    idle_hours: i64,
}

fn told(raft_group: RaftGroupId, deleted: &[Evicted<'_>], why: &str) -> String {
    let names = Vec::from_iter(deleted.iter().map(|group| printable(group.id))).join(", ");
    let hours = deleted.iter().map(|group| group.idle_hours).min().unwrap_or(0);
    format!(
        "Raft group {raft_group}: the longest idle consumer groups are deleted with their offsets, \
         because {why}: {names}. Each was idle for {hours} h or more. Delete groups that aren't \
         needed, or set offsets.retention.minutes"
    )
}
