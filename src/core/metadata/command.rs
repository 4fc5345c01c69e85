//! The commands that change the catalog, and their bytes in the journal.
//!
//! A command that [`Catalog::check`](super::Catalog::check) accepts can always be decoded again,
//! because both apply the same limits.
//!
//! ```text
//! version u8 | tag u8 | fields of the command, little-endian
//! string = length u32, bytes      map, list = count u32, items
//! ```

use std::collections::BTreeMap;

use super::access::AccessChange;
use super::codec::{put_settings, read_settings};
use super::epochs::{Terms, put_terms, read_terms};
use super::layout::Layout;
use super::mirrored::FingerprintChange;
use super::move_target::MoveTarget;
use super::moves::MoveChange;
use super::share_groups::ShareChange;
use super::trash::change::TrashChange;
use crate::metadata::settings::origins::FirstSettings;
use crate::metadata::settings::setting::{
    LONG_VALUE_BYTES_MAX, SETTING_NAME_BYTES_MAX, SETTINGS_MAX,
};
use hutong_protocol::limits::{
    CONSUMER_GROUP_NAME_BYTES_MAX, MOVES_MAX, NODES_MAX, TOPIC_NAME_BYTES_MAX,
};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_text, read_list};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, TopicId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Wallclock;

pub use crate::metadata::settings::setting::ConfigChange;

const FORMAT_VERSION: u8 = 1;

/// How many producer ids one command may allocate.
pub(crate) const PRODUCER_IDS_PER_BLOCK_MAX: u32 = 1_000_000;

/// A cluster's producer ids begin at a random number in this range. Kafka and clusters at earlier
/// feature levels count from 0, and never reach the range. Its end is half of the largest integer
/// that JSON's numbers hold exactly.
pub(crate) const OWN_PRODUCER_IDS: std::ops::Range<i64> = 1 << 40..1 << 52;

/// The nodes that were unreachable when the command was made. New partitions avoid groups that need
/// these nodes.
///
/// It is `None` in commands of earlier releases. Their partitions must go to the same groups as
/// when the command was first applied (`layout::groups`).
pub type Down = Option<Vec<NodeId>>;

