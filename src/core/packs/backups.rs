//! Tells which backup in a bucket is the newest, without asking a clock.
//!
//! The journals of a cluster only grow, so the newest backup is the one whose entries reach
//! furthest. An owner's own backups come after those of the owners that it has taken over.

use std::collections::BTreeMap;

use crate::packs::claim_names::{ClaimKind, ClaimName, family, since_adoption};
use crate::packs::claims::{Claims, Halt, Holdings};
use hutong_protocol::model::ids::CATALOG_GROUP;

/// How far a backup's journals reach. Group 0 decides first, since it adds and gives up the others.
fn progress(held: &Holdings) -> (Option<(u64, u64)>, u128, u128) {
    let all = held.last_entries.values();
    let terms = all.clone().map(|(term, _)| u128::from(*term)).sum();
    let entries = all.map(|(_, index)| u128::from(*index)).sum();
    (held.last_entries.get(&CATALOG_GROUP).copied(), terms, entries)
}

/// The backups among `all` that are wanted, the newest first.
///
/// # Errors
/// If one can't be read, since it may be the newest.
pub fn newest_first<'a>(
    bucket: &mut dyn Claims,
    all: &'a [ClaimName],
    is_wanted: impl Fn(&ClaimName) -> bool,
) -> Result<Vec<&'a ClaimName>, Halt> {
    let (mut found, mut owners) = (Vec::new(), BTreeMap::new());
    for name in all.iter().filter(|name| name.is_backup() && is_wanted(name)) {
        let Some(held) = bucket.read(name)? else { continue };
        let (heritage, alone_since) = *owners.entry(name.owner).or_insert_with(|| {
            let since = since_adoption(all, name.owner).map(|it| it.stored_at_ms).min();
            (family(all, name.owner).len(), since.unwrap_or(i64::MAX))
        });
        // Backups from before an owner has adopted itself may be those of a copy of the cluster.
        found.push(((heritage, name.stored_at_ms >= alone_since, progress(&held)), name));
    }
    found.sort_by_key(|(rank, _)| *rank);
    Ok(found.into_iter().rev().map(|(_, name)| name).collect())
}

/// The newest backup whose name begins like this.
///
/// # Errors
/// If there is none, or those that there are belong to different clusters.
pub fn choose(bucket: &mut dyn Claims, beginning: &str) -> Result<ClaimName, Halt> {
    let all = bucket.list()?;
    let found = newest_first(bucket, &all, |name| name.text.starts_with(beginning))?;
    let Some((newest, older)) = found.split_first() else {
        let such = if beginning.is_empty() { "" } else { " such" };
        return Err(Halt(format!("{bucket} has no{such} backup: see 'hutong bucket status'")));
    };
    let family = family(&all, newest.owner);
    if older.iter().any(|name| !family.contains(&name.owner)) {
        return Err(Halt(format!(
            "{bucket} has the backups of several owners: name one with --backup, as 'hutong bucket \
             status' shows them"
        )));
    }
    if !older.is_empty() && since_adoption(&all, newest.owner).any(|it| it.kind == ClaimKind::Split)
    {
        return Err(Halt(format!(
            "two clusters have made backups as the owner {:016x}, since one is a copy of the \
             other's data directories: give the whole name of one with --backup",
            newest.owner
        )));
    }
    Ok((*newest).clone())
}
