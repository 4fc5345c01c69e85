//! *Admin calls*: the requests of *admin clients*, which use the peer protocol without being nodes
//! of the cluster. These are `hutong cluster`, and a node that wants to join and has no data yet.
//! `docs/dev/peer-protocol.md` shows the bytes.
//!
//! An admin client sends a hello with the id `hello::ADMIN_CLIENT`, and then one request after the
//! other. `trust` says which permission each request needs.
//!
//! Each request has a *stamp*: the lowest version of the protocol that its receiver must speak.
//! Release 0.6.0 stamps most requests with 11, so a stamp may be below `PEER_PROTOCOL_OLDEST`.

use std::collections::BTreeSet;

use crate::metadata::layout::GroupState;
use crate::metadata::layout::loads::Loads;
use crate::metadata::{CatalogError, Layout};
use crate::shard::boundary::config::NodeAddress;
use crate::shard::boundary::files::FileQuestion;
use crate::shard::peers::legacy;
use crate::shard::peers::wire::fields::{
    NotUnderstood, PROTOCOL_VERSION, PeerFields, PeerReads, put_text,
};
use crate::shard::peers::wire::loads::{self, put_loads};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::refusal::AdminRefusal;
use hutong_protocol::model::release::{FeatureLevel, PEER_PROTOCOL_OLDEST};

/// The first bytes of each admin call.
pub const MAGIC: &[u8; 8] = b"HUTONG\x7f\xfe";

const JOIN: u8 = 1;
const ADD: u8 = 2;
const REMOVE: u8 = 3;
const FORGET: u8 = 4;
const DRAIN: u8 = 5;
const ADD_GROUPS: u8 = 6;
const TRANSFER: u8 = 7;
const ENDS: u8 = 8;
const RAISE: u8 = 9;
const STATS: u8 = 10;
const FILES: u8 = 12;
const BACKUP_POINT: u8 = 13;
const PACKS: u8 = 14;
const PIN: u8 = 15;
const LOST: u8 = 16;
const LOADS: u8 = 17;
const BALANCE_LOADS: u8 = 18;
const CANCEL_REMOVAL: u8 = 19;
const LOST_TOPICS: u8 = 20;
const SCHEMAS_POINT: u8 = 30;

/// The message with which `node` refuses to change or back up its cluster, if the cluster's feature
/// `level` is below the floor.
pub(crate) fn below_floor(node: NodeId, level: FeatureLevel) -> Option<String> {
    let floor = FeatureLevel::FLOOR;
    (level < floor).then(|| {
        format!(
            "node {node} waits for the cluster to rise from level {level} to level {floor}, which \
             needs every node to run. Start the nodes that its log names. To remove a lost node, \
             go back to release {} first",
            floor.release()
        )
    })
}

/// An admin call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCall {
    /// A node with an empty data directory asks for the cluster's fixed settings and its current
    /// nodes. `level` is the newest level that it can follow.
    Join { cluster_id: String, node: NodeId, level: FeatureLevel },
    /// Changes the cluster's nodes or groups.
    Change(Change),
    /// Raises the cluster to this level. Only the leader of group 0 can do that.
    Raise { to: FeatureLevel },
    /// Asks where the partitions of a group end, beginning with the slot `from`.
    Ends { group: RaftGroupId, from: u32 },
    /// Asks for the shard's [`ShardStats`](super::stats::ShardStats).
    Stats,
    /// Asks about the files of a group.
    Files { group: RaftGroupId, question: FileQuestion },
    /// Asks for the shard's [`GroupPoint`](super::backup::GroupPoint)s. For the next `hold_ms`
    /// milliseconds, the shard lets no client end a transaction.
    BackupPoint { hold_ms: u32 },
    /// Asks for the Raft state of only the group that has the topic `_schemas`.
    SchemasPoint,
    /// Asks for the [`GroupPacks`](super::backup::GroupPacks) of the groups that the shard
    /// leads.
    Packs,
    /// For the next `ms` milliseconds, the shard keeps its journals and files for this backup.
    Pin { backup: u64, ms: u32 },
    /// Tells a group's leader that an object is missing in the bucket.
    Lost { group: RaftGroupId, number: u32 },
    /// Asks shard 0 for [`LoadsTold`](super::loads::LoadsTold).
    Loads,
    /// Asks shard 0 for the [`names`] of the topics that keep a dead node from being removed.
    LostTopics { node: NodeId },
    /// A request in a later version of the protocol.
    Foreign { version: u16 },
}

