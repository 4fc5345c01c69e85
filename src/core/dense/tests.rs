//! Tests of jobs and the manifest, on files in memory.

use std::collections::BTreeMap;
use std::ops::Range;

use proptest::collection::vec;
use proptest::prelude::*;

use super::jobs::Task;
use super::jobs::copy::{BatchRange, StoreRanges};
use super::jobs::key_map::KeyMap;
use super::jobs::outcomes::Outcomes;
use super::jobs::rewrite::{OutputFiles, Rewrite, Round, Source};
use super::reader::BlockReader;
use super::*;
use crate::dense::jobs::NewFile;
use crate::partition::transactions::Aborted;
use hutong_protocol::kafka::compact;
use hutong_protocol::kafka::control_batch::Marker;
use hutong_protocol::kafka::crc::crc32c;
use hutong_protocol::kafka::record_batch::{self, BatchProducer, NewRecord, build_timed_batch};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

const GROUP: RaftGroupId = RaftGroupId(3);
const KEY: PartitionKey = PartitionKey(5);
/// The key that these tests report for a transaction marker.
const MARKER: u8 = u8::MAX;

type Io = Result<(), IoFailure>;

#[derive(Default)]
struct ModelNode {
    files: BTreeMap<DenseId, Vec<u8>>,
    manifest: Manifest,
    aborted: Vec<Aborted>,
    /// How many files a round of compaction may write besides its first one.
    more_output_files: u32,
    /// After this many reports, the next job stops as if the node had crashed.
    reports_max: Option<usize>,
}

impl Storage for ModelNode {
    fn read_journal(&mut self, _: RaftGroupId, _: SegmentId, _: u64, _: &mut [u8]) -> Io {
        Err(IoFailure::Failed("there is no journal".into()))
    }

    fn read(&mut self, _: RaftGroupId, file: DenseId, at: u64, into: &mut [u8]) -> Io {
        let mut rest = self.files[&file][at as usize..].to_vec();
        rest.resize(into.len(), 0);
        into.copy_from_slice(&rest);
        Ok(())
    }

    fn create(&mut self, _: RaftGroupId, _: DenseId, _: u64, _: bool) -> Io {
        Ok(())
    }

    fn append(&mut self, _: RaftGroupId, file: DenseId, bytes: &[u8]) -> Io {
        self.files.entry(file).or_default().extend_from_slice(bytes);
        Ok(())
    }

    fn finish(&mut self, _: RaftGroupId, _: DenseId) -> Io {
        Ok(())
    }

    fn keep(&mut self, _: RaftGroupId, _: SegmentId, _: DenseId, _: &[u8]) -> Io {
        Err(IoFailure::Failed("there is no journal".into()))
    }

    fn erase(
        &mut self,
        _: RaftGroupId,
        _: SegmentId,
        _: DenseId,
        _: &[Range<u64>],
    ) -> Result<bool, IoFailure> {
        Err(IoFailure::Failed("there is no journal".into()))
    }

    fn discard(&mut self, _: RaftGroupId, file: DenseId) {
        self.files.remove(&file);
    }
}

impl ModelNode {
    fn run(&mut self, task: Task) {
        let mut job = DenseJob::new(GROUP, task, false, 0);
        for _ in 0..self.reports_max.take().unwrap_or(usize::MAX) {
            let report = std::iter::repeat_with(|| job.step(self, Wallclock(9))).flatten().next();
            let report = report.unwrap();
            assert!(report.outcome.is_ok(), "{report:?}");
            for file in &report.files {
                assert_eq!(self.directory(file.file).as_ref(), Ok(file));
                self.manifest.add(file.clone());
            }
            self.manifest.take_dead().iter().for_each(|file| self.discard(GROUP, *file));
            if report.is_last() {
                return;
            }
        }
    }

    fn directory(&mut self, file: DenseId) -> Result<Directory, String> {
        Directory::read(GROUP, file, self.files[&file].len() as u64, &mut |at, into| {
            self.read(GROUP, file, at, into).map_err(|failure| failure.to_string())
        })
    }

    fn store(&mut self, offsets: Range<usize>, batches: Vec<u8>) {
        let offsets = Offset(offsets.start as i64)..Offset(offsets.end as i64);
        let purged = Offset(0);
        let dropped = Offset(0);
        let batches = batches.into();
        let batch_range =
            BatchRange { key: KEY, offsets, max_timestamp: 1, purged, dropped, batches };
        let output = NewFile { file: self.manifest.next_file(), class: Class::Lasting };
        self.run(Task::Store(StoreRanges::new(output, vec![batch_range], Vec::new())));
    }

