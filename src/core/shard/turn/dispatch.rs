//! The handler of each API except Produce.

use crate::journal::page::Page;
use crate::shard::Shard;
use crate::shard::clients::fetch::list_offsets;
use crate::shard::clients::transactions::Attempt;
use hutong_protocol::kafka::api::Request;
use hutong_protocol::model::time::Now;

impl<P: Page> Shard<P> {
    /// Gives a request to its handler. An API without a handler doesn't compile.
    pub(super) fn dispatch(&mut self, now: Now, attempt: Attempt<'_>, request: Request) {
        let (time, Attempt { request_id, header, frame, .. }) = (now.time, attempt);
        match request {
            Request::Fetch(it) => {
                let (fetches, mut context) = self.fetching();
                fetches.on_fetch(time, request_id, header, &it, &mut context);
            }
            Request::ListOffsets(it) => {
                let (fetches, mut context) = self.fetching();
                list_offsets::on_list_offsets(time, request_id, header, &it, fetches, &mut context);
            }
            Request::OffsetForLeaderEpoch(it) => {
                let (_, mut context) = self.fetching();
                list_offsets::on_leader_epoch(request_id, header, &it, &mut context);
            }
            Request::InitProducerId(it) => match &it.transactional_id {
                Some(id) => self.transacting(now).init(attempt, id, &it),
                None => {
                    let rights = self.sessions.rights(&self.control.catalog);
                    self.producer_ids.on_request(
                        time,
                        request_id,
                        header,
                        rights,
                        &mut self.connections,
                    );
                }
            },
            Request::AddPartitionsToTxn(it) => {
                self.transacting(now).add_partitions(request_id, header, &it);
            }
            Request::AddOffsetsToTxn(it) => {
                self.transacting(now).add_offsets(request_id, header, &it)
            }
            Request::TxnOffsetCommit(it) => self.on_transactional_offsets(now, attempt, &it),
            Request::EndTxn(it) => self.transacting(now).end(attempt, &it),
            Request::WriteTxnMarkers(it) => self.transacting(now).abort(request_id, header, &it),
            Request::ListTransactions(it) => self.transacting(now).list(request_id, header, &it),
            Request::DescribeTransactions(it) => {
                self.transacting(now).describe(request_id, header, &it);
            }
            Request::DescribeProducers(it) => {
                self.transacting(now).describe_producers(request_id, header, &it);
            }
            Request::JoinGroup(it) => {
                let client_id = header.client_id(frame).unwrap_or_default();
                self.coordination(now).join_group(request_id, header, client_id, it);
            }
            Request::ConsumerGroupHeartbeat(it) => {
                let client_id = header.client_id(frame).unwrap_or_default();
                self.coordination(now).consumer_heartbeat(request_id, header, client_id, &it);
            }
            Request::SyncGroup(it) => self.coordination(now).sync_group(request_id, header, it),
            Request::Heartbeat(it) => self.coordination(now).heartbeat(request_id, header, &it),
            Request::LeaveGroup(it) => self.coordination(now).leave_group(request_id, header, &it),
            Request::OffsetCommit(it) => {
                self.coordination(now).commit_offsets(request_id, header, &it)
            }
            Request::OffsetFetch(it) => {
                self.coordination(now).fetch_offsets(request_id, header, it)
            }
            Request::OffsetDelete(it) => {
                self.coordination(now).delete_offsets(request_id, header, &it)
            }
            Request::FindCoordinator(it) => {
                self.coordination(now).find_coordinator(request_id, header, &it);
            }
            Request::ListGroups(it) => self.coordination(now).list_groups(request_id, header, &it),
            Request::DescribeGroups(it) => {
                self.coordination(now).describe_groups(request_id, header, &it);
            }
            Request::ConsumerGroupDescribe(it) => {
                self.coordination(now).describe_consumer_groups(request_id, header, &it);
            }
            Request::DeleteGroups(it) => {
                self.coordination(now).delete_groups(request_id, header, &it)
            }
            Request::ApiVersions(it) => self.admin().api_versions(request_id, header, &it),
            Request::Metadata(it) => self.admin().metadata(request_id, header, it),
            Request::DescribeCluster(it) => self.admin().describe_cluster(request_id, header, &it),
            Request::DescribeTopicPartitions(it) => {
                self.admin().describe_topic_partitions(request_id, header, &it);
            }
            Request::DescribeQuorum(it) => {
                self.admin().describe_quorum(now, request_id, header, &it)
            }
            Request::DescribeLogDirs(it) => self.admin().describe_log_dirs(request_id, header, it),
            Request::CreateTopics(it) => self.admin().create_topics(time, request_id, header, it),
            Request::DeleteTopics(it) => self.admin().delete_topics(time, request_id, header, it),
            Request::CreatePartitions(it) => {
                self.admin().create_partitions(time, request_id, header, it);
            }
            Request::DeleteRecords(it) => self.admin().delete_records(time, request_id, header, it),
            Request::DescribeConfigs(it) => self.admin().describe_configs(request_id, header, &it),
            Request::AlterConfigs(it) => self.admin().alter_configs(time, request_id, header, &it),
            Request::IncrementalAlterConfigs(it) => {
                self.admin().incremental_alter_configs(time, request_id, header, &it);
            }
            Request::UpdateFeatures(it) => {
                let wanted = self.admin().update_features(time, request_id, header, &it);
                if let Some((level, waiter)) = wanted {
                    self.upgrade().raise_level(level, waiter, time);
                }
            }
            Request::DescribeAcls(it) => self.admin().describe_acls(request_id, header, &it),
            Request::CreateAcls(it) => self.admin().create_acls(time, request_id, header, &it),
            Request::DeleteAcls(it) => self.admin().delete_acls(time, request_id, header, &it),
            Request::SaslHandshake(it) => self.login(now).handshake(request_id, header, &it),
            Request::SaslAuthenticate(it) => {
                self.login(now).authenticate(request_id, header, &it.auth_bytes);
            }
            Request::DescribeUserScramCredentials(it) => {
                self.admin().describe_users(request_id, header, &it);
            }
            Request::AlterUserScramCredentials(it) => {
                self.admin().alter_users(time, request_id, header, &it);
            }
            Request::DescribeClientQuotas(it) => {
                self.admin().describe_quotas(request_id, header, &it)
            }
            Request::AlterClientQuotas(it) => {
                self.admin().alter_quotas(time, request_id, header, &it)
            }
            Request::ListPartitionReassignments(_) => {
                self.admin().list_reassignments(request_id, header);
            }
        }
    }
}
