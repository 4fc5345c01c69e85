//! A running mirror. Its threads carry the records, and it does all else in rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::groups::{self, Bounds, Sides};
use super::notes::Notes;
use super::partitions::Partitions;
use super::stream::Flow;
use super::survey::{DELETED, Ends, Pair, Part, State, Topic, mirrored};
use super::verdict::Verdict;
use super::{access, settings, writer};
use crate::cluster::Key;
use crate::command_line::UsageError;
use crate::records::now_ms;

/// The pause between two rounds, and after a cluster couldn't be asked.
const ROUND: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(1);
/// The pause between two copies of ACLs and quotas, of the settings of groups, and of offsets that
/// haven't changed.
const RARE: Duration = Duration::from_secs(30);
/// With many groups, that pause is so many times as long as their copy took.
const RARE_SHARE: u32 = 20;
/// The number of topics whose settings are compared in a round.
const TOPICS_PER_ROUND: usize = 200;

/// The operator's choices.
pub struct Options {
    pub is_wanted: Box<dyn Fn(&str) -> bool>,
    pub bytes_per_second: Option<u64>,
    pub skips_lost: bool,
    pub groups: bool,
    pub has_group: Box<dyn Fn(&str) -> bool>,
    pub acls: bool,
    pub quotas: bool,
    /// These choices as each new copy notes them.
    pub noted: String,
}

/// How far a topic had come in the last round.
#[derive(Clone, Debug)]
pub struct Progress {
    pub topic: String,
    /// How many offsets are left to copy.
    pub lag: i64,
    /// The copy has all that the source had at this time. Until then, the mirror's start.
    pub complete_at_ms: i64,
    /// How many of its partitions wait for a broker.
    pub waiting: usize,
    /// How many wait for an operator.
    pub stopped: usize,
}

/// Offsets that wait until the copies have reached these ends.
struct Pending {
    groups: Sides,
    ends: BTreeMap<Key, i64>,
    read_at_ms: i64,
}

impl Pending {
    /// The offsets that may be committed for each partition that goes on. `None` until the
    /// copies have reached all of them.
    fn reached(&self, known: &BTreeMap<&Key, Ends>) -> Option<Bounds> {
        let going = self.ends.iter().filter_map(|(key, goal)| Some((key, *goal, known.get(key)?)));
        let each = going.map(|(key, goal, ends)| {
            // The source may have lost records that weren't copied.
            let goal = goal.min(ends.source_end);
            (ends.end >= goal).then(|| (key.clone(), ends.source_start.min(goal)..goal))
        });
        each.collect()
    }
}

/// A mirror between two of its steps.
pub struct Mirror {
    pair: Pair,
    options: Options,
    notes: Notes,
    partitions: Partitions,
    pending: Option<Pending>,
    not_before: Instant,
    next_round: Instant,
    next_access: Instant,
    next_renewal: Instant,
    /// The place among the topics from which settings are compared next.
    next_topic: usize,
    started_ms: i64,
    /// The topics that should be copied.
    pub progress: Vec<Progress>,
    /// When the offsets of groups that were copied last were read.
    pub groups_at_ms: i64,
    /// Whether all its topics were promoted.
    pub is_done: bool,
}

impl Mirror {
    /// `say` gets a line about each trouble.
    pub fn new(pair: Pair, options: Options, say: fn(&str)) -> Mirror {
        let now = Instant::now();
        Mirror {
            pair,
            partitions: Partitions::new(Flow::new(options.bytes_per_second)),
            options,
            notes: Notes::new(say),
            pending: None,
            not_before: now,
            next_round: now,
            next_access: now,
            next_renewal: now,
            next_topic: 0,
            started_ms: now_ms(),
            progress: Vec::new(),
            groups_at_ms: now_ms(),
            is_done: false,
        }
    }

    /// The size of the batches that it has written.
    pub fn written_bytes(&self) -> u64 {
        self.partitions.flow.written_bytes.load(Ordering::Relaxed)
    }

