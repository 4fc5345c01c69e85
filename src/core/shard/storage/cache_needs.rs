//! Finds out which entries of the journal cache are still needed, so that the rest can be evicted.
//!
//! A *round* scans the partitions of all groups, in time slices. For each journal, it finds the
//! position of the first needed entry, so nothing is tracked for single entries or records. A wrong
//! result only costs memory, or a read from the disk.
//!
//! | user | first needed entry |
//! |---|---|
//! | a consumer, a mirror, a queue or a move | a little before its next record |
//! | a follower | the end of its journal, once that may leave the recent entries |
//! | tiered storage | the first record that isn't uploaded |
//! | a first consumer, once another has come late | some seconds back, if memory is free |
//! | settle jobs that will copy small runs | the journal's start, if memory is free |
//!
//! If an option sets the size of the cache, the cache keeps all records that aren't deleted.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::dense::block::TINY_RUN_BYTES;
use crate::journal::Journal;
use crate::journal::cache::EntriesToKeep;
use crate::metadata::Catalog;
use crate::partition::Partition;
use crate::shard::log::Log;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::limits::{JOURNAL_CACHE_AGE, SMALL_RUN_BYTES};
use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// The pause between two time slices of a round. `ROUND_PAUSE` is the least pause between rounds.
const STEP_PAUSE: Duration = Duration::from_millis(20);
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// The interval between rounds while nothing is written, if older entries wait for their readers.
/// `IDLE_INTERVAL` applies if no entries wait.
const WAITING_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// A follower needs no older entries if the recent ones would cover its standstill for this long.
/// That is enough for another round, and for the node to grant memory.
const NEEDS_AHEAD: Duration = Duration::from_millis(600);
/// Entries stay cached for this long behind the slowest reader, up to `REPEAT_BYTES_MAX`. A
/// consumer that restarts goes back to its committed offset, and reads them again.
const REPEAT_TIME: Duration = Duration::from_secs(2);
const REPEAT_BYTES_MAX: u64 = 96 << 20;
/// Records of partitions without a reader stay cached this long, in case a consumer connects. This
/// only applies if they make up at least `1 / UNREAD_DIVISOR` of the recent records.
const UNREAD_TIME: Duration = Duration::from_secs(15);
const UNREAD_DIVISOR: u64 = 4;
/// After records without a reader have been written for this long, no consumer is expected any
/// more.
const UNREAD_PATIENCE: Duration = Duration::from_secs(45);
/// Fresh memory costs more CPU time than the write of a record does. So records without a reader
/// only stay cached for this long after a first consumer has had to read such records from disk.
const LATE_READER_MEMORY: Duration = Duration::from_secs(3600);
/// If a shard's journals grow by more bytes a second than this, the disk has little time left for
/// copying. Settling then keeps most segments as they are, so no entries are cached for a copy.
const COPIED_RATE_MAX: u64 = 40 << 20;
/// Settling usually copies small runs if records fill less than this percentage of the journal.
const COPIED_BELOW_PERCENT: u64 = 88;
/// After the load stops looking as if settling will copy it, entries stay cached for this long.
const COPY_PATIENCE: Duration = Duration::from_secs(1);
/// A cache of a fixed size evicts deleted records once its journal has had no writes for
/// `QUIET_TIME`. While the journal is being written, they stay for `DELETED_TIME`, since new
/// entries would allocate the freed memory again at once.
const QUIET_TIME: Duration = Duration::from_secs(5);
const DELETED_TIME: Duration = Duration::from_secs(60);
/// A position after all entries. It is the neutral value in a search for the lowest position.
const NOWHERE: Position = Position(u64::MAX);

/// The consumers and other readers of this shard's partitions. Only the handlers of their requests
/// know where they read.
pub(crate) trait ShardReaders {
    /// Sets how long entries stay cached for a reader. With `None`, no readers are tracked.
    fn set_age(&mut self, age: Option<Duration>);

    /// The needs of a partition's readers in the cache, which begins at `start`. `None` if the
    /// partition has no reader.
    fn review(&mut self, partition: &Partition, start: Position, now: Time) -> Option<ReaderNeeds>;

