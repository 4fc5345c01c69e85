//! The messages between nodes, which are the payloads of duplex frames. `docs/dev/peer-protocol.md`
//! shows their bytes.
//!
//! A request begins with a byte for its kind, and `kinds` lists them all. The format of an answer
//! depends on the request. Numbers are little-endian.
//!
//! - `fields`: the fields that many messages have
//! - `lone_entry`: finds the entry in a Raft message that is still arriving
//! - `snapshot`, `repair`, `settled`: the messages about snapshots, about journal entries and about
//!   settled records
//! - `schema`: the requests about the schema registry's topic
//! - `gossip`: a node's gossip about itself
//! - `admin_call`, `admin_answers`: admin calls, which come from tools and from nodes that want to
//!   join, and their answers
//! - `loads`: the loads of the groups, for tools
//! - `backup`: a backup's requests for files and commit indexes
//! - `stats`: a shard's statistics of traffic and latencies for the web UI

use crate::metadata::Layout;
use crate::replica::Members;
use crate::shard::boundary::ages::Spared;
use crate::shard::boundary::gossip::{CatalogMark, MembersTold};
use crate::shard::peers::hello::{Hello, Refusal};
use crate::shard::peers::kinds::RequestKind;
use crate::shard::peers::wire::admin_call::AdminCall;
use crate::shard::peers::wire::fields::{PeerFields, PeerReads, nodes, put_nodes, put_text};
use crate::shard::peers::wire::gossip::Gossip;
use crate::shard::peers::wire::repair::{JournalPlace, JournalQuestion, last_place};
use crate::shard::peers::wire::settled::SettledQuestion;
use crate::shard::peers::wire::snapshot::{Offer, PartHead, ReplicaStatus};
use hutong_protocol::model::ids::{FirstKey, NodeId, RaftGroupId};
use hutong_protocol::model::position::{LogIndex, Term};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Wallclock;

pub use crate::shard::peers::wire::fields::{NotUnderstood, PROTOCOL_VERSION};
mod admin_answers;
pub mod admin_call;
pub mod backup;
pub(super) mod fields;
pub mod gossip;
pub mod loads;
pub mod lone_entry;
pub mod repair;
mod schema;
pub mod settled;
pub mod snapshot;
pub mod stats;

pub use crate::shard::peers::wire::snapshot::Reach;