    /// Does what is due. It must be called several times a second. Returns whether it has worked.
    ///
    /// # Errors
    /// The target takes no mirrors. All other trouble is told, and waited out.
    pub fn step(&mut self) -> Result<bool> {
        let (needs_audit, now) = (self.partitions.collect(&mut self.notes), Instant::now());
        let done = match () {
            () if now < self.not_before => return Ok(false),
            () if now >= self.next_round => self.round(),
            () if needs_audit => self.look().map(drop),
            () => return Ok(false),
        };
        match done {
            Err(error) if error.is::<UsageError>() => return Err(error),
            Err(error) => {
                self.notes.tell(format!("{error:#}; trying again"));
                self.not_before = Instant::now() + RETRY;
            }
            Ok(()) => {}
        }
        Ok(true)
    }

    /// Gives the partitions of today's topics their streams.
    fn look(&mut self) -> Result<Vec<Topic>> {
        let topics = self.pair.survey(&self.options.is_wanted)?;
        let parts = mirrored(&topics);
        if self.partitions.follow(&parts) {
            self.pending = None;
        }
        self.partitions.start(&mut self.pair, &parts, self.options.skips_lost, &mut self.notes);
        Ok(topics)
    }

    fn round(&mut self) -> Result<()> {
        let (began_ms, wants_groups) = (now_ms(), self.options.groups && self.pending.is_none());
        let groups = wants_groups.then(|| Sides::read(&mut self.pair, &self.options.has_group));
        let topics = self.look()?;
        let groups = self.notes.bear(groups.transpose()).flatten();
        if self.follow_settings(&topics)? {
            // The new partitions must be among those that the offsets wait for.
            return Ok(());
        }
        let parts = mirrored(&topics);
        let ends = self.measure(&parts, began_ms);
        self.copy_groups(&parts, &ends, groups, began_ms);
        // After the last promotion, the rights are the target's own matter.
        if !parts.is_empty() && Instant::now() >= self.next_access {
            self.next_access = Instant::now() + RARE;
            if self.options.acls {
                self.notes
                    .tell_all(access::copy_acls(&mut self.pair, &topics, false).map(|it| it.1));
            }
            if self.options.quotas {
                self.notes.tell_all(access::copy_quotas(&mut self.pair, false).map(|it| it.1));
            }
        }
        self.report(&topics);
        self.notes.forget_old();
        self.next_round = Instant::now() + ROUND;
        Ok(())
    }

    /// Returns whether the target has got partitions.
    fn follow_settings(&mut self, topics: &[Topic]) -> Result<bool> {
        let turn = self.next_topic..self.next_topic + TOPICS_PER_ROUND;
        self.next_topic = if turn.end < topics.len() { turn.end } else { 0 };
        let due = topics.iter().enumerate().filter(|(at, it)| match it.state {
            State::New => it.partitions > 0,
            State::Mirrored => turn.contains(at) || it.parts.len() < it.partitions,
            _ => false,
        });
        let due = Vec::from_iter(due.map(|(_, topic)| topic));
        let followed = settings::follow(&mut self.pair, &due, &self.options.noted, false)?;
        let failed = followed.failed.iter().map(|(name, why)| format!("topic {name}: {why}"));
        failed.chain(followed.notes).for_each(|line| self.notes.tell(line));
        Ok(followed.has_grown)
    }

    /// Moves the log starts. Returns the ends of the partitions that are being copied.
    fn measure(&mut self, parts: &[&Part], began_ms: i64) -> Vec<Option<Ends>> {
        let slots = &mut self.partitions.slots;
        let written = Vec::from_iter(parts.iter().map(|it| slots[&it.key].written()));
        let told = parts.iter().zip(self.pair.ends(parts)).zip(written);
        let ends = Vec::from_iter(told.map(|((part, ends), written)| {
            slots.get_mut(&part.key)?.measure(ends.ok()?, written, began_ms)
        }));
        let known = parts.iter().zip(&ends).filter_map(|(part, ends)| Some((*part, (*ends)?)));
        self.notes.bear(writer::trim(&mut self.pair.target, known));
        ends
    }

