//! Counts the bytes that a client writes to each topic, or reads from it.
//!
//! A *flow* is the counter for one topic. It is a sliding window of two fixed periods, the present
//! one and the one before, so a rate needs no timer. All flows have the same periods, so those of
//! several connections can be added up.

use std::time::Duration;

use rustc_hash::FxHashMap;

use super::NO_CONNECTION;
use hutong_protocol::limits::{CLIENT_RATE_PERIOD, CLIENT_TOPICS_MAX};
use hutong_protocol::model::ids::{ConnectionId, TopicId};
use hutong_protocol::model::time::Time;

/// A topic's counter that has been idle for this long is dropped if a new one finds no room.
const STALE_AFTER: Duration = Duration::from_secs(3600);
/// The shortest time between two searches of a client's counters for idle ones to drop.
const SEARCH_PAUSE: Duration = Duration::from_secs(60);

/// No topic has this id.
const NO_TOPIC: TopicId = TopicId([0; 16]);

/// The bytes of one client and one topic, in one direction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flow {
    pub topic: TopicId,
    /// When bytes were last counted, or else when the flow began.
    last: Time,
    period_end: Time,
    /// The bytes in the period that ends at `period_end`, in the one before, and in all others.
    current: u64,
    previous: u64,
    earlier: u64,
}

/// The per-topic byte counters of one client, either for its writes or for its reads.
#[derive(Debug)]
pub(crate) struct Flows {
    /// The counter of the topic that was added last. It is stored inline, since most clients use
    /// one topic and then need no lookup and no allocation. A topic that was deleted and created
    /// again is found here, too.
    newest: Flow,
    older: FxHashMap<u64, Flow>,
    next_search: Time,
    /// Whether some topic isn't counted, because there was no room for its counter.
    pub lacks_some: bool,
}

/// Sums up the bytes that a connection's pipelined requests write to one topic, until they are
/// added to the topic's counter. Looking that counter up for each request would cost the smallest
/// requests over 1 % of their instructions.
#[derive(Debug)]
pub(super) struct FlowTally {
    pub connection: ConnectionId,
    pub topic: TopicId,
    pub bytes: usize,
}

impl FlowTally {
    /// The empty value, which is used while no connection's requests are being handled.
    pub const NONE: FlowTally = FlowTally { connection: NO_CONNECTION, topic: NO_TOPIC, bytes: 0 };

    /// Counts bytes if they are for this topic. Returns whether they are.
    #[inline(always)]
    pub fn add(&mut self, topic: &TopicId, bytes: usize) -> bool {
        let is_same = key(&self.topic) == key(topic);
        if is_same {
            self.bytes += bytes;
        }
        is_same
    }
}

/// The lower half of a topic's id, which is the key of its counter. Ids are random, so half is
/// enough, and it is cheaper to compare for each Produce request.
#[inline(always)]
fn key(topic: &TopicId) -> u64 {
    u128::from_le_bytes(topic.0) as u64
}

impl Flow {
    /// A flow without bytes.
    pub fn new(topic: TopicId, now: Time) -> Flow {
        Flow { topic, last: now, period_end: Time(0), current: 0, previous: 0, earlier: 0 }
    }

    /// Counts bytes.
    #[inline(always)]
    pub fn add(&mut self, bytes: usize, now: Time) {
        if now >= self.period_end {
            self.move_to(now);
        }
        self.current += bytes as u64;
        self.last = now;
    }

    /// Makes the period of `now` the current one.
    #[cold]
    #[inline(never)]
    fn move_to(&mut self, now: Time) {
        if now < self.period_end {
            return;
        }
        let bytes = self.bytes();
        let period = CLIENT_RATE_PERIOD.as_nanos() as u64;
        let start = Time(now.0 - now.0 % period);
        self.previous = if start == self.period_end { self.current } else { 0 };
        (self.current, self.earlier) = (0, bytes - self.previous);
        self.period_end = start + CLIENT_RATE_PERIOD;
    }

    fn merge(&mut self, mut other: Flow, now: Time) {
        self.move_to(now);
        other.move_to(now);
        // In a counter without bytes, `last` is only the time of its creation. It must not be taken
        // for the time of the last record.
        if self.bytes() == 0 || (other.bytes() > 0 && other.last > self.last) {
            self.last = other.last;
        }
        self.current += other.current;
        self.previous += other.previous;
        self.earlier += other.earlier;
    }

    /// All bytes so far.
    pub fn bytes(&self) -> u64 {
        self.current + self.previous + self.earlier
    }

