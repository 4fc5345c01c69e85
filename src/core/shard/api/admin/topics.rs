//! The requests CreateTopics, DeleteTopics and CreatePartitions.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    ApiKey, BrokerId, CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest,
    CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::metadata::name::is_reserved;
use crate::metadata::{
    Applied, CatalogError, Command, ForAllTopics, Requested, TopicConfig, TrashChange, legacy,
};
use crate::shard::api::admin::configs::{no_value, source_number};
use crate::shard::api::admin::{
    Admin, EntryRefusal, NAMED_TWICE, Response, each_once, named_twice, outcome, text,
};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::trash_fields::{Deletion, Restore, TopicFate};
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::security::acl::ResourceKind;

/// The first version of CreateTopics whose response has the topic's settings.
const CREATED_SETTINGS_FROM: i16 = 5;
/// The first version of DeleteTopics that can name topics by their ids.
const DELETE_BY_ID_FROM: i16 = 6;

impl Admin<'_> {
    /// Handles a CreateTopics request.
    pub fn create_topics(&mut self, request_context: RequestContext, request: CreateTopicsRequest) {
        let mut results = Vec::new();
        let mut commands = Vec::new();
        for (topic, again) in each_once(&request.topics, |topic| topic.name.as_str()) {
            let command = match Restore::of(topic) {
                _ if again => Err(named_twice()),
                Some(asked) => self.restore_command(&topic.name, asked),
                None => self.create_command(topic),
            };
            let mut result = CreatableTopicResult::default()
                .with_name(topic.name.clone())
                .with_error_code(ErrorCode::REQUEST_TIMED_OUT.code());
            match command {
                Ok(Command::Trash(TrashChange::Restore(restoration))) => {
                    self.describe_restored(&mut result, &restoration);
                    commands.push(Some(Command::Trash(TrashChange::Restore(restoration))));
                }
                Ok(command) => {
                    if !request.validate_only {
                        self.log_other_copies(topic, &command);
                    }
                    let copies = self.control.catalog.copies_default();
                    let all = self.control.catalog.for_all_topics();
                    describe_created(&mut result, &command, copies as i16, all);
                    let rights = self.rights().for_api(ApiKey::DescribeConfigs);
                    if request_context.version() >= CREATED_SETTINGS_FROM
                        && !rights.has(ResourceKind::Topic, &topic.name)
                    {
                        result.configs = Some(Vec::new());
                        result.num_partitions = -1;
                        result.replication_factor = -1;
                        result.topic_config_error_code =
                            ErrorCode::TOPIC_AUTHORIZATION_FAILED.code();
                    }
                    let mut assigned = Vec::from_iter(&topic.assignments);
                    assigned.sort_by_key(|assignment| assignment.partition_index);
                    let lists = assigned.iter().map(|assignment| &assignment.broker_ids[..]);
                    let command = self.assign(&topic.name, command, lists, request.validate_only);
                    commands.push(Some(command));
                }
                Err((code, message)) => {
                    result.error_code = code.code();
                    result.error_message = Some(text(&message));
                    commands.push(None);
                }
            }
            results.push(result);
        }
        let response = CreateTopicsResponse::default().with_topics(results);
        let response = Response::CreateTopics(response);
        let deadline = self.deadline_after(request.timeout_ms);
        self.run(request_context, deadline, response, commands, request.validate_only);
    }

    /// Checks that the client of a CreateTopics request may give a topic this name.
    pub(super) fn may_name(&self, name: &str) -> Result<(), EntryRefusal> {
        self.allowed(self.rights().topic(name))?;
        if is_reserved(name) && self.control.catalog.topic(name.as_bytes()).is_none() {
            let why = "Kafka's clients take this name for an internal topic: choose another one";
            return Err((ErrorCode::INVALID_REQUEST, why.to_owned()));
        }
        Ok(())
    }

    fn create_command(&mut self, topic: &CreatableTopic) -> Result<Command, EntryRefusal> {
        self.may_name(&topic.name)?;
        let config = topic.configs.iter().map(|config| {
            let value = config.value.as_ref();
            let value = value.ok_or_else(|| (ErrorCode::INVALID_CONFIG, no_value(&config.name)))?;
            Ok((config.name.to_string(), value.to_string()))
        });
        let config = config.collect::<Result<_, EntryRefusal>>()?;
        let (config, without_effect) =
            Requested::of_new_topic(config, self.control.catalog.for_all_topics())
                .map_err(|error| (ErrorCode::INVALID_CONFIG, error.0))?;
        self.log_without_effect(&without_effect);
        let mut partitions = topic.num_partitions;
        if !topic.assignments.is_empty() {
            if topic.num_partitions != -1 || topic.replication_factor != -1 {
                let why = "with an assignment, partitions and replication factor must be -1";
                return Err((ErrorCode::INVALID_REQUEST, why.to_owned()));
            }
            let mut numbers: Vec<i32> =
                topic.assignments.iter().map(|assignment| assignment.partition_index).collect();
            numbers.sort_unstable();
            if !numbers.iter().copied().eq(0..numbers.len() as i32) {
                let why = "an assignment must name partitions 0, 1, 2 and so on, each once";
                return Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, why.to_owned()));
            }
            partitions = numbers.len() as i32;
        } else if partitions == -1 {
            partitions = self.default_partitions();
        }
        Ok(Command::CreateTopic {
            name: topic.name.to_string(),
            id: TopicId(self.random.uuid()),
            partitions,
            replication_factor: match topic.assignments.is_empty() {
                true => self.copies_for(topic.replication_factor),
                false => self.copies_listed(topic),
            },
            config,
            down: Some(self.cluster.down()),
        })
    }

    /// The number of replicas that a topic gets for a requested replication factor. Clients count
    /// the brokers to find out how many replicas are possible. But all brokers of a node use the
    /// same disk, so they can only have one replica together.
    ///
    /// A request for two replicas usually gets three. Clients ask for two so that a topic survives
    /// the loss of a node, and a Raft majority needs three for that.
    fn copies_for(&self, factor: i16) -> i16 {
        let nodes = self.control.catalog.layout().count_members();
        let asked = usize::try_from(factor).unwrap_or(0);
        let set = self.control.catalog.broker_config().has_exact_factors;
        if asked == 2 && nodes > 2 && !set.unwrap_or(self.was_formed_with_exact_factors()) {
            return 3;
        }
        match asked > nodes && asked <= self.cluster.count_brokers() {
            true => nodes as i16,
            false => factor,
        }
    }

    /// Whether the cluster was formed at a feature level at which a replication factor of 2 gives
    /// two replicas.
    pub(super) fn was_formed_with_exact_factors(&self) -> bool {
        legacy::has_older_defaults(self.config.formed_level)
    }

    /// The number of replicas for an explicit assignment: the length of its longest list of
    /// brokers, but at most the number of nodes.
    fn copies_listed(&self, topic: &CreatableTopic) -> i16 {
        let lengths = topic.assignments.iter().map(|assignment| assignment.broker_ids.len());
        let nodes = self.control.catalog.layout().count_members();
        lengths.max().filter(|longest| *longest > 0).map_or(-1, |longest| longest.min(nodes) as i16)
    }

    /// Logs that a new topic gets a different number of replicas than the client asked for.
    fn log_other_copies(&mut self, topic: &CreatableTopic, command: &Command) {
        let Command::CreateTopic { replication_factor: copies, .. } = command else { return };
        let name = &**topic.name;
        let asked = topic.replication_factor;
        if asked < 1 || asked == *copies || self.control.catalog.check(command).is_err() {
            return;
        }
        let (level, line) = if asked > *copies {
            let line = format!(
                "topic {name}: of {asked} copies asked for there will be {copies}, one on each \
                 node: brokers of the same node share its disk"
            );
            (LogLevel::Warn, line)
        } else {
            let line = format!(
                "topic {name}: of {asked} copies asked for there will be {copies}, so that a \
                 majority is left when a node stops"
            );
            (LogLevel::Info, line)
        };
        self.outputs.push_back(Output::Log { level, line });
    }

    /// Adds the brokers that a client has named for each new partition to the command that creates
    /// them. If this assignment isn't possible, the cluster places all of the partitions itself,
    /// and logs why. No request is refused for that, since clients don't know which brokers share a
    /// node.
    fn assign<'a>(
        &mut self,
        topic: &str,
        creation: Command,
        lists: impl ExactSizeIterator<Item = &'a [BrokerId]>,
        validate_only: bool,
    ) -> Command {
        let catalog = &self.control.catalog;
        if lists.len() == 0 || validate_only || catalog.check(&creation).is_err() {
            return creation;
        }
        let targets = lists.map(|brokers| self.target_of(brokers).map_err(|(_, why)| why));
        let assigned = targets.collect::<Result<_, _>>().and_then(|targets| {
            let command = Command::Assigned { creation: Box::new(creation.clone()), targets };
            catalog.check(&command).map(|()| command).map_err(|why| why.to_string())
        });
        assigned.unwrap_or_else(|why| {
            let line = format!(
                "topic {topic}: the replica assignment has no effect, and 'hutong topic describe' \
                 shows where the partitions are. {why}"
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
            creation
        })
    }

    /// The command that creates a missing topic because a client asked for its metadata.
    pub(crate) fn auto_create(&mut self, name: &str) -> Command {
        Command::CreateTopic {
            name: name.to_string(),
            id: TopicId(self.random.uuid()),
            partitions: self.default_partitions(),
            replication_factor: -1,
            config: BTreeMap::new(),
            down: Some(self.cluster.down()),
        }
    }

    fn default_partitions(&self) -> i32 {
        let altered = self.control.catalog.broker_config().num_partitions;
        altered.unwrap_or(self.config.default_partitions)
    }

    /// Handles a DeleteTopics request.
    pub fn delete_topics(&mut self, request_context: RequestContext, request: DeleteTopicsRequest) {
        let deletion = Deletion::of(&request);
        if deletion == Some(Deletion::Purge) {
            return self.purge_topics(request_context, &request);
        }
        let by_name = |name: &TopicName| (Some(name.clone()), TopicId(*Uuid::nil().as_bytes()));
        let wanted: Vec<(Option<TopicName>, TopicId)> = if request_context.version()
            >= DELETE_BY_ID_FROM
        {
            let states = request.topics.iter();
            states.map(|state| (state.name.clone(), TopicId(*state.topic_id.as_bytes()))).collect()
        } else {
            request.topic_names.iter().map(by_name).collect()
        };
        // Look the topics up first, so that one which is named both by name and by id is found to
        // be named twice.
        let found = wanted.into_iter().map(|(name, id)| {
            let topic = match &name {
                Some(name) => self.control.catalog.topic(name.as_bytes()),
                None => self.control.catalog.topic_by_id(&id),
            };
            let known = topic.map(|topic| &*topic.name).or(name.as_ref().map(|name| name.as_str()));
            let allowed = known.map_or(Ok(()), |name| self.rights().topic(name));
            // The response must not tell the id or the name of a topic that the client can't see.
            let topic = topic.filter(|topic| {
                allowed.is_ok() || name.is_none() && self.rights().sees_topic(&topic.name)
            });
            (topic, name, id, allowed.is_ok())
        });
        let found = each_once(found, |(topic, name, id, _)| match topic {
            Some(topic) => (None, topic.id.0),
            None => (name.clone(), id.0),
        });
        let terms = self.cluster.terms();
        let mut results = Vec::new();
        let mut commands = Vec::new();
        for ((topic, name, id, is_allowed), again) in found {
            let (code, message) = match (topic, &name) {
                _ if !is_allowed => (ErrorCode::TOPIC_AUTHORIZATION_FAILED, None),
                _ if again => (ErrorCode::INVALID_REQUEST, Some(text(NAMED_TWICE))),
                (Some(_), _) => (ErrorCode::REQUEST_TIMED_OUT, None),
                (None, Some(_)) => (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None),
                (None, None) => (ErrorCode::UNKNOWN_TOPIC_ID, None),
            };
            let id = topic.map_or(id, |topic| topic.id);
            let name = topic.map(|topic| TopicName(text(&topic.name))).or(name);
            let mut result = DeletableTopicResult::default()
                .with_name(name)
                .with_topic_id(Uuid::from_bytes(id.0))
                .with_error_code(code.code())
                .with_error_message(message);
            if deletion.is_some() {
                TopicFate::Gone.tag(&mut result);
            }
            results.push(result);
            commands.push((topic.is_some() && is_allowed && !again).then(|| {
                let terms = terms.clone();
                match !matches!(deletion, Some(Deletion::Final | Deletion::Forced)) {
                    true => {
                        Command::Trash(TrashChange::Put { id, terms, at: TrashChange::UNDATED })
                    }
                    false => Command::DeleteTopic { id, terms },
                }
            }));
        }
        let deadline = self.deadline_after(request.timeout_ms);
        let response = DeleteTopicsResponse::default().with_responses(results);
        match deletion == Some(Deletion::Forced) || !self.cluster.has_others() {
            true => {
                let response = Response::DeleteTopics(response);
                self.run(request_context, deadline, response, commands, false);
            }
            false => self.run_deletions(request_context, deadline, response, commands),
        }
    }

    /// Handles a CreatePartitions request.
    pub fn create_partitions(
        &mut self,
        request_context: RequestContext,
        request: CreatePartitionsRequest,
    ) {
        let mut results = Vec::new();
        let mut commands = Vec::new();
        for (wanted, again) in each_once(&request.topics, |topic| topic.name.as_str()) {
            let topic = self.control.catalog.topic(wanted.name.as_bytes());
            let is_allowed = self.rights().topic(&wanted.name).is_ok();
            let (code, message) = match topic {
                _ if !is_allowed => (ErrorCode::TOPIC_AUTHORIZATION_FAILED, None),
                _ if again => (ErrorCode::INVALID_REQUEST, Some(text(NAMED_TWICE))),
                Some(_) => (ErrorCode::REQUEST_TIMED_OUT, None),
                None => (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None),
            };
            let topic = if is_allowed && !again { topic } else { None };
            results.push(
                CreatePartitionsTopicResult::default()
                    .with_name(wanted.name.clone())
                    .with_error_code(code.code())
                    .with_error_message(message),
            );
            let command = topic.map(|topic| Command::CreatePartitions {
                id: topic.id,
                total: wanted.count,
                down: Some(self.cluster.down()),
            });
            let assigned = wanted.assignments.as_deref().unwrap_or_default();
            let lists = assigned.iter().map(|assignment| &assignment.broker_ids[..]);
            commands.push(
                command.map(|command| {
                    self.assign(&wanted.name, command, lists, request.validate_only)
                }),
            );
        }
        let response = CreatePartitionsResponse::default().with_results(results);
        let response = Response::CreatePartitions(response);
        let deadline = self.deadline_after(request.timeout_ms);
        self.run(request_context, deadline, response, commands, request.validate_only);
    }
}

