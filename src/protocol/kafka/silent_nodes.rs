//! The tagged field of Metadata by which a command learns which nodes may not know of its change,
//! in the notation of `model::codec`. Kafka's brokers skip tags that they don't know.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

use crate::limits::NODES_MAX;
use crate::model::codec::{Reader, put_list, read_list};

const TAG: i32 = 10_011;

/// The nodes that have a partition's only replica, and are silent or haven't confirmed a version of
/// the catalog. If such a node is cut off, it goes on serving that partition by its old catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilentNodes {
    /// The version that was asked for, or the broker's own if that is lower.
    pub version: u64,
    pub nodes: BTreeSet<u32>,
}

impl SilentNodes {
    /// Makes a Metadata request ask for the nodes that lack this version of the catalog.
    pub fn ask(request: MetadataRequest, version: u64) -> MetadataRequest {
        request.with_unknown_tagged_field(TAG, Bytes::copy_from_slice(&version.to_le_bytes()))
    }

    /// The version that a request asks about, if it has the field.
    pub fn asked_version(request: &MetadataRequest) -> Option<u64> {
        Reader::new(request.unknown_tagged_fields.get(&TAG)?).u64().ok()
    }

    /// Adds the nodes to a response.
    pub fn tag(&self, response: &mut MetadataResponse) {
        let mut out = self.version.to_le_bytes().to_vec();
        put_list(&mut out, &self.nodes, |out, node| out.extend(node.to_le_bytes()));
        response.unknown_tagged_fields.insert(TAG, out.into());
    }

    /// The nodes that a response names. `None` if the broker doesn't know the field.
    pub fn of(response: &MetadataResponse) -> Option<SilentNodes> {
        let reader = &mut Reader::new(response.unknown_tagged_fields.get(&TAG)?);
        let version = reader.u64().ok()?;
        Some(SilentNodes { version, nodes: read_list(reader, NODES_MAX, Reader::u32).ok()? })
    }
}
