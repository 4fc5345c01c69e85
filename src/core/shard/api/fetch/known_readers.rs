//! Tracks the offset of each reader of a partition, so that the journal cache keeps the records
//! that it still needs.
//!
//! A reader is a connection, a queue or a move. A fetch names no consumer group, so a consumer that
//! reconnects looks like a new reader. If it begins a little before the offset of a reader that has
//! stopped, it is taken for that reader's *successor*, and the stopped reader is forgotten. Only
//! the size of the cache depends on these guesses.

use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::partition::Partition;
use crate::shard::api::fetch::for_broker::ReadFor;
use crate::shard::api::fetch::job::{Job, Purpose};
use crate::shard::clients::connections::Connections;
use crate::shard::read::progress::FetchPartition;
use crate::shard::storage::cache_needs::ReaderNeeds;
use hutong_protocol::model::ids::{ConnectionId, PartitionKey};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

/// The most pairs of a reader and a partition that a shard tracks, and the most readers that it
/// tracks for one partition.
const PLACES_MAX: usize = 1 << 17;
const PARTITION_PLACES_MAX: usize = 512;
/// The partitions for which a connection gets no records are noted at most this often, since a
/// fetch may name thousands of them.
const IDLE_PARTS_INTERVAL: Duration = Duration::from_secs(1);
/// A reader that stops is remembered this many times as long as it has been reading. So a client
/// that only reads a few records doesn't make the cache grow for minutes.
const REMEMBERED_TIMES: u32 = 10;
/// The shortest time for which a stopped reader is remembered. The first constant is for a closed
/// connection, the second for an open one.
const CLOSED_REMEMBERED_MIN: Duration = Duration::from_secs(5);
const OPEN_REMEMBERED_MIN: Duration = Duration::from_secs(60);
/// A reader counts as new for this long. That is longer than the pause between two reviews.
const NEW_READER_TIME: Duration = Duration::from_secs(6);
/// A reader counts as stopped if it hasn't fetched for this long.
const STOPPED_AFTER: Duration = Duration::from_secs(2);
/// When a consumer reconnects, the last long poll of its old connection may end this long after the
/// new connection has begun to read.
const OVERLAP_MAX: Duration = Duration::from_secs(1);
/// A consumer that reconnects begins at its last committed offset, so it reads some records again.
/// These are at most as many as the old connection read in this time. The first constant applies if
/// the old connection is closed, the second if it is open.
const CLOSED_REPEAT_MAX: Duration = Duration::from_secs(60);
const OPEN_REPEAT_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReaderId {
    Connection(ConnectionId),
    /// All workers of a share group, by the hash of its name.
    Queue(u64),
    /// A partition's move, by the key of its target partition.
    Move(PartitionKey),
}

/// The progress of one reader in one partition.
#[derive(Clone, Copy, Debug)]
struct ReaderProgress {
    reader: ReaderId,
    /// The offset that the reader has first asked for, and when.
    first: Offset,
    began: Time,
    /// The offset that the reader needs next.
    next: Offset,
    /// How many records the reader has got, and since when. The earlier connections of the same
    /// consumer are included.
    records: u64,
    since: Time,
    /// When the reader has last asked for this partition.
    asked: Time,
    /// When the reader was last known to follow the partition. A fetch session doesn't ask for a
    /// partition while that has no new records.
    seen: Time,
    has_taken_over: bool,
}

impl ReaderProgress {
    fn is_open(&self, connections: &Connections) -> bool {
        match self.reader {
            ReaderId::Connection(id) => connections.is_open(id),
            ReaderId::Queue(_) | ReaderId::Move(_) => true,
        }
    }

    fn is_remembered(&self, is_open: bool, age: Duration, now: Time) -> bool {
        let least = if is_open { OPEN_REMEMBERED_MIN } else { CLOSED_REMEMBERED_MIN };
        let earned = self.seen.since(self.since) * REMEMBERED_TIMES;
        now.since(self.seen) < earned.max(least).min(age)
    }

    /// How many records the reader takes in this time, at its pace so far.
    fn records_in(&self, time: Duration) -> i64 {
        let took_ms = self.seen.since(self.since).as_millis().max(1000);
        (u128::from(self.records) * time.as_millis() / took_ms).min(i64::MAX as u128) as i64
    }

