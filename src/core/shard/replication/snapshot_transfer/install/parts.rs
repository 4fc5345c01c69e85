//! Checks the parts of a snapshot as they arrive, and puts them into the journal.

use bytes::Bytes;

use super::{InstallStage, InstallWork, ReceivedEntries, UnansweredPart};
use crate::journal::buffer::Buffer;
use crate::journal::format::EntryHead;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::checkpoint;
use crate::shard::peers::wire::snapshot::{Offer, PartHead, PartOf};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::feed::following;
use hutong_protocol::limits::PEER_QUEUE_BYTES_MAX;
use hutong_protocol::model::position::{LogIndex, Position};
use hutong_protocol::model::time::Time;

impl RaftGroup {
    /// Checks and queues a part of a snapshot that has arrived. A later turn answers it, in
    /// `install`.
    pub(crate) fn on_part(
        &mut self,
        head: PartHead,
        bytes: Bytes,
        reply: ReplyTo,
        now: Time,
    ) -> Vec<InstallWork> {
        let is_closed = self.following.is_closed();
        let offer = self.install.as_ref().and_then(|install| match install.stage {
            InstallStage::Taking => install.offer(),
            _ => None,
        });
        let offer = offer.filter(|offer| offer.until.index == head.snapshot && !is_closed);
        let Some(offer) = offer else {
            return vec![InstallWork::Answer { to: reply, status: self.status() }];
        };
        self.install_mut().heard = now;
        let count = bytes.len() as u64;
        let taken = match head.of {
            PartOf::Checkpoint => self.take_checkpoint_part(&offer, head.at, &bytes, reply),
            PartOf::Journal => self.take_journal_part(&offer, Position(head.at), bytes, reply),
        };
        match taken {
            Ok(true) => self.snapshots.metrics.received_bytes += count,
            Ok(false) => self.install_mut().answers.push(reply),
            Err(why) => {
                self.install_mut().answers.push(reply);
                return vec![self.begin_anew(&why)];
            }
        }
        Vec::new()
    }

    /// Adds a part of the checkpoint, and checks the checkpoint once it is complete. Returns false
    /// if the part wasn't the next one.
    fn take_checkpoint_part(
        &mut self,
        offer: &Offer,
        at: u64,
        bytes: &[u8],
        reply: ReplyTo,
    ) -> Result<bool, String> {
        let install = self.install_mut();
        let have = install.checkpoint.len() as u64;
        if at != have || have + bytes.len() as u64 > offer.checkpoint_bytes {
            return Ok(false);
        }
        install.checkpoint.extend_from_slice(bytes);
        if !install.has_checkpoint() {
            install.answers.push(reply);
            return Ok(true);
        }
        let decoded = checkpoint::decode(&install.checkpoint)?;
        if decoded.applied != offer.until {
            return Err("it is as of another entry than was said".into());
        }
        self.log.settled.adopt(&decoded.partitions, &decoded.stores.packs);
        // Plans the removal of the dense files that the snapshot has made obsolete, since the rest
        // of the snapshot may need their space.
        self.log.settled.plan_now();
        let install = self.install_mut();
        install.decoded = Some(decoded);
        match install.has_journal() {
            true => install.unanswered.push_back(UnansweredPart { end: offer.until.end, reply }),
            false => install.answers.push(reply),
        }
        Ok(true)
    }

    /// Adds a part of the journal. Returns false if it isn't the next one, or is damaged.
    fn take_journal_part(
        &mut self,
        offer: &Offer,
        at: Position,
        bytes: Bytes,
        reply: ReplyTo,
    ) -> Result<bool, String> {
        let segment_bytes = self.log.journal.segment_bytes();
        let install = self.install.as_ref().expect("it is being filled");
        let (due, previous) = match install.last.index {
            LogIndex(0) => (offer.start, None),
            _ => (self.log.journal.entry_start(install.last.end), Some(install.last)),
        };
        let has_room = install.waiting_bytes + bytes.len() <= PEER_QUEUE_BYTES_MAX;
        let fits = at.0 % segment_bytes + bytes.len() as u64 <= segment_bytes;
        let is_next = at == due || (install.last.index.0 > 0 && at > due);
        if !install.has_checkpoint() || install.has_journal() || !has_room || !fits || !is_next {
            return Ok(false);
        }
        let last = match following(&bytes, at, previous, offer.until.end).0.last() {
            Some(last) if last.end().0 - at.0 == bytes.len() as u64 => last.chain(),
            _ => {
                self.following.damaged_messages += 1;
                return Ok(false);
            }
        };
        if last.index >= offer.until.index && last != offer.until {
            return Err("its last entry is another than the one of its checkpoint".into());
        }
        let install = self.install_mut();
        install.last = last;
        install.waiting_bytes += bytes.len();
        install.waiting.push_back(ReceivedEntries { at, bytes, last, reply });
        Ok(true)
    }

    pub(super) fn write_waiting(&mut self) -> Result<(), String> {
        if self.following.is_closed() {
            // The node stops, so no more parts are written. The leader sends them again later.
            return Ok(());
        }
        while let Some(piece) = self.install_mut().waiting.pop_front() {
            let first = EntryHead::read(&piece.bytes, piece.at).expect("it was checked");
            let bytes = first.entry_bytes();
            self.log.journal.expect(piece.at, bytes);
            if self.log.journal.room_for_copy(piece.bytes.len()).is_err() {
                self.install_mut().waiting.push_front(piece);
                return Ok(());
            }
            if self.log.journal.due(bytes) != Some(piece.at) {
                self.install_mut().answers.push(piece.reply);
                return Err(format!("an entry lies at position {}, where none is due", piece.at));
            }
            let buffer = Buffer::copy_of(&piece.bytes);
            self.log.journal.copy(piece.at, buffer, piece.last.crc);
            let install = self.install_mut();
            install.waiting_bytes -= piece.bytes.len();
            install
                .unanswered
                .push_back(UnansweredPart { end: piece.last.end, reply: piece.reply });
        }
        Ok(())
    }
}
