//! The advice in `hutong cluster status` on how a healthy cluster could do better. It is about
//! limits that are near, racks, the numbers of brokers and journals, topics that can't use all
//! shards, and queues that hold records back.

use std::collections::{BTreeMap, BTreeSet};

use super::change::Cluster;
use super::config;
use super::found::{ClusterState, list};
use crate::output::plural;
use hutong_client::queue::holding::{SubscribedQueues, subscriptions};
use hutong_client::quorum::Led;
use hutong_client::topic::moves::{list_at_seed, places_at};
use hutong_core::metadata::layout::Layout;
use hutong_core::metadata::layout::growth::Supply;
use hutong_core::metadata::placement::JOURNALS_PER_NODE;
use hutong_protocol::kafka::move_fields::{ListedMove, Listing};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::text::printable;

/// The status warns above this number of brokers. librdkafka takes a thread and two file
/// descriptors for each broker, so about 500 brokers use up the usual limit of 1,024 open files.
const BROKERS_MANY: usize = 400;
/// The usual number of replicas of a Raft group. Group 0 has a replica on every node, so it has
/// more than that in a larger cluster.
const REPLICAS_USUAL: usize = 3;

/// What an operator can do about a queue that holds records back.
const QUEUE_CURE: &str = "start their consumers, or delete the share groups that nobody \
                                     needs with 'hutong group delete'";

/// How a topic is spread over Raft groups.
#[derive(Default)]
struct TopicSpread {
    partitions: usize,
    groups: BTreeSet<RaftGroupId>,
    /// Whether a balance would move a partition now.
    would_move: bool,
    /// Whether some partition is pinned, or stays for another reason.
    stays: bool,
}

impl TopicSpread {
    /// Whether the advice to move the topic's partitions would help. `is_next_step` says whether
    /// the cluster has the groups for that already.
    fn may_move(&self, is_next_step: bool) -> bool {
        if is_next_step { self.would_move } else { !self.stays }
    }
}

type Topics = BTreeMap<String, TopicSpread>;

impl Cluster<'_> {
    /// The advice for the cluster's status: one sentence for each thing that an operator should
    /// know.
    pub(super) fn advice(&self, found: &ClusterState) -> Vec<String> {
        let brokers: usize = found.nodes.iter().filter_map(|node| node.shards).sum();
        let near_limits = found.nodes.iter().flat_map(|node| &node.health.near_limits);
        let near_limits = BTreeSet::from_iter(near_limits.map(|warning| printable(warning)));
        let mut all = Vec::from_iter(near_limits);
        if brokers > BROKERS_MANY {
            all.push(format!(
                "clients see {brokers} brokers, and librdkafka takes a thread and two open files \
                 for each: start the nodes with fewer --shards, or raise the clients' ulimit -n"
            ));
        }
        all.extend(self.of_queues(found));
        // Below the floor, the next step is the upgrade, which the status names by itself.
        let layout = found.layout.as_ref().filter(|_| found.level >= Some(FeatureLevel::FLOOR));
        let Some(layout) = layout else { return all };
        let journals = self.journals_per_node(found);
        if layout.count_members() == 1 && brokers == 1 && journals.is_none() {
            return all;
        }
        // If the topics can't be read, the rest of the status is still worth showing.
        let topics = self.topics().unwrap_or_default();
        let told = self.loads(found).ok();
        let (loads, supply) = told.map(|told| (told.loads, told.supply)).unwrap_or_default();
        if layout.count_members() > 1 {
            all.extend(of_racks(found, layout, loads.pinned));
            all.extend(of_catalog(layout, &topics));
        }
        all.extend(supply.as_ref().and_then(|supply| of_supply(supply, journals, &topics)));
        all.extend(of_topics(layout, supply.as_ref(), &topics));
        all.extend(journals.and_then(|journals| of_journals(layout, journals, brokers, &topics)));
        all
    }

    /// Names the queues that keep records beyond their retention, as far as this login may see.
    fn of_queues(&self, found: &ClusterState) -> Option<String> {
        // Listing the groups of a cluster with a failing node could keep the status waiting.
        let is_well = found.nodes.iter().all(|node| node.problem.is_none());
        if !is_well || found.level < Some(FeatureLevel::FLOOR) {
            return None;
        }
        let all = subscriptions(&mut self.client().ok()?, |_| true).ok()?;
        let holding = all.iter().filter(|queue| queue.state.held > 0).map(|queue| {
            format!("{} ({})", queue_name(queue), plural(queue.state.held as usize, "record"))
        });
        let names = Some(list(&Vec::from_iter(holding))).filter(|names| !names.is_empty())?;
        Some(format!(
            "these queues keep records beyond their retention, so the disks fill up: {names}; \
             {QUEUE_CURE}"
        ))
    }

    /// The value of `hutong.journals.per.node`. `None` if it sets no limit, or if this login can't
    /// read it.
    fn journals_per_node(&self, found: &ClusterState) -> Option<usize> {
        // Reading a setting from a cluster with a failing node could keep the status waiting.
        let is_well = found.nodes.iter().all(|node| node.problem.is_none());
        if !is_well {
            return None;
        }
        let mut client = self.client().ok()?;
        let settings = config::read(&mut client).ok()?;
        let setting = settings.iter().find(|setting| setting.name.as_str() == JOURNALS_PER_NODE)?;
        setting.value.as_ref()?.parse().ok().filter(|journals| *journals > 0)
    }

    /// The topics that this login may describe.
    fn topics(&self) -> anyhow::Result<Topics> {
        let mut client = self.client()?;
        let mut topics = Topics::new();
        for ((name, _), place) in places_at(client.any(), &[])? {
            let spread = topics.entry(printable(&name)).or_default();
            spread.partitions += 1;
            spread.groups.insert(place.group);
        }
        // A login that may not see the plan is given no advice that depends on it.
        for ((name, _), listed) in list_at_seed(&mut client, Listing::Proposed).unwrap_or_default()
        {
            if let Some(spread) = topics.get_mut(&printable(&name)) {
                spread.would_move |= matches!(listed, ListedMove::Proposed { .. });
                spread.stays |= matches!(listed, ListedMove::Stays(_));
            }
        }
        Ok(topics)
    }
}