/// One change of the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Creates a topic.
    CreateTopic {
        /// See [`name::validate`](super::name::validate).
        name: String,
        /// The topic's random id, chosen by the shard that makes the command. It isn't zero.
        id: TopicId,
        /// 1 to [`TOPIC_PARTITIONS_MAX`](hutong_protocol::limits::TOPIC_PARTITIONS_MAX).
        partitions: i32,
        /// From 1 to the number of nodes, or -1 for the default.
        replication_factor: i16,
        /// The settings that differ from the defaults.
        config: BTreeMap<String, String>,
        /// See [`Down`].
        down: Down,
    },
    /// Deletes a topic and all its partitions for good.
    DeleteTopic {
        /// The topic.
        id: TopicId,
        /// The latest term of each group, which tells how high the topic's leader epochs are. The
        /// list is empty below feature level 5.
        terms: Terms,
    },
    /// Puts a topic into the trash, restores one, or purges some.
    Trash(TrashChange),
    /// Gives a topic more partitions.
    CreatePartitions {
        /// The topic.
        id: TopicId,
        /// The new number of partitions, including the existing ones.
        total: i32,
        /// See [`Down`].
        down: Down,
    },
    /// Changes settings of a topic.
    AlterTopicConfig {
        /// The topic.
        id: TopicId,
        /// Each setting occurs only once.
        changes: Vec<(String, ConfigChange)>,
        /// Whether settings that aren't listed return to their defaults.
        replace_all: bool,
    },
    /// Changes the broker settings of the whole cluster.
    AlterBrokerConfig {
        /// Each setting occurs only once.
        changes: Vec<(String, ConfigChange)>,
        /// Whether settings that aren't listed return to the values with which the brokers were
        /// started.
        replace_all: bool,
    },
    /// Records the cluster settings that a node was started with.
    NoteOptions {
        /// The node.
        node: NodeId,
        /// All of the node's options. They replace those that it had before.
        options: FirstSettings,
    },
    /// Changes settings of a consumer group, which need not exist.
    AlterGroupConfig {
        /// The group's id.
        id: String,
        /// Each setting occurs only once.
        changes: Vec<(String, ConfigChange)>,
        /// Whether settings that aren't listed return to those of the brokers.
        replace_all: bool,
    },
    /// Creates, changes or deletes a share group.
    ChangeShareGroup {
        /// The group's id.
        id: String,
        /// The change to the share group.
        change: ShareChange,
    },
    /// Gives a dead-letter topic a partition in a Raft group, unless it has one there.
    AddPartitionIn {
        /// The topic.
        id: TopicId,
        /// The group of a partition whose records may become dead letters.
        group: RaftGroupId,
    },
    /// Creates a topic for the dead letters of a share group that names none.
    CreateLetterTopic(NewLetterTopic),
    /// Allocates a block of producer ids.
    AllocateProducerIds {
        /// 1 to `PRODUCER_IDS_PER_BLOCK_MAX`.
        count: u32,
    },
    /// Allocates a block of producer ids from a range that other clusters are unlikely to use.
    AllocateOwnProducerIds {
        /// 1 to `PRODUCER_IDS_PER_BLOCK_MAX`.
        count: u32,
        /// A random number that chooses where in `OWN_PRODUCER_IDS` the cluster's producer ids
        /// begin. If the cluster already uses that range, the lower 32 bits say how many ids are
        /// skipped.
        random: u64,
    },
    /// Notes which ACLs or quotas a mirror has copied.
    ChangeFingerprints(FingerprintChange),
    /// Replaces the layout: the nodes, and the groups that they hold.
    SetLayout {
        /// The new layout. Its epoch must follow that of the current one.
        layout: Box<Layout>,
    },
    /// Raises the cluster's feature level. The data directories of all nodes must be marked for
    /// that level first.
    RaiseLevel {
        /// The new level.
        to: FeatureLevel,
        /// The epoch of the layout whose nodes were checked. A node that was added later may not
        /// support the level.
        epoch: u64,
    },
    /// Changes users, ACLs, quotas or their settings.
    Access(AccessChange),
    /// Sets the feature `transaction.version` to 1 or 2.
    SetTransactionVersion(i16),
    /// Begins or ends the move of a partition to another group.
    Move(MoveChange),
    /// Creates partitions where a client wants them, and pins them, so that no plan moves them.
    Assigned {
        /// `CreateTopic` or `CreatePartitions`.
        creation: Box<Command>,
        /// The target of each new partition. There are at most `MOVES_MAX`.
        targets: Vec<MoveTarget>,
    },
}

/// Creates the dead-letter topic for a share group and a source topic, unless they have one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewLetterTopic {
    /// The topic's random id.
    pub id: TopicId,
    /// The id of the share group.
    pub share_group: String,
    /// The topic whose failed records become the dead letters.
    pub source: TopicId,
    /// The Raft group of the topic's first partition.
    pub group: RaftGroupId,
}

impl NewLetterTopic {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.id.0);
        put_text(out, &self.share_group);
        out.extend(self.source.0);
        out.extend(self.group.0.to_le_bytes());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<NewLetterTopic, DecodeError> {
        Ok(NewLetterTopic {
            id: reader.topic_id()?,
            share_group: reader.text(CONSUMER_GROUP_NAME_BYTES_MAX)?.to_owned(),
            source: reader.topic_id()?,
            group: RaftGroupId(reader.u32()?),
        })
    }
}

impl Command {
    /// The inner command of `Assigned`, without its targets. Any other command is returned as it
    /// is.
    pub fn unassigned(&self) -> &Command {
        if let Command::Assigned { creation, .. } = self { creation } else { self }
    }

