//! Checks that values which compaction has removed really leave the disks. Once the faults have
//! stopped, the unused bytes of all kept journal segments must get erased. No file may then hold a
//! value that its node has compacted out of a topic with `max.compaction.lag.ms`.
//!
//! The search for such values relies on no file format. It tries each byte of each file as the
//! beginning of a record batch.

use crate::checkers::Checker;
use crate::kafka::{Record, wire};
use crate::machine::{Replica, replicas};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::position::Offset;

/// The position of the magic byte in a record batch, which has the version of its format.
const MAGIC_AT: usize = 16;
const MAGIC: u8 = 2;

impl Checker<'_> {
    /// Describes the first data that some node has yet to erase, or returns `None` if all is
    /// erased.
    pub fn unerased(&self) -> Option<String> {
        // Waiting for erasure takes long, so only the runs that keep journal segments as dense
        // files are checked.
        if !self.plan.settling.has_large_runs {
            return None;
        }
        replicas(self.hosts).find_map(|(node, group)| {
            let why = self.with_dead_extents(group).or_else(|| self.search(node, group))?;
            Some(format!("node {node}, group {}: {why}", group.log.id))
        })
    }

    fn with_dead_extents(&self, group: &Replica) -> Option<String> {
        let first = group.log.journal.start().0 / self.plan.segment_bytes;
        let mut files = group.log.settled.manifest.files().iter();
        let (id, _) =
            files.find(|(_, file)| file.unerased.is_some_and(|segment| segment.0 < first))?;
        Some(format!("dense file {id} has its remains"))
    }

    fn search(&self, node: usize, group: &Replica) -> Option<String> {
        let removed = Some(self.removed_values(node, group)).filter(|values| !values.is_empty())?;
        self.hosts[node].disk.contents(group.log.id).find_map(|(name, bytes)| {
            let value = records_in(&bytes)
                .find(|record| record.key.is_some() && removed.contains(record))?;
            Some(format!("{name} has the removed value {value:?}"))
        })
    }

    fn removed_values(&self, node: usize, group: &Replica) -> Vec<Record> {
        let manifest = &group.log.settled.manifest;
        let mut removed = Vec::new();
        for (key, _) in manifest.partitions() {
            let found = self
                .history(key)
                .filter(|(topic, _)| topic.keyed.is_some_and(|keyed| keyed.has_deadline));
            let Some((_, history)) = found else { continue };
            for block in manifest.blocks_from(key, Offset(history.log_start)) {
                removed
                    .extend(self.check_block(node, group.log.id, key, block).unwrap_or_default());
            }
        }
        removed.retain(|record| record.value.is_some());
        removed
    }
}

/// Finds the records of all intact batches in the bytes of a file, at any position.
fn records_in(bytes: &[u8]) -> impl Iterator<Item = Record> {
    // A batch begins with its base offset, whose first four bytes are zero in every simulated run.
    let may_begin = |head: &[u8]| head[MAGIC_AT] == MAGIC && head[..4] == [0; 4];
    let starts = bytes.windows(MAGIC_AT + 1).enumerate().filter(move |(_, head)| may_begin(head));
    let batches = starts.filter_map(|(at, _)| {
        let (range, _) = record_batch::batches(&bytes[at..]).next()?;
        wire::stored(&bytes[at..][range]).ok()
    });
    batches.flatten()
}
