//! Answers questions of other nodes and tools about the journals of this shard, from its disk.

use super::entry_scan::{EntryScan, Scanned};
use super::{FoundBy, Repair, RepairRead, limit};
use crate::journal::buffer::Buffer;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::wire::repair::{
    EntrySum, JournalPlace, JournalQuestion, NoSums, NotHeld, Sums, put_held, put_sums,
};
use crate::shard::replication::RaftGroup;
use hutong_protocol::limits::{JOURNAL_QUESTIONS_MAX, READ_CHUNK_BYTES, SCRUB_READ_BYTES};
use hutong_protocol::model::position::{Position, Term};

/// The kind of answer that a question about a journal asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuestionKind {
    /// The next entry, if it is committed.
    Entry,
    /// The next entry if it is committed. If this node leads in the given term or a later one, the
    /// next entry that is on this disk, committed or not.
    Led(Term),
    /// The next entry that is on this disk, committed or not.
    Held,
    /// The checksums of the committed entries that follow.
    Sums,
}

impl QuestionKind {
    /// The end of the entries that an answer may contain.
    pub(super) fn limit(self, group: &RaftGroup) -> Position {
        match self {
            QuestionKind::Held => group.held_end(),
            QuestionKind::Led(term) if leads_since(group, term) => {
                group.log.journal.flush_position()
            }
            QuestionKind::Entry | QuestionKind::Led(_) | QuestionKind::Sums => limit(group),
        }
    }
}

/// Whether this node leads a group in `term` or a later one. Then any node that knows of no later
/// term follows this node's journal.
pub fn leads_since(group: &RaftGroup, term: Term) -> bool {
    group.log.replica.is_leader() && group.log.replica.term() >= term
}

/// Whether the entry after a place was trimmed here, and this node can give a snapshot instead.
pub fn gives_snapshot(group: &RaftGroup, place: &JournalPlace) -> bool {
    group.log.is_serving() && group.log.journal.entry_start(place.at) < group.log.journal.start()
}

impl Repair<'_> {
    /// Handles a peer's query about a journal, and starts the disk read for the answer.
    pub(crate) fn on_journal_question(&mut self, question: JournalQuestion, reply: ReplyTo) {
        let (mut place, wanted) = match question {
            JournalQuestion::Entry(place) => (place, QuestionKind::Entry),
            JournalQuestion::Held(place) => (place, QuestionKind::Held),
            JournalQuestion::Led(place, term) => (place, QuestionKind::Led(term)),
            JournalQuestion::Sums(place) => (place, QuestionKind::Sums),
        };
        let sums = wanted == QuestionKind::Sums;
        let asked = self.repairs.reads.values();
        let waiting =
            asked.filter(|reading| matches!(reading, RepairRead::Question { .. })).count();
        let busy = waiting >= JOURNAL_QUESTIONS_MAX || self.peers.is_choked(reply.connection);
        if busy {
            return self.refuse_question(reply, wanted, NoSums::Busy);
        }
        let Some(own) = self.groups.get(place.group) else {
            return self.refuse_question(reply, wanted, NoSums::NotHere);
        };
        let start = own.log.journal.start();
        place.at = own.log.journal.entry_start(place.at);
        if place.at < start {
            let trimmed = wanted == QuestionKind::Held && gives_snapshot(own, &place);
            if trimmed {
                return self.peers.answer(reply, |out| put_held(Err(NotHeld::Trimmed), out));
            }
            if !sums {
                return self.peers.answer(reply, |_| {});
            }
            place.at = start;
            place.previous_crc = None;
        }
        let bytes = if sums { READ_CHUNK_BYTES } else { SCRUB_READ_BYTES };
        let mut scan = EntryScan::new(place, bytes);
        let scanned = scan.begin(&own.log.journal, wanted.limit(own));
        self.answer_question(scan, scanned, reply, wanted);
    }

    /// Refuses a query. Only an answer with checksums has a field for the reason, and the others
    /// stay empty.
    fn refuse_question(&mut self, reply: ReplyTo, wanted: QuestionKind, why: NoSums) {
        self.peers.answer(reply, |out| match wanted {
            QuestionKind::Sums => put_sums(Err(why), out),
            QuestionKind::Entry | QuestionKind::Led(_) | QuestionKind::Held => {}
        });
    }

    /// Handles a finished read for a peer's query. `buffer` is `None` if the disk failed.
    pub(super) fn on_question_read(
        &mut self,
        mut scan: EntryScan,
        buffer: Option<Buffer>,
        reply: ReplyTo,
        wanted: QuestionKind,
    ) {
        // The group may have left this node meanwhile.
        let Some(own) = self.groups.get(scan.place.group) else {
            return self.refuse_question(reply, wanted, NoSums::NotHere);
        };
        let scanned = match wanted {
            // The asking node checks a possibly uncommitted entry against its own journal. This
            // node can't check whether the entry is stale, since its Raft may not be running.
            QuestionKind::Held => scan.on_read(&own.log.journal, wanted.limit(own), buffer),
            _ => scan.on_judged_read(own, wanted.limit(own), buffer),
        };
        self.answer_question(scan, scanned, reply, wanted);
    }

    /// Answers a peer's query about a journal, or starts the next disk read for it.
    fn answer_question(
        &mut self,
        scan: EntryScan,
        scanned: Scanned,
        reply: ReplyTo,
        wanted: QuestionKind,
    ) {
        let Some(own) = self.groups.get(scan.place.group) else { return };
        let journal = &own.log.journal;
        if let Scanned::Read { position, bytes } = scanned {
            let reading = RepairRead::Question { scan, reply, wanted };
            return self.outputs.push_back(self.repairs.read(own, position, bytes, reading));
        }
        if wanted != QuestionKind::Sums {
            return self.peers.answer(reply, |out| {
                let Scanned::Entries { buffer, heads, .. } = &scanned else { return };
                let entry = &buffer.bytes()[..heads[0].entry_bytes()];
                match wanted {
                    QuestionKind::Held => put_held(Ok(entry), out),
                    QuestionKind::Entry | QuestionKind::Led(_) | QuestionKind::Sums => {
                        out.extend(entry)
                    }
                }
            });
        }
        let JournalPlace { at, previous_crc, .. } = scan.place;
        // Damage is only reported if the question has the previous entry's checksum. Without it,
        // the position in the question may simply be wrong.
        if matches!(scanned, Scanned::Bad { .. }) && previous_crc.is_some() {
            let repairs = &mut *self.repairs;
            let outputs = &mut *self.outputs;
            repairs.damaged(own, at, previous_crc, FoundBy::Comparison, outputs);
        }
        let start = journal.start();
        let limit = limit(own);
        let answer = |next: Position, is_damaged, entries| Sums {
            start,
            end: limit,
            next,
            is_damaged,
            entries,
        };
        let answer = match scanned {
            Scanned::Entries { heads, end, .. } => {
                let sum = heads.iter().map(|head| EntrySum {
                    position: head.header.position,
                    term: head.header.term,
                    crc: head.crc,
                });
                answer(journal.entry_start(end), false, sum.collect())
            }
            Scanned::Bad { .. } => answer(journal.entry_start(scan.place.at), true, Vec::new()),
            Scanned::End | Scanned::Read { .. } => answer(scan.place.at, false, Vec::new()),
        };
        self.peers.answer(reply, |out| put_sums(Ok(&answer), out));
    }
}
