//! A coordinator asks the leaders of new partitions for their log starts, to answer OffsetFetch.
//!
//! Offset 0 wouldn't do. If the first records are gone, it is out of range, and most consumers then
//! skip to the end. But a partition without a leader must not stop its group in the others. So
//! after a second the coordinator *guesses* 0, and announces that until a leader has heard it. That
//! leader then serves a fetch from offset 0 at its log start (`fetch/guessed_starts`).
//!
//! A message first goes to the shard of this node that runs the receiving Raft group, or would run
//! it. Only that shard is sure to have a connection to the group's leader on another node.
//! `docs/dev/peer-protocol.md` has the bytes.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::OffsetFetchRequest;

use super::new_partitions::new_partitions;
use super::{Coordination, group_of};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, read_list};
use hutong_protocol::model::ids::{FirstKey, PartitionKey, RaftGroupId, shard_of_group};
use hutong_protocol::model::time::Time;

/// How long a coordinator waits for the partitions' leaders before it asks again, and how many
/// times it asks.
const ASK_MS: u32 = 250;
const ASKS_MAX: u32 = 4;

/// The number of the questions that announce guesses. Nodes of release 0.6.0 answer them like any
/// other question.
const ANNOUNCEMENT: u64 = 0;

/// How many partitions one message is about at most.
const PARTITIONS_PER_MESSAGE: usize = 10_000;

/// The log starts that a response needs.
#[derive(Debug, Default)]
pub(super) struct LogStarts {
    known: BTreeMap<FirstKey, Option<i64>>,
}

impl LogStarts {
    /// A partition's log start, if its leader has told it. Otherwise it is noted as needed.
    pub(super) fn get(&mut self, key: FirstKey) -> Option<i64> {
        *self.known.entry(key).or_default()
    }

    /// The partitions whose log starts are needed, and still unknown.
    pub(super) fn missing(&self) -> impl Iterator<Item = FirstKey> {
        self.known.iter().filter(|(_, start)| start.is_none()).map(|(key, _)| *key)
    }
}

/// An OffsetFetch request that waits for log starts.
#[derive(Debug)]
pub(super) struct WaitingOffsetFetch {
    request_context: RequestContext,
    request: OffsetFetchRequest,
    starts: LogStarts,
    pub(super) ask_at: Time,
    asks: u32,
}

/// The partitions whose log starts this shard has guessed, and whose leaders haven't heard of that.
#[derive(Debug, Default)]
pub(super) struct Guesses {
    keys: BTreeSet<FirstKey>,
    announce_at: Time,
}

impl Guesses {
    /// When the guesses are next announced, if there are any.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        (!self.keys.is_empty()).then_some(self.announce_at)
    }

    fn add(&mut self, keys: impl Iterator<Item = FirstKey>, now: Time) {
        if self.keys.is_empty() {
            self.announce_at = now.after_ms(ASK_MS);
        }
        self.keys.extend(keys);
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum LogStartsMessage {
    /// Asks for the log starts of partitions. The answer goes to the leader of the group `from`.
    Question { number: u64, from: RaftGroupId, keys: Vec<PartitionKey> },
    /// The log starts of those partitions that the leader has.
    Answer { number: u64, starts: Vec<(PartitionKey, i64)> },
}

impl LogStartsMessage {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            LogStartsMessage::Question { number, from, keys } => {
                out.push(1);
                out.extend(number.to_le_bytes());
                out.extend(from.0.to_le_bytes());
                put_list(&mut out, keys, |out, key| out.extend(key.0.to_le_bytes()));
            }
            LogStartsMessage::Answer { number, starts } => {
                out.push(2);
                out.extend(number.to_le_bytes());
                put_list(&mut out, starts, |out, (key, start)| {
                    out.extend(key.0.to_le_bytes());
                    out.extend(start.to_le_bytes());
                });
            }
        }
        out
    }

    fn decode(bytes: &[u8]) -> Result<LogStartsMessage, DecodeError> {
        let key = |reader: &mut Reader<'_>| reader.u32().map(PartitionKey);
        let start = |reader: &mut Reader<'_>| Ok((key(reader)?, reader.i64()?));
        let reader = &mut Reader::new(bytes);
        let message = match (reader.u8()?, reader.u64()?) {
            (1, number) => {
                let from = RaftGroupId(reader.u32()?);
                let keys = read_list(reader, PARTITIONS_PER_MESSAGE, key)?;
                LogStartsMessage::Question { number, from, keys }
            }
            (2, number) => {
                let starts = read_list(reader, PARTITIONS_PER_MESSAGE, start)?;
                LogStartsMessage::Answer { number, starts }
            }
            (tag, _) => return Err(DecodeError::UnknownTag { what: "message about starts", tag }),
        };
        reader.end().map(|()| message)
    }
}

