//! Reads the users, the ACLs and the quotas of a cluster, and changes ACLs and quotas.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use serde_json::{Value, json};

use crate::cluster::{Cluster, text};
use crate::connection::{Connection, check};
use hutong_protocol::kafka::admin_fields::EVEN_IF_OFF_TAG;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::{
    ANY, Acl, CLUSTER_NAME, MATCH, Operation, Pattern, Permission, ResourceKind,
};
use hutong_protocol::security::names::EVERYONE;
use hutong_protocol::security::scram::Hash;

/// The clients that a quota applies to: a name for each of Kafka's entity types, such as `user`.
/// `None` stands for the type's default.
pub type Entity = BTreeMap<String, Option<String>>;
/// The limits of one entity by Kafka's quota keys, such as `producer_byte_rate`.
pub type Quotas = BTreeMap<String, f64>;

/// The cluster has no authorizer.
#[derive(Debug, thiserror::Error)]
#[error("ACLs are off, so every client may do everything; 'hutong acl enable' turns them on")]
pub struct AclsOff;

/// The SCRAM mechanisms for which a user has credentials, each with its number of iterations.
pub type Mechanisms = BTreeMap<Hash, u32>;

/// Reads the SCRAM credentials of the user with this name, or of all users.
pub fn users(cluster: &mut Cluster, name: Option<&str>) -> Result<BTreeMap<String, Mechanisms>> {
    const FAILED: &str = "can't read the users (DESCRIBE)";
    let named = name.map(|name| vec![UserName::default().with_name(text(name))]);
    let request = DescribeUserScramCredentialsRequest::default().with_users(named);
    // The controller is the first to know of a change.
    let answer = cluster.controller()?.send(&request)?;
    check(answer.error_code, answer.error_message.as_ref()).context(FAILED)?;
    let mut users = BTreeMap::new();
    let results = answer.results.iter();
    for user in results.filter(|user| ErrorCode(user.error_code) != ErrorCode::RESOURCE_NOT_FOUND) {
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
    describe_acls(cluster, &acl_filter(principal, resource))
}

/// Whether a broker may enforce ACLs, which it does unless it says that it has no authorizer. The
/// question needs no right: a denial is an answer too.
pub fn are_acls_on(broker: &mut Connection) -> Result<bool> {
    if broker.version::<DescribeAclsRequest>().is_err() {
        return Ok(true);
    }
    // The filter keeps the response small.
    let request = acl_filter(Some(EVERYONE), Some((ResourceKind::Cluster, CLUSTER_NAME)));
    Ok(ErrorCode(broker.send(&request)?.error_code) != ErrorCode::SECURITY_DISABLED)
}

/// Reads all ACLs. Hutong reports them to a super user even while ACLs are turned off.
pub fn stored_acls(cluster: &mut Cluster) -> Result<BTreeSet<Acl>> {
    describe_acls(
        cluster,
        &acl_filter(None, None).with_unknown_tagged_field(EVEN_IF_OFF_TAG, Bytes::new()),
    )
}

fn acl_filter(
    principal: Option<&str>,
    resource: Option<(ResourceKind, &str)>,
) -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_principal_filter(principal.map(text))
        .with_resource_type_filter(resource.map_or(ANY, |(kind, _)| kind.code()))
        .with_resource_name_filter(resource.map(|(_, name)| text(name)))
        .with_pattern_type_filter(resource.map_or(ANY, |_| MATCH))
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

fn describe_acls(cluster: &mut Cluster, request: &DescribeAclsRequest) -> Result<BTreeSet<Acl>> {
    // The controller is the first to know of a change.
    let answer = cluster.controller()?.send(request)?;
    if ErrorCode(answer.error_code) == ErrorCode::SECURITY_DISABLED {
        return Err(AclsOff.into());
    }
    check(answer.error_code, answer.error_message.as_ref())
        .context("can't read the ACLs (DESCRIBE)")?;
    let acls = answer.resources.iter().flat_map(|on| on.acls.iter().map(move |acl| known(on, acl)));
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

/// Adds ACLs. Returns the outcome for each.
pub fn add_acls(cluster: &mut Cluster, acls: &[Acl]) -> Result<Vec<Result<()>>> {
    create_acls(cluster, CreateAclsRequest::default(), acls)
}

/// Like [`add_acls`], but Hutong accepts the ACLs from a super user even while ACLs are turned off.
pub fn store_acls(cluster: &mut Cluster, acls: &[Acl]) -> Result<Vec<Result<()>>> {
    let request =
        CreateAclsRequest::default().with_unknown_tagged_field(EVEN_IF_OFF_TAG, Bytes::new());
    create_acls(cluster, request, acls)
}

fn create_acls(
    cluster: &mut Cluster,
    request: CreateAclsRequest,
    acls: &[Acl],
) -> Result<Vec<Result<()>>> {
    let request = request.with_creations(acls.iter().map(creation).collect());
    let answer = cluster.ask_controller(&request, |answer| {
        answer.results.iter().map(|result| result.error_code).collect()
    })?;
    ensure!(answer.results.len() == acls.len(), "the answer doesn't name each ACL");
    Ok(answer
        .results
        .iter()
        .map(|result| check(result.error_code, result.error_message.as_ref()))
        .collect())
}

fn creation(acl: &Acl) -> AclCreation {
    AclCreation::default()
        .with_principal(text(&acl.principal))
        .with_resource_type(acl.kind.code())
        .with_resource_pattern_type(acl.pattern.code())
        .with_resource_name(text(&acl.name))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

/// Removes exactly the given ACLs, even while the cluster doesn't enforce ACLs. Returns the outcome
/// for each ACL.
pub fn remove_acls(cluster: &mut Cluster, acls: &[&Acl]) -> Result<Vec<Result<()>>> {
    let request = DeleteAclsRequest::default()
        .with_unknown_tagged_field(EVEN_IF_OFF_TAG, Default::default())
        .with_filters(acls.iter().copied().map(filter).collect());
    let answer = cluster.ask_controller(&request, |answer| {
        answer.filter_results.iter().map(|result| result.error_code).collect()
    })?;
    ensure!(answer.filter_results.len() == acls.len(), "the answer doesn't name each ACL");
    Ok(answer.filter_results.iter().map(outcome).collect())
}

fn outcome(result: &DeleteAclsFilterResult) -> Result<()> {
    check(result.error_code, result.error_message.as_ref())?;
    result
        .matching_acls
        .iter()
        .try_for_each(|acl| check(acl.error_code, acl.error_message.as_ref()))
}

fn filter(acl: &Acl) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_principal_filter(Some(text(&acl.principal)))
        .with_resource_type_filter(acl.kind.code())
        .with_pattern_type_filter(acl.pattern.code())
        .with_resource_name_filter(Some(text(&acl.name)))
        .with_host_filter(Some(text(&acl.host)))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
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
        (
            entity.collect(),
            entry.values.iter().map(|quota| (quota.key.to_string(), quota.value)).collect(),
        )
    });
    Ok(entries.collect())
}

/// Sets quotas by their keys, and removes those without a rate.
pub fn alter_quotas(
    cluster: &mut Cluster,
    entity: &Entity,
    changes: &[(&str, Option<f64>)],
    validate_only: bool,
) -> Result<()> {
    let parts = entity.iter().map(|(kind, name)| {
        let name = name.as_deref().map(text);
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name)
    });
    let changes = changes.iter().map(|(key, rate)| {
        let change = OpData::default().with_key(text(key)).with_remove(rate.is_none());
        change.with_value(rate.unwrap_or_default())
    });
    let entry = EntryData::default().with_entity(parts.collect()).with_ops(changes.collect());
    let request = AlterClientQuotasRequest::default().with_validate_only(validate_only);
    let answer = cluster.ask_controller(&request.with_entries(vec![entry]), |answer| {
        answer.entries.iter().map(|entry| entry.error_code).collect()
    })?;
    let result = answer.entries.first().context("the answer names no quota")?;
    check(result.error_code, result.error_message.as_ref())
}

/// Formats a quota's entity for people, such as `user alice, default client-id`.
pub fn shown(entity: &Entity) -> String {
    let parts = entity.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("default {kind}"),
    });
    printable(&parts.collect::<Vec<_>>().join(", "))
}
