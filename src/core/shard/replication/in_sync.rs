//! On a leader: which followers have caught up, for the in-sync replicas of Kafka's metadata.
//!
//! Any majority acknowledges a record, so nothing in the broker depends on this list. But operators
//! and their scripts wait for it before they stop the next node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shard::boundary::gossip::InSync;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::counting::LAG_MAX;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{LogIndex, Term};
use hutong_protocol::model::time::Time;

/// A follower has caught up once its disk has all that was committed this long ago. Under load, the
/// slowest follower never has the very last entry.
const CAUGHT_UP: Duration = Duration::from_millis(500);

/// The connected followers of a leader in one term.
#[derive(Debug, Default)]
pub(super) struct Followers {
    term: Term,
    by_node: BTreeMap<NodeId, Follower>,
}

#[derive(Debug)]
struct Follower {
    is_in_sync: bool,
    /// The entry that the follower must reach next, which was the last committed one at the time
    /// `since`.
    goal: LogIndex,
    since: Time,
}

impl RaftGroup {
    /// Updates which followers are in sync, on each tick. Returns the in-sync replicas if this node
    /// leads and they have changed.
    pub(crate) fn check_followers(
        &mut self,
        now: Time,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<InSync> {
        if !self.log.is_serving() {
            return None;
        }
        let replica = &self.log.replica;
        let Followers { term, by_node } = &mut self.followers;
        let mut has_changed = std::mem::replace(term, replica.term()) != *term;
        if has_changed {
            by_node.clear();
        }
        let takes_part = |node: &NodeId| is_up(*node) && !self.snapshots.needs(*node);
        let count = by_node.len();
        by_node.retain(|node, _| takes_part(node) && replica.voters().contains(node));
        has_changed |= by_node.len() != count;
        let goal = replica.committed_index();
        for node in replica.voters().iter().copied().filter(takes_part) {
            let follower =
                by_node.entry(node).or_insert(Follower { is_in_sync: false, goal, since: now });
            let was_in_sync = follower.is_in_sync;
            let lag = now.since(follower.since);
            follower.is_in_sync &= lag < LAG_MAX;
            if replica.matched(node) >= follower.goal && replica.hears(node) {
                *follower = Follower {
                    is_in_sync: follower.is_in_sync || lag <= CAUGHT_UP,
                    goal,
                    since: now,
                };
            }
            has_changed |= follower.is_in_sync != was_in_sync;
        }
        let in_sync = by_node.iter().filter(|(_, follower)| follower.is_in_sync);
        let nodes = in_sync.map(|(node, _)| *node).chain([replica.node()]);
        has_changed.then(|| InSync { group: self.log.id, term: *term, nodes: nodes.collect() })
    }
}
