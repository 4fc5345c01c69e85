//! Plans the jobs on a group's dense files, and takes in their results.
//!
//! Each node decides alone what it settles, merges and compacts. Members only ask each other for
//! missing records (`pull`, `give`), and whether tombstones may go (`tombstones`).
//!
//! - `reports`: takes in the results of jobs
//! - `review`, `notes`: plan in steps for a group with very many partitions
//! - `passes`: when records leave the journal
//! - `keeping`: whether a segment is kept or copied, and which of its blocks are copied later
//! - `merges`: which files are merged or rewritten
//! - `compaction`, `tombstones`: which partitions are compacted, and when their tombstones go
//! - `erasing`: takes the values that compaction has removed off the disk
//! - `bucket/`: moves records to the bucket, and frees the disk of them
//! - `ages`: how old the records are that wait for `max.compaction.lag.ms`
//! - `damage`: damaged blocks, and the scrub of dense files
//! - `wrecks`: the damaged blocks of which batches are saved
//! - `losses`: goes on without records that are damaged in a group's only replica
//! - `room`: frees space for a snapshot that doesn't fit on the disk
//! - `pull`, `give`: fetch missing records from another member, and answer such requests

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use crate::dense::jobs::Task;
use crate::dense::{Class, Job, Lane, Report};
use crate::metadata::Catalog;
use crate::metadata::topic_config::TopicConfig;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::evidence::Evidence;
use crate::shard::log::partitions::Partitions;
use crate::shard::peers::Peers;
use crate::shard::peers::settled_wire::{SettledAnswer, SettledQuestion};
use crate::shard::repair::Repairs;
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{DenseId, NodeId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::{Now, Time};

mod ages;
mod bucket;
mod compaction;
mod damage;
mod erasing;
mod give;
mod keeping;
mod losses;
mod merges;
mod notes;
mod passes;
mod pull;
mod reports;
mod review;
mod room;
mod tombstones;
mod wrecks;

/// How long a lane rests after a job that has failed or achieved nothing.
const PAUSE: Duration = Duration::from_secs(3);
/// The longest pause between two attempts that a full disk may defeat.
const BACKOFF_MAX: Duration = Duration::from_secs(24);
/// The shortest time between two log lines about failed jobs.
const COMPLAINT_PAUSE: Duration = Duration::from_secs(600);
/// Records that are kept longer than this are lasting. It is a day more than the default.
const PASSING_MS_MAX: i64 = 8 * 24 * 3600 * 1000;

/// The work on one group's dense files. None of it has to survive a restart.
#[derive(Debug, Default)]
pub struct Plan {
    /// The lanes that have a job, and whether it is urgent.
    running: BTreeMap<Lane, bool>,
    /// The reports that aren't taken in yet, oldest first.
    reports: VecDeque<Report>,
    review: Option<notes::Review>,
    /// Whether another review follows.
    wants_review: bool,
    /// Whether a round could go further with newer evidence.
    pub(crate) needs_evidence: bool,
    /// The files that the running rewrite reads.
    in_use: BTreeSet<DenseId>,
    /// Files that are removed once no job reads them.
    dead: Vec<DenseId>,
    next_complaint: Time,
    passes: passes::Passes,
    bucket: bucket::Work,
    keeping: keeping::Keeping,
    /// The first record of each partition that no round has reached.
    dirty: ages::Ages,
    merges: merges::Merges,
    erasing: Option<erasing::Erasing>,
    /// No remains are erased before this time.
    next_erasure: Time,
    scrub: damage::Scrub,
    pull: pull::Pull,
    refetch: room::Refetch,
    questions: give::Questions,
    tombstones: tombstones::Tombstones,
}

impl Plan {
    /// Whether no job is under way.
    pub(crate) fn is_quiet(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether it writes a pack anew.
    pub(crate) fn is_repacking(&self) -> bool {
        self.bucket.is_repacking()
    }

    /// Whether [`Settle::step`] has something to do.
    pub(crate) fn has_steps(&self) -> bool {
        self.wants_review || self.review.is_some() || !self.reports.is_empty()
    }
}

/// A pause that doubles with each attempt.
#[derive(Clone, Copy, Debug, Default)]
struct Backoff(Duration);

impl Backoff {
    fn lengthen(&mut self) -> Duration {
        self.0 = (2 * self.0).clamp(PAUSE, BACKOFF_MAX);
        self.0
    }
}

/// What the shard allows now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Allowed {
    /// Only what a snapshot needs. The shard doesn't serve, or the cluster's level is too low.
    Filling,
    Settling,
    /// A majority has confirmed the topics' settings and the clock, too.
    Compaction,
}

/// One group, and the parts of the shard that the work on its files needs.
pub struct Settle<'a> {
    pub now: Now,
    pub allowed: Allowed,
    /// The shard's evidence, if the clocks agreed then. Nothing is compacted or freed without it.
    pub evidence: Option<Evidence<'a>>,
    pub config: &'a ShardConfig,
    /// How many groups share the shard's journal bytes and memory.
    pub group_count: usize,
    /// Only one of them at a time writes a pack anew, since that takes the memory of the old one.
    pub may_repack: bool,
    pub catalog: &'a Catalog,
    pub group: &'a mut RaftGroup,
    pub plan: &'a mut Plan,
    pub peers: &'a mut Peers,
    pub repairs: &'a mut Repairs,
    pub outputs: &'a mut VecDeque<Output>,
}

