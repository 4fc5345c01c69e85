//! The broker's own reads, such as for queues and moves. Each is a job with one partition, so it
//! shares the caches, the disk reads and the repairs of fetches. It never waits for records, and
//! answers no client.

use std::hash::BuildHasher;
use std::ops::Range;

use rustc_hash::FxBuildHasher;

use crate::metadata::PartitionPlacement;
use crate::queues::QueueId;
use crate::replicated::Caller;
use crate::shard::api::fetch::job::{Job, Purpose};
use crate::shard::api::fetch::{FetchContext, Fetches};
use crate::shard::read::partition::Piece;
use crate::shard::read::progress::{ByteBudget, FetchPartition, ReadProgress, RecordsWanted};
use crate::shard::read::search::Search;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, BatchHeader};
use hutong_protocol::model::ids::{ConnectionId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// The purpose for which the broker reads records, which decides who gets the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFor {
    /// A ShareFetch request, and its client.
    Call(Caller, Worker),
    /// The dead letters of a queue.
    Letters(RaftGroupId, QueueId),
    /// The periodic sampling of a queue, which counts its records and finds their ages for the
    /// metrics.
    Survey,
    /// A partition's move, which reads the next batches to send to the target partition with this
    /// key.
    Move(PartitionKey),
    /// The schema registry's request with this number.
    Schemas(u64),
    /// The comparison with this number, of a repeated batch with the stored one.
    Duplicate(u64),
}

/// A client that takes records from a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Worker {
    pub connection: ConnectionId,
    /// A hash of the share group's name.
    pub group_hash: u64,
}

impl Worker {
    pub(crate) fn new(connection: ConnectionId, share_group: &str) -> Worker {
        Worker { connection, group_hash: FxBuildHasher.hash_one(share_group) }
    }
}

impl ReadFor {
    /// The client that gets the records. `None` if the broker reads them for itself.
    pub(super) fn connection(self) -> Option<ConnectionId> {
        match self {
            ReadFor::Call(_, worker) => Some(worker.connection),
            ReadFor::Letters(..)
            | ReadFor::Survey
            | ReadFor::Move(_)
            | ReadFor::Schemas(_)
            | ReadFor::Duplicate(_) => None,
        }
    }
}

/// The batches that a queue or a move needs.
#[derive(Clone, Debug)]
pub(crate) struct Read {
    pub place: PartitionPlacement,
    pub offsets: Range<i64>,
    /// With this limit on its bytes, the read may stop before the end of `offsets`, once it has at
    /// least one batch.
    pub bytes_max: Option<usize>,
    pub committed_only: bool,
    /// If set, no batches are wanted. The read ends at the first record with this timestamp or a
    /// later one.
    pub since: Option<i64>,
}

/// The result of a read.
#[derive(Debug)]
pub(crate) struct ReadResult {
    /// The offsets for which the read has all batches, except aborted ones if those weren't wanted.
    pub covered: Range<i64>,
    pub pieces: Vec<Piece>,
}

impl ReadResult {
    /// The result for offsets that have no batches.
    pub(crate) fn nothing(covered: Range<i64>) -> ReadResult {
        ReadResult { covered, pieces: Vec::new() }
    }

    pub(super) fn of(mut progress: ReadProgress) -> Result<ReadResult, ErrorCode> {
        let part = progress.parts.pop().expect("it has one");
        let from = part.from().0;
        match part.reader {
            _ if !part.error.is_none() => Err(part.error),
            None => Ok(ReadResult::nothing(from..from)),
            Some(reader) if reader.is_search() => {
                let end = progress.found(0).map_or(reader.end.0, |record| record.offset);
                Ok(ReadResult::nothing(from..end))
            }
            Some(reader) => Ok(ReadResult {
                covered: from..reader.next_offset().0,
                pieces: reader.sieve.map_or(reader.pieces, |sieve| sieve.pieces),
            }),
        }
    }

