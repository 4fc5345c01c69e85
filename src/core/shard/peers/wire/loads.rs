//! Encodes the groups' loads for `hutong cluster`, and whether the cluster has enough groups for
//! its shards.

use crate::metadata::layout::growth::Supply;
use crate::metadata::layout::loads::{GroupLoad, Loads};
use crate::metadata::layout::room::DiskUse;
use crate::shard::peers::wire::fields::{NotUnderstood, PeerFields, PeerReads, put_text};
use hutong_protocol::limits::GROUPS_MAX;
use hutong_protocol::model::ids::NodeId;

/// The answer to [`AdminCall::Loads`](super::admin_call::AdminCall::Loads).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadsTold {
    pub loads: Loads,
    /// `None` unless the node leads group 0, and has heard from all nodes that run.
    pub supply: Option<Supply>,
}

impl LoadsTold {
    /// Encodes the answer.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_loads(&self.loads, &mut out);
        if let Some(Supply { shards, open, lacking, obstacle }) = &self.supply {
            out.extend([shards, open, lacking].into_iter().flat_map(|count| count.to_le_bytes()));
            put_text(obstacle.as_deref().unwrap_or_default(), &mut out);
        }
        out
    }

    /// Reads the answer.
    ///
    /// # Errors
    /// If the bytes are invalid.
    pub fn decode(bytes: &[u8]) -> Result<LoadsTold, NotUnderstood> {
        let mut reader = PeerFields::new(bytes);
        let loads = loads(&mut reader)?;
        let mut supply = None;
        if !reader.rest.is_empty() {
            let shards = reader.u32()?;
            let open = reader.u32()?;
            let lacking = reader.u32()?;
            let obstacle = Some(reader.text()?).filter(|why| !why.is_empty());
            supply = Some(Supply { shards, open, lacking, obstacle });
        }
        Ok(LoadsTold { loads, supply })
    }
}

pub(crate) fn put_loads(loads: &Loads, out: &mut Vec<u8>) {
    out.extend((loads.groups.len() as u16).to_le_bytes());
    for load in &loads.groups {
        out.extend(load.partitions.to_le_bytes());
        out.extend(load.bytes.to_le_bytes());
        out.extend(load.bytes_per_second.to_le_bytes());
    }
    out.extend((loads.pinned.len() as u16).to_le_bytes());
    out.extend(loads.pinned.iter().flat_map(|group| group.0.to_le_bytes()));
    out.extend((loads.disks.len() as u16).to_le_bytes());
    for (node, disk) in &loads.disks {
        out.extend(node.0.to_le_bytes());
        out.extend([disk.total, disk.used].map(u64::to_le_bytes).as_flattened());
    }
}

/// Reads the first part of the loads, which lacks the pinned groups and the disks.
pub(crate) fn loads_of_groups(reader: &mut PeerFields<'_>) -> Result<Loads, NotUnderstood> {
    let count = reader.u16()?;
    if u32::from(count) > GROUPS_MAX {
        return Err(NotUnderstood);
    }
    let all = (0..count).map(|_| {
        let partitions = reader.u32()?;
        Ok(GroupLoad { partitions, bytes: reader.u64()?, bytes_per_second: reader.u64()? })
    });
    Ok(Loads::of_groups(all.collect::<Result<_, NotUnderstood>>()?))
}

pub(crate) fn loads(reader: &mut PeerFields<'_>) -> Result<Loads, NotUnderstood> {
    let mut loads = loads_of_groups(reader)?;
    for _ in 0..reader.u16()? {
        loads.pinned.insert(reader.group()?);
    }
    for _ in 0..reader.u16()? {
        let node = NodeId(reader.u32()?);
        loads.disks.insert(node, DiskUse { total: reader.u64()?, used: reader.u64()? });
    }
    Ok(loads)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::ids::RaftGroupId;

    #[test]
    fn loads_come_back_as_they_were() {
        let mut loads = Loads::of_groups(vec![GroupLoad {
            partitions: 1,
            bytes: 2 << 40,
            bytes_per_second: 3,
        }]);
        loads.pinned.insert(RaftGroupId(4));
        loads.disks.insert(NodeId(5), DiskUse { total: 6 << 40, used: 7 });
        let supply = |obstacle| Some(Supply { shards: 12, open: 6, lacking: 2, obstacle });
        for supply in [None, supply(None), supply(Some("no".into()))] {
            let told = LoadsTold { loads: loads.clone(), supply };
            let bytes = told.encode();
            assert_eq!(LoadsTold::decode(&bytes), Ok(told));
            assert_eq!(LoadsTold::decode(&bytes[..bytes.len() - 1]), Err(NotUnderstood));
        }
    }
}
