//! Answers questions of other nodes and tools about the journals of this shard, from its disk.

use super::look::{Look, Looked};
use super::{FoundBy, Reading, Repair, limit};
use crate::journal::page::Page;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::repair_wire::{
    EntrySum, JournalPlace, JournalQuestion, NoSums, NotHeld, Sums, put_held, put_sums,
};
use crate::shard::replication::RaftGroup;
use hutong_protocol::limits::{JOURNAL_QUESTIONS_MAX, READ_CHUNK_BYTES, SCRUB_READ_BYTES};
use hutong_protocol::model::position::{Position, Term};

/// What the question asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The next entry, if it is committed.
    Entry,
    /// The next entry if it is committed. If this node leads in that term or a later one, any entry
    /// that is on this disk.
    Led(Term),
    /// The next entry that is on this disk, committed or not.
    Held,
    /// The checksums of the committed entries that follow.
    Sums,
}

impl Wanted {
    /// The end of the entries that an answer may contain.
    pub(super) fn limit(self, group: &RaftGroup) -> Position {
        match self {
            Wanted::Held => group.held_end(),
            Wanted::Led(term) if leads_since(group, term) => group.log.journal.flush_position(),
            Wanted::Entry | Wanted::Led(_) | Wanted::Sums => limit(group),
        }
    }
}

/// Whether this node leads a group in that term or a later one. Then any node that knows of no
/// later term follows this node's journal.
pub fn leads_since(group: &RaftGroup, term: Term) -> bool {
    group.log.replica.is_leader() && group.log.replica.term() >= term
}

/// Whether the entry behind a place was trimmed here, and this node can give a snapshot instead.
pub fn gives_snapshot(group: &RaftGroup, place: &JournalPlace) -> bool {
    group.log.is_serving() && group.log.journal.entry_start(place.at) < group.log.journal.start()
}

impl Repair<'_> {
    /// A question arrived.
    pub(crate) fn on_journal_question(&mut self, question: JournalQuestion, reply: ReplyTo) {
        let (mut place, wanted) = match question {
            JournalQuestion::Entry(place) => (place, Wanted::Entry),
            JournalQuestion::Held(place) => (place, Wanted::Held),
            JournalQuestion::Led(place, term) => (place, Wanted::Led(term)),
            JournalQuestion::Sums(place) => (place, Wanted::Sums),
        };
        let sums = wanted == Wanted::Sums;
        let asked = self.repairs.reads.values();
        let waiting = asked.filter(|reading| matches!(reading, Reading::Question { .. })).count();
        let busy = waiting >= JOURNAL_QUESTIONS_MAX || self.peers.is_choked(reply.connection);
        let Some(own) = self.groups.get(place.group).filter(|_| !busy) else {
            let why = if busy { NoSums::Busy } else { NoSums::NotHere };
            return self.refuse_question(reply, wanted, why);
        };
        let start = own.log.journal.start();
        place.at = own.log.journal.entry_start(place.at);
        if place.at < start {
            let trimmed = wanted == Wanted::Held && gives_snapshot(own, &place);
            if trimmed {
                return self.peers.answer(reply, |out| put_held(Err(NotHeld::Trimmed), out));
            }
            if !sums {
                return self.peers.answer(reply, |_| {});
            }
            (place.at, place.previous_crc) = (start, None);
        }
        let bytes = if sums { READ_CHUNK_BYTES } else { SCRUB_READ_BYTES };
        let mut look = Look::new(place, bytes);
        let looked = look.begin(&own.log.journal, wanted.limit(own));
        self.answer_question(look, looked, reply, wanted);
    }

    /// Tells the reason for a refusal, if the kind of answer has room for one.
    fn refuse_question(&mut self, reply: ReplyTo, wanted: Wanted, why: NoSums) {
        self.peers.answer(reply, |out| match wanted {
            Wanted::Sums => put_sums(Err(why), out),
            Wanted::Entry | Wanted::Led(_) | Wanted::Held => {}
        });
    }

    /// The read for an answer is done. `None` means that the disk failed.
    pub(super) fn on_question_read(
        &mut self,
        mut look: Look,
        page: Option<Page>,
        reply: ReplyTo,
        wanted: Wanted,
    ) {
        // The group may have left this node meanwhile.
        let Some(own) = self.groups.get(look.place.group) else {
            return self.refuse_question(reply, wanted, NoSums::NotHere);
        };
        let looked = match wanted {
            // The asker proves such an entry by its own journal. This group may have no Raft now.
            Wanted::Held => look.on_read(&own.log.journal, wanted.limit(own), page),
            _ => look.on_judged_read(own, wanted.limit(own), page),
        };
        self.answer_question(look, looked, reply, wanted);
    }

    /// Answers the question, or reads more.
    fn answer_question(&mut self, look: Look, looked: Looked, reply: ReplyTo, wanted: Wanted) {
        let Some(own) = self.groups.get(look.place.group) else { return };
        let journal = &own.log.journal;
        if let Looked::Read { position, bytes } = looked {
            let reading = Reading::Question { look, reply, wanted };
            return self.outputs.push_back(self.repairs.read(own, position, bytes, reading));
        }
        if wanted != Wanted::Sums {
            return self.peers.answer(reply, |out| {
                let Looked::Entries { page, heads, .. } = &looked else { return };
                let entry = &page.bytes()[..heads[0].entry_bytes()];
                match wanted {
                    Wanted::Held => put_held(Ok(entry), out),
                    Wanted::Entry | Wanted::Led(_) | Wanted::Sums => out.extend(entry),
                }
            });
        }
        let JournalPlace { at, previous_crc, .. } = look.place;
        // Without the checksum before it, the place that was asked for may be wrong instead.
        if matches!(looked, Looked::Bad { .. }) && previous_crc.is_some() {
            let (repairs, outputs) = (&mut *self.repairs, &mut *self.outputs);
            repairs.damaged(own, at, previous_crc, FoundBy::Comparison, outputs);
        }
        let (start, limit) = (journal.start(), limit(own));
        let answer = |next: Position, is_damaged, entries| Sums {
            start,
            end: limit,
            next,
            is_damaged,
            entries,
        };
        let answer = match looked {
            Looked::Entries { heads, end, .. } => {
                let sum = heads.iter().map(|head| EntrySum {
                    position: head.header.position,
                    term: head.header.term,
                    crc: head.crc,
                });
                answer(journal.entry_start(end), false, sum.collect())
            }
            Looked::Bad { .. } => answer(journal.entry_start(look.place.at), true, Vec::new()),
            Looked::End | Looked::Read { .. } => answer(look.place.at, false, Vec::new()),
        };
        self.peers.answer(reply, |out| put_sums(Ok(&answer), out));
    }
}
