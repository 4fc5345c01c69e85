//! The ACLs and the quotas of the file, in the words of `hutong acl` and `hutong quota`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, Error, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::file::{is_default, text_of};
use crate::cli::acl::words::{check_operation, operation, pattern, principal};
use crate::cli::{complain, quota, user};
use hutong_client::access::{Entity, Quotas};
use hutong_protocol::security::acl::{
    Acl, CLUSTER_NAME, Pattern, Permission, ResourceKind, WILDCARD,
};

/// The ACLs of one table. There is at least one.
#[derive(Clone, Deserialize, Serialize)]
#[serde(try_from = "Rule", into = "Rule")]
pub struct Acls(pub Vec<Acl>);

/// That table.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct Rule {
    principal: String,
    #[serde(skip_serializing_if = "is_default")]
    allow: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    deny: Vec<String>,
    topic: Option<String>,
    group: Option<String>,
    transactional_id: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    cluster: bool,
    #[serde(skip_serializing_if = "is_default")]
    prefixed: bool,
    from: Option<String>,
}

impl TryFrom<Rule> for Acls {
    type Error = Error;

    fn try_from(rule: Rule) -> Result<Acls> {
        let principal = principal(&rule.principal).ok().context("an ACL needs a principal")?;
        let resources = [
            (ResourceKind::Topic, rule.topic),
            (ResourceKind::Group, rule.group),
            (ResourceKind::TransactionalId, rule.transactional_id),
            (ResourceKind::Cluster, rule.cluster.then(|| CLUSTER_NAME.into())),
        ];
        let (host, mut acls) = (rule.from.unwrap_or(WILDCARD.into()), Vec::new());
        for (kind, name) in resources.into_iter().filter_map(|(kind, name)| Some((kind, name?))) {
            let pattern = pattern(kind, &name, rule.prefixed)?;
            let allowed = rule.allow.iter().map(|it| (Permission::Allow, it));
            for (permission, word) in
                allowed.chain(rule.deny.iter().map(|it| (Permission::Deny, it)))
            {
                let operation = operation(word).map_err(Error::msg)?;
                check_operation(operation, kind)?;
                let (principal, name, host) = (principal.clone(), name.clone(), host.clone());
                acls.push(Acl { principal, kind, pattern, name, host, operation, permission });
            }
        }
        acls.iter().try_for_each(Acl::check).map_err(Error::msg)?;
        ensure!(
            !acls.is_empty(),
            "an ACL needs allow or deny, and one of topic, group, transactional-id and cluster"
        );
        Ok(Acls(acls))
    }
}

impl From<Acls> for Rule {
    /// The ACLs may differ only in their operations and permissions.
    fn from(Acls(acls): Acls) -> Rule {
        let Acl { principal, kind, pattern, name, host, .. } = acls[0].clone();
        let name_of = |wanted| (kind == wanted).then(|| name.clone());
        let operations = |permission| {
            let own = acls.iter().filter(|acl| acl.permission == permission);
            own.map(|acl| acl.operation.name().to_lowercase().replace('_', "-")).collect()
        };
        Rule {
            principal,
            allow: operations(Permission::Allow),
            deny: operations(Permission::Deny),
            topic: name_of(ResourceKind::Topic),
            group: name_of(ResourceKind::Group),
            transactional_id: name_of(ResourceKind::TransactionalId),
            cluster: kind == ResourceKind::Cluster,
            prefixed: pattern == Pattern::Prefixed,
            from: (host != WILDCARD).then_some(host),
        }
    }
}

/// The tables for these ACLs. It names those that only other tools can make.
pub fn of_acls(all: BTreeSet<Acl>) -> Vec<Acls> {
    let (kept, odd): (Vec<Acl>, Vec<Acl>) = all.into_iter().partition(|acl| {
        let own = vec![acl.clone()];
        Acls::try_from(Rule::from(Acls(own.clone()))).is_ok_and(|read| read.0 == own)
    });
    odd.iter()
        .for_each(|acl| complain(&format!("the ACL '{acl}' is left out: a file can't have it")));
    let tables = kept.chunk_by(|a, b| {
        *a == Acl { operation: a.operation, permission: a.permission, ..b.clone() }
    });
    tables.map(|acls| Acls(acls.to_vec())).collect()
}

/// The quotas of one entity.
#[derive(Clone, Deserialize, Serialize)]
#[serde(try_from = "Table", into = "Table")]
pub struct Quota {
    pub entity: Entity,
    pub rates: Quotas,
}

impl From<(Entity, Quotas)> for Quota {
    fn from((entity, rates): (Entity, Quotas)) -> Quota {
        Quota { entity, rates }
    }
}

impl TryFrom<Table> for Quota {
    type Error = Error;

    fn try_from(table: Table) -> Result<Quota> {
        let (mut entity, mut rates) = (Entity::new(), Quotas::new());
        for (key, value) in table {
            let wrong = |why: String| Error::msg(format!("{key}: {why}"));
            let (key, text) = (key.replace('_', "-"), text_of(&value).map_err(wrong)?);
            let name = match key.as_str() {
                "user" => Some(user::bare(&text).to_owned()),
                "client-id" => Some(text),
                "ip" => Some(text.parse::<IpAddr>()?.to_string()),
                "default-user" | "default-client-id" | "default-ip" if text == "true" => None,
                _ if key.ends_with("-rate") || key == "request-percentage" => {
                    let read = if key.ends_with("byte-rate") { quota::bytes } else { quota::count };
                    rates.insert(key.replace('-', "_"), read(&text).map_err(wrong)?);
                    continue;
                }
                _ => bail!("{key} = {value} is neither a rate, nor a user, a client-id or an ip"),
            };
            let kind = key.trim_start_matches("default-");
            ensure!(entity.insert(kind.into(), name).is_none(), "a quota has only one {kind}");
        }
        ensure!(
            !entity.is_empty() && !rates.is_empty(),
            "a quota needs a rate, and whom it is for"
        );
        Ok(Quota { entity, rates })
    }
}

impl From<Quota> for Table {
    fn from(Quota { entity, rates }: Quota) -> Table {
        let whom = entity.into_iter().map(|(kind, name)| match name {
            Some(name) => (kind, Value::from(name)),
            None => (format!("default-{kind}"), true.into()),
        });
        whom.chain(rates.into_iter().map(|(key, rate)| (key.replace('_', "-"), rate.into())))
            .collect()
    }
}
