//! Knows every committed record, from the journal entries that any node has applied. Journals are
//! trimmed and records are compacted away, so this is what dense files are compared with.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::kafka::shares::{Letter, letters};
use crate::kafka::{Record, Role, wire};
use crate::machine::true_wallclock;
use hutong_core::journal::format::{Entry, EntryHead, RunKind};
use hutong_core::{moves, packs};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Position;

/// The committed records of all partitions.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The simulated time of the shard's turn that is being checked, in nanoseconds.
    pub now: u64,
    journals: BTreeMap<RaftGroupId, Journal>,
    partitions: BTreeMap<PartitionKey, History>,
    /// Offsets that log starts have passed, and that `retention` hasn't checked yet.
    pub deleted: Vec<(PartitionKey, Range<i64>)>,
    /// Markers and the first records of transactional batches that weren't checked yet.
    pub transactional: Vec<(RaftGroupId, PartitionKey, Record)>,
    /// Dead letters that weren't checked yet. They are only looked for if there are share groups.
    pub letters: Vec<Letter>,
    pub has_letters: bool,
    /// Whether a mirror may leave offsets out.
    pub has_gaps: bool,
    /// The committed journal records about objects in the bucket that weren't checked yet.
    pub about_packs: Vec<(RaftGroupId, packs::PackRecord)>,
    /// The offsets that partitions have got, and that `moves` hasn't checked yet.
    pub grown: Vec<(PartitionKey, Range<i64>)>,
    /// The first record of each transaction that was open in a copy at its adoption, and that
    /// wasn't checked yet.
    pub inherited: Vec<(PartitionKey, Record)>,
}

/// All that was ever committed in a partition.
#[derive(Debug, Default)]
pub struct History {
    /// The records, by their offsets.
    pub records: Vec<Record>,
    /// The position of each record's entry.
    pub entries: Vec<Position>,
    /// For each journal entry with records of this partition, the time at which any node first
    /// wrote it.
    entry_times: BTreeMap<Position, u64>,
    /// The time of day at which the leader made each of these entries, by its own clock.
    entry_dates: BTreeMap<Position, i64>,
    /// The size in bytes of each run (the partition's records in one journal entry), by its last
    /// offset.
    run_bytes: BTreeMap<i64, u64>,
    /// The offsets of each key's records, ascending. Those of a transaction come when it commits.
    keys: BTreeMap<u32, Vec<i64>>,
    pub log_start: i64,
    /// Where a copy ended at its adoption, unless it has taken copied ranges since.
    pub adopted_until: Option<i64>,
    /// The offsets of each producer id's open transaction.
    open: BTreeMap<i64, Vec<i64>>,
    /// The first offset of each ended transaction, and that of its marker. The markers ascend.
    ended: Vec<(i64, i64)>,
    /// Whether each record of an ended transaction was committed.
    outcomes: BTreeMap<i64, bool>,
}

impl History {
    fn push(&mut self, record: Record, entry: Position) {
        self.records.push(record);
        self.entries.push(entry);
        match record.role {
            Role::Gap => {}
            Role::Plain => self.note_key(record),
            Role::Transactional => {
                self.open.entry(record.producer.id).or_default().push(record.offset)
            }
            Role::Marker { commit } => {
                let offsets = self.open.remove(&record.producer.id).unwrap_or_default();
                let first = offsets.first().map(|first| self.batch_offset(*first));
                self.ended.extend(first.map(|first| (first, record.offset)));
                for offset in offsets {
                    self.outcomes.insert(offset, commit);
                    if commit {
                        self.note_key(self.records[offset as usize]);
                    }
                }
            }
        }
    }

    /// A transaction begins with its first batch, also in a copy that lacks that batch's first
    /// records.
    fn batch_offset(&self, offset: i64) -> i64 {
        self.records[offset as usize].batch_offset
    }

    fn note_key(&mut self, Record { key, offset, .. }: Record) {
        if let Some(key) = key {
            let offsets = self.keys.entry(key).or_default();
            offsets.insert(offsets.partition_point(|other| *other < offset), offset);
        }
    }

    /// The time at which a record was first written to any journal. No durable acknowledgement of
    /// it can be earlier.
    pub fn written_at(&self, record: &Record) -> u64 {
        self.entry_times[&self.entries[record.offset as usize]]
    }

