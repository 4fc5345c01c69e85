//! The only member of a classic consumer group. Like Java's, it reads in a fetch session, and only
//! names the partitions whose offsets have moved.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    FetchRequest, GroupId, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest,
    SyncGroupRequest, TopicName,
};

use crate::cluster::Cluster;
use crate::producer::{PARTITIONS, Producer};
use crate::support::frames::TOPIC;
use hutong_protocol::kafka::record_batch::batches;
use hutong_protocol::model::ids::ConnectionId;

const FETCH_VERSION: i16 = 16;

/// A consumer of all partitions. It has one connection for fetches, and one for its coordinator.
pub struct Consumer {
    fetching: ConnectionId,
    coordinator: ConnectionId,
    heartbeat: HeartbeatRequest,
    /// Its next fetch.
    fetch: FetchRequest,
    offsets: [i64; PARTITIONS],
}

impl Consumer {
    /// Joins the group.
    pub fn join(cluster: &mut Cluster, producer: &Producer) -> Consumer {
        let fetching = cluster.connect();
        let coordinator = cluster.connect();
        let group = GroupId("bench-group".into());
        let mut join = JoinGroupRequest::default()
            .with_group_id(group.clone())
            .with_session_timeout_ms(45_000)
            .with_rebalance_timeout_ms(300_000)
            .with_protocol_type("consumer".into())
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name("range".into())]);
        join.member_id = cluster.ask(coordinator, 9, &join).member_id;
        let joined = cluster.ask(coordinator, 9, &join);
        let sync = SyncGroupRequest::default()
            .with_group_id(group.clone())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone())
            .with_protocol_type(joined.protocol_type)
            .with_protocol_name(joined.protocol_name);
        let synced = cluster.ask(coordinator, 5, &sync);
        assert_eq!((joined.error_code, synced.error_code), (0, 0), "the consumer is a member");
        let heartbeat = HeartbeatRequest::default()
            .with_group_id(group)
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id);
        let topic = FetchTopic::default()
            .with_topic_id(producer.topic.topic_id)
            .with_partitions((0..PARTITIONS as i32).map(|number| wanted(number, 0)).collect());
        let fetch = FetchRequest::default()
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(50 << 20)
            .with_session_epoch(0)
            .with_topics(vec![topic]);
        Consumer { fetching, coordinator, heartbeat, fetch, offsets: [0; PARTITIONS] }
    }

    /// Sends a fetch, which waits until the producer has sent its next request.
    ///
    /// # Panics
    /// If the response isn't one of the session, or hasn't exactly the new records.
    pub fn fetch(&mut self, cluster: &mut Cluster, producer: &mut Producer) {
        cluster.send(self.fetching, FETCH_VERSION, &self.fetch);
        cluster.turn();
        producer.produce(cluster);
        let response = cluster.receive::<FetchRequest>(self.fetching, FETCH_VERSION);
        assert!(response.error_code == 0 && response.session_id != 0, "the session goes on");
        self.fetch.session_id = response.session_id;
        self.fetch.session_epoch += 1;
        let moved = &mut self.fetch.topics[0].partitions;
        moved.clear();
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            assert_eq!(partition.error_code, 0, "every partition can be read");
            let offset = &mut self.offsets[partition.partition_index as usize];
            let before = *offset;
            for (_, batch) in batches(partition.records.as_deref().unwrap_or_default()) {
                assert_eq!(batch.base_offset, *offset, "no record is skipped or repeated");
                *offset = batch.last_offset() + 1;
            }
            moved.extend((*offset > before).then(|| wanted(partition.partition_index, *offset)));
        }
        assert_eq!(self.offsets, producer.ends, "the consumer has every record");
    }

    /// Commits the offsets of all partitions, and sends a heartbeat.
    ///
    /// # Panics
    /// If one of them is refused.
    pub fn commit(&self, cluster: &mut Cluster) {
        let partitions = self.offsets.iter().zip(0..).map(|(offset, number)| {
            let partition = OffsetCommitRequestPartition::default().with_partition_index(number);
            partition.with_committed_offset(*offset)
        });
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(TOPIC.into()))
            .with_partitions(partitions.collect());
        let commit = OffsetCommitRequest::default()
            .with_group_id(self.heartbeat.group_id.clone())
            .with_generation_id_or_member_epoch(self.heartbeat.generation_id)
            .with_member_id(self.heartbeat.member_id.clone())
            .with_topics(vec![topic]);
        let committed = cluster.ask(self.coordinator, 9, &commit).topics.remove(0).partitions;
        let errors: Vec<i16> = committed.iter().map(|partition| partition.error_code).collect();
        assert_eq!(errors, [0; PARTITIONS], "every offset is committed");
        let beat = cluster.ask(self.coordinator, 4, &self.heartbeat);
        assert_eq!(beat.error_code, 0, "the consumer is still a member");
    }
}

fn wanted(partition: i32, offset: i64) -> FetchPartition {
    let wanted = FetchPartition::default().with_partition(partition);
    wanted.with_fetch_offset(offset).with_partition_max_bytes(1 << 20)
}