    /// Sets the time in a command that has one.
    pub(crate) fn set_date(&mut self, date: Wallclock) {
        if let Command::Trash(TrashChange::Put { at, .. }) = self {
            *at = date;
        }
    }

    /// Appends the command's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[FORMAT_VERSION, self.tag()]);
        match self {
            Command::CreateTopic { name, id, partitions, replication_factor, config, down } => {
                put_text(out, name);
                out.extend_from_slice(&id.0);
                out.extend_from_slice(&partitions.to_le_bytes());
                out.extend_from_slice(&replication_factor.to_le_bytes());
                put_settings(out, config);
                put_down(out, down);
            }
            Command::DeleteTopic { id, terms } => {
                out.extend_from_slice(&id.0);
                if !terms.is_empty() {
                    put_terms(out, terms);
                }
            }
            Command::CreatePartitions { id, total, down } => {
                out.extend_from_slice(&id.0);
                out.extend_from_slice(&total.to_le_bytes());
                put_down(out, down);
            }
            Command::AlterTopicConfig { id, changes, replace_all } => {
                out.extend_from_slice(&id.0);
                put_changes(out, changes, *replace_all);
            }
            Command::AlterBrokerConfig { changes, replace_all } => {
                put_changes(out, changes, *replace_all);
            }
            Command::NoteOptions { node, options } => {
                out.extend_from_slice(&node.0.to_le_bytes());
                put_settings(out, options);
            }
            Command::AlterGroupConfig { id, changes, replace_all } => {
                put_text(out, id);
                put_changes(out, changes, *replace_all);
            }
            Command::ChangeShareGroup { id, change } => {
                put_text(out, id);
                change.encode(out);
            }
            Command::AddPartitionIn { id, group } => {
                out.extend_from_slice(&id.0);
                out.extend_from_slice(&group.0.to_le_bytes());
            }
            Command::CreateLetterTopic(new) => new.encode(out),
            Command::AllocateProducerIds { count } => out.extend_from_slice(&count.to_le_bytes()),
            Command::AllocateOwnProducerIds { count, random } => {
                out.extend_from_slice(&count.to_le_bytes());
                out.extend_from_slice(&random.to_le_bytes());
            }
            Command::ChangeFingerprints(change) => change.encode(out),
            Command::SetLayout { layout } => layout.encode(out),
            Command::Access(change) => change.encode(out),
            Command::Move(change) => change.encode(out),
            Command::Trash(change) => change.encode(out),
            Command::Assigned { creation, targets } => {
                put_list(out, targets, |out, target| target.encode(out));
                creation.encode(out);
            }
            Command::SetTransactionVersion(to) => out.extend_from_slice(&to.to_le_bytes()),
            Command::RaiseLevel { to, epoch } => {
                out.extend_from_slice(&to.0.to_le_bytes());
                out.extend_from_slice(&epoch.to_le_bytes());
            }
        }
    }

    /// Reads the command in `bytes`, which must contain nothing else.
    ///
    /// [`Catalog::apply`](super::Catalog::apply) decides whether it can be carried out.
    pub fn decode(bytes: &[u8]) -> Result<Command, DecodeError> {
        let mut reader = Reader::new(bytes);
        match reader.u8()? {
            FORMAT_VERSION => {}
            version => return Err(DecodeError::UnknownVersion(version)),
        }
        let tag = reader.u8()?;
        let command = Command::decode_fields(tag, &mut reader)?;
        reader.end()?;
        Ok(command)
    }

    fn tag(&self) -> u8 {
        match self {
            Command::CreateTopic { down: None, .. } => 1,
            Command::DeleteTopic { terms, .. } if terms.is_empty() => 2,
            Command::CreatePartitions { down: None, .. } => 3,
            Command::AlterTopicConfig { .. } => 4,
            Command::AlterBrokerConfig { .. } => 5,
            Command::AllocateProducerIds { .. } => 6,
            Command::SetLayout { .. } => 7,
            Command::CreateTopic { .. } => 8,
            Command::CreatePartitions { .. } => 9,
            Command::RaiseLevel { .. } => 10,
            Command::Access(_) => 11,
            Command::SetTransactionVersion(_) => 12,
            Command::AlterGroupConfig { .. } => 13,
            Command::ChangeShareGroup { .. } => 14,
            Command::AddPartitionIn { .. } => 15,
            Command::CreateLetterTopic(_) => 22,
            Command::AllocateOwnProducerIds { .. } => 16,
            Command::ChangeFingerprints(_) => 17,
            Command::DeleteTopic { .. } => 18,
            Command::Move(_) => 19,
            Command::Assigned { .. } => 20,
            Command::NoteOptions { .. } => 21,
            Command::Trash(_) => 23,
        }
    }

    fn decode_fields(tag: u8, reader: &mut Reader<'_>) -> Result<Command, DecodeError> {
        Ok(match tag {
            1 | 8 => Command::CreateTopic {
                name: reader.text(TOPIC_NAME_BYTES_MAX)?.to_owned(),
                id: reader.topic_id()?,
                partitions: reader.i32()?,
                replication_factor: reader.i16()?,
                config: read_settings(reader)?,
                down: read_down(tag == 8, reader)?,
            },
            2 => Command::DeleteTopic { id: reader.topic_id()?, terms: Terms::new() },
            3 | 9 => Command::CreatePartitions {
                id: reader.topic_id()?,
                total: reader.i32()?,
                down: read_down(tag == 9, reader)?,
            },
            4 => Command::AlterTopicConfig {
                id: reader.topic_id()?,
                replace_all: reader.boolean()?,
                changes: read_changes(reader)?,
            },
            5 => Command::AlterBrokerConfig {
                replace_all: reader.boolean()?,
                changes: read_changes(reader)?,
            },
            6 => Command::AllocateProducerIds { count: reader.u32()? },
            7 => Command::SetLayout { layout: Box::new(Layout::decode(reader)?) },
            10 => Command::RaiseLevel { to: FeatureLevel(reader.u16()?), epoch: reader.u64()? },
            11 => Command::Access(AccessChange::decode(reader)?),
            12 => Command::SetTransactionVersion(reader.i16()?),
            13 => Command::AlterGroupConfig {
                id: reader.text(CONSUMER_GROUP_NAME_BYTES_MAX)?.to_owned(),
                replace_all: reader.boolean()?,
                changes: read_changes(reader)?,
            },
            14 => Command::ChangeShareGroup {
                id: reader.text(CONSUMER_GROUP_NAME_BYTES_MAX)?.to_owned(),
                change: ShareChange::decode(reader)?,
            },
            15 => Command::AddPartitionIn {
                id: reader.topic_id()?,
                group: RaftGroupId(reader.u32()?),
            },
            16 => Command::AllocateOwnProducerIds { count: reader.u32()?, random: reader.u64()? },
            17 => Command::ChangeFingerprints(FingerprintChange::decode(reader)?),
            18 => match (reader.topic_id()?, read_terms(reader)?) {
                (id, terms) if !terms.is_empty() => Command::DeleteTopic { id, terms },
                _ => return Err(DecodeError::Inconsistent("a deletion names no term".to_owned())),
            },
            19 => Command::Move(MoveChange::decode(reader)?),
            20 => Command::Assigned {
                targets: read_list(reader, MOVES_MAX, MoveTarget::decode)?,
                creation: match (reader.u8()?, reader.u8()?) {
                    (FORMAT_VERSION, tag @ (8 | 9)) => Command::decode_fields(tag, reader)?.into(),
                    (_, tag) => return Err(DecodeError::UnknownTag { what: "creation", tag }),
                },
            },
            21 => Command::NoteOptions {
                node: NodeId(reader.u32()?),
                options: read_settings(reader)?,
            },
            22 => Command::CreateLetterTopic(NewLetterTopic::decode(reader)?),
            23 => Command::Trash(TrashChange::decode(reader)?),
            tag => return Err(DecodeError::UnknownTag { what: "command", tag }),
        })
    }
}