    /// Forgets the readers of a partition.
    fn forget(&mut self, key: PartitionKey);

    /// Forgets the readers of all partitions that this round hasn't reviewed.
    fn end_round(&mut self);
}

/// The needs of one partition's readers in the journal cache.
pub(crate) struct ReaderNeeds {
    /// The position of the first cached entry that a reader needs.
    pub first: Option<Position>,
    /// Whether a new reader has begun at records that the cache doesn't have.
    pub has_late_reader: bool,
}

/// The state of a shard's scan for needed entries.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    /// The next time slice doesn't run before this time.
    pub not_before: Time,
    /// The scan of the group that the running round has reached. `None` between rounds.
    scan: Option<Scan>,
    histories: BTreeMap<RaftGroupId, History>,
    /// Until when records without a reader stay cached for a first consumer.
    late_readers_until: Time,
}

/// The results of scanning one group's partitions, so far.
#[derive(Debug)]
struct Scan {
    group: RaftGroupId,
    /// The slot of the next partition to scan.
    slot: usize,
    /// Whether `next_slots` has returned the group's last partitions.
    is_over: bool,
    /// Whether this node has lost the group's leadership since the last round.
    is_deposed: bool,
    has_readers: bool,
    has_late_reader: bool,
    /// The end of the applied entries when the scan began. The scan says nothing about later ones.
    end: Position,
    /// The positions of the first cached record that isn't deleted (`first_live`), that a reader
    /// needs (`first_to_read`), and that isn't uploaded yet (`first_to_upload`).
    first_live: Position,
    first_to_read: Position,
    first_to_upload: Option<Position>,
    /// The size of all recent records. The next two fields count those in partitions without a
    /// reader, and those in small runs.
    recent_bytes: u64,
    unread_bytes: u64,
    small_bytes: u64,
    recent_runs: usize,
}

/// The state that a group's scans carry from one round to the next.
#[derive(Debug, Default)]
struct History {
    leads: bool,
    /// When each of the other members was last heard.
    heard: BTreeMap<NodeId, Time>,
    /// Since when records without a reader have been written.
    unread_since: Option<Time>,
    /// Until when entries stay cached so that settling can copy them from memory.
    copied_until: Time,
    /// How many bytes the journal has lately grown by in a second.
    rate: u64,
}

impl Needs {
    /// When the next time slice is due at the latest. `are_entries_waiting` says whether older
    /// entries wait for their readers.
    pub fn deadline(&self, are_entries_waiting: bool) -> Time {
        let interval = if are_entries_waiting { WAITING_INTERVAL } else { IDLE_INTERVAL };
        if self.scan.is_some() { self.not_before } else { self.not_before + interval }
    }

    /// Returns the next partitions to scan, and subtracts their number from the time slice's
    /// `budget`. Begins a round if none runs. `None` if the budget is spent or the round is over.
    pub fn next_slots(
        &mut self,
        groups: &RaftGroups,
        budget: &mut usize,
        now: Time,
    ) -> Option<(RaftGroupId, Range<usize>)> {
        self.not_before = now + STEP_PAUSE;
        let slot_count = |id| groups.get(id).map(|group| group.log.partitions.slot_count());
        if self.scan.as_ref().is_none_or(|it| it.is_over || slot_count(it.group).is_none()) {
            self.scan_next(groups);
        }
        let Some(scan) = &mut self.scan else {
            self.not_before = now + ROUND_PAUSE;
            self.histories.retain(|id, _| groups.get(*id).is_some());
            return None;
        };
        let count = slot_count(scan.group).filter(|_| *budget > 0)?;
        let first = scan.slot.min(count);
        scan.slot = count.min(first.saturating_add(*budget));
        scan.is_over = scan.slot == count;
        *budget -= scan.slot - first;
        Some((scan.group, first..scan.slot))
    }

    /// Whether a round has begun and not ended.
    pub fn is_in_round(&self) -> bool {
        self.scan.is_some()
    }

