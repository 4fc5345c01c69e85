//! Notes how things stand when a read arrives at a shard. A move or an election may change that
//! before the response is checked.

use crate::base::{PartitionId, ShardAddress};
use crate::kafka::{Asked, Circumstances, What};
use crate::machine::Host;
use crate::world::World;
use hutong_core::metadata::PartitionPlacement;

impl World {
    /// Notes the circumstances of the requests that have just arrived on a connection.
    pub(super) fn note_circumstances(&mut self, id: u64) {
        for at in 0..self.connections[&id].awaiting.len() {
            let asked = &self.connections[&id].awaiting[at];
            if asked.arrived_at == Some(self.now) {
                let circumstances = self.circumstances_of(asked);
                let connection = self.connections.get_mut(&id).expect("it was just seen");
                connection.awaiting[at].at_arrival = circumstances;
            }
        }
    }

    fn circumstances_of(&self, asked: &Asked) -> Circumstances {
        let is_packed = self.reads_packed(asked);
        let mut found = Circumstances { is_packed, ..Circumstances::default() };
        if matches!(asked.what, What::Metadata) {
            let placed =
                |partition| Some((partition, self.group_known_at(asked.place, &partition)?));
            found.groups.extend(self.topics.partitions().filter_map(placed));
        }
        let What::Fetch { wanted, .. } = &asked.what else { return found };
        let host = &self.hosts[asked.place.node];
        for (partition, from) in wanted {
            let Some(placement) = host.placement_at(asked.place.shard, partition) else { continue };
            found.groups.push((*partition, placement.group.0));
            let end = end_at_leader(host, placement);
            found.is_beyond_end |= end.is_some_and(|end| end < *from);
            found.may_be_guess |= *from == 0 && partition.1 > 0;
        }
        found
    }

    /// The group of a partition according to a shard's own catalog.
    pub fn group_known_at(&self, place: ShardAddress, partition: &PartitionId) -> Option<u32> {
        Some(self.hosts[place.node].placement_at(place.shard, partition)?.group.0)
    }
}

/// The end of a partition's log at a node that takes itself for the leader.
fn end_at_leader(host: &Host, placement: PartitionPlacement) -> Option<i64> {
    let leader = host.held(placement.group).filter(|replica| replica.log.is_serving())?;
    Some(leader.log.partitions.by_key(placement.key)?.log_end().0)
}