/// Appends the list of unreachable nodes to an encoded command, if it has one. A command without
/// the list, as earlier releases write it, begins with another type tag.
fn put_down(out: &mut Vec<u8>, down: &Down) {
    if let Some(down) = down {
        put_list(out, down, |out, node| out.extend(node.0.to_le_bytes()));
    }
}

fn read_down(is_there: bool, reader: &mut Reader<'_>) -> Result<Down, DecodeError> {
    if !is_there {
        return Ok(None);
    }
    let count = reader.count("nodes that are down", NODES_MAX)?;
    (0..count).map(|_| Ok(NodeId(reader.u32()?))).collect::<Result<_, _>>().map(Some)
}

fn put_changes(out: &mut Vec<u8>, changes: &[(String, ConfigChange)], replace_all: bool) {
    out.push(u8::from(replace_all));
    put_list(out, changes, |out, (name, change)| {
        put_text(out, name);
        match change {
            ConfigChange::Set(value) => put_tagged(out, 0, value),
            ConfigChange::Delete => out.push(1),
            ConfigChange::Append(items) => put_tagged(out, 2, items),
            ConfigChange::Subtract(items) => put_tagged(out, 3, items),
        }
    });
}

fn put_tagged(out: &mut Vec<u8>, tag: u8, text: &str) {
    out.push(tag);
    put_text(out, text);
}

