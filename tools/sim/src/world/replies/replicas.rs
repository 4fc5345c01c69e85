//! Reads the replicas in Metadata responses, for `checkers/replicas`.

use kafka_protocol::messages::MetadataResponse;

use crate::base::{Lie, ShardAddress};
use crate::checkers::replicas::Answer;
use crate::kafka::Asked;
use crate::world::World;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

impl World {
    /// Checks the replicas in a response that a node has just sent.
    pub(super) fn check_replicas(
        &mut self,
        asked: &Asked,
        response: MetadataResponse,
    ) -> Result<(), String> {
        // These planted bugs must show in the checks of removals.
        if self.lie.takes_plan_for_members() {
            return Ok(());
        }
        let is_calm = self.is_calm_since(asked.sent_at);
        let answer = Answer { from: asked.place, asked_at: asked.sent_at, is_calm };
        for topic in response.topics {
            for mut told in topic.partitions {
                let partition = (*topic.topic_id.as_bytes(), told.partition_index);
                // The partition may have moved while the request was at the shard.
                let group = self.group_known_at(asked.place, &partition);
                let has_stayed =
                    |group: &u32| asked.at_arrival.groups.contains(&(partition, *group));
                let Some(group) = group.filter(has_stayed).map(RaftGroupId) else { continue };
                if self.lie == Lie::ListsPlannedHolders {
                    let holders = self.layout().holders(group);
                    told.replica_nodes.retain(|broker| {
                        holders.contains(&NodeId(ShardAddress::of_broker(broker.0).node as u32))
                    });
                }
                self.checks.replicas.told(answer, group, &told)?;
            }
        }
        Ok(())
    }
}
