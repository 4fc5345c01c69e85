//! Copies ACLs and quotas. Each is added once, and never removed.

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

/// How many items the source has, and a sentence for each that is left behind.
pub type Copied = (usize, Vec<String>);

/// How the ACLs of both clusters differ.
#[derive(Debug, Default)]
pub struct Acls {
    /// How many the source has.
    pub count: usize,
    /// Those that must be copied.
    pub missing: Vec<Acl>,
    /// Those that were copied, and were then removed at the target only.
    pub removed: Vec<Acl>,
    /// Those that were copied, and were then removed at the source only.
    pub revoked: Vec<Acl>,
    receipts: Receipts,
    /// The receipts that are due before anything is copied.
    due: BTreeSet<u64>,
}

fn receipt_of(acl: &Acl) -> u64 {
    let codes = [acl.kind.code(), acl.pattern.code(), acl.operation.code(), acl.permission.code()];
    receipt(json!([acl.principal, acl.name, acl.host, codes]))
}

/// The topics that an ACL is about. They must be in the order of their names.
pub fn topics_of<'a>(acl: &'a Acl, topics: &'a [Topic]) -> impl Iterator<Item = &'a Topic> {
    // The wildcard sorts before all names, and the names with a prefix follow it at once.
    let from = topics.partition_point(|it| *it.name.as_str() < *acl.name);
    topics[from..].iter().take_while(|it| acl.is_on(ResourceKind::Topic, &it.name))
}

/// Whether an ACL is only about topics that are left to the target.
pub fn is_left(acl: &Acl, topics: &[Topic]) -> bool {
    let mut own = topics_of(acl, topics).peekable();
    own.peek().is_some() && own.all(|it| it.state.is_left())
}

impl Acls {
    /// Compares the wanted ACLs.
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
            let (receipt, sides) = (receipt_of(acl), (all.contains(acl), here.contains(acl)));
            let was_copied = found.receipts.all.contains(&receipt);
            found.due.extend((was_copied || sides == (true, true)).then_some(receipt));
            let list = match (sides, was_copied) {
                ((true, false), false) => &mut found.missing,
                ((true, false), true) => &mut found.removed,
                ((false, true), true) => &mut found.revoked,
                _ => continue,
            };
            list.extend(is_wanted(acl).then(|| acl.clone()));
        }
        Ok(found)
    }

    /// Adds the missing ones. With `dry`, nothing is changed.
    pub fn copy(&self, target: &mut Cluster, dry: bool) -> Result<Copied> {
        let (mut notes, mut due) = (Vec::new(), self.due.clone());
        for some in self.missing.chunks(ACLS_PER_REQUEST) {
            let outcomes = match dry {
                true => some.iter().map(|it| it.check().map_err(anyhow::Error::msg)).collect(),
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
        Ok((self.count, notes))
    }
}

/// Adds the ACLs that were never copied, unless they are for those of `topics` that have moved.
pub fn copy_acls(pair: &mut Pair, topics: &[Topic], dry: bool) -> Result<Copied> {
    Acls::compare(pair, &|acl| !is_left(acl, topics))?.copy(&mut pair.target, dry)
}

/// Sets the quotas that were never copied. With `dry`, that only says whether it would.
pub fn copy_quotas(pair: &mut Pair, dry: bool) -> Result<Copied> {
    let (receipts, mut due) = (Receipts::read(pair, "quotas")?, BTreeSet::new());
    let all = quotas(&mut pair.source).context("quotas are left behind: at the source")?;
    if all.is_empty() && receipts.all.is_empty() {
        return Ok(Copied::default());
    }
    let here = quotas(&mut pair.target).context("quotas are left behind: at the target")?;
    let mut notes = Vec::new();
    for (entity, own) in &all {
        let old = |key| here.get(entity).and_then(|it| it.get(key));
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
    Ok((all.values().map(|own| own.len()).sum(), notes))
}
