//! The requests of a consumer group's members.

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::base::{MS, PartitionId, lie};
use crate::clients::member::{Member, State, next_heartbeat, topics};
use crate::clients::requests::topic_of;
use crate::kafka::{What, assignment, subscription, text};
use crate::world::World;

impl Member {
    /// JoinGroup. Each member always uses the same version, and static members need at least 5.
    pub(super) fn join(&self, world: &mut World, connection: u64) {
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(self.protocol())
            .with_metadata(subscription(&world.topics, self.keeps.then_some(&self.owns[..])));
        let request = JoinGroupRequest::default()
            .with_group_id(self.who.group_id())
            .with_member_id(text(&self.who.id))
            .with_group_instance_id(self.who.instance_id())
            .with_session_timeout_ms((self.session / MS) as i32)
            .with_rebalance_timeout_ms((self.rebalance / MS) as i32)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol]);
        let what = What::Join { group: self.who.group.clone() };
        world.ask(connection, self.version, what, None, &request);
    }

    /// SyncGroup. The leader sends the partitions that each member should own.
    pub(super) fn sync(&mut self, world: &mut World, connection: u64) {
        let assignments = self.assign(world).into_iter().map(|(member, partitions)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(text(&member))
                .with_assignment(assignment(&world.topics, &partitions))
        });
        let Member { ref who, is_led, .. } = *self;
        let request = SyncGroupRequest::default()
            .with_group_id(who.group_id())
            .with_generation_id(who.generation)
            .with_member_id(text(&who.id))
            .with_group_instance_id(who.instance_id())
            .with_protocol_type(Some(text("consumer")))
            .with_protocol_name(Some(self.protocol()))
            .with_assignments(assignments.collect());
        let what = What::Sync { by: who.speaker(self.life()), generation: who.generation, is_led };
        world.ask(connection, 5, what, None, &request);
    }

    /// Heartbeat.
    pub(super) fn heartbeat(&self, world: &mut World, connection: u64) {
        let request = HeartbeatRequest::default()
            .with_group_id(self.who.group_id())
            .with_generation_id(self.who.generation)
            .with_member_id(text(&self.who.id))
            .with_group_instance_id(self.who.instance_id());
        let what = What::Heartbeat { by: self.who.speaker(self.life()) };
        world.ask(connection, 4, what, None, &request);
    }

    /// ConsumerGroupHeartbeat, to a coordinator that assigns. It can also mean that the member
    /// joins or leaves. A missing field means that its value hasn't changed.
    pub(super) fn beat(&mut self, world: &mut World, connection: u64) {
        let Some(modern) = &self.modern else { return };
        let epoch = match self.state {
            State::Joining => {
                self.owns.clear();
                0
            }
            State::Leaving if self.who.instance.is_some() => -2,
            State::Leaving => -1,
            _ => self.who.generation,
        };
        let before = std::mem::replace(&mut self.subscribed, topics(world));
        let says_all = modern.says_all || self.state == State::Joining;
        let says_topics = says_all || self.subscribed != before;
        let says_owned = says_all || modern.says_owned;
        self.next_heartbeat = next_heartbeat(world);
        if epoch < 0 || says_owned {
            let owns = if epoch < 0 { &[] } else { &self.owns[..] };
            world.checks.groups.has_only(&self.who.group, &self.life(), owns);
        }
        let named = self.subscribed.iter().map(|topic| TopicName(text(topic)));
        let owned = self.owns.iter().map(|(topic, number)| {
            TopicPartitions::default()
                .with_topic_id(Uuid::from_bytes(*topic))
                .with_partitions(vec![*number])
        });
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.who.group_id())
            .with_member_id(text(&self.who.id))
            .with_member_epoch(epoch)
            .with_instance_id(self.who.instance_id())
            .with_rebalance_timeout_ms(if says_all { (self.rebalance / MS) as i32 } else { -1 })
            .with_subscribed_topic_names(says_topics.then(|| named.collect()))
            .with_topic_partitions(says_owned.then(|| owned.collect()));
        let what = What::Beat { by: self.who.speaker(self.life()) };
        world.ask(connection, modern.version, what, None, &request);
    }

    /// LeaveGroup.
    pub(super) fn leave(&self, world: &mut World, connection: u64) {
        let member = MemberIdentity::default()
            .with_member_id(text(&self.who.id))
            .with_group_instance_id(self.who.instance_id());
        let request = LeaveGroupRequest::default().with_group_id(self.who.group_id());
        world.ask(connection, 4, What::Leave, None, &request.with_members(vec![member]));
    }

    /// OffsetCommit. Each of these partitions gets its group's next number as offset.
    pub(super) fn commit(&self, world: &mut World, connection: u64, partitions: &[PartitionId]) {
        let who = &self.who;
        let next = |partition: &PartitionId| {
            (*partition, world.checks.groups.next(&who.group, *partition))
        };
        let offsets: Vec<_> = partitions.iter().map(next).collect();
        let topics = offsets.iter().map(|(partition, offset)| {
            let part = OffsetCommitRequestPartition::default()
                .with_partition_index(partition.1)
                .with_committed_offset(lie::committed(world.lie, *offset))
                .with_committed_metadata(Some(text(who.owner())));
            OffsetCommitRequestTopic::default()
                .with_name(topic_of(world, partition))
                .with_partitions(vec![part])
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(who.group_id())
            .with_generation_id_or_member_epoch(who.generation)
            .with_member_id(text(&who.id))
            .with_group_instance_id(who.instance_id())
            .with_topics(topics.collect());
        let what = What::Commit { group: who.group.clone(), offsets };
        world.ask(connection, if self.modern.is_some() { 9 } else { 8 }, what, None, &request);
    }

    /// The assignment strategy: either all partitions are assigned again, or members keep as many
    /// as possible.
    fn protocol(&self) -> StrBytes {
        text(if self.keeps { "cooperative-sticky" } else { "range" })
    }
}
