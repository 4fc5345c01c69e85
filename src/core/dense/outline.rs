//! The runs of records in a segment, noted while its entries pass through memory. This list is the
//! segment's *outline*. With it, a segment can be kept as a dense file without being read.

use std::collections::VecDeque;
use std::ops::Range;

use crate::dense::gather::{mark, mark_with_gaps};
use crate::journal::format::{Entry, RunKind, SEGMENT_HEADER_BYTES};
use hutong_protocol::limits::SMALL_RUN_BYTES;
use hutong_protocol::model::ids::{PartitionKey, SegmentId};
use hutong_protocol::model::position::Offset;

/// A segment's runs are only listed while there is at most one for this many bytes, besides the
/// first `FIRST_RUNS`. A segment of tiny runs is copied rather than kept, so it needs no list.
const BYTES_PER_RUN_MIN: u64 = 1 << 10;
const FIRST_RUNS: u64 = 256;

/// The batches of one partition in one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub key: PartitionKey,
    /// The run's first byte in the segment.
    pub at: u32,
    pub bytes: u32,
    /// A check value for the header fields that the batches' own checksums leave out.
    pub mark: u32,
    pub offsets: Range<Offset>,
    /// The largest timestamp of the run's records. If none has one, the time at which its entry was
    /// appended.
    pub timestamp: i64,
}

impl Run {
    /// The runs of an entry that begins at byte `at` of its segment, each with its batches.
    pub(crate) fn all_of<'a>(entry: &Entry<'a>, at: u64) -> impl Iterator<Item = (Run, &'a [u8])> {
        let entry = *entry;
        entry.runs().filter(|(run, _)| run.kind == RunKind::Records).map(move |(run, data)| {
            let at = at as u32 + data.start as u32;
            let batches = entry.data(data);
            let undated = run.max_timestamp < 0;
            let timestamp = if undated { entry.header.appended_at.0 } else { run.max_timestamp };
            let offsets = run.base_offset..Offset(run.last_offset.0 + 1);
            let mark = if run.has_gaps() { mark_with_gaps(batches) } else { mark(batches) };
            (Run { key: run.partition, at, bytes: run.bytes, mark, offsets, timestamp }, batches)
        })
    }
}

/// The runs of one segment, as far as they are known.
#[derive(Debug)]
pub struct Outline {
    segment: SegmentId,
    /// The segment's runs in the order of the journal, or `None` if there were too many to list.
    pub runs: Option<Vec<Run>>,
    /// The total size of the runs that have at least `SMALL_RUN_BYTES`. It is an estimate if the
    /// runs aren't listed.
    pub large_bytes: u64,
}

/// The lists of runs of a journal's segments. They are only in memory, so a restart begins without
/// any.
#[derive(Debug, Default)]
pub struct Outlines {
    /// The segments whose entries were all seen, oldest first.
    whole: VecDeque<Outline>,
    whole_runs: usize,
    /// The newest segment, if it was seen from its beginning.
    open: Option<Outline>,
    last_crc: u32,
}

impl Outlines {
    /// Notes an entry that was applied, and lies at byte `at` of a segment. All lists together take
    /// at most `memory_bytes`.
    pub fn note(&mut self, entry: &Entry<'_>, segment: SegmentId, at: u64, memory_bytes: usize) {
        if std::mem::replace(&mut self.last_crc, entry.crc) != entry.header.previous_crc {
            self.open = None;
        }
        if at == SEGMENT_HEADER_BYTES {
            self.begin(segment);
        }
        let Some(open) = &mut self.open else { return };
        let count = entry.header.run_count as usize;
        let bytes = entry.used_bytes();
        let fit = (memory_bytes / size_of::<Run>()).saturating_sub(self.whole_runs);
        let runs_max = fit.min((FIRST_RUNS + (at + bytes as u64) / BYTES_PER_RUN_MIN) as usize);
        if open.runs.as_ref().is_some_and(|runs| runs.len() + count > runs_max) {
            open.runs = None;
        }
        let Some(runs) = &mut open.runs else {
            open.large_bytes += if bytes >= count * SMALL_RUN_BYTES { bytes as u64 } else { 0 };
            return;
        };
        for (run, batches) in Run::all_of(entry, at) {
            open.large_bytes += if batches.len() >= SMALL_RUN_BYTES { run.bytes.into() } else { 0 };
            runs.push(run);
        }
    }

    fn begin(&mut self, segment: SegmentId) {
        let next = Outline { segment, runs: Some(Vec::new()), large_bytes: 0 };
        let Some(mut whole) = self.open.replace(next) else { return };
        if let Some(runs) = &mut whole.runs {
            runs.shrink_to_fit();
        }
        self.whole_runs += whole.runs.as_ref().map_or(0, Vec::len);
        self.whole.push_back(whole);
    }

    /// Forgets the segments before this one.
    pub fn trim(&mut self, first: SegmentId) {
        while self.whole.front().is_some_and(|outline| outline.segment < first) {
            self.pop();
        }
    }

    /// The runs of a segment, if all are known.
    pub(crate) fn runs(&self, segment: SegmentId) -> Option<&[Run]> {
        self.whole.iter().find(|outline| outline.segment == segment)?.runs.as_deref()
    }

    /// Removes and returns a segment's list of runs, and forgets those of earlier segments.
    pub fn take(&mut self, segment: SegmentId) -> Option<Outline> {
        self.trim(segment);
        let is_known = self.whole.front().is_some_and(|outline| outline.segment == segment);
        if is_known { self.pop() } else { None }
    }

    fn pop(&mut self) -> Option<Outline> {
        let outline = self.whole.pop_front()?;
        self.whole_runs -= outline.runs.as_ref().map_or(0, Vec::len);
        Some(outline)
    }
}