/// A change of the cluster's nodes or groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a node, or changes its address.
    Add { node: NodeId, host: String, port: u16 },
    /// Removes a node. Its groups move to other nodes.
    Remove { node: NodeId },
    /// Cancels the removal of a node.
    CancelRemoval { node: NodeId },
    /// Forgets a removed node that holds no groups any more.
    Forget { node: NodeId },
    /// Stops a node from leading groups, or lets it lead again.
    Drain { node: NodeId, drains: bool },
    /// Makes another member the group's preferred leader.
    Transfer { group: RaftGroupId, to: NodeId },
    /// Adds groups. If `copies` is 0, they get the usual number of replicas.
    AddGroups { count: u32, copies: u16 },
    /// Spreads replicas and leaders over all shards, by these loads. The sender has shown its plan
    /// to the operator. To get exactly the same moves, the node uses the sender's loads, and
    /// requires that the layout still has this epoch.
    BalanceLoads { epoch: u64, loads: Loads },
}

/// The answer to [`AdminCall::Join`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Joining {
    /// The node belongs to the cluster. It gets the settings that the cluster was formed with, and
    /// the current nodes. The nodes that formed the cluster may all be gone.
    Formed { formation: Formation, nodes: Vec<NodeAddress> },
    /// The node can't join yet, for this reason. It may try again later.
    NotYet(String),
}

/// The settings that a cluster was formed with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Formation {
    pub nodes: Vec<NodeId>,
    pub groups: u32,
    pub segment_bytes: u64,
    pub level: FeatureLevel,
}

impl Change {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Change::Add { node, host, port } => {
                put_node(ADD, *node, out);
                put_text(host, out);
                out.extend(port.to_le_bytes());
            }
            Change::Remove { node } => put_node(REMOVE, *node, out),
            Change::CancelRemoval { node } => put_node(CANCEL_REMOVAL, *node, out),
            Change::Forget { node } => put_node(FORGET, *node, out),
            Change::Drain { node, drains } => {
                put_node(DRAIN, *node, out);
                out.push(u8::from(*drains));
            }
            Change::AddGroups { count, copies } => {
                out.push(ADD_GROUPS);
                out.extend(count.to_le_bytes());
                out.extend(copies.to_le_bytes());
            }
            Change::Transfer { group, to } => {
                out.push(TRANSFER);
                out.extend(group.0.to_le_bytes());
                out.extend(to.0.to_le_bytes());
            }
            Change::BalanceLoads { epoch, loads } => {
                out.push(BALANCE_LOADS);
                out.extend(epoch.to_le_bytes());
                put_loads(loads, out);
            }
        }
    }

    /// The layout after this change, if the groups have these loads.
    ///
    /// # Errors
    /// The reason why the change isn't possible, such as that too few nodes run (`is_up`).
    pub fn made_to(
        &self,
        layout: &Layout,
        is_up: impl Fn(NodeId) -> bool,
        state_of: impl Fn(RaftGroupId) -> GroupState,
        loads: &Loads,
    ) -> Result<Layout, AdminRefusal> {
        Ok(match self {
            Change::Add { node, host, port } => layout.with_node(*node, host, *port, loads)?,
            Change::Remove { node } => layout.without_node(*node, is_up, state_of, loads)?,
            Change::CancelRemoval { node } => layout.keeping(*node, is_up, state_of, loads)?,
            Change::Forget { node } => layout.forgetting(*node)?,
            Change::Drain { node, drains } => layout.draining(*node, *drains, loads)?,
            Change::Transfer { group, to } => match layout.preferring(*group, *to) {
                Ok(_) if !is_up(*to) => {
                    Err(format!("node {to} can't be reached, so it can't lead Raft group {group}"))
                }
                next => next,
            }?,
            Change::AddGroups { count, copies } => {
                let copies = match copies {
                    0 => layout.copies_usual(),
                    copies => usize::from(*copies),
                };
                layout.with_groups(*count, copies, is_up)?
            }
            Change::BalanceLoads { epoch, .. } if *epoch != layout.epoch => {
                return Err(CatalogError::LayoutChanged.refusal());
            }
            Change::BalanceLoads { loads, .. } => layout.balanced(is_up, loads)?,
        })
    }
}

