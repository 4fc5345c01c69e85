//! A running mirror. Its reader and writer threads copy the records. Its main loop does everything
//! else in periodic *rounds*: it creates topics, measures the lag, and copies groups, ACLs and
//! quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::grants::Reach;
use super::groups::{self, Bounds, Sides, Wins};
use super::guard::{self, WouldOpen};
use super::notes::Notes;
use super::partitions::MirroredPartitions;
use super::relation::Relation;
use super::stream::Flow;
use super::survey::{
    DELETED, Ends, Pair, PartitionPair, State, Topic, TopicTraits, count_promoted, mirrored,
};
use super::{access, quotas, settings, writer};
use crate::cluster::Key;
use crate::command_line::UsageError;
use crate::connection::ClientError;
use crate::records::now_ms;
use hutong_protocol::model::letters;

/// The pause between two rounds of the mirror's main loop.
const ROUND: Duration = Duration::from_secs(5);
/// The pause after a request to one of the clusters has failed.
const RETRY: Duration = Duration::from_secs(1);
/// The pause between two copies of ACLs and quotas, of the settings of groups, and of offsets that
/// haven't changed.
const RARE: Duration = Duration::from_secs(30);
/// With many groups, the pause between two full copies of their settings and offsets grows to this
/// multiple of the time that the last copy took.
const RARE_SHARE: u32 = 20;
/// The number of topics whose settings are compared in a round.
const TOPICS_PER_ROUND: usize = 200;

/// The options of `hutong mirror run`.
pub struct Options {
    pub is_wanted: Box<dyn Fn(TopicTraits<'_>) -> bool>,
    /// Whether every topic whose name begins with this prefix is wanted.
    pub is_prefix_wanted: Box<dyn Fn(&str) -> bool>,
    pub bytes_per_second: Option<u64>,
    pub skips_lost: bool,
    pub groups: bool,
    pub has_group: Box<dyn Fn(&str) -> bool>,
    pub acls: bool,
    pub quotas: bool,
    /// The options of `hutong mirror run`, encoded as they are stored in each topic that the mirror
    /// creates.
    pub noted: String,
}

/// The progress of one mirrored topic, as of the mirror's last round.
#[derive(Clone, Debug)]
pub struct TopicProgress {
    pub topic: String,
    /// How many offsets are left to copy.
    pub lag: i64,
    /// The target has all records that the source had at this time, in milliseconds since 1970. It
    /// is never earlier than the mirror's start.
    pub complete_at_ms: i64,
    /// How many partitions of the topic are waiting for a retry after a temporary failure.
    pub waiting: usize,
    /// How many partitions of the topic have stopped, and need an operator.
    pub stopped: usize,
}

/// Group offsets that were read at the source. They are only committed at the target once the
/// records up to `ends` are copied.
struct Pending {
    groups: Sides,
    ends: BTreeMap<Key, i64>,
    read_at_ms: i64,
}

impl Pending {
    /// Returns the range of offsets that consumer groups may get at the target, for each partition
    /// that is still being mirrored. Returns `None` until all those partitions are copied up to
    /// `ends`, the source's end offsets from just after the groups were read.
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

/// The state of a running mirror, which the caller drives by calling [`Mirror::step`].
pub struct Mirror {
    pair: Pair,
    options: Options,
    notes: Notes,
    partitions: MirroredPartitions,
    pending: Option<Pending>,
    not_before: Instant,
    next_round: Instant,
    next_access: Instant,
    next_renewal: Instant,
    /// The index of the first topic whose settings the next round compares.
    next_topic: usize,
    started_ms: i64,
    /// The topics whose promotion the mirror waits for, as of the last round.
    unpromoted: BTreeSet<String>,
    /// The topics that had no copy when the ACLs were last copied.
    new_at_last_acls: BTreeSet<String>,
    /// When the ACLs are copied again for those topics, if they still have no copy.
    next_acls_for_new: Instant,
    /// The progress of each topic that should be copied.
    pub progress: Vec<TopicProgress>,
    /// When the group offsets that were last copied had been read at the source, in milliseconds
    /// since 1970.
    pub groups_at_ms: i64,
    /// Whether all mirrored topics were promoted, so that the mirror can end.
    pub is_done: bool,
}

impl Mirror {
    /// Creates a mirror that hasn't started yet. `say` is called with each warning for the
    /// operator.
    pub fn new(pair: Pair, options: Options, say: fn(&str)) -> Mirror {
        let now = Instant::now();
        Mirror {
            pair,
            partitions: MirroredPartitions::new(Flow::new(options.bytes_per_second)),
            options,
            notes: Notes::new(say),
            pending: None,
            not_before: now,
            next_round: now,
            next_access: now,
            next_renewal: now,
            next_topic: 0,
            started_ms: now_ms(),
            unpromoted: BTreeSet::new(),
            new_at_last_acls: BTreeSet::new(),
            next_acls_for_new: now,
            progress: Vec::new(),
            groups_at_ms: now_ms(),
            is_done: false,
        }
    }