    /// Runs one round of compaction with room for seven keys. Returns the offset that it has
    /// reached.
    fn compact(&mut self, until: Offset) -> Offset {
        let cleaned = self.manifest.cleaned(KEY).cloned();
        let tombstones_before = cleaned.as_ref().map_or(Offset(0), Cleaned::until);
        let last = Offset(until.0 - 1);
        let round = Some(Round {
            until,
            tombstones_before,
            last,
            delete_retention_ms: 0,
            not_before: Wallclock(0),
        });
        let blocks = self.manifest.blocks_from(KEY, Offset(0)).to_vec();
        let key = KEY;
        let period_ms = i64::MAX;
        let outcomes = Outcomes::new(self.aborted.clone());
        let source =
            Source { key, blocks, period_ms, joined_bytes_max: 300, cleaned, round, outcomes };
        let output = NewFile { file: self.manifest.next_file(), class: Class::Compacted };
        let output_files = OutputFiles {
            bytes: 200,
            last: self.manifest.skip_files(self.more_output_files),
            room: 0,
        };
        let task = Rewrite::new(output, vec![source], KeyMap::new(1, 7), false);
        self.run(Task::Rewrite(task.in_output_files(output_files, 0)));
        self.manifest.cleaned(KEY).unwrap().until()
    }

    /// The offset and the key of each record. `None` if a block is damaged.
    fn records(&mut self) -> Option<Vec<(usize, u8)>> {
        let mut reader = BlockReader::default();
        let mut records = Vec::new();
        let manifest = self.manifest.clone();
        for block in manifest.blocks_from(KEY, Offset(0)) {
            let batches = reader.read(self, GROUP, KEY, *block).ok()?;
            for (range, header) in record_batch::batches(batches) {
                records
                    .extend(header.is_control().then_some((header.base_offset as usize, MARKER)));
                compact::keys(&batches[range], &mut Vec::new(), |record| {
                    records.push((record.offset as usize, record.key.unwrap()[0]));
                });
            }
        }
        Some(records)
    }
}

/// A batch with these keys, each with a value or as a tombstone.
fn batch(offset: usize, records: &[(u8, bool)]) -> Vec<u8> {
    let records = records.iter().map(|(key, has_value)| NewRecord {
        key: Some(std::slice::from_ref(key)),
        value: has_value.then_some(b"value"),
        timestamp_delta_ms: 0,
    });
    let mut batch = build_timed_batch(&records.collect::<Vec<_>>(), 1, BatchProducer::NONE);
    record_batch::set_base_offset_and_epoch(&mut batch, offset as i64, 1);
    batch
}

/// A transaction marker if `commit` is set, or else a transactional batch with this key.
fn transactional(offset: usize, producer_id: i64, key: u8, commit: Option<bool>) -> Vec<u8> {
    let marker = |commit| Marker { producer_id, epoch: 0, commit, coordinator_epoch: 0 }.encode(1);
    let mut bytes = commit.map_or(batch(0, &[(key, true)]), |commit| marker(commit).to_vec());
    bytes[22] |= 0x10;
    bytes[43..51].copy_from_slice(&producer_id.to_be_bytes());
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    record_batch::set_base_offset_and_epoch(&mut bytes, offset as i64, 1);
    bytes
}

/// A file with one block, of a partition that is compacted up to offset 50.
fn compacted_file(number: u32, offsets: Range<i64>) -> Directory {
    let file = DenseId(number);
    let first = Offset(offsets.start);
    let next = Offset(offsets.end);
    let blocks = vec![(KEY, Block { first, next, max_timestamp: 1, at: 0, bytes: 100, file })];
    let rounds = vec![cleaned::FinishedRound { until: Offset(50), ended_at: Wallclock(1) }];
    let cleaned = vec![(KEY, Cleaned { rounds, ..Cleaned::default() })];
    Directory { cleaned, ..Directory::new(file, Class::Compacted, blocks) }
}

fn manifest_of(files: &[Directory]) -> Manifest {
    let mut manifest = Manifest::default();
    files.iter().for_each(|file| manifest.add(file.clone()));
    manifest
}