fn read_changes(reader: &mut Reader<'_>) -> Result<Vec<(String, ConfigChange)>, DecodeError> {
    let mut changes = Vec::new();
    for _ in 0..reader.count("changes", SETTINGS_MAX)? {
        let name = reader.text(SETTING_NAME_BYTES_MAX)?.to_owned();
        let tag = reader.u8()?;
        let mut text = || reader.text(LONG_VALUE_BYTES_MAX).map(str::to_owned);
        let change = match tag {
            0 => ConfigChange::Set(text()?),
            1 => ConfigChange::Delete,
            2 => ConfigChange::Append(text()?),
            3 => ConfigChange::Subtract(text()?),
            tag => return Err(DecodeError::UnknownTag { what: "change of a setting", tag }),
        };
        changes.push((name, change));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_stay_what_they_are() {
        let mut bytes = Vec::new();
        let id = TopicId([7; 16]);
        let total = 258;
        Command::CreatePartitions { id, total, down: None }.encode(&mut bytes);
        let mut expected = vec![1, 3];
        expected.extend([7; 16]);
        expected.extend([2, 1, 0, 0]);
        assert_eq!(bytes, expected);
        bytes.clear();
        Command::CreatePartitions { id, total, down: Some(vec![NodeId(3)]) }.encode(&mut bytes);
        expected[1] = 9;
        expected.extend([1, 0, 0, 0, 3, 0, 0, 0]);
        assert_eq!(bytes, expected);
    }

    #[test]
    fn bad_bytes_are_refused_for_what_they_are() {
        assert_eq!(Command::decode(&[]), Err(DecodeError::Truncated));
        assert_eq!(Command::decode(&[9, 2]), Err(DecodeError::UnknownVersion(9)));
        let unknown = DecodeError::UnknownTag { what: "command", tag: 77 };
        assert_eq!(Command::decode(&[1, 77]), Err(unknown));
        assert_eq!(Command::decode(&[1, 6, 0, 0, 0, 0, 0]), Err(DecodeError::LeftOver(1)));
        let too_long = [1, 1, 255, 255, 255, 255];
        assert!(matches!(Command::decode(&too_long), Err(DecodeError::TooMany { .. })));
    }

    #[test]
    fn crosses_threads() {
        fn is_send<T: Send + 'static>() {}
        is_send::<Command>();
    }
}
