//! The first message of each side of a connection: who it is, and which versions it speaks.
//!
//! Nodes of neighbouring releases work together, so a hello names a range of versions. The two
//! sides use the newest version that both know (`handshake`). Fields that a later version adds come
//! last.

use crate::metadata::legacy::UNNAMED_LEVEL;
use crate::shard::boundary::endpoints::Endpoints;
use crate::shard::peers::legacy;
use crate::shard::peers::wire::fields::{
    NotUnderstood, PROTOCOL_VERSION, PeerFields, PeerReads, endpoints, nodes, put_endpoints,
    put_nodes, put_text,
};
use hutong_protocol::limits::{RACK_BYTES_MAX, SHARDS_MAX};
use hutong_protocol::model::ids::{NodeId, ShardId};
use hutong_protocol::model::refusal::RefusalCode;
use hutong_protocol::model::release::{FeatureLevel, PEER_PROTOCOL_OLDEST, Release};

/// The node id in the hello of an *admin client*: a tool, or a node that hasn't joined or hasn't
/// opened its journals yet. Such a sender may only send a `AdminCall`, ask about journals and the
/// layout, and offer intact copies of damaged entries.
pub const ADMIN_CLIENT: NodeId = NodeId(u32::MAX);

/// The identity of one side of a connection, and the settings that must be equal in the whole
/// cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The newest protocol version that the sender speaks.
    pub version: u16,
    pub cluster_id: String,
    pub node: NodeId,
    pub shard: ShardId,
    /// A random number of this process. It tells a restarted node from a second process with the
    /// same id.
    pub incarnation: u64,
    /// The random id of the data directory. A new id shows that the directory was wiped, and so
    /// that the node has lost its Raft votes.
    pub directory: u128,
    /// The number of the node's shards.
    pub shards: u16,
    /// The number of groups that the cluster was formed with.
    pub groups: u32,
    pub segment_bytes: u64,
    /// Where clients reach the node's shard 0.
    pub endpoints: Endpoints,
    /// The nodes that formed the cluster, ascending.
    pub formed: Vec<NodeId>,
    /// The oldest protocol version that the sender speaks.
    pub oldest: u16,
    /// The name of the sender's release, for log lines and messages.
    pub release: String,
    pub levels: FeatureLevels,
    /// The node's rack. It is empty if the node has none.
    pub rack: String,
    /// The random id of the backup that the node was restored from, or 0.
    pub origin: u64,
}

/// The feature levels that a node reports in its hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureLevels {
    /// The newest cluster level that the node's program supports.
    pub known: FeatureLevel,
    /// The level that the cluster was formed at.
    pub formed: FeatureLevel,
    /// The level that the node's data directory is marked for. Programs that don't support this
    /// level refuse to open the directory.
    pub marked: FeatureLevel,
    /// The level of the node's catalog. Its journals have no data of a later level.
    pub current: FeatureLevel,
}

impl FeatureLevels {
    /// The levels in a hello that doesn't report any, such as an admin client's.
    pub const UNNAMED: FeatureLevels = FeatureLevels {
        known: UNNAMED_LEVEL,
        formed: UNNAMED_LEVEL,
        marked: UNNAMED_LEVEL,
        current: UNNAMED_LEVEL,
    };
}

impl Hello {
    /// The hello of a tool for the cluster with this id, or for any cluster if the id is empty.
    pub fn of_admin_client(cluster_id: &str) -> Hello {
        Hello {
            version: PROTOCOL_VERSION,
            cluster_id: cluster_id.into(),
            node: ADMIN_CLIENT,
            shard: ShardId(0),
            incarnation: 0,
            directory: 0,
            shards: 1,
            groups: 0,
            segment_bytes: 0,
            endpoints: Endpoints::unnamed("", 0),
            formed: Vec::new(),
            oldest: PEER_PROTOCOL_OLDEST,
            release: Release::this().name,
            levels: FeatureLevels::UNNAMED,
            rack: String::new(),
            origin: 0,
        }
    }

