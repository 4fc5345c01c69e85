//! Decides when tombstones are dropped: `delete.retention.ms` after *every* member has compacted
//! past them.
//!
//! A consumer may read a value on one node, and continue on another. If the second node had already
//! dropped the value's tombstone, the consumer would keep the value forever. The marker of a
//! transaction counts as a tombstone once its batches are gone.
//!
//! A tombstone is *ripe* on a node if that node could drop it, were there no other members.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::metadata::settings::topic_config::Compaction;
use crate::partition::Partition;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::wire::settled::{CleanedAsked, SettledAnswer, SettledQuestion};
use crate::shard::storage::settle::context::{Allowed, Context};
use crate::shard::storage::settle::pauses::PAUSE;
use hutong_protocol::limits::SETTLED_QUESTION_ITEMS_MAX;
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::{Time, Wallclock};

/// How long a member's answer is valid. A repair can undo that member's compaction.
const ANSWER_LIFE: Duration = Duration::from_secs(15);

/// The other members' reports of the tombstones that they are ready to drop.
#[derive(Debug, Default)]
pub(in crate::shard::storage::settle) struct Tombstones {
    next_question: Time,
    answers: BTreeMap<NodeId, MemberAnswer>,
    /// For each partition, the offset up to which this node must compact it, so that other replicas
    /// can drop their tombstones.
    needed_by_others: BTreeMap<PartitionKey, Offset>,
}

/// The last answer of another member.
#[derive(Debug)]
struct MemberAnswer {
    heard_at: Time,
    /// For each partition, the offset before which the member's tombstones are ripe.
    ripe_before: BTreeMap<PartitionKey, Offset>,
}

impl Tombstones {
    /// How far another member needs this one to compact a partition.
    pub fn needed_by_others(&self, key: PartitionKey) -> Offset {
        self.needed_by_others.get(&key).copied().unwrap_or_default()
    }

    /// The offset before which all replicas of a partition agree that tombstones may be dropped, if
    /// there is a tombstone before it.
    pub fn droppable_before(
        &self,
        context: &Context<'_>,
        partition: &Partition,
        rules: &Compaction,
    ) -> Option<Offset> {
        let mut ripe = ripe_here(context, partition, rules)?;
        for member in context.other_members() {
            let is_fresh =
                |answer: &&MemberAnswer| context.now.time.since(answer.heard_at) < ANSWER_LIFE;
            let answer = self.answers.get(&member).filter(is_fresh)?;
            ripe.end = ripe.end.min(*answer.ripe_before.get(&partition.key)?);
        }
        (!ripe.is_empty()).then_some(ripe.end)
    }

    /// Asks the Raft group's other members whether they, too, are ready to drop the tombstones that
    /// `questions` name.
    pub fn ask(&mut self, context: &mut Context<'_>, mut questions: Vec<CleanedAsked>) {
        if context.now.time < self.next_question {
            return;
        }
        let members = context.other_members();
        self.answers.retain(|node, _| members.contains(node));
        self.needed_by_others.retain(|key, _| context.group.log.partitions.slot(*key).is_some());
        questions.truncate(SETTLED_QUESTION_ITEMS_MAX);
        if questions.is_empty() {
            return;
        }
        self.next_question = context.now.time + PAUSE;
        for member in members {
            let question = SettledQuestion::Cleaned(questions.clone());
            context.peers.ask_settled(member, context.group.log.id, 0, question);
        }
    }

    /// Tells another replica before which offsets this node is ready to drop tombstones. This node
    /// then compacts as far as the asker has, whatever `min.cleanable.dirty.ratio` says.
    pub fn answer(&mut self, context: &mut Context<'_>, asked: &[CleanedAsked], reply: ReplyTo) {
        let is_sure = context.allowed == Allowed::Compaction && context.group.is_current();
        let mut answers = Vec::new();
        for &CleanedAsked { key, until, age_ms } in asked.iter().filter(|_| is_sure) {
            let log = &context.group.log;
            let Some(partition) = log.partitions.by_key(key) else { continue };
            if log.settled.missing(partition).is_empty() {
                let ripe_before = ripe_before(context, partition, age_ms);
                answers.push((key, ripe_before.max(partition.log_start())));
            }
            let needed = self.needed_by_others.entry(key).or_default();
            *needed = until.max(*needed);
            context.group.log.urge_settling(key, until);
        }
        context.peers.answer(reply, |out| SettledAnswer::Cleaned(answers).encode(out));
    }

