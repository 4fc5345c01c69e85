//! Notes damaged blocks, and searches the dense files for them. `pull` replaces them.

use std::time::Duration;

use crate::dense::Block;
use crate::dense::jobs::Task;
use crate::dense::jobs::check::{Check, Checked};
use crate::dense::manifest::Flaw;
use crate::shard::boundary::output::LogLevel;
use crate::shard::settle::{Settle, named};
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::time::Time;

/// The shortest time between the checks of two files.
const FILE_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a round doubles from the shortest to the longest. So a node that runs only
/// briefly checks its new files, too.
const ROUND_PAUSE_MIN: Duration = Duration::from_secs(30);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How often damaged blocks are read again. A read may have failed only once.
const SECOND_LOOK_PAUSE: Duration = Duration::from_secs(30);

/// How far the scrub has come.
#[derive(Debug, Default)]
pub struct Scrub {
    /// The files that this round hasn't checked yet.
    files: Vec<DenseId>,
    round_pause: Duration,
    not_before: Time,
    /// How many second looks there were, and when the next one is due.
    looks: usize,
    next_look: Time,
}

impl Settle<'_> {
    /// A block couldn't be read, or its checksum was wrong.
    pub(crate) fn on_rotten(&mut self, key: PartitionKey, block: &Block) {
        let settled = &mut self.group.log.settled;
        if !settled.manifest.set_flaw(key, block, Flaw::Rotten) {
            return;
        }
        settled.may_lack = true;
        settled.metrics.damaged += 1;
        settled.plan_now();
        // One line for a file, however many of its blocks are damaged.
        if settled.manifest.files()[&block.file].flaws.len() == 1 {
            let (Block { file, first, next, .. }, at) = (block, block.first_byte());
            let (last, partition) = (next.0 - 1, named(self.catalog, key));
            let line = format!(
                "damaged block in dense file {file} at byte {at}, with offsets {first} to {last} \
                 of {partition}"
            );
            self.log(LogLevel::Error, &line);
        }
    }

    /// Some bytes of a file can't be read. It is written anew, which finds its damaged blocks, and
    /// also gets rid of a bad sector between them. Returns whether that is news.
    pub(crate) fn on_unreadable(&mut self, file: DenseId) -> bool {
        let settled = &mut self.group.log.settled;
        let file = settled.manifest.file_mut(file);
        let is_news = file.is_some_and(|file| !std::mem::replace(&mut file.is_frail, true));
        settled.metrics.damaged += u64::from(is_news);
        settled.plan_now();
        is_news
    }

    /// Begins to check the next file, if it is time. Returns whether it has.
    pub(super) fn scrub(&mut self) -> bool {
        if self.look_again() {
            return true;
        }
        let rate = self.config.scrub_bytes_per_second.div_ceil(self.group_count as u64);
        let count = self.group.log.settled.manifest.file_count();
        if rate == 0 || count == 0 || !self.has_come(self.plan.scrub.not_before) {
            return false;
        }
        let (files, scrub) = (self.group.log.settled.manifest.files(), &mut self.plan.scrub);
        scrub.files.retain(|id| files.contains_key(id));
        if scrub.files.is_empty() {
            scrub.files.extend(files.keys());
            // A round can take days. Each start begins elsewhere, so that all files get their turn.
            scrub.files.rotate_left(self.config.seed as usize % count);
        }
        let Some(id) = scrub.files.pop() else { return false };
        let mut pause = FILE_PAUSE.max(Duration::from_secs(files[&id].bytes / rate));
        if scrub.files.is_empty() {
            scrub.round_pause = (2 * scrub.round_pause).clamp(ROUND_PAUSE_MIN, ROUND_PAUSE_MAX);
            pause += scrub.round_pause;
        }
        scrub.not_before = self.now.time + pause;
        self.check(id, false);
        true
    }

    fn look_again(&mut self) -> bool {
        let (files, scrub) = (self.group.log.settled.manifest.files(), &mut self.plan.scrub);
        let flawed: Vec<_> = files.iter().filter(|(_, file)| !file.flaws.is_empty()).collect();
        if flawed.is_empty() || self.now.time < scrub.next_look {
            return false;
        }
        (scrub.looks, scrub.next_look) = (scrub.looks + 1, self.now.time + SECOND_LOOK_PAUSE);
        let id = *flawed[scrub.looks % flawed.len()].0;
        self.check(id, true);
        true
    }

    fn check(&mut self, id: DenseId, only_flawed: bool) {
        let manifest = &self.group.log.settled.manifest;
        let is_wanted =
            |it: &&Block| it.file == id && (!only_flawed || manifest.flaw(it).is_some());
        let blocks = manifest.partitions().flat_map(|(key, blocks)| {
            blocks.iter().filter(is_wanted).map(move |block| (key, *block))
        });
        let check = Check::new(id, manifest.files()[&id].bytes, blocks.collect());
        self.run(Task::Check(check), false);
    }

    pub(super) fn on_checked(&mut self, checked: &Checked) {
        let Checked { file: id, rotten, is_frail, has_bad_sector } = checked;
        let Some(file) = self.group.log.settled.manifest.file_mut(*id) else { return };
        if rotten.is_empty() {
            file.flaws.retain(|_, flaw| *flaw != Flaw::Rotten);
        }
        if *is_frail && self.on_unreadable(*id) {
            let line = format!("the directory of dense file {id} is damaged; it is written anew");
            self.log(LogLevel::Warn, &line);
        }
        if *has_bad_sector && rotten.is_empty() && self.on_unreadable(*id) {
            let line =
                format!("dense file {id} has a bad sector between its records; it is written anew");
            self.log(LogLevel::Warn, &line);
        }
        for (key, block) in rotten {
            self.on_rotten(*key, block);
        }
    }
}
