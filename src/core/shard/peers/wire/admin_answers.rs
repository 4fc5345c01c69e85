//! The bytes of the answers to a node that wants to join, and to a question for the ends of
//! partitions.

use crate::shard::boundary::config::NodeAddress;
use crate::shard::boundary::ends::{EndsPart, PartitionEnds};
use crate::shard::peers::wire::admin_call::{Formation, Joining};
use crate::shard::peers::wire::fields::{self, NotUnderstood, PeerFields, PeerReads, put_text};
use hutong_protocol::limits::NODES_MAX;
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::release::FeatureLevel;

impl Joining {
    /// Encodes the answer to a node that wants to join.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Joining::Formed { formation, nodes } => {
                out.push(0);
                out.extend(formation.groups.to_le_bytes());
                out.extend(formation.segment_bytes.to_le_bytes());
                fields::put_nodes(&formation.nodes, &mut out);
                put_addresses(nodes, &mut out);
                out.extend(formation.level.0.to_le_bytes());
            }
            Joining::NotYet(why) => {
                out.push(1);
                put_text(why, &mut out);
            }
        }
        out
    }

    /// Reads the answer to a node that wants to join.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Joining, NotUnderstood> {
        match bytes.split_first().ok_or(NotUnderstood)? {
            (0, rest) => {
                let mut reader = PeerFields::new(rest);
                let groups = reader.u32()?;
                let segment_bytes = reader.u64()?;
                let founders = fields::nodes(&mut reader)?;
                let nodes = addresses(&mut reader)?;
                let level = FeatureLevel(reader.u16()?);
                reader.end()?;
                let formation = Formation { nodes: founders, groups, segment_bytes, level };
                Ok(Joining::Formed { formation, nodes })
            }
            (1, rest) => Ok(Joining::NotYet(PeerFields::new(rest).text()?)),
            _ => Err(NotUnderstood),
        }
    }
}

impl EndsPart {
    /// Encodes the ends of the partitions, as pairs of key and offset. If a partition's log start
    /// is above 0, a second pair with the same key follows, which has the log start.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.next.unwrap_or(u32::MAX).to_le_bytes().to_vec();
        for (key, ends) in &self.ends {
            out.extend(key.0.to_le_bytes());
            out.extend(ends.high_watermark.to_le_bytes());
            if ends.log_start > 0 {
                out.extend(key.0.to_le_bytes());
                out.extend(ends.log_start.to_le_bytes());
            }
        }
        out
    }

    /// Reads the ends of partitions.
    ///
    /// # Errors
    /// If the bytes are invalid.
    pub fn decode(bytes: &[u8]) -> Result<EndsPart, NotUnderstood> {
        let mut reader = PeerFields::new(bytes);
        let next = Some(reader.u32()?).filter(|next| *next != u32::MAX);
        let mut ends: Vec<(PartitionKey, PartitionEnds)> = Vec::new();
        while !reader.rest.is_empty() {
            let key = PartitionKey(reader.u32()?);
            let offset = reader.i64()?;
            match ends.last_mut() {
                Some((last, ends)) if *last == key => ends.log_start = offset,
                _ => ends.push((key, PartitionEnds { log_start: 0, high_watermark: offset })),
            }
        }
        Ok(EndsPart { ends, next })
    }
}

fn put_addresses(nodes: &[NodeAddress], out: &mut Vec<u8>) {
    out.extend((nodes.len() as u16).to_le_bytes());
    for address in nodes {
        out.extend(address.node.0.to_le_bytes());
        put_text(&address.host, out);
        out.extend(address.port.to_le_bytes());
        out.extend(address.directory.to_le_bytes());
    }
}

fn addresses(reader: &mut PeerFields<'_>) -> Result<Vec<NodeAddress>, NotUnderstood> {
    let count = usize::from(reader.u16()?);
    if count > NODES_MAX {
        return Err(NotUnderstood);
    }
    let mut nodes = Vec::new();
    for _ in 0..count {
        nodes.push(NodeAddress {
            node: NodeId(reader.u32()?),
            host: reader.text()?,
            port: reader.u16()?,
            directory: u128::from_le_bytes(reader.array()?),
        });
    }
    Ok(nodes)
}
