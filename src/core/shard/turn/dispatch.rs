//! The handler of each API except Produce.

use crate::shard::Shard;
use crate::shard::clients::fetch::list_offsets;
use crate::shard::clients::transactions::Attempt;
use hutong_protocol::kafka::api::Request;
use hutong_protocol::kafka::share::Flags;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Gives a request to its handler. An API without a handler doesn't compile.
    pub(super) fn dispatch(&mut self, now: Now, attempt: Attempt<'_>, request: Request) {
        let (time, Attempt { ticket, frame, .. }) = (now.time, attempt);
        match request {
            Request::Fetch(it) => {
                let (fetches, mut context) = self.fetching();
                fetches.on_fetch(time, ticket, &it, &mut context);
                self.fetches.hurry_followers(&mut self.groups);
            }
            Request::ListOffsets(it) => {
                let (fetches, mut context) = self.fetching();
                list_offsets::on_list_offsets(time, ticket, &it, fetches, &mut context);
            }
            Request::OffsetForLeaderEpoch(it) => {
                let (_, mut context) = self.fetching();
                list_offsets::on_leader_epoch(ticket, &it, &mut context);
            }
            Request::InitProducerId(it) => match &it.transactional_id {
                Some(id) => self.transacting(now).init(attempt, id, &it),
                None => {
                    let rights = self.sessions.rights(&self.control.catalog);
                    self.producer_ids.on_request(time, ticket, rights, &mut self.connections);
                }
            },
            Request::AddPartitionsToTxn(it) => self.transacting(now).add_partitions(ticket, &it),
            Request::AddOffsetsToTxn(it) => self.transacting(now).add_offsets(ticket, &it),
            Request::TxnOffsetCommit(it) => self.on_transactional_offsets(now, attempt, &it),
            Request::EndTxn(it) => self.transacting(now).end(attempt, &it),
            Request::WriteTxnMarkers(it) => self.transacting(now).abort(ticket, &it),
            Request::ListTransactions(it) => self.transacting(now).list(ticket, &it),
            Request::DescribeTransactions(it) => self.transacting(now).describe(ticket, &it),
            Request::DescribeProducers(it) => self.transacting(now).describe_producers(ticket, &it),
            Request::JoinGroup(it) => {
                let client_id = ticket.header.client_id(frame).unwrap_or_default();
                self.coordination(now).join_group(ticket, client_id, it);
            }
            Request::ConsumerGroupHeartbeat(it) => {
                let client_id = ticket.header.client_id(frame).unwrap_or_default();
                self.coordination(now).consumer_heartbeat(ticket, client_id, &it);
            }
            Request::SyncGroup(it) => self.coordination(now).sync_group(ticket, it),
            Request::Heartbeat(it) => self.coordination(now).heartbeat(ticket, &it),
            Request::LeaveGroup(it) => self.coordination(now).leave_group(ticket, &it),
            Request::OffsetCommit(it) => self.coordination(now).commit_offsets(ticket, &it),
            Request::OffsetFetch(it) => self.coordination(now).fetch_offsets(ticket, it),
            Request::OffsetDelete(it) => self.coordination(now).delete_offsets(ticket, &it),
            Request::FindCoordinator(it) => self.coordination(now).find_coordinator(ticket, &it),
            Request::ListGroups(it) => self.coordination(now).list_groups(ticket, &it),
            Request::DescribeGroups(it) => self.coordination(now).describe_groups(ticket, &it),
            Request::ConsumerGroupDescribe(it) => {
                self.coordination(now).describe_consumer_groups(ticket, &it)
            }
            Request::DeleteGroups(it) => self.delete_groups(now, ticket, &it),
            Request::ShareGroupHeartbeat(it) => {
                let client_id = ticket.header.client_id(frame).unwrap_or_default();
                self.shares(now).share_heartbeat(ticket, client_id, &it);
            }
            Request::ShareGroupDescribe(it) => self.shares(now).describe_share_groups(ticket, &it),
            Request::ShareFetch(it) => {
                self.shares(now).share_fetch(ticket, Flags::of(&ticket.header, frame), &it);
            }
            Request::ShareAcknowledge(it) => {
                self.shares(now).share_acknowledge(ticket, Flags::of(&ticket.header, frame), &it);
            }
            Request::DescribeShareGroupOffsets(it) => {
                self.shares(now).describe_share_offsets(ticket, &it)
            }
            Request::AlterShareGroupOffsets(it) => {
                self.shares(now);
                self.admin(now).alter_share_offsets(ticket, &it);
            }
            Request::DeleteShareGroupOffsets(it) => {
                self.shares(now);
                self.admin(now).delete_share_offsets(ticket, &it);
            }
            Request::ApiVersions(it) => self.admin(now).api_versions(ticket, &it),
            Request::Metadata(it) => self.admin(now).metadata(ticket, it),
            Request::DescribeCluster(it) => self.admin(now).describe_cluster(ticket, &it),
            Request::DescribeTopicPartitions(it) => {
                self.admin(now).describe_topic_partitions(ticket, &it)
            }
            Request::DescribeQuorum(it) => self.admin(now).describe_quorum(ticket, &it),
            Request::DescribeLogDirs(it) => self.admin(now).describe_log_dirs(ticket, it),
            Request::CreateTopics(it) => self.admin(now).create_topics(ticket, it),
            Request::DeleteTopics(it) => self.admin(now).delete_topics(ticket, it),
            Request::CreatePartitions(it) => self.admin(now).create_partitions(ticket, it),
            Request::DeleteRecords(it) => self.admin(now).delete_records(ticket, it),
            Request::DescribeConfigs(it) => self.admin(now).describe_configs(ticket, &it),
            Request::ListConfigResources(it) => self.admin(now).list_config_resources(ticket, &it),
            Request::AlterConfigs(it) => self.admin(now).alter_configs(ticket, &it),
            Request::IncrementalAlterConfigs(it) => {
                self.admin(now).incremental_alter_configs(ticket, &it)
            }
            Request::UpdateFeatures(it) => {
                let wanted = self.admin(now).update_features(ticket, &it);
                if let Some((level, waiter)) = wanted {
                    self.upgrade().raise_level(level, waiter, time);
                }
            }
            Request::DescribeAcls(it) => self.admin(now).describe_acls(ticket, &it),
            Request::CreateAcls(it) => self.admin(now).create_acls(ticket, &it),
            Request::DeleteAcls(it) => self.admin(now).delete_acls(ticket, &it),
            Request::SaslHandshake(it) => self.login(now).handshake(ticket, &it),
            Request::SaslAuthenticate(it) => self.login(now).authenticate(ticket, &it.auth_bytes),
            Request::DescribeUserScramCredentials(it) => {
                self.admin(now).describe_users(ticket, &it)
            }
            Request::AlterUserScramCredentials(it) => self.admin(now).alter_users(ticket, &it),
            Request::DescribeClientQuotas(it) => self.admin(now).describe_quotas(ticket, &it),
            Request::AlterClientQuotas(it) => self.admin(now).alter_quotas(ticket, &it),
            Request::ElectLeaders(it) => self.admin(now).elect_leaders(ticket, &it),
            Request::AlterPartitionReassignments(it) => self.admin(now).reassign(ticket, &it),
            Request::ListPartitionReassignments(_) => self.admin(now).list_reassignments(ticket),
        }
    }
}