    /// The connections to both clusters, for work between two steps.
    pub fn pair(&mut self) -> &mut Pair {
        &mut self.pair
    }

    /// Makes the next round due now.
    pub fn hurry(&mut self) {
        self.next_round = Instant::now();
    }

    /// How many bytes of batches the mirror has written to the target.
    pub fn written_bytes(&self) -> u64 {
        self.partitions.flow.written_bytes.load(Ordering::Relaxed)
    }

    /// Runs the round or the prefix checks that are due, and returns whether any were. It must be
    /// called several times a second.
    ///
    /// # Errors
    /// Fails only if the target doesn't accept mirrored topics. Any other failure is printed as a
    /// warning, and retried later.
    pub fn step(&mut self) -> Result<bool> {
        let needs_prefix_check = self.partitions.collect(&mut self.notes);
        let now = Instant::now();
        if now < self.not_before {
            return Ok(false);
        }
        let done = if now >= self.next_round {
            self.round()
        } else if needs_prefix_check {
            self.check_prefixes()
        } else {
            return Ok(false);
        };
        match done {
            Err(error) if error.is::<UsageError>() => return Err(error),
            // An operator may shut the source down as soon as the last topic is promoted.
            Err(_) if self.are_all_promoted() => self.finish(),
            Err(error) => {
                self.notes.tell(format!("{error:#}; trying again"));
                self.not_before = Instant::now() + RETRY;
            }
            Ok(()) => {}
        }
        Ok(true)
    }

    /// Whether the target says that all topics which the mirror knows of are promoted.
    fn are_all_promoted(&mut self) -> bool {
        !self.unpromoted.is_empty()
            && count_promoted(&mut self.pair.target, &self.unpromoted)
                .is_ok_and(|count| count == self.unpromoted.len())
    }

    /// Ends the mirror. The partitions of a promoted topic no longer count as stopped.
    fn finish(&mut self) {
        self.partitions.follow(&[]);
        self.progress.clear();
        self.is_done = true;
    }

    /// Notes the topics that wait for their promotion. Returns whether the last of them were
    /// promoted since the previous round.
    fn follow_promotions(&mut self, topics: &[Topic]) -> Result<bool> {
        let unpromoted = topics.iter().filter(|topic| !topic.state.is_left());
        let unpromoted = BTreeSet::from_iter(unpromoted.map(|topic| topic.name.to_string()));
        // The target is asked, because `topics` lacks a promoted topic that the source has deleted.
        let is_over = unpromoted.is_empty()
            && !self.unpromoted.is_empty()
            && count_promoted(&mut self.pair.target, &self.unpromoted)? > 0;
        self.unpromoted = unpromoted;
        Ok(is_over)
    }

    /// Fails, and stops all copying, while the target would open topics that the source has closed.
    fn guard(&mut self, topics: &[Topic]) -> Result<()> {
        if !self.options.acls {
            return Ok(());
        }
        let checked = guard::check(&mut self.pair, topics);
        if checked.as_ref().is_err_and(|why| why.is::<WouldOpen>()) {
            self.partitions.pause("the target's ACLs are off");
        }
        self.partitions.flow.needs_open_source.store(!checked?, Ordering::Relaxed);
        Ok(())
    }

