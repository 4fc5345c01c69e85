//! Purges the topics in the trash that have had their time, or whose space producers need.
//!
//! Only the leader of group 0 looks for expired topics. But each node speaks for its own disk: it
//! asks for the oldest topic while the disk is almost full, and for all once a journal gets no
//! segment. A node with a full disk may never hear of a deletion, so the leaders of its groups ask
//! for it, too. So deleting a topic still cures a full disk.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::metadata::{Cause, Command, EXPIRIES_PER_COMMAND_MAX, Expiry, Purged, TrashChange};
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::{Shard, State};
use hutong_protocol::limits::TRASH_DISK_PERCENT;
use hutong_protocol::model::ids::{CATALOG_GROUP, CATALOG_SHARD, PartitionKey};
use hutong_protocol::model::time::{Now, Time};

/// How long a purge gets to free its space, before a shard asks for the next one.
const PURGE_PAUSE: Duration = Duration::from_secs(10);

/// The last purge that this shard has asked for because of its node's disk.
#[derive(Debug, Default)]
pub(crate) struct EarlyPurges {
    /// The catalog version up to which it purges.
    until: u64,
    pause_until: Time,
}

impl Shard {
    /// Looks for reasons to purge topics. Called with each check of retention.
    pub(super) fn tend_trash(&mut self, now: Now) {
        if self.control.catalog.trash().is_empty() {
            return;
        }
        self.relieve_members(now);
        if self.config.shard == CATALOG_SHARD {
            self.outputs.push_back(Output::MeasureDisk);
            self.expire_trash(now);
        }
    }

    fn expire_trash(&mut self, now: Now) {
        let catalog = &self.control.catalog;
        let leads = self.groups.get(CATALOG_GROUP).is_some_and(|group| group.log.is_serving());
        let may_purge = leads && !catalog.broker_config().holds_retention;
        let Some(evidence) = self.gate.evidence(now).filter(|_| may_purge) else { return };
        let expired = catalog.trash().iter().filter(|trashed| evidence.has_expired(trashed));
        let expired = expired
            .map(|trashed| Expiry { since: trashed.since, ms: trashed.topic.config.trash_ms });
        let expired = Vec::from_iter(expired.take(EXPIRIES_PER_COMMAND_MAX));
        if !expired.is_empty() {
            self.propose_purge(TrashChange::Expire(expired));
        }
    }

    /// Asks to purge this node's oldest topic in the trash, if the disk has just been found almost
    /// full. A hold on retention keeps the trash for as long as producers have room.
    pub(super) fn give_way(&mut self, now: Now) {
        let catalog = &self.control.catalog;
        let is_tight = self.disk_space.is_some_and(|DiskSpace { total, free }| {
            total > 0 && free <= total / 100 * (100 - TRASH_DISK_PERCENT)
        });
        if is_tight
            && self.config.shard == CATALOG_SHARD
            && self.early_purges.pause_until <= now.time
            && !catalog.broker_config().holds_retention
        {
            let oldest = catalog.trash_on(self.config.node).next().map(|trashed| trashed.since);
            self.purge_early(oldest, now);
        }
    }

    /// Asks to purge all of this node's topics in the trash, since a journal has got no segment.
    /// That happens each second, and each command takes from the reserve of group 0's journal, so
    /// the same topics are only asked for again after a pause.
    pub(super) fn empty_trash(&mut self, now: Now) {
        let held = self.control.catalog.trash_on(self.config.node);
        let newest = held.last().map(|trashed| trashed.since);
        let EarlyPurges { until, pause_until } = self.early_purges;
        self.purge_early(newest.filter(|since| *since > until || pause_until <= now.time), now);
    }

    /// Asks to purge all topics on the other members that have reported a full disk.
    fn relieve_members(&mut self, now: Now) {
        let led = self.groups.iter().filter(|group| group.log.is_serving());
        let full = BTreeSet::from_iter(led.flat_map(|group| {
            let members = self.control.catalog.layout().holders(group.log.id).iter().copied();
            members.filter(move |node| group.fitness.is_full(*node, now.time))
        }));
        for node in full {
            let newest = self.control.catalog.trash_on(node).last().map(|trashed| trashed.since);
            if let Some(until) = newest.filter(|_| self.gate.evidence(now).is_some()) {
                self.propose_purge(TrashChange::GiveWay { node, until });
            }
        }
    }

    fn purge_early(&mut self, until: Option<u64>, now: Now) {
        if let Some(until) = until
            && self.state == State::Serving
            && self.gate.evidence(now).is_some()
        {
            self.early_purges = EarlyPurges { until, pause_until: now.time + PURGE_PAUSE };
            self.propose_purge(TrashChange::GiveWay { node: self.config.node, until });
        }
    }

    fn propose_purge(&mut self, change: TrashChange) {
        let (command, groups, outputs) =
            (Command::Trash(change), &mut self.groups, &mut self.outputs);
        self.control.propose(command, CommandWaiter::Nobody, &self.cluster, groups, outputs);
        self.again = true;
    }

    /// Follows the catalog after it has deleted, purged or restored a partition.
    #[cold]
    #[inline(never)]
    pub(super) fn follow_trash(&mut self, key: PartitionKey, now: Now) {
        let end = self.control.catalog.live_partition(key).and_then(|(topic, number)| {
            let group = self.groups.get(topic.partitions[number as usize].group)?;
            Some(group.log.partitions.by_key(key)?.log_end())
        });
        self.produce.refused.restored.note(key, end);
        if matches!(self.control.catalog.live_partition(key), Some((_, 0))) {
            self.coordination(now).assign_restored(key);
        }
        for purged in std::mem::take(&mut self.control.purged) {
            if matches!(purged.cause, Cause::Disk(_)) {
                // The check of retention frees the segments.
                self.upkeep.hurry(now.time);
            }
            // A node that starts applies old commands again.
            if self.config.shard == CATALOG_SHARD && self.state != State::Starting {
                self.outputs.push_back(line_about(&purged));
            }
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
