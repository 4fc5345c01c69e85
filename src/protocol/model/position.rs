//! Four kinds of positions, as separate types that don't convert into each other.

use std::fmt;

use super::ids::display_as_number;

/// A byte address in a journal, the same on every replica.
///
/// Segments are laid end to end: segment `s` begins at `s * segment_bytes`, its header included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub u64);

/// The number of a record in its partition, from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(pub i64);

/// Raft's index of an entry, counted from 1. 0 means that there is no entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogIndex(pub u64);

/// Raft's term. Kafka clients see it as the leader epoch, after a number that each partition has
/// (its *epoch base*) is added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// The last entry of a log. The next entry follows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    pub index: LogIndex,
    pub term: Term,
    pub crc: u32,
    /// The first position after it.
    pub end: Position,
}

display_as_number!(Position, Offset, LogIndex, Term);
