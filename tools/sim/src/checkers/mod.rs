//! The rules that must always hold. Each file checks one rule.
//!
//! `durability`, `offsets`, `idempotence`, `order`, `visibility` and `groups` check what clients
//! are told. `progress`, `queues`, `consensus` and `majority` check the state of the shards after
//! each turn. `responses`, `deadlines` and `liveness` check when clients get responses. `placement`
//! isn't a rule. It tells the others which group holds a partition. `access` checks passwords,
//! rights and quotas. `compaction` and `manifests` compare dense files with the committed records,
//! which `ledger` knows. `retention` checks why records were deleted. `full_disks` checks that a
//! node frees space without help, and `repairs` that damage is mended. `transactions` has all
//! rules of transactions, `shares` those of share groups, and `mirror` those of a mirror topic.
//! `erasure` searches the disks for values that compaction has removed. `packs` checks the bucket.
//! `service` checks what clients get while a fault lasts, and `epochs` the leader epochs of a name
//! that is used again. `moves` compares the copy of a moving partition with its source, and
//! `balancer` checks why it moves. `replicas` compares the replicas that clients are told with the
//! voters of their groups. `trash` checks that a deleted topic is either purged or whole.
//! `schemas` checks the registry's appends, and that no record passes unchecked. `deliveries`
//! checks what real producers conclude from answers, and `truncation` what consumers conclude from
//! leader epochs.
//!
//! The checks allow these things, because the product promises no more:
//!
//! - A record of `acks=4` is lost in one crash, if another node couldn't answer in the 2 s before
//!   the election.
//! - A queue stands still after the faults, if a disk is kept full and has refused space.
//! - KAFKA_STORAGE_ERROR comes for 5 s after a pause, if a disk has refused space. Its report may
//!   have waited through the pause.
//! - A repair writes into a journal that waits for a snapshot, if the same entry was flushed there
//!   and the removal of its segment hasn't begun.
//! - A static member with a new id counts as owning nothing, if its consumer group switches between
//!   the protocols.
//! - A log start passes a record that no retention lets go, if compaction has taken that record on
//!   some node.
//! - A record's age counts from its write if its timestamp lay in the future.
//! - A damaged block isn't repaired, if its node knows that a committed pack has all its records.
//! - A consumer is sent to a node of another rack, if that node has led the partition and the
//!   sender hasn't served it as its leader since the request.

pub mod access;
pub mod balancer;
pub mod compaction;
pub mod consensus;
pub mod deadlines;
pub mod deliveries;
pub mod durability;
pub mod epochs;
pub mod erasure;
pub mod full_disks;
pub mod groups;
pub mod idempotence;
pub mod ledger;
pub mod liveness;
pub mod majority;
pub mod manifests;
pub mod mirror;
pub mod moves;
pub mod offsets;
pub mod order;
pub mod packs;
pub mod placement;
pub mod progress;
pub mod queues;
pub mod repairs;
pub mod replicas;
pub mod responses;
pub mod retention;
pub mod schemas;
pub mod service;
pub mod shares;
pub mod transactions;
pub mod trash;
pub mod truncation;
pub mod visibility;

use std::collections::BTreeMap;

use crate::base::{Lie, PartitionId, Plan, Report, ShardAddress, Trace};
use crate::kafka::{Fetched, FetchedPart, Topics};
use crate::machine::Host;
use hutong_core::shard::Shard;
use hutong_protocol::model::ids::RaftGroupId;

/// All checks that need a state.
#[derive(Debug, Default)]
pub struct Checks {
    pub access: access::Access,
    pub compaction: compaction::Compaction,
    pub deliveries: deliveries::Deliveries,
    pub durability: durability::Durability,
    pub epochs: epochs::Epochs,
    pub offsets: offsets::Offsets,
    pub idempotence: idempotence::Idempotence,
    pub order: order::Order,
    pub packs: packs::Packs,
    pub visibility: visibility::Visibility,
    pub groups: groups::Groups,
    pub progress: progress::ProgressCheck,
    pub consensus: consensus::Consensus,
    pub majority: majority::Majority,
    pub mirror: mirror::Source,
    pub replicas: replicas::Replicas,
    pub schemas: schemas::Schemas,
    pub shares: shares::Shares,
    /// When each node began to serve each Raft group after its last election.
    pub serves_since: BTreeMap<(usize, u32), u64>,
    pub traffic: balancer::Traffic,
    pub transactions: transactions::Transactions,
    pub trash: trash::Trash,
    /// The time at which a process, a link or a clock last changed, or at which a brief network cut
    /// ends. The checks of progress count their deadlines from here.
    pub upset_until: u64,
}

