//! The `hutong acl remove` command.

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::list::{read, report};
use super::words::{Resource, Resources, operation, principal};
use crate::output::print;
use hutong_client::access::remove_acls;
use hutong_client::cluster::Cluster;
use hutong_protocol::security::acl::{Acl, Operation, Pattern, Permission, ResourceKind, WILDCARD};

/// How many ACLs one request removes at most, since brokers limit the size of such a request.
const PER_REQUEST: usize = 100;

#[derive(Debug, Args)]
#[command(
    about = "Remove ACLs of a principal",
    long_about = "Remove ACLs of a principal. Name them as they were added. ACLs that deny are \
                  removed only with --deny, because that gives rights back.\n\n\
                  Examples:\n\n  \
                  hutong acl remove alice write --topic orders\n  \
                  hutong acl remove alice --topic shop. --prefixed\n  \
                  hutong acl remove alice --all --dry-run"
)]
pub struct RemoveArgs {
    /// The principal that the ACLs name
    #[arg(value_parser = principal)]
    principal: String,
    /// Only ACLs with these operations [default: with any]
    #[arg(value_name = "OPERATION", value_delimiter = ',', value_parser = operation)]
    operations: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// On whichever resources they are
    #[arg(long, required_unless_present = "Resources",
          conflicts_with_all = ["Resources", "prefixed"])]
    all: bool,
    /// The ACLs were added with --prefixed
    #[arg(long)]
    prefixed: bool,
    /// Only ACLs for these hosts [default: for any]
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    from: Vec<String>,
    /// Remove ACLs that deny, instead of those that allow
    #[arg(long)]
    deny: bool,
    /// Only show what would be removed
    #[arg(long)]
    dry_run: bool,
    /// Succeed also if there is no such ACL
    #[arg(long)]
    if_exists: bool,
}

impl RemoveArgs {
    fn names(&self, acl: &Acl) -> bool {
        let is_pattern = (acl.pattern == Pattern::Prefixed) == self.prefixed
            || acl.name == WILDCARD
            || acl.kind == ResourceKind::Cluster;
        let resource = Resource { kind: acl.kind, name: &acl.name };
        (self.all || (is_pattern && self.resources.all().contains(&resource)))
            && (self.operations.is_empty() || self.operations.contains(&acl.operation))
            && (self.from.is_empty() || self.from.contains(&acl.host))
            && (acl.permission == Permission::Deny) == self.deny
    }
}

/// Lists the ACLs that match the options, and removes exactly those.
pub fn run(cluster: &mut Cluster, args: &RemoveArgs) -> Result<()> {
    let own = read(cluster, Some(&args.principal), None)?;
    let acls: Vec<&Acl> = own.iter().filter(|acl| args.names(acl)).collect();
    if acls.is_empty() {
        ensure!(
            args.if_exists,
            "{} has no such ACL: see 'hutong acl list', and mind --prefixed and --deny",
            args.principal
        );
        return print("there is no such ACL\n");
    }
    if args.dry_run {
        return report(acls, "would be removed");
    }
    acls.chunks(PER_REQUEST).try_for_each(|acls| remove(cluster, acls))
}

fn remove(cluster: &mut Cluster, acls: &[&Acl]) -> Result<()> {
    let results = remove_acls(cluster, acls)?;
    report(
        acls.iter().zip(&results).filter(|(_, result)| result.is_ok()).map(|(acl, _)| *acl),
        "removed",
    )?;
    let mut results = acls.iter().zip(results);
    results.try_for_each(|(acl, result)| {
        result.with_context(|| format!("can't remove the ACL '{acl}'"))
    })
}
