//! The bytes of the groups' loads, and of the cluster's supply of groups, for `hutong cluster`.

use crate::metadata::layout::growth::Supply;
use crate::metadata::layout::loads::{GroupLoad, Loads};
use crate::shard::peers::fields::{NotUnderstood, PeerFields, PeerReads, put_text};
use hutong_protocol::limits::GROUPS_MAX;

/// The answer to [`Visit::Loads`](super::visit::Visit::Loads).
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
            let (shards, open, lacking) = (reader.u32()?, reader.u32()?, reader.u32()?);
            let obstacle = Some(reader.text()?).filter(|why| !why.is_empty());
            supply = Some(Supply { shards, open, lacking, obstacle });
        }
        Ok(LoadsTold { loads, supply })
    }
}

pub(super) fn put_loads(loads: &Loads, out: &mut Vec<u8>) {
    out.extend((loads.0.len() as u16).to_le_bytes());
    for load in &loads.0 {
        out.extend(load.partitions.to_le_bytes());
        out.extend(load.bytes.to_le_bytes());
        out.extend(load.bytes_per_second.to_le_bytes());
    }
}

pub(super) fn loads(reader: &mut PeerFields<'_>) -> Result<Loads, NotUnderstood> {
    let count = reader.u16()?;
    if u32::from(count) > GROUPS_MAX {
        return Err(NotUnderstood);
    }
    let all = (0..count).map(|_| {
        let partitions = reader.u32()?;
        Ok(GroupLoad { partitions, bytes: reader.u64()?, bytes_per_second: reader.u64()? })
    });
    all.collect::<Result<_, _>>().map(Loads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_come_back_as_they_were() {
        let loads = Loads(vec![GroupLoad { partitions: 1, bytes: 2 << 40, bytes_per_second: 3 }]);
        let supply = |obstacle| Some(Supply { shards: 12, open: 6, lacking: 2, obstacle });
        for supply in [None, supply(None), supply(Some("no".into()))] {
            let told = LoadsTold { loads: loads.clone(), supply };
            let bytes = told.encode();
            assert_eq!(LoadsTold::decode(&bytes), Ok(told));
            assert_eq!(LoadsTold::decode(&bytes[..bytes.len() - 1]), Err(NotUnderstood));
        }
    }
}
