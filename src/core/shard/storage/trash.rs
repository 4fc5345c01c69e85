//! Purges deleted topics from the trash when their time there is over, or producers need the space.
//!
//! Only the leader of group 0 looks for expired topics. But each node asks for purges for its own
//! disk. A purge takes the topic from all nodes, so it needs a good reason:
//!
//! - The disk has been almost full for a while, and wouldn't be without the trash. The oldest topic
//!   is then purged. Shard 0 measures the disk, and asks the other shards for their trash's size.
//! - A journal can't get a new segment. All topics are then purged at once. A node with a full disk
//!   may be unable to store the entry that deletes a topic, so the leaders of its groups ask on its
//!   behalf, too. That way, deleting a topic still frees a full disk, despite the trash.
//!
//! The functions here return the purges, and the turn proposes them to the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::metadata::{EXPIRIES_PER_COMMAND_MAX, Expiry, PurgeCause, Purged, TrashChange};
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::state::State;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::limits::TRASH_DISK_PERCENT;
use hutong_protocol::model::ids::{CATALOG_GROUP, CATALOG_SHARD, ShardId};
use hutong_protocol::model::time::{Now, Time};

/// How long a purge gets to free its space, before a shard asks for the next one.
const PURGE_PAUSE: Duration = Duration::from_secs(10);

/// For how long a disk must be almost full before the trash is purged for it. Another program may
/// only need the space for a moment.
const PRESSURE_TIME_MIN: Duration = Duration::from_secs(60);

/// The state of the purges that this shard asks for because of its node's disk.
#[derive(Debug, Default)]
pub(crate) struct EarlyPurges {
    /// The last purge covers the topics that entered the trash up to this catalog version.
    until: u64,
    pause_until: Time,
    /// On shard 0, while the disk is almost full.
    pressure: Option<Pressure>,
}

/// A series of measurements that have all found the disk almost full.
#[derive(Debug)]
struct Pressure {
    first: Time,
    last: Time,
    /// When the shards may next be asked for the size of their trash.
    next_count: Time,
    /// The sizes that the shards have told since they were last asked.
    trash_bytes: BTreeMap<ShardId, u64>,
}

/// Whether a disk would be almost full even with `freed` more bytes.
fn is_tight(DiskSpace { total, free }: DiskSpace, freed: u64) -> bool {
    total > 0 && free.saturating_add(freed) <= total / 100 * (100 - TRASH_DISK_PERCENT)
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

    /// Follows a new measurement of the disk. If the disk has been almost full for long enough,
    /// begins to add up the size of the trash, and returns a purge if this shard's part is enough.
    pub(crate) fn follow_disk(&mut self, now: Now) -> Option<TrashChange> {
        let purges = &mut self.storage.early_purges;
        // A single node only measures its disk while it has a trash. Nothing is known of the time
        // between two measurements that lie far apart.
        let earlier = purges.pressure.take();
        let earlier = earlier.filter(|pressure| now.time < pressure.last + PRESSURE_TIME_MIN / 2);
        let is_tight = self.storage.disk_space.is_some_and(|space| is_tight(space, 0));
        if !is_tight || self.config.shard != CATALOG_SHARD {
            return None;
        }
        let pressure = purges.pressure.insert(earlier.unwrap_or_else(|| Pressure {
            first: now.time,
            last: now.time,
            next_count: now.time,
            trash_bytes: BTreeMap::new(),
        }));
        pressure.last = now.time;
        if now.time < (pressure.first + PRESSURE_TIME_MIN).max(pressure.next_count)
            || now.time < purges.pause_until
            || self.cluster.control.catalog.trash().is_empty()
        {
            return None;
        }
        pressure.next_count = now.time + PURGE_PAUSE / 2;
        pressure.trash_bytes.clear();
        self.cluster.view.tell_shards(&ShardMessage::AskTrashBytes, self.outputs);
        self.on_trash_bytes(CATALOG_SHARD, self.trash_bytes(), now)
    }

    /// Tells shard 0 the size of this shard's part of the trash.
    pub(crate) fn tell_trash_bytes(&mut self) {
        let message = ShardMessage::TrashBytes(self.trash_bytes());
        self.outputs.push_back(Output::SendShard { to: CATALOG_SHARD, message });
    }

    /// The disk space that this shard's replicas of the topics in the trash take.
    fn trash_bytes(&self) -> u64 {
        let trash = self.cluster.control.catalog.trash();
        let places = trash.iter().flat_map(|trashed| &trashed.topic.partitions);
        let sizes = places.filter_map(|place| {
            let log = &self.groups.get(place.group)?.log;
            Some(log.kept(log.partitions.by_key(place.key)?).bytes)
        });
        sizes.sum()
    }

    /// Notes the size of one shard's trash. Asks to purge this node's oldest topic there, once the
    /// sizes show that the disk wouldn't be almost full without the trash. While an operator has
    /// put retention on hold, the trash is only purged once a journal runs out of space.
    pub(crate) fn on_trash_bytes(
        &mut self,
        shard: ShardId,
        bytes: u64,
        now: Now,
    ) -> Option<TrashChange> {
        let catalog = &self.cluster.control.catalog;
        let purges = &mut self.storage.early_purges;
        let sizes = &mut purges.pressure.as_mut()?.trash_bytes;
        sizes.insert(shard, bytes);
        if is_tight(self.storage.disk_space?, sizes.values().sum())
            || now.time < purges.pause_until
            || catalog.broker_config().holds_retention
        {
            return None;
        }
        let oldest = catalog.trash_on(self.config.node).next().map(|trashed| trashed.since);
        self.purge_early(oldest, now)
    }

    /// Asks to purge all of this node's topics in the trash, since a journal can't get a new
    /// segment. That failure repeats each second, and each command uses up reserved space in group
    /// 0's journal. So a request for the same topics is only repeated after a pause.
    pub(crate) fn empty_trash(&mut self, now: Now) -> Option<TrashChange> {
        let held = self.cluster.control.catalog.trash_on(self.config.node);
        let newest = held.last().map(|trashed| trashed.since);
        let EarlyPurges { until, pause_until, .. } = self.storage.early_purges;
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
            self.storage.early_purges.until = until;
            self.storage.early_purges.pause_until = now.time + PURGE_PAUSE;
            return Some(TrashChange::GiveWay { node: self.config.node, until });
        }
        None
    }

    /// The catalog has purged a topic.
    pub(crate) fn on_purged(&mut self, purged: &Purged, now: Now) {
        if matches!(purged.cause, PurgeCause::Disk(_)) {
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
        PurgeCause::Asked => (LogLevel::Info, "as a client has asked".to_owned()),
        PurgeCause::Expired => (LogLevel::Info, "as its hutong.trash.ms has passed".to_owned()),
        PurgeCause::Disk(node) => {
            (LogLevel::Warn, format!("early, because the disk of node {node} is almost full"))
        }
        PurgeCause::Limit => {
            (LogLevel::Warn, "early, to make room for other partitions".to_owned())
        }
    };
    Output::Log { level, line: format!("the deleted topic {name} was purged {why}") }
}
