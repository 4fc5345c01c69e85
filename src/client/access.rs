//! Reads the users, the ACLs and the quotas of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use serde_json::{Value, json};

use crate::cluster::{Cluster, text};
use crate::connection::check;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::{
    ANY, Acl, MATCH, Operation, Pattern, Permission, ResourceKind,
};
use hutong_protocol::security::scram::Hash;

/// Whom a quota is for: a name for each of Kafka's entity types. `None` is the type's default.
pub type Entity = BTreeMap<String, Option<String>>;
/// Rates by Kafka's keys.
pub type Quotas = BTreeMap<String, f64>;

/// The cluster has no authorizer.
#[derive(Debug, thiserror::Error)]
#[error("ACLs are off, so every client may do everything; 'hutong acl enable' turns them on")]
pub struct AclsOff;

/// The mechanisms of a user, each with its iterations.
pub type Mechanisms = BTreeMap<Hash, u32>;

/// The user with this name, or all users.
pub fn users(cluster: &mut Cluster, name: Option<&str>) -> Result<BTreeMap<String, Mechanisms>> {
    const FAILED: &str = "can't read the users (DESCRIBE)";
    let named = name.map(|name| vec![UserName::default().with_name(text(name))]);
    let request = DescribeUserScramCredentialsRequest::default().with_users(named);
    // The controller is the first to know of a change.
    let answer = cluster.controller()?.send(&request)?;
    check(answer.error_code, answer.error_message.as_ref()).context(FAILED)?;
    let mut users = BTreeMap::new();
    let results = answer.results.iter();
    for user in results.filter(|it| ErrorCode(it.error_code) != ErrorCode::RESOURCE_NOT_FOUND) {
        check(user.error_code, user.error_message.as_ref()).context(FAILED)?;
        let mechanisms = user.credential_infos.iter().filter_map(|info| {
            Some((Hash::from_code(info.mechanism)?, u32::try_from(info.iterations).ok()?))
        });
        users.insert(user.user.to_string(), mechanisms.collect());
    }
    Ok(users)
}

/// The ACLs that name a principal and apply to a resource. `None` stands for any.
pub fn acls(
    cluster: &mut Cluster,
    principal: Option<&str>,
    resource: Option<(ResourceKind, &str)>,
) -> Result<BTreeSet<Acl>> {
    let request = DescribeAclsRequest::default()
        .with_principal_filter(principal.map(text))
        .with_resource_type_filter(resource.map_or(ANY, |(kind, _)| kind.code()))
        .with_resource_name_filter(resource.map(|(_, name)| text(name)))
        .with_pattern_type_filter(resource.map_or(ANY, |_| MATCH))
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    // The controller is the first to know of a change.
    let answer = cluster.controller()?.send(&request)?;
    if ErrorCode(answer.error_code) == ErrorCode::SECURITY_DISABLED {
        return Err(AclsOff.into());
    }
    check(answer.error_code, answer.error_message.as_ref())
        .context("can't read the ACLs (DESCRIBE)")?;
    let acls = answer.resources.iter().flat_map(|on| on.acls.iter().map(move |it| known(on, it)));
    acls.collect::<Option<_>>().context("an ACL is of a kind that this release doesn't know")
}

fn known(resource: &DescribeAclsResource, acl: &AclDescription) -> Option<Acl> {
    Some(Acl {
        principal: acl.principal.to_string(),
        kind: ResourceKind::from_code(resource.resource_type)?,
        pattern: Pattern::from_code(resource.pattern_type)?,
        name: resource.resource_name.to_string(),
        host: acl.host.to_string(),
        operation: Operation::from_code(acl.operation)?,
        permission: Permission::from_code(acl.permission_type)?,
    })
}

/// An ACL as JSON.
pub fn acl_to_json(acl: &Acl) -> Value {
    json!({
        "principal": acl.principal,
        "permission": acl.permission.name(),
        "operation": acl.operation.name(),
        "resource": acl.kind.name(),
        "name": acl.name,
        "pattern": acl.pattern.name(),
        "host": acl.host,
    })
}

/// All quotas.
pub fn quotas(cluster: &mut Cluster) -> Result<BTreeMap<Entity, Quotas>> {
    // The controller is the first to know of a change.
    let answer = cluster.controller()?.send(&DescribeClientQuotasRequest::default())?;
    check(answer.error_code, answer.error_message.as_ref())
        .context("can't read the quotas (DESCRIBE_CONFIGS)")?;
    let entries = answer.entries.iter().flatten().map(|entry| {
        let entity = entry.entity.iter().map(|part| {
            (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned))
        });
        (entity.collect(), entry.values.iter().map(|it| (it.key.to_string(), it.value)).collect())
    });
    Ok(entries.collect())
}

/// Such as `user alice, default client-id`.
pub fn shown(entity: &Entity) -> String {
    let parts = entity.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("default {kind}"),
    });
    printable(&parts.collect::<Vec<_>>().join(", "))
}
