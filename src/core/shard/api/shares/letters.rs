//! Writes dead letters. A record that a queue has given up on is *dying* until its dead letter is
//! written. This file reads such records, and finds or creates the partition for their letters.

use super::Sharing;
use super::spot::Spot;
use crate::metadata::{Command, Destination, NewLetterTopic, Topic};
use crate::queues::{LetterSource, Letters, QueueId};
use crate::shard::api::fetch::{Read, ReadFor, ReadResult};
use crate::shard::boundary::output::{LogLevel, Output};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::ENTRY_BYTES_TARGET;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, TopicId};

/// How many batches of dead letters a Raft group writes in one turn.
const LETTER_BATCHES_PER_TURN: usize = 4;

/// How soon a change of the catalog for a subscription's dead letters is proposed again.
const PROPOSAL_PAUSE_MS: u32 = 1_000;

/// Why a queue's dead letters can't be written now: the step that an operator must take, or `None`
/// if the obstacle goes away by itself.
type Obstacle = Option<String>;

impl Spot<'_> {
    /// Whether the records that the queue gives up on get dead letters.
    ///
    /// By default, a record in a dead-letter topic gets no second dead letter, since it stays in
    /// that topic. It does get one if the topic deletes finished records.
    pub(super) fn has_letters(&self) -> bool {
        let config = &self.topic.config;
        self.letter_topic().is_some() || !config.takes_letters || config.drops_finished
    }

    /// Whether the queue's dead letters in `topic` contain copies of their records. If the source
    /// topic has a deadline for erasing compacted values, they do so by default only in an
    /// automatically created dead-letter topic, since only that one keeps the same deadline.
    fn copies_into(&self, topic: &Topic) -> bool {
        self.config.letters_copy.unwrap_or_else(|| {
            self.topic.config.deadline_ms().is_none() || topic.follows(self.topic)
        })
    }
}

impl<'a> Sharing<'a> {
    /// If the share group's settings name a dead-letter topic, makes sure that this topic gets a
    /// partition in the queue's Raft group. Its consumers then know the partition long before the
    /// first dead letter.
    pub(super) fn expect_letters(&mut self, spot: &Spot<'_>) {
        let named = spot.letter_topic().and_then(|name| self.catalog.topic(name.as_bytes()));
        if let Some(topic) = named.filter(|topic| topic.refuses_letters().is_none()) {
            self.partition_beside(spot, topic).ok();
        }
    }

