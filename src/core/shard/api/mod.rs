//! `Apis` owns the requests that are under way, and the state of their handlers. Its code may
//! change all other owners but the control plane.
//!
//! - `produce/`: `mod` checks produce requests, and `answers` writes the responses
//! - `produce/transactional`: checks that a batch belongs to an open transaction
//! - `duplicates`: compares a repeated batch with the stored one
//! - `producer_ids`: ids for idempotent and transactional producers
//! - `transactions/coordinator`: InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn and EndTxn
//! - `transactions/enrol`: makes a request with records or offsets wait until its Raft groups have
//!   joined the transaction
//! - `transactions/describe`, `transactions/abort`: the requests of operators
//! - `transactions/waiting`, `transactions/codes`: the requests that wait, their responses, and the
//!   error codes of each version
//! - `transactions/post`: carries messages between Raft groups
//! - `fetch/`: Fetch, ListOffsets and OffsetForLeaderEpoch: reads records, and answers with them
//! - `admin/topics`: CreateTopics, DeleteTopics and CreatePartitions
//! - `admin/trash`: lists, restores and purges deleted topics
//! - `admin/clients`: lists this shard's clients, which `connections/activity` knows
//! - `admin/configs`: describes and changes the settings of topics, brokers and consumer groups
//! - `admin/resets`: refuses an AlterConfigs request whose resets would delete records
//! - `admin/describe`: requests that only read: Metadata, DescribeCluster, DescribeTopicPartitions
//!   and ApiVersions
//! - `admin/records`: DeleteRecords, which moves the start of a partition's log
//! - `admin/quorum`: DescribeQuorum: which node leads a group, and how far its members are
//! - `admin/log_dirs`: DescribeLogDirs and AlterReplicaLogDirs: the data directory and its disk
//! - `admin/bucket_health`: the problems with the bucket, which DescribeLogDirs reports, too
//! - `admin/features`: UpdateFeatures, with which Kafka's tools raise the feature level
//! - `admin/acls`, `admin/users`, `admin/quotas`: describe and change ACLs, users and quotas
//! - `admin/share_offsets`: alters and deletes the offsets of share groups
//! - `admin/reassignments`: AlterPartitionReassignments and ListPartitionReassignments
//! - `admin/elections`: ElectLeaders
//! - `consumer_groups/find`: tells a client which broker coordinates a consumer group
//! - `consumer_groups/classic`, `consumer_groups/consumer`: the requests of the classic protocol
//!   and of the new one
//! - `consumer_groups/offsets`, `consumer_groups/fetch`: the requests about committed offsets, and
//!   the response to OffsetFetch
//! - `consumer_groups/staging`: TxnOffsetCommit
//! - `consumer_groups/describe`: describes, lists and deletes consumer groups
//! - `consumer_groups/retention`: deletes committed offsets that have expired
//! - `consumer_groups/topics`: the part of the catalog that consumer groups need
//! - `shares/`: share groups: their members, their sessions, and the records that they acquire
//! - `waitlist`: the requests that wait for the leaders of consumer groups or transactions
//! - `random`: the shard's only source of randomness
//! - `moving/`: the steps by which a partition moves to another Raft group
//! - `schemas`: the requests by which the schema registry reads its topic, and appends to it
//! - `backups`: the requests of backups
//! - `failures`: fails the requests that wait for a group which this node no longer leads
//! - `cache_readers`: tells the journal cache where the readers are
//! - `work`: what `schemas`, `backups`, `duplicates` and `failures` borrow of the shard

use std::collections::VecDeque;

use crate::shard::api::admin::AdminRequests;
use crate::shard::api::backups::Backups;
use crate::shard::api::consumer_groups::ConsumerGroups;
use crate::shard::api::duplicates::DuplicateReads;
use crate::shard::api::fetch::{FetchContext, Fetches};
use crate::shard::api::moving::Moves;
use crate::shard::api::produce::{Produce, ProduceState};
use crate::shard::api::producer_ids::ProducerIds;
use crate::shard::api::random::Random;
use crate::shard::api::schemas::SchemaRequests;
use crate::shard::api::shares::Shares;
use crate::shard::api::transactions::Transactions;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::Output;
use crate::shard::clients::Clients;
use crate::shard::cluster::Cluster;
use crate::shard::repair::Repairs;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::model::time::Now;

pub mod admin;
mod backups;
pub(crate) mod cache_readers;
pub mod consumer_groups;
mod duplicates;
mod failures;
pub mod fetch;
pub(crate) mod moving;
pub mod produce;
pub mod producer_ids;
pub mod random;
mod schemas;
pub mod shares;
pub mod transactions;
mod waitlist;
pub(crate) mod work;

/// The state of the handlers of requests.
pub(crate) struct Apis {
    pub produce: ProduceState,
    pub duplicate_reads: DuplicateReads,
    pub fetches: Fetches,
    pub admin_requests: AdminRequests,
    pub producer_ids: ProducerIds,
    pub consumer_groups: ConsumerGroups,
    pub transactions: Transactions,
    pub shares: Shares,
    pub moves: Moves,
    pub schemas: SchemaRequests,
    backups: Backups,
    pub random: Random,
}

impl Apis {
    /// The handlers of a shard that has had no request yet.
    pub fn new(config: &ShardConfig, now: Now) -> Apis {
        Apis {
            produce: ProduceState::default(),
            duplicate_reads: DuplicateReads::default(),
            fetches: Fetches::new(&config.memory, config.seed ^ now.wallclock.0 as u64),
            admin_requests: AdminRequests::default(),
            producer_ids: ProducerIds::new(config.seed),
            consumer_groups: ConsumerGroups::default(),
            transactions: Transactions::default(),
            shares: Shares::default(),
            moves: Moves::default(),
            schemas: SchemaRequests::default(),
            backups: Backups::default(),
            random: Random::new(config.seed),
        }
    }

    /// The handler of Produce requests.
    #[inline(always)]
    pub fn produce<'a>(
        &'a mut self,
        cluster: &'a Cluster,
        groups: &'a mut RaftGroups,
        clients: &'a mut Clients,
    ) -> Produce<'a> {
        Produce {
            catalog: &cluster.control.catalog,
            cluster: &cluster.view,
            groups,
            connections: &mut clients.connections,
            sessions: &mut clients.sessions,
            state: &mut self.produce,
            refusals: &[],
        }
    }

    /// The fetches, with what they need of the shard.
    #[inline(always)]
    pub fn fetching<'a>(
        &'a mut self,
        config: &'a ShardConfig,
        cluster: &'a Cluster,
        groups: &'a RaftGroups,
        clients: &'a mut Clients,
        repairs: &'a mut Repairs,
        outputs: &'a mut VecDeque<Output>,
    ) -> (&'a mut Fetches, FetchContext<'a>) {
        let context = FetchContext {
            memory: &config.memory,
            catalog: &cluster.control.catalog,
            cluster: &cluster.view,
            groups,
            connections: &mut clients.connections,
            sessions: &clients.sessions,
            quotas: &mut clients.quotas,
            repairs,
            outputs,
        };
        (&mut self.fetches, context)
    }
}
