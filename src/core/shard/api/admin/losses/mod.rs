//! Asks the leaders of partitions which records or offsets a change would delete.
//!
//! An *inquiry* has a question for each Raft group that it concerns. A question goes to the shard
//! that runs the group, and from there to the group's leader. Only the leader knows all committed
//! records and those in the bucket. If it can't be asked, a current replica answers. A
//! question whose answer doesn't come in time counts as one that no replica can answer.
//!
//! - `expiring`: predicts what the next check of retention would delete under other settings
//! - `count`: tells a client how many records a change of settings would delete
//! - `queue_starts`: writes the offsets of a share group to the audit log before they change
//!
//! ```text
//! question = group u32 | subject | partitions u32, each: key u32
//! answer   = figures u32, each: key u32 | value i64 | is a bound u8; or empty if it is unknown
//! ```

mod count;
mod expiring;
mod queue_starts;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::metadata::settings::retention_rules::RetentionRules;
use crate::queues::QueueId;
use crate::shard::api::admin::Admin;
use crate::shard::api::admin::resets::Replacement;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::Log;
use expiring::records_in;
use hutong_protocol::limits::PARTITIONS_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, read_list};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, ShardId, shard_of_group};
use hutong_protocol::model::time::Time;

/// How long a question waits for its answer. Commands and the web UI wait longer for a response, so
/// they learn that the count is unknown.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// The inquiries (scatter-gather queries to Raft groups) that wait for answers, and the questions
/// that this shard has sent for them.
#[derive(Debug, Default)]
pub(crate) struct Inquiries {
    waiting: BTreeMap<u64, Inquiry>,
    /// The unanswered questions by number, with their deadlines. All have the same timeout, so the
    /// first one is due first.
    questions: BTreeMap<u64, (Time, LossesAsker)>,
    /// The number of the next inquiry or question. None is used again.
    next: u64,
}

/// The figure that a Raft group is asked to report for each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// How many records the partition has.
    AllRecords,
    /// How many records the first retention rules keep, but the second ones delete.
    Expiring([RetentionRules; 2]),
    /// The start offset of a subscription's queue, if the queue was begun or reset between these
    /// versions of the catalog.
    QueueStart { subscription: u64, since: u64, until: u64 },
}

/// The partitions to ask about, grouped by the index of the request's entry that they belong to,
/// their Raft group, and the figure that is wanted.
pub(super) type Questions = BTreeMap<(usize, RaftGroupId, Subject), Vec<PartitionKey>>;

/// The answer about one partition. A partition that would lose no records gets none.
#[derive(Clone, Copy, Debug)]
pub(super) struct Finding {
    pub part: usize,
    pub key: PartitionKey,
    /// `None` if the partition's Raft group hasn't answered.
    pub figure: Option<Figure>,
}

/// A number of records, or an offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figure {
    pub value: i64,
    /// Whether `value` is only an upper bound.
    pub is_bound: bool,
}

/// The work that continues once all Raft groups have answered.
#[derive(Debug)]
pub(super) enum LossesPurpose {
    Resets(Replacement),
    Count(count::LossCount),
    QueueStarts(queue_starts::OldStarts),
}

#[derive(Debug)]
struct Inquiry {
    purpose: LossesPurpose,
    findings: Vec<Finding>,
    /// How many answers are still to come.
    missing: usize,
}

/// The receiver of the answer to a question.
#[derive(Debug)]
enum LossesAsker {
    /// An inquiry on this shard.
    Inquiry { number: u64, part: usize, partitions: Vec<PartitionKey> },
    /// Another shard of this node, which knows the question by this number.
    Shard { shard: ShardId, number: u64 },
}

struct LossesQuestion {
    group: RaftGroupId,
    subject: Subject,
    partitions: Vec<PartitionKey>,
}

/// A Raft group's figures for the partitions in a question. `None` if it can't tell.
type LossesAnswer = Option<Vec<(PartitionKey, Figure)>>;

