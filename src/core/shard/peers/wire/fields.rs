//! The fields that many messages between nodes have, and the error for bytes that aren't a message.

use crate::shard::boundary::endpoints::{Endpoint, Endpoints};
use crate::shard::peers::legacy;
use hutong_protocol::limits::NODES_MAX;
use hutong_protocol::model::fields::{BadEnd, Fields};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::refusal::RefusalCode;
use hutong_protocol::model::release::PEER_PROTOCOL;

/// The newest version of the messages in `wire` and in `replica/wire`. Two nodes use the newest
/// version that both know.
pub const PROTOCOL_VERSION: u16 = PEER_PROTOCOL;

/// The maximum length of a text, such as a host, a cluster id or a reason.
const TEXT_BYTES_MAX: usize = 1024;

/// Bytes that aren't a valid message. The other side runs other code, so the connection must be
/// closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("bytes that are no message of the peer protocol, up to version {PROTOCOL_VERSION}")]
pub struct NotUnderstood;

pub(crate) fn put_nodes(nodes: &[NodeId], out: &mut Vec<u8>) {
    out.extend((nodes.len() as u16).to_le_bytes());
    nodes.iter().for_each(|node| out.extend(node.0.to_le_bytes()));
}

pub(crate) fn nodes(reader: &mut PeerFields<'_>) -> Result<Vec<NodeId>, NotUnderstood> {
    let count = usize::from(reader.u16()?);
    if count > NODES_MAX {
        return Err(NotUnderstood);
    }
    (0..count).map(|_| Ok(NodeId(reader.u32()?))).collect()
}

pub(crate) fn put_endpoints(endpoints: &Endpoints, out: &mut Vec<u8>) {
    out.push(endpoints.all().len() as u8);
    for Endpoint { listener, host, port } in endpoints.all() {
        put_text(listener, out);
        put_text(host, out);
        out.extend(port.to_le_bytes());
    }
}

pub(crate) fn endpoints(reader: &mut PeerFields<'_>) -> Result<Endpoints, NotUnderstood> {
    let all = (0..reader.u8()?).map(|_| {
        Ok(Endpoint { listener: reader.text()?, host: reader.text()?, port: reader.u16()? })
    });
    Endpoints::new(all.collect::<Result<_, NotUnderstood>>()?).ok_or(NotUnderstood)
}

pub(crate) fn put_text(text: &str, out: &mut Vec<u8>) {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    out.extend((end as u16).to_le_bytes());
    out.extend(&text.as_bytes()[..end]);
}

pub(crate) type PeerFields<'a> = Fields<'a, NotUnderstood>;

impl From<BadEnd> for NotUnderstood {
    fn from(_: BadEnd) -> NotUnderstood {
        NotUnderstood
    }
}

/// Reads the fields that many messages between nodes have.
pub(crate) trait PeerReads {
    fn group(&mut self) -> Result<RaftGroupId, NotUnderstood>;
    fn term(&mut self) -> Result<Term, NotUnderstood>;
    fn text(&mut self) -> Result<String, NotUnderstood>;
    /// The code at the end of a refusal with the reason `why`. Release 0.6.0 sends none.
    fn refusal_code(&mut self, why: &str) -> RefusalCode;
}

impl PeerReads for PeerFields<'_> {
    fn group(&mut self) -> Result<RaftGroupId, NotUnderstood> {
        self.u32().map(RaftGroupId)
    }

    fn term(&mut self) -> Result<Term, NotUnderstood> {
        self.u64().map(Term)
    }

    fn text(&mut self) -> Result<String, NotUnderstood> {
        let length = usize::from(self.u16()?);
        if length > TEXT_BYTES_MAX {
            return Err(NotUnderstood);
        }
        std::str::from_utf8(self.take(length)?).map(str::to_owned).map_err(|_| NotUnderstood)
    }

    fn refusal_code(&mut self, why: &str) -> RefusalCode {
        self.u8().map_or_else(|_| legacy::code_of(why), RefusalCode::from_number)
    }
}