impl Coordination<'_> {
    /// Lets an OffsetFetch request wait for the log starts that its response lacks.
    pub(super) fn wait_for_starts(
        &mut self,
        request_context: RequestContext,
        request: OffsetFetchRequest,
        starts: LogStarts,
    ) {
        self.connections.hold(request_context.id);
        // The number is random, so that an answer meant for another coordinator matches no request.
        let number = self.random.next_u64().max(ANNOUNCEMENT + 1);
        let question =
            WaitingOffsetFetch { request_context, request, starts, ask_at: self.now.time, asks: 0 };
        self.state.questions.insert(number, question);
        self.ask_leaders(number);
    }

    /// Asks the leaders again for the log starts that are overdue. A request that has asked too
    /// often is answered with guesses.
    #[cold]
    pub(super) fn repeat_questions(&mut self) {
        let all = self.state.questions.iter();
        let due = all.filter(|(_, question)| question.ask_at <= self.now.time);
        for number in Vec::from_iter(due.map(|(number, _)| *number)) {
            self.ask_leaders(number);
        }
    }

    fn ask_leaders(&mut self, number: u64) {
        let Some(question) = self.state.questions.get_mut(&number) else { return };
        question.ask_at = self.now.time.after_ms(ASK_MS);
        question.asks += 1;
        let keys = Vec::from_iter(question.starts.missing());
        if question.asks > ASKS_MAX || !self.ask_for(number, keys) {
            self.end_question(number);
        }
    }

    /// Sends a question to the leaders of partitions. Returns false if there is nobody to ask, or
    /// this shard has no coordinator any more.
    fn ask_for(&mut self, number: u64, keys: Vec<FirstKey>) -> bool {
        let from = self.groups.coordinators().next().map(|(group, _)| group.log.id);
        let Some(from) = from else { return false };
        // Look the partitions up again, since one may have moved since the last attempt.
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        let keys = keys.into_iter().map(|key| self.catalog.present_key(key));
        for place in keys.filter_map(|key| self.catalog.placement(key)) {
            by_group.entry(place.group).or_default().push(place.key);
        }
        for (to, keys) in &by_group {
            for keys in keys.chunks(PARTITIONS_PER_MESSAGE).map(<[_]>::to_vec) {
                self.send(*to, &LogStartsMessage::Question { number, from, keys });
            }
        }
        !by_group.is_empty()
    }

    /// Tells the partitions' leaders that consumers may have offset 0 in place of the log starts.
    #[cold]
    pub(super) fn announce_guesses(&mut self) {
        let catalog = self.catalog;
        let guesses = &mut self.state.guesses;
        guesses.announce_at = self.now.time.after_ms(ASK_MS);
        guesses.keys.retain(|key| catalog.placement(catalog.present_key(*key)).is_some());
        let keys = Vec::from_iter(guesses.keys.iter().copied());
        if !self.ask_for(ANNOUNCEMENT, keys) {
            self.state.guesses.keys.clear();
        }
    }

    /// Announces the new partitions of all groups with members, because the last coordinator may
    /// have guessed their log starts.
    #[cold]
    pub(super) fn inherit_guesses(&mut self, raft_group: RaftGroupId) {
        let store = &group_of(self.groups, raft_group).log.stores.consumer_groups;
        let running = store.groups().filter(|(_, stored)| stored.member_count() > 0);
        let keys = running.flat_map(|(_, stored)| new_partitions(self.catalog, stored));
        self.state.guesses.add(keys, self.now.time);
    }

    fn end_question(&mut self, number: u64) {
        if let Some(WaitingOffsetFetch { request_context, request, mut starts, .. }) =
            self.state.questions.remove(&number)
        {
            let response = self.fetch_response(request_context, &request, &mut starts);
            self.connections.respond(request_context, &response);
            self.state.guesses.add(starts.missing(), self.now.time);
        }
    }

    fn send(&mut self, group: RaftGroupId, message: &LogStartsMessage) {
        let to = shard_of_group(group, self.config.shards);
        let message = message.encode();
        if to == self.config.shard {
            self.on_starts_message(group, &message, true);
        } else {
            let message = ShardMessage::Starts { group, message: message.into() };
            self.outputs.push_back(Output::SendShard { to, message });
        }
    }

    /// Handles a message for the leader of a group. One that comes from this node is passed on if
    /// another node leads the group.
    pub(crate) fn on_starts_message(&mut self, group: RaftGroupId, bytes: &[u8], is_own: bool) {
        let led = self.groups.get(group).map(|group| &group.log).filter(|log| log.is_serving());
        match (LogStartsMessage::decode(bytes), led) {
            (Ok(LogStartsMessage::Question { number, from, keys }), Some(log)) => {
                let partitions = keys.into_iter().filter_map(|key| log.partitions.by_key(key));
                let starts = partitions.map(|partition| (partition.key, partition.log_start().0));
                let starts = Vec::from_iter(starts);
                if number != ANNOUNCEMENT || self.accept_guesses(group, &starts) {
                    self.send(from, &LogStartsMessage::Answer { number, starts });
                }
            }
            (Ok(LogStartsMessage::Answer { number: ANNOUNCEMENT, starts }), Some(_)) => {
                for place in starts.iter().filter_map(|(key, _)| self.catalog.placement(*key)) {
                    self.state.guesses.keys.remove(&place.first_key);
                }
            }
            (Ok(LogStartsMessage::Answer { number, starts }), _)
                if self.state.questions.contains_key(&number) =>
            {
                self.on_starts(number, starts);
            }
            (Ok(_), None) if is_own => {
                if let Some(leader) = self.cluster.leading(group) {
                    self.peers.tell_starts(leader.node, group, bytes);
                }
            }
            _ => {}
        }
    }

    /// As the leader of partitions with these log starts, notes that offset 0 stands for them.
    /// Returns false if the leadership is too new for that.
    fn accept_guesses(&mut self, group: RaftGroupId, starts: &[(PartitionKey, i64)]) -> bool {
        let Some(log) = self.groups.get_mut(group).map(|group| &mut group.log) else {
            return false;
        };
        let Some(leader) = &mut log.leaders.consumer_groups.leader else { return false };
        leader.guessed_starts.retain(|key| log.partitions.slot(*key).is_some());
        let trimmed = starts.iter().filter(|(_, start)| *start > 0);
        leader.guessed_starts.extend(trimmed.map(|(key, _)| *key));
        true
    }

    fn on_starts(&mut self, number: u64, starts: Vec<(PartitionKey, i64)>) {
        let Some(question) = self.state.questions.get_mut(&number) else { return };
        for (key, start) in starts {
            if let Some(place) = self.catalog.placement(key) {
                question.starts.known.insert(place.first_key, Some(start));
            }
        }
        if question.starts.missing().next().is_none() {
            self.end_question(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_stay_what_they_are() {
        let number = 7;
        let key = PartitionKey(4);
        let question = LogStartsMessage::Question { number, from: RaftGroupId(2), keys: vec![key] };
        let answer = LogStartsMessage::Answer { number, starts: vec![(key, 9)] };
        let number = &number.to_le_bytes()[..];
        let list = &[1, 0, 0, 0, 4, 0, 0, 0][..];
        for (message, bytes) in [
            (question, [&[1][..], number, &[2, 0, 0, 0], list].concat()),
            (answer, [&[2][..], number, list, &9i64.to_le_bytes()].concat()),
        ] {
            assert_eq!(message.encode(), bytes);
            assert_eq!(LogStartsMessage::decode(&bytes), Ok(message));
            assert!((0..bytes.len()).all(|end| LogStartsMessage::decode(&bytes[..end]).is_err()));
        }
    }
}
