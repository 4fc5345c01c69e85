//! Decides which entries a group may still write on a full disk, and which must wait for room.
//!
//! A journal allocates its disk space before it writes there. So a disk is full when it has no room
//! for the next segment, or for the next part of one. From then on, the end of the journal's space
//! is a *reserve*. It is kept for entries that free space, and for entries that the group can't do
//! without:
//!
//! | appended entry | what it must leave of the reserve |
//! |---|---|
//! | records, decisions about consumer groups, new topics | all, or a third after a large batch |
//! | new packs, whose records may then leave the disk | a quarter |
//! | deleted topics, moved log starts, settings, members | an eighth |
//! | the first entry of a new leader | nothing |
//!
//! If even the reserve is used up, the journal asks for only a small part of another segment, which
//! the disk may still have space for.
//!
//! A follower can't refuse the entries that its leader sends. So it reports a full disk while its
//! journal still has much room (`leadership`). A leader accepts no more records once no majority
//! would have room for them. That way, the next leader can still append entries, and so can all its
//! followers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::journal::Blocked;
use crate::journal::sizes::JournalSizes;
use crate::metadata::Command;
use crate::partition::Partition;
use crate::shard::boundary::input::IoFailure;
use crate::shard::log::Log;
use crate::shard::log::entry::ControlItem;
use hutong_protocol::limits::SEGMENT_BYTES_MIN;
use hutong_protocol::model::ids::{PartitionKey, SegmentId};
use hutong_protocol::model::position::{LogIndex, Offset, Position};
use hutong_protocol::model::time::Time;

/// How long to wait before disk space is requested again.
const SPACE_RETRY: Duration = Duration::from_secs(1);
/// The most bytes at the end of a journal's space that are reserved for entries which free space.
/// The reserve is a quarter of a segment if that is less.
const RESERVE_BYTES_MAX: u64 = SEGMENT_BYTES_MIN / 4;
/// A member that can't get another segment reports a full disk when this much space is left in its
/// segments, or half a segment if that is more. The entries that its leader sends before it gets
/// that report must still fit.
const NOTICE_BYTES_MIN: u64 = SEGMENT_BYTES_MIN;
/// The shortest time between two checkpoints that are taken to free space.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(10);

/// The state of the disk space for a group's journal.
#[derive(Debug, Default)]
pub struct DiskSpace {
    /// When to request another segment again. It is set while there is no space for one.
    retry: Option<Time>,
    /// Whether only a part of a segment is requested if the disk still has no space for a whole
    /// one.
    wants_part: bool,
    /// Whether this node is the leader and so many members have full disks that no majority has
    /// room for records.
    pub lacks_majority: bool,
    /// The earliest time for the next checkpoint that is taken to free space.
    next_checkpoint: Time,
    /// Whether partitions were deleted, so that a checkpoint may free the segments with their
    /// records.
    pub has_lost_partitions: bool,
    /// The index of the last entry that has deleted records on this node. A member of the group
    /// that hasn't applied that entry may still keep those records.
    pub freed: LogIndex,
    /// When the disk last had no space for a file of the snapshot that is arriving.
    pub refused: Option<Time>,
    /// Since when the journal has hardly been written.
    pub(crate) quiet: Option<Quiet>,
    /// Whether the journal is idle, and releases the disk space that it has allocated ahead.
    pub is_idle: bool,
}

/// The start of a period in which hardly anything was written to a journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quiet {
    pub since: Time,
    /// The journal's count of written bytes at that time.
    pub written: u64,
}

impl DiskSpace {
    /// Notes that the group continues from a checkpoint of this entry. Any entry up to that one may
    /// have freed disk space.
    pub(super) fn go_on_from(&mut self, applied: LogIndex) {
        self.freed = applied;
        self.refused = None;
    }

    /// Notes that the entry with this index may free disk space, if its command deletes a topic or
    /// changes settings.
    pub(super) fn note_command(&mut self, command: &Command, entry: LogIndex) {
        use Command::{AlterBrokerConfig, AlterTopicConfig, DeleteTopic, NoteOptions};
        if matches!(
            command,
            DeleteTopic { .. }
                | AlterTopicConfig { .. }
                | AlterBrokerConfig { .. }
                | NoteOptions { .. }
        ) {
            self.freed = self.freed.max(entry);
        }
    }
}

impl Log {
    /// Removes a partition whose topic was deleted, if the group has it, and frees its space.
    pub(crate) fn delete_partition(&mut self, key: PartitionKey) {
        if self.partitions.slot(key).is_some() {
            self.partitions.remove(key);
            self.comeback_ends.remove(&key);
            // A topic is deleted by an entry in the catalog's journal, so the freed space has no
            // index in this group's journal. The index of the group's next entry stands in.
            self.space.freed = LogIndex(self.applied().index.0 + 1);
            self.space.has_lost_partitions = true;
            self.settled.plan_now();
        }
    }

