//! The requests DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources:
//! settings of topics, of brokers and of consumer groups.

use std::collections::BTreeSet;

use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, ApiKey, DescribeConfigsRequest,
    DescribeConfigsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    ListConfigResourcesRequest, ListConfigResourcesResponse,
    incremental_alter_configs_response as incremental,
};
use kafka_protocol::protocol::StrBytes;

use crate::metadata::access::{AccessChange, settings};
use crate::metadata::settings::setting::SETTING_NAME_BYTES_MAX;
use crate::metadata::{
    BalanceConfig, BrokerFacts, Command, ConfigChange, ConfigKind, ConfigSource, DescribedConfig,
    Requested, Topic, TopicConfig, default_of_all,
};
use crate::shard::api::admin::{
    Admin, EntryRefusal, Response, each_once, named_twice, split, text,
};
use crate::shard::boundary::bucket::BucketState;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::admin_fields::{LOSSES_TAG, ONLY_SET_TAG};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::letters;
use hutong_protocol::security::acl::ResourceKind;
use hutong_protocol::security::names::PeerSecurity;

/// Kafka's numbers for the types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// Kafka's number for the operation that sets a value.
const SET: i8 = 0;

/// The name of a setting and its change, unless that is invalid.
type SettingChange = Result<(String, ConfigChange), EntryRefusal>;

