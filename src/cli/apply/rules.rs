//! The ACLs and the quotas in the file of `hutong apply`. Their keys are named like the options of
//! `hutong acl` and `hutong quota`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, Error, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::file::{is_default, text_of};
use crate::acl::words::{check_operation, operation, pattern, principal};
use crate::{complain, quota, user};
use hutong_client::access::{Entity, Quotas};
use hutong_protocol::security::acl::{
    Acl, CLUSTER_NAME, Pattern, Permission, ResourceKind, WILDCARD,
};

/// The ACLs that one `[[acls]]` table of the file stands for. There is at least one.
#[derive(Clone, Deserialize, Serialize)]
#[serde(try_from = "AclRule", into = "AclRule")]
pub struct Acls(pub Vec<Acl>);

/// An `[[acls]]` table as the file has it.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct AclRule {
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

impl TryFrom<AclRule> for Acls {
    type Error = Error;

    fn try_from(rule: AclRule) -> Result<Acls> {
        let principal = principal(&rule.principal).ok().context("an ACL needs a principal")?;
        let resources = [
            (ResourceKind::Topic, rule.topic),
            (ResourceKind::Group, rule.group),
            (ResourceKind::TransactionalId, rule.transactional_id),
            (ResourceKind::Cluster, rule.cluster.then(|| CLUSTER_NAME.into())),
        ];
        let host = rule.from.unwrap_or(WILDCARD.into());
        let mut acls = Vec::new();
        for (kind, name) in resources.into_iter().filter_map(|(kind, name)| Some((kind, name?))) {
            let pattern = pattern(kind, &name, rule.prefixed)?;
            let allowed = rule.allow.iter().map(|word| (Permission::Allow, word));
            let denied = rule.deny.iter().map(|word| (Permission::Deny, word));
            for (permission, word) in allowed.chain(denied) {
                let operation = operation(word).map_err(Error::msg)?;
                check_operation(operation, kind)?;
                acls.push(Acl {
                    principal: principal.clone(),
                    kind,
                    pattern,
                    name: name.clone(),
                    host: host.clone(),
                    operation,
                    permission,
                });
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

impl From<Acls> for AclRule {
    /// Writes ACLs as one table. They may differ only in their operations and permissions.
    fn from(Acls(acls): Acls) -> AclRule {
        let Acl { principal, kind, pattern, name, host, .. } = acls[0].clone();
        let name_of = |wanted| (kind == wanted).then(|| name.clone());
        let operations = |permission| {
            let own = acls.iter().filter(|acl| acl.permission == permission);
            own.map(|acl| acl.operation.name().to_lowercase().replace('_', "-")).collect()
        };
        AclRule {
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

/// Groups ACLs into the tables of the file. An ACL that no table can express, which only other
/// tools can create, is left out with a warning.
pub fn of_acls(all: BTreeSet<Acl>) -> Vec<Acls> {
    let (kept, odd): (Vec<Acl>, Vec<Acl>) = all.into_iter().partition(|acl| {
        let own = vec![acl.clone()];
        Acls::try_from(AclRule::from(Acls(own.clone()))).is_ok_and(|read| read.0 == own)
    });
    for acl in &odd {
        complain(&format!("the ACL '{acl}' is left out: a file can't have it"));
    }
    let tables = kept.chunk_by(|first, second| {
        *first == Acl { operation: first.operation, permission: first.permission, ..second.clone() }
    });
    tables.map(|acls| Acls(acls.to_vec())).collect()
}

/// The quotas of one entity: a user, a client id, both together, or an IP address.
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
        let mut entity = Entity::new();
        let mut rates = Quotas::new();
        for (key, value) in table {
            let wrong = |why: String| Error::msg(format!("{key}: {why}"));
            let text = text_of(&value).map_err(wrong)?;
            let key = key.replace('_', "-");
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
