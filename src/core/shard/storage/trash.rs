//! Purges deleted topics from the trash when their time there is over, or producers need the space.
//!
//! Only the leader of group 0 looks for expired topics. But each node asks for purges for its own
//! disk: of the oldest topic while the disk is almost full, and of all topics once a journal can't
//! get a new segment. A node with a full disk may be unable to store the entry that deletes a
//! topic, so the leaders of its groups ask on its behalf, too. That way, deleting a topic still
//! frees a full disk, despite the trash.
//!
//! The functions here return the purges, and the turn proposes them to the catalog.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::metadata::{Cause, EXPIRIES_PER_COMMAND_MAX, Expiry, Purged, TrashChange};
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::state::State;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::limits::TRASH_DISK_PERCENT;
use hutong_protocol::model::ids::{CATALOG_GROUP, CATALOG_SHARD};
use hutong_protocol::model::time::{Now, Time};

/// How long a purge gets to free its space, before a shard asks for the next one.
const PURGE_PAUSE: Duration = Duration::from_secs(10);

/// The last purge that this shard has asked for because of its node's disk.
#[derive(Debug, Default)]
pub(crate) struct EarlyPurges {
    /// The purge covers the topics that entered the trash up to this catalog version.
    until: u64,
    pause_until: Time,
}

impl StorageWork<'_> {
    /// The purge of the topics whose time in the trash is over, if this shard leads group 0.
    pub(crate) fn expire_trash(&self, now: Now) -> Option<TrashChange> {
        let catalog = &self.cluster.control.catalog;
        let leads = self.groups.get(CATALOG_GROUP).is_some_and(|group| group.log.is_serving());
        let may_purge = leads && !catalog.broker_config().holds_retention;
        let proof = self.storage.read_barrier.proof(now).filter(|_| may_purge)?;
        let expired = catalog.trash().iter().filter(|trashed| proof.has_expired(trashed));
        let expired = expired
            .map(|trashed| Expiry { since: trashed.since, ms: trashed.topic.config.trash_ms });
        let expired = Vec::from_iter(expired.take(EXPIRIES_PER_COMMAND_MAX));
        (!expired.is_empty()).then_some(TrashChange::Expire(expired))
    }

    /// Asks to purge this node's oldest topic in the trash, if the disk was just measured as almost
    /// full. While an operator has put retention on hold, this does nothing: the trash is then only
    /// purged once a journal runs out of space.
    pub(crate) fn give_way(&mut self, now: Now) -> Option<TrashChange> {
        let catalog = &self.cluster.control.catalog;
        let is_tight = self.storage.disk_space.is_some_and(|DiskSpace { total, free }| {
            total > 0 && free <= total / 100 * (100 - TRASH_DISK_PERCENT)
        });
        if is_tight
            && self.config.shard == CATALOG_SHARD
            && self.storage.early_purges.pause_until <= now.time
            && !catalog.broker_config().holds_retention
        {
            let oldest = catalog.trash_on(self.config.node).next().map(|trashed| trashed.since);
            return self.purge_early(oldest, now);
        }
        None
    }

    /// Asks to purge all of this node's topics in the trash, since a journal can't get a new
    /// segment. That failure repeats each second, and each command uses up reserved space in group
    /// 0's journal. So a request for the same topics is only repeated after a pause.
    pub(crate) fn empty_trash(&mut self, now: Now) -> Option<TrashChange> {
        let held = self.cluster.control.catalog.trash_on(self.config.node);
        let newest = held.last().map(|trashed| trashed.since);
        let EarlyPurges { until, pause_until } = self.storage.early_purges;
        self.purge_early(newest.filter(|since| *since > until || pause_until <= now.time), now)
    }

    /// Asks to purge the trash of each follower that has reported a full disk to this shard.
    pub(crate) fn relieve_members(&self, now: Now) -> Vec<TrashChange> {
        let led = self.groups.iter().filter(|group| group.log.is_serving());
        let full = BTreeSet::from_iter(led.flat_map(|group| {
            let members =
                self.cluster.control.catalog.layout().holders(group.log.id).iter().copied();
            members.filter(move |node| group.disk_health.is_full(*node, now.time))
        }));
        let purge = |node| {
            let newest =
                self.cluster.control.catalog.trash_on(node).last().map(|trashed| trashed.since);
            let until = newest.filter(|_| self.storage.read_barrier.proof(now).is_some())?;
            Some(TrashChange::GiveWay { node, until })
        };
        full.into_iter().filter_map(purge).collect()
    }

    fn purge_early(&mut self, until: Option<u64>, now: Now) -> Option<TrashChange> {
        if let Some(until) = until
            && self.state == State::Serving
            && self.storage.read_barrier.proof(now).is_some()
        {
            self.storage.early_purges = EarlyPurges { until, pause_until: now.time + PURGE_PAUSE };
            return Some(TrashChange::GiveWay { node: self.config.node, until });
        }
        None
    }

    /// The catalog has purged a topic.
    pub(crate) fn on_purged(&mut self, purged: &Purged, now: Now) {
        if matches!(purged.cause, Cause::Disk(_)) {
            // Check retention soon, since that check frees the purged topic's segments.
            self.storage.maintenance.hurry(now.time);
        }
        // A starting node replays old commands, whose purges must not be logged again.
        if self.config.shard == CATALOG_SHARD && self.state != State::Starting {
            self.outputs.push_back(line_about(purged));
        }
    }
}

fn line_about(Purged { name, cause, .. }: &Purged) -> Output {
    let (level, why) = match cause {
        Cause::Asked => (LogLevel::Info, "as a client has asked".to_owned()),
        Cause::Expired => (LogLevel::Info, "as its hutong.trash.ms has passed".to_owned()),
        Cause::Disk(node) => {
            (LogLevel::Warn, format!("early, because the disk of node {node} is almost full"))
        }
        Cause::Limit => (LogLevel::Warn, "early, to make room for other partitions".to_owned()),
    };
    Output::Log { level, line: format!("the deleted topic {name} was purged {why}") }
}
