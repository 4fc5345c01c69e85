//! Deletes committed offsets that nobody needs any more.
//!
//! The leader checks its offsets soon after its election, and every ten minutes. An offset can be
//! useful for as long as its partition exists, so by default only the offsets of deleted topics are
//! deleted. A group is deleted, too, once nothing is left of it.
//!
//! Offsets expire as in Kafka if `offsets.retention.minutes` or their commit says so. If a group
//! has no members, the retention time begins when the last one left. It begins at the commit for
//! consumers that never were members, and for groups of the new protocol. It also begins at the
//! commit for topics that a group's members no longer read. An offset doesn't expire while an open
//! transaction has a pending offset for the same partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::new_partitions::{ended_by, unrecorded};
use super::offsets::Subscribed;
use super::{ConsumerGroups, Coordination};
use crate::coordinator::classic::ClassicGroupState;
use crate::coordinator::modern::embedded::CONSUMER;
use crate::coordinator::{CommittedOffset, Coordinator, LiveGroup, Record, StoredGroup};
use hutong_protocol::model::ids::{FirstKey, RaftGroupId};
use hutong_protocol::model::time::{Time, Wallclock};

/// How often committed offsets are checked for expiry. It is the default of Kafka's
/// `offsets.retention.check.interval.ms`.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// The consumer group at which an unfinished check for expired offsets resumes.
#[derive(Debug)]
pub(super) struct ExpiryCursor {
    raft_group: RaftGroupId,
    id: String,
}

/// The changes that a check for expired offsets has to make to one consumer group.
struct Outdated {
    id: String,
    /// The record that expires its offsets, if any.
    expiry: Option<Record>,
    /// The topics and newly added partitions that the group stops reading when these offsets
    /// expire.
    ended: Vec<(FirstKey, Option<i32>)>,
    /// The topics that the group reads, but that couldn't be recorded when it began to read them.
    begun: Vec<(FirstKey, i32)>,
}

impl ConsumerGroups {
    /// Whether it is time to check for expired offsets.
    pub(crate) fn is_retention_due(&self, now: Time) -> bool {
        now >= self.next_retention
    }

    /// Begins a check for expired offsets. `apply_offset_retention` does it in time slices.
    pub(crate) fn begin_retention(&mut self, now: Time) {
        self.next_retention = now + CHECK_INTERVAL;
        self.retention = Some(ExpiryCursor { raft_group: RaftGroupId(0), id: String::new() });
    }
}