/// A share group with its topic, for a list of queues.
fn queue_name(queue: &SubscribedQueues) -> String {
    format!("{} in topic {}", printable(&queue.group), printable(&queue.topic))
}

/// Advice for a cluster whose partitions lie in too many journals for its disks, or in too few to
/// use all its CPUs.
fn of_journals(layout: &Layout, journals: usize, shards: usize, topics: &Topics) -> Option<String> {
    let used = BTreeSet::from_iter(topics.values().flat_map(|topic| &topic.groups));
    let held = |node| used.iter().filter(|group| layout.holders(***group).contains(node)).count();
    let (most, node) = layout.nodes.keys().map(|node| (held(node), node)).max()?;
    if most > 2 * journals {
        return Some(format!(
            "node {node} has partitions in {most} journals, though {JOURNALS_PER_NODE} is \
             {journals}: if its disk is at its limit of operations, rent more of them, or copy \
             busy topics into new ones"
        ));
    }
    (most >= journals && used.len() < shards).then(|| {
        format!(
            "only {} of {shards} shards can lead partitions, since {JOURNALS_PER_NODE} is \
             {journals}: if they run out of CPU, raise it, and add partitions",
            used.len()
        )
    })
}

fn of_racks(found: &ClusterState, layout: &Layout, pinned: BTreeSet<RaftGroupId>) -> Vec<String> {
    let without = found.nodes.iter().filter(|node| node.rack.is_none()).map(|node| node.id);
    let without = Vec::from_iter(without);
    if without.len() == found.nodes.len() {
        return Vec::new();
    }
    let lacking = (!without.is_empty())
        .then(|| format!("these nodes have no rack: {}; start them with --rack", list(&without)));
    let is_known = without.is_empty() && layout.has_racks();
    let at_present = is_known.then(|| at_present(found));
    lacking.into_iter().chain(layout.rack_warning(|| pinned).or(at_present)).collect()
}

/// A sentence on which racks the cluster can't lose at the moment, given the replicas that
/// acknowledge records now.
fn at_present(found: &ClusterState) -> String {
    let goes_on = |rack: &str, led: &Led| {
        let voters = led.replicas.iter().filter(|replica| replica.votes);
        let caught_up =
            voters.clone().filter(|replica| replica.heard && replica.snapshot.is_none());
        let left = caught_up.filter(|replica| {
            let node = found.nodes.iter().find(|node| node.id == replica.node);
            node.is_some_and(|node| {
                node.problem.is_none() && !node.disk_full && node.rack.as_deref() != Some(rack)
            })
        });
        2 * left.count() > voters.count()
    };
    let mut needed =
        BTreeSet::from_iter(found.nodes.iter().filter_map(|node| node.rack.as_deref()));
    needed.retain(|rack| {
        !found.groups.iter().all(|group| group.led.as_ref().is_some_and(|led| goes_on(rack, led)))
    });
    if needed.is_empty() {
        return "the loss of any one rack would stop nothing".to_owned();
    }
    format!(
        "until all replicas are back, the cluster needs each of these racks: {}",
        list(&Vec::from_iter(needed))
    )
}

