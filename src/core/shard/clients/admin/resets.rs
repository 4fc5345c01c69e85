//! Refuses an AlterConfigs request whose resets would delete stored records at once, or would end
//! compaction. `metadata/resets` finds the topics that are at risk.
//!
//! The request waits while the Raft groups of these topics are asked. A question goes to the shard
//! that runs the group. If that shard has no current replica, it asks the group's leader. A request
//! is also refused if a group doesn't answer.
//!
//! ```text
//! question = group u32 | risk | partitions u32, each: key u32
//! answer   = 0 u8 if all records stay | 1 u8, key u32 of a partition that loses some | empty
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::AlterConfigsResponse;

use crate::metadata::resets::{Limits, Risk};
use crate::metadata::{Command, Topic};
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::{ReplyTo, Ticket};
use crate::shard::clients::admin::{Admin, Response, text};
use crate::shard::log::Log;
use crate::shard::log::retention::retained_from;
use crate::shard::log::unfinished::finished_until;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::PARTITIONS_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, read_list};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, ShardId, shard_of_group};
use hutong_protocol::model::position::Offset;
use hutong_protocol::security::audit::AuditEvent;

/// The AlterConfigs requests that wait, and the questions that this shard has sent.
#[derive(Debug, Default)]
pub(crate) struct ResetChecks {
    requests: BTreeMap<u64, Replacement>,
    questions: BTreeMap<u64, Asker>,
    /// The number of the next request or question. None is used again.
    next: u64,
}

/// An AlterConfigs request, with a command for each resource that isn't refused.
#[derive(Debug)]
struct Replacement {
    ticket: Ticket,
    response: AlterConfigsResponse,
    commands: Vec<Option<Command>>,
    validate_only: bool,
    /// The client, for the audit log.
    author: Option<AuditEvent>,
    /// How many answers are still to come.
    missing: usize,
}

/// Who gets the answer to a question.
#[derive(Clone, Copy, Debug)]
enum Asker {
    /// A resource of a request on this shard. `example` is one of the partitions in question.
    Request { request: u64, part: usize, example: PartitionKey },
    /// Another shard of this node, which knows the question by this number.
    Shard { shard: ShardId, number: u64 },
}

/// Asks whether a risk comes true for any of these partitions of a group.
struct Question {
    group: RaftGroupId,
    risk: Risk,
    partitions: Vec<PartitionKey>,
}

/// What a group says of the partitions in a question.
#[derive(Clone, Copy)]
enum Answer {
    AllStay,
    Loses(PartitionKey),
    Unknown,
}

