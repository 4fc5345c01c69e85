//! Checks the messages of other members before Raft sees them.
//!
//! raft-rs assumes that a member still has everything it acknowledged, that a leader has everything
//! that is committed, and that messages are valid. If that isn't so, it ends the process or relies
//! on entries that don't exist. A data directory that was replaced by an older copy of itself
//! breaks the first two assumptions. So they are checked here, and a violation becomes a
//! [`LostEntries`].

use raft::eraftpb::{EntryType, Message, MessageType};

use crate::replica::{Replica, TermAndIndex, node_of};
use hutong_protocol::limits::RAFT_NUMBER_MAX;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{LogIndex, Term};

/// Proof that one of two members lacks entries that it should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostEntries {
    /// This member has told its leader that it has all entries up to `acknowledged`, but its log
    /// ends with `last`, or has other entries after that.
    Lost { leader: NodeId, acknowledged: LogIndex, last: LogIndex },
    /// The leader has a different entry at `index` than this member. Here that entry is committed,
    /// like all others up to `committed`.
    Older { leader: NodeId, term: Term, index: LogIndex, committed: LogIndex },
    /// A candidate knows that all members have had the entry `held`, but this member's log ends
    /// with `last`.
    NoVote { candidate: NodeId, held: LogIndex, last: LogIndex },
}

impl Replica {
    /// Whether a member of this group could send this message now. Any other message is ignored.
    pub(super) fn is_sound(&self, message: &Message) -> bool {
        if !has_valid_numbers(message) {
            return false;
        }
        let Message { term, index, reject_hint, .. } = *message;
        let log = &self.raw.raft.raft_log;
        let is_persisted = log.persisted == log.last_index();
        match message.msg_type {
            // Snapshots are sent outside of Raft, and only the leader itself begins a transfer of
            // leadership.
            MessageType::MsgSnapshot | MessageType::MsgTransferLeader => false,
            MessageType::MsgAppend => is_in_order(message),
            // A response can only refer to entries that this leader has.
            MessageType::MsgAppendResponse if self.is_leader() && term == self.term().0 => {
                index.max(reject_hint) <= log.last_index()
            }
            // A member only asks for votes when its whole log is on disk, so no real response can
            // arrive otherwise.
            MessageType::MsgRequestVoteResponse => is_persisted,
            // The only voter wins at once, and raft-rs then requires that its whole log is on disk.
            MessageType::MsgTimeoutNow => is_persisted || !self.is_alone(),
            _ => true,
        }
    }

    /// Looks in a leader's message for proof that the leader or this member lacks entries that it
    /// should have. A message of an earlier term proves nothing, since its sender no longer leads.
    pub(super) fn trouble_in(&self, message: &Message) -> Option<LostEntries> {
        let term = self.term().0;
        if message.term < term || (self.is_leader() && message.term == term) {
            return None;
        }
        let leader = node_of(message.from)?;
        let log = &self.raw.raft.raft_log;
        match message.msg_type {
            // A heartbeat names only entries that are committed and that this member has
            // acknowledged.
            MessageType::MsgHeartbeat if message.commit > log.last_index() => {
                Some(LostEntries::Lost {
                    leader,
                    acknowledged: LogIndex(message.commit),
                    last: LogIndex(log.last_index()),
                })
            }
            MessageType::MsgAppend => {
                let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
                let named = [(message.index, message.log_term)].into_iter().chain(entries);
                let mut committed = named.take_while(|(index, _)| *index <= log.committed);
                let store = self.raw.store();
                let differs =
                    |(index, term): &(u64, u64)| store.contradicts(LogIndex(*index), Term(*term));
                let older = committed.find(differs).map(|(index, _)| LostEntries::Older {
                    leader,
                    term: Term(message.term),
                    index: LogIndex(index),
                    committed: LogIndex(log.committed),
                });
                older.or_else(|| self.stale_entry(message, message.index, message.log_term))
            }
            MessageType::MsgRequestPreVoteResponse if message.reject => {
                self.stale_entry(message, message.commit, message.commit_term)
            }
            _ => None,
        }
    }

    /// Keeps a leader's heartbeat from committing entries of this follower that may differ from the
    /// leader's.
    ///
    /// A heartbeat's commit index comes without a term. If the follower's disk has lost a write, a
    /// restart may have brought back an entry at that index that had been truncated. This is
    /// impossible if the follower's log ends in the leader's term. Otherwise the follower only
    /// believes a commit index that comes with a term. An idle leader sends none, so the follower
    /// asks it for a pre-vote in the leader's own term. That changes nothing at the leader, whose
    /// refusal names the index and term of its last committed entry.
    pub(super) fn doubt_commit(&mut self, heartbeat: &mut Message) {
        let log = &self.raw.raft.raft_log;
        let term = heartbeat.term;
        if heartbeat.commit <= log.committed || log.last_term() == term || term < self.term().0 {
            return;
        }
        self.doubted = TermAndIndex { term, index: std::mem::take(&mut heartbeat.commit) };
        let msg_type = MessageType::MsgRequestPreVote;
        self.outbox.push_back(Message { msg_type, to: heartbeat.from, term, ..Message::default() });
    }