#[test]
fn a_flipped_bit_is_noticed_in_a_block_and_does_no_harm_at_the_end() {
    let mut node = ModelNode::default();
    let file = DenseId(1);
    node.store(0..1, batch(0, &[(1, true)]));
    let whole = node.directory(file).unwrap();
    let block_end = whole.blocks[0].1.bytes as usize + block::SEAL_BYTES;
    for at in (0..block_end).chain((4096..whole.file_bytes as usize).step_by(13)) {
        node.files.get_mut(&file).unwrap()[at] ^= 4;
        let is_frail = at >= block_end;
        assert_eq!(node.records().is_some(), is_frail, "byte {at}");
        assert_eq!(node.directory(file), Ok(Directory { is_frail, ..whole.clone() }));
        node.files.get_mut(&file).unwrap()[at] ^= 4;
    }
    for length in [4 * 4096, 4 * 4096 - 1, 4096, 0] {
        node.files.get_mut(&file).unwrap().truncate(length);
        assert!(!node.directory(file).is_ok_and(|directory| !directory.is_frail), "{length} bytes");
    }
}

#[test]
fn the_saved_batches_of_a_compacted_block_fit_those_of_a_node_that_has_compacted_less() {
    // Each batch was written with three records, and has lost its last one on this node.
    let written = [(1, true), (2, true), (3, true)];
    let bases = [0, 3, 6, 9];
    for damaged in 0..bases.len() {
        let mut node = ModelNode::default();
        let own = bases.map(|base| batch(base, &written[..2]));
        node.store(0..12, own.concat());
        let block = node.manifest.blocks_from(KEY, Offset(0))[0];
        node.files.get_mut(&block.file).unwrap()[own[0].len() * (damaged + 1) - 2] ^= 4;
        node.manifest.set_flaw(KEY, &block, manifest::Flaw::Rotten);

        let as_indexes = |offsets: Range<Offset>| offsets.start.0 as usize..offsets.end.0 as usize;
        let damaged_block = repair::DamagedBlock::read(&mut node, GROUP, KEY, block).unwrap();
        for (offsets, batches) in damaged_block.save(block.first..block.next, std::iter::empty()) {
            node.store(as_indexes(offsets), batches);
        }
        for missing in node.manifest.missing(KEY, block.first..block.next) {
            node.store(as_indexes(missing), bases.map(|base| batch(base, &written)).concat());
        }

        let found = Vec::from_iter(node.records().unwrap().into_iter().map(|(offset, _)| offset));
        let expected = (0..12).filter(|offset| offset % 3 < 2 || offset / 3 == damaged);
        assert_eq!(found, Vec::from_iter(expected), "batch {damaged} is damaged");
    }
}

#[test]
fn a_round_counts_as_undone_where_an_older_file_stands_in_for_a_lost_output_file() {
    let mut old = compacted_file(1, 0..20);
    old.cleaned[0].1.rounds[0].until = Offset(20);
    let first = compacted_file(2, 0..20);
    let second = compacted_file(3, 20..50);
    let until = |manifest: &Manifest| manifest.cleaned(KEY).unwrap().until();
    let mut manifest = manifest_of(&[old.clone(), first, second.clone()]);
    assert_eq!(until(&manifest), Offset(50));
    assert!(manifest.outdated(KEY).eq([(DenseId(1), Offset(20))]));
    assert_eq!((manifest.take_dead(), manifest.outdated(KEY).count()), (vec![DenseId(1)], 0));
    assert_eq!(until(&manifest_of(&[old, second])), Offset(20));
}