    /// The release of the sender.
    pub fn program(&self) -> Release {
        let Hello { version, release, levels, .. } = self;
        Release { name: release.clone(), protocol: *version, level: levels.known }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.version.to_le_bytes());
        put_text(&self.cluster_id, out);
        out.extend(self.node.0.to_le_bytes());
        out.extend(self.shard.0.to_le_bytes());
        out.extend(self.incarnation.to_le_bytes());
        out.extend(self.directory.to_le_bytes());
        out.extend(self.shards.to_le_bytes());
        out.extend(self.groups.to_le_bytes());
        out.extend(self.segment_bytes.to_le_bytes());
        let first = self.endpoints.first();
        put_text(&first.host, out);
        out.extend(first.port.to_le_bytes());
        put_nodes(&self.formed, out);
        let FeatureLevels { known, formed, marked, current } = self.levels;
        out.extend(self.oldest.to_le_bytes());
        put_text(&self.release, out);
        for level in [known, formed, marked, current] {
            out.extend(level.0.to_le_bytes());
        }
        put_endpoints(&self.endpoints, out);
        put_text(&self.rack, out);
        out.extend(self.origin.to_le_bytes());
    }

    /// Decodes a hello. If its version is newer than this release's, only the known fields are
    /// read, since new fields come last. If its version is too old, only the first fields are read,
    /// so that the refusal can name the node.
    pub(super) fn decode(bytes: &[u8]) -> Result<Hello, NotUnderstood> {
        let mut reader = PeerFields::new(bytes);
        let version = reader.u16()?;
        let mut hello = Hello {
            version,
            cluster_id: reader.text()?,
            node: NodeId(reader.u32()?),
            shard: ShardId(reader.u16()?),
            incarnation: reader.u64()?,
            directory: u128::from_le_bytes(reader.array()?),
            shards: reader.u16()?,
            groups: reader.u32()?,
            segment_bytes: reader.u64()?,
            endpoints: Endpoints::unnamed(reader.text()?, reader.u16()?),
            formed: Vec::new(),
            oldest: version,
            release: String::new(),
            levels: FeatureLevels::UNNAMED,
            rack: String::new(),
            origin: 0,
        };
        if version >= PEER_PROTOCOL_OLDEST {
            hello.formed = nodes(&mut reader)?;
            hello.oldest = reader.u16()?;
            hello.release = reader.text()?;
            let mut level = || reader.u16().map(FeatureLevel);
            hello.levels = FeatureLevels {
                known: level()?,
                formed: level()?,
                marked: level()?,
                current: level()?,
            };
            hello.endpoints = endpoints(&mut reader)?;
            hello.rack = reader.text()?;
            hello.origin = reader.u64()?;
        }
        // The shard numbers and the rack are checked, since other shards calculate with the
        // numbers, and the layout stores the rack.
        if !(1..=SHARDS_MAX).contains(&hello.shards)
            || hello.shard.0 >= hello.shards
            || hello.rack.len() > RACK_BYTES_MAX
        {
            return Err(NotUnderstood);
        }
        let is_known = (PEER_PROTOCOL_OLDEST..=PROTOCOL_VERSION).contains(&version);
        (!is_known || reader.rest.is_empty()).then_some(hello).ok_or(NotUnderstood)
    }
}

/// Appends the answer to a hello: this node's own hello, or a refusal.
pub fn put_hello_answer(answer: &Result<Hello, Refusal>, out: &mut Vec<u8>) {
    match answer {
        Ok(hello) => {
            out.push(0);
            hello.encode(out);
        }
        Err(refusal) => {
            out.push(1);
            refusal.encode(out);
        }
    }
}

