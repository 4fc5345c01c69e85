//! The committed state of all consumer groups of one Raft group: the result of all records applied
//! so far.
//!
//! Every replica of the Raft group has it, in memory and in its checkpoint. Only
//! [`Store::apply`] and `Store::end_transaction` change it. So equal journals produce
//! equal stores, byte for byte.
//!
//! This is the encoded form, with the notation of `record`:
//!
//! ```text
//! format version u8 | groups u32, in the order of their ids, each:
//!     id string | list of, by ascending key: partition key u32 | offset
//!     kind of its members u8: 0 none, 1 classic, followed by a classic state, 2 new protocol,
//!     followed by a list of byte strings: batches of records, as `modern/record` shows them
//!     from format version 2 on: its staged offsets, as `staged` shows them
//!     in format version 3: the topics that it reads, as `topics` shows them
//! ```

use std::collections::BTreeMap;
use std::ops::Bound;

use super::modern::ModernState;
use super::modern::record::{decode_batch, encode_batch};
use super::record::{ClassicState, CommittedOffset, Record, put_offset};
use crate::replicated;
use hutong_protocol::model::codec::{DecodeError, Reader, put_bytes, put_count, put_list};
use hutong_protocol::model::ids::FirstKey;

mod draft;
mod staged;
#[cfg(test)]
mod tests;
mod topics;

pub(crate) use draft::Draft;
pub use staged::Staged;
pub use topics::{ReadTopic, ReadTopics};

/// The format of a store without staged offsets. Releases without transactions know no other.
const PLAIN: u8 = 1;
const WITH_STAGED: u8 = 2;
/// The format of a store that records which topics a group reads.
const WITH_TOPICS: u8 = 3;

/// About how much memory a group takes without its id and offsets.
const GROUP_BYTES: usize = 2048;
/// About how much memory an offset takes without its metadata.
const OFFSET_BYTES: usize = 200;

/// The consumer groups of one Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Store {
    groups: BTreeMap<String, StoredGroup>,
    index: staged::StagedIndex,
    /// The sum of [`StoredGroup::bytes`].
    bytes: usize,
}

/// One consumer group: its offsets and, if it has or had any, its members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredGroup {
    /// The committed offset of each partition.
    pub offsets: BTreeMap<FirstKey, CommittedOffset>,
    /// The offsets that wait for the end of a transaction.
    pub staged: Staged,
    /// The topics that the group reads. A group that has nothing but these is deleted.
    pub topics: ReadTopics,
    /// The consumer group's members, in the form of the protocol that it uses.
    pub members: StoredMembers,
}

/// The members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StoredMembers {
    /// The group never had members.
    #[default]
    None,
    /// The group uses the classic protocol.
    Classic(ClassicState),
    /// The group uses the new protocol.
    Modern(ModernState),
}

impl StoredGroup {
    fn is_empty(&self) -> bool {
        self.offsets.is_empty() && self.staged.is_empty() && self.members == StoredMembers::None
    }

    /// Whether the group has no members, and neither committed nor staged offsets.
    pub fn is_unused(&self) -> bool {
        self.offsets.is_empty() && self.staged.is_empty() && self.member_count() == 0
    }

    /// The consumer group's weight in a time slice of maintenance, which handles a limited number
    /// of items. Four offsets weigh as much as one member.
    pub(crate) fn items(&self) -> usize {
        1 + self.offsets.len() / 4 + self.member_count()
    }

    /// About how much memory the group takes without its members and staged offsets.
    pub(crate) fn bytes(&self, id: &str) -> usize {
        GROUP_BYTES + id.len() + self.offsets.values().map(bytes_of).sum::<usize>()
    }

    /// How many members the consumer group has.
    pub fn member_count(&self) -> usize {
        match &self.members {
            StoredMembers::None => 0,
            StoredMembers::Classic(state) => state.members.len(),
            StoredMembers::Modern(state) => state.members().len(),
        }
    }

    /// The members' state, if the group uses the classic protocol.
    pub fn classic(&self) -> Option<&ClassicState> {
        match &self.members {
            StoredMembers::Classic(state) => Some(state),
            _ => None,
        }
    }

    /// The members' state, if the group uses the new protocol.
    pub fn modern(&self) -> Option<&ModernState> {
        match &self.members {
            StoredMembers::Modern(state) => Some(state),
            _ => None,
        }
    }
}

