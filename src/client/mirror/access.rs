//! Copies ACLs and quotas. They are added, and never removed.

use anyhow::{Context, Result};

use super::survey::Pair;
use crate::access::{AclsOff, acls, add_acls, alter_quotas, quotas, shown};
use crate::connection::code_of;

/// The number of ACLs that fit into a request.
const ACLS_PER_REQUEST: usize = 500;

/// How many items the source has, and a sentence for each that is left behind.
pub type Copied = (usize, Vec<String>);

/// Adds the ACLs that the target lacks. With `dry`, nothing is changed.
pub fn copy_acls(pair: &mut Pair, dry: bool) -> Result<Copied> {
    let all = match acls(&mut pair.source, None, None) {
        Err(error) if error.is::<AclsOff>() => [].into(),
        all => all.context("ACLs are left behind: at the source")?,
    };
    if all.is_empty() {
        return Ok(Copied::default());
    }
    let here = acls(&mut pair.target, None, None).context("ACLs are left behind: at the target")?;
    let mut notes = Vec::new();
    for some in Vec::from_iter(all.difference(&here).cloned()).chunks(ACLS_PER_REQUEST) {
        let outcomes = match dry {
            true => some.iter().map(|it| it.check().map_err(anyhow::Error::msg)).collect(),
            false => add_acls(&mut pair.target, some)?,
        };
        for (acl, done) in some.iter().zip(outcomes) {
            notes.extend(done.err().map(|why| format!("the ACL '{acl}' is left behind: {why}")));
        }
    }
    Ok((all.len(), notes))
}

/// Sets the quotas that differ at the target. With `dry`, that only says whether it would.
pub fn copy_quotas(pair: &mut Pair, dry: bool) -> Result<Copied> {
    let all = quotas(&mut pair.source).context("quotas are left behind: at the source")?;
    if all.is_empty() {
        return Ok(Copied::default());
    }
    let here = quotas(&mut pair.target).context("quotas are left behind: at the target")?;
    let mut notes = Vec::new();
    for (entity, own) in &all {
        let old = |key| here.get(entity).and_then(|it| it.get(key));
        for (key, rate) in own.iter().filter(|(key, rate)| old(*key) != Some(rate)) {
            match alter_quotas(&mut pair.target, entity, &[(key, Some(*rate))], dry) {
                Err(why) if code_of(&why).is_some() => {
                    let whom = shown(entity);
                    notes.push(format!("the quota {key} of {whom} is left behind: {why}"));
                }
                done => done?,
            }
        }
    }
    Ok((all.values().map(|own| own.len()).sum(), notes))
}