    /// The batches that were read, in the order of their offsets.
    pub(crate) fn batches(&self) -> impl Iterator<Item = (&[u8], BatchHeader)> {
        self.pieces.iter().map(Piece::bytes).flat_map(|bytes| {
            record_batch::batches(bytes).map(|(place, header)| (&bytes[place], header))
        })
    }
}

impl Fetches {
    /// Begins a read. Returns `None` if it needs the disk, and its result then comes from
    /// [`Fetches::take_found`] or [`Fetches::take_found_for_moves`].
    pub(crate) fn read_for_broker(
        &mut self,
        now: Time,
        reader: ReadFor,
        read: Read,
        context: &mut FetchContext<'_>,
    ) -> Option<Result<ReadResult, ErrorCode>> {
        let Read { place, offsets, bytes_max, committed_only, since } = read;
        let offsets = Offset(offsets.start)..Offset(offsets.end);
        let progress = match since.map(Search::first_from) {
            Some(search) => {
                let part = FetchPartition::of_search(place, &search, offsets);
                ReadProgress::of_searches(vec![part], vec![search])
            }
            None => {
                let asked = RecordsWanted {
                    committed_only,
                    until: Some(offsets.end),
                    ..RecordsWanted::all(place.key, offsets.start)
                };
                let part = FetchPartition::new(0, Some(place.group), ErrorCode::NONE, asked);
                let budget = bytes_max.map(|bytes_max| ByteBudget { bytes_max, bytes_min: 1 });
                ReadProgress::new(vec![part], budget)
            }
        };
        let job = Job::new(Purpose::Broker(reader), progress);
        let id = self.jobs.insert(job);
        let before = self.found.len();
        self.run(id, now, context);
        self.found.drain(before..).next().map(|(_, found)| found)
    }

    /// Takes the results of the queues' reads that had to wait for the disk or the bucket.
    pub(crate) fn take_found(&mut self) -> Vec<(ReadFor, Result<ReadResult, ErrorCode>)> {
        let is_of_queues = |reader: &ReadFor| {
            matches!(reader, ReadFor::Call(..) | ReadFor::Letters(..) | ReadFor::Survey)
        };
        self.found.extract_if(.., |(reader, _)| is_of_queues(reader)).collect()
    }

    /// Takes the results of the schema registry's reads that had to wait, with their request
    /// numbers.
    pub(crate) fn take_found_for_schemas(&mut self) -> Vec<(u64, Result<ReadResult, ErrorCode>)> {
        self.take_found_of(|reader| match reader {
            ReadFor::Schemas(number) => Some(number),
            _ => None,
        })
    }

    /// Takes the results of the reads for repeated batches that had to wait, with the numbers of
    /// their comparisons.
    pub(crate) fn take_found_for_duplicates(
        &mut self,
    ) -> Vec<(u64, Result<ReadResult, ErrorCode>)> {
        self.take_found_of(|reader| match reader {
            ReadFor::Duplicate(number) => Some(number),
            _ => None,
        })
    }

    /// Takes the results of the moves' reads that had to wait, each with the key of the move's
    /// target partition.
    pub(crate) fn take_found_for_moves(
        &mut self,
    ) -> Vec<(PartitionKey, Result<ReadResult, ErrorCode>)> {
        self.take_found_of(|reader| match reader {
            ReadFor::Move(copy) => Some(copy),
            _ => None,
        })
    }

    /// Takes the results of the reads whose purpose `key_of` maps to a key, and leaves the others.
    fn take_found_of<K>(
        &mut self,
        key_of: impl Fn(ReadFor) -> Option<K>,
    ) -> Vec<(K, Result<ReadResult, ErrorCode>)> {
        let mut all = Vec::new();
        for (reader, found) in std::mem::take(&mut self.found) {
            match key_of(reader) {
                Some(key) => all.push((key, found)),
                None => self.found.push((reader, found)),
            }
        }
        all
    }
}