    /// About how much disk space the group's records need.
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes_from(self.oldest_needed(Partition::oldest_position))
    }

    /// Like `live_bytes`, but cheap enough for frequent reports. If the group has too many
    /// partitions for one turn, it uses the result of the last planning pass.
    pub(crate) fn recent_live_bytes(&self) -> u64 {
        match self.partitions.planned_oldest {
            Some(planned) => self.live_bytes_from(planned.max(self.journal.start())),
            None => self.live_bytes(),
        }
    }

    fn live_bytes_from(&self, oldest: Position) -> u64 {
        let settled: u64 = self.settled.manifest.files().values().map(|file| file.live_bytes).sum();
        settled + self.journal.bytes_between(oldest, self.applied().end)
    }

    fn reserve(&self) -> usize {
        (self.journal.segment_bytes() / 4).min(RESERVE_BYTES_MAX) as usize
    }

    /// How much space must be left before an entry with `bytes` bytes of records is appended.
    fn with_reserve(&self, bytes: usize) -> usize {
        let reserve = self.reserve();
        reserve.max(bytes + reserve / 3)
    }

    /// Whether the waiting requests can be appended now as an entry of `bytes` bytes.
    ///
    /// # Errors
    /// The reason why the journal has no room for the entry.
    pub(crate) fn room_for_requests(&mut self, bytes: usize) -> Result<(), Blocked> {
        // The reserve at the end of the journal's space is left free even before it is known
        // whether the disk has space for the next segment.
        let needed = match self.queue.is_empty() {
            true => bytes + self.reserve() / 8,
            false => self.with_reserve(bytes),
        };
        self.journal.make_room(needed)
    }

    /// Whether record batches of this size must be refused because there is no disk space.
    pub(crate) fn refuses_records(&self, bytes: usize) -> bool {
        let lacks_majority = self.space.lacks_majority && !self.replica.is_alone();
        lacks_majority || self.lacks_room(self.with_reserve(bytes))
    }

    /// Whether new records of consumer groups' state must wait for disk space. Those that were
    /// decided before the disk was full may use half of the reserve. After that, they must wait,
    /// too.
    pub(crate) fn refuses_decisions(&self) -> bool {
        self.lacks_room(self.reserve() / 2)
    }

    /// Whether records about new packs must wait for disk space. They may use more of the reserve
    /// than decisions about consumer groups. Otherwise a disk that has filled up while the bucket
    /// was unreachable would stay full.
    pub(crate) fn refuses_packs(&self) -> bool {
        self.lacks_room(self.reserve() / 4)
    }

    /// Whether this node's disk is too full to take records.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.lacks_room(self.reserve())
    }

    fn lacks_room(&self, bytes: usize) -> bool {
        self.space.retry.is_some() && self.journal.room(bytes) == Err(Blocked::NoSegment)
    }

    /// Whether there is no space for another segment and the last ones are almost full.
    pub(crate) fn is_disk_filling_up(&self) -> bool {
        let notice = NOTICE_BYTES_MIN.max(self.journal.segment_bytes() / 2);
        self.space.retry.is_some() && self.journal.space_left() <= notice
    }

    /// Whether to warn people about a full disk. As the leader, this node warns if it refuses
    /// records. As a follower, it warns if its own disk is one of those that make the leader refuse
    /// them, or has no space for a snapshot.
    pub(crate) fn suffers_from_full_disk(&self) -> bool {
        match self.replica.is_leader() {
            true => self.refuses_records(0),
            false => self.is_disk_filling_up() || self.space.refused.is_some(),
        }
    }

    /// Handles the result of creating a segment. If the disk has no space for a whole segment, and
    /// the journal has almost no room left, the group asks for a part of one. It only does so if
    /// `may_be_part` is set.
    ///
    /// # Errors
    /// A failure that more space would not repair.
    pub fn on_segment_created(
        &mut self,
        segment: SegmentId,
        result: Result<(), IoFailure>,
        may_be_part: bool,
        now: Time,
    ) -> Result<(), String> {
        match result {
            Ok(()) => {
                self.space.retry = None;
                self.journal.on_segment_created(segment);
                // In a small or idle journal, a new segment may mean that another one must be
                // closed, settled or shrunk.
                let is_ample =
                    self.journal.sizes() == JournalSizes::ample(self.journal.segment_bytes());
                if !is_ample || self.space.is_idle {
                    self.settled.plan_now();
                }
                Ok(())
            }
            Err(IoFailure::NoSpace) => {
                self.space.retry = Some(now + SPACE_RETRY);
                self.journal.on_segment_failed(segment);
                // After the disk has refused a whole segment, the journal may ask for a small part
                // of one instead. It does so at most once for each refused segment.
                let wants_part = std::mem::take(&mut self.space.wants_part);
                if wants_part && may_be_part && self.has_nothing_left() {
                    self.journal.prepare_part();
                }
                Ok(())
            }
            Err(failure) => Err(failure.to_string()),
        }
    }

    /// Asks again for a segment that the disk had no space for, if the retry is due. Returns
    /// whether it was due.
    pub(crate) fn retry_space(&mut self, now: Time) -> bool {
        if !self.control.is_empty() && self.refuses_records(0) {
            self.turn_away();
        }
        let is_due = self.space.retry.is_some_and(|retry| retry <= now);
        if is_due {
            self.journal.prepare_segments();
            // A truncated journal may no longer need that segment, and then doesn't request it. No
            // result would ever come to clear `retry`, so it is cleared here.
            let lacks_segment = self.journal.is_making_segment();
            self.space.retry = lacks_segment.then(|| now + SPACE_RETRY);
            self.space.wants_part = lacks_segment;
        }
        is_due
    }

    /// Whether almost nothing is left of the reserve, and the next entry isn't known to be
    /// committed. Endless elections, or an earlier release, can use up the reserve. If this node
    /// then can't append that entry, there may be no leader.
    pub(crate) fn has_nothing_left(&self) -> bool {
        let is_needed = self.replica.committed().0 <= self.last_entry().index;
        is_needed && self.journal.space_left() < self.reserve() as u64 / 4
    }

    /// When a segment that the disk had no space for must be requested again, by `retry_space`.
    pub fn space_deadline(&self) -> Option<Time> {
        self.space.retry
    }

    /// Drops the queued control items that must not use up the reserve. These are commands for new
    /// partitions, whose clients get an error, and log starts that retention has moved, unless they
    /// free a file. Retention moves log starts again and again, so those entries would use more
    /// space in the end than they free.
    fn turn_away(&mut self) {
        let frees = self.frees_space();
        let (kept, away) = std::mem::take(&mut self.control).into_iter().partition(|item| {
            let ControlItem::Command { command, .. } = item else {
                return frees || !matches!(item, ControlItem::LogStart { request: None, .. });
            };
            !matches!(
                command.unassigned(),
                Command::CreateTopic { .. } | Command::CreatePartitions { .. }
            )
        });
        self.control = kept;
        let away: Vec<ControlItem> = away;
        self.lost.extend(away);
    }

    /// Whether applying the queued log starts would free the oldest segment, or at least half of a
    /// dense file.
    fn frees_space(&self) -> bool {
        let moves = self.control.iter().filter_map(|item| match item {
            ControlItem::LogStart { partition, offset, .. } => Some((*partition, *offset)),
            _ => None,
        });
        let moves: BTreeMap<PartitionKey, Offset> = moves.collect();
        let oldest = |partition: &Partition| match moves.get(&partition.key) {
            Some(start) => partition.position_from(*start),
            None => partition.oldest_position(),
        };
        self.settled.frees_file(&moves)
            || (!moves.is_empty() && self.is_behind_first_segment(self.oldest_needed(oldest)))
    }

    fn oldest_needed(&self, oldest: impl Fn(&Partition) -> Option<Position>) -> Position {
        let needed = self.partitions.iter().filter_map(oldest).min();
        needed.unwrap_or(Position(u64::MAX)).min(self.applied().end)
    }

    fn is_behind_first_segment(&self, position: Position) -> bool {
        self.journal.locate(position).0 > self.journal.locate(self.journal.start()).0
    }

    /// Takes a checkpoint if that frees a segment. The journal is only deleted up to the last
    /// checkpoint. The next regular one may be far away, because hardly anything is appended on a
    /// full disk.
    pub(crate) fn hurry_checkpoint(&mut self, now: Time) {
        if self.checkpoint.is_writing() || now < self.space.next_checkpoint {
            return;
        }
        self.space.has_lost_partitions = false;
        let needed = self.oldest_needed(Partition::oldest_position);
        let covered = needed.min(self.checkpoint.position);
        if self.is_behind_first_segment(needed) && !self.is_behind_first_segment(covered) {
            self.space.next_checkpoint = now + CHECKPOINT_PAUSE;
            self.checkpoint.hurry(self.applied().end);
        }
    }
}
