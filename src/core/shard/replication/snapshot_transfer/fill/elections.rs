//! How a member takes part in elections while it installs a snapshot.

use super::{FillWork, Stage};
use crate::replica::Incoming;
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::time::Time;

impl RaftGroup {
    /// Handles a Raft message while the member receives a snapshot. The member may still vote.
    pub(crate) fn hear_while_filling(&mut self, incoming: &Incoming) {
        let Some(filling) = &mut self.filling else { return };
        if filling.ballot.hear(incoming) {
            // The member reports to the new leader at once, since that leader must hear from it
            // within an election timeout.
            filling.heard = Time(0);
        }
        // The member only votes while the in-progress file on disk says that its journal is
        // discarded. A restart also uses the vote file to tell whether the journal has lost
        // entries, so the vote file must not be written at other times.
        let may_write = filling.marked && filling.stage != Stage::Finishing;
        let takes_part = !self.following.is_closed() && !self.following.is_withdrawn();
        if may_write
            && takes_part
            && self.log.is_vote_on_disk()
            && filling.for_candidate.is_none()
            && let Some(given_up) = filling.given_up
            && let Some((answer, vote)) =
                filling.ballot.answer(incoming, self.log.replica.term(), given_up)
        {
            if let Some(vote) = vote {
                self.log.vote_without_raft(vote);
            }
            filling.for_candidate = Some(Box::new(answer));
        }
    }

    /// Writes the vote file, and then answers the candidate.
    pub(super) fn vote(&mut self, work: &mut Vec<FillWork>) {
        work.extend(self.log.poll_vote().map(|(at, page)| FillWork::WriteVote { at, page }));
        if self.log.is_vote_on_disk() {
            work.extend(self.filling_mut().for_candidate.take().map(FillWork::Send));
        }
    }
}
