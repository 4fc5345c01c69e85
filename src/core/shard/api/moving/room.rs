//! Decides whether the disks of a move's target have room for the next copied range.
//!
//! Most copies need room for all their records. But tiered records only *pass* through the disks:
//! the target uploads them during the move, and then frees their space. Such a copy is throttled to
//! the speed of its uploads.

use std::time::Duration;

use super::Moving;
use crate::metadata::Move;
use crate::metadata::layout::room::{DiskUse, PLANNED_PERCENT};
use crate::moves::Header;
use crate::shard::boundary::bucket::BucketState;
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::output::Output;
use hutong_protocol::model::position::Offset;

/// On a disk that is fuller than this, a copy frees uploaded records at once, and doesn't keep them
/// for `local.retention.*`.
const KEEPING_PERCENT_MAX: u64 = 70;
/// A copy pauses while its settled records that aren't uploaded yet would fill this many packs.
const WAITING_PACKS_MAX: u64 = 2;
/// A copy whose records pass through the disks is cancelled if a disk stays too full for this long.
const FULL_DISK_PATIENCE: Duration = Duration::from_secs(60);
/// How often the disk is measured while a copy arrives.
const MEASUREMENT_MS: u32 = 250;

/// Whether the target can take a copied range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RangeRoom {
    Enough,
    /// Uploads must first make room.
    Later,
    /// The move must be cancelled.
    Lacking,
}

/// Whether a disk is over `percent` full.
fn exceeds(DiskSpace { total, free }: DiskSpace, percent: u64) -> bool {
    100 * u128::from(total.saturating_sub(free)) > u128::from(percent) * u128::from(total)
}

/// Whether a disk has no room for this many more bytes of a copy.
fn would_fill(DiskSpace { total, free }: DiskSpace, bytes: u64) -> bool {
    bytes > DiskUse { total, used: total.saturating_sub(free) }.room(PLANNED_PERCENT)
}

impl Moving<'_> {
    /// Whether the target of a move, which this shard leads, has room for the offered copied range.
    pub(super) fn room_for(&mut self, moving: &Move, header: &Header) -> RangeRoom {
        let key = moving.copy;
        let now = self.now.time;
        let log = &self.groups.get(moving.target).expect("it is led").log;
        let Some(copy) = log.partitions.by_key(key) else { return RangeRoom::Enough };
        let packed_at_source = log.stores.moves.source_ends(key).merged(header.ends).packed;
        let upload_end = match self.catalog.stored_partition(moving.from) {
            Some((topic, _)) if self.config.bucket != BucketState::None => {
                topic.config.upload_end(packed_at_source)
            }
            _ => Offset(0),
        };
        let staying_bytes = match upload_end {
            Offset(0) => header.bytes_left,
            Offset(i64::MAX) => 0,
            _ => header.bytes_left.saturating_sub(header.packed_bytes_left),
        };
        let spaces = &self.cluster.overview.spaces;
        let others = log.replica.voters().iter().filter_map(|node| spaces.get(node));
        let spaces = others.chain(&self.disk_space).copied();
        let once_passed = |space: DiskSpace| {
            let passing_bytes = log.settled_bytes_within(key, Offset(0)..upload_end);
            DiskSpace { free: space.free.saturating_add(passing_bytes), ..space }
        };
        let lacks_room = |space| {
            would_fill(space, staying_bytes) && would_fill(once_passed(space), staying_bytes)
        };
        if spaces.clone().any(lacks_room) {
            return RangeRoom::Lacking;
        }

        let is_too_full =
            |space| exceeds(space, PLANNED_PERCENT) && would_fill(space, header.bytes_left);
        if spaces.clone().any(is_too_full) {
            let since = self.state.too_full_since.entry(key).or_insert(now);
            // No file is removed during a backup, so that time doesn't count towards the
            // cancellation.
            if log.settled.pinned_until.is_some() {
                *since = now;
            }
            return if now.since(*since) < FULL_DISK_PATIENCE {
                RangeRoom::Later
            } else {
                RangeRoom::Lacking
            };
        }
        self.state.too_full_since.remove(&key);

        // If the rest of the records isn't uploaded at the source either, and fits on the disks, it
        // needn't wait for uploads. The bucket may be down.
        let is_rest_local = packed_at_source <= copy.log_end();
        if is_rest_local && !spaces.clone().any(|space| would_fill(space, header.bytes_left)) {
            return RangeRoom::Enough;
        }
        // Uploaded records only leave the disk once a checkpoint lists their packs, so they count
        // as waiting until then.
        let saved_end = log.settled.packed.saved.end(key).max(copy.log_start());
        let waiting_bytes = log.settled_bytes_within(key, saved_end..upload_end);
        // The last copied ranges don't wait for uploads, since the partition may already be fenced,
        // which blocks its clients.
        let pack_bytes = self.config.memory.packs.pack as u64;
        match waiting_bytes >= WAITING_PACKS_MAX * pack_bytes && header.bytes_left > pack_bytes {
            true => RangeRoom::Later,
            false => RangeRoom::Enough,
        }
    }

    /// Has the disk measured, unless that was done a moment ago.
    pub(super) fn measure_disk(&mut self) {
        if self.state.next_measurement <= self.now.time {
            self.state.next_measurement = self.now.time.after_ms(MEASUREMENT_MS);
            self.outputs.push_back(Output::MeasureDisk);
        }
    }

    /// Tells the groups of this shard whether their copies may keep uploaded records on the disk.
    /// Followers decide that for themselves, too.
    pub(super) fn watch_room(&mut self) {
        let catalog = self.catalog;
        let groups = &mut *self.groups;
        self.state.too_full_since.retain(|copy, _| catalog.move_to(*copy).is_some());
        let is_crowded = self.disk_space.is_some_and(|space| exceeds(space, KEEPING_PERCENT_MAX));
        let mut has_packed_copy = false;
        for moving in catalog.moves() {
            let Some(group) = groups.get_mut(moving.target) else { continue };
            let settled = &mut group.log.settled;
            if settled.packed.end(moving.copy) > Offset(0) {
                has_packed_copy = true;
                if is_crowded && !settled.packed.frees_copies {
                    settled.plan_now();
                }
                settled.packed.frees_copies = is_crowded;
            }
        }
        if has_packed_copy {
            self.measure_disk();
        }
    }
}
