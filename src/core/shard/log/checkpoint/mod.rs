//! Checkpoints, which save a restart from reading the whole journal.
//!
//! A checkpoint holds the state of a group after one entry: its partitions (offsets, index,
//! producers), consumer groups, transactions and members. Group 0 adds the catalog. The
//! entry is the last one that was applied, so it is committed. A checkpoint is taken each time the
//! journal has grown by a certain size (by default `CHECKPOINT_JOURNAL_BYTES`). Meanwhile, later
//! entries are still appended, so partitions are encoded as if these didn't exist. The checkpoint
//! is written once its entry is on this node's disk, too. The journal is only deleted up to the
//! last checkpoint.
//!
//! - `schedule`: when the next checkpoint is taken and written
//! - `draft`: encodes a checkpoint in time slices
//! - `sections`: the body of a checkpoint, in tagged sections
//! - `legacy`: reads the body of older releases

use std::collections::BTreeMap;

use crate::journal::cluster_tag::ClusterTag;
use crate::journal::format::{SEGMENT_HEADER_BYTES, checksum, u32_at, u64_at};
use crate::metadata::Catalog;
use crate::packs::adoption::KeptRecords;
use crate::partition::Partition;
use crate::replica::Members;
use crate::shard::log::Log;
use crate::shard::log::in_progress::is_in_progress_file;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::states::Stores;
use hutong_protocol::model::codec::{DecodeError, Reader, put_count};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};
use hutong_protocol::model::release::FeatureLevel;

mod draft;
mod legacy;
mod schedule;
mod sections;

pub use schedule::CheckpointState;

const MAGIC: [u8; 4] = *b"HTCP";
const HEADER_BYTES: usize = 40;

/// A checkpoint that has been read.
#[derive(Debug)]
pub struct Checkpoint {
    pub applied: Chain,
    pub partitions: Partitions,
    pub stores: Stores,
    pub members: Members,
    pub catalog: Option<Catalog>,
}

/// The Raft group and the cluster that a file belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub group: RaftGroupId,
    pub cluster_tag: ClusterTag,
}

/// The state that a checkpoint encodes, borrowed from a log or from a [`Checkpoint`].
struct Content<'a> {
    applied: Chain,
    partitions: &'a Partitions,
    /// How many bytes of each partition lie in entries after the last applied one.
    unapplied: BTreeMap<PartitionKey, u64>,
    stores: &'a Stores,
    members: &'a Members,
    catalog: Option<&'a Catalog>,
    owner: Option<Owner>,
}

impl Checkpoint {
    /// The state of a new group, which has no entries yet.
    pub fn before_all(members: Members) -> Checkpoint {
        Checkpoint {
            applied: Chain { end: Position(SEGMENT_HEADER_BYTES), ..Chain::default() },
            partitions: Partitions::default(),
            stores: Stores::default(),
            members,
            catalog: None,
        }
    }

    /// Whether the checkpoint has a partition with live records in the bucket.
    pub fn has_packs(&self) -> bool {
        self.partitions
            .iter()
            .any(|partition| partition.log_start() < self.stores.packs.end(partition.key))
    }

    /// The offsets that the checkpoint keeps of each partition that the catalog knows.
    pub fn kept_records(&self, catalog: &Catalog) -> Vec<KeptRecords> {
        let known = self.partitions.iter().filter_map(|partition| {
            let (topic, _) = catalog.stored_partition(partition.key)?;
            let offsets = partition.log_start()..partition.log_end();
            Some(KeptRecords { key: partition.key, topic: topic.name.to_string(), offsets })
        });
        known.collect()
    }

    /// Encodes the checkpoint, without the section that names its Raft group and cluster.
    pub fn encode(&self) -> Vec<u8> {
        let Checkpoint { applied, partitions, stores, members, catalog } = self;
        let unapplied = BTreeMap::new();
        let catalog = catalog.as_ref();
        Content { applied: *applied, partitions, unapplied, stores, members, catalog, owner: None }
            .encode()
    }

    fn decode_partitions(&mut self, reader: &mut Reader<'_>) -> Result<(), String> {
        for _ in 0..reader.u64().map_err(|_| "it ends too early")? {
            let partition = Partition::decode(&mut reader.rest);
            let partition = partition.map_err(|why| format!("a partition can't be read: {why}"))?;
            self.partitions.insert(partition);
        }
        Ok(())
    }

