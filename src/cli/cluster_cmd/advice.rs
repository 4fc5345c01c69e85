//! What a healthy cluster could do better: its racks, its numbers of brokers and journals, and
//! topics that can't use all nodes.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::DescribeTopicPartitionsRequest;
use kafka_protocol::messages::describe_topic_partitions_request::Cursor;

use super::change::Cluster;
use super::config;
use super::found::{Found, Led, list};
use hutong_client::cluster::Cluster as Client;
use hutong_client::connection::Connection;
use hutong_core::metadata::layout::Layout;
use hutong_core::metadata::placement::JOURNALS_PER_NODE;
use hutong_protocol::kafka::partition_group::group_of;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::text::printable;

/// librdkafka takes a thread and two descriptors for each broker, so with about 500 a program that
/// has the usual 1,024 can't open a file.
const BROKERS_MANY: usize = 400;
/// Up to this many nodes, group 0 has no more replicas than the others.
const REPLICAS_USUAL: usize = 3;

/// The number of partitions of each topic, and their groups.
type Topics = BTreeMap<String, (usize, BTreeSet<RaftGroupId>)>;

impl Cluster<'_> {
    /// One sentence for each thing that an operator should know.
    pub(super) fn advice(&self, found: &Found) -> Vec<String> {
        let brokers: usize = found.nodes.iter().filter_map(|node| node.shards).sum();
        let mut all = Vec::from_iter((brokers > BROKERS_MANY).then(|| {
            format!(
                "clients see {brokers} brokers, and librdkafka takes a thread and two open files \
                 for each: start the nodes with fewer --shards, or raise the clients' ulimit -n"
            )
        }));
        let Some(layout) = &found.layout else { return all };
        let journals = self.journals_per_node(found);
        if layout.count_members() == 1 && journals.is_none() {
            return all;
        }
        // The state of the cluster is worth showing without them.
        let topics = self.topics().unwrap_or_default();
        if layout.count_members() > 1 {
            all.extend(of_racks(found, layout));
            all.extend(of_topics(layout, found.level, &topics));
        }
        all.extend(journals.and_then(|journals| of_journals(layout, journals, brokers, &topics)));
        all
    }

    /// The setting, if it limits the journals and this login may read it.
    fn journals_per_node(&self, found: &Found) -> Option<usize> {
        // A cluster in trouble would keep the status waiting.
        let is_well = found.nodes.iter().all(|node| node.problem.is_none());
        found.level.filter(|level| is_well && *level >= FeatureLevel::SHARED_DISKS)?;
        let mut client = Client::connect_as(self.bootstrap, self.timeout, self.login).ok()?;
        let settings = config::read(&mut client).ok()?;
        let setting = settings.iter().find(|it| it.name.as_str() == JOURNALS_PER_NODE)?;
        setting.value.as_ref()?.parse().ok().filter(|journals| *journals > 0)
    }

    /// The topics that this login may describe.
    fn topics(&self) -> anyhow::Result<Topics> {
        let mut seed = Connection::open_first_as(self.bootstrap, self.timeout, self.login)?;
        let (mut topics, mut request) = (Topics::new(), DescribeTopicPartitionsRequest::default());
        loop {
            let answer = seed.send(&request)?;
            for topic in answer.topics {
                let name = printable(topic.name.as_ref().map_or("", |name| name.as_str()));
                let (partitions, groups) = topics.entry(name).or_default();
                *partitions += topic.partitions.len();
                groups.extend(topic.partitions.iter().filter_map(group_of));
            }
            let Some(next) = answer.next_cursor else { return Ok(topics) };
            let cursor = Cursor::default().with_topic_name(next.topic_name);
            request.cursor = Some(cursor.with_partition_index(next.partition_index));
        }
    }
}