    /// Begins to scan the next group in the order of their ids, if there is one.
    fn scan_next(&mut self, groups: &RaftGroups) {
        let last = self.scan.take().map(|scan| scan.group);
        let later = groups.iter().filter(|group| Some(group.log.id) > last);
        let Some(RaftGroup { log, .. }) = later.min_by_key(|group| group.log.id) else { return };
        let history = self.histories.entry(log.id).or_default();
        let leads = log.replica.is_leader();
        let end = log.applied().end;
        self.scan = Some(Scan {
            group: log.id,
            slot: 0,
            is_over: false,
            is_deposed: std::mem::replace(&mut history.leads, leads) && !leads,
            has_readers: false,
            has_late_reader: false,
            end,
            first_live: end,
            first_to_read: end,
            first_to_upload: None,
            recent_bytes: 0,
            unread_bytes: 0,
            small_bytes: 0,
            recent_runs: 0,
        });
    }

    /// Scans the partitions that `next_slots` has returned for their first needed records.
    pub fn review(
        &mut self,
        log: &Log,
        slots: Range<usize>,
        catalog: &Catalog,
        readers: &mut impl ShardReaders,
        now: Time,
    ) {
        let (Some(scan), start) = (&mut self.scan, log.journal.cache_start()) else { return };
        for partition in log.partitions.within(slots) {
            // Nobody can read a topic in the trash.
            if catalog.trash().partition(partition.key).is_some() {
                continue;
            }
            if scan.is_deposed {
                readers.forget(partition.key);
            }
            let first_live = partition.index.first_cached(partition.log_start(), start);
            scan.first_live = scan.first_live.min(first_live.unwrap_or(NOWHERE));
            let (runs, bytes) = partition.index.recent_runs();
            scan.recent_runs += runs;
            scan.recent_bytes += bytes;
            scan.small_bytes += if bytes < (runs * SMALL_RUN_BYTES) as u64 { bytes } else { 0 };
            match readers.review(partition, start, now) {
                Some(ReaderNeeds { first, has_late_reader }) => {
                    scan.has_readers = true;
                    scan.has_late_reader |= has_late_reader;
                    scan.first_to_read = scan.first_to_read.min(first.unwrap_or(NOWHERE));
                }
                None => scan.unread_bytes += bytes,
            }
        }
    }

    /// Notes `to_upload`, the first record of the scanned partitions that isn't uploaded yet. If
    /// these were the group's last partitions, returns which of its entries should stay cached.
    /// `size` is how many bytes the journal keeps before they are settled.
    pub fn conclude(
        &mut self,
        group: &RaftGroup,
        to_upload: Option<Position>,
        size: u64,
        age: Option<Duration>,
        now: Time,
    ) -> Option<EntriesToKeep> {
        let scan = self.scan.as_mut()?;
        scan.first_to_upload = scan.first_to_upload.into_iter().chain(to_upload).min();
        let scan = Some(&*scan).filter(|scan| scan.is_over)?;
        let journal = &group.log.journal;
        let recent_ms = journal.recent_time(now).as_millis().max(1) as u64;
        self.histories.get_mut(&scan.group)?.rate =
            1000 * journal.recent_bytes() as u64 / recent_ms;
        let shard_rate: u64 = self.histories.values().map(|history| history.rate).sum();
        let history = self.histories.get_mut(&scan.group)?;
        let for_members = history.first_for_members(group, age.unwrap_or(JOURNAL_CACHE_AGE), now);
        // Memory for older entries is fresh, and followers that keep up would never use it.
        let coming = history.rate * NEEDS_AHEAD.as_millis() as u64 / 1000;
        let for_members = for_members.filter(|first| {
            let lacked = journal.append_position().0.saturating_sub(first.0);
            *first < journal.recent_start() || lacked + coming > journal.recent_bytes_max() as u64
        });
        let (for_records, spare_from) = match age {
            None => (Some(scan.first_undeleted(journal, now)), None),
            Some(age) => {
                if scan.has_late_reader && history.unread_since.is_some() {
                    self.late_readers_until = now + LATE_READER_MEMORY;
                }
                let unread =
                    history.first_unread(scan, journal, now < self.late_readers_until, now);
                if shard_rate <= COPIED_RATE_MAX {
                    history.expect_copy(scan, journal, size, age, now);
                }
                let is_copied = history.leads && now < history.copied_until;
                let to_copy = is_copied.then(|| journal.start());
                let spare = unread.into_iter().chain(to_copy).min();
                (scan.first_for_readers(journal, now), spare.map(|at| at.max(scan.first_live)))
            }
        };
        let for_uploads = scan.first_to_upload.filter(|_| history.leads);
        let needed_from = for_records.into_iter().chain(for_members).chain(for_uploads).min();
        Some(EntriesToKeep { needed_from, spare_from })
    }
}