    /// Starts copying the partitions of these topics that aren't being copied.
    fn start_streams(&mut self, topics: &[Topic]) {
        let parts = mirrored(topics);
        if self.partitions.follow(&parts) {
            self.pending = None;
        }
        self.partitions.start(&mut self.pair, &parts, self.options.skips_lost, &mut self.notes);
    }

    /// Gives new streams to the partitions that have failed since the last round.
    fn check_prefixes(&mut self) -> Result<()> {
        let topics = self.pair.survey(&self.options.is_wanted)?;
        self.guard(&topics)?;
        self.start_streams(&topics);
        Ok(())
    }

    fn round(&mut self) -> Result<()> {
        let began_ms = now_ms();
        let wants_groups = self.options.groups && self.pending.is_none();
        let groups = wants_groups.then(|| Sides::read(&mut self.pair, &self.options.has_group));
        let topics = self.pair.survey(&self.options.is_wanted)?;
        if self.follow_promotions(&topics)? {
            self.finish();
            return Ok(());
        }
        self.guard(&topics)?;
        self.copy_access(&topics)?;
        self.start_streams(&topics);
        let groups = self.notes.ok_or_warn(groups.transpose()).flatten();
        if self.follow_settings(&topics)? {
            // The target has got new partitions. The round starts over, so that no group's offsets
            // are committed before the records of those partitions are copied.
            return Ok(());
        }
        let parts = mirrored(&topics);
        let ends = self.measure(&parts, began_ms);
        self.copy_groups(&parts, &ends, groups, began_ms);
        self.report(&topics);
        self.notes.forget_old();
        self.next_round = Instant::now() + ROUND;
        Ok(())
    }

    /// Copies ACLs and quotas if that is due. ACLs are also copied before a topic is created, so
    /// that no record of it comes before its denials.
    fn copy_access(&mut self, topics: &[Topic]) -> Result<()> {
        let of_state =
            |state| topics.iter().filter(move |topic| topic.state == state && topic.partitions > 0);
        let new = BTreeSet::from_iter(of_state(State::New).map(|topic| topic.name.to_string()));
        let now = Instant::now();
        // Once the last topic is promoted, the target's ACLs and quotas are left alone.
        let is_due = now >= self.next_access && of_state(State::Mirrored).next().is_some();
        // A topic that the target refuses stays new, and must not cost a copy in each round.
        let is_due_for_new = !new.is_subset(&self.new_at_last_acls)
            || !new.is_empty() && now >= self.next_acls_for_new;
        let Options { is_wanted, is_prefix_wanted, .. } = &self.options;
        if self.options.acls && (is_due || is_due_for_new) {
            let reach = Reach { has: is_wanted, has_prefix: is_prefix_wanted };
            match access::copy_acls(&mut self.pair, topics, reach, false) {
                Err(error) if is_outage(&error) => return Err(error),
                copied => self.notes.tell_all(copied.map(|copied| copied.left_behind)),
            }
            self.new_at_last_acls = new;
            self.next_acls_for_new = Instant::now() + RARE;
        }
        if is_due {
            self.next_access = Instant::now() + RARE;
        }
        if is_due && self.options.quotas {
            let copied = quotas::copy_quotas(&mut self.pair, false);
            self.notes.tell_all(copied.map(|copied| copied.left_behind));
        }
        Ok(())
    }

    /// Creates missing topics and partitions at the target, and copies the settings of some topics.
    /// Returns whether the target has got new partitions.
    fn follow_settings(&mut self, topics: &[Topic]) -> Result<bool> {
        let turn = self.next_topic..self.next_topic + TOPICS_PER_ROUND;
        self.next_topic = if turn.end < topics.len() { turn.end } else { 0 };
        let due = topics.iter().enumerate().filter(|(at, topic)| match topic.state {
            State::New => topic.partitions > 0,
            // The settings of a topic for dead letters that a user has named say who may read it.
            State::Mirrored
                if topic.name.starts_with(letters::PREFIX) && topic.named().jobs.is_none() =>
            {
                true
            }
            State::Mirrored => turn.contains(at) || topic.parts.len() < topic.partitions,
            _ => false,
        });
        let due = Vec::from_iter(due.map(|(_, topic)| topic));
        let followed = settings::follow(&mut self.pair, &due, &self.options.noted, false)?;
        let failed = followed.failed.iter().map(|(name, why)| format!("topic {name}: {why}"));
        failed.chain(followed.notes).for_each(|line| self.notes.tell(line));
        Ok(followed.has_grown)
    }