/// Says if the partitions lie in too many journals for the disks, or in too few for the CPUs.
fn of_journals(layout: &Layout, journals: usize, shards: usize, topics: &Topics) -> Option<String> {
    let used = BTreeSet::from_iter(topics.values().flat_map(|(_, groups)| groups));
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

fn of_racks(found: &Found, layout: &Layout) -> Vec<String> {
    let without = found.nodes.iter().filter(|node| node.rack.is_none()).map(|node| node.id);
    let without = Vec::from_iter(without);
    if without.len() == found.nodes.len() {
        return Vec::new();
    }
    if found.level < Some(FeatureLevel::ZONES) {
        return vec![format!(
            "racks count from level {} on: run 'hutong cluster upgrade', and then 'hutong cluster \
             balance'",
            FeatureLevel::ZONES
        )];
    }
    let lacking = (!without.is_empty())
        .then(|| format!("these nodes have no rack: {}; start them with --rack", list(&without)));
    let is_known = without.is_empty() && layout.has_racks();
    let at_present = is_known.then(|| at_present(found));
    lacking.into_iter().chain(layout.rack_warning().or(at_present)).collect()
}

/// What the loss of a rack would stop, given the replicas that acknowledge records at the moment.
fn at_present(found: &Found) -> String {
    let goes_on = |rack: &str, led: &Led| {
        let voters = led.replicas.iter().filter(|it| it.votes);
        let left =
            voters.clone().filter(|it| it.heard && it.snapshot.is_none()).filter(|replica| {
                let node = found.nodes.iter().find(|node| node.id == replica.node);
                node.is_some_and(|it| {
                    it.problem.is_none() && !it.disk_full && it.rack.as_deref() != Some(rack)
                })
            });
        2 * left.count() > voters.count()
    };
    let mut needed = BTreeSet::from_iter(found.nodes.iter().filter_map(|it| it.rack.as_deref()));
    needed.retain(|rack| {
        !found.groups.iter().all(|it| it.led.as_ref().is_some_and(|led| goes_on(rack, led)))
    });
    if needed.is_empty() {
        return "the loss of any one rack would stop nothing".to_owned();
    }
    format!(
        "until all replicas are back, the cluster needs each of these racks: {}",
        list(&Vec::from_iter(needed))
    )
}

fn of_topics(layout: &Layout, level: Option<FeatureLevel>, topics: &Topics) -> Vec<String> {
    let nodes = layout.count_members();
    let named = |is_it: &dyn Fn(usize, &BTreeSet<RaftGroupId>) -> bool| {
        let names = topics.iter().filter(|(_, (partitions, groups))| is_it(*partitions, groups));
        Some(list(&Vec::from_iter(names.map(|(name, _)| name)))).filter(|names| !names.is_empty())
    };
    let are_spared = level.is_some_and(|level| layout.spares_catalog(level));
    let in_catalog = named(&|_, groups| groups.contains(&CATALOG_GROUP));
    let in_catalog = in_catalog.filter(|_| are_spared || nodes > REPLICAS_USUAL).map(|names| {
        let cure = match (are_spared, level < Some(FeatureLevel::ZONES)) {
            (true, _) => "",
            (_, true) => " after 'hutong cluster upgrade'",
            _ => " after 'hutong cluster add-groups'",
        };
        format!(
            "these topics have partitions in group 0, which every node has a copy of: {names}; to \
             end that, copy each into a new topic{cure}"
        )
    });
    let cramped = named(&|partitions, groups| (1..partitions.min(nodes)).contains(&groups.len()));
    let usable =
        layout.group_ids().filter(|it| !(layout.is_given_up(*it) || are_spared && it.0 == 0));
    let cramped = cramped.map(|names| {
        let first = match nodes.saturating_sub(usable.count()) {
            0 => String::new(),
            lacking => format!("run 'hutong cluster add-groups {lacking}', and "),
        };
        format!(
            "these topics lie in fewer groups than there are nodes, so some nodes can't lead any \
             of their partitions: {names}; {first}give them more partitions with 'hutong topic \
             alter'"
        )
    });
    in_catalog.into_iter().chain(cramped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::ids::NodeId;

    #[test]
    fn topics_in_group_0_and_in_too_few_groups_are_named() {
        let layout = Layout::formed(3, &[1, 2, 3, 4].map(NodeId));
        let topic = |name: &str, partitions, groups: &[u32]| {
            (name.to_owned(), (partitions, groups.iter().copied().map(RaftGroupId).collect()))
        };
        let topics = Topics::from([
            topic("old", 3, &[0, 1, 2]),
            topic("wide", 8, &[1, 2]),
            topic("small", 1, &[1]),
        ]);
        let said = of_topics(&layout, Some(FeatureLevel::ZONES), &topics);
        assert!(said[0].contains("has a copy of: old; to end"), "{said:?}");
        assert!(
            said[1].contains("partitions: wide; run 'hutong cluster add-groups 2'"),
            "{said:?}"
        );
    }
}
