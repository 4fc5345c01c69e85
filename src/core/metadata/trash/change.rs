//! The commands about the trash, and their bytes.
//!
//! A purge names the catalog version at which the topic was deleted, and not only the topic. So a
//! purge that is under way can't destroy a topic that has been restored meanwhile, even if it was
//! deleted again.

use crate::metadata::epochs::{Terms, put_terms, read_terms};
use hutong_protocol::limits::TOPIC_NAME_BYTES_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_text, read_list};
use hutong_protocol::model::ids::{NodeId, TopicId};
use hutong_protocol::model::restore::Restore;
use hutong_protocol::model::time::Wallclock;

/// How many expired topics one command purges.
pub(crate) const EXPIRIES_PER_COMMAND_MAX: usize = 4096;

/// A command about the trash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrashChange {
    /// Deletes a topic into the trash, or for good if its `hutong.trash.ms` is 0. `terms` are as in
    /// `Command::DeleteTopic`. The leader of group 0 sets `at` when it appends the command.
    Put { id: TopicId, terms: Terms, at: Wallclock },
    /// Restores a topic from the trash.
    Restore(Box<Restoration>),
    /// Purges a topic for a client, if it has been in the trash since the version `since`.
    Purge { id: TopicId, since: u64 },
    /// Purges the topics whose `hutong.trash.ms` has passed.
    Expire(Vec<Expiry>),
    /// Makes room on a node's disk. It purges the topics with a replica there that went into the
    /// trash up to the version `until`.
    GiveWay { node: NodeId, until: u64 },
}

/// The restore of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restoration {
    /// The topic to restore, and the live topic that is renamed to free the name. Both happen in
    /// one command, since a running producer could create a topic with that name between two
    /// commands.
    pub asked: Restore,
    pub name: String,
    /// As in `Command::DeleteTopic`.
    pub terms: Terms,
}

/// A topic that has been in the trash for `ms` milliseconds. It isn't purged if its
/// `hutong.trash.ms` has been raised above that meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub since: u64,
    pub ms: i64,
}

impl TrashChange {
    /// The time of a deletion that is only proposed. A topic with this time would never expire.
    pub const UNDATED: Wallclock = Wallclock(i64::MAX);

    /// The kind of the command, in a few words.
    pub fn name(&self) -> &'static str {
        match self {
            TrashChange::Put { .. } => "delete topic",
            TrashChange::Restore(_) => "undelete topic",
            TrashChange::Purge { .. } => "purge topic",
            TrashChange::Expire(_) => "purge expired topics",
            TrashChange::GiveWay { .. } => "purge topics for a full disk",
        }
    }

    pub(in crate::metadata) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            TrashChange::Put { id, terms, at } => {
                out.push(1);
                out.extend(id.0);
                put_terms(out, terms);
                out.extend(at.0.to_le_bytes());
            }
            TrashChange::Restore(restoration) => {
                let Restoration { asked, name, terms } = &**restoration;
                out.push(2);
                asked.encode(out);
                put_text(out, name);
                put_terms(out, terms);
            }
            TrashChange::Purge { id, since } => {
                out.push(3);
                out.extend(id.0);
                out.extend(since.to_le_bytes());
            }
            TrashChange::Expire(expiries) => {
                out.push(4);
                put_list(out, expiries, |out, Expiry { since, ms }| {
                    out.extend(since.to_le_bytes());
                    out.extend(ms.to_le_bytes());
                });
            }
            TrashChange::GiveWay { node, until } => {
                out.push(5);
                out.extend(node.0.to_le_bytes());
                out.extend(until.to_le_bytes());
            }
        }
    }

    pub(in crate::metadata) fn decode(reader: &mut Reader<'_>) -> Result<TrashChange, DecodeError> {
        Ok(match reader.u8()? {
            1 => TrashChange::Put {
                id: reader.topic_id()?,
                terms: read_terms(reader)?,
                at: Wallclock(reader.i64()?),
            },
            2 => TrashChange::Restore(Box::new(Restoration {
                asked: Restore::decode(reader, TOPIC_NAME_BYTES_MAX)?,
                name: reader.text(TOPIC_NAME_BYTES_MAX)?.to_owned(),
                terms: read_terms(reader)?,
            })),
            3 => TrashChange::Purge { id: reader.topic_id()?, since: reader.u64()? },
            4 => TrashChange::Expire(read_list(reader, EXPIRIES_PER_COMMAND_MAX, |reader| {
                Ok(Expiry { since: reader.u64()?, ms: reader.i64()? })
            })?),
            5 => TrashChange::GiveWay { node: NodeId(reader.u32()?), until: reader.u64()? },
            tag => return Err(DecodeError::UnknownTag { what: "change of the trash", tag }),
        })
    }
}
