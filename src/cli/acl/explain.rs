//! The `hutong acl explain` command. It applies the broker's rules to the ACLs that it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};

use super::list::read;
use super::words::{Resource, Resources, check_operation, operation, operations_on, principal};
use crate::FoundBad;
use crate::access_settings::{ALLOW_EVERYONE, AccessSettings};
use crate::output::print_as;
use hutong_client::access::{AclsOff, acl_to_json};
use hutong_client::cluster::Cluster;
use hutong_client::settings::{Of, describe, value_of};
use hutong_protocol::model::letters;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::{
    Acl, CLUSTER_NAME, Decision, Operation, Question, ResourceKind, explain,
};
use hutong_protocol::security::names::EVERYONE;

#[derive(Debug, Args)]
#[command(
    about = "Tell whether a principal may do something, and which ACL decides that",
    long_about = "Tell whether a principal may do something, and which ACL decides that. Exits \
                  with 1 if anything is denied.\n\n\
                  Examples:\n\n  \
                  hutong acl explain bob read --topic orders --group billing\n  \
                  hutong acl explain alice all --topic orders --from 10.0.0.7"
)]
pub struct ExplainArgs {
    /// The principal to check: NAME or User:NAME
    #[arg(value_parser = principal)]
    principal: String,
    /// The operations to check; 'all' explains each operation
    #[arg(value_name = "OPERATION", required = true, requires = "Resources",
          value_delimiter = ',', value_parser = operation)]
    operations: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// The client's IP address; without it, only ACLs for every host count
    #[arg(long, value_name = "ADDRESS")]
    from: Option<IpAddr>,
    /// Print JSON: an array with an object for each operation on each resource
    #[arg(long)]
    json: bool,
}

/// Whether a principal may do one operation on one resource, and why.
struct Explanation<'a> {
    asked: Question<'a>,
    is_allowed: bool,
    reason: String,
    acl: Option<&'a Acl>,
}

/// Prints for each operation on each resource whether it is allowed, and why.
pub fn run(cluster: &mut Cluster, args: &ExplainArgs) -> Result<()> {
    let resources = args.resources.all();
    let sources = letter_sources(cluster, &resources)?;
    let of_sources = sources.values().flatten().flatten();
    let of_sources = of_sources.map(|name| Resource { kind: ResourceKind::Topic, name });
    let acls = acls_on(cluster, &Vec::from_iter(resources.iter().copied().chain(of_sources)))?;
    // A login that may read ACLs may lack the right to read the cluster's access settings, such as
    // its super users. The settings are then treated as unknown.
    let settings = AccessSettings::read(cluster).unwrap_or_default();
    let principal = &args.principal;
    let host = &args.from.map_or(String::new(), |address| address.to_string());
    let wants_all = args.operations.contains(&Operation::All);
    let mut explanations = Vec::new();
    for Resource { kind, name } in resources {
        for &operation in if wants_all { operations_on(kind) } else { &args.operations[..] } {
            check_operation(operation, kind)?;
            let asked = Question { principal, host, operation, kind, name };
            let mut explanation = judge(asked, acls.as_ref(), &settings);
            if let (ResourceKind::Topic, Operation::Read, Some(sources)) =
                (kind, operation, sources.get(name))
                && explanation.is_allowed
                && acls.is_some()
            {
                explanation =
                    with_sources(explanation, sources.as_deref(), acls.as_ref(), &settings);
            }
            explanations.push(explanation);
        }
    }
    let json = || explanations.iter().map(Explanation::acl_to_json).collect();
    print_as(args.json, json, || explanations.iter().map(Explanation::to_text).collect())?;
    if explanations.iter().all(|explanation| explanation.is_allowed) {
        Ok(())
    } else {
        Err(FoundBad.into())
    }
}

/// For each topic for dead letters among the resources, the topics from which its letters come.
/// They are `None` if the cluster doesn't tell them.
fn letter_sources(
    cluster: &mut Cluster,
    resources: &[Resource<'_>],
) -> Result<BTreeMap<String, Option<Vec<String>>>> {
    let topics = resources.iter().filter(|resource| resource.kind == ResourceKind::Topic);
    let topics = topics.filter(|topic| topic.name.starts_with(letters::PREFIX));
    let topics = Vec::from_iter(topics.map(|topic| Of::Topic(topic.name)));
    let told = if topics.is_empty() { Vec::new() } else { describe(cluster, &topics)? };
    let sources = told.into_iter().map(|(name, settings)| {
        let sources = settings.ok().and_then(|settings| {
            let list = value_of(&settings, letters::SOURCES).unwrap_or_default();
            let names = list.split(',').filter(|name| !name.is_empty());
            (!letters::hides_some(list)).then(|| names.map(str::to_owned).collect())
        });
        (name, sources)
    });
    Ok(sources.collect())
}

/// Narrows the right to read a topic for dead letters, which needs that right on their `sources`.
fn with_sources<'a>(
    mut allowed: Explanation<'a>,
    sources: Option<&'a [String]>,
    acls: Option<&'a BTreeSet<Acl>>,
    settings: &AccessSettings,
) -> Explanation<'a> {
    let Some(sources) = sources else {
        allowed.reason.push_str("; it must also be allowed to read the sources of dead letters");
        return allowed;
    };
    let asked = allowed.asked;
    let mut each = sources.iter().map(|name| judge(Question { name, ..asked }, acls, settings));
    each.find(|source| !source.is_allowed).map_or(allowed, |source| {
        let name = source.asked.name;
        let why = &source.reason;
        let reason = format!("its dead letters come from topic {name}, where {why}");
        Explanation { asked, reason, ..source }
    })
}

