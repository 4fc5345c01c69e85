//! Dispatches each Kafka request, except Produce, to the handler of its API.

use crate::shard::Shard;
use crate::shard::clients::fetch::list_offsets;
use crate::shard::clients::transactions::Attempt;
use hutong_protocol::kafka::api::Request;
use hutong_protocol::kafka::share::Flags;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Passes a request to its handler. The `match` is exhaustive, so each API must have a handler.
    pub(super) fn dispatch(&mut self, now: Now, attempt: Attempt<'_>, request: Request) {
        let time = now.time;
        let Attempt { ticket, frame, .. } = attempt;
        match request {
            Request::Fetch(request) => {
                self.connections.note_reader(ticket, frame);
                let (fetches, mut context) = self.fetching();
                fetches.on_fetch(time, ticket, &request, &mut context);
                self.fetches.hurry_followers(&mut self.groups);
            }
            Request::ListOffsets(request) => {
                let (fetches, mut context) = self.fetching();
                list_offsets::on_list_offsets(time, ticket, &request, fetches, &mut context);
            }
            Request::OffsetForLeaderEpoch(request) => {
                let (_, mut context) = self.fetching();
                list_offsets::on_leader_epoch(ticket, &request, &mut context);
            }
            Request::InitProducerId(request) => match &request.transactional_id {
                Some(id) => self.transacting(now).init(attempt, id, &request),
                None => {
                    let rights = self.sessions.rights(&self.control.catalog);
                    self.producer_ids.on_request(time, ticket, rights, &mut self.connections);
                }
            },
            Request::AddPartitionsToTxn(request) => {
                self.transacting(now).add_partitions(ticket, &request)
            }
            Request::AddOffsetsToTxn(request) => {
                self.transacting(now).add_offsets(ticket, &request)
            }
            Request::TxnOffsetCommit(request) => {
                self.on_transactional_offsets(now, attempt, &request)
            }
            Request::EndTxn(request) => self.transacting(now).end(attempt, &request),
            Request::WriteTxnMarkers(request) => self.transacting(now).abort(ticket, &request),
            Request::ListTransactions(request) => self.transacting(now).list(ticket, &request),
            Request::DescribeTransactions(request) => {
                self.transacting(now).describe(ticket, &request)
            }
            Request::DescribeProducers(request) => {
                self.transacting(now).describe_producers(ticket, &request)
            }
            Request::JoinGroup(request) => {
                let client_id = ticket.header.client_id(frame).unwrap_or_default();
                self.coordination(now).join_group(ticket, client_id, request);
            }
            Request::ConsumerGroupHeartbeat(request) => {
                let client_id = ticket.header.client_id(frame).unwrap_or_default();
                self.coordination(now).consumer_heartbeat(ticket, client_id, &request);
            }
            Request::SyncGroup(request) => self.coordination(now).sync_group(ticket, request),
            Request::Heartbeat(request) => self.coordination(now).heartbeat(ticket, &request),
            Request::LeaveGroup(request) => self.coordination(now).leave_group(ticket, &request),
            Request::OffsetCommit(request) => {
                self.coordination(now).commit_offsets(ticket, &request)
            }
            Request::OffsetFetch(request) => self.coordination(now).fetch_offsets(ticket, request),
            Request::OffsetDelete(request) => {
                self.coordination(now).delete_offsets(ticket, &request)
            }
            Request::FindCoordinator(request) => {
                self.coordination(now).find_coordinator(ticket, &request)
            }
            Request::ListGroups(request) => self.coordination(now).list_groups(ticket, &request),
            Request::DescribeGroups(request) => {
                self.coordination(now).describe_groups(ticket, &request)
            }
            Request::ConsumerGroupDescribe(request) => {
                self.coordination(now).describe_consumer_groups(ticket, &request)
            }
            Request::DeleteGroups(request) => self.delete_groups(now, ticket, &request),
            Request::ShareGroupHeartbeat(request) => {
                let client_id = ticket.header.client_id(frame).unwrap_or_default();
                self.shares(now).share_heartbeat(ticket, client_id, &request);
            }
            Request::ShareGroupDescribe(request) => {
                self.shares(now).describe_share_groups(ticket, &request)
            }
            Request::ShareFetch(request) => {
                self.connections.note_reader(ticket, frame);
                self.shares(now).share_fetch(ticket, Flags::of(&ticket.header, frame), &request);
            }
            Request::ShareAcknowledge(request) => {
                self.shares(now).share_acknowledge(
                    ticket,
                    Flags::of(&ticket.header, frame),
                    &request,
                );
            }
            Request::DescribeShareGroupOffsets(request) => {
                self.shares(now).describe_share_offsets(ticket, &request)
            }
            Request::AlterShareGroupOffsets(request) => {
                self.shares(now);
                self.admin(now).alter_share_offsets(ticket, &request);
            }
            Request::DeleteShareGroupOffsets(request) => {
                self.shares(now);
                self.admin(now).delete_share_offsets(ticket, &request);
            }
            Request::ApiVersions(request) => self.admin(now).api_versions(ticket, &request),
            Request::Metadata(request) => self.admin(now).metadata(ticket, request),
            Request::DescribeCluster(request) => self.admin(now).describe_cluster(ticket, &request),
            Request::DescribeTopicPartitions(request) => {
                self.admin(now).describe_topic_partitions(ticket, &request)
            }
            Request::DescribeQuorum(request) => self.admin(now).describe_quorum(ticket, &request),
            Request::DescribeLogDirs(request) => self.admin(now).describe_log_dirs(ticket, request),
            Request::AlterReplicaLogDirs(request) => {
                self.admin(now).alter_replica_log_dirs(ticket, &request)
            }
            Request::CreateTopics(request) => self.admin(now).create_topics(ticket, request),
            Request::DeleteTopics(request) => self.admin(now).delete_topics(ticket, request),
            Request::CreatePartitions(request) => {
                self.admin(now).create_partitions(ticket, request)
            }
            Request::DeleteRecords(request) => self.admin(now).delete_records(ticket, request),
            Request::DescribeConfigs(request) => self.admin(now).describe_configs(ticket, &request),
            Request::ListConfigResources(request) => {
                self.admin(now).list_config_resources(ticket, &request)
            }
            Request::AlterConfigs(request) => self.admin(now).alter_configs(ticket, &request),
            Request::IncrementalAlterConfigs(request) => {
                self.admin(now).incremental_alter_configs(ticket, &request)
            }
            Request::UpdateFeatures(request) => {
                let wanted = self.admin(now).update_features(ticket, &request);
                if let Some((level, waiter)) = wanted {
                    self.upgrade().raise_level(level, waiter, time);
                }
            }
            Request::DescribeAcls(request) => self.admin(now).describe_acls(ticket, &request),
            Request::CreateAcls(request) => self.admin(now).create_acls(ticket, &request),
            Request::DeleteAcls(request) => self.admin(now).delete_acls(ticket, &request),
            Request::SaslHandshake(request) => self.login(now).handshake(ticket, &request),
            Request::SaslAuthenticate(request) => {
                self.login(now).authenticate(ticket, &request.auth_bytes)
            }
            Request::DescribeUserScramCredentials(request) => {
                self.admin(now).describe_users(ticket, &request)
            }
            Request::AlterUserScramCredentials(request) => {
                self.admin(now).alter_users(ticket, &request)
            }
            Request::DescribeClientQuotas(request) => {
                self.admin(now).describe_quotas(ticket, &request)
            }
            Request::AlterClientQuotas(request) => self.admin(now).alter_quotas(ticket, &request),
            Request::ElectLeaders(request) => self.admin(now).elect_leaders(ticket, &request),
            Request::AlterPartitionReassignments(request) => {
                self.admin(now).reassign(ticket, &request)
            }
            Request::ListPartitionReassignments(request) => self.list_moves(now, ticket, &request),
        }
    }
}