    /// Notes another replica's answer: for each partition, the offset before which that replica is
    /// ready to drop tombstones.
    pub fn on_answer(
        &mut self,
        context: &mut Context<'_>,
        from: NodeId,
        ripe_before: Vec<(PartitionKey, Offset)>,
    ) {
        let ripe_before = ripe_before.into_iter().collect();
        self.answers.insert(from, MemberAnswer { heard_at: context.now.time, ripe_before });
        context.group.log.settled.plan_now();
    }
}

/// The offsets in which this node is ready to drop a partition's tombstones, from its first
/// tombstone on. `None` if the first tombstone must still stay.
pub(super) fn ripe_here(
    context: &Context<'_>,
    partition: &Partition,
    rules: &Compaction,
) -> Option<Range<Offset>> {
    let first = context.group.log.settled.manifest.cleaned(partition.key)?.tombstone?;
    let until = ripe_before(context, partition, rules.delete_retention_ms);
    // A round keeps the last record, even if that is a tombstone.
    let is_last_record = first.0 >= partition.stable_offset().0 - 1;
    (first < until && !is_last_record).then_some(first..until)
}

/// The offset before which this node is ready to drop tombstones, `age_ms` after their compaction.
///
/// The deleted value must be gone for good first. So a restart must not be able to settle it from
/// the journal again. And no older file may hold it, since such a file would be used again if a
/// newer one is lost.
///
/// No tombstone may be dropped while the partition moves. A node only sends values to the copy once
/// it knows of the move. So it has never agreed to drop the tombstones of those values, and the
/// copy gets these tombstones, too.
fn ripe_before(context: &Context<'_>, partition: &Partition, age_ms: i64) -> Offset {
    if context.catalog.move_from(partition.key).is_some() {
        return Offset(0);
    }
    let key = partition.key;
    let settled = &context.group.log.settled;
    let until = cleaned_ago(context, key, age_ms).min(settled.saved_until(partition));
    settled.manifest.outdated(key).map(|(_, from)| from).fold(until, Offset::min)
}

/// The offset up to which a partition was compacted `age_ms` before the time of the shard's barrier
/// proof. It is 0 without such a proof.
pub(in crate::shard::storage::settle) fn cleaned_ago(
    context: &Context<'_>,
    key: PartitionKey,
    age_ms: i64,
) -> Offset {
    let then = context.proof.and_then(|proof| proof.ago(Some(age_ms)));
    let found = context.group.log.settled.manifest.cleaned(key).zip(then);
    found.map_or(Offset(0), |(cleaned, then)| cleaned.until_at(Wallclock(then)))
}

/// Whether a new checkpoint would let this node or another replica drop more tombstones. Only the
/// partitions at the indexes `slots` of the Raft group's table are considered.
pub(in crate::shard::storage::settle) fn await_checkpoint(
    context: &Context<'_>,
    slots: Range<usize>,
) -> bool {
    let log = &context.group.log;
    log.partitions.within(slots).any(|partition| {
        let saved = log.settled.saved_until(partition);
        let are_old_enough = |rules: Compaction| {
            saved < cleaned_ago(context, partition.key, rules.delete_retention_ms)
        };
        saved < partition.journal_from()
            && context.compaction(partition.key).is_some_and(are_old_enough)
    })
}

/// Builds the question whether the other replicas are ready to drop a partition's tombstones.
/// `None` unless this node is ready to drop some itself.
pub(in crate::shard::storage::settle) fn question(
    context: &Context<'_>,
    key: PartitionKey,
) -> Option<CleanedAsked> {
    let log = &context.group.log;
    // Most partitions have no tombstone, and this saves looking up their settings.
    log.settled.manifest.cleaned(key)?.tombstone?;
    let rules = context.compaction(key)?;
    let ripe = ripe_here(context, log.partitions.by_key(key)?, &rules)?;
    Some(CleanedAsked { key, until: ripe.end, age_ms: rules.delete_retention_ms })
}
