//! Lets a member vote while it installs a snapshot. It has discarded its log, and runs no Raft
//! meanwhile.
//!
//! Without this vote, a group that has lost one member would have no leader after a restart of the
//! node that sends the snapshot. The member only votes for a candidate that knows all entries of
//! the snapshot to be committed. Such a candidate has these entries, and would also get the vote if
//! the snapshot were complete.
//!
//! After a crash, a candidate may have these entries, and not know that they are committed. The
//! member's refusal then tells it that they are.

use raft::eraftpb::{Message, MessageType};

use crate::replica::guard::has_valid_numbers;
use crate::replica::{ELECTION_TICKS, Incoming, Outgoing, Vote, node_of};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{Chain, LogIndex, Term};

/// How many ticks without a leader pass before a member that installs a snapshot votes. The members
/// that have their logs should elect a leader by themselves first, since only they know the entries
/// that were acknowledged from memory.
const LEADERLESS_TICKS: usize = 10 * ELECTION_TICKS;

/// The last entry of the snapshot for which a member has discarded its journal. The discarded
/// journal had no later entry that anyone may rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Discarded {
    pub index: LogIndex,
    /// The entry's term. `None` after a restart, if the snapshot's in-progress file doesn't record
    /// it.
    pub term: Option<Term>,
}

impl Discarded {
    pub(crate) fn until(entry: &Chain) -> Discarded {
        Discarded { index: entry.index, term: Some(entry.term) }
    }
}

/// The facts about its group's leader that a replica keeps while it receives a snapshot, and so
/// runs no Raft. They decide whether it answers a request for a vote.
#[derive(Debug, Default)]
pub(crate) struct Ballot {
    /// The latest leader whose heartbeat has arrived. It may not serve requests yet.
    pub leader: Option<HeardLeader>,
    leaderless_ticks: usize,
}

/// A leader and its term. Of two, the one with the later term is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HeardLeader {
    pub term: Term,
    pub node: NodeId,
}

impl Ballot {
    pub(crate) fn tick(&mut self) {
        self.leaderless_ticks += 1;
    }

    /// Notes a leader's heartbeat. Returns whether it is the first one after at least
    /// `LEADERLESS_TICKS`.
    pub(crate) fn hear(&mut self, incoming: &Incoming) -> bool {
        let Message { msg_type, from, term, .. } = incoming.message;
        if msg_type != MessageType::MsgHeartbeat || !has_valid_numbers(&incoming.message) {
            return false;
        }
        self.leader =
            self.leader.max(node_of(from).map(|node| HeardLeader { term: Term(term), node }));
        std::mem::take(&mut self.leaderless_ticks) >= LEADERLESS_TICKS
    }

    /// The answer to a candidate, and the vote that must be on disk before it is sent. `known` is
    /// the member's term, and `discarded` the snapshot's last entry.
    pub(crate) fn answer(
        &self,
        request: &Incoming,
        known: Term,
        discarded: Discarded,
    ) -> Option<(Outgoing, Option<Vote>)> {
        let Message { msg_type, from, term, commit, .. } = request.message;
        let (msg_type, binds) = match msg_type {
            MessageType::MsgRequestPreVote => (MessageType::MsgRequestPreVoteResponse, false),
            MessageType::MsgRequestVote => (MessageType::MsgRequestVoteResponse, true),
            _ => return None,
        };
        // A member without a term has lost its vote file, and may have voted in any term.
        let may_vote = self.leaderless_ticks >= LEADERLESS_TICKS && known > Term(0);
        // A request that is marked as a refusal only tells where its sender's log ends.
        if !may_vote || request.message.reject || !has_valid_numbers(&request.message) {
            return None;
        }
        let to = node_of(from)?;
        let mut message = Message { msg_type, to: from, term, ..Message::default() };
        if commit < discarded.index.0 {
            // The candidate doesn't know that the last entry of this replica's snapshot is
            // committed, so the vote is refused. The refusal names that entry, which the candidate
            // commits if its log has it. Raft only reads a refusal of its own term, which for a
            // pre-vote is one below the term in the request.
            message.commit = discarded.index.0;
            message.commit_term = discarded.term?.0;
            message.reject = true;
            message.term = term - u64::from(!binds);
        }
        if message.term <= known.0 {
            // This replica already knows the requested term or a later one. It refuses the vote,
            // and tells the candidate which term to get past.
            message.reject = true;
            message.term = known.0;
        }
        let vote = Vote { term: Term(term), voted_for: Some(to) };
        let vote = (binds && !message.reject).then_some(vote);
        Some((Outgoing { to, places: Vec::new(), message }, vote))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use MessageType::{MsgHeartbeat, MsgRequestPreVote, MsgRequestVote};

    fn message(msg_type: MessageType, term: u64, commit: u64) -> Incoming {
        let message = Message { msg_type, from: 3, term, commit, ..Message::default() };
        Incoming { places: Vec::new(), message }
    }

    #[test]
    fn only_a_candidate_that_has_the_snapshot_gets_the_vote_of_a_new_term() {
        let mut ballot = Ballot::default();
        let ask = |ballot: &Ballot, kind, term, commit, known| {
            let discarded = Discarded { index: LogIndex(20), term: None };
            let answer = ballot.answer(&message(kind, term, commit), Term(known), discarded);
            answer.map(|(sent, vote)| (sent.message.term, sent.message.reject, vote))
        };
        (0..LEADERLESS_TICKS).for_each(|_| ballot.tick());
        let vote = Vote { term: Term(6), voted_for: Some(NodeId(2)) };
        assert_eq!(ask(&ballot, MsgRequestVote, 6, 20, 5), Some((6, false, Some(vote))));
        assert_eq!(ask(&ballot, MsgRequestPreVote, 6, 20, 5), Some((6, false, None)));
        assert_eq!(ask(&ballot, MsgRequestVote, 6, 20, 6), Some((6, true, None)));
        assert_eq!(ask(&ballot, MsgRequestPreVote, 6, 20, 8), Some((8, true, None)));
        assert_eq!(ask(&ballot, MsgRequestVote, 6, 19, 5), None, "it may lack an entry");
        assert_eq!(ask(&ballot, MsgRequestVote, 6, 20, 0), None, "earlier votes are unknown");
        assert_eq!(ask(&ballot, MsgRequestVote, u64::MAX, 20, 5), None);
        assert!(!ballot.hear(&message(MsgHeartbeat, u64::MAX, 0)));
        assert!(ballot.hear(&message(MsgHeartbeat, 5, 0)));
        assert_eq!(ballot.leader, Some(HeardLeader { term: Term(5), node: NodeId(2) }));
        assert_eq!(ask(&ballot, MsgRequestVote, 6, 20, 5), None, "there is a leader");
    }

    #[test]
    fn a_candidate_that_may_lack_the_snapshot_is_refused_and_told_its_last_entry() {
        let ballot = Ballot { leader: None, leaderless_ticks: LEADERLESS_TICKS };
        let discarded = Discarded { index: LogIndex(20), term: Some(Term(4)) };
        for (kind, asked, told) in
            [(MsgRequestVote, 8, 8), (MsgRequestPreVote, 8, 7), (MsgRequestPreVote, 1, 5)]
        {
            let (sent, vote) =
                ballot.answer(&message(kind, asked, 19), Term(5), discarded).unwrap();
            let Message { reject, term, commit, commit_term, .. } = sent.message;
            assert_eq!((reject, term, commit, commit_term, vote), (true, told, 20, 4, None));
        }
    }
}
