//! Copies quotas from the source cluster to the target. Each value is set only once, and a mirror
//! never removes any.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::json;

use super::access::Copied;
use super::receipts::{Receipts, receipt};
use super::survey::Pair;
use crate::access::{alter_quotas, quotas, shown};
use crate::connection::code_of;

/// Sets the quotas at the target that were never copied. With `dry`, the target only validates
/// them.
pub fn copy_quotas(pair: &mut Pair, dry: bool) -> Result<Copied> {
    let mut receipts = Receipts::read(pair, "quotas")?;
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
