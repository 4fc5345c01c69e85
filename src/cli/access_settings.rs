//! The broker settings that say whether ACLs are enforced and who the super users are.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

use hutong_client::cluster::{Cluster, text};
use hutong_client::connection::check;
use hutong_client::settings::{Of, alter, validate};

/// The setting that says whether ACLs are enforced.
pub const AUTHORIZER: &str = "hutong.authorizer";
/// The setting that says whether a resource without any ACL is open to everybody.
pub const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// The setting that lists the principals of the super users, separated by semicolons.
pub const SUPER_USERS: &str = "super.users";
/// The setting in which a node reports its own `--super-users` option.
const NODE_SUPER_USERS: &str = "hutong.node.super.users";

/// The resource type of brokers in requests about configs. With an empty name, the resource stands
/// for all brokers.
const RESOURCE_BROKER: i8 = 4;

/// The values of the settings that control access, by name. Apache Kafka hides these values.
#[derive(Default)]
pub struct AccessSettings(pub BTreeMap<String, Option<String>>);

impl AccessSettings {
    /// Asks the controller for its own settings and those of the cluster.
    pub fn read(cluster: &mut Cluster) -> Result<AccessSettings> {
        let keys = [AUTHORIZER, ALLOW_EVERYONE, SUPER_USERS, NODE_SUPER_USERS].map(text);
        let resource = |name: &str| {
            DescribeConfigsResource::default()
                .with_resource_type(RESOURCE_BROKER)
                .with_resource_name(text(name))
                .with_configuration_keys(Some(keys.to_vec()))
        };
        let id = cluster.controller_id()?;
        let resources = vec![resource(&id.to_string()), resource("")];
        let request = DescribeConfigsRequest::default().with_resources(resources);
        let mut values = BTreeMap::new();
        for result in cluster.broker(id)?.send(&request)?.results {
            check(result.error_code, result.error_message.as_ref())
                .context("can't read the cluster's settings (DESCRIBE_CONFIGS)")?;
            for config in result.configs {
                values.insert(config.name.to_string(), config.value.map(|value| value.to_string()));
            }
        }
        Ok(AccessSettings(values))
    }

    /// Whether the cluster has reported its access settings. Hutong does, and Apache Kafka doesn't.
    pub fn are_known(&self) -> bool {
        self.0.contains_key(AUTHORIZER)
    }

    /// Fails unless the cluster lets clients change its access settings.
    pub fn check_changeable(&self) -> Result<()> {
        ensure!(
            self.are_known(),
            "the cluster has no setting {AUTHORIZER}: in Apache Kafka, set \
             authorizer.class.name and {SUPER_USERS} in each broker's file"
        );
        Ok(())
    }

    /// Whether a setting has the value `true`.
    pub fn is_on(&self, name: &str) -> bool {
        self.value(name).eq_ignore_ascii_case("true")
    }

    /// Whether a principal is a super user of the cluster, or of the node that was asked.
    pub fn is_super(&self, principal: &str) -> bool {
        self.listed(SUPER_USERS).any(|listed| listed == principal)
            || self.is_super_of_node(principal)
    }

    /// Whether the node that was asked has a principal in its `--super-users`.
    pub fn is_super_of_node(&self, principal: &str) -> bool {
        self.listed(NODE_SUPER_USERS).any(|listed| listed == principal)
    }

    /// Whether a principal is the only super user of the cluster, and the node has no other.
    pub fn is_last_super(&self, principal: &str) -> bool {
        let mut all = self.listed(SUPER_USERS).chain(self.listed(NODE_SUPER_USERS));
        self.is_super(principal) && all.all(|listed| listed == principal)
    }

    /// Adds a principal to the cluster's super users, or takes it out.
    pub fn set_super(&self, cluster: &mut Cluster, principal: &str, is_super: bool) -> Result<()> {
        self.set(cluster, SUPER_USERS, &self.supers(principal, is_super))
    }

    /// Fails if the cluster would refuse to add a principal to its super users.
    pub fn validate_super(&self, cluster: &mut Cluster, principal: &str) -> Result<()> {
        validate(cluster, Of::Cluster, [(SUPER_USERS, Some(&*self.supers(principal, true)))])
    }

    fn supers(&self, principal: &str, is_super: bool) -> String {
        let others = self.listed(SUPER_USERS).filter(|listed| *listed != principal);
        Vec::from_iter(others.chain(is_super.then_some(principal))).join(";")
    }

    /// Changes a setting for the whole cluster.
    pub fn set(&self, cluster: &mut Cluster, name: &str, value: &str) -> Result<()> {
        self.check_changeable()?;
        alter(cluster, Of::Cluster, [(name, Some(value))])
    }

    fn value(&self, name: &str) -> &str {
        self.0.get(name).and_then(Option::as_deref).unwrap_or_default()
    }

    fn listed(&self, name: &str) -> impl Iterator<Item = &str> {
        self.value(name).split(';').map(str::trim).filter(|principal| !principal.is_empty())
    }
}