    /// Whether this reader seems to be the same consumer as `stopped`, on a new connection.
    /// `is_open` says whether the connection of `stopped` is still open.
    fn succeeds(&self, stopped: &ReaderProgress, is_open: bool) -> bool {
        let repeat_max = if is_open { OPEN_REPEAT_MAX } else { CLOSED_REPEAT_MAX };
        let repeated = stopped.next.0 - self.first.0;
        matches!((self.reader, stopped.reader), (ReaderId::Connection(_), ReaderId::Connection(_)))
            && self.reader != stopped.reader
            && !self.has_taken_over
            && self.began + OVERLAP_MAX >= stopped.asked
            && self.asked > stopped.asked
            && self.next >= stopped.next
            && (0..=stopped.records_in(repeat_max)).contains(&repeated)
            // If both began at the same offset and the old connection is open, this may be another
            // consumer group that reads while the first one pauses.
            && (!is_open || self.first > stopped.first)
    }
}

/// The readers of one partition.
#[derive(Debug, Default)]
struct Places {
    /// Sorted by reader.
    list: Vec<ReaderProgress>,
    /// The value of `KnownReaders::round` when the partition was last seen to exist.
    round: u64,
}

/// The fetches of one connection.
#[derive(Debug)]
struct Activity {
    fetched: Time,
    /// When to next record the offsets of the partitions for which the connection gets no records.
    idle_parts_due: Time,
}

/// The readers of a shard's partitions.
#[derive(Debug, Default)]
pub(crate) struct KnownReaders {
    /// For how long a stopped reader is remembered at most. `None` if the cache's size doesn't
    /// depend on its readers, so that none are tracked.
    pub age: Option<Duration>,
    /// Set when a partition gets its first reader, until the cache is told.
    pub has_first_reader: bool,
    partitions: FxHashMap<PartitionKey, Places>,
    connections: FxHashMap<ConnectionId, Activity>,
    /// An upper bound on the number of readers in all `partitions`. It is exact after `end_round`.
    count: usize,
    round: u64,
}

impl KnownReaders {
    /// Records the offsets that a finished job has reached in its partitions.
    #[inline]
    pub(super) fn note(&mut self, job: &Job, now: Time) {
        if self.age.is_none() {
            return;
        }
        let (reader, notes_idle_parts) = match &job.purpose {
            Purpose::Fetch(fetch) => {
                let id = fetch.request_context.connection();
                (ReaderId::Connection(id), self.note_fetch(id, now))
            }
            Purpose::Broker(ReadFor::Call(_, worker)) => {
                (ReaderId::Queue(worker.group_hash), false)
            }
            Purpose::Broker(ReadFor::Move(copy)) => (ReaderId::Move(*copy), true),
            Purpose::Broker(
                ReadFor::Letters(..)
                | ReadFor::Survey
                | ReadFor::Schemas(_)
                | ReadFor::Duplicate(_),
            )
            | Purpose::ListOffsets(_) => {
                return;
            }
        };
        for part in job.progress.parts.iter().filter(|part| part.error.is_none()) {
            match &part.reader {
                Some(read) if read.is_search() => {}
                Some(read) => self.note_part(reader, part, read.next_offset(), now),
                None if notes_idle_parts => self.note_part(reader, part, part.from(), now),
                None => {}
            }
        }
    }

    /// Notes that a connection has fetched. Returns whether it is time to also record its offsets
    /// in the partitions for which it got no records.
    fn note_fetch(&mut self, id: ConnectionId, now: Time) -> bool {
        let new = Activity { fetched: now, idle_parts_due: now };
        let activity = self.connections.entry(id).or_insert(new);
        activity.fetched = now;
        let is_due = activity.idle_parts_due <= now;
        if is_due {
            activity.idle_parts_due = now + IDLE_PARTS_INTERVAL;
        }
        is_due
    }

