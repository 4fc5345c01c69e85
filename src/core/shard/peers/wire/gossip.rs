//! The gossip that each node sends about itself twice a second, and its encoding.

use crate::metadata::layout::growth::JournalRoom;
use crate::metadata::layout::loads::PartitionLoad;
use crate::shard::boundary::endpoints::Endpoints;
use crate::shard::boundary::gossip::{CatalogMark, GroupReport, InSync};
use crate::shard::boundary::input::DiskSpace;
use crate::shard::peers::wire::fields::{
    NotUnderstood, PeerFields, PeerReads, endpoints, nodes, put_endpoints, put_nodes, put_text,
};
use hutong_protocol::limits::{GROUPS_MAX, RACK_BYTES_MAX, SHARDS_MAX};
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::Position;

/// Stands for a number of journals that isn't limited.
const NO_LIMIT: u16 = u16::MAX;

/// A node's gossip: its description of itself. Third nodes forward it where a link is down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gossip {
    pub node: NodeId,
    /// The age of this gossip in milliseconds. It is 0 unless third nodes have forwarded it.
    pub age_ms: u32,
    /// The version of the node's catalog. `None` while the node starts or stops.
    pub catalog: Option<CatalogMark>,
    pub is_out_of_date: bool,
    /// The nodes that this node has heard lately.
    pub hears: Vec<NodeId>,
    /// The groups that this node leads, with their replicas that are in sync.
    pub leads: Vec<InSync>,
    /// The node's number of shards. It is repeated from the hello, like the rack and the endpoints,
    /// because a receiver without a link to the node has never seen that hello.
    pub shards: u16,
    pub rack: String,
    pub endpoints: Endpoints,
    pub room: JournalRoom,
    /// The sizes of the groups that this node leads.
    pub reports: Vec<GroupReport>,
    /// The busiest partitions of these groups, if the balancer may move partitions.
    pub partitions: Vec<PartitionLoad>,
    /// The size of the node's disk, if it is known.
    pub space: Option<DiskSpace>,
    /// The node's memory for replicated state. Release 0.6.0 neither sends nor forwards it.
    pub state_budget: Option<usize>,
}

impl Gossip {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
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
        let JournalRoom { is_fixed, lacks_space, by_disk, by_memory } = self.room;
        out.extend([u8::from(is_fixed), u8::from(lacks_space)]);
        for journals in [by_disk, by_memory] {
            out.extend(journals.unwrap_or(NO_LIMIT).to_le_bytes());
        }
        out.extend((self.reports.len() as u16).to_le_bytes());
        for report in &self.reports {
            out.extend(report.group.0.to_le_bytes());
            out.extend(report.end.0.to_le_bytes());
            out.extend(report.bytes.to_le_bytes());
        }
        out.extend((self.partitions.len() as u16).to_le_bytes());
        for load in &self.partitions {
            out.extend([load.key.0, load.share_ppm].map(u32::to_le_bytes).as_flattened());
            out.extend(load.bytes.to_le_bytes());
        }
        let DiskSpace { total, free } = self.space.unwrap_or(DiskSpace { total: 0, free: 0 });
        out.extend([total, free].map(u64::to_le_bytes).as_flattened());
        out.extend(self.state_budget.iter().flat_map(|bytes| (*bytes as u64).to_le_bytes()));
    }

    pub(crate) fn decode(reader: &mut PeerFields<'_>) -> Result<Gossip, NotUnderstood> {
        let gossip = Gossip {
            node: NodeId(reader.u32()?),
            age_ms: reader.u32()?,
            catalog: (reader.u8()? != 0).then_some(mark(reader)?),
            is_out_of_date: reader.u8()? != 0,
            hears: nodes(reader)?,
            leads: (0..reader.u16()?).map(|_| in_sync(reader)).collect::<Result<_, _>>()?,
            shards: reader.u16()?,
            rack: reader.text()?,
            endpoints: endpoints(reader)?,
            room: room(reader)?,
            reports: (0..reader.u16()?).map(|_| report(reader)).collect::<Result<_, _>>()?,
            partitions: (0..reader.u16()?).map(|_| load(reader)).collect::<Result<_, _>>()?,
            space: Some(DiskSpace { total: reader.u64()?, free: reader.u64()? })
                .filter(|space| space.total > 0),
            state_budget: reader.u64().ok().map(|bytes| bytes as usize),
        };
        let is_valid = (1..=SHARDS_MAX).contains(&gossip.shards)
            && gossip.rack.len() <= RACK_BYTES_MAX
            && gossip.leads.len() <= GROUPS_MAX as usize
            && gossip.leads.iter().all(|led| led.group.0 < GROUPS_MAX)
            && gossip.reports.len() <= GROUPS_MAX as usize
            && gossip.reports.iter().all(|report| report.group.0 < GROUPS_MAX);
        is_valid.then_some(gossip).ok_or(NotUnderstood)
    }
}

fn in_sync(reader: &mut PeerFields<'_>) -> Result<InSync, NotUnderstood> {
    Ok(InSync { group: reader.group()?, term: reader.term()?, nodes: nodes(reader)? })
}

fn room(reader: &mut PeerFields<'_>) -> Result<JournalRoom, NotUnderstood> {
    let limit = |journals: u16| (journals != NO_LIMIT).then_some(journals);
    let is_fixed = reader.u8()? != 0;
    let lacks_space = reader.u8()? != 0;
    let by_disk = limit(reader.u16()?);
    let by_memory = limit(reader.u16()?);
    Ok(JournalRoom { is_fixed, lacks_space, by_disk, by_memory })
}

fn report(reader: &mut PeerFields<'_>) -> Result<GroupReport, NotUnderstood> {
    Ok(GroupReport { group: reader.group()?, end: Position(reader.u64()?), bytes: reader.u64()? })
}

fn load(reader: &mut PeerFields<'_>) -> Result<PartitionLoad, NotUnderstood> {
    let key = PartitionKey(reader.u32()?);
    Ok(PartitionLoad { key, share_ppm: reader.u32()?, bytes: reader.u64()? })
}

pub(crate) fn put_mark(mark: CatalogMark, out: &mut Vec<u8>) {
    out.extend(mark.version.to_le_bytes());
    out.extend(mark.access_version.to_le_bytes());
}

pub(crate) fn mark(reader: &mut PeerFields<'_>) -> Result<CatalogMark, NotUnderstood> {
    Ok(CatalogMark { version: reader.u64()?, access_version: reader.u64()? })
}
