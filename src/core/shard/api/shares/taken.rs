//! The records that a ShareFetch request has acquired in one partition, and the batches that carry
//! them.
//!
//! A batch is sent as it is stored if it is small, or if at least half of its records are acquired.
//! Otherwise the client gets a *slice*: a new batch with just those records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use super::calls::Call;
use super::opened::Opener;
use crate::queues::{Env, Live, NextRead};
use crate::shard::api::fetch::Response;
use crate::shard::read::partition::Piece;
use hutong_protocol::kafka::queue_headers::{latest_due, latest_due_in};
use hutong_protocol::kafka::record_batch::{self, BatchHeader};
use hutong_protocol::kafka::share::Acquired;
use hutong_protocol::kafka::slice::OpenBatch;
use hutong_protocol::limits::PRODUCE_DECOMPRESSED_BYTES_MAX;

/// Batches up to this size are never sliced.
const SMALL_BATCH_BYTES: usize = 4096;

/// A batch from which records may be acquired.
#[derive(Debug)]
pub(super) enum Batch<'a> {
    /// A batch as it was read: the buffer that has it, and its range of bytes in that buffer.
    Stored(&'a Piece, Range<usize>, BatchHeader),
    Opened(Rc<OpenBatch>),
}

impl Clone for Batch<'_> {
    fn clone(&self) -> Self {
        match self {
            Batch::Stored(piece, place, header) => Batch::Stored(piece, place.clone(), *header),
            Batch::Opened(batch) => Batch::Opened(batch.clone()),
        }
    }
}

impl<'a> Batch<'a> {
    pub fn all_of(piece: &'a Piece) -> impl Iterator<Item = Batch<'a>> + Clone {
        record_batch::batches(piece.bytes()).map(|(at, header)| Batch::Stored(piece, at, header))
    }

    pub fn header(&self) -> BatchHeader {
        match self {
            Batch::Stored(.., header) => *header,
            Batch::Opened(batch) => batch.header,
        }
    }

    /// The latest due time among the records, or 0. The number of bytes that are decompressed for
    /// this is added to `bytes`.
    pub fn latest_due(&self, bytes: &mut u64) -> i64 {
        match self {
            Batch::Stored(piece, place, header) => {
                let mut left = PRODUCE_DECOMPRESSED_BYTES_MAX;
                let due = latest_due_in(&piece.bytes()[place.clone()], header, &mut left);
                *bytes += PRODUCE_DECOMPRESSED_BYTES_MAX - left;
                due
            }
            Batch::Opened(batch) => latest_due(batch.records()),
        }
    }

    pub fn stored(self) -> Option<(&'a [u8], BatchHeader)> {
        match self {
            Batch::Stored(piece, place, header) => Some((&piece.bytes()[place], header)),
            Batch::Opened(_) => None,
        }
    }
}

/// How a batch is sent.
#[derive(Debug)]
enum Carrier {
    Whole(Piece),
    /// The client gets a smaller batch with some of this one's records. That batch is built once
    /// all acquired records are known.
    Opened(Rc<OpenBatch>),
    Slice(Vec<u8>),
}

/// A batch in a response.
#[derive(Debug)]
struct CarriedBatch {
    carrier: Carrier,
    /// The number of records in the stored batch.
    record_count: i32,
}

/// The records that a share request has acquired in one partition.
#[derive(Debug)]
pub(super) struct Taken {
    pub acquired: Vec<Acquired>,
    /// The batches that carry the records, by their base offsets.
    carriers: BTreeMap<i64, CarriedBatch>,
    /// Whether the request has acquired all records of some batch.
    has_whole: bool,
    /// The size of the batches. It is 0 until [`Taken::seal`] is called.
    bytes: usize,
}

impl Taken {
    pub fn new() -> Taken {
        Taken { acquired: Vec::new(), carriers: BTreeMap::new(), has_whole: false, bytes: 0 }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Finishes the partition's part of the response: puts the acquired records in order, and makes
    /// the slices of batches.
    pub fn seal(&mut self) {
        self.acquired.sort_unstable_by_key(|run| (run.offsets.start, run.deliveries));
        // A record may be listed twice, if its lock ran out while the request waited and the
        // request acquired it again.
        self.acquired.dedup_by(|later, earlier| {
            later.offsets.start = later.offsets.start.max(earlier.offsets.end);
            let joins = later.offsets.start == earlier.offsets.end
                && later.deliveries == earlier.deliveries;
            if joins {
                earlier.offsets.end = earlier.offsets.end.max(later.offsets.end);
            }
            joins || later.offsets.is_empty()
        });
        for (base, CarriedBatch { carrier, .. }) in &mut self.carriers {
            if let Carrier::Opened(batch) = carrier {
                let own =
                    &self.acquired[self.acquired.partition_point(|run| run.offsets.end <= *base)..];
                let own =
                    own.iter().take_while(|run| run.offsets.start <= batch.header.last_offset());
                let mut slice = Vec::new();
                batch.slice(own.map(|run| run.offsets.clone()), &mut slice);
                *carrier = Carrier::Slice(slice);
            }
            self.bytes += match carrier {
                Carrier::Whole(piece) => piece.end - piece.start,
                Carrier::Slice(slice) => slice.len(),
                Carrier::Opened(_) => 0,
            };
        }
    }

    /// Adds the batches to a response. [`Taken::seal`] must have been called.
    pub fn write(&self, response: &mut Response) {
        for CarriedBatch { carrier, .. } in self.carriers.values() {
            match carrier {
                Carrier::Whole(piece) => response.piece(piece),
                Carrier::Slice(slice) => response.bytes(slice),
                Carrier::Opened(_) => {}
            }
        }
    }
}

/// The state for acquiring the records of one read for a ShareFetch request.
pub(super) struct Delivery<'a, 'b> {
    pub live: &'a mut Live,
    pub env: &'a Env<'a>,
    pub step: NextRead,
    pub call: &'a mut Call,
    /// The index of the partition in the request's `parts`.
    pub at: usize,
    pub opener: &'a mut Opener<'b>,
}

impl Delivery<'_, '_> {
    /// Acquires the available records in these batches. Those of the `covered` offsets that have no
    /// record are marked as finished. Returns whether the request may find more at this queue.
    pub fn run<'c>(
        mut self,
        covered: Range<i64>,
        batches: impl Iterator<Item = Batch<'c>>,
    ) -> bool {
        let mut reached = covered.start;
        let wanted = self.step.records;
        for batch in batches.filter(|batch| !batch.header().is_control()) {
            let header = batch.header();
            self.live.skip(&self.step, reached..header.base_offset);
            reached = reached.max(header.base_offset);
            if !self.take(batch, reached..header.last_offset() + 1) {
                // If retries have used up their share of the fetch, new records may still follow.
                return self.step.records == 0 && wanted > 0;
            }
            reached = header.last_offset() + 1;
        }
        self.live.skip(&self.step, reached..covered.end);
        true
    }