proptest! {
    #[test]
    fn the_newest_file_is_live_for_each_offset(
        ranges in vec((0..30usize, 1..12usize), 1..12),
    ) {
        let mut node = ModelNode::default();
        let mut model = BTreeMap::new();
        for (file, (first, count)) in (1..).zip(ranges) {
            let offsets = first..first + count;
            model.extend(offsets.clone().map(|offset| (offset, file)));
            let batches = offsets.clone().flat_map(|at| batch(at, &[(file, true)]));
            node.store(offsets, batches.collect());
        }
        let missing = node.manifest.missing(KEY, Offset(0)..Offset(50));
        let missing = missing.iter().flat_map(|gap| gap.start.0 as usize..gap.end.0 as usize);
        prop_assert!(missing.eq((0..50).filter(|offset| !model.contains_key(offset))));
        let is_live = |file: &DenseId| model.values().any(|live| *live == file.0 as u8);
        prop_assert!(node.files.keys().all(is_live));
        prop_assert_eq!(node.records().unwrap(), Vec::from_iter(model));
    }

    #[test]
    fn a_settle_job_that_reports_early_or_late_leaves_the_manifest_that_a_start_finds(
        ranges in vec((0..20i64, 1..12i64), 2..6),
        job in any::<prop::sample::Index>(),
        reports_at in any::<prop::sample::Index>(),
    ) {
        let files = (1..).zip(ranges).map(|(id, (at, count))| compacted_file(id, at..at + count));
        let mut files: Vec<Directory> = files.collect();
        let job = job.index(files.len());
        let reports_at = reports_at.index(files.len());
        files[job].cleaned.clear();
        let at_start = manifest_of(&files);
        let job = files.remove(job);
        files.insert(reports_at, job.clone());
        let running = manifest_of(&files);
        let blocks = running.blocks_from(KEY, Offset(0));
        prop_assert_eq!(blocks, at_start.blocks_from(KEY, Offset(0)));
        prop_assert_eq!(running.cleaned(KEY), at_start.cleaned(KEY));
        let dirty = blocks.iter().find(|block| block.file == job.file);
        let until = running.cleaned(KEY).unwrap().until();
        prop_assert_eq!(until, dirty.map_or(Offset(50), |block| block.first));
    }

    #[test]
    fn only_the_last_committed_values_and_their_markers_stay(
        steps in vec((0..3i64, 0..12u8, prop::option::weighted(0.3, any::<bool>())), 1..40),
    ) {
        let steps = [steps, (0..3).map(|producer| (producer, 0, Some(true))).collect()].concat();
        let mut node = ModelNode::default();
        let mut open = vec![vec![]; 3];
        let mut latest = BTreeMap::new();
        let mut batches = Vec::new();
        for (at, &(producer_id, key, commit)) in steps.iter().enumerate() {
            batches.extend(transactional(at, producer_id, key, commit));
            let records = &mut open[producer_id as usize];
            match commit {
                None => records.push((at, key)),
                Some(true) => records.drain(..).for_each(|(offset, key)| {
                    let known = latest.entry(key).or_insert((offset, at));
                    *known = (offset, at).max(*known);
                }),
                Some(false) => node.aborted.extend(records.drain(..).next().map(|(first, _)| {
                    Aborted { producer_id, first: Offset(first as i64), marker: Offset(at as i64) }
                })),
            }
        }
        node.store(0..steps.len(), batches);
        let until = Offset(steps.len() as i64);
        while node.compact(until) < until {
            let dropped = node.manifest.cleaned(KEY).unwrap().dropped;
            node.aborted.retain(|aborted| aborted.marker >= dropped);
        }
        node.compact(until);
        let mut expected = BTreeMap::from([(steps.len() - 1, MARKER)]);
        for (key, (offset, marker)) in latest {
            expected.extend([(offset, key), (marker, MARKER)]);
        }
        prop_assert_eq!(node.records().unwrap(), Vec::from_iter(expected));
        let waiting = node.manifest.cleaned(KEY).unwrap().tombstone;
        prop_assert!(waiting.is_none_or(|at| at.0 == until.0 - 1), "no further round is due");
    }

    #[test]
    fn rounds_that_are_too_small_or_cut_short_leave_the_last_value_of_each_key(
        batches in vec(vec((0..20u8, any::<bool>()), 1..15), 1..12),
        more_output_files in 0..6u32,
        crashes in vec(prop::option::of(1..4usize), 0..6),
    ) {
        let mut node = ModelNode { more_output_files, ..ModelNode::default() };
        let mut end = 0;
        for records in &batches {
            node.store(end..end + records.len(), batch(end, records));
            end += records.len();
        }
        let until = Offset(end as i64);
        let mut reached = Offset(0);
        for reports_max in crashes {
            node.reports_max = reports_max;
            reached = node.compact(until);
            let records = node.records().unwrap();
            let mut clean = records.iter().filter(|(at, _)| (*at as i64) < reached.0);
            let mut keys = std::collections::BTreeSet::new();
            prop_assert!(clean.all(|(_, key)| keys.insert(key)), "{records:?} {reached}");
        }
        while reached < until {
            let before = std::mem::replace(&mut reached, node.compact(until));
            prop_assert!(reached > before);
        }
        node.compact(until);
        let all = batches.concat();
        let stays = |at: &usize| {
            let (key, has_value) = all[*at];
            (has_value || *at == end - 1) && all[at + 1..].iter().all(|(later, _)| *later != key)
        };
        let expected: Vec<_> = (0..end).filter(stays).map(|at| (at, all[at].0)).collect();
        prop_assert_eq!(node.records().unwrap(), expected);
        prop_assert!(node.files.len() as u32 <= 1 + more_output_files);
    }
}