impl Settle<'_> {
    /// Removes what is no longer needed, and begins the jobs that are due.
    pub fn plan(&mut self) {
        self.group.log.settled.due = None;
        self.check_pin();
        if self.group.following.is_closed() || !self.plan.reports.is_empty() {
            return;
        }
        let slots = self.slots();
        let is_large = slots.len() > self.config.step_items;
        if is_large && self.allowed >= Allowed::Settling && !self.group.is_filling() {
            self.plan.wants_review = true;
            self.remove_dead_files();
            return self.pull();
        }
        (self.plan.review, self.plan.wants_review) = (None, false);
        self.group.log.partitions.reviewed_oldest = None;
        self.remove_dead();
        self.pull();
        if self.group.is_filling() {
            self.make_room();
            return self.hurry(Lane::Settle);
        }
        if self.allowed < Allowed::Settling {
            return;
        }
        self.group.log.follow_erasures(self.catalog, self.outputs);
        let mut notes = notes::ForBucket::default();
        self.look_for_bucket(slots.clone(), &mut notes);
        self.plan_bucket(notes);
        self.erase_journal();
        self.settle(None);
        let ripe = self.group.log.settled.manifest.partitions();
        let ripe = ripe.filter_map(|(key, _)| self.question(key)).collect();
        self.ask_about_tombstones(ripe);
        let mut waits = Vec::new();
        let rounds = self.due_rounds(slots, &mut waits);
        self.group.log.settled.waits = waits.into_iter().collect();
        self.plan_rewrites(rounds);
    }

    /// The slots of all partitions.
    fn slots(&self) -> Range<usize> {
        0..self.group.log.partitions.slot_count()
    }

    fn plan_rewrites(&mut self, rounds: Vec<notes::Due>) {
        let is_late = rounds.first().is_some_and(|due| due.rank.0) || self.is_erasing_late();
        // A merge would hide the flaws that a pull finds in its sources.
        if !self.is_running(Lane::Rewrite) && !self.plan.pull.is_asking() {
            self.rewrite(&rounds, is_late);
        }
        if is_late {
            self.plan.keeping.on_deadline(self.now.time);
        }
        if is_late || self.is_disk_full() || self.is_crowded() {
            self.hurry(Lane::Rewrite);
        }
    }

    fn remove_dead(&mut self) {
        if self.group.is_filling() {
            // The snapshot may be older than the deletion of a topic.
            let start = |key| (!self.catalog.was_deleted(key)).then_some(Offset(i64::MIN));
            self.group.log.settled.manifest.trim(start);
        } else {
            let (slots, log) = (self.slots(), &mut self.group.log);
            log.settled.trim(&log.partitions);
            log.settled.forget_aborted(&mut log.partitions, slots);
        }
        self.remove_dead_files();
    }

    fn remove_dead_files(&mut self) {
        self.plan.dead.extend(self.group.log.settled.manifest.take_dead());
        if self.group.log.settled.pinned_until.is_some() {
            return;
        }
        if !self.plan.dead.is_empty() {
            self.on_room();
        }
        let (group, Plan { dead, in_use, bucket, .. }) = (self.group.log.id, &mut *self.plan);
        let unused =
            dead.extract_if(.., |file| !in_use.contains(file) && !bucket.in_use.contains(file));
        self.outputs.extend(unused.map(|file| Output::RemoveDense { group, file }));
    }

    /// The partitions of the snapshot that is arriving, or else the group's own.
    fn partitions(&self) -> &Partitions {
        self.group.snapshot().map_or(&self.group.log.partitions, |it| &it.partitions)
    }

    /// The offsets of a partition in which aborted records would pass for committed ones.
    fn forgotten(&self, key: PartitionKey) -> Range<Offset> {
        self.partitions().by_key(key).map(|it| it.log_start()..it.forgotten()).unwrap_or_default()
    }

    /// Another member asks something.
    pub(crate) fn on_question(&mut self, from: NodeId, question: SettledQuestion, reply: ReplyTo) {
        match question {
            SettledQuestion::Records(wanted) => self.on_records_wanted(from, wanted, reply),
            SettledQuestion::Cleaned(asked) => self.tell_cleaned(&asked, reply),
        }
    }

    /// Another member has answered the question with this number.
    pub(crate) fn on_answer(&mut self, from: NodeId, number: u64, answer: SettledAnswer) {
        match answer {
            SettledAnswer::Cleaned(told) => self.on_cleaned(from, told),
            answer => self.on_records(from, number, answer),
        }
    }

    fn run(&mut self, task: Task, is_urgent: bool) {
        let memory_bytes = self.config.memory.settle / 4;
        let job = Box::new(Job::new(self.group.log.id, task, is_urgent, memory_bytes));
        let other = self.plan.running.insert(job.lane(), is_urgent);
        assert!(other.is_none(), "a group has one job of each lane");
        self.outputs.push_back(Output::RunJob(job));
    }

    /// Makes the job of a lane urgent, if there is one.
    fn hurry(&mut self, lane: Lane) {
        if let Some(is_urgent @ false) = self.plan.running.get_mut(&lane) {
            *is_urgent = true;
            self.outputs.push_back(Output::HurryJob { group: self.group.log.id, lane });
        }
    }

    fn is_running(&self, lane: Lane) -> bool {
        self.plan.running.contains_key(&lane)
    }

    /// Whether this time has come. If not, the work is planned again then.
    fn has_come(&mut self, time: Time) -> bool {
        if time > self.now.time {
            self.group.log.settled.plan_by(time);
        }
        time <= self.now.time
    }

    fn is_disk_full(&self) -> bool {
        self.group.log.space_deadline().is_some() || self.group.log.space.refused.is_some()
    }

    fn other_members(&self) -> Vec<NodeId> {
        let members = match self.group.snapshot() {
            Some(checkpoint) => &checkpoint.members,
            None => self.group.log.replica.group_members(),
        };
        let all = members.voters.iter().chain(&members.learners).copied();
        all.filter(|node| *node != self.config.node).collect()
    }

    fn log(&mut self, level: LogLevel, line: &str) {
        let line = format!("group {}: {line}", self.group.log.id);
        self.outputs.push_back(Output::Log { level, line });
    }
}

/// The settings of a partition's topic, if the catalog knows it.
fn settings(catalog: &Catalog, key: PartitionKey) -> Option<&TopicConfig> {
    catalog.partition(key).map(|(topic, _)| &topic.config)
}

fn class_of(catalog: &Catalog, key: PartitionKey) -> Class {
    match settings(catalog, key) {
        Some(it) if it.compaction.is_some() => Class::Compacted,
        Some(it) if it.retention_ms.is_some_and(|ms| ms <= PASSING_MS_MAX) => Class::Passing,
        _ => Class::Lasting,
    }
}

/// A partition in words, for the log.
fn named(catalog: &Catalog, key: PartitionKey) -> String {
    match catalog.partition(key) {
        Some((topic, number)) => format!("partition {number} of topic {}", topic.name),
        None => format!("partition key {key}"),
    }
}
