//! Fits each journal to the size of the disk, and frees the disk space of idle journals.
//!
//! All idle journals together may take a tenth of the disk. An idle journal that takes more than
//! its share of that *rests*: it frees the space that is preallocated after its last entry. Its
//! leader closes the active segment, and each member settles and removes the closed segments.

use std::time::Duration;

use crate::journal::Journal;
use crate::journal::sizes::JournalSizes;
use crate::shard::log::disk_space::Quiet;
use crate::shard::log::entry::ControlItem;
use crate::shard::replication::groups::GroupIndex;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::limits::SEGMENTS_AHEAD;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// A journal is idle if less than `IDLE_BYTES` were written to it for this long.
const IDLE_TIME: Duration = Duration::from_secs(30);
const IDLE_BYTES: u64 = 1 << 20;
/// Idle journals together take at most `1 / IDLE_PART` of the disk.
const IDLE_PART: u64 = 10;
/// The idle journals of a shard take at most this much if they have no partitions.
const EMPTY_SHARD_BYTES: u64 = 224 << 20;

impl StorageWork<'_> {
    /// Sets how much space a group's journal may take, and gives back what it has beyond that.
    pub(crate) fn size_journal(&mut self, index: GroupIndex, now: Time) {
        if self.cluster.control.is_unmarked(self.config) {
            return;
        }
        let count = self.groups.len() as u64;
        let segment_bytes = self.config.segment_bytes;
        let own_share = self.config.disk_bytes / count;
        let least_share = self.least_share(index).min(own_share);
        let journals = count * u64::from(self.config.shards);
        let in_use = self.cluster.control.catalog.journals_in_use(self.config.node);
        let group = self.groups.at_mut(index);
        let is_current = group.is_current();
        let log = &mut group.log;

        let written = log.journal.written_bytes();
        let is_quiet = |quiet: &Quiet| written.abs_diff(quiet.written) < IDLE_BYTES;
        let quiet = log.space.quiet.filter(is_quiet).unwrap_or(Quiet { since: now, written });
        log.space.quiet = Some(quiet);
        let idle_bytes = match log.partitions.is_empty() {
            true => (least_share / IDLE_PART).min(EMPTY_SHARD_BYTES / count),
            false => least_share / IDLE_PART,
        };
        let takes = bytes_with_recycled(&log.journal, self.config.journal_bytes / count);
        log.space.is_idle = is_current
            && now.since(quiet.since) >= IDLE_TIME
            && (log.space.is_idle || takes > idle_bytes);

        let in_use = in_use.filter(|_| !log.partitions.is_empty());
        let of_share = |share| match in_use {
            Some(used) => JournalSizes::in_use(share, journals, used as u64, segment_bytes),
            None => JournalSizes::of_share(share, segment_bytes),
        };
        // All members have the same segments, so the smallest disk decides where they are closed.
        let mut sizes = JournalSizes {
            segment_limit: of_share(least_share).segment_limit,
            ..of_share(own_share)
        };
        if log.space.is_idle {
            sizes = sizes.idle(idle_bytes);
            log.journal.rest();
        }
        log.journal.set_sizes(sizes);
        // A member that hasn't caught up with its leader keeps its space. Valid entries may lie
        // there, after a damaged entry at which recovery has stopped.
        if is_current {
            log.journal.shrink();
            if log.space_deadline().is_none() {
                log.journal.prepare_segments();
            }
        }
        if log.journal.is_due_to_close() && log.is_serving() {
            // Closing a segment needs one more entry. A log start of 0 is a no-op to fill it with.
            let partition = PartitionKey(0);
            let offset = Offset(0);
            group.close_segment(ControlItem::LogStart { partition, offset, request: None }, now);
        }
    }

    /// One journal's share of the smallest disk among its group's voters, by their reported sizes.
    fn least_share(&self, index: GroupIndex) -> u64 {
        let journals = self.groups.len() as u64 * u64::from(self.config.shards);
        let voters = self.groups.at(index).log.replica.voters().iter();
        let disks = voters.filter_map(|node| self.cluster.view.overview.spaces.get(node));
        disks.map(|disk| disk.total / journals).min().unwrap_or(u64::MAX)
    }
}

/// About how much space a journal takes, with the files that the node keeps for reuse. `share` is
/// its part of `--journal-bytes`.
fn bytes_with_recycled(journal: &Journal, share: u64) -> u64 {
    let segment_bytes = journal.segment_bytes();
    let trimmed = journal.start().0;
    // Only trimmed segments are kept for reuse, so they take at most the trimmed bytes.
    let recycled = share.saturating_add(SEGMENTS_AHEAD * segment_bytes).min(trimmed);
    journal.disk_bytes() + if journal.takes_whole_segments() { recycled } else { 0 }
}