impl Coordination<'_> {
    /// Does one time slice of the check for expired offsets, which covers about `items` offsets and
    /// members. It uses the time that the cluster has confirmed, and nothing expires while
    /// retention is put on hold. Returns whether work remains.
    pub(crate) fn apply_offset_retention(&mut self, mut items: usize) -> bool {
        if self.agreed_time().is_none() {
            // The check for expired offsets goes on once a majority has confirmed this node's clock
            // again.
            return false;
        }
        let Some(from) = self.state.retention.take() else { return false };
        if self.catalog.broker_config().holds_retention {
            return false;
        }
        let mut checked = Vec::new();
        for (group, coordinator) in self.groups.coordinators() {
            let log = &group.log;
            // A Raft group whose disk is full is left to the next check.
            if log.id < from.raft_group || log.refuses_records(0) || self.state.retention.is_some()
            {
                continue;
            }
            let first = if log.id == from.raft_group { from.id.as_str() } else { "" };
            let mut found = Vec::new();
            for (id, stored) in log.stores.consumer_groups.groups_from(first) {
                if items == 0 {
                    let id = id.to_owned();
                    self.state.retention = Some(ExpiryCursor { raft_group: log.id, id });
                    break;
                }
                items = items.saturating_sub(stored.items());
                found.extend(self.outdated(coordinator, id, stored));
            }
            checked.push((log.id, found));
        }
        for (raft_group, found) in checked {
            self.with(raft_group, |coordinator, _| {
                for Outdated { id, expiry, ended, begun } in found {
                    coordinator.begin_topics(&id, begun);
                    if expiry.is_some_and(|record| coordinator.expire_offsets(record)) {
                        coordinator.end_topics(&id, ended);
                    }
                }
            });
        }
        self.state.retention.is_some()
    }

    fn outdated(
        &self,
        coordinator: &Coordinator,
        id: &str,
        stored: &StoredGroup,
    ) -> Option<Outdated> {
        let offsets = self.expired_of_group(coordinator, id, stored)?;
        let lost = offsets.iter().map(|(key, _)| *key);
        let lost = BTreeSet::from_iter(lost.filter(|key| !stored.staged.contains_key(key)));
        let mut ended = ended_by(self.catalog, stored, &lost);
        ended.extend(stored.topics.keys().filter(|key| self.is_gone(key)).map(|key| (*key, None)));
        let is_over = coordinator.group(id).is_none() && stored.is_unused();
        let expiry = (is_over || !offsets.is_empty() || !ended.is_empty())
            .then(|| Record::OffsetsExpired { group: id.to_owned(), offsets });
        let begun = if lost.is_empty() { unrecorded(self.catalog, stored) } else { Vec::new() };
        (expiry.is_some() || !begun.is_empty()).then(|| Outdated {
            id: id.to_owned(),
            expiry,
            ended,
            begun,
        })
    }

    /// The expired offsets of a group, each with the time of its commit. `None` if the group must
    /// wait for a later check.
    fn expired_of_group(
        &self,
        coordinator: &Coordinator,
        id: &str,
        stored: &StoredGroup,
    ) -> Option<Vec<(FirstKey, i64)>> {
        // A group that has no recorded state, or that is rebalancing, can wait until a later check.
        let live = coordinator.group(id);
        let read_by = |mut subscribed: Subscribed<'_>| {
            self.old(&stored.offsets, |key, offset| {
                let topic = self.catalog.stored_partition(self.catalog.present_key(*key));
                self.is_past(*key, offset, offset.committed_at)
                    && !topic.is_some_and(|(topic, _)| subscribed.contains(&topic.name))
            })
        };
        Some(match live {
            None => self.old_of_empty(stored),
            Some(LiveGroup::Modern(group)) => read_by(Subscribed::As(group.state().readers())),
            Some(LiveGroup::Classic(group))
                if group.state == ClassicGroupState::Stable && group.protocol_type == CONSUMER =>
            {
                read_by(Subscribed::of(group))
            }
            Some(LiveGroup::Classic(_)) => return None,
        })
    }

    fn old_of_empty(&self, stored: &StoredGroup) -> Vec<(FirstKey, i64)> {
        let empty_since = stored.classic().map(|state| state.changed_at);
        self.old(&stored.offsets, |key, offset| {
            // An administrator may have committed the offset after the last member left. The
            // retention time then begins at that commit.
            let since = empty_since.map_or(offset.committed_at, |at| at.max(offset.committed_at));
            self.is_past(*key, offset, since)
        })
    }

    fn old(
        &self,
        offsets: &BTreeMap<FirstKey, CommittedOffset>,
        mut is_old: impl FnMut(&FirstKey, &CommittedOffset) -> bool,
    ) -> Vec<(FirstKey, i64)> {
        let old = offsets.iter().filter(|(key, offset)| self.is_gone(key) || is_old(key, offset));
        old.map(|(key, offset)| (*key, offset.committed_at)).collect()
    }

    fn is_gone(&self, key: &FirstKey) -> bool {
        self.catalog.was_deleted(self.catalog.present_key(*key))
    }

    fn is_past(&self, key: FirstKey, offset: &CommittedOffset, since: i64) -> bool {
        let retention_ms = self.catalog.broker_config().offsets_retention_ms();
        let kept_ms = offset.expiry(since, retention_ms).map(|until| until.saturating_sub(since));
        let proof = self.read_barrier.proof(self.now).filter(|proof| !proof.spares(key));
        proof.and_then(|proof| proof.ago(kept_ms)).is_some_and(|then| since <= then)
    }

    pub(super) fn agreed_time(&self) -> Option<Wallclock> {
        self.read_barrier.proof(self.now)?.wallclock()
    }
}
