//! Decides when tombstones go: `delete.retention.ms` after *every* member has compacted past them.
//!
//! A consumer may read a value on one node, and go on at another. If that one had dropped the
//! tombstone alone, the consumer would keep the value forever. The marker of a transaction counts
//! as a tombstone once its batches are gone.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::metadata::topic_config::Compaction;
use crate::partition::Partition;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::settled_wire::{CleanedAsked, SettledAnswer, SettledQuestion};
use crate::shard::settle::{Allowed, PAUSE, Settle, settings};
use hutong_protocol::limits::SETTLED_QUESTION_ITEMS_MAX;
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::{Time, Wallclock};

/// How long an answer counts. A repair can undo a member's compaction.
const ANSWER_LIFE: Duration = Duration::from_secs(15);

/// What the members have said to each other.
#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    next_question: Time,
    heard: BTreeMap<NodeId, (Time, BTreeMap<PartitionKey, Offset>)>,
    urged: BTreeMap<PartitionKey, Offset>,
}

impl Tombstones {
    /// How far another member needs this one to compact a partition.
    pub(crate) fn urged(&self, key: PartitionKey) -> Offset {
        self.urged.get(&key).copied().unwrap_or_default()
    }
}

impl Settle<'_> {
    /// The first tombstone and the offset before which they could go, if this node were alone.
    pub(super) fn ripe_here(
        &self,
        partition: &Partition,
        rules: &Compaction,
    ) -> Option<(Offset, Offset)> {
        let first = self.group.log.settled.manifest.cleaned(partition.key)?.tombstone?;
        let until = self.ripe(partition, rules.delete_retention_ms);
        (first < until && first.0 < partition.stable_offset().0 - 1).then_some((first, until))
    }

    /// The offset before which tombstones may go, if there is one before it.
    pub(super) fn tombstones_before(
        &self,
        partition: &Partition,
        rules: &Compaction,
    ) -> Option<Offset> {
        let (first, mut until) = self.ripe_here(partition, rules)?;
        for member in self.other_members() {
            let heard = self.plan.tombstones.heard.get(&member);
            let (_, told) = heard.filter(|(at, _)| self.now.time.since(*at) < ANSWER_LIFE)?;
            until = until.min(*told.get(&partition.key)?);
        }
        (first < until).then_some(until)
    }

    /// A deleted value is only gone for good once no start can settle it from the journal again,
    /// and no file has it that would count again after the loss of a newer one.
    fn ripe(&self, partition: &Partition, age_ms: i64) -> Offset {
        let (key, settled) = (partition.key, &self.group.log.settled);
        let until = self.cleaned_ago(key, age_ms).min(settled.saved_until(partition));
        settled.manifest.outdated(key).map(|(_, from)| from).fold(until, Offset::min)
    }

    /// Whether a new checkpoint would let more tombstones go, here or on another member.
    pub(super) fn tombstones_await_checkpoint(&self, slots: Range<usize>) -> bool {
        self.group.log.partitions.within(slots).any(|partition| {
            let (key, saved) = (partition.key, self.group.log.settled.saved_until(partition));
            let is_ripe = |it: Compaction| saved < self.cleaned_ago(key, it.delete_retention_ms);
            saved < partition.journal_from()
                && settings(self.catalog, key).and_then(|it| it.compaction).is_some_and(is_ripe)
        })
    }

    /// How far a partition was compacted this long before the evidence.
    pub(super) fn cleaned_ago(&self, key: PartitionKey, age_ms: i64) -> Offset {
        let then = self.evidence.and_then(|evidence| evidence.ago(Some(age_ms)));
        let found = self.group.log.settled.manifest.cleaned(key).zip(then);
        found.map_or(Offset(0), |(cleaned, then)| cleaned.until_at(Wallclock(then)))
    }

    /// What to ask the other members about a partition, if its tombstones only wait for them.
    pub(super) fn question(&self, key: PartitionKey) -> Option<CleanedAsked> {
        self.group.log.settled.manifest.cleaned(key)?.tombstone?;
        let rules = settings(self.catalog, key)?.compaction?;
        let (_, until) = self.ripe_here(self.group.log.partitions.by_key(key)?, &rules)?;
        Some(CleanedAsked { key, until, age_ms: rules.delete_retention_ms })
    }

    pub(super) fn ask_about_tombstones(&mut self, mut asked: Vec<CleanedAsked>) {
        let members = self.other_members();
        let tombstones = &mut self.plan.tombstones;
        if self.now.time < tombstones.next_question {
            return;
        }
        tombstones.heard.retain(|node, _| members.contains(node));
        tombstones.urged.retain(|key, _| self.group.log.partitions.slot(*key).is_some());
        asked.truncate(SETTLED_QUESTION_ITEMS_MAX);
        if asked.is_empty() {
            return;
        }
        self.plan.tombstones.next_question = self.now.time + PAUSE;
        for member in members {
            let question = SettledQuestion::Cleaned(asked.clone());
            self.peers.ask_settled(member, self.group.log.id, 0, question);
        }
    }

    /// Answers another member, and compacts as far as it has, whatever the dirty ratio is here.
    pub(super) fn tell_cleaned(&mut self, asked: &[CleanedAsked], reply: ReplyTo) {
        let is_sure = self.allowed == Allowed::Compaction && self.group.is_current();
        let mut told = Vec::new();
        for &CleanedAsked { key, until, age_ms } in asked.iter().filter(|_| is_sure) {
            let Some(partition) = self.group.log.partitions.by_key(key) else { continue };
            if self.group.log.settled.missing(partition).is_empty() {
                told.push((key, self.ripe(partition, age_ms).max(partition.log_start())));
            }
            let urged = self.plan.tombstones.urged.entry(key).or_default();
            *urged = until.max(*urged);
            self.urge_settling(key, until);
        }
        self.peers.answer(reply, |out| SettledAnswer::Cleaned(told).encode(out));
    }

    pub(super) fn on_cleaned(&mut self, from: NodeId, told: Vec<(PartitionKey, Offset)>) {
        self.plan.tombstones.heard.insert(from, (self.now.time, told.into_iter().collect()));
        self.group.log.settled.plan_now();
    }
}