    /// Reads the open and aborted transactions of partitions that were read before.
    fn decode_partition_transactions(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Result<(), DecodeError> {
        for _ in 0..reader.u32()? {
            let partition = self.partitions.by_key_mut(PartitionKey(reader.u32()?));
            let unknown = || DecodeError::Inconsistent("they name an unknown partition".into());
            partition.ok_or_else(unknown)?.decode_transactions(reader)?;
        }
        Ok(())
    }
}

/// Encodes a checkpoint of a group's state after the last applied entry, all at once.
pub fn encode(log: &Log, catalog: Option<&Catalog>, level: FeatureLevel) -> Vec<u8> {
    Content::of(log, catalog, level).encode()
}

/// Fills in the version and the checksum in the header of an encoded checkpoint.
fn seal(mut out: Vec<u8>) -> Vec<u8> {
    out[8..12].copy_from_slice(&sections::VERSION.to_le_bytes());
    let crc = checksum(&out[8..]);
    out[4..8].copy_from_slice(&crc.to_le_bytes());
    out
}

impl<'a> Content<'a> {
    fn of(log: &'a Log, catalog: Option<&'a Catalog>, level: FeatureLevel) -> Content<'a> {
        let applied = log.applied();
        let unapplied = log.unapplied_bytes();
        let partitions = &log.partitions;
        let members = log.replica.group_members();
        let owner = Owner { group: log.id, cluster_tag: log.journal.cluster_tag };
        let owner = crate::journal::legacy::names_file_owners(level).then_some(owner);
        Content { applied, partitions, unapplied, stores: &log.stores, members, catalog, owner }
    }

    fn header(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend([0; 8]);
        out.extend(self.applied.crc.to_le_bytes());
        out.extend(self.applied.index.0.to_le_bytes());
        out.extend(self.applied.term.0.to_le_bytes());
        out.extend(self.applied.end.0.to_le_bytes());
        out
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = self.header();
        sections::encode(self, &mut out);
        seal(out)
    }

    fn encode_partitions(&self, out: &mut Vec<u8>) {
        out.extend((self.partitions.len() as u64).to_le_bytes());
        for partition in self.partitions.iter() {
            partition.encode(self.unapplied.get(&partition.key).copied().unwrap_or(0), out);
        }
    }

    fn with_transactions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().filter(|partition| partition.has_transactions_to_encode())
    }

    fn encode_partition_transactions(&self, out: &mut Vec<u8>) {
        put_count(out, self.with_transactions().count());
        for partition in self.with_transactions() {
            out.extend(partition.key.0.to_le_bytes());
            partition.encode_transactions(out);
        }
    }
}

/// Appends the output of `write`, with its length as a u64 in front.
fn put_sized(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len() + 8;
    out.extend([0; 8]);
    write(out);
    end_sized(out, at);
}

/// Fills in the length of `out[at..]`, in the eight bytes before `at`.
fn end_sized(out: &mut [u8], at: usize) {
    let length = (out.len() - at) as u64;
    out[at - 8..at].copy_from_slice(&length.to_le_bytes());
}

fn read_sized<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], &'static str> {
    let length = reader.u64().ok().and_then(|length| usize::try_from(length).ok());
    length.and_then(|length| reader.take(length).ok()).ok_or("it ends too early")
}

/// The Raft group and cluster that an intact checkpoint names, if it has that section.
pub fn owner_of(bytes: &[u8]) -> Option<Owner> {
    let body = bytes.get(HEADER_BYTES..)?;
    let has_sections = bytes[0..4] == MAGIC && u32_at(bytes, 8) == sections::VERSION;
    let is_intact = has_sections && u32_at(bytes, 4) == checksum(&bytes[8..]);
    sections::find_owner(Reader::new(body)).filter(|_| is_intact)
}

/// Decodes a checkpoint.
///
/// # Errors
/// The defect of the checkpoint, worded as the end of a sentence.
pub fn decode(bytes: &[u8]) -> Result<Checkpoint, String> {
    if is_in_progress_file(bytes) {
        return Err(
            "the Raft group is being brought up by a snapshot of another node, which begins \
                    again when this one is started"
                .into(),
        );
    }
    if bytes.len() < HEADER_BYTES + 8 || bytes[0..4] != MAGIC {
        return Err("it is not a checkpoint".into());
    }
    if u32_at(bytes, 4) != checksum(&bytes[8..]) {
        return Err("its checksum is wrong".into());
    }
    let applied = Chain {
        crc: u32_at(bytes, 12),
        index: LogIndex(u64_at(bytes, 16)),
        term: Term(u64_at(bytes, 24)),
        end: Position(u64_at(bytes, 32)),
    };
    let mut checkpoint = Checkpoint { applied, ..Checkpoint::before_all(Members::default()) };
    let body = Reader::new(&bytes[HEADER_BYTES..]);
    match u32_at(bytes, 8) {
        sections::VERSION => sections::decode(body, &mut checkpoint)?,
        legacy::VERSION => legacy::decode(body, false, &mut checkpoint)?,
        legacy::VERSION_WITH_TRANSACTIONS => legacy::decode(body, true, &mut checkpoint)?,
        version => {
            let oldest = legacy::VERSION;
            let newest = sections::VERSION;
            return Err(format!(
                "it has version {version}, and this program reads {oldest} to {newest}"
            ));
        }
    }
    Ok(checkpoint)
}
