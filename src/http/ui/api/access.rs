//! Users, ACLs and quotas.

use serde_json::{Value, json};

use super::{Form, Result, Visitor, table};
use hutong_client::access::{self, AclsOff, acl_to_json, shown};
use hutong_protocol::security::names::Mechanism;

/// The users with their mechanisms.
pub fn users(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let users = access::users(&mut visitor.cluster, None)?.into_iter().map(|(name, hashes)| {
        let mechanisms = hashes.into_keys().map(|hash| Mechanism::Scram(hash).name());
        json!({ "name": name, "mechanisms": Vec::from_iter(mechanisms).join(", ") })
    });
    Ok(table(form, users))
}

/// Lists all ACLs, or reports that ACLs are turned off.
pub fn acls(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    match access::acls(&mut visitor.cluster, None, None) {
        Err(off) if off.is::<AclsOff>() => Ok(json!({ "rows": [], "empty": off.to_string() })),
        acls => Ok(table(form, acls?.iter().map(acl_to_json))),
    }
}

/// Lists the quotas, with a row for each limit of each user or client id.
pub fn quotas(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let all = access::quotas(&mut visitor.cluster)?;
    let rows = all.iter().flat_map(|(entity, quotas)| {
        quotas
            .iter()
            .map(|(name, rate)| json!({ "whom": shown(entity), "name": name, "rate": rate }))
    });
    Ok(table(form, rows))
}
