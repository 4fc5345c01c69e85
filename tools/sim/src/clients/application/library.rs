//! The rules in which the idempotent producers of four client libraries differ.

use hutong_protocol::limits::PRODUCER_BATCHES_REMEMBERED;

/// A client library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    Librdkafka,
    Java,
    /// franz-go before 1.22.2.
    FranzGo,
    Kafkajs,
}

/// How a library gives up batches whose time is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surrender {
    /// It goes on in a new epoch.
    RaisesEpoch,
    /// It only gives up batches that were never in doubt. The next batches get their numbers.
    ReusesUnwrittenNumbers,
    /// It takes any error for "not written". The next batches get the same numbers.
    ReusesNumbers,
}

impl Library {
    /// How many batches of a partition it has in flight. `is_recovering` says that the partition
    /// has had no success yet, or none since its last error.
    pub fn in_flight_max(self, is_recovering: bool) -> usize {
        match self {
            Library::Kafkajs => 1,
            Library::FranzGo if is_recovering => 1,
            _ => PRODUCER_BATCHES_REMEMBERED,
        }
    }

    /// Whether a success also counts for all earlier batches of the partition.
    pub fn infers_delivery(self) -> bool {
        self == Library::Librdkafka
    }

    /// Whether it ignores a success while an earlier batch is open, and sends both batches again.
    pub fn finishes_in_order(self) -> bool {
        self == Library::FranzGo
    }

    /// Whether it sends to a new leader while earlier batches are in flight to the old one.
    pub fn sends_to_two_leaders(self) -> bool {
        self == Library::Java
    }

    /// Whether it ignores metadata with an older leader epoch than it has seen.
    pub fn knows_leader_epochs(self) -> bool {
        self != Library::Kafkajs
    }

    /// Whether it repeats a batch only when no other batch of the partition is in flight.
    pub fn retries_one_by_one(self) -> bool {
        self == Library::Java
    }

    /// Whether a request has the batches of several partitions.
    pub fn joins_partitions(self) -> bool {
        self != Library::Librdkafka
    }

    /// Whether an error for one partition makes it repeat the whole request.
    pub fn fails_whole_requests(self) -> bool {
        self == Library::Kafkajs
    }

    /// Whether a repeated batch gets new timestamps.
    pub fn dates_retries_anew(self) -> bool {
        self == Library::Kafkajs
    }

    /// The versions of Produce that it may speak. Version 13 names a topic by its id.
    pub fn versions(self) -> &'static [i16] {
        match self {
            Library::Librdkafka => &[7, 10],
            Library::Java | Library::FranzGo => &[9, 11, 12, 13],
            Library::Kafkajs => &[7],
        }
    }

    /// How it gives up batches.
    pub fn surrender(self) -> Surrender {
        match self {
            Library::Librdkafka | Library::Java => Surrender::RaisesEpoch,
            Library::FranzGo => Surrender::ReusesUnwrittenNumbers,
            Library::Kafkajs => Surrender::ReusesNumbers,
        }
    }
}
