//! The rule by which commands of feature level 5 found a group on the nodes that an operator had
//! named. The catalog is replayed from its journal, so the results must never change.

use super::{GroupChoice, Resolved};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId};

/// How many groups a node may hold for each of its shards.
const GROUPS_PER_SHARD: usize = 8;

impl GroupChoice<'_> {
    pub(super) fn on_nodes(&self, nodes: &[NodeId], shard: ShardId) -> Result<Resolved, String> {
        let layout = &*self.layout;
        layout.check_holders(nodes)?;
        let has_leader = |group: RaftGroupId| layout.holders(group)[0] == nodes[0];
        let best = self.groups_on(nodes).min_by_key(|group| {
            let has_shard = layout.leading_shard(*group) == Some((nodes[0], shard));
            (!has_leader(*group), !has_shard, self.rank(*group))
        });
        if let Some(group) = best.filter(|group| has_leader(*group)) {
            return Ok((group, None));
        }
        match layout.with_group_within(nodes, GROUPS_PER_SHARD) {
            Ok(next) => Ok((RaftGroupId(layout.groups.len() as u32), Some(next))),
            Err(why) => best.map(|group| (group, None)).ok_or(why),
        }
    }
}