impl Store {
    /// Applies the change that a record describes.
    pub fn apply(&mut self, record: Record) {
        match record {
            Record::OffsetsCommitted { group, offsets } => {
                self.unstage(&group, offsets.iter().map(|(key, _)| *key));
                let stored = &mut entry(&mut self.groups, group, &mut self.bytes).offsets;
                for (key, offset) in offsets {
                    commit(stored, key, offset, &mut self.bytes);
                }
            }
            Record::OffsetsStaged { group, producer_id, offsets, .. } => {
                self.stage(&group, producer_id, offsets);
            }
            Record::OffsetsDeleted { group, partitions } => {
                self.unstage(&group, partitions.iter().copied());
                let Some(stored) = self.groups.get_mut(&group) else { return };
                for partition in partitions {
                    self.bytes -= stored.offsets.remove(&partition).as_ref().map_or(0, bytes_of);
                }
                if stored.is_empty() {
                    self.remove(&group);
                }
            }
            Record::OffsetsExpired { group, offsets } => {
                let Some(stored) = self.groups.get_mut(&group) else { return };
                for (partition, committed_at) in offsets {
                    let known = stored.offsets.get(&partition);
                    if known.is_some_and(|offset| offset.committed_at == committed_at)
                        && !stored.staged.contains_key(&partition)
                    {
                        self.bytes -= known.map_or(0, bytes_of);
                        stored.offsets.remove(&partition);
                    }
                }
                if stored.is_unused() {
                    self.remove(&group);
                }
            }
            Record::TopicsBegun { group, topics } => {
                if let Some(stored) = self.groups.get_mut(&group) {
                    stored.begin_topics(topics);
                }
            }
            Record::TopicsEnded { group, topics } => {
                if let Some(stored) = self.groups.get_mut(&group) {
                    stored.end_topics(topics);
                }
            }
            Record::Classic { group, state } => {
                entry(&mut self.groups, group, &mut self.bytes).members =
                    StoredMembers::Classic(state);
            }
            Record::Modern { group, records } => {
                let members = &mut entry(&mut self.groups, group, &mut self.bytes).members;
                if !matches!(members, StoredMembers::Modern(_)) {
                    *members = StoredMembers::Modern(ModernState::default());
                }
                if let StoredMembers::Modern(state) = members {
                    records.iter().for_each(|record| state.apply(record));
                }
            }
            Record::GroupDeleted { group } => {
                let Some(StoredGroup { staged, .. }) = self.remove(&group) else { return };
                // Offsets that an open transaction has staged survive the group's deletion. They
                // are treated as sent after it, so that their transaction stays whole.
                if !staged.is_empty() {
                    entry(&mut self.groups, group, &mut self.bytes).staged = staged;
                }
            }
        }
    }

    fn remove(&mut self, id: &str) -> Option<StoredGroup> {
        self.groups.remove(id).inspect(|group| self.bytes -= group.bytes(id))
    }

    /// About how much memory all groups take, without their members and staged offsets.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The group with this id.
    pub fn group(&self, id: &str) -> Option<&StoredGroup> {
        self.groups.get(id)
    }

    /// All groups, sorted by id.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &StoredGroup)> {
        self.groups.iter().map(|(id, group)| (id.as_str(), group))
    }

    /// The groups from this id on, sorted by id.
    pub(crate) fn groups_from(&self, first: &str) -> impl Iterator<Item = (&str, &StoredGroup)> {
        let from = (Bound::Included(first), Bound::Unbounded);
        self.groups.range::<str, _>(from).map(|(id, group)| (id.as_str(), group))
    }

    /// How many groups there are.
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Whether there are no groups.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Appends the encoded store.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let format = self.encode_head(out);
        self.groups.iter().for_each(|(id, group)| encode_group(id, group, format, out));
    }

    /// Appends the format version and the number of consumer groups. Returns the format version.
    fn encode_head(&self, out: &mut Vec<u8>) -> u8 {
        let format = self.format();
        out.push(format);
        put_count(out, self.groups.len());
        format
    }

    /// The oldest format version that can hold the store.
    fn format(&self) -> u8 {
        if self.groups.values().any(|group| !group.topics.is_empty()) {
            WITH_TOPICS
        } else if self.staged_bytes() > 0 {
            WITH_STAGED
        } else {
            PLAIN
        }
    }

    /// Reads the store in `bytes`, which must contain nothing else.
    ///
    /// # Errors
    /// The bytes are cut short, out of order, or of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Store, DecodeError> {
        let mut reader = Reader::new(bytes);
        let format = match reader.u8()? {
            format @ PLAIN..=WITH_TOPICS => format,
            version => return Err(DecodeError::UnknownVersion(version)),
        };
        let mut store = Store::default();
        for _ in 0..reader.u32()? {
            let id = reader.text(usize::MAX)?.to_owned();
            let mut group = decode_group(&mut reader)?;
            if format >= WITH_STAGED {
                group.staged = store.index.decode(&id, &mut reader)?;
            }
            if format >= WITH_TOPICS {
                group.topics = topics::decode(&mut reader)?;
            }
            if store.groups.last_key_value().is_some_and(|(last, _)| *last >= id) {
                return Err(DecodeError::OutOfOrder("consumer groups"));
            }
            store.bytes += group.bytes(&id);
            store.groups.insert(id, group);
        }
        reader.end()?;
        // Equal stores must have equal bytes, so refuse a newer format than the contents need.
        if format != store.format() {
            let what = if format == WITH_TOPICS { "topics" } else { "staged offsets" };
            return Err(DecodeError::Inconsistent(format!("the {what} are missing")));
        }
        Ok(store)
    }
}