impl AdminCall {
    /// The lowest version of the protocol that the receiver must speak.
    fn version(&self) -> u16 {
        match self {
            AdminCall::Foreign { version } => *version,
            _ => PEER_PROTOCOL_OLDEST,
        }
    }

    /// The request's payload.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend(self.version().to_le_bytes());
        match self {
            AdminCall::Foreign { .. } => {}
            AdminCall::Stats => out.push(STATS),
            AdminCall::Packs => out.push(PACKS),
            AdminCall::SchemasPoint => out.push(SCHEMAS_POINT),
            AdminCall::Loads => out.push(LOADS),
            AdminCall::LostTopics { node } => put_node(LOST_TOPICS, *node, &mut out),
            AdminCall::Pin { backup, ms } => {
                out.push(PIN);
                out.extend(backup.to_le_bytes());
                out.extend(ms.to_le_bytes());
            }
            AdminCall::Lost { group, number } => {
                out.push(LOST);
                out.extend(group.0.to_le_bytes());
                out.extend(number.to_le_bytes());
            }
            AdminCall::Join { cluster_id, node, level } => {
                out.push(JOIN);
                out.extend(node.0.to_le_bytes());
                put_text(cluster_id, &mut out);
                out.extend(level.0.to_le_bytes());
            }
            AdminCall::Raise { to } => {
                out.push(RAISE);
                out.extend(to.0.to_le_bytes());
            }
            AdminCall::Change(change) => change.encode(&mut out),
            AdminCall::Files { group, question } => {
                out.push(FILES);
                out.extend(group.0.to_le_bytes());
                question.encode(&mut out);
            }
            AdminCall::BackupPoint { hold_ms } => {
                out.push(BACKUP_POINT);
                out.extend(hold_ms.to_le_bytes());
            }
            AdminCall::Ends { group, from } => {
                out.push(ENDS);
                out.extend(group.0.to_le_bytes());
                out.extend(from.to_le_bytes());
            }
        }
        out
    }

    /// Decodes an admin call. If it needs a later version of the protocol, only that version is
    /// read.
    ///
    /// # Errors
    /// If the bytes are no valid admin call.
    pub fn decode(payload: &[u8]) -> Result<AdminCall, NotUnderstood> {
        let rest = payload.strip_prefix(MAGIC).ok_or(NotUnderstood)?;
        let mut reader = PeerFields::new(rest);
        let version = reader.u16()?;
        if version > PROTOCOL_VERSION {
            return Ok(AdminCall::Foreign { version });
        }
        let kind = reader.u8()?;
        let mut node = || reader.u32().map(NodeId);
        let call = match kind {
            JOIN => AdminCall::Join {
                node: node()?,
                cluster_id: reader.text()?,
                level: FeatureLevel(reader.u16()?),
            },
            RAISE => AdminCall::Raise { to: FeatureLevel(reader.u16()?) },
            STATS => AdminCall::Stats,
            ADD => AdminCall::Change(Change::Add {
                node: node()?,
                host: reader.text()?,
                port: reader.u16()?,
            }),
            REMOVE => AdminCall::Change(Change::Remove { node: node()? }),
            FORGET => AdminCall::Change(Change::Forget { node: node()? }),
            CANCEL_REMOVAL => AdminCall::Change(Change::CancelRemoval { node: node()? }),
            LOST_TOPICS => AdminCall::LostTopics { node: node()? },
            DRAIN => AdminCall::Change(Change::Drain { node: node()?, drains: reader.u8()? != 0 }),
            ADD_GROUPS => {
                AdminCall::Change(Change::AddGroups { count: reader.u32()?, copies: reader.u16()? })
            }
            TRANSFER => {
                let group = RaftGroupId(reader.u32()?);
                AdminCall::Change(Change::Transfer { group, to: NodeId(reader.u32()?) })
            }
            LOADS => AdminCall::Loads,
            BALANCE_LOADS => AdminCall::Change(Change::BalanceLoads {
                epoch: reader.u64()?,
                loads: match version {
                    // Release 0.6.0 sends this stamp if it knows of no pinned groups and no disks.
                    11 => loads::loads_of_groups(&mut reader)?,
                    _ => loads::loads(&mut reader)?,
                },
            }),
            FILES => AdminCall::Files {
                group: reader.group()?,
                question: FileQuestion::decode(&mut reader)?,
            },
            BACKUP_POINT => AdminCall::BackupPoint { hold_ms: reader.u32()? },
            PACKS => AdminCall::Packs,
            SCHEMAS_POINT => AdminCall::SchemasPoint,
            PIN => AdminCall::Pin { backup: reader.u64()?, ms: reader.u32()? },
            LOST => AdminCall::Lost { group: reader.group()?, number: reader.u32()? },
            ENDS => AdminCall::Ends { group: RaftGroupId(reader.u32()?), from: reader.u32()? },
            _ => return Err(NotUnderstood),
        };
        reader.rest.is_empty().then_some(call).ok_or(NotUnderstood)
    }
}

