//! Checks what clients get while a fault lasts:
//!
//! - A partition takes a durable record within [`PROGRESS`] while one of its replicas reaches a
//!   majority of its group, directly or by way of other nodes.
//! - A node acknowledges no durable record into a topic that was deleted [`STEP_BACK`] ago, if it
//!   reaches a node that knows of that.
//!
//! Both deadlines count from when the faults last changed, since each change may cost an election.
//!
//! A replica that reaches no majority of group 0 only counts if it serves already, knows the topic,
//! and has heard of no newer catalog.

use std::collections::BTreeSet;

use crate::base::{PartitionId, SECOND};
use crate::checkers::{Checker, liveness};
use crate::kafka::Topic;
use crate::machine::{Host, Replica};
use hutong_core::metadata::Catalog;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};

/// How long a node may act on a catalog that is out of date.
const STEP_BACK: u64 = 10 * SECOND;
/// How long a partition may refuse records: [`STEP_BACK`], and as long again for an election and
/// for the client to find the leader.
const PROGRESS: u64 = 2 * STEP_BACK;

/// A durable record that a node has acknowledged for a topic's name.
#[derive(Clone, Copy, Debug)]
pub struct Taken {
    pub node: usize,
    pub partition: i32,
    pub offset: i64,
    /// The checksum of the record's value.
    pub value: Option<u32>,
    pub sent_at: u64,
}

impl Checker<'_> {
    /// The time since which no brief fault has happened, and the lasting faults haven't changed.
    fn steady_since(&self) -> u64 {
        self.hosts.iter().map(Host::troubled_until).fold(self.checks.upset_until, u64::max)
    }

    /// Whether two nodes run, hear each other, and know each other. A node refuses one that has
    /// joined since it was cut off, as it does any stranger. It learns of it over any other link.
    fn are_linked(&self, one: usize, other: usize) -> bool {
        let hears = |host: &Host, from: usize| {
            let knows = host.known_nodes(self.plan).iter().any(|node| node.0 as usize == from);
            host.is_up() && knows && !host.unheard.contains(&from)
        };
        hears(&self.hosts[one], other) && hears(&self.hosts[other], one)
    }

    /// A node and those that it reaches, directly or by way of others.
    fn connected(&self, node: usize) -> BTreeSet<usize> {
        let mut found = BTreeSet::from([node]);
        let mut next = vec![node];
        while let Some(one) = next.pop() {
            let all = 0..self.hosts.len();
            next.extend(all.filter(|other| self.are_linked(one, *other) && found.insert(*other)));
        }
        found
    }

    /// The version of the newest catalog among the nodes that this node reaches, directly or
    /// through others.
    fn newest_catalog_near(&self, node: usize) -> Option<u64> {
        self.connected(node)
            .into_iter()
            .filter_map(|other| self.hosts[other].catalog_version())
            .max()
    }

    /// Whether a node has an intact replica of a Raft group, and reaches a majority of the group's
    /// voters with intact replicas. A node without group 0 must get it if it needs the catalog.
    fn reaches_majority(&self, node: usize, group: RaftGroupId) -> bool {
        let connected = self.connected(node);
        let layout = self.checks.consensus.layouts().last().expect("a cluster begins with one");
        // A group that has never had a leader still has the members that it was made with.
        let voters = match self.checks.majority.members_of(group) {
            Some(members) => &members.voters[..],
            None => layout.holders(group),
        };
        let is_usable = |other: usize| {
            let host = &self.hosts[other];
            connected.contains(&other)
                && host.is_up()
                && !host.is_damaged()
                && host.held(group).is_some_and(|replica| !replica.is_installing())
        };
        let reached = voters.iter().filter(|voter| is_usable(voter.0 as usize));
        let lacks_catalog = group == CATALOG_GROUP && self.hosts[node].held(group).is_none();
        (is_usable(node) || lacks_catalog) && 2 * reached.count() > voters.len()
    }

    /// Whether a partition must accept records now. With more than three nodes, a majority of its
    /// Raft group may be cut off from the majority of group 0, and so can't get a new catalog. Such
    /// a replica only has to accept records if it already serves, knows the topic, and has heard
    /// of no newer catalog. A partition that is fenced for its move waits for the catalog.
    pub fn owes_progress(&self, partition: &PartitionId) -> bool {
        let consensus = &self.checks.consensus;
        let Some(group) = consensus.group_of(partition) else { return false };
        let key = consensus.placement.keys[partition];
        let is_fenced = |replica: &Replica| replica.log.stores.moves.fences().contains_key(&key);
        let knows = |catalog: &Catalog| catalog.stored_partition(key).is_some();
        self.hosts.iter().enumerate().any(|(node, host)| {
            let has_catalog = host.is_ready()
                && host.running().all(|running| knows(running.shard.catalog()))
                && host.catalog_version() == self.newest_catalog_near(node)
                // Gossip also comes over a link that works in one direction, or has failed since.
                && host.node.as_ref().is_some_and(|it| it.heard_catalog <= host.catalog_version())
                && !host.held(RaftGroupId(group)).is_some_and(is_fenced);
            self.reaches_majority(node, RaftGroupId(group))
                && (has_catalog || self.reaches_majority(node, CATALOG_GROUP))
        })
    }

    /// Fails if a partition that should have accepted a record since the time `since` has refused
    /// it for longer than [`PROGRESS`].
    pub fn check_progress(&self, partition: &PartitionId, since: u64) -> Result<(), String> {
        if self.now <= since.max(self.steady_since()) + PROGRESS {
            return Ok(());
        }
        Err(format!(
            "service: partition {} of {} in group {:?} takes no record for {} s; {}\n{}",
            partition.1,
            self.topics.name(partition),
            self.checks.consensus.group_of(partition),
            PROGRESS / SECOND,
            self.lasting_faults(),
            liveness::state(self.hosts)
        ))
    }

    /// Fails if an acknowledged record was written to a topic that had been deleted long before,
    /// instead of the current topic of that name.
    pub fn check_taken(&self, taken: Taken) -> Result<(), String> {
        let consensus = &self.checks.consensus;
        let late_for = |topic: &Topic| {
            let deleted_at = topic.deleted_at?;
            let key = consensus.placement.keys.get(&(topic.id?, taken.partition))?;
            let record = consensus.ledger.history(*key)?.records.get(taken.offset as usize)?;
            let is_late = taken.sent_at > deleted_at.max(self.steady_since()) + STEP_BACK
                && self.newest_catalog_near(taken.node)? >= topic.deleted_by_version;
            (is_late && record.value == taken.value).then_some(deleted_at)
        };
        let Some(deleted_at) = self.topics.reused.iter().find_map(late_for) else { return Ok(()) };
        Err(format!(
            "service: {taken:?} is acknowledged into a topic that was deleted at {:.3} s; {}",
            deleted_at as f64 / SECOND as f64,
            self.lasting_faults()
        ))
    }

    fn lasting_faults(&self) -> String {
        format!(
            "by node, the unheard nodes are {:?}, the clocks are off by {:?} ms, and the catalogs \
             have the versions {:?}",
            Vec::from_iter(self.hosts.iter().map(|host| &host.unheard)),
            Vec::from_iter(self.hosts.iter().map(|host| host.clock_off)),
            Vec::from_iter(self.hosts.iter().map(Host::catalog_version))
        )
    }
}