/// The start of the first request on a connection. No valid Kafka request begins like this: it
/// would be Produce version 0, which is refused, with a client id that is longer than any hello.
const MAGIC: &[u8; 8] = b"HUTONG\x7f\xff";

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    Hello(Hello),
    /// A request from an admin client, which isn't a node of the cluster.
    AdminCall(AdminCall),
    /// A Raft message for a group, in the format of `replica/wire`, followed by its entries.
    Raft {
        group: RaftGroupId,
        /// The sender needs the answer immediately.
        at_once: bool,
        message: &'a [u8],
    },
    /// The sender leads a group and is ready to serve its clients.
    Leads {
        group: RaftGroupId,
        term: Term,
    },
    /// A command for the catalog. It is sent to the leader of group 0.
    Propose {
        command: &'a [u8],
    },
    /// Asks how far the receiver's journal of a group reaches.
    Where {
        group: RaftGroupId,
    },
    /// Asks for the members of a group that the receiver leads.
    Members {
        group: RaftGroupId,
    },
    /// Asks whether an AlterConfigs request would delete records of a group that the receiver
    /// leads. `api/admin/resets` has the bytes.
    Losses {
        question: &'a [u8],
    },
    /// Asks for the replication progress of a group that the receiver leads, for a client's
    /// DescribeQuorum request.
    Quorum {
        group: RaftGroupId,
    },
    /// Tells the epoch of the layout that the sender follows.
    Epoch {
        epoch: u64,
    },
    /// Asks for the layout that the receiver follows.
    Layout,
    /// The sender has dialed the receiver, but refuses to talk to it. It closes the connection.
    Refuse(Refusal),
    /// The leader of a group offers the receiver a snapshot.
    Offer {
        group: RaftGroupId,
        offer: Offer,
    },
    /// A part of a snapshot. To avoid a copy, the sender may leave `bytes` empty, and send a buffer
    /// right after the request.
    Part {
        group: RaftGroupId,
        head: PartHead,
        bytes: &'a [u8],
    },
    /// The status of the sender's replica, sent unasked if its leader has been silent for a long
    /// time.
    Status {
        group: RaftGroupId,
        status: ReplicaStatus,
    },
    /// The sender can't write to its disk for a group, so it must not become the leader.
    BadDisk {
        group: RaftGroupId,
        /// Whether the disk is full, or will be soon. Otherwise it hangs or is too slow.
        is_full: bool,
    },
    /// The sender shuts down cleanly, so it can leave the list of brokers as soon as it is gone.
    Leaves,
    /// The sender's time of day.
    Clock(Wallclock),
    /// The restored partitions that the sender's time-based retention skips for a while.
    Spared(Spared),
    /// Gossip about the sender, or about a third node that the receiver doesn't reach.
    Gossip(Box<Gossip>),
    /// The version of the sender's catalog.
    Catalog(CatalogMark),
    /// A request about a group, on its way around a failed link.
    Relay {
        route: RelayRoute,
        request: &'a [u8],
    },
    /// Filler bytes, which show that the link passes packets of the full MTU.
    Probe(&'a [u8]),
    /// The cluster is about to rise to this level. Asks the receiver to mark its data directory for
    /// it.
    Mark {
        level: FeatureLevel,
    },
    /// Asks what the receiver's journal of a group holds at some place.
    Journal(JournalQuestion),
    /// Asks about the settled records of a group.
    Settled {
        group: RaftGroupId,
        question: SettledQuestion,
    },
    /// Messages for the leader of a group, in the format of `transactions/message`.
    Transact {
        group: RaftGroupId,
        messages: &'a [u8],
    },
    /// A message for the leader of a group, in the format of `queues/message`.
    Queues {
        group: RaftGroupId,
        message: &'a [u8],
    },
    /// A message for the leader of a group, in the format of `consumer_groups/log_starts`.
    Starts {
        group: RaftGroupId,
        message: &'a [u8],
    },
    /// A request of the schema registry for the leader of a group, in the format of `wire/schema`.
    Schemas {
        group: RaftGroupId,
        request: &'a [u8],
    },
    /// A message for the leader of a group, in the format of `moves/message`.
    Move {
        group: RaftGroupId,
        message: &'a [u8],
    },
    /// Asks which entries of a group are damaged at the receiver, and couldn't be repaired from any
    /// running node.
    Damaged {
        group: RaftGroupId,
    },
    /// A node's copy of a journal entry that is damaged at the receiver. The copy may not be
    /// committed.
    Give {
        node: NodeId,
        place: JournalPlace,
        entry: &'a [u8],
    },
}

/// The route of a relayed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayRoute {
    /// On each node, the shard of this group handles the request.
    pub group: RaftGroupId,
    pub origin: NodeId,
    /// The nodes that a relayed request must still pass after the receiver. The request is meant
    /// for the last of them, or for the receiver if there are none.
    pub onward: Vec<NodeId>,
}

impl RelayRoute {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.group.0.to_le_bytes());
        out.extend(self.origin.0.to_le_bytes());
        put_nodes(&self.onward, out);
    }

    fn decode(reader: &mut PeerFields<'_>) -> Result<RelayRoute, NotUnderstood> {
        Ok(RelayRoute {
            group: reader.group()?,
            origin: NodeId(reader.u32()?),
            onward: nodes(reader)?,
        })
    }
}

/// Whether a frame looks like the first one of a node or an admin client.
pub fn is_hello(frame: &[u8]) -> bool {
    // The magic bytes follow the serial of the first request, which is 0.
    frame.starts_with(&[0; 4]) && frame[4..].starts_with(MAGIC)
}

