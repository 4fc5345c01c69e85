//! Checkpoints, which save a restart from reading the whole journal.
//!
//! A checkpoint holds the state of a group after one entry: its partitions (offsets, index,
//! producers), consumer groups, transactions and members. Group 0 adds the catalog. The
//! entry is the last one that was applied, so it is committed. A checkpoint is taken each time the
//! journal has grown by a certain size (by default `CHECKPOINT_JOURNAL_BYTES`). Meanwhile, later
//! entries are still appended, so partitions are encoded as if these didn't exist. The checkpoint
//! is written once its entry is on this node's disk, too. The journal is only deleted up to the
//! last checkpoint.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::coordinator::Store;
use crate::journal::format::{SEGMENT_HEADER_BYTES, checksum};
use crate::journal::page::Page;
use crate::metadata::Catalog;
use crate::partition::Partition;
use crate::replica::Members;
use crate::shard::log::Log;
use crate::shard::log::marker::is_marker;
use crate::shard::log::partitions::Partitions;
use crate::transactions;
use hutong_protocol::limits::CHECKPOINT_JOURNAL_BYTES;
use hutong_protocol::model::codec::{DecodeError, Reader, put_bytes, put_count};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};

const MAGIC: [u8; 4] = *b"HTCP";
const VERSION: u32 = 3;
/// Only a group that has transactions writes this version. Release 0.1.0 can't read it.
const VERSION_WITH_TRANSACTIONS: u32 = 4;

/// If a checkpoint couldn't be written, the next one is taken after this part of the usual
/// distance.
const PUT_OFF_PART: u64 = 8;

/// The state of a group's checkpoints.
#[derive(Clone, Debug)]
pub struct CheckpointState {
    /// Up to where the last checkpoint covers the journal.
    pub position: Position,
    /// The next checkpoint is due when the journal has been applied up to here.
    due: Position,
    /// A checkpoint that covers this position is needed soon.
    hurried: Position,
    /// How many bytes of the journal lie between two checkpoints.
    distance: u64,
    /// A checkpoint that isn't written yet, and the entry that must be on disk first.
    taken: Option<(Chain, Bytes)>,
    writing: bool,
    failed: bool,
}

impl CheckpointState {
    /// The state after a checkpoint that covers everything before `position`.
    pub fn new(position: Position) -> CheckpointState {
        CheckpointState {
            position,
            due: Position(position.0 + CHECKPOINT_JOURNAL_BYTES),
            hurried: Position(0),
            distance: CHECKPOINT_JOURNAL_BYTES,
            taken: None,
            writing: false,
            failed: false,
        }
    }

    /// Sets how many bytes of the journal lie between two checkpoints.
    pub fn every(self, distance: u64) -> CheckpointState {
        CheckpointState { due: Position(self.position.0 + distance), distance, ..self }
    }

    /// Whether a checkpoint must be taken now.
    pub fn is_due(&self, applied: Position) -> bool {
        !self.is_writing() && applied >= self.due
    }

    /// Keeps a checkpoint that was taken after this entry.
    pub fn take(&mut self, until: Chain, bytes: Bytes) {
        self.taken = Some((until, bytes));
    }

    /// The checkpoint to write now. `None` if there is none, or if an entry that it covers isn't on
    /// disk yet.
    pub fn poll(&mut self, flushed: Position) -> Option<(Chain, Bytes)> {
        let polled = self.taken.take_if(|(until, _)| until.end <= flushed);
        self.writing |= polled.is_some();
        polled
    }

    /// Drops a checkpoint that isn't written yet, because the group's journal is given up.
    pub(crate) fn drop_taken(&mut self) {
        self.taken = None;
    }

    /// Makes a checkpoint due as soon as this position has been applied, however little the journal
    /// has grown.
    pub fn hurry(&mut self, position: Position) {
        self.due = position;
        self.hurried = position;
    }

    /// Notes that a checkpoint is being written.
    pub fn begin(&mut self) {
        self.writing = true;
    }

    /// Whether a checkpoint is being written or will be.
    pub(crate) fn is_writing(&self) -> bool {
        self.writing || self.taken.is_some()
    }

    /// Whether the last checkpoint couldn't be written. A shutdown doesn't wait for another one
    /// then. Without it, the next start only has to read more of the journal.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Notes that a checkpoint has been written, or that it couldn't be.
    pub fn done(&mut self, position: Position, written: bool) {
        self.writing = false;
        self.failed = !written;
        if written {
            self.position = position;
            // If a checkpoint was requested meanwhile, this one may not cover that position.
            self.due = match self.hurried > position {
                true => self.hurried,
                false => Position(position.0 + self.distance),
            };
        } else {
            self.due = Position(position.0 + self.distance / PUT_OFF_PART);
        }
    }
}

/// A checkpoint that has been read.
#[derive(Debug)]
pub struct Checkpoint {
    pub applied: Chain,
    pub partitions: Partitions,
    pub consumer_groups: Store,
    pub transactions: transactions::Store,
    pub members: Members,
    pub catalog: Option<Catalog>,
}

impl Checkpoint {
    /// The state of a new group, which has no entries yet.
    pub fn before_all(members: Members) -> Checkpoint {
        Checkpoint {
            applied: Chain { end: Position(SEGMENT_HEADER_BYTES), ..Chain::default() },
            partitions: Partitions::default(),
            consumer_groups: Store::default(),
            transactions: transactions::Store::default(),
            members,
            catalog: None,
        }
    }

