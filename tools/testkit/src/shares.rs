//! The requests of share groups, and a consumer that sends them. Its waits go from deadline to
//! deadline, so a timer that a shard forgets makes a test fail.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::cluster::clients::PATIENCE_MS;
use crate::errors::errors;
use crate::requests::{each, text};
use crate::transactions::Partition;
use crate::wire::{decode, frame, with_length};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::batches;
use hutong_protocol::kafka::share::{self, Flags, Verdict};
use hutong_protocol::kafka::share_offsets::{QUEUE_STATE_TAG, QueueState};
use hutong_protocol::kafka::unpack::Unpacked;
use hutong_protocol::model::ids::ConnectionId;

/// A verdict on the offsets from a first to a last one.
pub type Ack = (i64, i64, Verdict);

/// A heartbeat. With epoch 0 it names these topics.
pub fn beat(group: &str, member: &str, epoch: i32, topics: &[&str]) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(text(group))
        .with_member_id(text(member))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names((epoch == 0).then(|| each(topics, |name| name)))
}

pub fn describe_share_group(group: &str) -> ShareGroupDescribeRequest {
    ShareGroupDescribeRequest::default().with_group_ids(vec![text(group)])
}

/// A fetch that opens a session for one partition, and doesn't wait.
pub fn share_fetch(group: &str, member: &str, (id, number): (Uuid, i32)) -> ShareFetchRequest {
    let partition = share_fetch_request::FetchPartition::default().with_partition_index(number);
    let topic = share_fetch_request::FetchTopic::default().with_topic_id(id);
    ShareFetchRequest::default()
        .with_group_id(Some(text(group)))
        .with_member_id(Some(text(member)))
        .with_max_bytes(50 << 20)
        .with_max_records(500)
        .with_topics(vec![topic.with_partitions(vec![partition])])
}

/// A request that closes the session, unless it gets another epoch.
pub fn share_acknowledge(
    group: &str,
    member: &str,
    (id, number): (Uuid, i32),
    acks: &[Ack],
) -> ShareAcknowledgeRequest {
    use share_acknowledge_request::*;
    let batches = acks.iter().map(|(first, last, verdict)| {
        let batch =
            AcknowledgementBatch::default().with_first_offset(*first).with_last_offset(*last);
        batch.with_acknowledge_types(vec![*verdict as i8])
    });
    let partition = AcknowledgePartition::default().with_partition_index(number);
    let partitions = vec![partition.with_acknowledgement_batches(batches.collect())];
    ShareAcknowledgeRequest::default()
        .with_group_id(Some(text(group)))
        .with_member_id(Some(text(member)))
        .with_share_session_epoch(share::CLOSING_EPOCH)
        .with_topics(vec![
            AcknowledgeTopic::default().with_topic_id(id).with_partitions(partitions),
        ])
}

pub fn share_offsets(
    group: &str,
    (topic, number): (&str, i32),
) -> DescribeShareGroupOffsetsRequest {
    use describe_share_group_offsets_request::*;
    let topic = DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(text(topic));
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(text(group));
    let group = group.with_topics(Some(vec![topic.with_partitions(vec![number])]));
    DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])
}

pub fn alter_start(
    group: &str,
    (topic, number): (&str, i32),
    start: i64,
) -> AlterShareGroupOffsetsRequest {
    use alter_share_group_offsets_request::*;
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(number);
    let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text(topic));
    let topic = topic.with_partitions(vec![partition.with_start_offset(start)]);
    AlterShareGroupOffsetsRequest::default().with_group_id(text(group)).with_topics(vec![topic])
}

pub fn delete_share_offsets(group: &str, topic: &str) -> DeleteShareGroupOffsetsRequest {
    use delete_share_group_offsets_request::*;
    let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(text(topic));
    DeleteShareGroupOffsetsRequest::default().with_group_id(text(group)).with_topics(vec![topic])
}

/// The frame of a request of a share group in any version, even one that the codec lacks.
pub fn share_frame<R: Request>(version: i16, request: &R, flags: Flags) -> Vec<u8> {
    let known = version.min(R::VERSIONS.max);
    let mut whole = frame(known, request);
    let mut body = Vec::new();
    request.encode(&mut body, known).expect("it fits its version");
    whole.truncate(whole.len() - body.len());
    whole[6..8].copy_from_slice(&version.to_be_bytes());
    if version >= share::FLAGS_FROM {
        share::add_flags(R::KEY, &mut body, flags).expect("it has a place for them");
    }
    with_length(&[&whole[4..], &body].concat())
}

