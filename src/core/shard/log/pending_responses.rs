//! Produce requests that wait for a position or a deadline.
//!
//! There is one ring buffer for each acknowledgement level. Positions only increase within a ring,
//! so only its front must be checked to *release* requests. Each request also has its own deadline,
//! which may pass while no position moves. A ring is divided into blocks of requests, and stores
//! the earliest deadline of each. So the search for *expired* requests only touches blocks that
//! have some.

use std::collections::VecDeque;

use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// The number of requests in a block of a ring. The ring stores one earliest deadline for each
/// block.
const BLOCK: u64 = 256;

/// The positions in a group's journal that responses wait for. There is one for each
/// acknowledgement level that has a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalPositions {
    /// The end of the journal cache.
    pub append: Position,
    /// How much is on the leader's disk.
    pub flush: Position,
    /// How much a majority has in memory.
    pub received: Position,
    /// How much a majority has on disk.
    pub commit: Position,
}

impl JournalPositions {
    /// The position up to which an acknowledgement level is reached.
    pub fn of(&self, ack_level: AckLevel) -> Position {
        match ack_level {
            AckLevel::OneWay | AckLevel::Received => self.append,
            AckLevel::Flushed => self.flush,
            AckLevel::Replicated => self.received,
            AckLevel::Durable => self.commit,
        }
    }
}

/// The waiting requests of all acknowledgement levels. `T` is the data that the response needs.
#[derive(Debug)]
pub struct PendingResponses<T> {
    /// One ring buffer of waiting responses for each acknowledgement level, made when it is first
    /// needed. So an empty struct costs no allocation, and each turn can swap one in while it
    /// answers requests.
    rings: Vec<Ring<T>>,
}

#[derive(Debug)]
struct Ring<T> {
    waiting: VecDeque<PendingResponse<T>>,
    /// The number of the first request in the ring, counted since the ring was created.
    first: u64,
    /// For each block in the ring, a time that isn't later than its earliest deadline.
    deadlines: VecDeque<Time>,
    /// How many requests are still waiting.
    live: usize,
}

#[derive(Debug)]
struct PendingResponse<T> {
    end: Position,
    deadline: Time,
    /// `None` once the request has expired.
    response: Option<T>,
}

impl<T> Default for PendingResponses<T> {
    fn default() -> Self {
        PendingResponses { rings: Vec::new() }
    }
}

impl<T> PendingResponses<T> {
    /// Queues `response` until the position of its acknowledgement level has reached `end`, which
    /// is the end of its entry.
    ///
    /// # Panics
    /// If the level has no response, or `end` is less than that of an earlier request.
    pub fn push(&mut self, ack_level: AckLevel, end: Position, deadline: Time, response: T) {
        let ring = ring_of(ack_level);
        if ring >= self.rings.len() {
            self.rings.resize_with(ring + 1, Ring::new);
        }
        self.rings[ring].push(end, deadline, response);
    }

    /// Returns all responses that `progress` allows, level by level and in the order of their
    /// positions.
    pub fn release(&mut self, progress: &JournalPositions, mut released: impl FnMut(T)) {
        for (ring, ack_level) in self.rings.iter_mut().zip(AckLevel::WITH_RESPONSE) {
            ring.release(progress.of(ack_level), &mut released);
        }
    }

    /// Returns all responses whose deadlines have passed.
    pub fn expire(&mut self, now: Time, mut expired: impl FnMut(T)) {
        for ring in &mut self.rings {
            ring.expire(now, &mut expired);
        }
    }

    /// Returns all responses, for example when this node is no longer the leader.
    pub fn fail_all(&mut self, mut failed: impl FnMut(T)) {
        for ring in &mut self.rings {
            ring.release(Position(u64::MAX), &mut failed);
        }
    }

    /// When `expire` must be called next. It may be a little early, but never late.
    pub fn next_deadline(&self) -> Option<Time> {
        self.rings.iter().filter_map(Ring::next_deadline).min()
    }

    /// How many requests wait for a level.
    pub fn waiting(&self, ack_level: AckLevel) -> usize {
        self.rings.get(ring_of(ack_level)).map_or(0, |ring| ring.live)
    }

    /// How many requests wait.
    pub fn len(&self) -> usize {
        self.rings.iter().map(|ring| ring.live).sum()
    }

    /// Whether no request waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

fn ring_of(ack_level: AckLevel) -> usize {
    AckLevel::WITH_RESPONSE
        .iter()
        .position(|level| *level == ack_level)
        .expect("a level with a response")
}

impl<T> Ring<T> {
    fn new() -> Ring<T> {
        Ring { waiting: VecDeque::new(), first: 0, deadlines: VecDeque::new(), live: 0 }
    }

    fn push(&mut self, end: Position, deadline: Time, response: T) {
        if let Some(last) = self.waiting.back() {
            assert!(last.end <= end, "positions grow within a level");
        }
        let block =
            ((self.first + self.waiting.len() as u64) / BLOCK - self.first / BLOCK) as usize;
        match self.deadlines.get_mut(block) {
            Some(earliest) => *earliest = deadline.min(*earliest),
            None => self.deadlines.push_back(deadline),
        }
        self.waiting.push_back(PendingResponse { end, deadline, response: Some(response) });
        self.live += 1;
    }