    fn note_part(&mut self, reader: ReaderId, part: &FetchPartition, next: Offset, now: Time) {
        let places = self.partitions.entry(part.asked.key).or_default();
        places.round = self.round;
        let list = &mut places.list;
        let first = part.from();
        let records = (next.0 - first.0).max(0) as u64;
        match list.binary_search_by_key(&reader, |place| place.reader) {
            Ok(at) => {
                let place = &mut list[at];
                // A queue also reads old records to deliver them again. Such a read doesn't move
                // its offset back.
                let is_queue = matches!(reader, ReaderId::Queue(_));
                place.next = if is_queue { place.next.max(next) } else { next };
                place.records = place.records.saturating_add(records);
                (place.asked, place.seen) = (now, now);
            }
            Err(at) if self.count < PLACES_MAX && list.len() < PARTITION_PLACES_MAX => {
                self.count += 1;
                self.has_first_reader |= list.is_empty();
                // Most partitions have one reader, so the first allocation has room for just one.
                list.reserve_exact(usize::from(list.is_empty()));
                let place = ReaderProgress {
                    reader,
                    first,
                    began: now,
                    next,
                    records,
                    since: now,
                    asked: now,
                    seen: now,
                    has_taken_over: false,
                };
                list.insert(at, place);
            }
            Err(_) => {}
        }
    }

    /// Forgets those readers of a partition that aren't expected to return. Returns what the
    /// others need of the journal cache, or `None` if no reader is left.
    pub fn review(
        &mut self,
        partition: &Partition,
        cache_start: Position,
        connections: &Connections,
        now: Time,
    ) -> Option<ReaderNeeds> {
        let age = self.age?;
        let places = self.partitions.get_mut(&partition.key)?;
        places.round = self.round;
        let list = &mut places.list;
        list.retain_mut(|place| {
            if place.next >= partition.stable_offset()
                && let ReaderId::Connection(id) = place.reader
                && let Some(activity) = self.connections.get(&id)
            {
                place.seen = activity.fetched;
            }
            place.is_remembered(place.is_open(connections), age, now)
        });
        take_over(list, partition.log_end(), connections, now);
        let needs = list.iter().filter(|place| place.next < partition.log_end());
        let needs = needs.filter_map(|place| {
            let next = place.next.max(partition.log_start());
            // Ignore a reader that is too far behind to reach the cached entries within `age`. They
            // would be evicted before it gets there.
            let arrives = partition.index.is_cached(next, cache_start)
                || partition.log_end().0 - next.0 <= place.records_in(age);
            arrives.then_some(next)
        });
        let first = needs.min().and_then(|next| partition.index.first_cached(next, cache_start));
        let has_late_reader = list.iter().any(|place| {
            now.since(place.began) < NEW_READER_TIME
                && place.first < place.next
                && !partition.index.is_cached(place.first, cache_start)
        });
        (!list.is_empty()).then_some(ReaderNeeds { first, has_late_reader })
    }

    /// Forgets the readers of a partition, since they have gone to another node.
    pub fn forget(&mut self, key: PartitionKey) {
        self.partitions.remove(&key);
    }

    /// Ends a scan that has called `review` for all partitions of the shard. Forgets the partitions
    /// that it hasn't seen or that have no readers, and the closed connections.
    pub fn end_round(&mut self, connections: &Connections) {
        self.partitions.retain(|_, places| places.round == self.round && !places.list.is_empty());
        self.connections.retain(|id, _| connections.is_open(*id));
        self.count = self.partitions.values().map(|places| places.list.len()).sum();
        self.round += 1;
    }
}

/// Removes each stopped reader whose consumer seems to have continued on a new connection. A new
/// reader replaces at most one stopped reader. So if two consumer groups restart, the cache keeps
/// the records for both.
fn take_over(list: &mut Vec<ReaderProgress>, end: Offset, connections: &Connections, now: Time) {
    for at in (0..list.len()).rev() {
        let stopped = list[at];
        if stopped.next >= end || now.since(stopped.asked) < STOPPED_AFTER {
            continue;
        }
        let is_open = stopped.is_open(connections);
        if let Some(successor) = list.iter_mut().find(|place| place.succeeds(&stopped, is_open)) {
            successor.has_taken_over = true;
            successor.since = successor.since.min(stopped.since);
            successor.records = successor.records.saturating_add(stopped.records);
            list.remove(at);
        }
    }
}
