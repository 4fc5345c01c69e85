//! Requests that only read: Metadata, DescribeCluster, DescribeTopicPartitions, ApiVersions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, BrokerId, DescribeClusterRequest, DescribeClusterResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, MetadataRequest,
    MetadataResponse, TopicName,
};
use rustc_hash::FxHashMap;
use uuid::Uuid;

use crate::metadata::name::is_reserved;
use crate::metadata::{CatalogError, PartitionPlacement, Topic};
use crate::shard::api::admin::{Admin, error_code, text};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::cluster::view::replicas::{Naming, ReplicaBroker};
use hutong_protocol::kafka::admin_fields::UP_TO_DATE_TAG;
use hutong_protocol::kafka::api::{
    add_transaction_version, api_versions_response, is_valid_software_name,
};
use hutong_protocol::kafka::authorized_operations::{
    CLUSTER_OPERATIONS, TOPIC_OPERATIONS, told_if,
};
use hutong_protocol::kafka::client_fields::WantedClients;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::metadata_response::{EncodedMetadata, EncodedTopics};
use hutong_protocol::kafka::mirror::SOURCE_TAG;
use hutong_protocol::kafka::mirror_fields::{MIRROR_TAG, Memory};
use hutong_protocol::kafka::partition_group::with_group;
use hutong_protocol::kafka::replica_fields::{REASSIGNMENT_TAG, rack_of_node, reassignment_fields};
use hutong_protocol::kafka::rights_fields::{Granted, asked_names};
use hutong_protocol::kafka::trash_fields::Trash;
use hutong_protocol::model::ids::{
    CATALOG_GROUP, ConnectionId, ListenerId, TopicId, node_and_shard_of,
};
use hutong_protocol::model::time::Time;
use hutong_protocol::security::acl::{CLUSTER_NAME, ResourceKind};

/// How many partitions one DescribeTopicPartitions response has at most. Kafka has the same limit.
const DESCRIBED_PARTITIONS_MAX: usize = 2000;

/// The first version of Metadata whose response may leave out a topic's name.
const NO_NAME_FROM: i16 = 12;

/// The first version of ApiVersions whose request names the client's software (KIP-511).
const SOFTWARE_NAME_FROM: i16 = 3;

/// The first version of Metadata whose clients know LISTENER_NOT_FOUND.
const LISTENER_ERROR_FROM: i16 = 6;

/// A partition's replicas, as they are reported to one client.
struct ToldReplicas {
    all: Vec<BrokerId>,
    in_sync: Vec<BrokerId>,
    offline: Vec<BrokerId>,
    /// The tagged fields that describe a reassignment in progress.
    fields: BTreeMap<i32, Bytes>,
}

/// A partition's leader, as it is reported to one client.
struct ToldLeader {
    error: ErrorCode,
    /// -1 if there is no leader that the client can reach.
    id: BrokerId,
    epoch: i32,
}

/// The facts about a client on which the description of a partition depends.
#[derive(Clone, Copy)]
struct DescribingClient {
    /// The client's listener.
    listener: ListenerId,
    /// The error for a partition whose leader doesn't have the client's listener.
    unreached: ErrorCode,
    naming: Naming,
    /// Whether the client understands the tagged field that describes a reassignment.
    reads_tags: bool,
}