    /// The time from which a record's age counts: its timestamp, unless that lay in the future.
    pub fn born(&self, record: &Record) -> i64 {
        record.timestamp.min(true_wallclock(self.written_at(record)))
    }

    /// The time of day before which a record hadn't arrived. An entry may wait for its first write,
    /// and its leader's clock may be ahead.
    pub fn arrived(&self, offset: i64) -> Option<i64> {
        let entry = self.entries.get(offset as usize)?;
        Some(self.entry_dates[entry].min(true_wallclock(self.entry_times[entry])))
    }

    /// The last stable offset at the time of this high watermark.
    pub fn stable_offset(&self, high_watermark: i64) -> i64 {
        let later = self.ended.iter().rev().take_while(|(_, marker)| *marker >= high_watermark);
        let open = self.open.values().map(|offsets| self.batch_offset(offsets[0]));
        later.map(|(first, _)| *first).chain(open).fold(high_watermark, i64::min)
    }

    /// The first offset and the marker of each aborted transaction whose marker has such an offset.
    pub fn aborted(&self, markers: Range<i64>) -> impl Iterator<Item = (i64, i64)> {
        let aborts =
            |marker: i64| self.records[marker as usize].role == Role::Marker { commit: false };
        self.ended
            .iter()
            .copied()
            .filter(move |(_, marker)| markers.contains(marker) && aborts(*marker))
    }

    /// Whether a reader of committed records shows a record.
    pub fn is_visible(&self, record: &Record) -> bool {
        record.role == Role::Plain || self.outcomes.get(&record.offset) == Some(&true)
    }

    /// The visible records with a record's key, in their order.
    pub fn of_key(&self, record: &Record) -> impl Iterator<Item = &Record> {
        let offsets = record.key.and_then(|key| self.keys.get(&key));
        offsets.into_iter().flatten().map(|offset| &self.records[*offset as usize])
    }

    /// Whether a record belongs to an aborted transaction.
    pub fn is_aborted(&self, record: &Record) -> bool {
        self.outcomes.get(&record.offset) == Some(&false)
    }

    /// The size in bytes of the partition's records from this offset on, counted in whole runs.
    pub fn bytes_from(&self, offset: i64) -> u64 {
        self.run_bytes.range(offset..).map(|(_, bytes)| bytes).sum()
    }

    fn offsets_of_key(&self, record: &Record) -> &[i64] {
        record.key.and_then(|key| self.keys.get(&key)).map_or(&[], Vec::as_slice)
    }

    /// The offset of the last record with the same key.
    pub fn last_of_key(&self, record: &Record) -> Option<i64> {
        self.offsets_of_key(record).last().copied()
    }

    /// Whether a record has a key that no later one has.
    pub fn is_last_of_key(&self, record: &Record) -> bool {
        self.last_of_key(record) == Some(record.offset)
    }

    /// The offsets of all values with the same key, from the log start on.
    pub fn values_of_key(&self, record: &Record) -> impl Iterator<Item = i64> {
        let offsets = self.offsets_of_key(record).iter().copied();
        offsets.filter(|at| *at >= self.log_start && self.records[*at as usize].value.is_some())
    }
}

#[derive(Debug, Default)]
struct Journal {
    /// Entries that were written and aren't known to be committed, by index and checksum.
    written: BTreeMap<(u64, u32), Written>,
    applied: u64,
    moves: moves::MoveStore,
}

#[derive(Debug)]
struct Written {
    at: u64,
    date: i64,
    position: Position,
    previous_crc: u32,
    /// For each partition in the journal entry, its records and their size in bytes.
    records: Vec<(PartitionKey, Vec<Record>, usize)>,
    log_starts: Vec<(PartitionKey, i64)>,
    letters: Vec<(PartitionKey, Letter)>,
    about_packs: Vec<packs::PackRecord>,
    about_moves: Vec<moves::MoveRecord>,
}