impl Request<'_> {
    /// The kind of the request. `None` for a hello or a tool's request.
    pub fn kind(&self) -> Option<RequestKind> {
        Some(match self {
            Request::Hello(_) | Request::AdminCall(_) => return None,
            Request::Raft { .. } => RequestKind::Raft,
            Request::Leads { .. } => RequestKind::Leads,
            Request::Propose { .. } => RequestKind::Propose,
            Request::Where { .. } => RequestKind::Where,
            Request::Losses { .. } => RequestKind::Losses,
            Request::Members { .. } => RequestKind::Members,
            Request::Quorum { .. } => RequestKind::Quorum,
            Request::Epoch { .. } => RequestKind::Epoch,
            Request::Layout => RequestKind::Layout,
            Request::Refuse(_) => RequestKind::Refuse,
            Request::Offer { .. } => RequestKind::Offer,
            Request::Part { .. } => RequestKind::Part,
            Request::Status { .. } => RequestKind::Status,
            Request::BadDisk { .. } => RequestKind::BadDisk,
            Request::Leaves => RequestKind::Leaves,
            Request::Clock(_) => RequestKind::Clock,
            Request::Spared(_) => RequestKind::Spared,
            Request::Gossip(_) => RequestKind::Gossip,
            Request::Catalog(_) => RequestKind::Catalog,
            Request::Relay { .. } => RequestKind::Relay,
            Request::Probe(_) => RequestKind::Probe,
            Request::Mark { .. } => RequestKind::Mark,
            Request::Journal(question) => question.kind(),
            Request::Settled { question, .. } => question.kind(),
            Request::Transact { .. } => RequestKind::Transact,
            Request::Queues { .. } => RequestKind::Queues,
            Request::Starts { .. } => RequestKind::Starts,
            Request::Schemas { .. } => RequestKind::Schemas,
            Request::Move { .. } => RequestKind::Move,
            Request::Damaged { .. } => RequestKind::Damaged,
            Request::Give { .. } => RequestKind::Give,
        })
    }

    /// Whether a node that speaks this version of the protocol knows the request.
    pub(crate) fn is_known_in(&self, version: u16) -> bool {
        self.kind().is_none_or(|kind| kind.since() <= version)
    }

    /// Appends the request's payload.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.kind().map(|kind| kind as u8));
        match self {
            Request::Hello(hello) => {
                out.extend(MAGIC);
                hello.encode(out);
            }
            Request::AdminCall(call) => out.extend(call.encode()),
            Request::Raft { group, at_once, message } => {
                out.extend(group.0.to_le_bytes());
                out.push((*at_once).into());
                out.extend(*message);
            }
            Request::Leads { group, term } => {
                out.extend(group.0.to_le_bytes());
                out.extend(term.0.to_le_bytes());
            }
            Request::Propose { command: bytes } | Request::Probe(bytes) => out.extend(*bytes),
            Request::Relay { route, request } => {
                route.encode(out);
                out.extend(*request);
            }
            Request::Where { group }
            | Request::Members { group }
            | Request::Quorum { group }
            | Request::Damaged { group } => out.extend(group.0.to_le_bytes()),
            Request::BadDisk { group, is_full } => {
                out.extend(group.0.to_le_bytes());
                out.push((*is_full).into());
            }
            Request::Transact { group, messages }
            | Request::Queues { group, message: messages }
            | Request::Starts { group, message: messages }
            | Request::Schemas { group, request: messages }
            | Request::Move { group, message: messages } => {
                out.extend(group.0.to_le_bytes());
                out.extend(*messages);
            }
            Request::Losses { question } => out.extend(*question),
            Request::Epoch { epoch } => out.extend(epoch.to_le_bytes()),
            Request::Layout | Request::Leaves => {}
            Request::Clock(says) => out.extend(says.0.to_le_bytes()),
            Request::Spared(Spared { last_key, left_ms }) => {
                out.extend(last_key.0.to_le_bytes());
                out.extend(left_ms.to_le_bytes());
            }
            Request::Gossip(gossip) => gossip.encode(out),
            Request::Catalog(mark) => gossip::put_mark(*mark, out),
            Request::Refuse(refusal) => refusal.encode(out),
            Request::Offer { group, offer } => {
                out.extend(group.0.to_le_bytes());
                offer.encode(out);
            }
            Request::Part { group, head, bytes } => {
                out.extend(group.0.to_le_bytes());
                head.encode(out);
                out.extend(*bytes);
            }
            Request::Status { group, status } => {
                out.extend(group.0.to_le_bytes());
                status.encode(out);
            }
            Request::Mark { level } => out.extend(level.0.to_le_bytes()),
            Request::Journal(question) => question.encode(out),
            Request::Settled { group, question } => {
                out.extend(group.0.to_le_bytes());
                question.encode(out);
            }
            Request::Give { node, place, entry } => {
                out.extend(node.0.to_le_bytes());
                place.encode(out);
                out.extend(*entry);
            }
        }
    }

    /// The request in a payload.
    ///
    /// # Errors
    /// If it is no valid request.
    pub fn decode(payload: &[u8]) -> Result<Request<'_>, NotUnderstood> {
        if let Some(hello) = payload.strip_prefix(MAGIC) {
            return Ok(Request::Hello(Hello::decode(hello)?));
        }
        if payload.starts_with(admin_call::MAGIC) {
            return Ok(Request::AdminCall(AdminCall::decode(payload)?));
        }
        let (number, rest) = payload.split_first().ok_or(NotUnderstood)?;
        let kind = RequestKind::from_number(*number).ok_or(NotUnderstood)?;
        Request::decode_fields(kind, rest)
    }

    #[inline(always)]
    fn decode_fields(kind: RequestKind, rest: &[u8]) -> Result<Request<'_>, NotUnderstood> {
        let mut reader = PeerFields::new(rest);
        Ok(match kind {
            RequestKind::Raft => {
                let group = reader.group()?;
                let at_once = reader.u8()? != 0;
                Request::Raft { group, at_once, message: reader.rest }
            }
            RequestKind::Leads => Request::Leads { group: reader.group()?, term: reader.term()? },
            RequestKind::Propose => Request::Propose { command: rest },
            RequestKind::Losses => Request::Losses { question: rest },
            RequestKind::Where => Request::Where { group: reader.group()? },
            RequestKind::Members => Request::Members { group: reader.group()? },
            RequestKind::Quorum => Request::Quorum { group: reader.group()? },
            RequestKind::Epoch => Request::Epoch { epoch: reader.u64()? },
            RequestKind::Layout => Request::Layout,
            RequestKind::Refuse => Request::Refuse(Refusal::decode(&mut reader)?),
            RequestKind::Offer => {
                Request::Offer { group: reader.group()?, offer: Offer::decode(&mut reader)? }
            }
            RequestKind::Part => {
                let group = reader.group()?;
                let head = PartHead::decode(&mut reader)?;
                Request::Part { group, head, bytes: reader.rest }
            }
            RequestKind::Status => Request::Status {
                group: reader.group()?,
                status: ReplicaStatus::decode(reader.rest)?,
            },
            RequestKind::BadDisk => {
                Request::BadDisk { group: reader.group()?, is_full: reader.u8()? != 0 }
            }
            RequestKind::Leaves => Request::Leaves,
            RequestKind::Spared => Request::Spared(Spared {
                last_key: FirstKey(reader.u32()?),
                left_ms: reader.u64()? as i64,
            }),
            RequestKind::Clock => Request::Clock(Wallclock(reader.u64()? as i64)),
            RequestKind::Gossip => Request::Gossip(Box::new(Gossip::decode(&mut reader)?)),
            RequestKind::Catalog => Request::Catalog(gossip::mark(&mut reader)?),
            RequestKind::Relay => {
                Request::Relay { route: RelayRoute::decode(&mut reader)?, request: reader.rest }
            }
            RequestKind::Probe => Request::Probe(rest),
            RequestKind::Mark => Request::Mark { level: FeatureLevel(reader.u16()?) },
            RequestKind::Entry => {
                Request::Journal(JournalQuestion::Entry(last_place(&mut reader)?))
            }
            RequestKind::Held => Request::Journal(JournalQuestion::Held(last_place(&mut reader)?)),
            RequestKind::Sums => Request::Journal(JournalQuestion::Sums(last_place(&mut reader)?)),
            RequestKind::Led => Request::Journal(JournalQuestion::decode_led(reader)?),
            RequestKind::Damaged => {
                let group = reader.group()?;
                reader.end()?;
                Request::Damaged { group }
            }
            RequestKind::Records | RequestKind::Cleaned => {
                let group = reader.group()?;
                Request::Settled { group, question: SettledQuestion::decode(kind, reader)? }
            }
            RequestKind::Transact => {
                Request::Transact { group: reader.group()?, messages: reader.rest }
            }
            RequestKind::Starts => Request::Starts { group: reader.group()?, message: reader.rest },
            RequestKind::Queues => Request::Queues { group: reader.group()?, message: reader.rest },
            RequestKind::Schemas => {
                Request::Schemas { group: reader.group()?, request: reader.rest }
            }
            RequestKind::Move => Request::Move { group: reader.group()?, message: reader.rest },
            RequestKind::Give => {
                let node = NodeId(reader.u32()?);
                let place = JournalPlace::decode(&mut reader)?;
                Request::Give { node, place, entry: reader.rest }
            }
        })
    }
}

