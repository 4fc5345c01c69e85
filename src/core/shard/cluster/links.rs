//! On shard 0: which nodes run, and which of them don't reach each other.
//!
//! Each node sends news that names the nodes which it hears. A third node passes that news on to
//! the nodes that lack a link to its origin. So all nodes that are connected in any way come to the
//! same picture. In a healthy cluster, nothing is passed on.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shard::boundary::news::{Overview, Staleness};
use crate::shard::peers::news_wire::News;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::time::Time;

/// How long a node's news about its links stays valid.
const NEWS_LIFE: Duration = Duration::from_secs(3);
/// The age of a node's news grows by this much with each node that passes it on, so that no news
/// circles forever.
const HOP: Duration = Duration::from_millis(100);
/// A link has failed once it is missing for this long. A node that has just started is dialed
/// within a second, and the news of that takes another half.
const MISSING_MAX: Duration = Duration::from_secs(2);

/// The latest news of all nodes, this one included.
#[derive(Debug, Default)]
pub(crate) struct Links {
    news: BTreeMap<NodeId, Held>,
    /// Since when the link between two running nodes is missing. Each pair is here both ways.
    missing: BTreeMap<(NodeId, NodeId), Time>,
}

#[derive(Debug)]
struct Held {
    news: News,
    expires: Time,
}

impl Links {
    /// Stores the news of a node, unless newer news of that node is known. Returns whether it was
    /// stored.
    pub fn hear(&mut self, news: &News, now: Time) -> bool {
        let expires = now + NEWS_LIFE.saturating_sub(Duration::from_millis(news.age_ms.into()));
        let is_latest = self.news.get(&news.node).is_none_or(|held| held.expires <= expires);
        if is_latest {
            self.news.insert(news.node, Held { news: news.clone(), expires });
        }
        is_latest
    }

    /// Forgets the news of nodes that have left the cluster. No link to them is missing.
    pub fn keep_only(&mut self, members: &[NodeId]) {
        self.news.retain(|node, _| members.contains(node));
    }

    /// The latest news of a node, unless it is too old.
    pub fn news_of(&self, node: NodeId) -> Option<&News> {
        self.news.get(&node).map(|held| &held.news)
    }

    /// The connection to a node was closed, so the news that came straight from that node no longer
    /// shows that it runs. The news stays if the link had already failed, since such a link may
    /// open and close again and again.
    pub fn on_down(&mut self, own: NodeId, node: NodeId, now: Time) {
        let has_failed =
            self.missing.get(&(own, node)).is_some_and(|since| now.since(*since) >= MISSING_MAX);
        if !has_failed && self.news.get(&node).is_some_and(|held| held.news.age_ms == 0) {
            self.news.remove(&node);
        }
    }

    /// The news of third nodes that the node `own` must pass on to another one.
    pub fn to_pass_on(&self, own: NodeId, to: NodeId, now: Time) -> impl Iterator<Item = News> {
        let lacks = move |node| node != own && node != to && !self.are_linked(node, to);
        self.news.values().filter(move |held| lacks(held.news.node)).map(move |held| {
            let age = NEWS_LIFE + HOP - held.expires.since(now);
            News { age_ms: age.as_millis() as u32, ..held.news.clone() }
        })
    }

    fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        let hears =
            |node, from| self.news.get(&node).is_some_and(|held| held.news.hears.contains(&from));
        hears(one, other) && hears(other, one)
    }

    /// Forgets old news, and sums up for the node `own` which nodes run, which are out of date, and
    /// which don't reach each other.
    pub fn overview(&mut self, own: NodeId, staleness: Staleness, now: Time) -> Overview {
        self.news.retain(|_, held| now < held.expires);
        let before = std::mem::take(&mut self.missing);
        let mut overview = Overview { own: staleness, ..Overview::default() };
        for (&node, held) in &self.news {
            if node != own {
                overview.running.insert(node);
                overview.spaces.extend(held.news.space.map(|space| (node, space)));
            }
            if held.news.is_out_of_date {
                overview.out_of_date.insert(node);
            }
            for &other in self.news.keys() {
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
