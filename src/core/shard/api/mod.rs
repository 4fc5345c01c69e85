//! The handlers of requests.
//!
//! - `produce/`: `mod` checks produce requests, and `answers` writes the responses
//! - `produce/deleted_topics`: helps producers that continue to write after their topic was deleted
//!   and created again
//! - `produce/transactional`: checks that a batch belongs to an open transaction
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

pub mod admin;
pub mod consumer_groups;
pub mod fetch;
pub(crate) mod moving;
pub mod produce;
pub mod producer_ids;
pub mod random;
pub mod shares;
pub mod transactions;
mod waitlist;
