//! How a member takes part in elections while it installs a snapshot.

use super::{InstallStage, InstallWork};
use crate::replica::Incoming;
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::time::Time;

impl RaftGroup {
    /// Handles a Raft message while the member receives a snapshot. The member may still vote.
    pub(crate) fn hear_while_installing(&mut self, incoming: &Incoming) {
        let Some(install) = &mut self.install else { return };
        if install.ballot.hear(incoming) {
            // The member reports to the new leader at once, since that leader must hear from it
            // within an election timeout.
            install.heard = Time(0);
        }
        // The member only votes while the in-progress file on disk says that its journal is
        // discarded. A restart also uses the vote file to tell whether the journal has lost
        // entries, so the vote file must not be written at other times.
        let may_write = install.marked && install.stage != InstallStage::Finishing;
        let takes_part = !self.following.is_closed() && !self.following.is_withdrawn();
        if may_write
            && takes_part
            && self.log.is_vote_on_disk()
            && install.for_candidate.is_none()
            && let Some(discarded) = install.discarded
            && let Some((answer, vote)) =
                install.ballot.answer(incoming, self.log.replica.term(), discarded)
        {
            if let Some(vote) = vote {
                self.log.vote_without_raft(vote);
            }
            install.for_candidate = Some(Box::new(answer));
        }
    }

    /// Writes the vote file, and then answers the candidate.
    pub(super) fn vote(&mut self, work: &mut Vec<InstallWork>) {
        work.extend(self.log.poll_vote().map(|(at, buffer)| InstallWork::WriteVote { at, buffer }));
        if self.log.is_vote_on_disk() {
            work.extend(self.install_mut().for_candidate.take().map(InstallWork::Send));
        }
    }
}
