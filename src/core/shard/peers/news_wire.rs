//! The news that each node sends about itself twice a second, and its bytes.

use crate::shard::boundary::endpoints::Endpoints;
use crate::shard::boundary::news::{CatalogMark, InSync};
use crate::shard::peers::fields::{
    NotUnderstood, PeerFields, PeerReads, endpoints, nodes, put_endpoints, put_nodes, put_text,
};
use hutong_protocol::limits::{GROUPS_MAX, RACK_BYTES_MAX, SHARDS_MAX};
use hutong_protocol::model::ids::NodeId;

/// A node's description of itself. Third nodes pass it on where a link is down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct News {
    pub node: NodeId,
    /// For how many milliseconds third nodes have held this news.
    pub age_ms: u32,
    /// The version of the node's catalog. `None` while the node starts.
    pub catalog: Option<CatalogMark>,
    pub is_out_of_date: bool,
    /// The nodes that this node has heard lately.
    pub hears: Vec<NodeId>,
    /// The groups that this node leads, with their replicas that are in sync.
    pub leads: Vec<InSync>,
    /// The node's shards, rack and endpoints, as in its hello, which the receiver may never have
    /// seen.
    pub shards: u16,
    pub rack: String,
    pub endpoints: Endpoints,
}

impl News {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.node.0.to_le_bytes());
        out.extend(self.age_ms.to_le_bytes());
        out.push(self.catalog.is_some().into());
        put_mark(self.catalog.unwrap_or_default(), out);
        out.push(self.is_out_of_date.into());
        put_nodes(&self.hears, out);
        out.extend((self.leads.len() as u16).to_le_bytes());
        for led in &self.leads {
            out.extend(led.group.0.to_le_bytes());
            out.extend(led.term.0.to_le_bytes());
            put_nodes(&led.nodes, out);
        }
        out.extend(self.shards.to_le_bytes());
        put_text(&self.rack, out);
        put_endpoints(&self.endpoints, out);
    }

    pub(super) fn decode(reader: &mut PeerFields<'_>) -> Result<News, NotUnderstood> {
        let news = News {
            node: NodeId(reader.u32()?),
            age_ms: reader.u32()?,
            catalog: (reader.u8()? != 0).then_some(mark(reader)?),
            is_out_of_date: reader.u8()? != 0,
            hears: nodes(reader)?,
            leads: (0..reader.u16()?).map(|_| in_sync(reader)).collect::<Result<_, _>>()?,
            shards: reader.u16()?,
            rack: reader.text()?,
            endpoints: endpoints(reader)?,
        };
        let is_valid = (1..=SHARDS_MAX).contains(&news.shards)
            && news.rack.len() <= RACK_BYTES_MAX
            && news.leads.len() <= GROUPS_MAX as usize
            && news.leads.iter().all(|led| led.group.0 < GROUPS_MAX);
        is_valid.then_some(news).ok_or(NotUnderstood)
    }
}

fn in_sync(reader: &mut PeerFields<'_>) -> Result<InSync, NotUnderstood> {
    Ok(InSync { group: reader.group()?, term: reader.term()?, nodes: nodes(reader)? })
}

pub(super) fn put_mark(mark: CatalogMark, out: &mut Vec<u8>) {
    out.extend(mark.version.to_le_bytes());
    out.extend(mark.access_version.to_le_bytes());
}

pub(super) fn mark(reader: &mut PeerFields<'_>) -> Result<CatalogMark, NotUnderstood> {
    Ok(CatalogMark { version: reader.u64()?, access_version: reader.u64()? })
}
