//! Checks that the leader epoch of a partition never falls when a deleted topic's name is used
//! again.

use std::collections::BTreeMap;

use crate::base::PartitionId;
use crate::checkers::placement::Placement;

/// The lowest and the highest leader epoch that any node has reported, for the partitions of all
/// topics that have had the reused name.
#[derive(Debug, Default)]
pub struct Epochs(BTreeMap<PartitionId, Told>);

#[derive(Clone, Copy, Debug)]
struct Told {
    lowest: i32,
    highest: i32,
}

impl Epochs {
    /// Records a leader epoch that a node has reported for a partition. A lagging node may still
    /// report that of a deleted topic, so the topics are compared in the order of their creation.
    ///
    /// # Errors
    /// If a later topic has had an epoch that isn't above all those of an earlier one.
    pub fn told(
        &mut self,
        partition: PartitionId,
        epoch: i32,
        placement: &Placement,
    ) -> Result<(), String> {
        let told = self.0.entry(partition).or_insert(Told { lowest: epoch, highest: epoch });
        *told = Told { lowest: told.lowest.min(epoch), highest: told.highest.max(epoch) };
        let same_number = self.0.iter().filter(|(other, _)| other.1 == partition.1);
        let first_key = |id| placement.ids.iter().find(|(_, of)| *of == id).map(|(key, _)| key);
        let by_key = same_number.filter_map(|(id, told)| Some((first_key(id)?, (id, told))));
        let mut floor = -1;
        for (id, told) in BTreeMap::from_iter(by_key).into_values() {
            if told.lowest <= floor {
                return Err(format!(
                    "epochs: partition {} of a new topic has leader epoch {}, and that of a \
                     deleted one had {floor}",
                    id.1, told.lowest
                ));
            }
            floor = told.highest;
        }
        Ok(())
    }
}