impl Admin<'_> {
    /// Answers an ApiVersions request.
    pub fn api_versions(&mut self, request_context: RequestContext, request: &ApiVersionsRequest) {
        let named = request_context.version() < SOFTWARE_NAME_FROM
            || (is_valid_software_name(&request.client_software_name)
                && is_valid_software_name(&request.client_software_version));
        if named && request_context.version() >= SOFTWARE_NAME_FROM {
            let name = &request.client_software_name;
            let version = &request.client_software_version;
            self.connections.note_library(request_context.connection(), name, version);
        }
        let error = if named { ErrorCode::NONE } else { ErrorCode::INVALID_REQUEST };
        let level = self.control.has_catalog().then(|| self.control.catalog.level().0);
        let mut response = api_versions_response(request_context.version(), error.code(), level);
        if level.is_some() {
            let catalog = &self.control.catalog;
            let version = catalog.transaction_version();
            let epoch = catalog.features_epoch();
            add_transaction_version(&mut response, version, epoch);
        }
        self.connections.respond(request_context, &response);
    }

    /// Answers a Metadata request. If a missing topic may be created automatically, its creation
    /// has begun by then.
    pub fn metadata(&mut self, request_context: RequestContext, request: MetadataRequest) {
        let version = request_context.version();
        let listener = self.connections.listener(request_context.connection());
        let unreached = match version {
            LISTENER_ERROR_FROM.. => ErrorCode::LISTENER_NOT_FOUND,
            _ => ErrorCode::LEADER_NOT_AVAILABLE,
        };
        // With racks, list the brokers that really run the replicas. A consumer may be sent to a
        // follower in its rack, and only goes to one that is listed.
        let naming = if self.cluster.has_racks() { Naming::AsRun } else { Naming::AsAssigned };
        let reads_tags = request.unknown_tagged_fields.contains_key(&REASSIGNMENT_TAG);
        let asker = DescribingClient { listener, unreached, naming, reads_tags };
        let named = match &request.topics {
            // In version 0 an empty list asks for all topics. In later versions a missing list
            // does.
            None => None,
            Some(topics) if topics.is_empty() && version == 0 => None,
            Some(topics) => Some(topics),
        };
        let mut topics: Vec<_> = match named {
            None => self.visible_topics().map(named_topic).collect(),
            Some(topics) => {
                let create = version < 4 || request.allow_auto_topic_creation;
                // Each topic is described only once, as by Kafka, so that a small request can't get
                // a huge response.
                let mut told = BTreeSet::new();
                // A topic's id takes precedence over its name. Java's client sends an empty name
                // with an id.
                let asked = topics.iter().map(|topic| match &topic.name {
                    Some(name) if topic.topic_id.is_nil() => Ok(name),
                    _ => Err(TopicId(*topic.topic_id.as_bytes())),
                });
                let described =
                    asked.filter(|asked| told.insert(*asked)).map(|asked| match asked {
                        Ok(name) => {
                            self.metadata_by_name(request_context.connection(), name, create)
                        }
                        Err(id) => self.metadata_by_id(id, version),
                    });
                described.collect()
            }
        };
        if request.include_topic_authorized_operations {
            for topic in &mut topics {
                let name = topic.name.as_ref().map_or("", |name| name.as_str());
                topic.topic_authorized_operations = self.topic_operations(name);
            }
        }
        if request.unknown_tagged_fields.contains_key(&SOURCE_TAG) {
            topics.iter_mut().for_each(|topic| self.add_mirror_source(topic));
        }
        // The response to a request that names no topic leaves out nodes that have just gone down.
        // Tools that go on to ask every broker send such requests, and a dead node would make them
        // fail.
        let names_topics = request.topics.as_ref().is_some_and(|topics| !topics.is_empty());
        let at = if names_topics { self.connections.now() } else { Time::NEVER };
        let brokers = self.cluster.brokers_at(listener, at).map(|broker| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(broker.id))
                .with_host(text(broker.host))
                .with_port(broker.port)
                .with_rack(broker.rack.map(text))
        });
        let mut response = MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(text(self.cluster.id())))
            .with_controller_id(BrokerId(self.cluster.controller_id(listener)))
            .with_cluster_authorized_operations(
                self.cluster_operations(request.include_cluster_authorized_operations),
            );
        self.tell_if_up_to_date(&request, &mut response);
        self.tell_silent_nodes(&request, &mut response);
        if let Some(names) = asked_names(&request) {
            self.granted_on(&names).tag(&mut response);
        }
        if Trash::is_asked(&request) {
            self.list_trash().tag(&mut response);
        }
        if request.unknown_tagged_fields.contains_key(&MIRROR_TAG) {
            let memory = self.memory(named.is_none());
            response.unknown_tagged_fields.insert(MIRROR_TAG, memory.encode().into());
        }
        let topics = self.with_partitions(&topics, version, asker);
        self.connections.respond(request_context, &EncodedMetadata { response, topics });
    }

    fn tell_if_up_to_date(&self, request: &MetadataRequest, response: &mut MetadataResponse) {
        if request.unknown_tagged_fields.contains_key(&UP_TO_DATE_TAG) {
            let is_up_to_date =
                self.is_up_to_date() && *response.controller_id == self.cluster.own_id();
            response
                .unknown_tagged_fields
                .insert(UP_TO_DATE_TAG, vec![is_up_to_date.into()].into());
        }
    }

    /// Whether this shard has the current catalog, because it leads group 0. A current follower
    /// that hears its leader also qualifies, for clients that can't reach the leader.
    fn is_up_to_date(&self) -> bool {
        self.groups.get(CATALOG_GROUP).is_some_and(|group| match group.log.replica.is_leader() {
            true => group.log.is_serving(),
            false => {
                group.is_current()
                    && group.hears_leader()
                    && self.cluster.other_leader(CATALOG_GROUP).is_some()
            }
        })
    }

    /// The cluster's feature level, for a mirror. If `with_topics` is set, it also lists the
    /// topics that were promoted here.
    fn memory(&self, with_topics: bool) -> Memory {
        let all = self.control.catalog.mirrored().promoted().take_while(|_| with_topics);
        let visible = all.filter(|(name, _)| self.rights().sees_topic(name));
        let promoted = visible.map(|(name, origin)| (name.into(), origin.into())).collect();
        Memory { level: self.control.catalog.level(), promoted }
    }

    fn add_mirror_source(&self, told: &mut MetadataResponseTopic) {
        if told.error_code == 0
            && let Some(topic) =
                self.control.catalog.topic_by_id(&TopicId(*told.topic_id.as_bytes()))
            && let Some(source) = topic.config.mirror_source()
        {
            told.unknown_tagged_fields.insert(SOURCE_TAG, source.clone().into());
        }
    }

    /// The topics that the client may know of.
    fn visible_topics(&self) -> impl Iterator<Item = &Topic> {
        self.control.catalog.live_topics().filter(|topic| self.rights().sees_topic(&topic.name))
    }

    /// The client's rights on the cluster, and on topics of these names.
    fn granted_on(&self, names: &[&str]) -> Granted {
        let rights = self.rights();
        Granted {
            is_unlimited: !rights.is_restricted(),
            cluster: rights.operations(ResourceKind::Cluster, CLUSTER_NAME),
            names: names.iter().map(|name| rights.operations(ResourceKind::Topic, name)).collect(),
        }
    }

    fn topic_operations(&self, name: &str) -> i32 {
        self.rights().authorized(TOPIC_OPERATIONS, ResourceKind::Topic, name)
    }

    fn cluster_operations(&self, asked: bool) -> i32 {
        let rights = self.rights();
        told_if(asked, rights.authorized(CLUSTER_OPERATIONS, ResourceKind::Cluster, CLUSTER_NAME))
    }

    fn metadata_by_name(
        &mut self,
        connection: ConnectionId,
        name: &TopicName,
        create: bool,
    ) -> MetadataResponseTopic {
        let missing = MetadataResponseTopic::default().with_name(Some(name.clone()));
        if let Err(code) = self.rights().topic(name) {
            return missing.with_error_code(code.code());
        }
        if let Some(topic) = self.control.catalog.topic(name.as_bytes()) {
            return named_topic(topic);
        }
        let allowed = self.control.catalog.broker_config().auto_create_topics;
        let command = self.auto_create(name);
        let error = match self.cluster.admit(&self.control.catalog, &command, &mut 0) {
            Err(error @ CatalogError::InvalidName(_)) => error_code(&error),
            Ok(()) if is_reserved(name) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Ok(()) if create && allowed.unwrap_or(self.config.auto_create_topics) => {
                if let Err(code) = self.rights().for_api(ApiKey::CreateTopics).topic(name) {
                    return missing.with_error_code(code.code());
                }
                // A client that is over its quota gets the same error without a new topic, and asks
                // again later.
                if self.spend_partitions(connection, &command, true).is_ok() {
                    let waiter = CommandWaiter::Nobody;
                    self.control.propose(command, waiter, self.cluster, self.groups, self.outputs);
                }
                ErrorCode::LEADER_NOT_AVAILABLE
            }
            _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        };
        missing.with_error_code(error.code())
    }

    fn metadata_by_id(&self, id: TopicId, version: i16) -> MetadataResponseTopic {
        let topic = self.control.catalog.topic_by_id(&id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID);
        match topic.and_then(|topic| self.rights().topic(&topic.name).map(|()| topic)) {
            Ok(topic) => named_topic(topic),
            Err(code) => MetadataResponseTopic::default()
                .with_name((version < NO_NAME_FROM).then(TopicName::default))
                .with_topic_id(Uuid::from_bytes(id.0))
                .with_error_code(code.code()),
        }
    }

    /// Encodes the topics of a Metadata response, with the partitions of those without an error.
    fn with_partitions(
        &self,
        topics: &[MetadataResponseTopic],
        version: i16,
        asker: DescribingClient,
    ) -> EncodedTopics {
        let catalog = &self.control.catalog;
        let mut encoded = EncodedTopics::new(version);
        // Most partitions only differ from the others of their Raft group by their numbers, so
        // their description is built once and reused.
        let mut alike = FxHashMap::default();
        for told in topics {
            let topic = catalog.topic_by_id(&TopicId(*told.topic_id.as_bytes()));
            let topic = topic.filter(|_| told.error_code == 0);
            let partitions = topic.map_or(&[][..], |topic| &topic.partitions);
            encoded.begin_topic(told, partitions.len());
            for (number, placement) in (0..).zip(partitions) {
                let PartitionPlacement { key, group, epoch_base, .. } = *placement;
                let describe = || self.describe_partition(placement, asker);
                let is_usual =
                    catalog.assignment(key).is_none() && catalog.move_from(key).is_none();
                let partition = match is_usual {
                    true => alike.entry((group, epoch_base)).or_insert_with(describe),
                    false => &mut describe(),
                };
                partition.partition_index = number;
                encoded.add_partition(partition);
            }
            encoded.end_topic(told);
        }
        encoded
    }

    /// A partition in a Metadata response, without its number.
    fn describe_partition(
        &self,
        placement: &PartitionPlacement,
        asker: DescribingClient,
    ) -> MetadataResponsePartition {
        let ToldLeader { error, id: leader, epoch } = self.leader_of(placement, asker);
        let ToldReplicas { all: replicas, in_sync, offline, fields } =
            self.replicas_of(placement, asker);
        MetadataResponsePartition::default()
            .with_unknown_tagged_fields(fields)
            .with_error_code(error.code())
            .with_leader_id(leader)
            .with_leader_epoch(epoch)
            .with_replica_nodes(replicas)
            .with_isr_nodes(in_sync)
            .with_offline_replicas(offline)
    }

    fn replicas_of(&self, placement: &PartitionPlacement, asker: DescribingClient) -> ToldReplicas {
        let cluster = self.cluster;
        let replicas = cluster.replicas(&self.control.catalog, placement, asker.naming);
        ToldReplicas {
            all: broker_ids(&replicas.all),
            in_sync: broker_ids(cluster.in_sync_replicas(placement.group, &replicas)),
            offline: broker_ids(cluster.offline_replicas(&replicas)),
            fields: match asker.reads_tags && replicas.is_reassigned() {
                true => reassignment_fields(replicas.factor),
                false => BTreeMap::new(),
            },
        }
    }

    fn leader_of(&self, placement: &PartitionPlacement, asker: DescribingClient) -> ToldLeader {
        // As in Kafka, a partition without a leader keeps its epoch.
        let epoch =
            self.cluster.last_term(placement.group).map_or(-1, |term| placement.epoch(term));
        match self.cluster.leader(placement.group) {
            Some((leader, _)) if !self.cluster.has_listener(leader, asker.listener) => {
                ToldLeader { error: asker.unreached, id: BrokerId(-1), epoch }
            }
            Some((leader, _)) => ToldLeader { error: ErrorCode::NONE, id: BrokerId(leader), epoch },
            None => ToldLeader { error: ErrorCode::LEADER_NOT_AVAILABLE, id: BrokerId(-1), epoch },
        }
    }

    /// Answers a DescribeCluster request.
    pub(crate) fn describe_cluster(
        &mut self,
        request_context: RequestContext,
        request: &DescribeClusterRequest,
    ) {
        /// Kafka's number for brokers. 2 would mean Kafka's separate controllers.
        const BROKERS: i8 = 1;
        if let Some(wanted) = WantedClients::of(request) {
            return self.list_clients(request_context, wanted);
        }
        let listener = self.connections.listener(request_context.connection());
        let mut response = DescribeClusterResponse::default()
            .with_cluster_id(text(self.cluster.id()))
            .with_controller_id(BrokerId(self.cluster.controller_id(listener)))
            .with_cluster_authorized_operations(
                self.cluster_operations(request.include_cluster_authorized_operations),
            );
        if request_context.version() >= 1 && request.endpoint_type != BROKERS {
            response.error_code = ErrorCode::UNSUPPORTED_ENDPOINT_TYPE.code();
            response.error_message = Some(text("only brokers can be described"));
            response.endpoint_type = request.endpoint_type;
        } else {
            // Kafka calls a broker "fenced" if it is known but can't be reached.
            let fenced_too = request.include_fenced_brokers;
            // If brokers share a disk and have no rack, each node is reported as a rack. Kafka's
            // tools plan replicas by racks, and have no other way to learn of a shared disk.
            let needs_racks = self.cluster.has_brokers_with_shared_disks();
            let rack_by_node = |broker| {
                let (node, _) = node_and_shard_of(broker).filter(|_| needs_racks)?;
                Some(text(&rack_of_node(node)))
            };
            let brokers = self.cluster.all_brokers(listener);
            let brokers =
                brokers.filter(|(_, is_up)| *is_up || fenced_too).map(|(broker, is_up)| {
                    DescribeClusterBroker::default()
                        .with_broker_id(BrokerId(broker.id))
                        .with_host(text(broker.host))
                        .with_port(broker.port)
                        .with_rack(broker.rack.map(text).or_else(|| rack_by_node(broker.id)))
                        .with_is_fenced(!is_up)
                });
            response.brokers = brokers.collect();
        }
        self.connections.respond(request_context, &response);
    }

    /// Answers a DescribeTopicPartitions request with as many partitions as fit.
    pub(crate) fn describe_topic_partitions(
        &mut self,
        request_context: RequestContext,
        request: &DescribeTopicPartitionsRequest,
    ) {
        let first = request.cursor.as_ref().map_or("", |cursor| cursor.topic_name.as_str());
        let mut names: Vec<&str> = match request.topics.as_slice() {
            [] => {
                let all = self.control.catalog.live_topics().map(|topic| &*topic.name);
                let later = all.skip_while(|name| *name < first);
                let visible = later.filter(|name| self.rights().sees_topic(name));
                // Each topic has at least one partition, so this many topics fill the response. One
                // more is taken for the cursor to the next page.
                visible.take(DESCRIBED_PARTITIONS_MAX + 1).collect()
            }
            topics => topics
                .iter()
                .map(|topic| topic.name.as_str())
                .filter(|name| *name >= first)
                .collect(),
        };
        names.sort_unstable();
        names.dedup();
        let resumed = request.cursor.as_ref().filter(|_| names.first() == Some(&first));
        let mut from = resumed.map_or(0, |at| usize::try_from(at.partition_index).unwrap_or(0));
        let listener = self.connections.listener(request_context.connection());
        let unreached = ErrorCode::LISTENER_NOT_FOUND;
        let asker =
            DescribingClient { listener, unreached, naming: Naming::AsAssigned, reads_tags: true };
        let asked = usize::try_from(request.response_partition_limit).unwrap_or(0).max(1);
        let mut room = asked.min(DESCRIBED_PARTITIONS_MAX);
        let mut response = DescribeTopicPartitionsResponse::default();
        for name in names {
            if room == 0 {
                response.next_cursor = Some(cursor(name, 0));
                break;
            }
            let from = std::mem::take(&mut from);
            let (topic, left) = self.topic_partitions(name, from, room, asker);
            room -= topic.partitions.len();
            response.topics.push(topic);
            if let Some(next) = left {
                response.next_cursor = Some(cursor(name, next));
                break;
            }
        }
        self.connections.respond(request_context, &response);
    }

    fn topic_partitions(
        &self,
        name: &str,
        from: usize,
        room: usize,
        asker: DescribingClient,
    ) -> (DescribeTopicPartitionsResponseTopic, Option<i32>) {
        // This request can't say whether it wants the authorized operations, so the response always
        // has them.
        let described = DescribeTopicPartitionsResponseTopic::default()
            .with_name(Some(TopicName(text(name))))
            .with_topic_authorized_operations(self.topic_operations(name));
        if let Err(code) = self.rights().topic(name) {
            return (described.with_error_code(code.code()), None);
        }
        let Some(topic) = self.control.catalog.topic(name.as_bytes()) else {
            let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code();
            return (described.with_error_code(code), None);
        };
        let partitions = topic.partitions.iter().enumerate().skip(from).take(room);
        let partitions = partitions.map(|(number, placement)| {
            let ToldLeader { error, id: leader, epoch } = self.leader_of(placement, asker);
            let ToldReplicas { all: replicas, in_sync, offline, fields } =
                self.replicas_of(placement, asker);
            let partition = DescribeTopicPartitionsResponsePartition::default();
            with_group(partition.with_unknown_tagged_fields(fields), placement.group)
                .with_error_code(error.code())
                .with_partition_index(number as i32)
                .with_leader_id(leader)
                .with_leader_epoch(epoch)
                .with_replica_nodes(replicas)
                .with_isr_nodes(in_sync)
                .with_offline_replicas(offline)
                // The Java admin client can't handle null here.
                .with_eligible_leader_replicas(Some(Vec::new()))
                .with_last_known_elr(Some(Vec::new()))
        });
        let end = from + room;
        let left = (end < topic.partitions.len()).then_some(end as i32);
        let described = described.with_topic_id(Uuid::from_bytes(topic.id.0));
        (described.with_partitions(partitions.collect()), left)
    }
}

/// A topic in a Metadata response, without its partitions.
fn named_topic(topic: &Topic) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(text(&topic.name))))
        .with_topic_id(Uuid::from_bytes(topic.id.0))
}

/// The brokers of these replicas.
pub(super) fn broker_ids<'a>(
    replicas: impl IntoIterator<Item = &'a ReplicaBroker>,
) -> Vec<BrokerId> {
    replicas.into_iter().map(|replica| BrokerId(replica.broker)).collect()
}

fn cursor(topic: &str, partition: i32) -> Cursor {
    Cursor::default().with_topic_name(TopicName(text(topic))).with_partition_index(partition)
}
