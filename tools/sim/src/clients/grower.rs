//! Adds partitions to a topic that a consumer group reads, and deletes their first records. It
//! checks that the group is told to begin each added partition at its log start, and no other.
//!
//! Other clients leave this topic alone, because they expect a fixed number of partitions.

use bytes::Bytes;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteRecordsRequest, DeleteRecordsResponse, GroupId,
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};

use crate::base::{MS, PartitionId, SECOND, ShardAddress};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{lone_record, new_topic, produce_request};
use crate::kafka::{RecordId, Reply, What, response, text};
use crate::world::World;

/// The name of the topic, and of its group.
const NAME: &str = "growing";
/// The topic begins with a partition in which the group commits, and one in which it doesn't.
const PARTITIONS_FIRST: usize = 2;
const PARTITIONS_MAX: usize = 5;
const COMMITTED: i64 = 7;
/// The number by which the checkers know this client's records.
const PRODUCER: u32 = 900_002;
const TIMEOUT_MS: i32 = 1000;
/// How long the client waits for a response, in nanoseconds.
const RESPONSE_TIMEOUT: u64 = 2 * SECOND;
/// How long a coordinator waits for a log start, with an allowance for a fast clock.
const GUESS_AFTER: u64 = 900 * MS;

/// The client that adds partitions. It asks any shard, until one happens to be the right one.
#[derive(Debug, Default)]
pub struct Grower {
    has_committed: bool,
    /// The log start of each partition, as far as its deletions are acknowledged.
    starts: [i64; PARTITIONS_MAX],
    asked: Option<Request>,
    answer: Option<Bytes>,
    sent_at: u64,
    answered_at: u64,
    sequence: u64,
}

#[derive(Clone, Copy, Debug)]
enum Request {
    Commit,
    DeleteRecords(PartitionId),
    /// OffsetFetch for the topic with this id.
    Offsets([u8; 16], ShardAddress),
}

impl Grower {
    fn ask(&mut self, world: &mut World, link: &mut Link) -> Option<Request> {
        let connection = link.roam(world, 30)?;
        let place = link.place(world)?;
        // A shard is only asked about the partitions that it has heard of.
        let catalog = world.running(place)?.shard.catalog();
        let Some(topic) = catalog.topic(NAME.as_bytes()) else {
            let settings = [("retention.ms", "-1".to_owned())];
            let request = new_topic(NAME, PARTITIONS_FIRST as i32, &settings, TIMEOUT_MS);
            world.ask(connection, 7, What::Reuse, None, &request);
            return None;
        };
        let id = topic.id.0;
        let count = topic.partitions.len();
        if !self.has_committed {
            world.ask(connection, 8, What::Reuse, None, &commit());
            return Some(Request::Commit);
        }
        let newest = (id, count as i32 - 1);
        match world.random.below(100) {
            0..10 if count < PARTITIONS_MAX => {
                world.ask(connection, 3, What::Reuse, None, &grow(count + 1));
                None
            }
            10..30 => {
                self.sequence += 1;
                let record = RecordId { producer: PRODUCER, sequence: self.sequence };
                let request = produce_request(NAME, &[lone_record(world, newest, record)]);
                let request = request.with_acks(-1).with_timeout_ms(TIMEOUT_MS);
                world.ask(connection, 9, What::Reuse, None, &request);
                None
            }
            30..50 => {
                let offset = self.starts[count - 1] + 1;
                world.checks.visibility.deletes(newest, offset);
                world.ask(connection, 2, What::Reuse, None, &delete_before(newest.1, offset));
                Some(Request::DeleteRecords(newest))
            }
            _ => {
                world.ask(connection, 5, What::Reuse, None, &offsets(count));
                Some(Request::Offsets(id, place))
            }
        }
    }

    fn read(&mut self, world: &World, asked: Request, frame: &Bytes) -> Result<(), String> {
        match asked {
            Request::Commit => {
                let told: OffsetCommitResponse = response(8, frame)?;
                let mut parts = told.topics.iter().flat_map(|topic| &topic.partitions);
                self.has_committed = parts.any(|part| part.error_code == 0);
            }
            Request::DeleteRecords((_, number)) => {
                let told: DeleteRecordsResponse = response(2, frame)?;
                let parts = told.topics.iter().flat_map(|topic| &topic.partitions);
                for part in parts.filter(|part| part.error_code == 0) {
                    self.starts[number as usize] = part.low_watermark;
                }
            }
            Request::Offsets(id, place) => self.check(world, id, place, &response(5, frame)?)?,
        }
        Ok(())
    }

    fn check(
        &self,
        world: &World,
        id: [u8; 16],
        place: ShardAddress,
        told: &OffsetFetchResponse,
    ) -> Result<(), String> {
        // A leader that was replaced, and doesn't know it yet, may tell an earlier state.
        let consensus = &world.checks.consensus;
        let leads = |group: u32| consensus.led_since(place.node, group, self.sent_at);
        if told.error_code != 0 || !consensus.coordinator_for(NAME).is_some_and(leads) {
            return Ok(());
        }
        for part in told.topics.iter().flat_map(|topic| &topic.partitions) {
            let number = part.partition_index;
            let offset = part.committed_offset;
            let partition = (id, number);
            let is_current = world.is_calm_since(self.sent_at)
                || consensus.group_of(&partition).is_some_and(leads);
            // A coordinator that has waited for the partition's leader in vain guesses 0.
            let is_guess = offset == 0 && self.answered_at >= self.sent_at + GUESS_AFTER;
            let lowest = if is_current && !is_guess { self.starts[number as usize] } else { 0 };
            let right = match number as usize {
                0 => COMMITTED..=COMMITTED,
                1..PARTITIONS_FIRST => -1..=-1,
                _ => lowest..=world.checks.visibility.deletable(&partition),
            };
            if !right.contains(&offset) {
                return Err(format!(
                    "groups: {NAME} is told to begin partition {number} at {offset}, and not in \
                     {right:?}"
                ));
            }
        }
        Ok(())
    }
}

fn commit() -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(COMMITTED);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text(NAME).into())
        .with_partitions(vec![partition]);
    OffsetCommitRequest::default().with_group_id(GroupId(text(NAME))).with_topics(vec![topic])
}

fn grow(count: usize) -> CreatePartitionsRequest {
    let topic = CreatePartitionsTopic::default()
        .with_name(text(NAME).into())
        .with_count(count as i32)
        .with_assignments(None);
    CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS)
}

fn delete_before(number: i32, offset: i64) -> DeleteRecordsRequest {
    let wanted = DeleteRecordsPartition::default().with_partition_index(number).with_offset(offset);
    let topic =
        DeleteRecordsTopic::default().with_name(text(NAME).into()).with_partitions(vec![wanted]);
    DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS)
}

fn offsets(count: usize) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(text(NAME).into())
        .with_partition_indexes((0..count as i32).collect());
    OffsetFetchRequest::default().with_group_id(GroupId(text(NAME))).with_topics(Some(vec![topic]))
}

impl Behaviour for Grower {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        if !link.waits_until(world, self.sent_at + RESPONSE_TIMEOUT) {
            if let Some((asked, frame)) = self.asked.zip(self.answer.take()) {
                self.read(world, asked, &frame)?;
            }
            self.asked = self.ask(world, link);
            self.sent_at = world.now;
        }
        Ok(Some(40 * MS))
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        if let Reply::Frame(frame) = reply {
            self.answered_at = world.now;
            self.answer = Some(frame);
        }
    }
}