/// The checks with the parts of the world that they look at. These include no random numbers and
/// no events, so a check can't shift the order of a run.
pub struct Checker<'a> {
    pub checks: &'a mut Checks,
    pub hosts: &'a mut [Host],
    pub topics: &'a Topics,
    pub plan: &'a Plan,
    pub report: &'a mut Report,
    pub trace: &'a mut Trace,
    pub lie: Lie,
    pub now: u64,
}

impl Checks {
    /// Checks a shard after a turn. Returns the groups that this node has begun to lead, with their
    /// terms.
    pub fn turned(
        &mut self,
        place: ShardAddress,
        shard: &Shard,
        now: u64,
    ) -> Result<Vec<(u32, u64)>, String> {
        self.progress.turned(place.node, shard)?;
        queues::turned(shard)?;
        self.replicas.turned(shard, now);
        let elected = self.consensus.turned(place.node, shard, now)?;
        self.shares.terms.extend(elected.iter().map(|(group, term)| ((place.node, *group), *term)));
        for (group, _) in &elected {
            self.serves_since.remove(&(place.node, *group));
            self.shares.on_elected(*group, &self.consensus, now);
        }
        self.majority.turned(place.node, shard, &self.consensus)?;
        for group in shard.groups().iter().filter(|group| group.log.is_serving()) {
            let id = group.log.id.0;
            let consensus = &self.consensus;
            self.serves_since.entry((place.node, id)).or_insert(now);
            self.traffic.applied(id, group.log.applied().index, now);
            if consensus.is_newest(id, group.log.replica.term().0) {
                let is_kept = |name: &str| consensus.coordinator_for(name) == Some(id);
                self.groups.kept(&group.log.stores.consumer_groups, is_kept, now)?;
            }
        }
        Ok(elected)
    }

    /// A client has fetched records from this leader, or from a follower.
    pub fn fetched(&mut self, leader: Option<usize>, part: &FetchedPart) -> Result<(), String> {
        self.visibility.fetched(leader, part)?;
        let new = self.offsets.fetched(part)?;
        for fetched in new {
            self.durability.seen(part.partition, &fetched)?;
            if !self.deliveries.covers(fetched.record.producer) {
                self.idempotence.seen(part.partition, &fetched)?;
                self.order.seen(part.partition, &fetched)?;
            }
        }
        Ok(())
    }

    /// A process was killed.
    pub fn crashed(&mut self, node: usize, alone: bool, now: u64) {
        self.durability.crashed(node, alone, now);
        self.stopped(node);
    }

    /// A process has stopped cleanly.
    pub fn stopped(&mut self, node: usize) {
        self.progress.restarted(node);
        self.groups.restarted(node);
        self.consensus.restarted(node);
        self.majority.restarted(node);
        self.replicas.restarted(node);
    }

    /// A node drops a group.
    pub fn let_go(&mut self, node: usize, group: RaftGroupId) {
        self.progress.let_go(node, group);
        self.consensus.let_go(node, group);
        self.majority.let_go(node, group);
    }

    /// A node has lost its disk, which held these groups.
    pub fn wiped(&mut self, node: usize, groups: &[RaftGroupId]) {
        self.durability.wiped(node);
        for group in groups {
            self.progress.let_go(node, *group);
            self.consensus.lost(node, *group);
            self.majority.let_go(node, *group);
        }
    }

    /// A partition was fetched completely, after all writes had ended.
    pub fn audited(
        &mut self,
        partition: PartitionId,
        log_start: i64,
        end: i64,
        records: &[Fetched],
    ) -> Result<(), String> {
        self.offsets.audited(partition, log_start, end, records)?;
        self.durability.audited(partition, log_start, end, records)
    }

    /// A topic is deleted, so its records may vanish.
    pub fn forget(&mut self, topic: &[u8; 16]) {
        self.durability.forget(topic);
        self.offsets.forget(topic);
        self.groups.forget(topic);
    }
}