impl Scan {
    fn first_for_readers(&self, journal: &Journal, now: Time) -> Option<Position> {
        let first = self.has_readers.then_some(self.first_to_read)?;
        let time = journal.time_at(first).unwrap_or(now);
        let by_bytes = Position(first.0.saturating_sub(REPEAT_BYTES_MAX));
        Some(journal.position_before(time, REPEAT_TIME).max(by_bytes).max(self.first_live))
    }

    fn first_undeleted(&self, journal: &Journal, now: Time) -> Position {
        let last = journal.time_at(Position(self.end.0.saturating_sub(1)));
        match last.is_some_and(|time| now.since(time) < QUIET_TIME) {
            true => self.first_live.min(journal.position_before(now, DELETED_TIME)),
            false => self.first_live,
        }
    }
}

impl History {
    /// On a leader: the position of the first entry that another member lacks. A member whose
    /// progress is unknown may lack all entries. A member that has been silent for `age` is
    /// ignored.
    fn first_for_members(
        &mut self,
        group: &RaftGroup,
        age: Duration,
        now: Time,
    ) -> Option<Position> {
        let replica = &group.log.replica;
        let members = replica.group_members();
        self.heard.retain(|node, _| self.leads && members.has(*node));
        let all = members.voters.iter().chain(&members.learners).copied();
        let others = all.filter(|node| self.leads && *node != replica.node());
        let ends = others.filter_map(|node| {
            let heard = self.heard.entry(node).or_insert(now);
            if replica.hears(node) {
                *heard = now;
            }
            (now.since(*heard) < age).then(|| group.member_end(node).unwrap_or_default())
        });
        ends.min()
    }

    /// The position from which entries stay cached for a consumer that hasn't connected yet. `None`
    /// if no such consumer is expected, not even for future entries.
    fn first_unread(
        &mut self,
        scan: &Scan,
        journal: &Journal,
        readers_come_late: bool,
        now: Time,
    ) -> Option<Position> {
        let is_unread = scan.unread_bytes * UNREAD_DIVISOR >= scan.recent_bytes;
        let is_brisk = journal.recent_time(now) < UNREAD_TIME;
        let since = self.unread_since.unwrap_or(now);
        self.unread_since = (self.leads && is_unread && is_brisk).then_some(since);
        match self.unread_since {
            Some(since) if now.since(since) >= UNREAD_PATIENCE => None,
            _ if !self.leads => None,
            _ if is_unread => readers_come_late.then(|| journal.position_before(now, UNREAD_TIME)),
            _ => Some(scan.end),
        }
    }

    /// Notes if settling will copy the journal's entries into a dense file, which it can do without
    /// reading the disk if they stay cached. A settle job takes a segment once `size` bytes follow
    /// it in the journal. It copies the segment if the runs are tiny, or small with much padding.
    fn expect_copy(&mut self, scan: &Scan, journal: &Journal, size: u64, age: Duration, now: Time) {
        let length = journal.bytes_between(journal.start(), scan.end.max(journal.start()));
        let is_padded =
            100 * scan.recent_bytes < COPIED_BELOW_PERCENT * journal.recent_bytes() as u64;
        let is_tiny = scan.recent_bytes < (scan.recent_runs * TINY_RUN_BYTES) as u64;
        if 2 * scan.small_bytes > scan.recent_bytes
            && (is_padded || is_tiny)
            && size < self.rate.saturating_mul(age.as_secs())
            // If the journal is longer than this, settling is far behind, and caching won't help.
            && length / 2 <= size + journal.segment_bytes()
        {
            self.copied_until = now + COPY_PATIENCE;
        }
    }
}