impl Admin<'_> {
    /// Asks the questions, and goes on with `purpose` after the last answer.
    pub(super) fn inquire(&mut self, questions: Questions, purpose: LossesPurpose) {
        if questions.is_empty() {
            return self.conclude(purpose, Vec::new());
        }
        let number = self.requests.losses.number();
        let inquiry = Inquiry { purpose, findings: Vec::new(), missing: questions.len() };
        self.requests.losses.waiting.insert(number, inquiry);
        for ((part, group, subject), partitions) in questions {
            let asker = LossesAsker::Inquiry { number, part, partitions: partitions.clone() };
            self.ask_of_losses(asker, &LossesQuestion { group, subject, partitions });
        }
    }

    /// Handles a question from another shard of this node about a Raft group that runs on this
    /// shard.
    pub(crate) fn tell_shard_of_losses(&mut self, shard: ShardId, number: u64, question: &[u8]) {
        let asker = LossesAsker::Shard { shard, number };
        match LossesQuestion::decode(question) {
            Ok(question) => self.ask_of_losses(asker, &question),
            Err(_) => self.pass_on(asker, None),
        }
    }

    /// Answers a question from another node, which believes that this shard leads the Raft group.
    pub(crate) fn tell_node_of_losses(&mut self, question: &[u8], reply: ReplyTo) {
        let answer = LossesQuestion::decode(question).ok().and_then(|it| self.own_answer(&it));
        self.peers.answer(reply, |out| out.extend(encode_answer(&answer)));
    }

    /// Handles the answer of another shard or node to a question. It is empty if none will come.
    pub(crate) fn on_losses(&mut self, number: u64, answer: &[u8]) {
        if let Some((_, asker)) = self.requests.losses.questions.remove(&number) {
            self.pass_on(asker, decode_answer(answer));
        }
    }

    /// Treats the questions whose deadlines have passed as unanswerable.
    pub(crate) fn expire_questions(&mut self) {
        while let Some(first) = self.requests.losses.questions.first_entry()
            && first.get().0 <= self.now.time
        {
            let (_, asker) = first.remove();
            self.pass_on(asker, None);
        }
    }

    /// Answers a question from this shard's replica, or forwards it to the shard that runs its Raft
    /// group or to the group's leader.
    fn ask_of_losses(&mut self, asker: LossesAsker, question: &LossesQuestion) {
        let group = question.group;
        let to = shard_of_group(group, self.config.shards);
        let number = self.requests.losses.number();
        if to != self.config.shard {
            let message = ShardMessage::AskLosses { number, question: question.encode() };
            self.outputs.push_back(Output::SendShard { to, message });
        } else {
            let leads = self.groups.get(group).is_some_and(|own| own.log.replica.is_leader());
            let is_sent = !leads
                && self.cluster.leading(group).is_some_and(|leader| {
                    self.peers.ask_losses(leader.node, group, number, &question.encode())
                });
            if !is_sent {
                return self.pass_on(asker, self.own_answer(question));
            }
        }
        self.requests.losses.questions.insert(number, (self.now.time + ANSWER_TIMEOUT, asker));
    }

    /// The answer of this shard's replica of a group.
    fn own_answer(&self, question: &LossesQuestion) -> LossesAnswer {
        let log = &self.groups.get(question.group).filter(|group| group.is_current())?.log;
        let keys = question.partitions.iter().copied();
        // Don't answer if the catalog lacks one of the partitions. It may have moved to another
        // group, or this node's catalog may be behind.
        if keys.clone().any(|key| self.control.catalog.stored_partition(key).is_none()) {
            return None;
        }
        let figure_of = |key| Some((key, self.figure(log, key, question.subject)?));
        Some(keys.filter_map(figure_of).collect())
    }

    fn figure(&self, log: &Log, key: PartitionKey, subject: Subject) -> Option<Figure> {
        let partition = log.partitions.by_key(key)?;
        let lost = match subject {
            Subject::AllRecords => {
                records_in(partition, partition.log_start()..partition.high_watermark())
            }
            Subject::Expiring(rules) => self.expiring(log, partition, rules)?,
            Subject::QueueStart { subscription, since, until } => {
                let queue = log.stores.queues.get(QueueId { partition: key, subscription });
                let queue = queue.filter(|queue| (since..=until).contains(&queue.number))?;
                return Some(Figure { value: queue.start(), is_bound: false });
            }
        };
        Some(lost).filter(|lost| lost.value > 0)
    }

    /// Passes an answer to the shard or the inquiry that has asked. An inquiry ends with its last
    /// answer.
    fn pass_on(&mut self, asker: LossesAsker, answer: LossesAnswer) {
        let (number, part, partitions) = match asker {
            LossesAsker::Inquiry { number, part, partitions } => (number, part, partitions),
            LossesAsker::Shard { shard: to, number } => {
                let answer = encode_answer(&answer).into();
                let message = ShardMessage::Losses { number, answer };
                return self.outputs.push_back(Output::SendShard { to, message });
            }
        };
        let Some(mut inquiry) = self.requests.losses.waiting.remove(&number) else { return };
        let finding = |key, figure| Finding { part, key, figure };
        match answer {
            Some(told) => {
                inquiry.findings.extend(told.into_iter().map(|(key, it)| finding(key, Some(it))));
            }
            None => inquiry.findings.extend(partitions.into_iter().map(|key| finding(key, None))),
        }
        inquiry.missing -= 1;
        match inquiry.missing {
            0 => self.conclude(inquiry.purpose, inquiry.findings),
            _ => _ = self.requests.losses.waiting.insert(number, inquiry),
        }
    }

    fn conclude(&mut self, purpose: LossesPurpose, findings: Vec<Finding>) {
        match purpose {
            LossesPurpose::Resets(replacement) => self.run_unless_found(replacement, findings),
            LossesPurpose::Count(count) => self.tell_count(count, findings),
            LossesPurpose::QueueStarts(starts) => self.audit_starts(starts, findings),
        }
    }
}