/// Reads the answer to a hello.
pub fn hello_answer(payload: &[u8]) -> Result<Result<Hello, Refusal>, NotUnderstood> {
    let (kind, rest) = payload.split_first().ok_or(NotUnderstood)?;
    match kind {
        0 => Ok(Ok(Hello::decode(rest)?)),
        1 => Ok(Err(Refusal::decode(&mut PeerFields::new(rest))?)),
        _ => Err(NotUnderstood),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::shard::boundary::endpoints::Endpoint;
    use crate::shard::peers::refusal::incompatible;
    use crate::shard::peers::wire::Request;

    /// The bytes that `put` appends.
    pub fn encoded(put: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = Vec::new();
        put(&mut bytes);
        bytes
    }

    /// Node 3 of a cluster of two.
    pub fn hello() -> Hello {
        Hello {
            version: PROTOCOL_VERSION,
            cluster_id: "c".repeat(30),
            node: NodeId(3),
            shard: ShardId(1),
            incarnation: 77,
            directory: 1 << 100,
            shards: 2,
            groups: 6,
            segment_bytes: 1 << 27,
            endpoints: Endpoints::new(vec![
                Endpoint { listener: "INSIDE".into(), host: "localhost".into(), port: 9092 },
                Endpoint { listener: "OUTSIDE".into(), host: "b1".into(), port: 19092 },
            ])
            .expect("there are some"),
            formed: vec![NodeId(1), NodeId(3)],
            oldest: PEER_PROTOCOL_OLDEST,
            release: "0.6.0 (abc)".into(),
            rack: "a".into(),
            origin: 5,
            levels: FeatureLevels {
                known: FeatureLevel(5),
                formed: FeatureLevel(1),
                marked: FeatureLevel(4),
                current: FeatureLevel(3),
            },
        }
    }

    #[test]
    fn a_hello_with_impossible_shards_is_refused() {
        for (shard, shards) in [(0, 0), (2, 2), (0, SHARDS_MAX + 1)] {
            let bytes =
                encoded(|out| Hello { shard: ShardId(shard), shards, ..hello() }.encode(out));
            assert_eq!(Hello::decode(&bytes), Err(NotUnderstood), "{shard} of {shards}");
        }
    }

    #[test]
    fn answers_come_back_as_they_were() {
        for answer in [Ok(hello()), Err("another cluster".to_string().into())] {
            let bytes = encoded(|out| put_hello_answer(&answer, out));
            assert_eq!(hello_answer(&bytes), Ok(answer));
        }
    }

    fn said(hello: &Hello) -> Vec<u8> {
        encoded(|out| Request::Hello(hello.clone()).encode(out))
    }

    /// The fields of node 3's hello that follow the version, as far as all releases send them.
    const START: &[u8] =
        b"\x01\0c\x03\0\0\0\x01\0M\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\
        \x02\0\x06\0\0\0\0\0\0\x08\0\0\0\0\x01\0h\x84\x23\x02\0\x01\0\0\0\x03\0\0\0";

    #[test]
    fn a_hello_has_the_bytes_of_release_0_6_0() {
        let rest = b"\x0b\0\x05\x000.6.0\x05\0\x01\0\x04\0\x03\0\x01\0\0\x01\0h\x84\x23\
            \x01\0a\x05\0\0\0\0\0\0\0";
        let bytes = [b"HUTONG\x7f\xff\x0c\0", START, rest].concat();
        let previous = Hello {
            version: 12,
            oldest: 11,
            release: "0.6.0".into(),
            cluster_id: "c".into(),
            directory: 9,
            endpoints: Endpoints::unnamed("h", 9092),
            ..hello()
        };
        assert_eq!(said(&previous), bytes);
        assert_eq!(Request::decode(&bytes), Ok(Request::Hello(previous.clone())));
        assert_eq!(
            incompatible(&Hello { node: NodeId(1), cluster_id: "c".into(), ..hello() }, &previous),
            None
        );
    }

    #[test]
    fn a_node_before_release_0_6_0_is_refused_with_the_cure() {
        let own = Hello { node: NodeId(1), ..hello() };
        let cure = "node 3 runs a release before 0.6.0: upgrade all nodes to 0.6.0 first, or stop \
                    them all and upgrade them together";
        for (version, rest) in [(7, &[][..]), (11, &[7; 30])] {
            let old = Hello::decode(&[&[version, 0], START, rest].concat()).unwrap();
            assert_eq!(incompatible(&own, &old).as_deref(), Some(cure));
        }
        // The refusals of releases 0.1.0 and 0.5.0.
        for bytes in [&b"\x01\x02\0no\0"[..], b"\x01\x02\0no\0\x0b\0"] {
            let refusal = hello_answer(bytes).unwrap().unwrap_err();
            assert_eq!(refusal.of_old_release("node 3").as_deref(), Some(cure));
        }
        let previous = hello_answer(b"\x01\x02\0no\0\x0c\0").unwrap().unwrap_err();
        assert_eq!(previous.of_old_release("node 3"), None);
    }

    #[test]
    fn a_hello_of_a_later_version_is_read_as_far_as_it_is_known() {
        let later = Hello { version: PROTOCOL_VERSION + 1, ..hello() };
        let bytes = [said(&later), vec![9; 30]].concat();
        assert_eq!(Request::decode(&bytes), Ok(Request::Hello(later)));
        assert_eq!(Request::decode(&[said(&hello()), vec![9]].concat()), Err(NotUnderstood));
    }
}

/// Why a node refuses to talk to another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: RefusalCode,
    /// The reason, for the log of both nodes.
    pub why: String,
    /// The newest version of the peer protocol that the refusing node speaks, or 0 if it
    /// doesn't tell.
    pub speaks: u16,
}

impl From<String> for Refusal {
    fn from(why: String) -> Refusal {
        Refusal { code: RefusalCode::Other, why, speaks: PROTOCOL_VERSION }
    }
}

impl Refusal {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_text(&legacy::with_phrase(self.code, &self.why), out);
        out.push(u8::from(self.code == RefusalCode::OtherDirectory));
        out.extend(self.speaks.to_le_bytes());
        out.push(self.code as u8);
    }

    /// Reads a refusal. Nodes of other protocol versions may send nothing after the reason.
    pub(super) fn decode(reader: &mut PeerFields<'_>) -> Result<Refusal, NotUnderstood> {
        let why = reader.text()?;
        let is_lost = reader.u8() == Ok(1);
        let speaks = reader.u16().unwrap_or(0);
        let code = if is_lost { RefusalCode::OtherDirectory } else { reader.refusal_code(&why) };
        Ok(Refusal { code, why, speaks })
    }
}
