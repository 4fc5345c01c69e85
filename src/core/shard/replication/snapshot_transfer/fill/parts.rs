//! Checks the parts of a snapshot as they arrive, and puts them into the journal.

use bytes::Bytes;

use super::{FillWork, Piece, Stage, UnansweredPart};
use crate::journal::format::EntryHead;
use crate::journal::page::Page;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::checkpoint;
use crate::shard::peers::snapshot_wire::{Offer, PartHead, PartOf};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::feed::following;
use hutong_protocol::limits::PEER_QUEUE_BYTES_MAX;
use hutong_protocol::model::position::{LogIndex, Position};
use hutong_protocol::model::time::Time;

impl RaftGroup {
    /// Checks and queues a part of a snapshot that has arrived. A later turn answers it, in `fill`.
    pub(crate) fn on_part(
        &mut self,
        head: PartHead,
        bytes: Bytes,
        reply: ReplyTo,
        now: Time,
    ) -> Vec<FillWork> {
        let is_closed = self.following.is_closed();
        let offer = self.filling.as_ref().and_then(|filling| match filling.stage {
            Stage::Taking => filling.offer(),
            _ => None,
        });
        let offer = offer.filter(|offer| offer.until.index == head.snapshot && !is_closed);
        let Some(offer) = offer else {
            return vec![FillWork::Answer { to: reply, standing: self.standing() }];
        };
        self.filling_mut().heard = now;
        let count = bytes.len() as u64;
        let taken = match head.of {
            PartOf::Checkpoint => self.take_checkpoint_part(&offer, head.at, &bytes, reply),
            PartOf::Journal => self.take_journal_part(&offer, Position(head.at), bytes, reply),
        };
        match taken {
            Ok(true) => self.snapshots.metrics.received_bytes += count,
            Ok(false) => self.filling_mut().answers.push(reply),
            Err(why) => {
                self.filling_mut().answers.push(reply);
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
        let filling = self.filling_mut();
        let have = filling.checkpoint.len() as u64;
        if at != have || have + bytes.len() as u64 > offer.checkpoint_bytes {
            return Ok(false);
        }
        filling.checkpoint.extend_from_slice(bytes);
        if !filling.has_checkpoint() {
            filling.answers.push(reply);
            return Ok(true);
        }
        let decoded = checkpoint::decode(&filling.checkpoint)?;
        if decoded.applied != offer.until {
            return Err("it is as of another entry than was said".into());
        }
        self.log.settled.adopt(&decoded.partitions, &decoded.stores.packs);
        // Plans the removal of the dense files that the snapshot has made obsolete, since the rest
        // of the snapshot may need their space.
        self.log.settled.plan_now();
        let filling = self.filling_mut();
        filling.decoded = Some(decoded);
        match filling.has_journal() {
            true => filling.unanswered.push_back(UnansweredPart { end: offer.until.end, reply }),
            false => filling.answers.push(reply),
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
        let filling = self.filling.as_ref().expect("it is being filled");
        let (due, previous) = match filling.last.index {
            LogIndex(0) => (offer.start, None),
            _ => (self.log.journal.entry_start(filling.last.end), Some(filling.last)),
        };
        let has_room = filling.waiting_bytes + bytes.len() <= PEER_QUEUE_BYTES_MAX;
        let fits = at.0 % segment_bytes + bytes.len() as u64 <= segment_bytes;
        let is_next = at == due || (filling.last.index.0 > 0 && at > due);
        if !filling.has_checkpoint() || filling.has_journal() || !has_room || !fits || !is_next {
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
        let filling = self.filling_mut();
        filling.last = last;
        filling.waiting_bytes += bytes.len();
        filling.waiting.push_back(Piece { at, bytes, last, reply });
        Ok(true)
    }

    pub(super) fn write_waiting(&mut self) -> Result<(), String> {
        if self.following.is_closed() {
            // The node stops, so no more parts are written. The leader sends them again later.
            return Ok(());
        }
        while let Some(piece) = self.filling_mut().waiting.pop_front() {
            let first = EntryHead::read(&piece.bytes, piece.at).expect("it was checked");
            let bytes = first.entry_bytes();
            self.log.journal.expect(piece.at, bytes);
            if self.log.journal.room_for_copy(piece.bytes.len()).is_err() {
                self.filling_mut().waiting.push_front(piece);
                return Ok(());
            }
            if self.log.journal.due(bytes) != Some(piece.at) {
                self.filling_mut().answers.push(piece.reply);
                return Err(format!("an entry lies at position {}, where none is due", piece.at));
            }
            let page = Page::copy_of(&piece.bytes);
            self.log.journal.copy(piece.at, page, piece.last.crc);
            let filling = self.filling_mut();
            filling.waiting_bytes -= piece.bytes.len();
            filling
                .unanswered
                .push_back(UnansweredPart { end: piece.last.end, reply: piece.reply });
        }
        Ok(())
    }
}