impl Admin<'_> {
    /// Answers a DescribeConfigs request.
    pub fn describe_configs(
        &mut self,
        request_context: RequestContext,
        request: &DescribeConfigsRequest,
    ) {
        // Each resource is described only once, so that a small request can't get a huge response.
        let mut told = BTreeSet::new();
        let once = request
            .resources
            .iter()
            .filter(|resource| told.insert((resource.resource_type, &resource.resource_name)));
        let has_defaults = !request.unknown_tagged_fields.contains_key(&ONLY_SET_TAG);
        let results = once.map(|resource| {
            let result = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            match self.describe_resource(resource.resource_type, &resource.resource_name) {
                Ok(configs) => {
                    // An empty list asks for all settings, and so does a missing one.
                    let wanted = resource.configuration_keys.as_deref().unwrap_or_default();
                    let configs = configs.into_iter().filter(|config| {
                        (has_defaults || config.source != ConfigSource::Default)
                            && (wanted.is_empty()
                                || wanted.iter().any(|name| **name == *config.name))
                    });
                    let topic = resource.resource_type == TOPIC;
                    let configs = configs.map(|config| self.without_hidden_topics(config));
                    let configs = configs.map(|config| describe_config(config, topic, request));
                    result.with_configs(configs.collect())
                }
                Err((code, message)) => {
                    result.with_error_code(code.code()).with_error_message(Some(text(&message)))
                }
            }
        });
        let response = DescribeConfigsResponse::default().with_results(results.collect());
        self.connections.respond(request_context, &response);
    }

    /// Removes the topics that the client may not see from the settings that list dead-letter
    /// topics and their sources. A list of sources shows that some are hidden, since reading its
    /// dead letters needs the right to read all of them.
    fn without_hidden_topics(&self, mut config: DescribedConfig) -> DescribedConfig {
        if [letters::TOPICS, letters::SOURCES].contains(&config.name) {
            let all = config.value.split(',').map(str::trim).filter(|name| !name.is_empty());
            let (mut shown, hidden): (Vec<&str>, Vec<&str>) = all.partition(|name| {
                *name == letters::AND_MORE || self.rights().may_list(ResourceKind::Topic, name)
            });
            if !hidden.is_empty() {
                shown.extend((config.name == letters::SOURCES).then_some(letters::HIDDEN));
                config.value = shown.join(",");
            }
        }
        config
    }

    /// Answers a ListConfigResources request. Of the consumer groups, it lists those with settings
    /// of their own. There are no loggers and no subscriptions to clients' metrics, which are all
    /// that version 0 asks for.
    pub(crate) fn list_config_resources(
        &mut self,
        request_context: RequestContext,
        request: &ListConfigResourcesRequest,
    ) {
        let kinds = &request.resource_types;
        let catalog = &self.control.catalog;
        let known = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
        let mut response = ListConfigResourcesResponse::default();
        if let Err(code) = self.rights().cluster() {
            response.error_code = code.code();
        } else if !kinds.iter().all(|kind| known.contains(kind)) {
            response.error_code = ErrorCode::UNSUPPORTED_VERSION.code();
        } else if request_context.version() >= 1 {
            let mut list = |kind, names: &mut dyn Iterator<Item = StrBytes>| {
                if kinds.is_empty() || kinds.contains(&kind) {
                    let blank = ConfigResource::default().with_resource_type(kind);
                    let resources = names.map(|name| blank.clone().with_resource_name(name));
                    response.config_resources.extend(resources);
                }
            };
            let rights = self.rights();
            let groups = catalog.group_configs().ids();
            let groups = groups.filter(|id| rights.may_list(ResourceKind::Group, id));
            list(GROUP, &mut groups.map(text));
            list(BROKER, &mut self.cluster.broker_ids().map(|id| text(&id.to_string())));
            let topics = catalog.live_topics().map(|topic| &*topic.name);
            let topics = topics.filter(|name| rights.may_list(ResourceKind::Topic, name));
            list(TOPIC, &mut topics.map(text));
        }
        self.connections.respond(request_context, &response);
    }

    /// Checks the request's right on a resource. This comes before the resource is looked up.
    fn may_use(&self, kind: i8, name: &str) -> Result<(), EntryRefusal> {
        let allowed = match kind {
            TOPIC => self.rights().topic(name),
            GROUP => self.rights().group(name),
            _ => self.rights().cluster(),
        };
        self.allowed(allowed)
    }

    fn describe_resource(
        &self,
        kind: i8,
        name: &str,
    ) -> Result<Vec<DescribedConfig>, EntryRefusal> {
        self.may_use(kind, name)?;
        match kind {
            TOPIC => {
                let catalog = &self.control.catalog;
                let all = self.topic_named(name)?.config.describe(catalog.for_all_topics());
                Ok(all.into_iter().map(|it| catalog.broker_config().with_origin(it)).collect())
            }
            BROKER => {
                self.check_broker(name)?;
                let catalog = &self.control.catalog;
                let mut all = catalog.broker_config().describe(&self.broker_facts());
                all.extend(catalog.access().describe_settings(&self.config.access.super_users));
                Ok(all)
            }
            // A consumer group or share group needn't exist, because its settings may be made
            // before its first member joins.
            GROUP => {
                check_group(name)?;
                let catalog = &self.control.catalog;
                let mut all = catalog.group_configs().describe(name, catalog.broker_config());
                all.push(catalog.describe_letter_topics(name));
                Ok(all)
            }
            kind => Err(unknown_kind(kind)),
        }
    }

    fn broker_facts(&self) -> BrokerFacts {
        let config = self.config;
        let catalog = &self.control.catalog;
        let layout = catalog.layout();
        let coordinators = layout.group_ids().take(layout.formed_groups as usize);
        let replicas = coordinators.map(|group| layout.holders(group).len());
        BrokerFacts {
            broker_id: self.cluster.own_id(),
            advertised_listeners: self.cluster.own_listeners(),
            data_directory: config.data_directory.clone(),
            num_partitions: config.default_partitions,
            initial_rebalance_delay_ms: config.initial_rebalance_delay_ms,
            auto_create_topics: config.auto_create_topics,
            has_exact_factors: self.was_formed_with_exact_factors(),
            balance: BalanceConfig::default().mode(config.formed_level),
            rack: config.rack.clone(),
            connections_max_idle_ms: config.connections_max_idle.map(|max| max.as_millis() as u64),
            replicas_of_topics: catalog.copies_default(),
            coordinators: layout.formed_groups,
            replicas_of_coordinators: replicas.filter(|count| *count > 0).min().unwrap_or(1),
        }
    }

    fn topic_named(&self, name: &str) -> Result<&Topic, EntryRefusal> {
        self.control.catalog.topic(name.as_bytes()).ok_or_else(|| {
            let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            (code, format!("there is no topic '{name}'"))
        })
    }

    /// Checks the name of a broker. Brokers' settings belong to the whole cluster, so any broker's
    /// name is accepted, and also no name.
    fn check_broker(&self, name: &str) -> Result<(), EntryRefusal> {
        let known = |id: i32| self.cluster.broker_ids().any(|broker| broker == id);
        if name.is_empty() || name.parse().is_ok_and(known) {
            return Ok(());
        }
        Err((ErrorCode::INVALID_REQUEST, format!("there is no broker '{name}'")))
    }

    /// Handles an AlterConfigs request. Settings that it doesn't name go back to their defaults,
    /// unless that deletes records (`resets`).
    pub fn alter_configs(
        &mut self,
        request_context: RequestContext,
        request: &AlterConfigsRequest,
    ) {
        let resources = request.resources.iter().map(|resource| {
            let changes = resource
                .configs
                .iter()
                .map(|config| config_change(SET, &config.name, config.value.as_deref()));
            (resource.resource_type, &resource.resource_name, changes)
        });
        let (results, commands) = self.alter_all(resources, true);
        let response = AlterConfigsResponse::default().with_responses(results);
        self.run_if_harmless(request_context, response, commands, request.validate_only);
    }

    /// Handles an IncrementalAlterConfigs request.
    pub(crate) fn incremental_alter_configs(
        &mut self,
        request_context: RequestContext,
        request: &IncrementalAlterConfigsRequest,
    ) {
        let resources = request.resources.iter().map(|resource| {
            let changes = resource.configs.iter().map(|config| {
                config_change(config.config_operation, &config.name, config.value.as_deref())
            });
            (resource.resource_type, &resource.resource_name, changes)
        });
        let (results, commands) = self.alter_all(resources, false);
        let results = results.into_iter().map(|result| {
            incremental::AlterConfigsResourceResponse::default()
                .with_resource_type(result.resource_type)
                .with_resource_name(result.resource_name)
                .with_error_code(result.error_code)
                .with_error_message(result.error_message)
        });
        let response = IncrementalAlterConfigsResponse::default().with_responses(results.collect());
        if request.validate_only && request.unknown_tagged_fields.contains_key(&LOSSES_TAG) {
            return self.count_losses(request_context, response, commands);
        }
        let response = Response::IncrementalAlterConfigs(response);
        let deadline = self.config_deadline();
        self.run(request_context, deadline, response, commands, request.validate_only);
    }

    /// The preliminary result and the command for each resource, which is given as its kind, its
    /// name and its changes. With `replaces`, the settings that aren't named are reset.
    fn alter_all<'a>(
        &mut self,
        resources: impl Iterator<Item = (i8, &'a StrBytes, impl Iterator<Item = SettingChange>)>,
        replaces: bool,
    ) -> (Vec<AlterConfigsResourceResponse>, Vec<Option<Command>>) {
        let resources = each_once(resources, |&(kind, name, _)| (kind, name.as_str()));
        let parts = resources.into_iter().map(|((kind, name, changes), again)| {
            // A single broker has no settings of its own, so a request for one must not reset those
            // of the cluster.
            let replace_all = replaces && (kind != BROKER || name.is_empty());
            let (command, code, message) = split(match again {
                true => Err(named_twice()),
                false => self.alter_command(kind, name, changes, replace_all),
            });
            let result = AlterConfigsResourceResponse::default()
                .with_resource_type(kind)
                .with_resource_name(name.clone())
                .with_error_code(code.code())
                .with_error_message(message);
            (result, command)
        });
        parts.unzip()
    }

    /// The command that makes these changes. `None` if they change nothing.
    fn alter_command(
        &mut self,
        kind: i8,
        name: &str,
        changes: impl Iterator<Item = SettingChange>,
        replace_all: bool,
    ) -> Result<Option<Command>, EntryRefusal> {
        self.may_use(kind, name)?;
        let mut changes = changes.collect::<Result<Vec<_>, _>>()?;
        let asked = match kind {
            TOPIC => {
                let own = &self.topic_named(name)?.config;
                let blank = TopicConfig::default();
                let config = if replace_all { &blank } else { own };
                let all = self.control.catalog.for_all_topics();
                Requested::of_topic(config, changes, all).and_then(|asked| {
                    if self.config.bucket != BucketState::None {
                        own.check_tiering(&own.changed(&asked.changes, replace_all, all)?)?;
                    }
                    Ok(asked)
                })
            }
            BROKER => {
                self.check_broker(name)?;
                if let Some(change) = self.access_change(&mut changes)? {
                    return Ok(Some(Command::Access(change)));
                }
                Requested::of_brokers(changes)
            }
            GROUP => {
                check_group(name)?;
                Requested::of_group(changes)
            }
            kind => return Err(unknown_kind(kind)),
        };
        let Requested { changes, without_effect } =
            asked.map_err(|error| (ErrorCode::INVALID_CONFIG, error.0))?;
        self.log_without_effect(&without_effect);
        if changes.is_empty() && !replace_all {
            return Ok(None);
        }
        Ok(Some(match kind {
            TOPIC => {
                let id = self.topic_named(name)?.id;
                Command::AlterTopicConfig { id, changes, replace_all }
            }
            GROUP => Command::AlterGroupConfig { id: name.to_owned(), changes, replace_all },
            _ => Command::AlterBrokerConfig { changes, replace_all },
        }))
    }

    /// If these changes of broker settings concern the settings for ACLs, returns that change.
    fn access_change(
        &self,
        changes: &mut Vec<(String, ConfigChange)>,
    ) -> Result<Option<AccessChange>, EntryRefusal> {
        let catalog = &self.control.catalog;
        if !changes.iter().all(|(name, _)| settings::is_access_setting(name)) {
            // With AlterConfigs, tools repeat all settings that they want to keep. So ACL settings
            // that are only repeated with their present values are dropped here.
            for current in catalog.access().describe_settings(&[]) {
                let same = (current.name.to_owned(), ConfigChange::Set(current.value));
                changes.retain(|change| *change != same);
            }
        }
        if !changes.iter().any(|(name, _)| settings::is_access_setting(name)) {
            return Ok(None);
        }
        // The settings for ACLs can give any right, so changing them needs the same right as
        // creating an ACL.
        let rights = self.rights().for_api(ApiKey::CreateAcls);
        rights.cluster().map_err(|code| (code, rights.message(code)))?;
        let refused = |why: &str| (ErrorCode::INVALID_CONFIG, why.to_owned());
        let change = settings::change_of(changes).map_err(|error| refused(&error.0))?;
        let turns_on = matches!(change, AccessChange::Settings { authorizer: Some(true), .. })
            && !catalog.access().authorizer;
        if turns_on && !self.rights().is_super() {
            return Err(refused(
                "Only a super user can turn ACLs on, since everybody else is locked out then: log \
                 in as the user of --bootstrap-user, or as one of super.users.",
            ));
        }
        let is_closed =
            catalog.layout().nodes.len() == 1 || self.config.access.peers == PeerSecurity::Required;
        if turns_on && !is_closed {
            return Err(refused(
                "ACLs protect nothing while anybody can act as a node: start all nodes with \
                 --peer-security required first.",
            ));
        }
        Ok(Some(change))
    }
}

