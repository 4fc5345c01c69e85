//! The partitions of a fetch whose records are no longer in the journal cache, and must be read
//! from the journal.
//!
//! Many partitions share a journal, so a chunk of it has records for most of them. If sixteen
//! partitions were read one after another, each chunk would be read sixteen times. Here, the
//! partition that is furthest behind always gets its next chunk first. So all of them reach each
//! chunk together, and it is read once.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// A partition of a fetch, and where in its group's journal it continues. The one that is
/// furthest behind sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LaggingPart {
    group: RaftGroupId,
    position: Position,
    /// The partition's index among those of its fetch.
    part: usize,
}

/// The partitions of a fetch whose next records are older than the journal cache. They are read
/// from the journal's files, one chunk (a range of entries) at a time.
#[derive(Debug, Default)]
pub struct Behind {
    /// Partitions whose next chunk of the journal may be in memory.
    moving: BinaryHeap<Reverse<LaggingPart>>,
    /// Partitions whose next chunk of the journal must first be read from the disk.
    waiting: Vec<LaggingPart>,
    /// The chunk that is being read.
    reading: Option<(RaftGroupId, Position)>,
    chunks_read: u32,
    /// Whether one of the partitions has reached its size limit, although it has more records.
    is_full: bool,
}

impl Behind {
    /// Whether no partition of the fetch needs journal entries that are older than those in the
    /// cache.
    pub fn is_empty(&self) -> bool {
        self.moving.is_empty() && self.waiting.is_empty()
    }

    /// Adds the fetch's partition with the index `part`, which needs the chunk of the journal at
    /// `position`. `in_memory` says whether that chunk may be in memory.
    pub fn put(&mut self, part: usize, group: RaftGroupId, position: Position, in_memory: bool) {
        let lagging = LaggingPart { group, position, part };
        match in_memory {
            true => self.moving.push(Reverse(lagging)),
            false => self.waiting.push(lagging),
        }
    }

    /// Takes the index of the partition that is furthest behind, out of those that needn't wait for
    /// the disk.
    pub(crate) fn furthest(&mut self) -> Option<usize> {
        self.moving.pop().map(|Reverse(lagging)| lagging.part)
    }

    /// Notes that a partition needs no more chunks of the journal. If it has reached its size limit
    /// (`is_full`), the other partitions stop as well and continue with the next request. That
    /// keeps them at the same position, so they go on sharing their disk reads.
    pub fn done(&mut self, is_full: bool) {
        self.is_full |= is_full;
    }

    /// Whether a fetch that has some records should be answered now, and not wait for another
    /// chunk.
    pub(crate) fn is_enough(&self, chunks_max: u32) -> bool {
        self.is_full || self.chunks_read >= chunks_max
    }

    /// Chooses the chunk of the journal to read next. `None` if no partition waits for one.
    pub fn next_read(&mut self) -> Option<(RaftGroupId, Position)> {
        // The first read is for the partition that the request names first. Clients put those
        // partitions first from which they got nothing last time. Such a partition must not wait
        // until the others have caught up with it.
        let next = match self.chunks_read {
            0 => self.waiting.iter().min_by_key(|lagging| lagging.part),
            _ => self.waiting.iter().min(),
        };
        self.reading = next.map(|lagging| (lagging.group, lagging.position));
        self.chunks_read += u32::from(self.reading.is_some());
        self.reading
    }

    /// The Raft group and the position of the chunk that is being read from the disk, if any.
    pub fn reading(&self) -> Option<(RaftGroupId, Position)> {
        self.reading
    }

    /// Notes that the disk read is done, so all waiting partitions look for their chunks again.
    pub fn go_on(&mut self) {
        self.reading = None;
        self.moving.extend(self.waiting.drain(..).map(Reverse));
    }

    /// The indexes of the partitions that needed the chunk whose read has failed.
    pub fn failed(&self) -> Vec<usize> {
        let needed =
            |lagging: &&LaggingPart| Some((lagging.group, lagging.position)) == self.reading;
        self.waiting.iter().filter(needed).map(|lagging| lagging.part).collect()
    }

    /// Removes and returns all partitions that wait for the disk. They get no further records in
    /// this response.
    pub fn give_up(&mut self) -> Vec<usize> {
        self.waiting.drain(..).map(|lagging| lagging.part).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::limits::FETCH_CHUNKS_MAX;

    const GROUP: RaftGroupId = RaftGroupId(0);

    #[test]
    fn the_furthest_behind_goes_first_and_the_first_read_is_for_the_first_asked() {
        let mut behind = Behind::default();
        for (part, position) in [(0, 300), (1, 100), (2, 200)] {
            behind.put(part, GROUP, Position(position), true);
        }
        let order: Vec<usize> = std::iter::from_fn(|| behind.furthest()).collect();
        assert_eq!(order, [1, 2, 0]);
        for (part, position) in [(0, 300), (1, 100), (2, 200)] {
            behind.put(part, GROUP, Position(position), false);
        }
        assert_eq!(behind.next_read(), Some((GROUP, Position(300))));
        assert_eq!(behind.failed(), [0]);
        behind.go_on();
        assert_eq!(behind.furthest(), Some(1));
        behind.put(1, GROUP, Position(100), false);
        assert_eq!(behind.next_read(), Some((GROUP, Position(100))));
    }

    #[test]
    fn a_fetch_ends_when_a_part_is_full_or_enough_was_read() {
        let mut behind = Behind::default();
        assert_eq!(behind.next_read(), None);
        for _ in 0..FETCH_CHUNKS_MAX {
            assert!(!behind.is_enough(FETCH_CHUNKS_MAX));
            behind.put(0, GROUP, Position(1), false);
            assert!(behind.next_read().is_some());
            assert_eq!(behind.give_up(), [0]);
        }
        assert!(behind.is_enough(FETCH_CHUNKS_MAX));
        let mut behind = Behind::default();
        behind.done(false);
        assert!(!behind.is_enough(FETCH_CHUNKS_MAX));
        behind.done(true);
        assert!(behind.is_enough(FETCH_CHUNKS_MAX));
    }
}