/// Appends the answer to a Raft message: the last entry that the receiver has in memory.
pub(crate) fn put_received(term: Term, index: LogIndex, out: &mut Vec<u8>) {
    out.extend(term.0.to_le_bytes());
    out.extend(index.0.to_le_bytes());
}

/// Reads the answer to a Raft message.
pub fn received(payload: &[u8]) -> Result<(Term, LogIndex), NotUnderstood> {
    let mut reader = PeerFields::new(payload);
    Ok((reader.term()?, LogIndex(reader.u64()?)))
}

/// Appends the answer to a proposal: the catalog's version after the command. `None` if this node
/// isn't the leader.
pub(crate) fn put_proposed(version: Option<u64>, out: &mut Vec<u8>) {
    if let Some(version) = version {
        out.extend(version.to_le_bytes());
    }
}

/// Reads the answer to a proposal.
pub(crate) fn proposed(payload: &[u8]) -> Result<Option<u64>, NotUnderstood> {
    match payload {
        [] => Ok(None),
        bytes => Ok(Some(PeerFields::new(bytes).u64()?)),
    }
}

/// Appends the answer to `Mark`: the level that the data directory is marked for, or why it can't
/// be marked.
pub(crate) fn put_marked(marked: &Result<FeatureLevel, String>, out: &mut Vec<u8>) {
    match marked {
        Ok(level) => out.extend(level.0.to_le_bytes()),
        Err(why) => {
            out.extend(0_u16.to_le_bytes());
            put_text(why, out);
        }
    }
}

