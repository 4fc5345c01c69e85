//! Sizes a journal from its share of the disk.
//!
//! All nodes of a cluster have the same size of segments, whatever their disks are. So a small disk
//! doesn't get smaller files. Its journals only use the beginning of each one, and only that part
//! takes space.

use hutong_protocol::limits::{
    JOURNAL_DISK_BYTES_MIN, SMALL_JOURNAL_AHEAD_BYTES, SMALL_JOURNAL_STEP_BYTES,
};

/// By default, the journals together keep at most the disk's size divided by this number.
pub const KEPT_PART: u64 = 8;
/// A journal takes whole segments if its share has room for this many. It needs about five.
const AMPLE_SEGMENTS: u64 = 10;
/// A segment is closed when its entries reach the journal's share of the disk divided by this
/// number. The journal may have two such segments, plus its preallocated space.
const SEGMENT_PART: u64 = 4;
/// An idle journal doesn't close a segment that has fewer bytes of entries than this.
const IDLE_SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// How much disk space a journal may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalSizes {
    /// The most space to preallocate after the last entry. With `None`, a busy journal takes whole
    /// segments.
    pub ahead_max: Option<u64>,
    /// The leader closes a segment once this much of it is used.
    pub segment_limit: u64,
}

impl JournalSizes {
    /// The sizes on a disk that has plenty of room.
    pub fn ample(segment_bytes: u64) -> JournalSizes {
        JournalSizes { ahead_max: None, segment_limit: segment_bytes }
    }

    /// The sizes of a journal that has `share` bytes of the disk for itself and its dense files.
    pub fn of_share(share: u64, segment_bytes: u64) -> JournalSizes {
        if share / AMPLE_SEGMENTS >= segment_bytes {
            return JournalSizes::ample(segment_bytes);
        }
        let ahead = (share / KEPT_PART).min(segment_bytes).max(SMALL_JOURNAL_AHEAD_BYTES);
        JournalSizes {
            ahead_max: Some(ahead),
            segment_limit: (share / SEGMENT_PART).min(segment_bytes),
        }
    }

    /// The sizes of a journal that has partitions, if only `used` of a node's `journals` have any.
    /// `share` is each journal's equal share of the disk.
    ///
    /// The journal takes whole segments if the unused journals leave enough room for that. Only
    /// whole segments are recycled, whereas each part of a new segment must first be filled with
    /// zeros.
    pub(crate) fn in_use(share: u64, journals: u64, used: u64, segment_bytes: u64) -> JournalSizes {
        let unused = share.saturating_sub(JOURNAL_DISK_BYTES_MIN);
        let given = unused.saturating_mul(journals.saturating_sub(used)) / used.max(1);
        let larger = JournalSizes::of_share(share.saturating_add(given), segment_bytes);
        if larger.ahead_max.is_none() {
            larger
        } else {
            JournalSizes::of_share(share, segment_bytes)
        }
    }

    /// These sizes for an idle journal that should take at most `bytes` bytes.
    pub(crate) fn idle(self, bytes: u64) -> JournalSizes {
        let entries = bytes.saturating_sub(SMALL_JOURNAL_AHEAD_BYTES + SMALL_JOURNAL_STEP_BYTES);
        let segment_limit = entries.max(IDLE_SEGMENT_BYTES_MIN).min(self.segment_limit);
        JournalSizes { segment_limit, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_the_share_up_to_whole_segments() {
        let mib = |share: u64| {
            let sizes = JournalSizes::of_share(share << 20, 128 << 20);
            (sizes.ahead_max.map(|bytes| bytes >> 20), sizes.segment_limit >> 20)
        };
        assert_eq!(mib(64), (Some(9), 16));
        assert_eq!(mib(144), (Some(18), 36));
        assert_eq!(mib(1024), (Some(128), 128));
        assert_eq!(mib(1280), (None, 128));
    }

    #[test]
    fn journals_in_use_get_whole_segments_if_the_others_keep_their_least_share() {
        let sizes = |share: u64, used| JournalSizes::in_use(share << 20, 48, used, 32 << 20);
        assert_eq!(sizes(96, 6), JournalSizes::ample(32 << 20));
        for (share, used) in [(95, 6), (96, 7), (96, 48), (64, 1)] {
            assert_eq!(sizes(share, used), JournalSizes::of_share(share << 20, 32 << 20));
        }
    }
}
