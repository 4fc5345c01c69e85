//! The commands `hutong acl allow`, `deny`, `produce` and `consume`.

use anyhow::{Context, Result};
use clap::Args;

use super::list::report;
use super::words::{Resources, check_operation, operation, pattern, principal};
use hutong_client::access::add_acls;
use hutong_client::cluster::Cluster;
use hutong_client::command_line::UsageError;
use hutong_protocol::security::acl::Operation::{Create, Describe, Read, Write};
use hutong_protocol::security::acl::{Acl, Operation, Permission, ResourceKind, WILDCARD};

// The options that all ACLs of a command share.
#[derive(Debug, Args)]
struct Common {
    /// Whom it is about: NAME, User:NAME, or '*' for every user
    #[arg(value_parser = principal)]
    principal: String,
    /// Each name stands for all names that begin with it
    #[arg(long)]
    prefixed: bool,
    /// Only for clients at these IP addresses or in these networks
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', default_value = WILDCARD)]
    from: Vec<String>,
}

#[derive(Debug, Args)]
pub struct RuleArgs {
    #[command(flatten)]
    common: Common,
    /// read, write, create, delete, alter, describe, describe-configs, alter-configs,
    /// cluster-action, idempotent-write or all
    #[arg(value_name = "OPERATION", required = true, requires = "Resources",
          value_delimiter = ',', value_parser = operation)]
    operations: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
}

#[derive(Debug, Args)]
#[command(
    about = "Allow what a producer needs",
    long_about = "Allow what a producer needs: WRITE, DESCRIBE and CREATE on its topics.\n\n\
                  Example:\n\n  hutong acl produce alice --topic orders"
)]
pub struct ProduceArgs {
    #[command(flatten)]
    common: Common,
    /// A topic, or '*' for all; may be given again for others
    #[arg(long, value_name = "NAME", required = true)]
    topic: Vec<String>,
    /// Allow WRITE and DESCRIBE on this transactional id as well
    #[arg(long, value_name = "NAME")]
    transactional_id: Vec<String>,
}

#[derive(Debug, Args)]
#[command(
    about = "Allow what a consumer needs",
    long_about = "Allow what a consumer needs: READ and DESCRIBE on its topics, and READ on its \
                  consumer group.\n\n\
                  Example:\n\n  hutong acl consume bob --topic orders --group billing"
)]
pub struct ConsumeArgs {
    #[command(flatten)]
    common: Common,
    /// A topic, or '*' for all; may be given again for others
    #[arg(long, value_name = "NAME", required = true)]
    topic: Vec<String>,
    /// A consumer group, or '*' for all; may be given again for others
    #[arg(long, value_name = "NAME", required = true)]
    group: Vec<String>,
}

/// A resource, and the operations on it that an ACL command allows or denies.
struct Right<'a> {
    kind: ResourceKind,
    name: &'a str,
    operations: &'a [Operation],
}

impl RuleArgs {
    /// The ACLs that the command stands for.
    pub fn acls(&self, permission: Permission) -> Result<Vec<Acl>> {
        let resources = self.resources.all().into_iter();
        let operations = &self.operations;
        let rights = resources.map(|resource| Right {
            kind: resource.kind,
            name: resource.name,
            operations,
        });
        self.common.acls(permission, rights)
    }
}

impl ProduceArgs {
    /// The ACLs that the command stands for.
    pub fn acls(&self) -> Result<Vec<Acl>> {
        let topics = rights(ResourceKind::Topic, &self.topic, &[Write, Describe, Create]);
        let ids = rights(ResourceKind::TransactionalId, &self.transactional_id, &[Write, Describe]);
        self.common.acls(Permission::Allow, topics.chain(ids))
    }
}

impl ConsumeArgs {
    /// The ACLs that the command stands for.
    pub fn acls(&self) -> Result<Vec<Acl>> {
        let topics = rights(ResourceKind::Topic, &self.topic, &[Read, Describe]);
        let groups = rights(ResourceKind::Group, &self.group, &[Read]);
        self.common.acls(Permission::Allow, topics.chain(groups))
    }
}

fn rights<'a>(
    kind: ResourceKind,
    names: &'a [String],
    operations: &'a [Operation],
) -> impl Iterator<Item = Right<'a>> {
    names.iter().map(move |name| Right { kind, name, operations })
}

impl Common {
    fn acls<'a>(
        &self,
        permission: Permission,
        rights: impl Iterator<Item = Right<'a>>,
    ) -> Result<Vec<Acl>> {
        let mut acls = Vec::new();
        for Right { kind, name, operations } in rights {
            let pattern = pattern(kind, name, self.prefixed)?;
            for &operation in operations {
                check_operation(operation, kind)?;
                for host in &self.from {
                    acls.push(Acl {
                        principal: self.principal.clone(),
                        kind,
                        pattern,
                        name: name.into(),
                        host: host.into(),
                        operation,
                        permission,
                    });
                }
            }
        }
        acls.iter().try_for_each(Acl::check).map_err(|why| UsageError(why.into()))?;
        acls.sort();
        acls.dedup();
        Ok(acls)
    }
}

/// Adds the ACLs, and prints those that the cluster took. Fails if it refused one.
pub fn run(acls: &[Acl], cluster: &mut Cluster) -> Result<()> {
    let results = add_acls(cluster, acls)?;
    report(
        acls.iter().zip(&results).filter(|(_, result)| result.is_ok()).map(|(acl, _)| acl),
        "added",
    )?;
    let mut results = acls.iter().zip(results);
    results
        .try_for_each(|(acl, result)| result.with_context(|| format!("can't add the ACL '{acl}'")))
}