    /// The topic and the partition for a queue's dead letters. If either is missing, this proposes
    /// the necessary change to the catalog and returns an error.
    fn letter_partition(&mut self, spot: &Spot<'_>) -> Result<(&'a Topic, PartitionKey), Obstacle> {
        let subscription = (spot.topic.id, spot.id.subscription);
        let command =
            match self.catalog.letter_destination(spot.group, spot.letter_topic(), spot.topic) {
                Destination::Topic(topic) => {
                    self.state.preparing.remove(&subscription);
                    return Ok((topic, self.partition_beside(spot, topic)?));
                }
                Destination::Blocked(cure) => return Err(Some(cure)),
                Destination::Unlisted(command) => command,
                Destination::Missing => Command::CreateLetterTopic(NewLetterTopic {
                    id: TopicId(self.random.uuid()),
                    share_group: spot.group.to_owned(),
                    source: spot.topic.id,
                    group: spot.place.group,
                }),
            };
        let now = self.now.time;
        let preparing = &mut self.state.preparing;
        if preparing.get(&subscription).is_some_and(|again| now < *again) {
            return Err(None);
        }
        self.catalog.check(&command).map_err(|why| format!("they can't get a topic. {why}"))?;
        preparing.retain(|_, again| now < *again);
        preparing.insert(subscription, now.after_ms(PROPOSAL_PAUSE_MS));
        if let Command::CreateLetterTopic(new) = &command
            && let Ok((name, _)) = self.catalog.checked_letter_topic(new)
        {
            let line = format!(
                "share group {:?} has given up a record of topic {}, and asks for the topic {name} \
                 for such dead letters",
                spot.group, spot.topic.name
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
        }
        self.state.proposals.push(command);
        Err(None)
    }

    /// The partition of `topic` in the queue's own Raft group. There, one journal entry can both
    /// write a dead letter and finish its record. If the topic has no such partition, one is
    /// proposed.
    fn partition_beside(
        &mut self,
        spot: &Spot<'_>,
        topic: &Topic,
    ) -> Result<PartitionKey, Obstacle> {
        let name = &topic.name;
        let group = spot.place.group;
        let mut beside = topic.partitions.iter().filter(|placement| placement.group == group);
        let count = beside.clone().count();
        if let Some(place) = beside.nth(spot.partition as usize % count.max(1)) {
            let log = &self.groups.get(group).ok_or(None)?.log;
            return if log.is_open(place, self.catalog.version) {
                Ok(place.key)
            } else {
                Err(None)
            };
        }
        let command = Command::AddPartitionIn { id: topic.id, group };
        self.catalog.check(&command).map_err(|why| format!("topic {name} can't grow. {why}"))?;
        if self.state.maintenance.proposed.insert((topic.id, group)) {
            self.state.proposals.push(command);
            let line = format!(
                "topic {name} gets a partition in Raft group {group}, for the dead letters of \
                 partition {} of topic {}",
                spot.partition, spot.topic.name
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
        }
        Err(None)
    }

    /// Writes some of the dead letters that are due. Returns whether more could follow at once.
    pub(super) fn write_letters(&mut self, raft_group: RaftGroupId) -> bool {
        for _ in 0..LETTER_BATCHES_PER_TURN {
            let log = &mut self.groups.get_mut(raft_group).expect("it has a leader").log;
            let maintenance = &mut self.state.maintenance;
            let leader = log.leaders.queues.leader.as_deref().expect("it has a leader");
            if !leader.has_dying()
                || self.config.is_frozen
                || leader.is_far_ahead()
                || log.refuses_records(0)
                || maintenance.reading.contains(&raft_group)
            {
                return false;
            }
            let leader = log.leaders.queues.leader.as_mut().expect("it has a leader");
            maintenance.last_written = leader.take_dying(maintenance.last_written);
            let id = maintenance.last_written.expect("it has one");
            match self.read_dying(id) {
                Some(Some(found)) => self.on_dying_found(raft_group, id, found),
                Some(None) => drop(self.state.maintenance.reading.insert(raft_group)),
                None => self.leader(raft_group).expect("it has a leader").block(id),
            }
        }
        true
    }

    /// Reads a queue's next records that wait for a dead letter. `None` if no letters can be
    /// written for the queue now, and `Some(None)` if the result comes later.
    fn read_dying(&mut self, id: QueueId) -> Option<Option<Result<ReadResult, ErrorCode>>> {
        let spot = Spot::of_queue(self.catalog, id)?;
        let (offsets, log_start) = spot.with(self.groups, self.now, |live, env| {
            if !env.rules.has_letters {
                live.bury();
            }
            Some((live.next_dying()?, env.log_start))
        })??;
        let topic = match self.letter_partition(&spot) {
            Ok((topic, _)) => topic,
            Err(cure) => {
                let what = format!("has records that wait for their dead letters: {}", cure?);
                self.warn(&spot, &what);
                return None;
            }
        };
        if !spot.copies_into(topic) {
            return Some(Some(Ok(ReadResult::nothing(offsets))));
        } else if offsets.start < log_start {
            return Some(Some(Ok(ReadResult::nothing(offsets.start..offsets.end.min(log_start)))));
        }
        let place = spot.place;
        let bytes_max = Some(ENTRY_BYTES_TARGET);
        let now = self.now.time;
        let read = Read { place, offsets, bytes_max, committed_only: false, since: None };
        let (fetches, mut context) = self.fetching();
        Some(fetches.read_for_broker(now, ReadFor::Letters(place.group, id), read, &mut context))
    }

    /// Writes the dead letters of records that have just been read.
    pub(super) fn on_dying_found(
        &mut self,
        raft_group: RaftGroupId,
        id: QueueId,
        found: Result<ReadResult, ErrorCode>,
    ) {
        self.state.maintenance.reading.remove(&raft_group);
        // The bucket is slow, but its read goes on. The queue is retried right after the other
        // queues. If it were blocked until a later retry, the data would have left the cache again
        // by then.
        if matches!(found, Err(ErrorCode::REQUEST_TIMED_OUT)) {
            return self.leader(raft_group).into_iter().for_each(|leader| leader.try_again(id));
        }
        let written = Spot::of_queue(self.catalog, id).zip(found.ok()).and_then(|(spot, found)| {
            let (_, partition) = self.letter_partition(&spot).ok()?;
            // The bytes read serve as an estimate of the disk space needed. A dead letter is no
            // larger than its batch, unless that batch was compressed.
            let bytes = found.pieces.iter().map(|piece| piece.end - piece.start).sum();
            self.groups.get(raft_group).filter(|group| !group.log.refuses_records(bytes))?;
            let topic = &spot.topic.name;
            let group = spot.group;
            let source = &format!("{}/{}", self.cluster.id(), spot.topic.id);
            let origin = LetterSource { topic, partition: spot.partition, group, source };
            self.state.lines.wake(spot.named(), group);
            spot.with_letters(self.groups, self.now, |live, env| {
                let covered = found.covered.clone();
                let now_ms = env.now.wallclock.0;
                let batch = live.write_letters(origin, covered, found.batches(), now_ms);
                (batch.is_some(), batch.map(|batch| Letters { partition, batch }))
            })
        });
        if written != Some(true) {
            self.leader(raft_group).into_iter().for_each(|leader| leader.block(id));
        }
    }
}
