//! Checks the replicas in Metadata responses against the voters that the Raft groups really have.
//!
//! - A partition's leader and its in-sync replicas are among its replicas.
//! - A replica is only in sync if it has been a voter.
//! - A shard that has called a voter in sync lists it for as long as it stays a voter.
//! - Once the faults are over, each shard lists all voters, and calls no other node in sync.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;

use crate::base::{SECOND, ShardAddress};
use hutong_core::shard::Shard;
use hutong_protocol::model::ids::RaftGroupId;

/// How long it may take all shards to hear of a change of voters while there are no faults.
const GOSSIP_TIME: u64 = 3 * SECOND;

/// The voters of all groups, and what the shards have said of them.
#[derive(Debug, Default)]
pub struct Replicas {
    groups: BTreeMap<RaftGroupId, Voters>,
}

/// The voters of one group, according to the latest members that any node has applied.
#[derive(Debug, Default)]
struct Voters {
    version: Option<u64>,
    present: BTreeMap<usize, Voter>,
    /// When each former voter was removed.
    removed_at: BTreeMap<usize, u64>,
}

#[derive(Debug)]
struct Voter {
    since: u64,
    /// The shards that have called this voter in sync since their start.
    known_to: BTreeSet<ShardAddress>,
}

/// The circumstances of a Metadata response.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    pub from: ShardAddress,
    pub asked_at: u64,
    /// Whether the faults were long over by then.
    pub is_calm: bool,
}

impl Replicas {
    /// Notes the voters that a shard has applied.
    pub fn turned(&mut self, shard: &Shard, now: u64) {
        for group in shard.groups().iter() {
            let members = group.log.replica.group_members();
            let known = self.groups.entry(group.log.id).or_default();
            if known.version >= Some(members.version) || members.voters.is_empty() {
                continue;
            }
            known.version = Some(members.version);
            let voters = BTreeSet::from_iter(members.voters.iter().map(|node| node.0 as usize));
            for (node, _) in known.present.extract_if(.., |node, _| !voters.contains(node)) {
                known.removed_at.insert(node, now);
            }
            for node in voters {
                known
                    .present
                    .entry(node)
                    .or_insert(Voter { since: now, known_to: BTreeSet::new() });
            }
        }
    }

    /// A node's process has ended, and what it knew is gone.
    pub fn restarted(&mut self, node: usize) {
        for voter in self.groups.values_mut().flat_map(|voters| voters.present.values_mut()) {
            voter.known_to.retain(|shard| shard.node != node);
        }
    }

    /// Checks the description of a partition in this group.
    ///
    /// # Errors
    /// The rule that it breaks.
    pub fn told(
        &mut self,
        answer: Answer,
        group: RaftGroupId,
        told: &MetadataResponsePartition,
    ) -> Result<(), String> {
        let replicas = &told.replica_nodes;
        let in_sync = &told.isr_nodes;
        let leader = told.leader_id;
        let fault = |what: String| {
            Err(format!(
                "replicas: {:?} lists {replicas:?} for group {group}, with {in_sync:?} in sync and \
                 the leader {leader:?}, but {what}",
                answer.from
            ))
        };
        let nodes = |brokers: &[BrokerId]| {
            BTreeSet::from_iter(brokers.iter().map(|id| ShardAddress::of_broker(id.0).node))
        };
        let Some(voters) = self.groups.get_mut(&group) else { return Ok(()) };
        let listed = nodes(replicas);
        let in_sync_nodes = nodes(in_sync);
        let has_spread = |at: u64| answer.is_calm && at + GOSSIP_TIME < answer.asked_at;
        for (node, voter) in &mut voters.present {
            let must_know = voter.known_to.contains(&answer.from) || has_spread(voter.since);
            if must_know && !listed.contains(node) {
                return fault(format!("node {node} is a voter"));
            }
            if in_sync_nodes.contains(node) {
                voter.known_to.insert(answer.from);
            }
        }
        for node in in_sync_nodes.iter().filter(|node| !voters.present.contains_key(node)) {
            if voters.removed_at.get(node).is_none_or(|at| has_spread(*at)) {
                return fault(format!("node {node} has no vote"));
            }
        }
        let mut named = in_sync.iter().chain(Some(&leader).filter(|leader| leader.0 >= 0));
        match named.find(|broker| !replicas.contains(broker)) {
            Some(broker) => fault(format!("{broker:?} is none of the replicas")),
            None => Ok(()),
        }
    }
}
