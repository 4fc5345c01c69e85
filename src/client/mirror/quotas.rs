//! Copies quotas from the source cluster to the target. Each value is set only once, and a mirror
//! never removes any.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::json;

use super::access::CopyResult;
use super::fingerprints::{Fingerprints, fingerprint_of};
use super::survey::Pair;
use crate::access::{alter_quotas, quotas, shown};
use crate::connection::code_of;

/// Sets the quotas at the target that were never copied. With `dry`, the target only validates
/// them.
pub fn copy_quotas(pair: &mut Pair, dry: bool) -> Result<CopyResult> {
    let mut fingerprints = Fingerprints::read(pair, "quotas")?;
    let mut due = BTreeSet::new();
    let all = quotas(&mut pair.source).context("quotas are left behind: at the source")?;
    if all.is_empty() && fingerprints.all.is_empty() {
        return Ok(CopyResult::default());
    }
    let here = quotas(&mut pair.target).context("quotas are left behind: at the target")?;
    let mut notes = Vec::new();
    for (entity, own) in &all {
        let old = |key| here.get(entity).and_then(|rates| rates.get(key));
        for (key, rate) in own {
            let fingerprint = fingerprint_of(json!([entity, key, rate.to_bits()]));
            due.insert(fingerprint);
            if old(key) == Some(rate) || fingerprints.all.contains(&fingerprint) {
                continue;
            }
            match alter_quotas(&mut pair.target, entity, &[(key, Some(*rate))], dry) {
                Err(why) if code_of(&why).is_some() => {
                    due.remove(&fingerprint);
                    let whom = shown(entity);
                    notes.push(format!("the quota {key} of {whom} is left behind: {why}"));
                }
                done => done?,
            }
        }
    }
    if !dry {
        fingerprints.store(&mut pair.target, &due)?;
    }
    Ok(CopyResult { count: all.values().map(|own| own.len()).sum(), left_behind: notes })
}