impl replicated::Store for Store {
    fn is_empty(&self) -> bool {
        self.is_empty()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        Store::decode(bytes).map(|store| *self = store)
    }
}

/// About how much memory a committed offset takes.
fn bytes_of(offset: &CommittedOffset) -> usize {
    OFFSET_BYTES + offset.metadata.len()
}

/// The group with this id. A missing one is made, and its memory is added to `bytes`.
fn entry<'a>(
    groups: &'a mut BTreeMap<String, StoredGroup>,
    id: String,
    bytes: &mut usize,
) -> &'a mut StoredGroup {
    groups.entry(id).or_insert_with_key(|id| {
        *bytes += GROUP_BYTES + id.len();
        StoredGroup::default()
    })
}

/// Stores an offset, and keeps the memory in `bytes` right.
fn commit(
    all: &mut BTreeMap<FirstKey, CommittedOffset>,
    key: FirstKey,
    new: CommittedOffset,
    bytes: &mut usize,
) {
    let Some(old) = all.get_mut(&key) else {
        *bytes += bytes_of(&new);
        return drop(all.insert(key, new));
    };
    // A mirror that commits the same copied offset again must not undo a consumer's later commit.
    let is_overtaken = new.copied.is_some() && new.copied == old.copied && new.offset != old.offset;
    if !is_overtaken {
        *bytes = *bytes + new.metadata.len() - old.metadata.len();
        *old = CommittedOffset { copied: new.copied.or(old.copied), ..new };
    }
}

fn encode_group(id: &str, group: &StoredGroup, format: u8, out: &mut Vec<u8>) {
    put_bytes(out, id.as_bytes());
    put_list(out, &group.offsets, put_offset);
    match &group.members {
        StoredMembers::None => out.push(0),
        StoredMembers::Classic(state) => {
            out.push(1);
            state.encode(out);
        }
        StoredMembers::Modern(state) => {
            out.push(2);
            encode_modern(state, out);
        }
    }
    if format >= WITH_STAGED {
        staged::encode(group, out);
    }
    if format >= WITH_TOPICS {
        topics::encode(&group.topics, out);
    }
}

fn decode_group(reader: &mut Reader<'_>) -> Result<StoredGroup, DecodeError> {
    let mut group = StoredGroup::default();
    for _ in 0..reader.u32()? {
        let partition = FirstKey(reader.u32()?);
        if group.offsets.last_key_value().is_some_and(|(last, _)| *last >= partition) {
            return Err(DecodeError::OutOfOrder("offsets"));
        }
        group.offsets.insert(partition, CommittedOffset::decode(reader)?);
    }
    group.members = match reader.u8()? {
        0 => StoredMembers::None,
        1 => StoredMembers::Classic(ClassicState::decode(reader)?),
        2 => StoredMembers::Modern(decode_modern(reader)?),
        tag => return Err(DecodeError::UnknownTag { what: "kind of group", tag }),
    };
    Ok(group)
}

fn encode_modern(state: &ModernState, out: &mut Vec<u8>) {
    put_list(out, state.snapshot(), |out, batch| {
        let mut bytes = Vec::new();
        encode_batch(&batch, &mut bytes);
        put_bytes(out, &bytes);
    });
}

fn decode_modern(reader: &mut Reader<'_>) -> Result<ModernState, DecodeError> {
    let mut state = ModernState::default();
    for _ in 0..reader.u32()? {
        let length = reader.u32()? as usize;
        decode_batch(reader.take(length)?)?.iter().for_each(|record| state.apply(record));
    }
    Ok(state)
}
