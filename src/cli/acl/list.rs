//! The `hutong acl list` command, and how all ACL commands read and show ACLs.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use clap::Args;
use kafka_protocol::messages::DescribeAclsRequest;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use serde_json::{Value, json};

use super::words::{Resource, Resources, principal};
use crate::cli::output::{Column, columns, plural, print, print_json};
use hutong_client::cluster::{Cluster, text};
use hutong_client::connection::check;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::{
    ANY, Acl, MATCH, Operation, Pattern, Permission, ResourceKind,
};

/// The cluster has no authorizer.
#[derive(Debug, thiserror::Error)]
#[error("ACLs are off, so every client may do everything; 'hutong acl enable' turns them on")]
pub struct AclsOff;

#[derive(Debug, Args)]
#[command(
    about = "List ACLs",
    long_about = "List ACLs. For a resource, these are all that apply to it: by its name, by a \
                  prefix, or by '*'.\n\n\
                  Examples:\n\n  \
                  hutong acl list --principal alice\n  \
                  hutong acl list --topic orders --json"
)]
pub struct ListArgs {
    /// Only the ACLs that name this principal
    #[arg(long, value_parser = principal)]
    principal: Option<String>,
    #[command(flatten)]
    resources: Resources,
    /// Print JSON: an array with an object for each ACL
    #[arg(long)]
    json: bool,
}

/// Lists the ACLs by principal.
pub fn run(cluster: &mut Cluster, args: &ListArgs) -> Result<()> {
    let (principal, resources) = (args.principal.as_deref(), args.resources.all());
    let mut acls = match resources.is_empty() {
        true => read(cluster, principal, None)?,
        false => BTreeSet::new(),
    };
    for resource in resources {
        acls.extend(read(cluster, principal, Some(resource))?);
    }
    if args.json {
        return print_json(&acls.iter().map(to_json).collect());
    }
    print(&if acls.is_empty() { "no ACL was found\n".to_owned() } else { to_text(0, &acls) })
}

/// How many ACLs name a principal.
pub fn count_of(cluster: &mut Cluster, principal: &str) -> Result<usize> {
    Ok(read(cluster, Some(principal), None)?.len())
}

/// The ACLs that name a principal and apply to a resource. `None` stands for any.
pub fn read(
    cluster: &mut Cluster,
    principal: Option<&str>,
    resource: Option<Resource<'_>>,
) -> Result<BTreeSet<Acl>> {
    let request = DescribeAclsRequest::default()
        .with_principal_filter(principal.map(text))
        .with_resource_type_filter(resource.map_or(ANY, |it| it.kind.code()))
        .with_resource_name_filter(resource.map(|it| text(it.name)))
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

/// Prints what has happened to these ACLs, if there are any.
pub fn report<'a>(acls: impl IntoIterator<Item = &'a Acl>, happened: &str) -> Result<()> {
    let acls: Vec<&Acl> = acls.into_iter().collect();
    match acls.len() {
        0 => Ok(()),
        count => print(&format!("{} {happened}\n{}", plural(count, "ACL"), to_text(2, acls))),
    }
}

fn to_text<'a>(indent: usize, acls: impl IntoIterator<Item = &'a Acl>) -> String {
    let shown: &[Column<&Acl>] = &[
        ("PRINCIPAL", |it| printable(&it.principal)),
        ("PERMISSION", |it| it.permission.name().into()),
        ("OPERATION", |it| it.operation.name().into()),
        ("RESOURCE", |it| it.kind.name().into()),
        ("NAME", |it| printable(&it.name)),
        ("PATTERN", |it| it.pattern.name().into()),
        ("FROM", |it| printable(&it.host)),
    ];
    columns(indent, &Vec::from_iter(acls), shown)
}

/// An ACL as JSON.
pub fn to_json(acl: &Acl) -> Value {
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