impl Admin<'_> {
    /// Carries out those commands of an AlterConfigs request whose resets do no harm.
    pub(super) fn run_if_harmless(
        &mut self,
        ticket: Ticket,
        response: AlterConfigsResponse,
        commands: Vec<Option<Command>>,
        validate_only: bool,
    ) {
        let author = self.control.changes.author.clone();
        let mut waiting =
            Replacement { ticket, response, commands, validate_only, author, missing: 0 };
        let mut questions = BTreeMap::<_, Vec<PartitionKey>>::new();
        for part in 0..waiting.commands.len() {
            let Some(command) = &waiting.commands[part] else { continue };
            let risks = self.control.catalog.risks(command);
            if let Some((topic, _)) = risks.iter().find(|(_, risk)| *risk == Risk::EndsCompaction) {
                let harm = format!("that would end the compaction of topic {}", topic.name);
                self.refuse_resets(&mut waiting, part, topic, &harm);
                continue;
            }
            for (topic, risk) in risks {
                for placement in &topic.partitions {
                    questions.entry((part, placement.group, risk)).or_default().push(placement.key);
                }
            }
        }
        if questions.is_empty() {
            return self.run_replacement(waiting);
        }
        waiting.missing = questions.len();
        self.connections.hold(ticket.id);
        let request = self.requests.resets.number();
        self.requests.resets.requests.insert(request, waiting);
        for ((part, group, risk), partitions) in questions {
            let asker = Asker::Request { request, part, example: partitions[0] };
            self.ask_of_losses(asker, &Question { group, risk, partitions });
        }
    }

    /// Another shard of this node asks about a group that runs on this shard.
    pub(crate) fn tell_shard_of_losses(&mut self, shard: ShardId, number: u64, question: &[u8]) {
        let asker = Asker::Shard { shard, number };
        match Question::decode(question) {
            Ok(question) => self.ask_of_losses(asker, &question),
            Err(_) => self.pass_on(asker, Answer::Unknown),
        }
    }

    /// Another node asks about a group that it takes this shard to lead.
    pub(crate) fn tell_node_of_losses(&mut self, question: &[u8], reply: ReplyTo) {
        let answer = Question::decode(question).map_or(Answer::Unknown, |it| self.losses(&it));
        self.peers.answer(reply, |out| out.extend(answer.encode()));
    }

    /// Another shard or node has answered a question, or will not answer it.
    pub(crate) fn on_losses(&mut self, number: u64, answer: &[u8]) {
        if let Some(asker) = self.requests.resets.questions.remove(&number) {
            self.pass_on(asker, Answer::decode(answer));
        }
    }

    /// Answers a question, or sends it to the shard or the node that knows more.
    fn ask_of_losses(&mut self, asker: Asker, question: &Question) {
        let to = shard_of_group(question.group, self.config.shards);
        let number = self.requests.resets.number();
        if to != self.config.shard {
            let message = ShardMessage::AskLosses { number, question: question.encode() };
            self.outputs.push_back(Output::SendShard { to, message });
        } else {
            let (answer, group) = (self.losses(question), question.group);
            let is_sent = matches!(answer, Answer::Unknown)
                && self.cluster.leading(group).is_some_and(|leader| {
                    self.peers.ask_losses(leader.node, group, number, &question.encode())
                });
            if !is_sent {
                return self.pass_on(asker, answer);
            }
        }
        self.requests.resets.questions.insert(number, asker);
    }

    /// The answer of this shard's replica of a group.
    fn losses(&self, question: &Question) -> Answer {
        let Some(group) = self.groups.get(question.group).filter(|group| group.is_current()) else {
            return Answer::Unknown;
        };
        let log = &group.log;
        let loses = |partition: &Partition| match question.risk {
            Risk::Retention { before, after } => {
                self.start_under(log, partition, after) > self.start_under(log, partition, before)
            }
            _ => partition.high_watermark() > partition.log_start(),
        };
        let mut partitions = question.partitions.iter().copied();
        let losing = partitions.find(|key| log.partitions.by_key(*key).is_some_and(loses));
        losing.map_or(Answer::AllStay, Answer::Loses)
    }

    /// Where a partition would begin after the next check of retention, under these limits.
    fn start_under(&self, log: &Log, partition: &Partition, limits: Limits) -> Offset {
        let then = self.now.wallclock.0 + self.config.retention_interval.as_millis() as i64;
        let timestamp = limits.ms.map(|ms| then.saturating_sub(ms));
        let retention = Retention { timestamp, bytes: limits.bytes };
        let start = retained_from(partition, &log.settled, &log.stores.arrival_times, &retention);
        match limits.waits_for_queues {
            true => start.min(finished_until(partition, &log.stores.queues, &self.control.catalog)),
            false => start,
        }
    }

    /// Gives an answer to whoever has asked. A request goes on with its last answer.
    fn pass_on(&mut self, asker: Asker, answer: Answer) {
        let (request, part, example) = match asker {
            Asker::Request { request, part, example } => (request, part, example),
            Asker::Shard { shard: to, number } => {
                let message = ShardMessage::Losses { number, answer: answer.encode().into() };
                return self.outputs.push_back(Output::SendShard { to, message });
            }
        };
        let Some(mut waiting) = self.requests.resets.requests.remove(&request) else { return };
        let harm = match answer {
            Answer::AllStay => None,
            Answer::Loses(key) => Some((key, "that would delete stored records")),
            Answer::Unknown => {
                Some((example, "no replica tells whether that would delete records"))
            }
        };
        if let Some((key, harm)) = harm {
            match self.control.catalog.stored_partition(key) {
                Some((topic, _)) => {
                    let harm = format!("{harm} of topic {}", topic.name);
                    self.refuse_resets(&mut waiting, part, topic, &harm);
                }
                // The partition has just moved or gone. The result stays REQUEST_TIMED_OUT, so that
                // the client tries again.
                None => waiting.commands[part] = None,
            }
        }
        waiting.missing -= 1;
        match waiting.missing {
            0 => self.run_replacement(waiting),
            _ => _ = self.requests.resets.requests.insert(request, waiting),
        }
    }

    /// Refuses a resource of a request, unless it is refused already.
    fn refuse_resets(&self, waiting: &mut Replacement, part: usize, topic: &Topic, harm: &str) {
        let Some(command) = waiting.commands[part].take() else { return };
        let resets = self.control.catalog.risky_resets(&command, topic).join(" and ");
        let result = &mut waiting.response.responses[part];
        result.error_code = ErrorCode::INVALID_CONFIG.code();
        result.error_message = Some(text(&format!(
            "AlterConfigs resets {resets}, which the request doesn't name, and {harm}: add the \
             value that you want to the request, or use IncrementalAlterConfigs"
        )));
    }

    fn run_replacement(&mut self, replacement: Replacement) {
        let Replacement { ticket, response, commands, validate_only, author, .. } = replacement;
        let other = std::mem::replace(&mut self.control.changes.author, author);
        let response = Response::AlterConfigs(response);
        self.run(ticket, self.config_deadline(), response, commands, validate_only);
        self.control.changes.author = other;
    }
}

impl ResetChecks {
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

impl Question {
    fn encode(&self) -> Bytes {
        let mut out = self.group.0.to_le_bytes().to_vec();
        self.risk.encode(&mut out);
        put_list(&mut out, &self.partitions, |out, key| out.extend(key.0.to_le_bytes()));
        out.into()
    }

    fn decode(bytes: &[u8]) -> Result<Question, DecodeError> {
        let reader = &mut Reader::new(bytes);
        Ok(Question {
            group: RaftGroupId(reader.u32()?),
            risk: Risk::decode(reader)?,
            partitions: read_list(reader, PARTITIONS_MAX, |it| it.u32().map(PartitionKey))?,
        })
    }
}

impl Answer {
    fn encode(self) -> Vec<u8> {
        match self {
            Answer::AllStay => vec![0],
            Answer::Loses(key) => [&[1], &key.0.to_le_bytes()[..]].concat(),
            Answer::Unknown => Vec::new(),
        }
    }

    fn decode(bytes: &[u8]) -> Answer {
        let mut reader = Reader::new(bytes);
        match (reader.u8(), reader.u32()) {
            (Ok(0), _) => Answer::AllStay,
            (Ok(1), Ok(key)) => Answer::Loses(PartitionKey(key)),
            _ => Answer::Unknown,
        }
    }
}