    /// The average rate since the beginning of the previous period.
    pub fn bytes_per_second(mut self, now: Time) -> u64 {
        self.move_to(now);
        let time = 2 * CLIENT_RATE_PERIOD - self.period_end.since(now);
        ((self.current + self.previous) as f64 / time.as_secs_f64()).ceil() as u64
    }

    /// The time since the last bytes, if there were any.
    pub fn idle(&self, now: Time) -> Option<Duration> {
        (self.bytes() > 0).then(|| now.since(self.last))
    }
}

impl Default for Flows {
    fn default() -> Flows {
        Flows {
            newest: Flow::new(NO_TOPIC, Time(0)),
            older: FxHashMap::default(),
            next_search: Time(0),
            lacks_some: false,
        }
    }
}

impl Flows {
    /// The flow of a topic.
    #[inline(always)]
    pub fn get_mut(&mut self, topic: &TopicId) -> Option<&mut Flow> {
        if key(&self.newest.topic) == key(topic) {
            return Some(&mut self.newest);
        }
        self.older.get_mut(&key(topic))
    }

    /// Adds the counter of another topic. `has_room` says whether the shard's limit allows one more
    /// on the heap.
    pub fn insert(&mut self, flow: Flow, has_room: bool, now: Time) {
        let is_full = !has_room || self.older.len() + 1 >= CLIENT_TOPICS_MAX;
        if self.is_empty() {
            self.newest = flow;
        } else if is_full && !self.drop_stale(now) {
            self.lacks_some = true;
        } else {
            let older = std::mem::replace(&mut self.newest, flow);
            self.older.insert(key(&older.topic), older);
        }
    }

    /// Drops the counters that have been idle for `STALE_AFTER`. Returns whether there were any.
    fn drop_stale(&mut self, now: Time) -> bool {
        let before = self.older.len();
        if now >= self.next_search {
            self.next_search = now + SEARCH_PAUSE;
            self.older.retain(|_, flow| now.since(flow.last) < STALE_AFTER);
            self.older.shrink_to_fit();
        }
        self.older.len() < before
    }

    /// Adds the flows of another connection of the same client.
    pub fn merge(&mut self, other: &Flows, now: Time) {
        self.lacks_some |= other.lacks_some;
        for flow in other.iter() {
            match self.get_mut(&flow.topic) {
                Some(own) => own.merge(*flow, now),
                None => self.insert(*flow, true, now),
            }
        }
    }

    /// Whether there is no flow.
    pub fn is_empty(&self) -> bool {
        self.newest.topic == NO_TOPIC
    }

    /// How many of the counters are on the heap. The newest one is stored inline.
    pub fn allocated(&self) -> usize {
        self.older.len()
    }

    /// All flows, in no order.
    pub fn iter(&self) -> impl Iterator<Item = &Flow> {
        (!self.is_empty()).then_some(&self.newest).into_iter().chain(self.older.values())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time(0) + Duration::from_secs(seconds)
    }

    fn flow(number: usize, now: Time) -> Flow {
        Flow::new(TopicId((number as u128 + 1).to_le_bytes()), now)
    }

    #[test]
    fn a_rate_follows_the_last_periods_and_the_sum_has_all_bytes() {
        let mut flow = flow(0, at(0));
        assert_eq!((flow.idle(at(3)), flow.bytes_per_second(at(3))), (None, 0));
        (0..62).for_each(|second| flow.add(100, at(second)));
        assert_eq!((flow.bytes(), flow.bytes_per_second(at(62))), (6200, 100));
        assert_eq!([65, 70, 9999].map(|second| flow.bytes_per_second(at(second))), [40, 0, 0]);
        flow.add(50, at(9995));
        assert_eq!((flow.bytes(), flow.bytes_per_second(at(9995))), (6250, 10));
        assert_eq!(flow.idle(at(9999)), Some(Duration::from_secs(4)));
    }

    #[test]
    fn a_full_list_only_gives_up_flows_that_have_rested() {
        let mut flows = Flows::default();
        (0..CLIENT_TOPICS_MAX).for_each(|number| flows.insert(flow(number, at(0)), true, at(0)));
        assert!(!flows.lacks_some);
        let [busy, late] = [0, CLIENT_TOPICS_MAX].map(|number| flow(number, at(3000)));
        flows.get_mut(&busy.topic).unwrap().add(1, at(3000));
        flows.insert(late, true, at(3000));
        assert!(flows.lacks_some && flows.get_mut(&late.topic).is_none());
        flows.insert(late, true, at(3600));
        assert!(flows.get_mut(&late.topic).is_some() && flows.get_mut(&busy.topic).is_some());
        assert_eq!(flows.iter().count(), 3);
    }
}