fn check_group(name: &str) -> Result<(), EntryRefusal> {
    match name {
        "" => Err((ErrorCode::INVALID_REQUEST, "a group must be named".to_owned())),
        _ => Ok(()),
    }
}

/// The message for a setting whose value is null.
pub(super) fn no_value(name: &str) -> String {
    let name: String = name.chars().take(SETTING_NAME_BYTES_MAX).collect();
    format!("Null value not supported for configuration {name:?}: give it a value or leave it out")
}

fn config_change(operation: i8, name: &str, value: Option<&str>) -> SettingChange {
    let missing = || (ErrorCode::INVALID_REQUEST, no_value(name));
    let value = value.map(str::to_owned);
    let change = match operation {
        SET => value.map(ConfigChange::Set).ok_or_else(missing),
        1 => Ok(ConfigChange::Delete),
        2 => value.map(ConfigChange::Append).ok_or_else(missing),
        3 => value.map(ConfigChange::Subtract).ok_or_else(missing),
        operation => {
            let why = format!("there is no config operation {operation}: 0 to 3 are known");
            Err((ErrorCode::INVALID_REQUEST, why))
        }
    };
    Ok((name.to_owned(), change?))
}

fn unknown_kind(kind: i8) -> EntryRefusal {
    let why = format!(
        "resources of kind {kind} have no settings here: topics (2), brokers (4) and groups (32) do"
    );
    (ErrorCode::INVALID_REQUEST, why)
}

