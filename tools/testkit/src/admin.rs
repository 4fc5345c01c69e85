//! An administrator's requests about settings, ACLs and quotas.

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::*;
use uuid::Uuid;

use crate::errors::errors;
use crate::node::Node;
use crate::requests::{create_topics, metadata, produce, text};

/// In a filter, this matches each value.
pub const ANY: i8 = 1;
pub const ALL: i8 = 2;
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;
pub const CREATE: i8 = 5;
pub const DELETE: i8 = 6;
pub const ALTER: i8 = 7;
pub const DESCRIBE: i8 = 8;
pub const CLUSTER_ACTION: i8 = 9;
pub const DESCRIBE_CONFIGS: i8 = 10;
pub const ALTER_CONFIGS: i8 = 11;
pub const IDEMPOTENT_WRITE: i8 = 12;

pub const MATCH: i8 = 2;
pub const LITERAL: i8 = 3;
pub const PREFIXED: i8 = 4;

const TOPIC_DENIED: i16 = 29;
pub const AUTHORIZER: &str = "hutong.authorizer";

/// A resource. For settings, `Cluster` stands for the settings of all brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum On<'a> {
    Topic(&'a str),
    Group(&'a str),
    Cluster,
    /// A single broker, which only has settings.
    Broker(&'a str),
    Transaction(&'a str),
}

impl<'a> On<'a> {
    fn in_configs(self) -> (i8, &'a str) {
        match self {
            On::Topic(name) => (2, name),
            On::Group(name) => (32, name),
            On::Cluster => (4, ""),
            On::Broker(id) => (4, id),
            On::Transaction(_) => panic!("transactions have no settings"),
        }
    }
}

pub fn allow(user: &str, operation: i8, on: On) -> AclCreation {
    let (kind, name) = match on {
        On::Topic(name) => (2, name),
        On::Group(name) => (3, name),
        On::Cluster | On::Broker(_) => (4, "kafka-cluster"),
        On::Transaction(name) => (5, name),
    };
    AclCreation::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_resource_pattern_type(LITERAL)
        .with_principal(text(&format!("User:{user}")))
        .with_host(text("*"))
        .with_operation(operation)
        .with_permission_type(3)
}

pub fn deny(user: &str, operation: i8, on: On) -> AclCreation {
    allow(user, operation, on).with_permission_type(2)
}

pub fn create_acls(acls: &[AclCreation]) -> CreateAclsRequest {
    CreateAclsRequest::default().with_creations(acls.to_vec())
}

/// Deletes exactly this ACL.
pub fn delete_acl(acl: &AclCreation) -> DeleteAclsRequest {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(acl.resource_type)
        .with_resource_name_filter(Some(acl.resource_name.clone()))
        .with_pattern_type_filter(acl.resource_pattern_type)
        .with_principal_filter(Some(acl.principal.clone()))
        .with_host_filter(Some(acl.host.clone()))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission_type);
    DeleteAclsRequest::default().with_filters(vec![filter])
}

pub fn all_acls() -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

pub fn all_users() -> DescribeUserScramCredentialsRequest {
    DescribeUserScramCredentialsRequest::default().with_users(None)
}

pub fn settings(on: On) -> DescribeConfigsRequest {
    let (kind, name) = on.in_configs();
    let resource = describe_configs_request::DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    DescribeConfigsRequest::default().with_resources(vec![resource])
}

pub fn set(on: On, key: &str, value: &str) -> IncrementalAlterConfigsRequest {
    use incremental_alter_configs_request::*;
    let (kind, name) = on.in_configs();
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource =
        AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
    IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource.with_configs(vec![config])])
}

/// Sets one setting, and resets all others of the resource.
pub fn replace(on: On, key: &str, value: &str) -> AlterConfigsRequest {
    use alter_configs_request::*;
    let (kind, name) = on.in_configs();
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource =
        AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
    AlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])])
}

/// Sets a quota. The entity is written as `user=ann,client-id`: a type alone is its default.
pub fn quota(entity: &str, key: &str, value: f64) -> AlterClientQuotasRequest {
    use alter_client_quotas_request::*;
    let parts = entity.split_terminator(',').map(|part| {
        let mut words = part.split('=').map(text);
        EntityData::default().with_entity_type(words.next().unwrap()).with_entity_name(words.next())
    });
    let change = OpData::default().with_key(text(key)).with_value(value);
    let entry = EntryData::default().with_entity(parts.collect()).with_ops(vec![change]);
    AlterClientQuotasRequest::default().with_entries(vec![entry])
}

pub fn raise_to(level: i16) -> UpdateFeaturesRequest {
    update_features(&[("hutong.level", level)])
}

pub fn update_features(levels: &[(&str, i16)]) -> UpdateFeaturesRequest {
    let key = update_features_request::FeatureUpdateKey::default();
    let update =
        |&(name, level)| key.clone().with_feature(text(name)).with_max_version_level(level);
    UpdateFeaturesRequest::default().with_feature_updates(levels.iter().map(update).collect())
}

/// The bits of `authorizedOperations`.
pub fn bits(operations: &[i8]) -> i32 {
    operations.iter().map(|operation| 1 << operation).sum()
}

impl Node {
    /// A node whose ACLs are on. Its topics `orders` and `hidden` have one record each.
    pub fn guarded() -> Node {
        let mut node = Node::start();
        node.enable_acls();
        node.must(&create_topics(&["orders", "hidden"], 1));
        node.must(&produce(&["orders", "hidden"], 10));
        node
    }

    pub fn enable_acls(&mut self) {
        self.must(&set(On::Cluster, AUTHORIZER, "true"));
    }

    pub fn grant(&mut self, acls: &[AclCreation]) {
        self.must(&create_acls(acls));
    }

    pub fn topic_id(&mut self, topic: &str) -> Uuid {
        self.must(&metadata(&[topic])).topics[0].topic_id
    }

    /// The topics that a user sees, in the order of the alphabet.
    pub fn topics_of(&mut self, user: &str) -> Vec<String> {
        let response = self.ask_as(user, &MetadataRequest::default().with_topics(None));
        let names = response.topics.into_iter().map(|topic| topic.name.unwrap().to_string());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    pub fn may_write(&mut self, user: &str, topic: &str) -> bool {
        let errors = errors(&self.ask_as(user, &produce(&[topic], 10)));
        assert!(matches!(errors[..], [] | [TOPIC_DENIED]), "{errors:?}");
        errors.is_empty()
    }

    pub fn count_acls(&mut self, filter: &DescribeAclsRequest) -> usize {
        self.must(filter).resources.iter().map(|resource| resource.acls.len()).sum()
    }
}
