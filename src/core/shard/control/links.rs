//! A gossip-based failure detector. It finds out which nodes run, and which of them
//! don't reach each other.
//!
//! Each node's gossip names the nodes that it hears. A third node forwards that gossip to the nodes
//! that have no link to its origin. So all nodes that are connected in any way come to the same
//! view. In a healthy cluster, nothing is forwarded.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shard::boundary::gossip::{Overview, Staleness};
use crate::shard::peers::wire::gossip::Gossip;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::time::Time;

/// How long a node's gossip about its links stays valid.
const GOSSIP_LIFETIME: Duration = Duration::from_secs(3);
/// Each node that forwards gossip adds this much to its age, so that no gossip circulates forever.
const HOP: Duration = Duration::from_millis(100);
/// A link counts as failed once it is missing for this long. A node that has just started is dialed
/// within a second, and the gossip about the new link takes another half second.
const MISSING_MAX: Duration = Duration::from_secs(2);

/// The latest gossip of all nodes, this one included.
#[derive(Debug, Default)]
pub(crate) struct Links {
    gossip: BTreeMap<NodeId, Held>,
    /// Since when the link between two running nodes is missing. Each pair is here both ways.
    missing: BTreeMap<(NodeId, NodeId), Time>,
    /// Each node's memory for replicated state. It outlives the gossip, since the state must still
    /// fit when the node is back.
    state_budgets: BTreeMap<NodeId, usize>,
}

#[derive(Debug)]
struct Held {
    gossip: Gossip,
    expires: Time,
}

impl Links {
    /// Stores the gossip of a node, unless newer gossip of that node is known. Returns whether it
    /// was stored.
    pub fn hear(&mut self, gossip: &Gossip, now: Time) -> bool {
        let expires =
            now + GOSSIP_LIFETIME.saturating_sub(Duration::from_millis(gossip.age_ms.into()));
        let is_latest = self.gossip.get(&gossip.node).is_none_or(|held| held.expires <= expires);
        if is_latest {
            self.state_budgets.extend(gossip.state_budget.map(|bytes| (gossip.node, bytes)));
            self.gossip.insert(gossip.node, Held { gossip: gossip.clone(), expires });
        }
        is_latest
    }

    /// Forgets the gossip of nodes that have left the cluster, so that no link to them counts as
    /// missing.
    pub fn keep_only(&mut self, members: &[NodeId]) {
        self.gossip.retain(|node, _| members.contains(node));
        self.state_budgets.retain(|node, _| members.contains(node));
    }

    /// The latest gossip of a node, unless it has expired.
    pub fn gossip_of(&self, node: NodeId) -> Option<&Gossip> {
        self.gossip.get(&node).map(|held| &held.gossip)
    }

    /// Called when the connection to a node was closed. Drops the gossip that came directly from
    /// that node, since the node may have stopped. The gossip stays if the link had already failed,
    /// since such a link may open and close again and again while the node runs.
    pub fn on_down(&mut self, own: NodeId, node: NodeId, now: Time) {
        let has_failed =
            self.missing.get(&(own, node)).is_some_and(|since| now.since(*since) >= MISSING_MAX);
        if !has_failed && self.gossip.get(&node).is_some_and(|held| held.gossip.age_ms == 0) {
            self.gossip.remove(&node);
        }
    }

    /// The gossip of third nodes that this node (`own`) must forward to the node `to`, because they
    /// have no direct link to it.
    pub fn to_pass_on(&self, own: NodeId, to: NodeId, now: Time) -> impl Iterator<Item = Gossip> {
        let lacks = move |node| node != own && node != to && !self.are_linked(node, to);
        self.gossip.values().filter(move |held| lacks(held.gossip.node)).map(move |held| {
            let age = GOSSIP_LIFETIME + HOP - held.expires.since(now);
            Gossip { age_ms: age.as_millis() as u32, ..held.gossip.clone() }
        })
    }

    fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        let hears = |node, from| {
            self.gossip.get(&node).is_some_and(|held| held.gossip.hears.contains(&from))
        };
        hears(one, other) && hears(other, one)
    }

    /// Forgets expired gossip, and sums up for this node (`own`) which nodes run, which are out of
    /// date, and which don't reach each other.
    pub fn overview(&mut self, own: NodeId, staleness: Staleness, now: Time) -> Overview {
        self.gossip.retain(|_, held| now < held.expires);
        let before = std::mem::take(&mut self.missing);
        let state_budgets = self.state_budgets.clone();
        let mut overview = Overview { own: staleness, state_budgets, ..Overview::default() };
        overview.state_budgets.remove(&own);
        for (&node, held) in &self.gossip {
            if node != own {
                overview.running.insert(node);
                overview.spaces.extend(held.gossip.space.map(|space| (node, space)));
            }
            if held.gossip.is_out_of_date {
                overview.out_of_date.insert(node);
            }
            for &other in self.gossip.keys() {
                if other == node || self.are_linked(node, other) {
                    continue;
                }
                let since = before.get(&(node, other)).copied().unwrap_or(now);
                self.missing.insert((node, other), since);
                if now.since(since) >= MISSING_MAX {
                    overview.unreached.entry(node).or_default().push(other);
                }
            }
        }
        overview
    }
}
