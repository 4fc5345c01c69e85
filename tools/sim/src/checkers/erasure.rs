//! Checks that removed values leave the disks. When the faults have stopped, all remains are erased
//! in the end, and no file has a value that its node has compacted out of a topic with a deadline.
//!
//! The search trusts no directory and no entry. It tries each byte as the beginning of a batch.

use crate::checkers::Checker;
use crate::kafka::{Record, wire};
use crate::machine::{Replica, replicas};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::release::FeatureLevel;

/// The place of the byte that has the version of a batch's format, and that version.
const MAGIC: (usize, u8) = (16, 2);

impl Checker<'_> {
    /// The first thing that a node has yet to erase.
    pub fn unerased(&self) -> Option<String> {
        // The wait is long, so only the runs that keep segments pay for it.
        if !self.plan.settling.has_large_runs || self.checks.consensus.level() < FeatureLevel(3) {
            return None;
        }
        replicas(self.hosts).find_map(|(node, group)| {
            let why = self.with_remains(group).or_else(|| self.search(node, group))?;
            Some(format!("node {node}, group {}: {why}", group.log.id))
        })
    }

    fn with_remains(&self, group: &Replica) -> Option<String> {
        let first = group.log.journal.start().0 / self.plan.segment_bytes;
        let mut files = group.log.settled.manifest.files().iter();
        let (id, _) = files.find(|(_, file)| file.unerased.is_some_and(|it| it.0 < first))?;
        Some(format!("dense file {id} has its remains"))
    }

    fn search(&self, node: usize, group: &Replica) -> Option<String> {
        let removed = Some(self.removed_values(node, group)).filter(|it| !it.is_empty())?;
        self.hosts[node].disk.contents(group.log.id).find_map(|(name, bytes)| {
            let value = records_in(&bytes).find(|it| it.key.is_some() && removed.contains(it))?;
            Some(format!("{name} has the removed value {value:?}"))
        })
    }

    fn removed_values(&self, node: usize, group: &Replica) -> Vec<Record> {
        let (manifest, mut removed) = (&group.log.settled.manifest, Vec::new());
        for (key, _) in manifest.partitions() {
            let found =
                self.history(key).filter(|(it, _)| it.keyed.is_some_and(|it| it.has_deadline));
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

/// The records of all intact batches, wherever they lie.
fn records_in(bytes: &[u8]) -> impl Iterator<Item = Record> {
    // No offset of a run needs more than four bytes.
    let may_begin = |head: &[u8]| head[MAGIC.0] == MAGIC.1 && head[..4] == [0; 4];
    let starts = bytes.windows(MAGIC.0 + 1).enumerate().filter(move |(_, head)| may_begin(head));
    let batches = starts.filter_map(|(at, _)| {
        let (range, _) = record_batch::batches(&bytes[at..]).next()?;
        wire::stored(&bytes[at..][range]).ok()
    });
    batches.flatten()
}
