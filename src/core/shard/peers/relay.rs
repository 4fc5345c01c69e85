//! Relays requests about a Raft group around failed links, through other nodes (source routing).
//!
//! Raft needs a link from the leader to each member, and among four nodes or more there may be no
//! node that has them all. So a shard that has lost its link to a running node wraps its requests,
//! and lists the nodes that must forward them. Each answer returns along the same route.
//!
//! A relayed request may be lost, or overtake one that is stuck in the failed link. Loss and
//! reordering also happen when a leader changes, so the senders already handle both.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::shard::boundary::gossip::Overview;
use crate::shard::boundary::output::ResponseSlice;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::Peers;
use crate::shard::peers::kinds::{AnswerKind, RequestKind};
use crate::shard::peers::link::Purpose;
use crate::shard::peers::wire::{NotUnderstood, RelayRoute, Request};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::time::Time;

/// Requests are only relayed once the direct link has been missing for this long. Shorter gaps are
/// normal when the other node has just started or died.
const RELAY_AFTER: Duration = Duration::from_secs(2);

/// The byte that a relaying node puts in front of an answer that it passes back. An answer without
/// it means that the request or its answer is lost.
pub(super) const ANSWERED: u8 = 1;

/// The running nodes to which this shard has no link, and the relay routes to them.
#[derive(Debug, Default)]
pub(super) struct RelayRoutes {
    missed_since: BTreeMap<NodeId, Time>,
    /// The route to each node without a direct link: a neighbour first, and the node itself last.
    ways: BTreeMap<NodeId, Vec<NodeId>>,
}

impl RelayRoutes {
    #[inline(always)]
    pub fn leads_to(&self, node: NodeId) -> bool {
        self.ways.contains_key(&node)
    }
}

impl Peers {
    /// Recomputes the relay routes. Returns the nodes whose routes have changed, since requests
    /// that are on their way to them may be lost.
    pub(crate) fn plan_relay_routes(&mut self, overview: &Overview, now: Time) -> BTreeSet<NodeId> {
        let working = self.up.iter().filter(|(_, link)| self.links[*link].works(now));
        let neighbours = BTreeSet::from_iter(working.map(|(place, _)| place.node));
        let before = std::mem::take(&mut self.relay_routes);
        let RelayRoutes { missed_since, ways } = &mut self.relay_routes;
        for &node in overview.running.difference(&neighbours) {
            let since = before.missed_since.get(&node).copied().unwrap_or(now);
            missed_since.insert(node, since);
            if now.since(since) >= RELAY_AFTER {
                ways.extend(overview.way(&neighbours, node).map(|way| (node, way)));
            }
        }
        let nodes = before.ways.keys().chain(ways.keys()).copied();
        nodes.filter(|node| before.ways.get(node) != ways.get(node)).collect()
    }

    /// Whether requests about groups can be sent to a node, directly or by a relay route.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.is_up(node) || self.relay_routes.leads_to(node)
    }

    /// All nodes to which requests can be sent, directly or by a relay route.
    pub(crate) fn nodes_reached(&self) -> BTreeSet<NodeId> {
        self.nodes_up().chain(self.relay_routes.ways.keys().copied()).collect()
    }

    /// Sends a request along the relay route to a node. Returns whether it was sent.
    #[cold]
    pub(super) fn ask_by_relay(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        asked: Purpose,
        request: impl FnOnce(&mut Vec<u8>),
        buffers: Vec<ResponseSlice>,
    ) -> bool {
        let way = &self.relay_routes.ways[&to];
        let route = RelayRoute { group, origin: self.hello.node, onward: way[1..].to_vec() };
        let place = self.place_of(way[0], group);
        let asked = Box::new(asked);
        let wrapper = Request::Relay { route, request: &[] };
        self.ask_with(place, Purpose::ByRelay { to, asked }, &wrapper, request, buffers)
    }

    /// Passes a relayed request on, or handles it if it is meant for this node.
    #[cold]
    pub(super) fn on_relay(
        &mut self,
        mut route: RelayRoute,
        request: &Bytes,
        reply: ReplyTo,
        now: Time,
    ) -> Result<(), String> {
        if route.onward.is_empty() {
            let unwrapped = Request::decode(request).map_err(|error| error.to_string())?;
            let kind = unwrapped.kind().filter(|kind| may_be_relayed(*kind));
            if kind.ok_or_else(|| NotUnderstood.to_string())?.answer() == AnswerKind::Empty {
                self.answer(reply, |_| {});
            }
            return self.handle(route.origin, unwrapped, reply, request, now);
        }
        let next = route.onward.remove(0);
        let group = route.group;
        let asked = Purpose::Relayed { reply, is_last: route.onward.is_empty() };
        let wrapper = Request::Relay { route, request: &[] };
        let buffers = vec![ResponseSlice::Bytes(request.clone())];
        // A request is only forwarded over a link that works. If it got stuck in a silent link, its
        // missing answer would also block the working link by which it has come.
        if !self.hears(next, group, now)
            || !self.ask_with(self.place_of(next, group), asked, &wrapper, |_| {}, buffers)
        {
            self.answer(reply, |_| {});
        }
        Ok(())
    }
}

/// Whether a request of this kind may be relayed. Requests that refer to the connection on which
/// they arrive may not.
fn may_be_relayed(kind: RequestKind) -> bool {
    !matches!(kind, RequestKind::Relay | RequestKind::Refuse | RequestKind::Epoch)
}