    /// Encodes the checkpoint.
    pub fn encode(&self) -> Vec<u8> {
        let parts = (&self.partitions, &self.consumer_groups, &self.members);
        encode_parts(
            self.applied,
            parts,
            &self.transactions,
            &BTreeMap::new(),
            self.catalog.as_ref(),
        )
    }
}

/// Encodes a checkpoint of a group's state after the last applied entry.
pub fn encode<P: Page>(log: &Log<P>, catalog: Option<&Catalog>) -> Vec<u8> {
    let parts = (&log.partitions, &log.consumer_groups, log.replica.group_members());
    encode_parts(log.applied(), parts, &log.transactions.store, &log.unapplied_bytes(), catalog)
}

fn encode_parts(
    applied: Chain,
    (partitions, consumer_groups, members): (&Partitions, &Store, &Members),
    transactions: &transactions::Store,
    unapplied: &BTreeMap<PartitionKey, u64>,
    catalog: Option<&Catalog>,
) -> Vec<u8> {
    let mut out = Vec::new();
    out.extend(MAGIC);
    out.extend([0; 4]);
    out.extend(VERSION.to_le_bytes());
    out.extend(applied.crc.to_le_bytes());
    out.extend(applied.index.0.to_le_bytes());
    out.extend(applied.term.0.to_le_bytes());
    out.extend(applied.end.0.to_le_bytes());
    out.extend((partitions.iter().count() as u64).to_le_bytes());
    for partition in partitions.iter() {
        partition.encode(unapplied.get(&partition.key).copied().unwrap_or(0), &mut out);
    }
    let length_at = out.len();
    out.extend([0; 8]);
    consumer_groups.encode(&mut out);
    let length = (out.len() - length_at - 8) as u64;
    out[length_at..length_at + 8].copy_from_slice(&length.to_le_bytes());
    if !transactions.is_empty() || partitions.iter().any(Partition::has_transactions_to_encode) {
        out[8..12].copy_from_slice(&VERSION_WITH_TRANSACTIONS.to_le_bytes());
        encode_transactions(transactions, partitions, &mut out);
    }
    members.encode(&mut out);
    if let Some(catalog) = catalog {
        catalog.encode(&mut out);
    }
    let crc = checksum(&out[8..]);
    out[4..8].copy_from_slice(&crc.to_le_bytes());
    out
}

fn encode_transactions(store: &transactions::Store, partitions: &Partitions, out: &mut Vec<u8>) {
    let mut records = Vec::new();
    store.encode(&mut records);
    put_bytes(out, &records);
    let with_any = || partitions.iter().filter(|it| it.has_transactions_to_encode());
    put_count(out, with_any().count());
    for partition in with_any() {
        out.extend(partition.key.0.to_le_bytes());
        partition.encode_transactions(out);
    }
}

fn decode_transactions(
    bytes: &mut &[u8],
    partitions: &mut Partitions,
) -> Result<transactions::Store, DecodeError> {
    let mut reader = Reader::new(bytes);
    let store = transactions::Store::decode(reader.bytes(usize::MAX)?)?;
    for _ in 0..reader.u32()? {
        let partition = partitions.by_key_mut(PartitionKey(reader.u32()?));
        let unknown = || DecodeError::Inconsistent("they name an unknown partition".into());
        partition.ok_or_else(unknown)?.decode_transactions(&mut reader)?;
    }
    *bytes = reader.rest;
    Ok(store)
}

/// Decodes a checkpoint.
///
/// # Errors
/// What is wrong with it, as the end of a sentence.
pub fn decode(bytes: &[u8]) -> Result<Checkpoint, String> {
    if is_marker(bytes) {
        return Err("the group is being brought up by a snapshot of another node, which begins \
                    again when this one is started"
            .into());
    }
    if bytes.len() < 48 || bytes[0..4] != MAGIC {
        return Err("it is not a checkpoint".into());
    }
    let word = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
    let long = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
    if word(4) != checksum(&bytes[8..]) {
        return Err("its checksum is wrong".into());
    }
    let version = word(8);
    if version != VERSION && version != VERSION_WITH_TRANSACTIONS {
        return Err(format!(
            "it has version {version}, and this program reads {VERSION} and \
             {VERSION_WITH_TRANSACTIONS}"
        ));
    }
    let applied = Chain {
        crc: word(12),
        index: LogIndex(long(16)),
        term: Term(long(24)),
        end: Position(long(32)),
    };
    let mut partitions = Partitions::default();
    let mut rest = &bytes[48..];
    for _ in 0..long(40) {
        partitions.insert(
            Partition::decode(&mut rest)
                .map_err(|error| format!("a partition can't be read: {error}"))?,
        );
    }
    let (length, after) = rest.split_first_chunk().ok_or("it ends too early")?;
    let length = u64::from_le_bytes(*length);
    let (store, mut rest) = usize::try_from(length)
        .ok()
        .and_then(|length| after.split_at_checked(length))
        .ok_or("it ends too early")?;
    let consumer_groups = Store::decode(store).map_err(|error| error.to_string())?;
    let transactions = match version {
        VERSION => transactions::Store::default(),
        _ => decode_transactions(&mut rest, &mut partitions)
            .map_err(|error| format!("its transactions can't be read: {error}"))?,
    };
    let members = Members::decode(&mut rest).map_err(|error| error.to_string())?;
    let catalog = match rest {
        [] => None,
        bytes => Some(Catalog::decode(bytes).map_err(|error| error.to_string())?),
    };
    Ok(Checkpoint { applied, partitions, consumer_groups, transactions, members, catalog })
}
