//! Reads and checks the blocks of dense files: all for `verify`, those of one file for `inspect`.

use serde_json::{Value, json};

use super::inspect::{full_name, topic_partition};
use super::settled::{Settled, missing_to_text};
use super::walk::BadPlace;
use crate::output::{human_bytes, human_count};
use hutong_core::dense::Block;
use hutong_core::dense::gather::read_blocks;
use hutong_core::dense::manifest::Flaw;
use hutong_core::journal::source::SegmentSource;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::{DenseId, PartitionKey};

/// A number of batches, and of the records in them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct BatchCount {
    batches: u64,
    records: u64,
}

impl BatchCount {
    fn add(&mut self, batches: &[u8]) {
        for (_, batch) in record_batch::batches(batches) {
            self.batches += 1;
            self.records += u64::try_from(batch.record_count).unwrap_or(0);
        }
    }
}

/// The result of reading dense files.
#[derive(Debug, Default)]
pub struct Blocks {
    files: u64,
    bytes: u64,
    blocks: u64,
    damaged: u64,
    /// The live batches and records. Those that are deleted, or that a newer file has replaced, are
    /// left out.
    needed: BatchCount,
    missing: Vec<Value>,
    /// The first problem that was found in the dense files.
    pub bad: Option<BadPlace>,
    /// Each block, if only one file was read.
    pub shown: Option<Vec<Value>>,
}

impl Blocks {
    /// Reads all files of a group, or `only` one. Damaged blocks are marked in the manifest.
    pub fn read(
        settled: &mut Settled<'_>,
        only: Option<DenseId>,
        source: &mut dyn SegmentSource,
    ) -> Blocks {
        let files = &settled.state.files;
        let mut all = Blocks { shown: only.map(|_| Vec::new()), ..Blocks::default() };
        let is_wanted = |file| only.is_none_or(|only| only == file);
        for (_, bytes) in files.dense.iter().filter(|(file, _)| is_wanted(*file)) {
            all.files += 1;
            all.bytes += bytes;
        }
        let written = std::mem::take(&mut settled.written);
        for blocks in written.chunk_by(|(_, block), (_, next)| block.file == next.file) {
            let (_, Block { file, .. }) = blocks[0];
            let blocks = if is_wanted(file) { blocks } else { &[] };
            let mut read = |at, into: &mut [u8]| source.read_dense(files.group, file, at, into);
            read_blocks(blocks, &mut read, |key, block, found| {
                let checked = found.and_then(|extent| check(&block, &extent).map(|()| extent));
                if checked.is_err() {
                    settled.manifest.set_flaw(key, &block, Flaw::Rotten);
                }
                all.add(settled, key, block, checked);
            });
        }
        settled.written = written;
        all.missing = settled.missing_to_json();
        all.bad = all.bad.or_else(|| settled.problem());
        all
    }

    fn add(
        &mut self,
        settled: &Settled<'_>,
        key: PartitionKey,
        block: Block,
        extent: Result<Vec<u8>, String>,
    ) {
        self.blocks += 1;
        let needed: Vec<&Block> = settled.manifest.parts_of(key, &block).collect();
        let first = block.first.0;
        let last = block.next.0 - 1;
        let mut held = None::<BatchCount>;
        match extent {
            Ok(extent) => {
                held.get_or_insert_default().add(&extent[block.batches(&extent)]);
                for part in &needed {
                    self.needed.add(&extent[part.batches(&extent)]);
                }
            }
            Err(why) => {
                self.damaged += 1;
                let name = full_name(settled.catalog, key);
                let at = block.first_byte();
                let harm = if needed.is_empty() { "; it is no longer needed" } else { "" };
                let what = format!(
                    "the block at byte {at}, with offsets {first} to {last} of {name}: {why}{harm}"
                );
                let group = settled.state.files.group;
                self.bad.get_or_insert(BadPlace::in_dense(group, block.file, &what));
            }
        }
        if let Some(shown) = &mut self.shown {
            let (topic, partition) = topic_partition(settled.catalog, key);
            shown.push(json!({
                "at": block.first_byte(), "bytes": block.bytes,
                "topic": topic, "partition": partition,
                "key": key.0, "first_offset": first, "last_offset": last,
                "max_timestamp": (block.bytes > 0).then_some(block.max_timestamp),
                "batches": held.map(|count| count.batches),
                "records": held.map(|count| count.records),
                "needed": !needed.is_empty(), "crc_ok": held.is_some(),
            }));
        }
    }

