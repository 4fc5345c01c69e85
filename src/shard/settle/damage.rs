//! Notes damaged blocks, and searches the dense files for them. `pull` replaces them.

use std::time::Duration;

use crate::dense::Block;
use crate::dense::jobs::Task;
use crate::dense::jobs::check::{Check, Checked};
use crate::dense::shelf::Flaw;
use crate::journal::page::Page;
use crate::model::ids::{DenseId, PartitionKey};
use crate::model::time::Time;
use crate::shard::boundary::output::LogLevel;
use crate::shard::settle::{Settle, named};

/// The shortest time between the checks of two files.
const FILE_PAUSE: Duration = Duration::from_secs(1);
/// The pause after the last file.
const ROUND_PAUSE: Duration = Duration::from_secs(30);

/// How far the scrub has come.
#[derive(Debug, Default)]
pub struct Scrub {
    /// The file that was checked last.
    file: Option<DenseId>,
    not_before: Time,
}

impl<P: Page> Settle<'_, P> {
    /// A block couldn't be read, or its checksum was wrong.
    pub fn on_rotten(&mut self, key: PartitionKey, block: &Block) {
        let settled = &mut self.group.log.settled;
        if !settled.shelf.set_flaw(key, block, Flaw::Rotten) {
            return;
        }
        settled.may_lack = true;
        settled.metrics.damaged += 1;
        settled.plan_now();
        // One line for a file, however many of its blocks are damaged.
        if settled.shelf.files()[&block.file].flaws.len() == 1 {
            let Block { file, at, first, next, .. } = block;
            let (last, partition) = (next.0 - 1, named(self.catalog, key));
            let line = format!(
                "damaged block in dense file {file} at byte {at}, with offsets {first} to {last} \
                 of {partition}"
            );
            self.log(LogLevel::Error, &line);
        }
    }

    /// Begins to check the next file, if it is time. Returns whether it has.
    pub(super) fn scrub(&mut self) -> bool {
        let rate = self.config.scrub_bytes_per_second.div_ceil(self.group_count as u64);
        let count = self.group.settled.shelf.file_count();
        if rate == 0 || count == 0 || !self.has_come(self.plan.scrub.not_before) {
            return false;
        }
        let (shelf, scrub) = (&self.group.settled.shelf, &mut self.plan.scrub);
        // A round can take days. Each start begins elsewhere, so that all files get their turn.
        let next = match scrub.file {
            None => shelf.files().iter().nth(self.config.seed as usize % count),
            Some(last) => shelf.files().range(DenseId(last.0 + 1)..).next(),
        };
        let Some((&id, file)) = next else {
            (scrub.file, scrub.not_before) = (Some(DenseId(0)), self.now.time + ROUND_PAUSE);
            return false;
        };
        let pause = FILE_PAUSE.max(Duration::from_secs(file.bytes / rate));
        (scrub.file, scrub.not_before) = (Some(id), self.now.time + pause);
        let blocks = shelf.partitions().flat_map(|(key, blocks)| {
            blocks.iter().filter(|block| block.file == id).map(move |block| (key, *block))
        });
        self.run(Task::Check(Check::new(id, file.bytes, blocks.collect())), false);
        true
    }

    pub(super) fn on_checked(&mut self, Checked { file: id, rotten, is_frail }: &Checked) {
        let Some(file) = self.group.log.settled.shelf.file_mut(*id) else { return };
        if rotten.is_empty() {
            // A read may have failed only once.
            file.flaws.retain(|_, flaw| *flaw != Flaw::Rotten);
        }
        if *is_frail && !std::mem::replace(&mut file.is_frail, true) {
            self.group.log.settled.metrics.damaged += 1;
            let line = format!("the directory of dense file {id} is damaged; it is written anew");
            self.log(LogLevel::Warn, &line);
        }
        for (key, block) in rotten {
            self.on_rotten(*key, block);
        }
    }
}
