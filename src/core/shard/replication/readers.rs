//! Which followers consumers may read from, so that records needn't leave their racks (KIP-392).

use std::time::Duration;

use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::time::Time;

/// How often the leader samples the commit index. Consumers are only sent to a follower that has
/// reached the sample before the last.
const NOTE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a follower counts as alive after Raft has last heard it. Raft resets its list of heard
/// followers at each election timeout, and this time bridges the gap until the next heartbeat.
const HEARD_FOR: Duration = Duration::from_millis(150);

impl RaftGroup {
    /// Updates the state for reads from followers, on each tick. Returns true if this node has just
    /// stopped serving such reads, so that its consumers must go to the leader.
    pub(crate) fn poll_readers(&mut self, now: Time) -> bool {
        let committed = self.log.replica.committed_index();
        if self.readers.next_note <= now {
            self.readers.committed = [self.readers.committed[1], committed];
            self.readers.next_note = now + NOTE_INTERVAL;
        }
        let replica = &self.log.replica;
        let heard_until = &mut self.readers.heard_until;
        heard_until.retain(|_, until| now < *until);
        let heard = replica.voters().iter().filter(|node| replica.hears(**node));
        heard_until.extend(heard.map(|node| (*node, now + HEARD_FOR)));
        let may_read = !self.log.replica.is_leader()
            && self.hears_leader()
            && self.is_current()
            && self.uncounted().is_none();
        std::mem::replace(&mut self.readers.may_read, may_read) && !may_read
    }

    /// Whether this node is a follower that serves the consumers of its rack.
    pub(crate) fn serves_own_rack(&self) -> bool {
        self.readers.may_read && !self.is_installing()
    }

    /// The followers to which this leader may send consumers.
    pub(crate) fn readable_followers(&self, now: Time) -> impl Iterator<Item = NodeId> {
        let replica = &self.log.replica;
        replica.voters().iter().copied().filter(move |node| {
            self.readers.heard_until.contains_key(node)
                && replica.matched(*node) >= self.readers.committed[0]
                && self.disk_health.is_healthy(*node, now)
                && !self.snapshots.needs(*node)
        })
    }
}