    /// Updates each partition's lag, and moves its start offset at the target up to the source's.
    /// Returns the start and end offsets of the partitions that are being copied.
    fn measure(&mut self, parts: &[&PartitionPair], began_ms: i64) -> Vec<Option<Ends>> {
        let slots = &mut self.partitions.slots;
        let written = Vec::from_iter(parts.iter().map(|part| slots[&part.key].written()));
        let told = parts.iter().zip(self.pair.ends(parts)).zip(written);
        let ends = Vec::from_iter(told.map(|((part, ends), written)| {
            slots.get_mut(&part.key)?.measure(ends.ok()?, written, began_ms)
        }));
        let known = parts.iter().zip(&ends).filter_map(|(part, ends)| Some((*part, (*ends)?)));
        self.notes.ok_or_warn(writer::trim(&mut self.pair.target, known));
        ends
    }

    fn copy_groups(
        &mut self,
        parts: &[&PartitionPair],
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
        let Some(ends) = self.pending.as_ref().and_then(|pending| pending.reached(&known)) else {
            return;
        };
        let Some(Pending { groups, read_at_ms, .. }) = self.pending.take() else { return };
        let began = Instant::now();
        let renews =
            began >= self.next_renewal && groups.source.values().any(|group| group.reads(&ends));
        if renews {
            let notes = groups::copy_settings(&mut self.pair, &groups, &ends, Wins::Source);
            self.notes.tell_all(notes);
        }
        let is_disputed = |id: &str| {
            groups
                .compare(id, &ends)
                .iter()
                .any(|compared| compared.relation >= Relation::Unexplained)
        };
        let failures = groups.copy(&mut self.pair.target, &ends, renews).map(|all| {
            let mut failures = Vec::new();
            for (id, outcome) in all {
                match outcome {
                    Ok(false) if is_disputed(id) => {
                        let line = format!(
                            "consumer group {id} isn't copied: 'hutong mirror status' says why"
                        );
                        self.notes.tell(line);
                    }
                    Ok(_) => {}
                    Err(why) => failures.push(format!("{why:#}")),
                }
            }
            failures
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
        self.progress.clear();
        if self.unpromoted.is_empty() {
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
            let own = Vec::from_iter(topic.parts.iter().filter_map(|part| slots.get(&part.key)));
            let complete_at_ms = own.iter().map(|slot| slot.reached.at_ms).min().unwrap_or(0);
            self.progress.push(TopicProgress {
                topic: name.to_owned(),
                lag: own.iter().fold(0, |sum, slot| slot.lag.saturating_add(sum)),
                complete_at_ms: complete_at_ms.max(self.started_ms),
                waiting: own.iter().filter(|slot| !slot.flows() && !slot.is_stopped()).count(),
                stopped: topic.partitions - own.iter().filter(|slot| !slot.is_stopped()).count(),
            });
        }
    }

    /// How many partitions have stopped, and need an operator.
    pub fn stopped(&self) -> usize {
        // `progress` is only as new as the last round, and a prefix check may have stopped more
        // partitions since.
        let checked = self.partitions.slots.values().filter(|slot| slot.is_stopped()).count();
        checked.max(self.progress.iter().map(|progress| progress.stopped).sum())
    }
}

/// Whether a request has failed because a cluster was away, so that another try may succeed.
fn is_outage(error: &anyhow::Error) -> bool {
    use ClientError::{Broken, Starting, TimedOut, Unreachable};
    matches!(
        error.downcast_ref(),
        Some(Unreachable { .. } | Starting { .. } | Broken { .. } | TimedOut { .. })
    )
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