    /// Acquires the available records among these `offsets` of a batch. Returns whether it has
    /// acquired all of them.
    fn take(&mut self, batch: Batch<'_>, offsets: Range<i64>) -> bool {
        let header = batch.header();
        let available = self.live.available(&self.step, offsets.clone());
        if available == 0 {
            return true;
        }
        let call = &*self.call;
        let taken = &self.call.parts[self.at].taken;
        let fitting = match &batch {
            Batch::Opened(open) => call.bytes_left / open.record_bytes(),
            Batch::Stored(..) if header.batch_bytes <= call.bytes_left => usize::MAX,
            // The first batch of a response may exceed the request's limit on bytes.
            Batch::Stored(..) if !call.has_records => usize::MAX,
            Batch::Stored(..) => 0,
        };
        let room = self.step.records.min(fitting.max(usize::from(!call.has_records)));
        // The response may already have this batch from before or after a compaction, with other
        // records. It can't carry both.
        let has_other = taken.carriers.get(&header.base_offset);
        let has_other =
            has_other.is_some_and(|carried| carried.record_count != header.record_count);
        if room == 0 || has_other || (available > room && taken.has_whole) {
            return false;
        }
        let open = match batch.clone() {
            Batch::Opened(open) => Some(open),
            stored if header.has_gaps() => {
                stored.stored().and_then(|(bytes, _)| self.opener.open(bytes, &header))
            }
            Batch::Stored(..) => None,
        };
        let gaps = if header.has_gaps() { open } else { None };
        let (count, is_all) = self.acquire(gaps, offsets, room);
        if count > 0 {
            self.carry(batch, count);
        }
        is_all
    }

    /// Acquires up to `room` records. `gaps` is the decoded batch, if its offsets have gaps and it
    /// could be decoded. Returns how many records were acquired, and whether none is left.
    fn acquire(
        &mut self,
        gaps: Option<Rc<OpenBatch>>,
        offsets: Range<i64>,
        room: usize,
    ) -> (usize, bool) {
        let call = &mut *self.call;
        let want = call.want.as_mut().expect("the step was made for it");
        let acquired = &mut call.parts[self.at].taken.acquired;
        let mut step = NextRead { records: room, ..self.step.clone() };
        let mut reached = offsets.start;
        let mut take = |run: Range<i64>| {
            self.live.skip(&step, std::mem::replace(&mut reached, run.end)..run.start);
            self.live.acquire(self.env, call.owner, want, &mut step, run, acquired)
        };
        let is_all = match gaps {
            // A batch that Kafka has compacted may have no records at its last offsets. The empty
            // range at the end makes the queue skip those.
            Some(open) => {
                open.runs_from(offsets.start).all(&mut take) && take(offsets.end..offsets.end)
            }
            None => take(offsets),
        };
        let count = room - step.records;
        self.step.records -= count;
        call.records_left = if want.is_alone { want.records } else { call.records_left - count };
        call.has_records |= count > 0;
        (count, is_all)
    }

    /// Chooses whether a batch is sent whole or as a slice, after `count` of its records were
    /// acquired.
    fn carry(&mut self, batch: Batch<'_>, count: usize) {
        let header = batch.header();
        let taken = &mut self.call.parts[self.at].taken;
        taken.has_whole |= count == header.record_count as usize;
        if matches!(
            taken.carriers.get(&header.base_offset),
            Some(CarriedBatch { carrier: Carrier::Whole(_), .. })
        ) {
            return;
        }
        let carrier = match batch {
            Batch::Opened(open) => Carrier::Opened(open),
            Batch::Stored(piece, place, _) => {
                let is_few =
                    place.len() > SMALL_BATCH_BYTES && 2 * count < header.record_count as usize;
                let open = if is_few {
                    self.opener.open(&piece.bytes()[place.clone()], &header)
                } else {
                    None
                };
                // A slice isn't compressed, so it may be larger than the whole batch.
                match open.filter(|open| count * open.record_bytes() < place.len()) {
                    Some(open) => Carrier::Opened(open),
                    None => {
                        let start = piece.start + place.start;
                        let end = piece.start + place.end;
                        Carrier::Whole(Piece { buffer: piece.buffer.clone(), start, end })
                    }
                }
            }
        };
        self.call.bytes_left = self.call.bytes_left.saturating_sub(match &carrier {
            Carrier::Opened(open) => count * open.record_bytes(),
            _ => header.batch_bytes,
        });
        taken.carriers.insert(
            header.base_offset,
            CarriedBatch { carrier, record_count: header.record_count },
        );
    }
}