    fn release(&mut self, reached: Position, released: &mut impl FnMut(T)) {
        while self.waiting.front().is_some_and(|front| front.end <= reached) {
            let front = self.waiting.pop_front().expect("it was just seen");
            self.first += 1;
            if self.first.is_multiple_of(BLOCK) {
                self.deadlines.pop_front();
            }
            if let Some(response) = front.response {
                self.live -= 1;
                released(response);
            }
        }
        if self.waiting.is_empty() {
            self.deadlines.clear();
        }
    }

    fn expire(&mut self, now: Time, expired: &mut impl FnMut(T)) {
        for block in 0..self.deadlines.len() {
            if self.deadlines[block] > now {
                continue;
            }
            let block_start = (self.first / BLOCK + block as u64) * BLOCK;
            let from = block_start.saturating_sub(self.first) as usize;
            let to = (block_start + BLOCK - self.first).min(self.waiting.len() as u64) as usize;
            let mut earliest = Time::NEVER;
            for waiting in self.waiting.range_mut(from..to) {
                if waiting.response.is_none() {
                    continue;
                }
                if waiting.deadline > now {
                    earliest = earliest.min(waiting.deadline);
                } else if let Some(response) = waiting.response.take() {
                    self.live -= 1;
                    expired(response);
                }
            }
            self.deadlines[block] = earliest;
        }
    }

    fn next_deadline(&self) -> Option<Time> {
        self.deadlines.iter().copied().min().filter(|deadline| *deadline < Time::NEVER)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A simple model that keeps the requests in a list.
    #[derive(Default)]
    struct ListModel(Vec<(AckLevel, Position, Time, u32)>);

    impl ListModel {
        fn take(
            &mut self,
            mut pick: impl FnMut(&(AckLevel, Position, Time, u32)) -> bool,
        ) -> Vec<u32> {
            let mut taken: Vec<u32> =
                self.0.iter().filter(|waiting| pick(waiting)).map(|waiting| waiting.3).collect();
            self.0.retain(|waiting| !pick(waiting));
            taken.sort_unstable();
            taken
        }
    }

    #[derive(Clone, Debug)]
    enum RingAction {
        Push { level: usize, grow: u64, timeout: u64, count: u16 },
        Release { append: u64, flush: u64, received: u64, commit: u64 },
        Wait { by: u64 },
    }

    fn step() -> impl Strategy<Value = RingAction> {
        prop_oneof![
            (0usize..4, 0u64..3, 0u64..50, 1u16..600).prop_map(|(level, grow, timeout, count)| {
                RingAction::Push { level, grow, timeout, count }
            }),
            (0u64..9, 0u64..9, 0u64..9, 0u64..9).prop_map(|(append, flush, received, commit)| {
                RingAction::Release { append, flush, received, commit }
            }),
            (0u64..30).prop_map(|by| RingAction::Wait { by }),
        ]
    }

    proptest! {
        #[test]
        fn releases_and_expires_what_a_plain_list_does(
            steps in prop::collection::vec(step(), 1..60),
        ) {
            let mut pending = PendingResponses::default();
            let mut model = ListModel::default();
            let mut end = Position(0);
            let mut now = Time(0);
            let mut number = 0;
            let mut progress = JournalPositions::default();
            for step in steps {
                let mut got = Vec::new();
                let expected = match step {
                    RingAction::Push { level, grow, timeout, count } => {
                        for n in 0..u64::from(count) {
                            end.0 += grow;
                            let deadline = Time(now.0 + 1 + (timeout * (n % 7)) % 50);
                            let ack_level = AckLevel::WITH_RESPONSE[level];
                            pending.push(ack_level, end, deadline, number);
                            model.0.push((ack_level, end, deadline, number));
                            number += 1;
                        }
                        Vec::new()
                    }
                    RingAction::Release { append, flush, received, commit } => {
                        progress.append.0 += append * 100;
                        progress.flush.0 += flush * 100;
                        progress.received.0 += received * 100;
                        progress.commit.0 += commit * 100;
                        pending.release(&progress, |response| got.push(response));
                        model.take(|(ack_level, end, _, _)| *end <= progress.of(*ack_level))
                    }
                    RingAction::Wait { by } => {
                        now.0 += by;
                        pending.expire(now, |response| got.push(response));
                        model.take(|(_, _, deadline, _)| *deadline <= now)
                    }
                };
                got.sort_unstable();
                prop_assert_eq!(got, expected);
                prop_assert_eq!(pending.len(), model.0.len());
                let earliest = model.0.iter().map(|waiting| waiting.2).min();
                if let Some(earliest) = earliest {
                    prop_assert!(pending.next_deadline().unwrap() <= earliest, "never late");
                }
            }
        }
    }

    #[test]
    fn a_deadline_fires_though_nothing_moves() {
        let mut pending = PendingResponses::default();
        pending.push(AckLevel::Durable, Position(10), Time(30), "slow disk");
        assert_eq!(pending.next_deadline(), Some(Time(30)));
        let mut expired = Vec::new();
        pending.expire(Time(29), |response| expired.push(response));
        assert!(expired.is_empty());
        pending.expire(Time(30), |response| expired.push(response));
        assert_eq!(expired, ["slow disk"]);
        pending.release(
            &JournalPositions { commit: Position(10), ..JournalPositions::default() },
            |_| panic!("what has expired is not released"),
        );
    }
}