/// The ACLs on these resources and on the cluster. `None` if ACLs are off.
fn acls_on(cluster: &mut Cluster, resources: &[Resource<'_>]) -> Result<Option<BTreeSet<Acl>>> {
    let mut acls = BTreeSet::new();
    for resource in resources.iter().chain(&[Resource::CLUSTER]) {
        match read(cluster, None, Some(*resource)) {
            Err(error) if error.is::<AclsOff>() => return Ok(None),
            found => acls.extend(found?),
        }
    }
    Ok(Some(acls))
}

fn judge<'a>(
    asked: Question<'a>,
    acls: Option<&'a BTreeSet<Acl>>,
    settings: &AccessSettings,
) -> Explanation<'a> {
    let allowed = |reason: String| Explanation { asked, is_allowed: true, reason, acl: None };
    let Some(acls) = acls else { return allowed(AclsOff.to_string()) };
    if settings.is_super(asked.principal) {
        return allowed("it is a super user".to_owned());
    }
    // CREATE on the cluster is enough for any topic.
    if (asked.kind, asked.operation) == (ResourceKind::Topic, Operation::Create) {
        let wider = Question { kind: ResourceKind::Cluster, name: CLUSTER_NAME, ..asked };
        let wider = judge(wider, Some(acls), settings);
        if wider.is_allowed {
            return Explanation { asked, ..wider };
        }
    }
    let (is_allowed, mut reason, acl) = match explain(acls, asked) {
        Decision::Allowed(acl) => (true, format!("the ACL '{acl}' allows it"), Some(acl)),
        Decision::Denied(acl) => (false, format!("the ACL '{acl}' denies it"), Some(acl)),
        Decision::NoAcl if settings.is_on(ALLOW_EVERYONE) => {
            (true, format!("the {} has no ACL, and {ALLOW_EVERYONE} is true", asked.kind), None)
        }
        Decision::NoAcl | Decision::NotAllowed => (false, "no ACL allows it".to_owned(), None),
    };
    if asked.host.is_empty() && acls.iter().any(|acl| counts_for_some_hosts(acl, asked)) {
        reason.push_str("; some ACLs depend on the client's address, so give --from");
    }
    if !is_allowed && !settings.are_known() {
        reason.push_str(&format!("; the cluster doesn't tell super.users and {ALLOW_EVERYONE}"));
    }
    Explanation { asked, is_allowed, reason, acl }
}

fn counts_for_some_hosts(acl: &Acl, asked: Question<'_>) -> bool {
    acl.names_addresses()
        && acl.is_on(asked.kind, asked.name)
        && (acl.principal == asked.principal || acl.principal == EVERYONE)
        && acl.operations() & asked.operation.bit() != 0
}

impl Explanation<'_> {
    fn to_text(&self) -> String {
        let Question { principal, operation, kind, name, .. } = self.asked;
        let verdict = if self.is_allowed { "allowed" } else { "denied" };
        let line =
            format!("{principal} is {verdict} {operation} on {kind} {name}: {}", self.reason);
        printable(&line) + "\n"
    }

    fn acl_to_json(&self) -> Value {
        json!({
            "principal": self.asked.principal,
            "operation": self.asked.operation.name(),
            "resource": self.asked.kind.name(),
            "name": self.asked.name,
            "allowed": self.is_allowed,
            "reason": self.reason,
            "acl": self.acl.map(acl_to_json),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_decide_where_no_acl_does_unless_they_are_hidden() {
        let operation = Operation::Read;
        let kind = ResourceKind::Topic;
        let none = BTreeSet::new();
        let asked = Question { principal: "User:ann", host: "", operation, kind, name: "t" };
        for (name, value, is_allowed, reason) in [
            (ALLOW_EVERYONE, Some("true"), true, "has no ACL"),
            ("hutong.node.super.users", Some("User:b; User:ann"), true, "a super user"),
            ("super.users", Some("User:anna"), false, "no ACL allows it"),
            ("super.users", None, false, "doesn't tell super.users"),
        ] {
            let settings = AccessSettings([(name.to_owned(), value.map(str::to_owned))].into());
            let explanation = judge(asked, Some(&none), &settings);
            assert_eq!(explanation.is_allowed, is_allowed, "{name}");
            assert!(explanation.reason.contains(reason), "{}", explanation.reason);
        }
    }
}