    /// The result as lines for people. There are none for a group without settled records.
    pub fn to_text(&self) -> String {
        let counted = (self.files > 0).then(|| {
            format!(
                "  settled: dense files {}, {}, blocks {}, record batches {}, records {}\n",
                human_count(self.files),
                human_bytes(self.bytes),
                human_count(self.blocks),
                human_count(self.needed.batches),
                human_count(self.needed.records),
            )
        });
        counted.unwrap_or_default() + &missing_to_text(&self.missing)
    }

    /// The result of reading the dense files as JSON.
    pub fn to_json(&self) -> Value {
        json!({
            "files": self.files,
            "bytes": self.bytes,
            "blocks": self.blocks,
            "damaged_blocks": self.damaged,
            "batches": self.needed.batches,
            "records": self.needed.records,
            "missing": self.missing,
        })
    }
}

/// Checks that the batches of an intact block are whole, in order and within its offsets.
fn check(block: &Block, extent: &[u8]) -> Result<(), String> {
    let batches = &extent[block.batches(extent)];
    if batches.len() != block.bytes as usize {
        return Err("its record batches are not those that the directory names".to_owned());
    }
    // The first batch may begin before the block: a log start can lie within a batch.
    let mut last = i64::MIN;
    for (range, batch) in record_batch::batches(batches) {
        let offset = batch.base_offset;
        if !record_batch::crc_matches(&batches[range]) {
            return Err(format!("the crc of the record batch at offset {offset} is wrong"));
        }
        if offset <= last {
            return Err(format!("a record batch with offset {offset} follows offset {last}"));
        }
        if batch.max_timestamp >= 0 && batch.max_timestamp > block.max_timestamp {
            return Err(format!("the batch at offset {offset} is newer than the directory says"));
        }
        last = batch.last_offset();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::kafka::record_batch::{
        BatchProducer, build_batch, set_base_offset_and_epoch,
    };
    use hutong_protocol::model::position::Offset;

    fn batch(offset: i64, timestamp: i64) -> Vec<u8> {
        let mut batch = build_batch(&[(None, &b"value"[..]); 2], timestamp, BatchProducer::NONE);
        set_base_offset_and_epoch(&mut batch, offset, 0);
        batch
    }

    /// Checks a block for offsets 10 to 19 whose own checksum is right.
    fn checked(batches: &[Vec<u8>]) -> Result<(), String> {
        let extent = batches.concat();
        let bytes = extent.len() as u32;
        let block = Block {
            first: Offset(10),
            next: Offset(20),
            max_timestamp: 5,
            at: 0,
            bytes,
            file: DenseId(1),
        };
        check(&block, &extent)
    }

    #[test]
    fn a_block_that_was_written_wrongly_is_bad_though_its_checksum_is_right() {
        assert_eq!(checked(&[batch(9, 5), batch(18, 4)]), Ok(()));
        assert_eq!(checked(&[]), Ok(()));
        let mut changed = batch(10, 5);
        changed[70] ^= 1;
        for (batches, why) in [
            (vec![changed], "the crc of the record batch at offset 10"),
            (vec![batch(12, 5), batch(13, 5)], "offset 13 follows offset 13"),
            (vec![batch(8, 5)], "not those that the directory names"),
            (vec![batch(19, 5)], "not those that the directory names"),
            (vec![batch(10, 5), vec![0; 9]], "not those that the directory names"),
            (vec![batch(10, 6)], "newer than the directory says"),
        ] {
            let found = checked(&batches).unwrap_err();
            assert!(found.contains(why), "{found}");
        }
    }
}
