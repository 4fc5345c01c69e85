//! Reads all dense files in turn, so that damage is found while another member still has a copy.
//!
//! Consumers, copies and uploads take new records from the journal cache, so the scrub may be the
//! only reader of a new file. A round over all files can take days. So files that were made since
//! the round began are checked alternately with the others, and don't wait for the pause between
//! two rounds.

use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use crate::dense::Block;
use crate::dense::jobs::Task;
use crate::dense::jobs::check::{Check, FoundDamage};
use crate::dense::manifest::Flaw;
use crate::shard::boundary::output::LogLevel;
use crate::shard::repair::scrub::SCRUB_RETRY_PAUSE;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::Proposal;
use crate::shard::storage::settle::repair::damage::{on_rotten, on_unreadable};
use hutong_protocol::model::ids::DenseId;
use hutong_protocol::model::time::Time;

/// The shortest time between the checks of two files.
const FILE_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a round over all files doubles from the shortest to the longest.
const ROUND_PAUSE_MIN: Duration = Duration::from_secs(30);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How often damaged blocks are read again. A read may have failed only once.
const RECHECK_PAUSE: Duration = Duration::from_secs(30);

/// The progress of the scrub in one group.
#[derive(Debug, Default)]
pub(in crate::shard::storage::settle) struct Scrub {
    /// The files that this round hasn't checked yet.
    unchecked: Vec<DenseId>,
    /// Each file up to this one is part of the current round, or was checked since it began.
    newest_known: DenseId,
    /// Whether the last file that was checked was a new one.
    was_new: bool,
    round_pause: Duration,
    next_round: Time,
    not_before: Time,
    /// How often damaged blocks were read again. This count chooses the next damaged file,
    /// round-robin.
    rechecks: usize,
    next_recheck: Time,
}

impl Scrub {
    /// Proposes to check the next file, if it is time.
    pub fn propose(&mut self, context: &mut Context<'_>) -> Option<Proposal> {
        if let Some(recheck) = self.recheck(context) {
            return Some(recheck);
        }
        let rate = context.config.scrub_bytes_per_second.div_ceil(context.group_count as u64);
        let count = context.group.log.settled.manifest.file_count();
        if rate == 0 || count == 0 || !context.has_come(self.not_before) {
            return None;
        }
        if context.group.holds_up_scrub(context.now.time) {
            context.group.log.settled.plan_by(context.now.time + SCRUB_RETRY_PAUSE);
            return None;
        }
        let files = context.group.log.settled.manifest.files();
        self.unchecked.retain(|id| files.contains_key(id));
        if self.unchecked.is_empty() && context.now.time >= self.next_round {
            self.unchecked.extend(files.keys());
            self.newest_known = *self.unchecked.last()?;
            // Begins at a random file, so that frequent restarts don't leave the last files
            // unchecked.
            self.unchecked.rotate_left(context.config.seed as usize % count);
        }
        let new = files.range((Excluded(self.newest_known), Unbounded)).next().map(|(id, _)| *id);
        let new = new.filter(|_| !self.was_new || self.unchecked.is_empty());
        let Some(id) = new.or_else(|| self.unchecked.pop()) else {
            context.group.log.settled.plan_by(self.next_round);
            return None;
        };
        self.was_new = new.is_some();
        self.newest_known = self.newest_known.max(id);
        self.not_before =
            context.now.time + FILE_PAUSE.max(Duration::from_secs(files[&id].bytes / rate));
        if !self.was_new && self.unchecked.is_empty() {
            self.round_pause = (2 * self.round_pause).clamp(ROUND_PAUSE_MIN, ROUND_PAUSE_MAX);
            self.next_round = self.not_before + self.round_pause;
        }
        Some(check(context, id, |_| true))
    }

    /// Proposes to read the damaged blocks of one file again, if it is time.
    fn recheck(&mut self, context: &Context<'_>) -> Option<Proposal> {
        let manifest = &context.group.log.settled.manifest;
        let flawed = manifest.files().iter().filter(|(_, file)| !file.flaws.is_empty());
        let flawed = Vec::from_iter(flawed.map(|(id, _)| *id));
        if flawed.is_empty() || context.now.time < self.next_recheck {
            return None;
        }
        self.rechecks += 1;
        self.next_recheck = context.now.time + RECHECK_PAUSE;
        let id = flawed[self.rechecks % flawed.len()];
        Some(check(context, id, |block| manifest.flaw(block).is_some()))
    }

    /// Records the damage that a job's check of a file has found, or clears it if the blocks were
    /// read intact.
    pub fn on_checked(&self, context: &mut Context<'_>, checked: &FoundDamage) {
        let FoundDamage { file: id, rotten, is_frail, has_bad_sector } = checked;
        let Some(file) = context.group.log.settled.manifest.file_mut(*id) else { return };
        if rotten.is_empty() {
            file.flaws.retain(|_, flaw| *flaw != Flaw::Rotten);
        }
        if *is_frail && on_unreadable(context, *id) {
            let line = format!("the directory of dense file {id} is damaged; it is written anew");
            context.log(LogLevel::Warn, &line);
        }
        if *has_bad_sector && rotten.is_empty() && on_unreadable(context, *id) {
            let line =
                format!("dense file {id} has a bad sector between its records; it is written anew");
            context.log(LogLevel::Warn, &line);
        }
        for (key, block) in rotten {
            on_rotten(context, *key, block);
        }
    }
}

/// Proposes to read the wanted blocks of a file.
fn check(context: &Context<'_>, id: DenseId, is_wanted: impl Fn(&Block) -> bool) -> Proposal {
    let manifest = &context.group.log.settled.manifest;
    let mut wanted = Vec::new();
    for (key, blocks) in manifest.partitions() {
        let blocks = blocks.iter().filter(|block| block.file == id && is_wanted(block));
        wanted.extend(blocks.map(|block| (key, *block)));
    }
    Proposal::start(Task::Check(Check::new(id, manifest.files()[&id].bytes, wanted)), false)
}
