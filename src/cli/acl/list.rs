//! The `hutong acl list` command, and how all ACL commands read and show ACLs.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;

use super::words::{Resource, Resources, principal};
use crate::output::{Column, columns, plural, print, print_json};
use hutong_client::access::{self, acl_to_json};
use hutong_client::cluster::Cluster;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::Acl;

#[derive(Debug, Args)]
#[command(
    about = "List ACLs",
    long_about = "List ACLs. For a resource, these are all that apply to it: by its name, by a \
                  prefix, or by '*'.\n\n\
                  Examples:\n\n  \
                  hutong acl list --principal alice\n  \
                  hutong acl list --topic orders --json"
)]
pub struct AclListArgs {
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
pub fn run(cluster: &mut Cluster, args: &AclListArgs) -> Result<()> {
    let principal = args.principal.as_deref();
    let resources = args.resources.all();
    let mut acls = match resources.is_empty() {
        true => read(cluster, principal, None)?,
        false => BTreeSet::new(),
    };
    for resource in resources {
        acls.extend(read(cluster, principal, Some(resource))?);
    }
    if args.json {
        return print_json(&acls.iter().map(acl_to_json).collect());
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
    access::acls(cluster, principal, resource.map(|resource| (resource.kind, resource.name)))
}

/// Prints a line such as `2 ACLs added`, where `happened` is the verb, and a table of the ACLs. It
/// prints nothing if the list of ACLs is empty.
pub fn report<'a>(acls: impl IntoIterator<Item = &'a Acl>, happened: &str) -> Result<()> {
    let acls: Vec<&Acl> = acls.into_iter().collect();
    match acls.len() {
        0 => Ok(()),
        count => print(&format!("{} {happened}\n{}", plural(count, "ACL"), to_text(2, acls))),
    }
}

fn to_text<'a>(indent: usize, acls: impl IntoIterator<Item = &'a Acl>) -> String {
    let shown: &[Column<&Acl>] = &[
        ("PRINCIPAL", |acl| printable(&acl.principal)),
        ("PERMISSION", |acl| acl.permission.name().into()),
        ("OPERATION", |acl| acl.operation.name().into()),
        ("RESOURCE", |acl| acl.kind.name().into()),
        ("NAME", |acl| printable(&acl.name)),
        ("PATTERN", |acl| acl.pattern.name().into()),
        ("FROM", |acl| printable(&acl.host)),
    ];
    columns(indent, &Vec::from_iter(acls), shown)
}
