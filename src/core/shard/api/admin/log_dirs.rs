//! The requests about the data directory. DescribeLogDirs tells what it holds, and how large its
//! disk is. AlterReplicaLogDirs can only confirm it, since a node has no other.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, TopicName,
};

use crate::metadata::PartitionPlacement;
use crate::shard::api::admin::{Admin, text};
use crate::shard::api::fetch::place;
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::cluster::view::replicas::Naming;
use crate::shard::log::read_barrier::PROOF_OVERDUE;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::node_health::NodeHealth;
use hutong_protocol::security::acl::ResourceKind;

impl Admin<'_> {
    /// Handles a DescribeLogDirs request. The response is sent once the disk's size is known.
    pub(crate) fn describe_log_dirs(
        &mut self,
        request_context: RequestContext,
        request: DescribeLogDirsRequest,
    ) {
        if let Err(code) = self.rights().cluster() {
            let response = DescribeLogDirsResponse::default().with_error_code(code.code());
            return self.connections.respond(request_context, &response);
        }
        self.connections.hold(request_context.id);
        let waiting = &mut self.requests.log_dirs;
        if waiting.is_empty() {
            self.outputs.push_back(Output::MeasureDisk);
        }
        waiting.push((request_context, request));
    }

    /// Answers all requests that wait for the size of the disk. `space` is `None` if the system
    /// doesn't know it.
    pub(crate) fn disk_measured(&mut self, space: Option<DiskSpace>) {
        for (request_context, request) in std::mem::take(&mut self.requests.log_dirs) {
            let mut result = self.health().tag(self.log_dir(request_context, &request));
            if let Some(DiskSpace { total, free }) = space {
                result.total_bytes = i64::try_from(total).unwrap_or(i64::MAX);
                result.usable_bytes = i64::try_from(free).unwrap_or(i64::MAX);
            }
            let response = DescribeLogDirsResponse::default().with_results(vec![result]);
            self.connections.respond(request_context, &response);
        }
    }

    /// The partitions of this shard with their sizes, and an error if the disk is full.
    fn log_dir(
        &self,
        request_context: RequestContext,
        request: &DescribeLogDirsRequest,
    ) -> DescribeLogDirsResult {
        let mut topics = Vec::new();
        let rights = self.rights().of(request_context.into());
        // `hutong topic describe` names every topic, so a search in the list would be quadratic.
        let mut named: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        for topic in request.topics.iter().flatten() {
            named.entry(topic.topic.as_str()).or_default().extend(&topic.partitions);
        }
        for topic in self.control.catalog.live_topics() {
            let asked = named.get(&*topic.name);
            if asked.is_none() && request.topics.is_some() {
                continue;
            }
            let mine = (0..)
                .zip(&topic.partitions)
                .filter(|(number, _)| asked.is_none_or(|numbers| numbers.contains(number)));
            let partitions = mine.filter_map(|(number, placement)| {
                Some(self.describe_held(placement)?.with_partition_index(number))
            });
            let partitions: Vec<_> = partitions.collect();
            if !partitions.is_empty() && rights.may_list(ResourceKind::Topic, &topic.name) {
                let name = TopicName(text(&topic.name));
                let described = DescribeLogDirsTopic::default().with_name(name);
                topics.push(described.with_partitions(partitions));
            }
        }
        let directory = text(&self.config.data_directory);
        let is_full = self.groups.iter().any(|group| group.log.suffers_from_full_disk());
        let code = if is_full { ErrorCode::KAFKA_STORAGE_ERROR } else { ErrorCode::NONE };
        let result = DescribeLogDirsResult::default()
            .with_error_code(code.code())
            .with_log_dir(directory)
            .with_topics(topics);
        let catalog = &self.control.catalog;
        self.requests.bucket_health(self.config.bucket, catalog, self.groups).tag(result)
    }

    /// The size of a partition on this shard. If it is only moving here, it is the size of what has
    /// been copied so far.
    fn describe_held(&self, placement: &PartitionPlacement) -> Option<DescribeLogDirsPartition> {
        let held = |group, key| {
            let log = &self.groups.get(group)?.log;
            Some((log, log.partitions.by_key(key)?))
        };
        let (log, partition) = held(placement.group, placement.key).or_else(|| {
            let moving = self.control.catalog.move_from(placement.key)?;
            held(moving.target, moving.copy)
        })?;
        let described = DescribeLogDirsPartition::default()
            .with_partition_size(log.kept(partition).bytes as i64);
        Some(match log.tiered_size(partition) {
            Some(size) => size.tag(described),
            None => described,
        })
    }

    /// Answers an AlterReplicaLogDirs request. Kafka's reassignment tool sends it for a rollback,
    /// with the directories that DescribeLogDirs has reported.
    pub(crate) fn alter_replica_log_dirs(
        &mut self,
        request_context: RequestContext,
        request: &AlterReplicaLogDirsRequest,
    ) {
        let mut response = AlterReplicaLogDirsResponse::default();
        for directory in &request.dirs {
            for topic in &directory.topics {
                let partitions = topic.partitions.iter().map(|number| {
                    let outcome = self.check_log_dir(&directory.path, &topic.name, *number);
                    AlterReplicaLogDirPartitionResult::default()
                        .with_partition_index(*number)
                        .with_error_code(outcome.err().unwrap_or_default().code())
                });
                let result = AlterReplicaLogDirTopicResult::default();
                let result = result.with_topic_name(topic.name.clone());
                response.results.push(result.with_partitions(partitions.collect()));
            }
        }
        self.connections.respond(request_context, &response);
    }

    /// Checks that this node has a partition in this directory, or is getting it.
    fn check_log_dir(&self, path: &str, topic: &str, number: i32) -> Result<(), ErrorCode> {
        self.rights().cluster()?;
        if path != self.config.data_directory {
            return Err(ErrorCode::LOG_DIR_NOT_FOUND);
        }
        let catalog = &self.control.catalog;
        let placement = catalog.topic(topic.as_bytes()).and_then(|topic| place(topic, number));
        let is_here = placement.is_some_and(|placement| {
            let replicas = self.cluster.replicas(catalog, &placement, Naming::AsRun);
            replicas.all.iter().any(|replica| replica.node == self.config.node)
        });
        // Kafka's tool asks again after this error. That is wanted, since this node may not have
        // heard of the reassignment yet.
        if is_here { Ok(()) } else { Err(ErrorCode::REPLICA_NOT_AVAILABLE) }
    }

    fn health(&self) -> NodeHealth {
        let overview = &self.cluster.overview;
        let own = self.config.node;
        // The cluster's overview only knows the connections of shard 0 to other nodes. So the nodes
        // that this shard's Raft groups can't reach are added.
        let unlinked = self.groups.iter().flat_map(|group| group.unlinked(self.now.time));
        let unreached = BTreeSet::from_iter(unlinked.chain(overview.unreached_by(own).to_vec()));
        NodeHealth {
            disk_hangs: self.groups.iter().any(|group| group.disk_hangs()),
            is_out_of_date: overview.out_of_date.contains(&own),
            lacks_barrier_proof: self.read_barrier.waited(self.now.time) >= PROOF_OVERDUE,
            unreached: unreached.iter().map(|node| node.0).collect(),
            spared_ms: self.read_barrier.clock.spared().map_or(0, |spared| spared.left_ms as u64),
            near_limits: self.cluster.limit_warnings.told(own, |group| self.groups.leads(group)),
        }
    }
}