    /// Reports lost entries if this member has acknowledged the entry that a message names, and has
    /// another one in its place.
    fn stale_entry(&self, message: &Message, index: u64, term: u64) -> Option<LostEntries> {
        let TermAndIndex { term: doubted_in, index: acknowledged } = self.doubted;
        let committed = self.committed_index();
        let is_stale = message.term == doubted_in
            && (committed.0 + 1..=acknowledged).contains(&index)
            && self.raw.store().contradicts(LogIndex(index), Term(term));
        if !is_stale {
            return None;
        }
        let leader = node_of(message.from)?;
        Some(LostEntries::Lost { leader, acknowledged: LogIndex(acknowledged), last: committed })
    }

    /// Takes an entry that another member has committed. If this log lacks it, or has a different
    /// one there, returns the index and term of an entry that shows the conflict to that member.
    pub(crate) fn contradiction(&self, index: LogIndex, term: Term) -> Option<(LogIndex, Term)> {
        let store = self.raw.store();
        let last = self.last_index();
        if index > last {
            return Some((last, store.term_had(last)?));
        }
        if !store.contradicts(index, term) {
            return None;
        }
        Some((index, store.term_had(index)?))
    }
}

/// Whether the terms and indexes of a message are within the range that any member could send.
pub(super) fn has_valid_numbers(message: &Message) -> bool {
    let Message { term, log_term, index, commit, commit_term, reject_hint, .. } = *message;
    let numbers = [term, log_term, index, commit, commit_term, reject_hint];
    // Raft uses term 0 for messages that a member sends to itself.
    term > 0 && numbers.iter().all(|number| *number <= RAFT_NUMBER_MAX)
}