    fn copy_groups(
        &mut self,
        parts: &[&Part],
        ends: &[Option<Ends>],
        read: Option<Sides>,
        read_at_ms: i64,
    ) {
        // A stopped partition would hold back the offsets of all others for good.
        let slots = &self.partitions.slots;
        let going = parts.iter().zip(ends).filter(|(part, _)| !slots[&part.key].is_stopped());
        let known = going.map(|(part, ends)| Some((&part.key, (*ends)?)));
        let Some(known): Option<BTreeMap<_, _>> = known.collect() else { return };
        if let Some(groups) = read {
            groups::hidden(&groups.source).into_iter().for_each(|line| self.notes.tell(line));
            let ends = known.iter().map(|(key, ends)| ((*key).clone(), ends.source_end)).collect();
            self.pending = Some(Pending { groups, ends, read_at_ms });
        }
        let Some(ends) = self.pending.as_ref().and_then(|it| it.reached(&known)) else { return };
        let Some(Pending { groups, read_at_ms, .. }) = self.pending.take() else { return };
        let began = Instant::now();
        let renews = began >= self.next_renewal && groups.source.values().any(|it| it.reads(&ends));
        if renews {
            self.notes.tell_all(groups::copy_settings(&mut self.pair, &groups, &ends));
        }
        let is_disputed = |id: &str| {
            groups.compare(id, &ends).iter().any(|it| it.verdict >= Verdict::Unexplained)
        };
        let failures = groups.copy(&mut self.pair.target, &ends, renews).map(|all| {
            for (id, _) in all.iter().filter(|(id, it)| matches!(it, Ok(false)) && is_disputed(id))
            {
                self.notes
                    .tell(format!("group {id} isn't copied: 'hutong mirror status' says why"));
            }
            Vec::from_iter(all.into_iter().filter_map(|(_, it)| Some(format!("{:#}", it.err()?))))
        });
        if renews {
            self.next_renewal = began + RARE.max(RARE_SHARE * began.elapsed());
        }
        if failures.as_ref().is_ok_and(Vec::is_empty) {
            self.groups_at_ms = read_at_ms;
        }
        self.notes.tell_all(failures);
    }

    fn report(&mut self, topics: &[Topic]) {
        let before = std::mem::take(&mut self.progress);
        if topics.iter().all(|it| it.state.is_left()) {
            let open = BTreeSet::from_iter(topics.iter().map(|it| it.name.as_str()));
            self.is_done = before.iter().any(|it| open.contains(it.topic.as_str()));
            if self.is_done {
                return;
            }
            self.notes.tell("the source has no topic to copy; waiting for one".into());
        }
        let slots = &self.partitions.slots;
        for topic in topics {
            let name = topic.name.as_str();
            match topic.state {
                State::Deleted => {
                    self.notes.tell(format!("topic {name} isn't copied: {DELETED}"));
                    continue;
                }
                State::Open | State::Promoted => {
                    self.notes.tell(format!("topic {name} is open to producers, and isn't copied"));
                    continue;
                }
                State::Stopped(why) => self.notes.tell(format!("topic {name} has stopped: {why}")),
                State::New | State::Mirrored => {}
            }
            let own = Vec::from_iter(topic.parts.iter().filter_map(|it| slots.get(&it.key)));
            let complete_at_ms = own.iter().map(|it| it.reached.at_ms).min().unwrap_or(0);
            self.progress.push(Progress {
                topic: name.to_owned(),
                lag: own.iter().fold(0, |sum, it| it.lag.saturating_add(sum)),
                complete_at_ms: complete_at_ms.max(self.started_ms),
                waiting: own.iter().filter(|it| !it.flows() && !it.is_stopped()).count(),
                stopped: topic.partitions - own.iter().filter(|it| !it.is_stopped()).count(),
            });
        }
    }

    /// How many partitions wait for an operator.
    pub fn stopped(&self) -> usize {
        // An audit may have stopped some since the last round.
        let audited = self.partitions.slots.values().filter(|it| it.is_stopped()).count();
        audited.max(self.progress.iter().map(|it| it.stopped).sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_offset_goes_past_a_source_that_has_lost_its_last_records() {
        let [kept, stopped] = [0, 1].map(|number| (crate::cluster::topic("t"), number));
        let ends = BTreeMap::from([(kept.clone(), 20), (stopped, 20)]);
        let pending = Pending { groups: Sides::default(), ends, read_at_ms: 0 };
        for (end, source_end, highest) in [(10, 12, None), (14, 30, None), (15, 15, Some(15))] {
            let ends = Ends { source_start: 0, start: 0, end, source_end };
            let expected = highest.map(|offset| [(kept.clone(), 0..offset)].into());
            assert_eq!(pending.reached(&[(&kept, ends)].into()), expected);
        }
    }
}
