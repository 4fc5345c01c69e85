//! Looks up a queue in the catalog: its share group, its partition and their settings.

use crate::metadata::{Catalog, PartitionPlacement, Reset, ShareConfig, ShareSubscription, Topic};
use crate::partition::Partition;
use crate::queues::{Env, Letters, Live, QueueId, QueueLeader, Rules};
use crate::shard::api::fetch::place;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::log::Log;
use crate::shard::read::progress::readable_end;
use crate::shard::read::search::search_from;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::time::Now;

/// A partition as requests name it.
pub(super) type NamedPartition = (TopicId, i32);

/// A share group and a partition with their settings. Together they identify a queue, which may not
/// have begun yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spot<'a> {
    pub group: &'a str,
    pub topic: &'a Topic,
    pub partition: i32,
    pub place: PartitionPlacement,
    pub id: QueueId,
    pub config: &'a ShareConfig,
    subscription: &'a ShareSubscription,
    /// The version of the catalog.
    version: u64,
    /// Whether records before the queue's start offset would be deleted at once, although no share
    /// group has got them. That is so for the first share group of a topic that deletes finished
    /// records.
    pub(super) drops_skipped: bool,
}

/// Whether a queue has been started, or restarted, as the catalog requires. If not, this says at
/// which offset it must start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Begun,
    /// The queue was begun after a change that this node's catalog doesn't have yet.
    Ahead,
    /// The queue must begin at this offset.
    At(i64),
    /// The queue must begin at the first record from offset `from` on that isn't older than
    /// `timestamp`.
    Search {
        from: i64,
        timestamp: i64,
    },
}