/// Whether the terms of a message's entries, and of the entry before them, are in a valid order.
fn is_in_order(message: &Message) -> bool {
    let mut last = message.log_term;
    let mut follows = |term: u64| {
        let is_next = term > 0 && (last..=message.term).contains(&term);
        last = term;
        is_next
    };
    let is_first = message.index == 0 && message.log_term == 0;
    (is_first || message.index > 0 && follows(message.log_term))
        && message
            .entries
            .iter()
            .all(|entry| entry.entry_type == EntryType::EntryNormal && follows(entry.term))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use raft::eraftpb::Entry;

    use super::*;
    use crate::replica::wire::MESSAGE_TYPES;
    use crate::replica::{Descriptor, Incoming, Members, RaftWork, ReplicaStart, Vote, wire};
    use hutong_protocol::model::position::Chain;
    use hutong_protocol::model::position::Position;

    fn place(index: u64) -> Descriptor {
        Descriptor { position: Position(index.min(1 << 40) << 12), bytes: 4096, crc: 7 }
    }

    /// Member 0 of a group of this size. Its disk has entries of these terms, and the first
    /// `applied` of them are checkpointed.
    fn member(of: u32, terms: &[u64], applied: usize) -> Replica {
        let last = applied.checked_sub(1).map_or(0, |last| terms[last]);
        let places = (1..).zip(terms).map(|(index, term)| (Term(*term), place(index)));
        let members = Members::formed((0..of).map(NodeId).collect());
        let vote = Vote { term: Term(terms.last().copied().unwrap_or(0)), voted_for: None };
        Replica::new(ReplicaStart {
            node: NodeId(0),
            members,
            vote,
            held_by_all: LogIndex(0),
            applied: Chain {
                index: LogIndex(applied as u64),
                term: Term(last),
                end: place(applied as u64).end(),
                crc: 0,
            },
            entries: places.skip(applied).collect(),
            may_be_lost: false,
            seed: 7,
        })
    }

    fn incoming(message: &Message) -> Incoming {
        let places: Vec<_> = message.entries.iter().map(|entry| place(entry.index)).collect();
        let mut bytes = Vec::new();
        wire::encode(message, &places, &mut bytes);
        Incoming::decode(NodeId(1), &mut bytes.as_slice()).expect("it was just encoded")
    }

    fn append(term: u64, previous: (u64, u64), terms: &[u64]) -> Message {
        let entries = (previous.0 + 1..).zip(terms);
        let entries = entries.map(|(index, term)| Entry { index, term: *term, ..Entry::default() });
        Message {
            msg_type: MessageType::MsgAppend,
            term,
            index: previous.0,
            log_term: previous.1,
            entries: entries.collect(),
            ..Message::default()
        }
    }

    #[test]
    fn a_member_that_has_less_than_it_acknowledged_hears_so_from_its_leader() {
        let mut member = member(3, &[1, 1, 2], 1);
        let mut heartbeat = Message {
            msg_type: MessageType::MsgHeartbeat,
            term: 2,
            commit: 3,
            ..Message::default()
        };
        assert_eq!(member.step(incoming(&heartbeat)), Ok(()));
        heartbeat.commit = 4;
        let leader = NodeId(1);
        let last = LogIndex(3);
        let lost = LostEntries::Lost { leader, acknowledged: LogIndex(4), last };
        assert_eq!(member.step(incoming(&heartbeat)), Err(lost));
        heartbeat.term = 1;
        assert_eq!(member.step(incoming(&heartbeat)), Ok(()), "it leads no more");
    }

    #[test]
    fn a_leader_that_lacks_what_is_committed_is_found_by_what_it_has_in_its_place() {
        let leader = NodeId(1);
        let term = Term(5);
        let committed = LogIndex(4);
        let older =
            |index| Err(LostEntries::Older { leader, term, index: LogIndex(index), committed });
        let step = |message| member(3, &[1, 1, 2, 2, 2], 4).step(incoming(&message));
        assert_eq!(step(append(5, (2, 1), &[5])), older(3));
        assert_eq!(step(append(5, (3, 5), &[])), older(3));
        assert_eq!(step(append(5, (3, 2), &[2, 5, 5])), Ok(()), "what isn't committed may go");
        assert_eq!(step(append(5, (1, 1), &[1, 2, 2])), Ok(()), "it sends what is here");
        // A leader whose log contradicts an entry that a follower has committed sends the index and
        // term of its own entry. The follower must report the conflict.
        let leader = member(3, &[1, 1, 5], 3);
        let (index, term) = leader.contradiction(LogIndex(4), Term(2)).unwrap();
        assert_eq!(step(append(5, (index.0, term.0), &[])), older(3));
        assert_eq!(leader.contradiction(LogIndex(2), Term(1)), None);
    }

    /// Mostly small numbers, which can be valid, and some that are too large.
    fn number() -> impl Strategy<Value = u64> {
        prop_oneof![20 => 0..9u64, 1 => Just(1 << 62), 1 => Just(u64::MAX - 1)]
    }

    fn any_message() -> impl Strategy<Value = Message> {
        let kinds = [&[MessageType::MsgAppend][..], &MESSAGE_TYPES].concat();
        let numbers = (number(), number(), number(), number(), number(), number(), number());
        let more = (any::<bool>(), -1..2i64, any::<bool>());
        let terms = prop::collection::vec(0..9u64, 0..4);
        let parts = (prop::sample::select(kinds), numbers, more, terms);
        parts.prop_map(|(msg_type, numbers, (reject, priority, is_transfer), terms)| {
            let (term, log_term, index, commit, commit_term, reject_hint, request_snapshot) =
                numbers;
            let terms = if index > 9 { vec![] } else { terms };
            let context = if is_transfer { &b"CampaignTransfer"[..] } else { b"" };
            Message {
                msg_type,
                commit,
                commit_term,
                reject,
                reject_hint,
                request_snapshot,
                priority,
                context: context.into(),
                ..append(term, (index, log_term), &terms)
            }
        })
    }

    /// An event for a member. It is either a message or, with `None`, the end of its disk writes
    /// followed by this many ticks.
    fn any_event() -> impl Strategy<Value = (Option<Message>, usize)> {
        (prop::option::weighted(0.7, any_message()), 0..25usize)
    }

    proptest! {
        #[test]
        fn no_message_ends_the_process(
            of in 1..4u32,
            applied in 0..6usize,
            campaigns: bool,
            events in prop::collection::vec(any_event(), 1..40),
        ) {
            let mut member = member(of, &[1, 1, 2, 2, 4], applied);
            if campaigns || of == 1 {
                member.campaign();
            }
            let mut votes = 0;
            let mut end = place(5).end();
            for (message, ticks) in events {
                match message {
                    Some(message) if member.step(incoming(&message)).is_err() => return Ok(()),
                    Some(_) => {}
                    None => {
                        (0..std::mem::take(&mut votes)).for_each(|_| member.on_vote_written());
                        member.on_flushed(end);
                        (0..ticks).for_each(|_| member.tick());
                    }
                }
                while let Some(work) = member.poll_work() {
                    match work {
                        RaftWork::WriteVote(_) => votes += 1,
                        RaftWork::Truncate { to, .. } => end = to,
                        RaftWork::Append { place, .. } => end = place.end(),
                        RaftWork::AppendEmpty { index, .. } => {
                            end = place(index.0).end();
                            member.placed(index, place(index.0));
                        }
                    }
                }
                while member.poll_message().is_some() {}
            }
        }
    }
}