impl Inquiries {
    /// When the oldest unanswered question times out.
    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.questions.first_key_value().map(|(_, (deadline, _))| *deadline)
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

impl LossesQuestion {
    fn encode(&self) -> Bytes {
        let mut out = self.group.0.to_le_bytes().to_vec();
        match self.subject {
            Subject::AllRecords => out.push(1),
            Subject::Expiring(rules) => {
                out.push(2);
                rules.iter().for_each(|rules| rules.encode(&mut out));
            }
            Subject::QueueStart { subscription, since, until } => {
                out.push(3);
                out.extend([subscription, since, until].map(u64::to_le_bytes).as_flattened());
            }
        }
        put_list(&mut out, &self.partitions, |out, key| out.extend(key.0.to_le_bytes()));
        out.into()
    }

    fn decode(bytes: &[u8]) -> Result<LossesQuestion, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let group = RaftGroupId(reader.u32()?);
        let subject = match reader.u8()? {
            1 => Subject::AllRecords,
            2 => Subject::Expiring([
                RetentionRules::decode(reader)?,
                RetentionRules::decode(reader)?,
            ]),
            3 => Subject::QueueStart {
                subscription: reader.u64()?,
                since: reader.u64()?,
                until: reader.u64()?,
            },
            tag => return Err(DecodeError::UnknownTag { what: "subject of a question", tag }),
        };
        let partitions = read_list(reader, PARTITIONS_MAX, |it| it.u32().map(PartitionKey))?;
        Ok(LossesQuestion { group, subject, partitions })
    }
}

fn encode_answer(answer: &LossesAnswer) -> Vec<u8> {
    let mut out = Vec::new();
    if let Some(figures) = answer {
        put_list(&mut out, figures, |out, (key, figure)| {
            out.extend(key.0.to_le_bytes());
            out.extend(figure.value.to_le_bytes());
            out.push(figure.is_bound.into());
        });
    }
    out
}

fn decode_answer(bytes: &[u8]) -> LossesAnswer {
    let figures = read_list(&mut Reader::new(bytes), PARTITIONS_MAX, |reader| {
        let key = PartitionKey(reader.u32()?);
        Ok((key, Figure { value: reader.i64()?, is_bound: reader.boolean()? }))
    });
    figures.ok()
}
