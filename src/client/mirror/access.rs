//! Copies ACLs and quotas from the source cluster to the target. Each one is added only once, and a
//! mirror never removes any.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::json;

use super::receipts::{Receipts, receipt};
use super::survey::{Pair, Topic};
use crate::access::{AclsOff, acls, add_acls, alter_quotas, quotas, shown};
use crate::cluster::Cluster;
use crate::connection::code_of;
use hutong_protocol::security::acl::{Acl, ResourceKind};

/// The number of ACLs that fit into a request.
const ACLS_PER_REQUEST: usize = 500;

/// The result of copying ACLs, quotas or groups to the target.
#[derive(Debug, Default)]
pub struct Copied {
    /// How many ACLs, quotas or groups the source has.
    pub count: usize,
    /// A message for each item that can't be copied.
    pub left_behind: Vec<String>,
}

/// How the ACLs of both clusters differ.
#[derive(Debug, Default)]
pub struct Acls {
    /// How many ACLs the source has.
    pub count: usize,
    /// The ACLs that the target lacks, and that were never copied.
    pub missing: Vec<Acl>,
    /// The ACLs that were copied, and were then removed at the target only.
    pub removed: Vec<Acl>,
    /// The ACLs that were copied, and were then removed at the source only.
    pub revoked: Vec<Acl>,
    receipts: Receipts,
    /// The hashes of the ACLs that the target cluster should remember as copied by a mirror. ACLs
    /// that have yet to be copied aren't among them.
    due: BTreeSet<u64>,
}

fn receipt_of(acl: &Acl) -> u64 {
    let codes = [acl.kind.code(), acl.pattern.code(), acl.operation.code(), acl.permission.code()];
    receipt(json!([acl.principal, acl.name, acl.host, codes]))
}

/// Returns the topics that an ACL applies to. `topics` must be sorted by name.
pub fn topics_of<'a>(acl: &'a Acl, topics: &'a [Topic]) -> impl Iterator<Item = &'a Topic> {
    // The wildcard sorts before all names, and the names with a prefix follow it at once.
    let from = topics.partition_point(|topic| *topic.name.as_str() < *acl.name);
    topics[from..].iter().take_while(|topic| acl.is_on(ResourceKind::Topic, &topic.name))
}

/// Whether an ACL applies to at least one topic, and only to topics that aren't mirrored because
/// they were promoted or are open to producers at the target.
pub fn is_left(acl: &Acl, topics: &[Topic]) -> bool {
    let mut own = topics_of(acl, topics).peekable();
    own.peek().is_some() && own.all(|topic| topic.state.is_left())
}

impl Acls {
    /// Reads the ACLs of both clusters, and compares those for which `is_wanted` is true.
    pub fn compare(pair: &mut Pair, is_wanted: &dyn Fn(&Acl) -> bool) -> Result<Acls> {
        let receipts = Receipts::read(pair, "ACLs")?;
        let all = match acls(&mut pair.source, None, None) {
            Err(error) if error.is::<AclsOff>() => return Ok(Acls::default()),
            all => all.context("ACLs are left behind: at the source")?,
        };
        if !all.iter().any(is_wanted) && receipts.all.is_empty() {
            return Ok(Acls::default());
        }
        let here =
            acls(&mut pair.target, None, None).context("ACLs are left behind: at the target")?;
        let mut found = Acls { count: all.len(), receipts, ..Acls::default() };
        for acl in all.union(&here) {
            let receipt = receipt_of(acl);
            let at_source = all.contains(acl);
            let at_target = here.contains(acl);
            let was_copied = found.receipts.all.contains(&receipt);
            if was_copied || at_source && at_target {
                found.due.insert(receipt);
            }
            let list = match (at_source, at_target) {
                (true, false) if was_copied => &mut found.removed,
                (true, false) => &mut found.missing,
                (false, true) if was_copied => &mut found.revoked,
                _ => continue,
            };
            if is_wanted(acl) {
                list.push(acl.clone());
            }
        }
        Ok(found)
    }

    /// Adds the missing ACLs to the target. With `dry`, they are only validated.
    pub fn copy(&self, target: &mut Cluster, dry: bool) -> Result<Copied> {
        let (mut notes, mut due) = (Vec::new(), self.due.clone());
        for some in self.missing.chunks(ACLS_PER_REQUEST) {
            let outcomes = match dry {
                true => some.iter().map(|acl| acl.check().map_err(anyhow::Error::msg)).collect(),
                false => add_acls(target, some)?,
            };
            for (acl, done) in some.iter().zip(outcomes) {
                match done {
                    Ok(()) => _ = due.insert(receipt_of(acl)),
                    Err(why) => notes.push(format!("the ACL '{acl}' is left behind: {why}")),
                }
            }
        }
        if !dry {
            self.receipts.store(target, &due)?;
        }
        Ok(Copied { count: self.count, left_behind: notes })
    }
}

/// Adds the ACLs that were never copied to the target, except those that only apply to topics that
/// aren't mirrored any more. With `dry`, nothing is changed.
pub fn copy_acls(pair: &mut Pair, topics: &[Topic], dry: bool) -> Result<Copied> {
    Acls::compare(pair, &|acl| !is_left(acl, topics))?.copy(&mut pair.target, dry)
}

/// Sets the quotas at the target that were never copied. With `dry`, the target only validates
/// them.
pub fn copy_quotas(pair: &mut Pair, dry: bool) -> Result<Copied> {
    let receipts = Receipts::read(pair, "quotas")?;
    let mut due = BTreeSet::new();
    let all = quotas(&mut pair.source).context("quotas are left behind: at the source")?;
    if all.is_empty() && receipts.all.is_empty() {
        return Ok(Copied::default());
    }
    let here = quotas(&mut pair.target).context("quotas are left behind: at the target")?;
    let mut notes = Vec::new();
    for (entity, own) in &all {
        let old = |key| here.get(entity).and_then(|rates| rates.get(key));
        for (key, rate) in own {
            let receipt = receipt(json!([entity, key, rate.to_bits()]));
            due.insert(receipt);
            if old(key) == Some(rate) || receipts.all.contains(&receipt) {
                continue;
            }
            match alter_quotas(&mut pair.target, entity, &[(key, Some(*rate))], dry) {
                Err(why) if code_of(&why).is_some() => {
                    due.remove(&receipt);
                    let whom = shown(entity);
                    notes.push(format!("the quota {key} of {whom} is left behind: {why}"));
                }
                done => done?,
            }
        }
    }
    if !dry {
        receipts.store(&mut pair.target, &due)?;
    }
    Ok(Copied { count: all.values().map(|own| own.len()).sum(), left_behind: notes })
}