/// Kafka's number for where a setting comes from: 1 is the topic, 3 is all brokers at run time, 4
/// is the brokers' start, 5 is the default, and 8 is the consumer group.
pub(super) fn source_number(source: ConfigSource, topic: bool) -> i8 {
    match source {
        ConfigSource::Default => 5,
        ConfigSource::Static => 4,
        ConfigSource::OfGroup => 8,
        ConfigSource::Dynamic if topic => 1,
        ConfigSource::Dynamic | ConfigSource::ForAllTopics => 3,
    }
}

fn describe_config(
    config: DescribedConfig,
    topic: bool,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResourceResult {
    let config_type = match config.kind {
        ConfigKind::Boolean => 1,
        ConfigKind::String => 2,
        ConfigKind::Int => 3,
        ConfigKind::Long => 5,
        ConfigKind::Double => 6,
        ConfigKind::List => 7,
    };
    let name = StrBytes::from_static_str(config.name);
    let value = StrBytes::from_string(config.value);
    let mut result = DescribeConfigsResourceResult::default()
        .with_name(name.clone())
        .with_value(Some(value.clone()))
        .with_read_only(config.read_only)
        .with_config_source(source_number(config.source, topic))
        .with_is_sensitive(config.sensitive)
        .with_config_type(config_type);
    if request.include_synonyms {
        let below = config.below.into_iter();
        let below = below.map(|(source, value)| (source, StrBytes::from_string(value)));
        let all = [(config.source, value)].into_iter().chain(below);
        let synonyms = all.map(|(source, value)| {
            let of_all = match source {
                ConfigSource::ForAllTopics | ConfigSource::Static if topic => {
                    default_of_all(config.name)
                }
                _ => None,
            };
            DescribeConfigsSynonym::default()
                .with_name(of_all.map_or(name.clone(), StrBytes::from_static_str))
                .with_value(Some(value))
                .with_source(source_number(source, topic))
        });
        result.synonyms = synonyms.collect();
    }
    if request.include_documentation {
        result.documentation = Some(StrBytes::from_static_str(config.documentation));
    }
    result
}