/// Decodes the answer to such a frame. The lag of version 1 is taken out if there is one partition.
pub fn share_answer<R: Request>(version: i16, answer: Bytes) -> R::Response {
    const HEADER_BYTES: usize = 5;
    let header = &answer[..HEADER_BYTES];
    let mut body = answer[HEADER_BYTES..].to_vec();
    match (R::KEY, version) {
        (share::ACKNOWLEDGE_KEY, share::FLAGS_FROM..) => {
            body = share::without_lock_duration(&body).expect("it has one").into();
        }
        (share::DESCRIBE_OFFSETS_KEY, share::LAG_FROM..) => {
            // Each length is one byte, and one more than what it counts.
            let topics_at = 5 + usize::from(body[5]);
            if body[topics_at] > 1 {
                let lag_at = topics_at + 1 + usize::from(body[topics_at + 1]) + 16 + 1 + 4 + 8 + 4;
                body.drain(lag_at..lag_at + 8);
            }
        }
        _ => {}
    }
    decode(version.min(R::VERSIONS.max), [header, &body].concat().into())
}

/// What a fetch has brought.
#[derive(Debug, Default)]
pub struct Got {
    /// The offset and the delivery count of each acquired record.
    pub records: Vec<(i64, i16)>,
    pub values: Vec<Bytes>,
    /// The size of the batches.
    pub bytes: usize,
    /// All error codes of the response.
    pub errors: Vec<i16>,
    /// How many milliseconds it was waited for.
    pub ms: u64,
}

impl Got {
    pub fn offsets(&self) -> Vec<i64> {
        self.records.iter().map(|(offset, _)| *offset).collect()
    }

    /// The same verdict on each record.
    pub fn all(&self, verdict: Verdict) -> Vec<Ack> {
        self.records.iter().map(|(offset, _)| (*offset, *offset, verdict)).collect()
    }

    /// Each acquired offset must have its record, since the broker finishes gaps by itself.
    fn of(response: &ShareFetchResponse, ms: u64) -> Got {
        let mut got = Got { errors: errors(response), ms, ..Got::default() };
        for part in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let bytes = part.records.clone().unwrap_or_default();
            let mut all = Vec::new();
            for (place, _) in batches(&bytes) {
                let batch = Unpacked::new(&bytes[place], &mut { u64::MAX }).expect("a sound batch");
                let records = batch.records().map(|record| record.expect("a sound record"));
                all.extend(
                    records.map(|it| {
                        (it.offset, Bytes::copy_from_slice(it.value.unwrap_or_default()))
                    }),
                );
            }
            assert!(all.is_sorted_by(|a, b| a.0 < b.0), "records come once, and in order");
            let ranges = &part.acquired_records;
            assert!(ranges.is_sorted_by(|a, b| a.last_offset < b.first_offset), "{ranges:?}");
            for range in ranges {
                for offset in range.first_offset..=range.last_offset {
                    let at = all.binary_search_by_key(&offset, |it| it.0).expect("its record");
                    got.records.push((offset, range.delivery_count));
                    got.values.push(all[at].1.clone());
                }
            }
            got.bytes += bytes.len();
        }
        got
    }
}

/// A consumer of one partition, with a session at its leader.
pub struct Worker {
    pub group: String,
    pub member: String,
    pub partition: (Uuid, i32),
    pub connection: ConnectionId,
    pub epoch: i32,
}

impl Worker {
    /// Joins a group and waits for its subscription. Its first fetch will open its session.
    pub fn join(cluster: &mut Cluster, group: &str, partition: Partition) -> Worker {
        let member = format!("member-{}", cluster.sockets.len());
        for _ in 0..100 {
            let answer = cluster.ask_coordinator(group, &beat(group, &member, 0, &[partition.0]));
            if answer.assignment.is_some_and(|it| !it.topic_partitions.is_empty()) {
                let group = group.to_owned();
                let leader = cluster.leader_of(partition);
                let partition = (cluster.topic_id(partition.0), partition.1);
                return Worker {
                    group,
                    member,
                    partition,
                    connection: cluster.new_connection(leader),
                    epoch: 0,
                };
            }
            cluster.run_ms(10);
        }
        panic!("{member} of {group} gets no partitions");
    }

    /// Closes the session, and leaves the group.
    pub fn leave(mut self, cluster: &mut Cluster) {
        if self.epoch > 0 {
            self.epoch = share::CLOSING_EPOCH;
            assert_eq!(self.ack(cluster, &[]), ErrorCode::NONE);
        }
        cluster.ask_coordinator(&self.group, &beat(&self.group, &self.member, -1, &[]));
    }

