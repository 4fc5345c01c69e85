//! When the next checkpoint of a group is taken and written.

use bytes::Bytes;

use hutong_protocol::limits::CHECKPOINT_JOURNAL_BYTES;
use hutong_protocol::model::position::{Chain, Position};

/// If a checkpoint couldn't be written, the next one is taken after the usual distance divided by
/// this number.
const PUT_OFF_PART: u64 = 8;

/// A checkpoint that is being encoded.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub applied: Chain,
    /// The bytes of the checkpoint so far. This is empty until all partitions are encoded.
    pub out: Vec<u8>,
    /// The index in `out` at which the bytes of the checkpoint's unfinished section begin.
    pub section_at: usize,
    pub next_slot: usize,
    /// The encoded bytes that go between the partitions and the first consumer group.
    pub middle: Vec<u8>,
    /// The index in `middle` at which the bytes of the consumer groups' section begin.
    pub(super) consumer_groups_at: usize,
    /// The encoded sections of the checkpoint that follow the consumer groups.
    pub tail: Vec<u8>,
}

/// A checkpoint that is encoded, and waits to be written.
#[derive(Clone, Debug)]
pub struct TakenCheckpoint {
    /// The last entry that the checkpoint covers. It must be on disk first.
    pub until: Chain,
    pub bytes: Bytes,
}

/// The state of a group's checkpoints.
#[derive(Clone, Debug, Default)]
pub struct CheckpointState {
    /// Up to where the last checkpoint covers the journal.
    pub position: Position,
    /// The next checkpoint is due when the journal has been applied up to here.
    due: Position,
    /// A checkpoint that covers this journal position is needed soon, however little the journal
    /// has grown.
    hurried: Position,
    /// How many bytes of the journal lie between two checkpoints.
    distance: u64,
    /// A checkpoint that isn't written yet.
    pub(super) taken: Option<TakenCheckpoint>,
    /// A checkpoint that was taken, and is still being encoded in time slices.
    pub(super) draft: Option<Box<Draft>>,
    writing: bool,
    failed: bool,
}

impl CheckpointState {
    /// The state after a checkpoint that covers everything before `position`.
    pub fn new(position: Position) -> CheckpointState {
        CheckpointState { position, ..CheckpointState::default() }.every(CHECKPOINT_JOURNAL_BYTES)
    }

    /// Sets how many bytes of the journal lie between two checkpoints.
    pub fn every(self, distance: u64) -> CheckpointState {
        CheckpointState { due: Position(self.position.0 + distance), distance, ..self }
    }

    /// Whether a checkpoint must be taken now.
    pub fn is_due(&self, applied: Position) -> bool {
        !self.is_writing() && applied >= self.due
    }

    /// Keeps an encoded checkpoint until it can be written. `until` is the last entry that it
    /// covers.
    pub fn take(&mut self, until: Chain, bytes: Bytes) {
        self.taken = Some(TakenCheckpoint { until, bytes });
    }

    /// The checkpoint to write now. `None` if there is none, or if an entry that it covers isn't on
    /// disk yet.
    pub fn poll(&mut self, flushed: Position) -> Option<TakenCheckpoint> {
        let polled = self.taken.take_if(|taken| taken.until.end <= flushed);
        self.writing |= polled.is_some();
        polled
    }

    /// Whether a checkpoint is being encoded.
    pub fn has_time_slices(&self) -> bool {
        self.draft.is_some()
    }

    /// Makes a checkpoint due as soon as this position has been applied, however little the journal
    /// has grown.
    pub fn hurry(&mut self, position: Position) {
        self.due = position;
        self.hurried = position;
    }

    /// Notes that a checkpoint is being written.
    pub fn begin(&mut self) {
        self.writing = true;
    }

    /// Whether a checkpoint is being written or will be.
    pub(crate) fn is_writing(&self) -> bool {
        self.writing || self.taken.is_some() || self.has_time_slices()
    }

    /// Whether the last checkpoint couldn't be written. A shutdown doesn't wait for another one
    /// then. Without it, the next start only has to read more of the journal.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Notes that a checkpoint has been written, or that it couldn't be.
    pub fn done(&mut self, position: Position, written: bool) {
        self.writing = false;
        self.failed = !written;
        if written {
            self.position = position;
            // If another checkpoint was requested during the write, the written one may not cover
            // the requested position.
            self.due = match self.hurried > position {
                true => self.hurried,
                false => Position(position.0 + self.distance),
            };
        } else {
            self.due = Position(position.0 + self.distance / PUT_OFF_PART);
        }
    }
}