/// Reads the answer to `Mark`.
pub fn marked(payload: &[u8]) -> Result<Result<FeatureLevel, String>, NotUnderstood> {
    let mut reader = PeerFields::new(payload);
    match reader.u16()? {
        0 => Ok(Err(reader.text()?)),
        level => Ok(Ok(FeatureLevel(level))),
    }
}

/// Appends the answer to `Members`. It is empty if this node has no members to report.
pub(crate) fn put_members(told: Option<&MembersTold>, out: &mut Vec<u8>) {
    if let Some(told) = told {
        out.extend(told.epoch.to_le_bytes());
        out.extend(told.term.0.to_le_bytes());
        told.members.encode(out);
    }
}

/// Reads the answer to `Members`.
pub fn members(payload: &[u8]) -> Result<Option<MembersTold>, NotUnderstood> {
    if payload.is_empty() {
        return Ok(None);
    }
    let mut reader = PeerFields::new(payload);
    let epoch = reader.u64()?;
    let term = reader.term()?;
    let members = Members::decode(&mut reader.rest).map_err(|_| NotUnderstood)?;
    Ok(Some(MembersTold { epoch, term, members }))
}

/// Appends the answer to `Layout`. It is empty if this node has no layout.
pub(crate) fn put_layout(layout: Option<&Layout>, out: &mut Vec<u8>) {
    if let Some(layout) = layout {
        layout.encode(out);
    }
}

/// Reads the answer to `Layout`.
pub fn layout(payload: &[u8]) -> Result<Option<Layout>, NotUnderstood> {
    if payload.is_empty() {
        return Ok(None);
    }
    Layout::from_bytes(payload).map(Some).map_err(|_| NotUnderstood)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::peers::hello::tests::{encoded, hello};
    use hutong_protocol::kafka::header::RequestHeader;

    #[test]
    fn a_hello_comes_back_as_it_was_and_unknown_requests_are_errors() {
        let request = Request::Hello(hello());
        let bytes = encoded(|out| request.encode(out));
        assert_eq!(Request::decode(&bytes), Ok(request));
        assert_eq!(Request::decode(&[]), Err(NotUnderstood));
        assert_eq!(Request::decode(&[99]), Err(NotUnderstood));
    }

    #[test]
    fn answers_come_back_as_they_were() {
        let members = Members::formed(vec![NodeId(1), NodeId(2)]);
        for told in [None, Some(MembersTold { epoch: 7, term: Term(9), members })] {
            let bytes = encoded(|out| put_members(told.as_ref(), out));
            assert_eq!(super::members(&bytes), Ok(told));
        }
        for told in [None, Some(Layout::formed(3, &[NodeId(1), NodeId(2)]))] {
            let mut bytes = encoded(|out| put_layout(told.as_ref(), out));
            assert_eq!(layout(&bytes), Ok(told));
            bytes.push(1);
            assert_eq!(layout(&bytes), Err(NotUnderstood));
        }
        for version in [None, Some(7)] {
            let bytes = encoded(|out| put_proposed(version, out));
            assert_eq!(proposed(&bytes), Ok(version));
        }
        for told in [Err("no space".to_owned()), Ok(FeatureLevel(7))] {
            let bytes = encoded(|out| put_marked(&told, out));
            assert_eq!(marked(&bytes), Ok(told));
        }
    }

    #[test]
    fn a_hello_is_no_kafka_request() {
        let mut frame = vec![0; 4];
        Request::Hello(hello()).encode(&mut frame);
        assert!(is_hello(&frame));
        assert!(RequestHeader::decode(&frame).is_err());
        assert!(!is_hello(b"\0\0\0"));
    }
}