/// The names of some topics as a list. `None` if there is no such topic.
fn named(topics: &Topics, is_meant: impl Fn(&TopicSpread) -> bool) -> Option<String> {
    let names = topics.iter().filter(|(_, topic)| is_meant(topic));
    Some(list(&Vec::from_iter(names.map(|(name, _)| name)))).filter(|names| !names.is_empty())
}

/// Advice for the topics with partitions in group 0.
fn of_catalog(layout: &Layout, topics: &Topics) -> Option<String> {
    let are_spared = layout.spares_catalog();
    let matters = are_spared || layout.count_members() > REPLICAS_USUAL;
    let names = named(topics, |topic| {
        matters && topic.groups.contains(&CATALOG_GROUP) && topic.may_move(are_spared)
    })?;
    let first = if are_spared { "" } else { "'hutong cluster add-groups', and then " };
    Some(format!(
        "these topics have partitions in Raft group 0, which every node has a copy of: {names}; to \
         end that, run {first}'hutong cluster balance'"
    ))
}

/// The reason why the cluster has fewer groups than shards, if a topic could use more of them.
fn of_supply(supply: &Supply, journals: Option<usize>, topics: &Topics) -> Option<String> {
    // `of_journals` speaks of the limit that the setting makes.
    let is_said = supply.lacking == 0 && journals.is_some();
    let matters = topics.values().any(|topic| topic.partitions > supply.open as usize);
    (supply.obstacle.is_some() && matters && !is_said).then(|| printable(&supply.sentence()))
}

/// Advice for the topics that could be spread over more shards. Without the `supply`,
/// only nodes are counted.
fn of_topics(layout: &Layout, supply: Option<&Supply>, topics: &Topics) -> Option<String> {
    let nodes = layout.count_members();
    let shards = supply.map_or(0, |supply| supply.shards.min(supply.open + supply.lacking));
    let is_spared = |group: RaftGroupId| group == CATALOG_GROUP && layout.spares_catalog();
    let usable =
        layout.group_ids().filter(|group| !layout.is_given_up(*group) && !is_spared(*group));
    let first = match (supply, nodes.saturating_sub(usable.count())) {
        (Some(Supply { lacking: 0, .. }), _) | (None, 0) => String::new(),
        (Some(_), _) => "once the cluster has more Raft groups, ".to_owned(),
        (None, lacking) => format!("run 'hutong cluster add-groups {lacking}', and "),
    };
    let names = named(topics, |topic| {
        // Topics with another number of replicas only have a group for each node.
        let is_usual =
            |group: &RaftGroupId| layout.holders(*group).len() == nodes.min(REPLICAS_USUAL);
        let width = if topic.groups.iter().any(is_usual) { shards as usize } else { 0 };
        (1..topic.partitions.min(width.max(nodes))).contains(&topic.groups.len())
            && topic.may_move(first.is_empty())
    })?;
    Some(format!(
        "these topics lie in fewer Raft groups than there are shards, so some shards can't lead \
         any of their partitions: {names}; {first}run 'hutong cluster balance'"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::ids::NodeId;

    #[test]
    fn topics_in_group_0_and_in_too_few_groups_are_named() {
        let layout = Layout::formed(3, &[1, 2, 3, 4].map(NodeId));
        let topic = |name: &str, partitions, groups: &[u32]| {
            let groups = groups.iter().copied().map(RaftGroupId).collect();
            (name.to_owned(), TopicSpread { partitions, groups, would_move: true, stays: false })
        };
        let topics = Topics::from([
            topic("old", 3, &[0, 1, 2]),
            topic("wide", 8, &[1, 2]),
            topic("small", 1, &[1]),
        ]);
        let said = of_catalog(&layout, &topics).unwrap();
        assert!(said.contains("has a copy of: old; to end"), "{said}");
        let said = of_topics(&layout, None, &topics).unwrap();
        assert!(said.contains("partitions: wide; run 'hutong cluster add-groups 2'"), "{said}");
    }

    #[test]
    fn a_topic_on_all_nodes_is_named_if_it_could_use_more_shards() {
        let layout = Layout::formed(13, &[1, 2, 3].map(NodeId));
        let spread = TopicSpread {
            partitions: 48,
            groups: (1..=6).map(RaftGroupId).collect(),
            would_move: true,
            stays: false,
        };
        let topics = Topics::from([("t".to_owned(), spread)]);
        let said = |open| {
            let supply = Supply { shards: 12, open, lacking: 0, obstacle: None };
            of_topics(&layout, Some(&supply), &topics)
        };
        assert!(said(12).unwrap().contains("partitions: t; run 'hutong cluster balance'"));
        assert_eq!(said(6), None, "the disks serve no more journals");
    }
}