impl<'a> Spot<'a> {
    /// Looks up a share group's queue in a partition. `None` unless the partition exists and the
    /// group has subscribed to its topic.
    pub(super) fn find(
        catalog: &'a Catalog,
        group: &'a str,
        named: NamedPartition,
    ) -> Option<Spot<'a>> {
        let (topic_id, partition) = named;
        Spot::in_topic(catalog, group, catalog.topic_by_id(&topic_id)?, partition)
    }

    fn in_topic(
        catalog: &'a Catalog,
        group: &'a str,
        topic: &'a Topic,
        partition: i32,
    ) -> Option<Spot<'a>> {
        let subscription = catalog.share_groups().subscription(group, topic.id)?;
        let place = place(topic, partition)?;
        let is_first = || {
            let first = catalog.share_groups().readers(topic.id).next();
            first.is_some_and(|(_, first)| first.key == subscription.key)
        };
        Some(Spot {
            group,
            topic,
            partition,
            place,
            id: QueueId { partition: place.key, subscription: subscription.key },
            config: catalog.group_configs().of_share(group),
            subscription,
            version: catalog.version,
            drops_skipped: topic.config.drops_finished && is_first(),
        })
    }

    /// Looks up a queue by its id. `None` if the subscription has ended, the catalog doesn't have
    /// it yet, or its topic is in the trash.
    pub(crate) fn of_queue(catalog: &'a Catalog, id: QueueId) -> Option<Spot<'a>> {
        Spot::of_partition(catalog, catalog.live_partition(id.partition)?, id)
    }

    /// Like [`Spot::of_queue`], even if the topic is in the trash. Nothing is delivered from there,
    /// and no dead letter is written, but the queue stays and its locks end.
    pub(super) fn of_stored_queue(catalog: &'a Catalog, id: QueueId) -> Option<Spot<'a>> {
        Spot::of_partition(catalog, catalog.stored_partition(id.partition)?, id)
    }

    fn of_partition(
        catalog: &'a Catalog,
        (topic, partition): (&'a Topic, i32),
        id: QueueId,
    ) -> Option<Spot<'a>> {
        let group = catalog.share_groups().owner(topic.id, id.subscription)?;
        Spot::in_topic(catalog, group, topic, partition)
    }

    pub(super) fn named(&self) -> NamedPartition {
        (self.topic.id, self.partition)
    }

    /// A warning for the log that names the queue, followed by `what`.
    pub(super) fn warning(&self, what: &str) -> Output {
        let Spot { group, partition, .. } = self;
        let topic = &self.topic.name;
        let line =
            format!("share group {group:?} at partition {partition} of topic {topic} {what}");
        Output::Log { level: LogLevel::Warn, line }
    }

    /// The start offset that an administrator has set for the queue, as the pair of that change's
    /// catalog version and the offset.
    pub(super) fn altered(&self) -> Option<(u64, i64)> {
        self.subscription.starts.get(&self.partition).map(|start| (start.number, start.offset))
    }

    /// Whether the partition was added after the share group subscribed, and so is read from its
    /// start.
    pub(super) fn is_added(&self) -> bool {
        self.partition >= self.subscription.partitions
    }

    /// Whether the queue's start offset is independent of when its first fetch comes, unlike with
    /// `latest`.
    pub(super) fn has_fixed_start(&self) -> bool {
        let is_earliest = self.config.reset.is_none_or(|to| to == Reset::Earliest);
        is_earliest || self.altered().is_some() || self.is_added()
    }

    /// The catalog version that last began or reset the queue: that of its altered start offset, or
    /// else that of its subscription.
    pub(super) fn number(&self) -> u64 {
        self.altered().map_or(self.subscription.key, |(number, _)| number)
    }

    /// The dead-letter topic that the share group's settings name. It is never the queue's own
    /// topic, since dead letters would then cause further dead letters without end.
    pub(super) fn letter_topic(&self) -> Option<&'a str> {
        self.config.letter_topic.as_deref().filter(|name| **name != *self.topic.name)
    }

    /// Whether the queue has begun, and where it must begin otherwise. `None` unless this shard
    /// leads the partition.
    pub(super) fn start(&self, log: &Log, now: Now) -> Option<Start> {
        let leader = log.leaders.queues.leader.as_ref().filter(|_| self.is_open(log))?;
        let number = leader.number(&log.stores.queues, self.id);
        let partition = log.partitions.by_key(self.place.key)?;
        let first = partition.log_start().0;
        let end = self.end(partition);
        Some(match (number, self.altered(), self.config.reset) {
            (Some(number), ..) if number > self.version => Start::Ahead,
            (Some(number), ..) if number >= self.number() => Start::Begun,
            (_, Some((_, offset)), _) => Start::At(within(partition, offset)),
            _ if self.is_added() => Start::At(first),
            (.., None | Some(Reset::Earliest)) => Start::At(first),
            (.., Some(Reset::Latest)) => Start::At(end),
            (.., Some(Reset::Ago(ms))) => {
                let timestamp = now.wallclock.0.saturating_sub(ms).max(0);
                match search_from(partition, &log.settled, partition.log_start(), timestamp) {
                    Some(from) => Start::Search { from: from.0, timestamp },
                    None => Start::At(end),
                }
            }
        })
    }

    /// Whether the partition serves consumers here. During some steps of a move it doesn't.
    fn is_open(&self, log: &Log) -> bool {
        log.is_open(&self.place, self.version)
    }

    /// The offset after the last record that the share group may read.
    fn end(&self, partition: &Partition) -> i64 {
        readable_end(partition, self.config.committed_only).0.max(partition.log_start().0)
    }

    /// The time, settings and limits for the queue's decisions. `None` unless this shard leads
    /// `log`.
    pub(super) fn env(&self, log: &Log, now: Now) -> Option<Env<'a>> {
        let &QueueLeader { bounds, parked, .. } = log.leaders.queues.leader.as_deref()?;
        let config = self.config;
        let partition = log.partitions.by_key(self.place.key);
        let rules = Rules {
            lock_ms: config.lock_ms,
            deliveries_max: config.deliveries_max,
            locks_max: config.locks_max,
            may_renew: config.may_renew,
            backoff_ms: config.backoff_ms,
            backoff_max_ms: config.backoff_max_ms,
            hand_back_ms: config.hand_back_ms,
            delay_ms: self.topic.config.delay_ms.max(config.delay_ms.into()),
            has_due_times: self.topic.config.has_due_times,
            expects_due_times: self.topic.config.delay_max_ms > 0,
            has_letters: self.has_letters(),
            is_ordered: config.is_ordered,
            is_paused: config.is_paused,
            filter: config.filter.as_ref(),
        };
        let (log_start, end) =
            partition.map_or((0, 0), |partition| (partition.log_start().0, self.end(partition)));
        Some(Env { now, rules, log_start, end, places: log.stores.queues.places(), parked, bounds })
    }

    /// The queue's progress and counts, if this shard leads it. The start offset and the lag come
    /// from its committed state.
    pub(crate) fn state(&self, log: &Log, now: Now) -> Option<QueueState> {
        let stored = log.stores.queues.get(self.id)?;
        let partition = log.partitions.by_key(self.place.key)?;
        let leader = log.leaders.queues.leader.as_ref()?;
        let env = self.env(log, now)?;
        let live = leader.live(self.id);
        let counts = live.map_or_else(
            || leader.load(self.id, stored, &env).count_records(&env),
            |live| live.count_records(&env),
        );
        let start = within(partition, stored.start());
        let end = partition.records_end().0;
        // Deleted records only leave the committed state with the leader's next change, so the lag
        // is capped by the records that still exist.
        let lag = stored.lag(end).min((end - start).max(0) + counts.dying);
        let oldest = if lag > 0 { live.and_then(|live| live.oldest) } else { None };
        let age_ms = oldest.map_or(0, |oldest| {
            let at = if oldest.offset == start { now.wallclock.0 } else { oldest.seen_at };
            at.saturating_sub(oldest.timestamp).max(0)
        });
        let ready = counts.ready.min(lag);
        let waiting = counts.waiting.min(lag);
        let held = match live {
            Some(live) if lag > 0 && self.may_hold() => (live.expired_until - start).max(0),
            _ => 0,
        };
        Some(QueueState { start, lag, ready, waiting, age_ms, held, ..counts })
    }

    /// Whether the queue reports how many expired records are only kept because it hasn't finished
    /// them.
    fn may_hold(&self) -> bool {
        let config = &self.topic.config;
        config.keeps_unfinished || config.age_waits_for_queues()
    }

    /// Lets `work` change the queue. `None` unless this shard leads it, and it has begun.
    pub(super) fn with<T>(
        &self,
        groups: &mut RaftGroups,
        now: Now,
        work: impl FnOnce(&mut Live, &Env<'_>) -> T,
    ) -> Option<T> {
        self.with_letters(groups, now, |live, env| (work(live, env), None))
    }

    /// Lets `work` release locks. Unlike other changes, this is allowed while a move has fenced the
    /// partition, since the move's state snapshot doesn't have to include it.
    pub(super) fn unlock(
        &self,
        groups: &mut RaftGroups,
        now: Now,
        work: impl FnOnce(&mut Live, &Env<'_>),
    ) {
        self.change(groups, now, |live, env| (work(live, env), None));
    }

    /// Lets `work` change the queue and make dead letters. `None` unless this shard leads the
    /// queue, and it has begun.
    pub(super) fn with_letters<T>(
        &self,
        groups: &mut RaftGroups,
        now: Now,
        work: impl FnOnce(&mut Live, &Env<'_>) -> (T, Option<Letters>),
    ) -> Option<T> {
        groups.get(self.place.group).filter(|group| self.is_open(&group.log))?;
        self.change(groups, now, work)
    }

    fn change<T>(
        &self,
        groups: &mut RaftGroups,
        now: Now,
        work: impl FnOnce(&mut Live, &Env<'_>) -> (T, Option<Letters>),
    ) -> Option<T> {
        let log = &mut groups.get_mut(self.place.group)?.log;
        let env = self.env(log, now)?;
        let leader = log.leaders.queues.leader.as_mut()?;
        leader.with(&log.stores.queues, self.id, &env, |live| work(live, &env))
    }
}

/// Clamps an offset to the range in which a queue can begin: from the log start to the high
/// watermark.
pub(super) fn within(partition: &Partition, offset: i64) -> i64 {
    offset.min(partition.high_watermark().0).max(partition.log_start().0)
}
