//! Dials nodes that should have dialed this one.
//!
//! Of two nodes, the one with the lower id dials, at the address that it was given for the other.
//! If the other node runs at a different address, or another process uses its id, that node would
//! wait forever, and no log would say why. So a node that hasn't been dialed for a while dials the
//! missing node itself. Either the handshake succeeds, or both sides learn the reason.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shard::peers::Peers;
use crate::shard::peers::link::RemoteShard;
use hutong_protocol::model::ids::{NodeId, ShardId};
use hutong_protocol::model::time::Time;

/// How long a node may be missing before this one dials it. A running node dials at least once a
/// second, so two nodes hardly ever dial each other at the same time.
const DIAL_TIMEOUT: Duration = Duration::from_millis(1500);

/// How often this node checks for nodes that should have dialed it.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);

/// The nodes that should have dialed this one but aren't connected.
#[derive(Debug, Default)]
pub(crate) struct Missed {
    /// When this node dials each of the missing nodes.
    dial_at: BTreeMap<NodeId, Time>,
    next_check: Time,
}

impl Peers {
    /// Dials the nodes that should have dialed this one, each time that `DIAL_TIMEOUT` has passed.
    pub(super) fn greet_missed(&mut self, now: Time) {
        if now < self.missed.next_check {
            return;
        }
        self.missed.next_check = now + CHECK_INTERVAL;
        let own = self.hello.node;
        let lower = self.members.iter().copied().filter(|node| *node < own);
        let missed: Vec<NodeId> = lower.filter(|node| !self.is_up(*node)).collect();
        self.missed.dial_at.retain(|node, _| missed.contains(node));
        for node in missed {
            let dial_at = self.missed.dial_at.entry(node).or_insert(now + DIAL_TIMEOUT);
            if *dial_at > now {
                continue;
            }
            *dial_at = now + DIAL_TIMEOUT;
            let mut places = self.places_on(node);
            places.insert(RemoteShard { node, shard: ShardId(0) });
            places.into_iter().for_each(|place| self.dials.want_once(place, now));
        }
    }
}
