//! Divides the nodes' memory for replicated state. Such state must fit the smallest node that holds
//! it, so each node gossips its budget.
//!
//! | part of a node's budget | for |
//! |---|---|
//! | 1/4 | the catalog of each shard, and the partitions |
//! | 1/2 | consumer groups, transactions and queues, in equal parts for its Raft groups |
//! | 1/8 | idempotent producers, likewise |
//! | 1/8 | schemas |

use std::collections::BTreeMap;

use super::ClusterView;
use crate::metadata::{Catalog, CatalogError, Command};
use crate::shard::boundary::limit_use::{FilledLimit, LimitUse};
use crate::shard::log::state_budget::StateBudget;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

/// About the memory of a partition's replica without its records and producers.
const REPLICA_BYTES: usize = 768;

impl ClusterView {
    /// The budget of each node that has told one, with the number of its Raft groups.
    fn budgets(&self) -> impl Iterator<Item = (NodeId, usize, usize)> {
        let mut groups = BTreeMap::<NodeId, usize>::new();
        self.holders.iter().flatten().for_each(|node| *groups.entry(*node).or_default() += 1);
        let others = self.overview.state_budgets.iter().map(|(node, bytes)| (*node, *bytes));
        let all = others.chain([(self.node, self.state_budget)]);
        all.map(move |(node, bytes)| (node, bytes, groups.get(&node).copied().unwrap_or(1)))
    }

    /// A function that tells the budget of a Raft group on this node.
    pub(crate) fn group_budgets(&self) -> impl Fn(RaftGroupId) -> StateBudget {
        let shares = self.budgets().map(|(node, bytes, groups)| (node, bytes / groups));
        let shares = BTreeMap::from_iter(shares);
        move |group| {
            let holders = self.holders(group).iter().filter_map(|node| shares.get(node));
            StateBudget::of_share(holders.copied().fold(shares[&self.node], usize::min))
        }
    }

    /// The memory for schemas, which each node holds.
    pub(crate) fn schema_budget(&self) -> usize {
        self.overview.state_budgets.values().copied().fold(self.state_budget, usize::min) / 8
    }

    /// The memory of the catalog and of the partitions on the node where it is scarcest, if `added`
    /// more partitions existed.
    pub(crate) fn catalog_use(&self, catalog: &Catalog, added: usize) -> LimitUse {
        let partitions = catalog.partition_count() + catalog.trash().partition_count() + added;
        let uses = self.budgets().map(|(node, bytes, groups)| {
            let shards = self.nodes.get(&node).map_or(1, |info| usize::from(info.shards));
            let replicas = (partitions * groups).div_ceil(self.holders.len().max(groups));
            let used = shards * catalog.bytes(partitions) + replicas * REPLICA_BYTES;
            LimitUse::by_memory(FilledLimit::CatalogMemory, used, bytes / 4, usize::MAX)
        });
        uses.max_by_key(|used| (used.percent(), used.used > used.max)).expect("this node has one")
    }

    /// Like [`Catalog::check`], for a client's command. It also refuses topics, partitions and
    /// share groups for which the smallest node has no memory. `admitted` counts the partitions
    /// that the commands of one request add.
    ///
    /// # Errors
    /// Why the command is refused.
    pub(crate) fn admit(
        &self,
        catalog: &Catalog,
        command: &Command,
        admitted: &mut usize,
    ) -> Result<(), CatalogError> {
        catalog.check(command)?;
        let Some(added) = catalog.partitions_added(command) else { return Ok(()) };
        let LimitUse { used, max, .. } = self.catalog_use(catalog, *admitted + added);
        if used <= max {
            *admitted += added;
            return Ok(());
        }
        Err(CatalogError::NoMemory(format!(
            "The smallest node has {} MiB of memory for topics, partitions and share groups, and \
             this doesn't fit: delete and purge unused topics, or give the nodes more memory.",
            max >> 20
        )))
    }
}
