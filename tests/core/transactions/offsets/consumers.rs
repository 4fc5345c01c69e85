//! The requests of a consumer group that reads the topic "t".

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    JoinGroupRequest, JoinGroupResponse, OffsetFetchRequest, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::Request;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::requests::{commit, delete_groups, delete_offsets, join, subscribe, text};
use hutong_testkit::transactions::{Partition, Producer};
use hutong_testkit::{Call, Cluster, unless};

/// A consumer group, by its id.
pub struct Consumers(pub String);

/// A member with its generation or epoch.
pub struct Member {
    pub id: String,
    pub epoch: i32,
}

impl From<JoinGroupResponse> for Member {
    fn from(joined: JoinGroupResponse) -> Member {
        assert_eq!(joined.error_code, 0);
        Member { id: joined.member_id.to_string(), epoch: joined.generation_id }
    }
}

impl Member {
    /// The request in the name of this member.
    pub fn signs(&self, request: TxnOffsetCommitRequest) -> TxnOffsetCommitRequest {
        request.with_member_id(text(&self.id)).with_generation_id(self.epoch)
    }
}

impl Consumers {
    /// A group whose offsets are in the same journal as this partition.
    pub fn beside(cluster: &Cluster, partition: Partition) -> Consumers {
        Consumers(cluster.id_beside(partition, &format!("readers-{}", partition.1)))
    }

    fn call<R: Request>(&self, cluster: &mut Cluster, version: i16, request: &R) -> R::Response {
        let node = cluster.coordinator_of(&self.0);
        cluster.call(node, version, request)
    }

    /// Sends an offset within the producer's transaction.
    #[track_caller]
    pub fn stage(&self, cluster: &mut Cluster, producer: &Producer, of: Partition, offset: i64) {
        producer.try_stage(cluster, &producer.offset_request(&self.0, of, offset)).unwrap();
    }

    /// Commits an offset without a transaction.
    pub fn commit(&self, cluster: &mut Cluster, of: Partition, offset: i64) {
        let mut request = commit(&self.0, &[of.0], offset);
        request.topics[0].partitions[0].partition_index = of.1;
        assert_eq!(self.call(cluster, 8, &request).topics[0].partitions[0].error_code, 0);
    }

    /// The offset from which a new member would read.
    pub fn stable(&self, cluster: &mut Cluster, of: Partition) -> Result<i64, ErrorCode> {
        self.fetch(cluster, Some(of), true)[0]
    }

    /// The offsets of one partition or of all. Both forms of OffsetFetch must agree on them.
    pub fn fetch(
        &self,
        cluster: &mut Cluster,
        of: Option<Partition>,
        stable: bool,
    ) -> Vec<Result<i64, ErrorCode>> {
        let request = || OffsetFetchRequest::default().with_require_stable(stable);
        let topic = OffsetFetchRequestTopic::default().with_name(text("t"));
        let topics = of.map(|of| vec![topic.with_partition_indexes(vec![of.1])]);
        let old =
            self.call(cluster, 7, &request().with_group_id(text(&self.0)).with_topics(topics));
        let topic = OffsetFetchRequestTopics::default().with_name(text("t"));
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(text(&self.0))
            .with_topics(of.map(|of| vec![topic.with_partition_indexes(vec![of.1])]));
        let new = self.call(cluster, 9, &request().with_groups(vec![group])).groups.remove(0);
        assert_eq!((old.error_code, new.error_code), (0, 0));
        let old = old.topics.iter().flat_map(|topic| &topic.partitions);
        let old: Vec<_> = old.map(|it| unless(it.error_code, it.committed_offset)).collect();
        let new = new.topics.iter().flat_map(|topic| &topic.partitions);
        let new: Vec<_> = new.map(|it| unless(it.error_code, it.committed_offset)).collect();
        assert_eq!(old, new);
        new
    }

    /// Deletes the offset of a partition.
    pub fn delete_offset(&self, cluster: &mut Cluster, of: Partition) {
        let mut request = delete_offsets(&self.0, &[of.0]);
        request.topics[0].partitions[0].partition_index = of.1;
        assert_eq!(self.call(cluster, 0, &request).topics[0].partitions[0].error_code, 0);
    }

    /// Deletes the group.
    pub fn delete(&self, cluster: &mut Cluster) -> Result<(), ErrorCode> {
        unless(self.call(cluster, 2, &delete_groups(&[&self.0])).results[0].error_code, ())
    }

    /// Lets a static member of the classic protocol join. A new one has an empty `id`.
    pub fn join(&self, cluster: &mut Cluster, instance: &str, id: &str) -> Call<JoinGroupRequest> {
        let request = join(&self.0)
            .with_member_id(text(id))
            .with_group_instance_id(Some(text(instance)))
            .with_session_timeout_ms(60_000)
            .with_rebalance_timeout_ms(60_000);
        let node = cluster.coordinator_of(&self.0);
        cluster.send(node, 5, &request)
    }

    /// Sends a heartbeat of the new protocol. Returns the member's epoch and partitions.
    pub fn beat(
        &self,
        cluster: &mut Cluster,
        id: &str,
        epoch: i32,
        owned: &[i32],
    ) -> (i32, Vec<i32>) {
        let topic = cluster.topic_id("t");
        let owned = TopicPartitions::default().with_topic_id(topic).with_partitions(owned.to_vec());
        let request = subscribe(&self.0, id, &["t"])
            .with_member_epoch(epoch)
            .with_topic_partitions(Some(if epoch == 0 { Vec::new() } else { vec![owned] }));
        let answer = self.call(cluster, 1, &request);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        let topics = answer.assignment.into_iter().flat_map(|it| it.topic_partitions);
        (answer.member_epoch, topics.flat_map(|topic| topic.partitions).collect())
    }
}