impl Written {
    fn of(entry: &Entry<'_>, at: u64, has_letters: bool) -> Written {
        let mut records = Vec::new();
        let mut log_starts = Vec::new();
        let mut dead = Vec::new();
        let mut about_packs = Vec::new();
        let mut about_moves = Vec::new();
        for (run, data) in entry.runs() {
            match run.kind {
                RunKind::Records => {
                    // Only a disk that lies leaves unreadable batches, and other checks find it.
                    let bytes = entry.data(data);
                    let found = wire::stored(bytes).unwrap_or_default();
                    records.push((run.partition, found, bytes.len()));
                    if has_letters {
                        dead.extend(
                            letters(bytes).into_iter().map(|letter| (run.partition, letter)),
                        );
                    }
                }
                RunKind::Packs => {
                    about_packs.extend(packs::PackRecord::decode_all(entry.data(data)).flatten())
                }
                RunKind::Moves => {
                    about_moves.extend(moves::MoveRecord::decode_all(entry.data(data)).flatten())
                }
                RunKind::LogStart => log_starts.push((run.partition, run.base_offset.0)),
                _ => {}
            }
        }
        let position = entry.header.position;
        let previous_crc = entry.header.previous_crc;
        Written {
            at,
            date: entry.header.appended_at.0,
            position,
            previous_crc,
            records,
            log_starts,
            letters: dead,
            about_packs,
            about_moves,
        }
    }
}

impl Ledger {
    /// A node writes an entry.
    pub fn wrote(&mut self, group: RaftGroupId, head: &EntryHead, bytes: &[u8]) {
        let journal = self.journals.entry(group).or_default();
        let index = head.header.index.0;
        if index > journal.applied {
            let read = || {
                Written::of(
                    &Entry::of_buffer(bytes, head.header.position),
                    self.now,
                    self.has_letters,
                )
            };
            journal.written.entry((index, head.crc)).or_insert_with(read);
        }
    }

    /// This entry and all before it are committed.
    pub fn committed(&mut self, group: RaftGroupId, index: u64, mut crc: u32) {
        let Some(journal) = self.journals.get_mut(&group).filter(|journal| journal.applied < index)
        else {
            return;
        };
        let later = journal.written.split_off(&(index + 1, 0));
        let mut written = std::mem::replace(&mut journal.written, later);
        let mut chain = Vec::new();
        for index in (journal.applied + 1..=index).rev() {
            let Some(entry) = written.remove(&(index, crc)) else { break };
            crc = entry.previous_crc;
            chain.push(entry);
        }
        journal.applied = index;
        for entry in chain.into_iter().rev() {
            for record in entry.about_moves {
                if let moves::MoveRecord::Copying(key) = record {
                    self.partitions.entry(key).or_default().adopted_until = None;
                }
                let Ok(Some((key, state_snapshot))) = journal.moves.apply(record) else { continue };
                let history = self.partitions.entry(key).or_default();
                history.log_start = history.log_start.max(state_snapshot.log_start.0);
                let mut open = std::mem::take(&mut history.open);
                open.retain(|_, offsets| {
                    history.batch_offset(offsets[0]) >= state_snapshot.log_start.0
                });
                history.open = open;
                history.adopted_until = Some(history.records.len() as i64);
                let firsts =
                    history.open.values().map(|offsets| history.records[offsets[0] as usize]);
                self.inherited.extend(firsts.map(|first| (key, first)));
            }
            // The records of a copy were checked when its source committed them.
            let letters =
                entry.letters.into_iter().filter(|(key, _)| !journal.moves.is_copying(*key));
            self.letters.extend(letters.map(|(_, letter)| letter));
            self.about_packs.extend(entry.about_packs.into_iter().map(|record| (group, record)));
            for (partition, records, bytes) in entry.records {
                let history = self.partitions.entry(partition).or_default();
                let has_gaps = self.has_gaps || journal.moves.is_copying(partition);
                let first = history.records.len() as i64;
                history.entry_times.insert(entry.position, entry.at);
                history.entry_dates.insert(entry.position, entry.date);
                history
                    .run_bytes
                    .extend(records.last().map(|record| (record.offset, bytes as u64)));
                for record in records {
                    for offset in (history.records.len() as i64..record.offset).filter(|_| has_gaps)
                    {
                        history.push(record.gap_at(offset), entry.position);
                    }
                    if record.role != Role::Plain
                        && record.offset == record.batch_offset
                        && !has_gaps
                    {
                        self.transactional.push((group, partition, record));
                    }
                    history.push(record, entry.position);
                }
                self.grown.push((partition, first..history.records.len() as i64));
            }
            for (partition, offset) in entry.log_starts {
                let history = self.partitions.entry(partition).or_default();
                self.deleted.push((partition, history.log_start..offset));
                history.log_start = history.log_start.max(offset);
            }
        }
    }

    /// The history of a partition, if it has one.
    pub fn history(&self, partition: PartitionKey) -> Option<&History> {
        self.partitions.get(&partition)
    }
}
