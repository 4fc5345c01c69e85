//! Deletes committed offsets that nobody needs any more.
//!
//! The leader checks its offsets soon after its election, and every ten minutes. They expire
//! after `offsets.retention.minutes`. If a group has no members, that time begins when the last one
//! left. It begins at the commit for consumers that never were members, and for groups of the new
//! protocol. It also begins at the commit for topics that a group's members no longer read. Offsets
//! of deleted topics are deleted at the next check. A group is deleted, too, once nothing is left
//! of it. The store keeps the offset of a partition for which a transaction has staged another one.

use std::collections::BTreeMap;
use std::time::Duration;

use super::offsets::Subscribed;
use super::{ConsumerGroups, Coordination};
use crate::coordinator::classic::State;
use crate::coordinator::modern::embedded::CONSUMER;
use crate::coordinator::{CommittedOffset, Coordinator, LiveGroup, Record, StoredGroup};
use hutong_protocol::model::ids::{FirstKey, RaftGroupId};
use hutong_protocol::model::time::{Time, Wallclock};

/// How often committed offsets are checked for expiry. It is the default of Kafka's
/// `offsets.retention.check.interval.ms`.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// The next consumer group that a check for expired offsets visits.
#[derive(Debug)]
pub(super) struct Cursor {
    raft_group: RaftGroupId,
    id: String,
}

impl ConsumerGroups {
    /// Whether it is time to check for expired offsets.
    pub(crate) fn is_retention_due(&self, now: Time) -> bool {
        now >= self.next_retention
    }

    /// Begins a check for expired offsets. `apply_offset_retention` does it in steps.
    pub(crate) fn begin_retention(&mut self, now: Time) {
        self.next_retention = now + CHECK_INTERVAL;
        self.retention = Some(Cursor { raft_group: RaftGroupId(0), id: String::new() });
    }
}

impl Coordination<'_> {
    /// Does one step of the check for expired offsets, which covers about `items` offsets and
    /// members. It uses the time that the cluster has confirmed, and nothing expires while
    /// retention is held. Returns whether another step must follow.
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
        let mut expired = Vec::new();
        for (group, coordinator) in self.groups.coordinators() {
            let log = &group.log;
            // A Raft group whose disk is full is left to the next check.
            if log.id < from.raft_group || log.refuses_records(0) || self.state.retention.is_some()
            {
                continue;
            }
            let first = if log.id == from.raft_group { from.id.as_str() } else { "" };
            let mut records = Vec::new();
            for (id, stored) in log.stores.consumer_groups.groups_from(first) {
                if items == 0 {
                    self.state.retention = Some(Cursor { raft_group: log.id, id: id.to_owned() });
                    break;
                }
                items = items.saturating_sub(stored.items());
                records.extend(self.expired_of_group(coordinator, id, stored));
            }
            expired.push((log.id, records));
        }
        for (raft_group, records) in expired {
            self.with(raft_group, |coordinator, _| {
                records.into_iter().for_each(|record| coordinator.expire_offsets(record));
            });
        }
        self.state.retention.is_some()
    }

    fn expired_of_group(
        &self,
        coordinator: &Coordinator,
        id: &str,
        stored: &StoredGroup,
    ) -> Option<Record> {
        // A group that has no recorded state, or that is rebalancing, can wait until a later check.
        let live = coordinator.group(id);
        let read_by = |mut subscribed: Subscribed<'_>| {
            self.old(&stored.offsets, |key, offset| {
                let topic = self.catalog.partition(self.catalog.present_key(*key));
                self.is_past(offset, offset.committed_at)
                    && !topic.is_some_and(|(topic, _)| subscribed.contains(&topic.name))
            })
        };
        let old = match live {
            None => self.old_of_empty(stored),
            Some(LiveGroup::Modern(group)) => read_by(Subscribed::As(group.state().readers())),
            Some(LiveGroup::Classic(group))
                if group.state == State::Stable && group.protocol_type == CONSUMER =>
            {
                read_by(Subscribed::of(group))
            }
            Some(LiveGroup::Classic(_)) => return None,
        };
        let over = live.is_none() && stored.is_unused();
        (over || !old.is_empty())
            .then(|| Record::OffsetsExpired { group: id.to_owned(), offsets: old })
    }

    fn old_of_empty(&self, stored: &StoredGroup) -> Vec<(FirstKey, i64)> {
        let empty_since = stored.classic().map(|state| state.changed_at);
        self.old(&stored.offsets, |_, offset| {
            // An administrator may have committed the offset after the last member left. The
            // retention time then begins at that commit.
            let since = empty_since.map_or(offset.committed_at, |at| at.max(offset.committed_at));
            self.is_past(offset, since)
        })
    }

    fn old(
        &self,
        offsets: &BTreeMap<FirstKey, CommittedOffset>,
        mut is_old: impl FnMut(&FirstKey, &CommittedOffset) -> bool,
    ) -> Vec<(FirstKey, i64)> {
        let gone = |key: &FirstKey| self.catalog.was_deleted(self.catalog.present_key(*key));
        let old = offsets.iter().filter(|(key, offset)| gone(key) || is_old(key, offset));
        old.map(|(key, offset)| (*key, offset.committed_at)).collect()
    }

    fn is_past(&self, offset: &CommittedOffset, since: i64) -> bool {
        let minutes = self.catalog.broker_config().consumer_groups.offsets_retention_minutes;
        let until = offset.expires_at.unwrap_or(since.saturating_add(minutes * 60_000));
        self.agreed_time().is_some_and(|as_of| as_of.0 >= until)
    }

    fn agreed_time(&self) -> Option<Wallclock> {
        self.gate.evidence(self.now)?.wallclock()
    }
}