    /// The session's next request, for up to `records` records.
    pub fn request(&mut self, records: i32, wait_ms: i32, acks: &[Ack]) -> ShareFetchRequest {
        let mut request = share_fetch(&self.group, &self.member, self.partition);
        let batches = acks.iter().map(|(first, last, verdict)| {
            let batch =
                share_fetch_request::AcknowledgementBatch::default().with_first_offset(*first);
            batch.with_last_offset(*last).with_acknowledge_types(vec![*verdict as i8])
        });
        request.topics[0].partitions[0].acknowledgement_batches = batches.collect();
        self.epoch += 1;
        request
            .with_share_session_epoch(self.epoch - 1)
            .with_max_records(records)
            .with_max_wait_ms(wait_ms)
    }

    /// Sends a fetch, whose result is for [`Worker::result`].
    pub fn begin(&mut self, cluster: &mut Cluster, records: i32, wait_ms: i32, acks: &[Ack]) {
        let request = self.request(records, wait_ms, acks);
        cluster.write(self.connection, &share_frame(2, &request, Flags::default()));
    }

    /// The result of the last fetch, if it comes within this time.
    pub fn result(&self, cluster: &mut Cluster, ms: u64) -> Option<Got> {
        let (answer, ms) = cluster.answer_within(self.connection, ms)?;
        Some(Got::of(&share_answer::<ShareFetchRequest>(2, answer), ms))
    }

    /// Fetches, and expects no error.
    #[track_caller]
    pub fn fetch(
        &mut self,
        cluster: &mut Cluster,
        records: i32,
        wait_ms: i32,
        acks: &[Ack],
    ) -> Got {
        self.begin(cluster, records, wait_ms, acks);
        let got = self.result(cluster, wait_ms as u64 + PATIENCE_MS).expect("an answer");
        assert!(got.errors.is_empty(), "{got:?}");
        got
    }

    /// Takes what is there now.
    #[track_caller]
    pub fn poll(&mut self, cluster: &mut Cluster, records: i32) -> Got {
        self.fetch(cluster, records, 0, &[])
    }

    /// Accepts all that is there now, and returns it in the order in which it came.
    #[track_caller]
    pub fn drain(&mut self, cluster: &mut Cluster) -> Vec<(i64, i16)> {
        let mut all = Vec::new();
        let mut got = self.poll(cluster, 500);
        while !got.records.is_empty() {
            all.extend(&got.records);
            got = self.fetch(cluster, 500, 0, &got.all(Verdict::Accept));
        }
        all
    }

    /// Acknowledges, and returns the first error.
    #[track_caller]
    pub fn ack(&mut self, cluster: &mut Cluster, acks: &[Ack]) -> ErrorCode {
        self.begin_ack(cluster, acks);
        self.ack_result(cluster, PATIENCE_MS).expect("an answer")
    }

    pub fn begin_ack(&mut self, cluster: &mut Cluster, acks: &[Ack]) {
        let request = share_acknowledge(&self.group, &self.member, self.partition, acks);
        let flags =
            Flags { acquire_mode: 0, is_renewal: acks.iter().any(|it| it.2 == Verdict::Renew) };
        cluster.write(
            self.connection,
            &share_frame(2, &request.with_share_session_epoch(self.epoch), flags),
        );
        self.epoch += 1;
    }

    pub fn ack_result(&self, cluster: &mut Cluster, ms: u64) -> Option<ErrorCode> {
        let answer = share_answer::<ShareAcknowledgeRequest>(
            2,
            cluster.answer_within(self.connection, ms)?.0,
        );
        Some(ErrorCode(errors(&answer).first().copied().unwrap_or(0)))
    }
}

impl Cluster {
    /// The next frame on a connection, and how many milliseconds have passed until it came.
    fn answer_within(&mut self, connection: ConnectionId, ms: u64) -> Option<(Bytes, u64)> {
        let ms = self.pass_until(ms, |cluster| !cluster.sockets[&connection].answers.is_empty());
        Some((self.take_answer(connection)?, ms))
    }

    /// Asks the coordinator of a group, in the newest version that the codec knows.
    #[track_caller]
    pub fn ask_coordinator<R: Request>(&mut self, group: &str, request: &R) -> R::Response {
        let node = self.coordinator_of(group);
        self.call(node, R::VERSIONS.max, request)
    }

    /// The state of a share group's queue, if it has begun.
    #[track_caller]
    pub fn queue(&mut self, group: &str, partition: Partition) -> Option<QueueState> {
        let answer = self.ask_coordinator(group, &share_offsets(group, partition));
        assert!(errors(&answer).is_empty(), "{answer:?}");
        let found = &answer.groups[0].topics[0].partitions[0];
        let field = found.unknown_tagged_fields.get(&QUEUE_STATE_TAG);
        let state = field.map(|bytes| QueueState::of_field(bytes).expect("a state"));
        assert_eq!(found.start_offset, state.map_or(-1, |state| state.start));
        state
    }
}