fn put_node(kind: u8, node: NodeId, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend(node.0.to_le_bytes());
}

/// Encodes the answer to [`AdminCall::LostTopics`].
pub(crate) fn encode_names(names: &BTreeSet<String>) -> Vec<u8> {
    let mut out = Vec::new();
    names.iter().for_each(|name| put_text(name, &mut out));
    out
}

/// Reads the answer to [`AdminCall::LostTopics`].
///
/// # Errors
/// If it is invalid.
pub fn names(bytes: &[u8]) -> Result<BTreeSet<String>, NotUnderstood> {
    let mut reader = PeerFields::new(bytes);
    std::iter::from_fn(|| (!reader.rest.is_empty()).then(|| reader.text())).collect()
}

/// Appends the answer to an admin call: the requested data, which may be empty, or the refusal.
pub(crate) fn put_answer(answer: &Result<Vec<u8>, AdminRefusal>, out: &mut Vec<u8>) {
    match answer {
        Ok(bytes) => {
            out.push(0);
            out.extend(bytes);
        }
        Err(AdminRefusal { code, why }) => {
            out.push(1);
            put_text(&legacy::with_phrase(*code, why), out);
            out.push(*code as u8);
        }
    }
}

/// Reads the answer to an admin call.
///
/// # Errors
/// If it is no valid answer.
pub fn answer(payload: &[u8]) -> Result<Result<&[u8], AdminRefusal>, NotUnderstood> {
    match payload.split_first().ok_or(NotUnderstood)? {
        (0, rest) => Ok(Ok(rest)),
        (1, rest) => {
            let mut reader = PeerFields::new(rest);
            let why = reader.text()?;
            Ok(Err(reader.refusal_code(&why).because(why)))
        }
        _ => Err(NotUnderstood),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::boundary::ends::{EndsPart, PartitionEnds};
    use crate::shard::peers::hello::tests::encoded;
    use hutong_protocol::model::ids::PartitionKey;
    use hutong_protocol::model::refusal::RefusalCode;

    #[test]
    fn admin_calls_come_back_as_they_were_and_cuts_are_errors() {
        let node = NodeId(4);
        let file = crate::shard::boundary::files::GroupFile::Checkpoint;
        for call in [
            AdminCall::Join { cluster_id: "c".into(), node, level: FeatureLevel(2) },
            AdminCall::Raise { to: FeatureLevel(2) },
            AdminCall::Change(Change::Add { node, host: "h".into(), port: 9 }),
            AdminCall::Change(Change::Remove { node }),
            AdminCall::Change(Change::Forget { node }),
            AdminCall::Change(Change::CancelRemoval { node }),
            AdminCall::LostTopics { node },
            AdminCall::Change(Change::BalanceLoads {
                epoch: 7,
                loads: Loads { pinned: [RaftGroupId(1)].into(), ..Loads::default() },
            }),
            AdminCall::Change(Change::Drain { node, drains: true }),
            AdminCall::Change(Change::AddGroups { count: 3, copies: 0 }),
            AdminCall::Change(Change::Transfer { group: RaftGroupId(3), to: node }),
            AdminCall::Ends { group: RaftGroupId(3), from: 4096 },
            AdminCall::Change(Change::BalanceLoads {
                epoch: 7,
                loads: Loads::of_groups(vec![Default::default()]),
            }),
            AdminCall::Loads,
            AdminCall::Stats,
            AdminCall::Packs,
            AdminCall::Pin { backup: 7, ms: 9 },
            AdminCall::Lost { group: RaftGroupId(2), number: 3 },
            AdminCall::BackupPoint { hold_ms: 7 },
            AdminCall::SchemasPoint,
            AdminCall::Files { group: RaftGroupId(3), question: FileQuestion::List },
            AdminCall::Files {
                group: RaftGroupId(3),
                question: FileQuestion::Read { file, at: 9, bytes: 8 },
            },
        ] {
            let bytes = call.encode();
            assert_eq!(AdminCall::decode(&bytes), Ok(call));
            for len in 0..bytes.len() {
                assert_eq!(AdminCall::decode(&bytes[..len]), Err(NotUnderstood), "{len}");
            }
        }
    }

    /// Release 0.6.0 stamps these requests with 11, and accepts stamps up to 12.
    #[test]
    fn requests_have_the_bytes_of_release_0_6_0() {
        let node = NodeId(4);
        let group = RaftGroupId(3);
        let level = FeatureLevel(5);
        let change = AdminCall::Change;
        let examples: [(&[u8], AdminCall); 16] = [
            (
                b"\x01\x04\0\0\0\x01\0c\x05\0",
                AdminCall::Join { cluster_id: "c".into(), node, level },
            ),
            (
                b"\x02\x04\0\0\0\x01\0h\x09\0",
                change(Change::Add { node, host: "h".into(), port: 9 }),
            ),
            (b"\x03\x04\0\0\0", change(Change::Remove { node })),
            (b"\x04\x04\0\0\0", change(Change::Forget { node })),
            (b"\x05\x04\0\0\0\x01", change(Change::Drain { node, drains: true })),
            (b"\x06\x02\0\0\0\x03\0", change(Change::AddGroups { count: 2, copies: 3 })),
            (b"\x07\x03\0\0\0\x04\0\0\0", change(Change::Transfer { group, to: node })),
            (b"\x08\x03\0\0\0\x09\0\0\0", AdminCall::Ends { group, from: 9 }),
            (b"\x09\x05\0", AdminCall::Raise { to: level }),
            (b"\x0a", AdminCall::Stats),
            (b"\x0c\x03\0\0\0\0", AdminCall::Files { group, question: FileQuestion::List }),
            (b"\x0d\x09\0\0\0", AdminCall::BackupPoint { hold_ms: 9 }),
            (b"\x0e", AdminCall::Packs),
            (b"\x0f\x07\0\0\0\0\0\0\0\x09\0\0\0", AdminCall::Pin { backup: 7, ms: 9 }),
            (b"\x10\x03\0\0\0\x09\0\0\0", AdminCall::Lost { group, number: 9 }),
            (b"\x11", AdminCall::Loads),
        ];
        let stamped = |stamp, fields: &[u8]| [&b"HUTONG\x7f\xfe"[..], &[stamp, 0], fields].concat();
        for (fields, call) in examples {
            assert_eq!(call.encode(), stamped(12, fields), "{call:?}");
            assert_eq!(AdminCall::decode(&stamped(11, fields)), Ok(call));
        }
        let balance = change(Change::BalanceLoads { epoch: 7, loads: Loads::default() });
        let fields = b"\x12\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";
        assert_eq!(balance.encode(), stamped(12, fields));
        assert_eq!(AdminCall::decode(&stamped(11, &fields[..11])), Ok(balance));
    }

    #[test]
    fn a_node_that_joins_is_answered_in_the_bytes_of_release_0_6_0() {
        let level = FeatureLevel::FIRST;
        let formation = Formation { nodes: vec![NodeId(1)], groups: 6, segment_bytes: 9, level };
        let formed = Joining::Formed { formation, nodes: Vec::new() };
        let bytes = b"\0\x06\0\0\0\x09\0\0\0\0\0\0\0\x01\0\x01\0\0\0\0\0\x01\0";
        assert_eq!(formed.encode(), bytes);
        assert_eq!(Joining::decode(bytes), Ok(formed));
    }

    #[test]
    fn a_refusal_ends_with_its_code() {
        let refusal = Err(RefusalCode::StillNeeded.because("is still needed"));
        assert_eq!(encoded(|out| put_answer(&refusal, out)), b"\x01\x0f\0is still needed\x08");
        for number in 0..=u8::MAX {
            // A later release may send other codes, and more fields.
            let refusal = answer(&[1, 1, 0, b'x', number, 7]).unwrap().unwrap_err();
            assert_eq!(refusal.code as u8, if number <= 10 { number } else { 0 });
        }
    }

    #[test]
    fn what_another_version_asks_is_known_for_that() {
        let version = PROTOCOL_VERSION + 1;
        let mut bytes = AdminCall::Foreign { version }.encode();
        bytes.extend([200; 9]);
        assert_eq!(AdminCall::decode(&bytes), Ok(AdminCall::Foreign { version }));
    }

    #[test]
    fn answers_come_back_as_they_were() {
        let nodes = vec![NodeId(1), NodeId(2)];
        let groups = 6;
        let segment_bytes = 1 << 27;
        let level = FeatureLevel(2);
        let formation = Formation { nodes, groups, segment_bytes, level };
        let address =
            NodeAddress { node: NodeId(7), host: "h".into(), port: 9092, directory: 5 << 90 };
        let formed = Joining::Formed { formation, nodes: vec![address] };
        for given in [Ok(formed.encode()), Err("no".to_string().into())] {
            let bytes = encoded(|out| put_answer(&given, out));
            assert_eq!(answer(&bytes), Ok(given.as_deref().map_err(AdminRefusal::clone)));
        }
        for joining in [formed, Joining::NotYet("later".into())] {
            assert_eq!(Joining::decode(&joining.encode()), Ok(joining));
        }
        assert_eq!(Joining::decode(&[]), Err(NotUnderstood));
        for next in [None, Some(4096)] {
            let ends = |high_watermark| PartitionEnds { log_start: 0, high_watermark };
            let ends = vec![(PartitionKey(3), ends(17)), (PartitionKey(5), ends(0))];
            let mut part = EndsPart { ends, next };
            assert_eq!(EndsPart::decode(&part.encode()).as_ref(), Ok(&part));
            part.ends[0].1.log_start = 9;
            assert_eq!(EndsPart::decode(&part.encode()), Ok(part));
        }
        assert_eq!(EndsPart::decode(&[0; 5]), Err(NotUnderstood));
    }
}
