//! Before the leader offers a snapshot, it verifies its own copy of the entries that the member
//! would discard.
//!
//! The member may have the last intact copy of an entry that is damaged here. It keeps its journal
//! until the offer, so the damage can still be repaired from there. A member that has merely fallen
//! behind has none of the snapshot's entries, and nothing is read for it.

use crate::journal::buffer::Buffer;
use crate::shard::log::retention;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::catch_up::CatchUpWork;
use crate::shard::replication::checksum_chain::Judge;
use crate::shard::replication::feed::{Fed, Feed, SegmentRange};
use crate::shard::replication::snapshot_transfer::transfers::{
    DAMAGE_PAUSE, Snapshots, Verification,
};
use hutong_protocol::model::ids::{ReadFor, ReadId};
use hutong_protocol::model::time::Time;

impl RaftGroup {
    /// Notes which members may be offered a snapshot now. For the others, continues to read the
    /// entries that they would discard, to verify that these are intact here.
    pub(super) fn verify_entries(&mut self, now: Time) -> Option<CatchUpWork> {
        let log = &self.log;
        let Snapshots { members, verification, next_read, .. } = &mut self.snapshots;
        let mut at = log.journal.start();
        if members.values().any(|sending| sending.holds_until > at) {
            let start = retention::start_after(log, log.applied().end);
            verification.take_if(|verification| verification.at < start);
            at = verification.as_ref().map_or(start, |verification| verification.at);
        } else {
            *verification = None;
        }
        let limit = log.applied().end.min(log.journal.flush_position());
        for sending in members.values_mut() {
            sending.waits_for_reads = at < sending.holds_until.min(limit);
        }
        if !members.values().any(|sending| sending.waits_for_reads) {
            return None;
        }
        let first = Verification { feed: Feed::new(at), last: None, at, not_before: now };
        let Verification { feed, not_before, .. } = verification.get_or_insert(first);
        if feed.reading().is_some() || now < *not_before {
            return None;
        }
        *next_read += 1;
        let read = ReadId { purpose: ReadFor::Snapshot, number: *next_read };
        let SegmentRange { segment, at, bytes } = feed.read(&log.journal, read);
        Some(CatchUpWork::Read { read, segment, at, bytes })
    }

    /// Handles a finished read, if it is one that checks the journal before a snapshot is offered.
    /// Returns the damage that it has found.
    pub(super) fn on_verification_read(
        &mut self,
        read: ReadId,
        buffer: Option<&Buffer>,
        now: Time,
    ) -> Option<CatchUpWork> {
        let log = &self.log;
        let verification = self.snapshots.verification.as_mut()?;
        if verification.feed.reading() != Some(read) || verification.at < log.journal.start() {
            return None;
        }
        let limit = log.applied().end.min(log.journal.flush_position());
        let judge = Judge { log, traced: &self.checksum_chain };
        let at = verification.at;
        let found = match verification.feed.on_read(&judge, buffer, verification.last, limit) {
            Fed::Entries { last, .. } => {
                verification.last = Some(last);
                verification.at = log.journal.entry_start(last.end);
                return None;
            }
            Fed::Again => return None,
            Fed::Unproven(place) => CatchUpWork::Unproven(place),
            Fed::Missing { .. } | Fed::Differs => {
                CatchUpWork::Damaged { at, previous_crc: verification.last.map(|last| last.crc) }
            }
        };
        verification.feed = Feed::new(at);
        verification.not_before = now + DAMAGE_PAUSE;
        // The checkpoint that is kept for snapshots is dropped, since it would keep the damaged
        // segment from being settled and trimmed.
        self.snapshots.kept = None;
        Some(found)
    }
}
