//! Dispatches each Kafka request, except Produce, to the handler of its API.

use kafka_protocol::messages::{
    DeleteGroupsRequest, ListPartitionReassignmentsRequest, TxnOffsetCommitRequest,
};

use crate::shard::Shard;
use crate::shard::api::fetch::list_offsets;
use crate::shard::api::shares::Sharing;
use crate::shard::api::transactions::Attempt;
use crate::shard::api::transactions::codes::protocol_of;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::RequestContext;
use crate::transactions::Protocol;
use hutong_protocol::kafka::api::Request;
use hutong_protocol::kafka::share::Flags;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Passes a request to its handler. The `match` is exhaustive, so each API must have a handler.
    pub(super) fn dispatch(&mut self, now: Now, attempt: Attempt<'_>, request: Request) {
        let time = now.time;
        let Attempt { request_context, frame, .. } = attempt;
        match request {
            Request::Fetch(request) => {
                self.clients.connections.note_reader(request_context, frame);
                let (fetches, mut context) = self.fetching();
                fetches.on_fetch(time, request_context, &request, &mut context);
                self.apis.fetches.hurry_followers(&mut self.groups);
            }
            Request::ListOffsets(request) => {
                let (fetches, mut context) = self.fetching();
                list_offsets::on_list_offsets(
                    time,
                    request_context,
                    &request,
                    fetches,
                    &mut context,
                );
            }
            Request::OffsetForLeaderEpoch(request) => {
                let (_, mut context) = self.fetching();
                list_offsets::on_leader_epoch(request_context, &request, &mut context);
            }
            Request::InitProducerId(request) => match &request.transactional_id {
                Some(id) => self.transacting(now).init(attempt, id, &request),
                None => {
                    let rights = self.clients.sessions.rights(&self.cluster.control.catalog);
                    let connections = &mut self.clients.connections;
                    self.apis.producer_ids.on_request(time, request_context, rights, connections);
                }
            },
            Request::AddPartitionsToTxn(request) => {
                self.transacting(now).add_partitions(request_context, &request)
            }
            Request::AddOffsetsToTxn(request) => {
                self.transacting(now).add_offsets(request_context, &request)
            }
            Request::TxnOffsetCommit(request) => {
                self.on_transactional_offsets(now, attempt, &request)
            }
            Request::EndTxn(request) => self.transacting(now).end(attempt, &request),
            Request::WriteTxnMarkers(request) => {
                self.transacting(now).abort(request_context, &request)
            }
            Request::ListTransactions(request) => {
                self.transacting(now).list(request_context, &request)
            }
            Request::DescribeTransactions(request) => {
                self.transacting(now).describe(request_context, &request)
            }
            Request::DescribeProducers(request) => {
                self.transacting(now).describe_producers(request_context, &request)
            }
            Request::JoinGroup(request) => {
                let client_id = request_context.header.client_id(frame).unwrap_or_default();
                self.coordination(now).join_group(request_context, client_id, request);
            }
            Request::ConsumerGroupHeartbeat(request) => {
                let client_id = request_context.header.client_id(frame).unwrap_or_default();
                self.coordination(now).consumer_heartbeat(request_context, client_id, &request);
            }
            Request::SyncGroup(request) => {
                self.coordination(now).sync_group(request_context, request)
            }
            Request::Heartbeat(request) => {
                self.coordination(now).heartbeat(request_context, &request)
            }
            Request::LeaveGroup(request) => {
                self.coordination(now).leave_group(request_context, &request)
            }
            Request::OffsetCommit(request) => {
                self.coordination(now).commit_offsets(request_context, &request)
            }
            Request::OffsetFetch(request) => {
                self.coordination(now).fetch_offsets(request_context, request)
            }
            Request::OffsetDelete(request) => {
                self.coordination(now).delete_offsets(request_context, &request)
            }
            Request::FindCoordinator(request) => {
                self.coordination(now).find_coordinator(request_context, &request)
            }
            Request::ListGroups(request) => {
                self.coordination(now).list_groups(request_context, &request)
            }
            Request::DescribeGroups(request) => {
                self.coordination(now).describe_groups(request_context, &request)
            }
            Request::ConsumerGroupDescribe(request) => {
                self.coordination(now).describe_consumer_groups(request_context, &request)
            }
            Request::DeleteGroups(request) => self.delete_groups(now, request_context, &request),
            Request::ShareGroupHeartbeat(request) => {
                let client_id = request_context.header.client_id(frame).unwrap_or_default();
                self.shares(now).share_heartbeat(request_context, client_id, &request);
            }
            Request::ShareGroupDescribe(request) => {
                self.shares(now).describe_share_groups(request_context, &request)
            }
            Request::ShareFetch(request) => {
                self.clients.connections.note_reader(request_context, frame);
                let flags = Flags::of(&request_context.header, frame);
                self.shares(now).share_fetch(request_context, flags, &request);
            }
            Request::ShareAcknowledge(request) => {
                let flags = Flags::of(&request_context.header, frame);
                self.shares(now).share_acknowledge(request_context, flags, &request);
            }
            Request::DescribeShareGroupOffsets(request) => {
                self.shares(now).describe_share_offsets(request_context, &request)
            }
            Request::AlterShareGroupOffsets(request) => {
                self.shares(now);
                self.admin(now).alter_share_offsets(request_context, &request);
            }
            Request::DeleteShareGroupOffsets(request) => {
                self.shares(now);
                self.admin(now).delete_share_offsets(request_context, &request);
            }
            Request::ApiVersions(request) => {
                self.admin(now).api_versions(request_context, &request)
            }
            Request::Metadata(request) => self.admin(now).metadata(request_context, request),
            Request::DescribeCluster(request) => {
                self.admin(now).describe_cluster(request_context, &request)
            }
            Request::DescribeTopicPartitions(request) => {
                self.admin(now).describe_topic_partitions(request_context, &request)
            }
            Request::DescribeQuorum(request) => {
                self.admin(now).describe_quorum(request_context, &request)
            }
            Request::DescribeLogDirs(request) => {
                self.admin(now).describe_log_dirs(request_context, request)
            }
            Request::AlterReplicaLogDirs(request) => {
                self.admin(now).alter_replica_log_dirs(request_context, &request)
            }
            Request::CreateTopics(request) => {
                self.admin(now).create_topics(request_context, request)
            }
            Request::DeleteTopics(request) => {
                self.admin(now).delete_topics(request_context, request)
            }
            Request::CreatePartitions(request) => {
                self.admin(now).create_partitions(request_context, request)
            }
            Request::DeleteRecords(request) => {
                self.admin(now).delete_records(request_context, request)
            }
            Request::DescribeConfigs(request) => {
                self.admin(now).describe_configs(request_context, &request)
            }
            Request::ListConfigResources(request) => {
                self.admin(now).list_config_resources(request_context, &request)
            }
            Request::AlterConfigs(request) => {
                self.admin(now).alter_configs(request_context, &request)
            }
            Request::IncrementalAlterConfigs(request) => {
                self.admin(now).incremental_alter_configs(request_context, &request)
            }
            Request::UpdateFeatures(request) => {
                let wanted = self.admin(now).update_features(request_context, &request);
                if let Some((level, waiter)) = wanted {
                    self.upgrade().raise_level(level, waiter, time);
                }
            }
            Request::DescribeAcls(request) => {
                self.admin(now).describe_acls(request_context, &request)
            }
            Request::CreateAcls(request) => self.admin(now).create_acls(request_context, &request),
            Request::DeleteAcls(request) => self.admin(now).delete_acls(request_context, &request),
            Request::SaslHandshake(request) => self.login(now).handshake(request_context, &request),
            Request::SaslAuthenticate(request) => {
                self.login(now).authenticate(request_context, &request.auth_bytes)
            }
            Request::DescribeUserScramCredentials(request) => {
                self.admin(now).describe_users(request_context, &request)
            }
            Request::AlterUserScramCredentials(request) => {
                self.admin(now).alter_users(request_context, &request)
            }
            Request::DescribeClientQuotas(request) => {
                self.admin(now).describe_quotas(request_context, &request)
            }
            Request::AlterClientQuotas(request) => {
                self.admin(now).alter_quotas(request_context, &request)
            }
            Request::ElectLeaders(request) => {
                self.admin(now).elect_leaders(request_context, &request)
            }
            Request::AlterPartitionReassignments(request) => {
                self.admin(now).reassign(request_context, &request)
            }
            Request::ListPartitionReassignments(request) => {
                self.list_moves(now, request_context, &request)
            }
        }
    }

    /// The handler for a request of a share group. If share groups weren't used on this shard yet,
    /// it first catches up with the groups that the shard leads.
    fn shares(&mut self, now: Now) -> Sharing<'_> {
        let mut sharing = self.sharing(now);
        if !sharing.state.is_used {
            sharing.follow_leadership();
        }
        sharing
    }

    /// Handles a DeleteGroups request, which may name both consumer groups and share groups.
    fn delete_groups(
        &mut self,
        now: Now,
        request_context: RequestContext,
        request: &DeleteGroupsRequest,
    ) {
        for (command, waiter) in self.coordination(now).delete_groups(request_context, request) {
            self.admin(now).note_queue_starts(&command);
            self.propose(command, waiter);
        }
    }

    /// Answers a ListPartitionReassignments request.
    fn list_moves(
        &mut self,
        now: Now,
        request_context: RequestContext,
        request: &ListPartitionReassignmentsRequest,
    ) {
        let moves = std::mem::take(&mut self.apis.moves);
        self.admin(now)
            .list_reassignments(request_context, request, |it, log| moves.progress(it, log));
        self.apis.moves = moves;
    }

    /// Handles a TxnOffsetCommit request.
    fn on_transactional_offsets(
        &mut self,
        now: Now,
        attempt @ Attempt { request_context, .. }: Attempt<'_>,
        request: &TxnOffsetCommitRequest,
    ) {
        if protocol_of(&request_context.header) == Protocol::V1
            && !std::mem::replace(&mut self.cluster.view.must_linger, true)
        {
            let tell = |to| Output::SendShard { to, message: ShardMessage::MustLinger };
            self.outputs.extend(self.cluster.view.other_shards().map(tell));
        }
        let admitted = match self.coordination(now).may_stage(request_context.version(), request) {
            Ok(group) => match self.transacting(now).enrol_offsets(attempt, request, group) {
                Some(number) => number.map(|number| (group, number)),
                None => return,
            },
            Err(code) => Err(code),
        };
        self.coordination(now).stage_offsets(request_context, request, admitted);
    }
}