/// Describes the topic that a command creates. If the command succeeds, the response keeps this
/// description.
fn describe_created(
    result: &mut CreatableTopicResult,
    command: &Command,
    copies: i16,
    all: ForAllTopics<'_>,
) {
    let Command::CreateTopic { id, partitions, replication_factor, config, .. } = command else {
        return;
    };
    result.topic_id = Uuid::from_bytes(id.0);
    result.num_partitions = *partitions;
    result.replication_factor = if *replication_factor < 0 { copies } else { *replication_factor };
    let described = TopicConfig::from_map(config, all).unwrap_or_default().describe(all);
    let configs = described.into_iter().map(|config| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(config.name))
            .with_value(Some(StrBytes::from_string(config.value)))
            .with_read_only(config.read_only)
            .with_config_source(source_number(config.source, true))
            .with_is_sensitive(config.sensitive)
    });
    result.configs = Some(configs.collect());
}

/// Fills the result of a command into the CreateTopics response's entry with the index `part`.
pub(crate) fn fill_created(
    response: &mut CreateTopicsResponse,
    part: usize,
    result: &Result<Applied, CatalogError>,
) {
    let topic = &mut response.topics[part];
    (topic.error_code, topic.error_message) = outcome(result);
    if let Ok(Applied::TopicCreated { keys, .. }) = result {
        topic.num_partitions = keys.len() as i32;
    }
    if result.is_err() {
        topic.topic_id = Uuid::nil();
        topic.num_partitions = -1;
        topic.replication_factor = -1;
        topic.configs = Some(Vec::new());
    }
}

/// Fills the result of a command into the DeleteTopics response. If the client has asked, it is
/// also told for how long the topic stays in the trash.
pub(super) fn fill_deleted(
    response: &mut DeleteTopicsResponse,
    part: usize,
    result: &Result<Applied, CatalogError>,
) {
    let topic = &mut response.responses[part];
    (topic.error_code, topic.error_message) = outcome(result);
    if let Ok(Applied::TopicTrashed { ms, .. }) = result
        && TopicFate::of(topic).is_some()
    {
        TopicFate::Kept { ms: *ms }.tag(topic);
    }
}
