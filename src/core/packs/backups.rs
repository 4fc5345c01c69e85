//! Tells which backup in a bucket is the newest, without asking a clock.
//!
//! The journals of a cluster only grow, so the newest backup is the one whose entries reach
//! furthest. If a cluster has taken over another one's objects, its own backups rank as newer than
//! the other's.
//!
//! If the claim that describes a backup can't be read, nothing is known of the backup's journals.
//! Only its date is left, so such a backup is never skipped without a warning.

use std::collections::BTreeMap;

use crate::packs::claim_names::{ClaimName, family, is_split, since_adoption};
use crate::packs::claims::{ClaimReading, Claims, Halt, LastEntries, LiveObjects};
use hutong_protocol::model::ids::CATALOG_GROUP;
use hutong_protocol::model::position::{LogIndex, Term};

/// How far a backup's journals reach. Of two backups, the newer one has the larger value. Raft
/// group 0 is compared first, since it decides which other groups exist.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct JournalReach {
    catalog_term: Term,
    catalog_index: LogIndex,
    all_terms: u128,
    all_entries: u128,
}

impl JournalReach {
    pub fn of(last_entries: &LastEntries) -> JournalReach {
        let of_catalog = last_entries.get(&CATALOG_GROUP).copied().unwrap_or_default();
        JournalReach {
            catalog_term: of_catalog.term,
            catalog_index: of_catalog.index,
            all_terms: last_entries.values().map(|entry| u128::from(entry.term.0)).sum(),
            all_entries: last_entries.values().map(|entry| u128::from(entry.index.0)).sum(),
        }
    }
}

/// The part of a backup's rank that follows from adoptions. A backup of a later generation is
/// newer, however far the journals reach.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Generation {
    /// The number of owners that the backup's owner has adopted, plus one for itself.
    family_size: usize,
    /// Whether the backup was made after an operator last confirmed that only one cluster uses its
    /// owner, by letting the owner adopt itself. An earlier backup may come from a copy of the
    /// cluster.
    is_alone: bool,
}

/// A backup whose claim can't be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    pub name: ClaimName,
    pub why: String,
}

/// Backups of a bucket, sorted from the newest to the oldest.
pub struct Ranking<'a> {
    /// The backups whose claims could be read, the newest first.
    pub readable: Vec<&'a ClaimName>,
    pub unreadable: Vec<Unreadable>,
    /// The backups whose claims were listed, but weren't there when they were read.
    gone: Vec<&'a ClaimName>,
    generations: BTreeMap<&'a str, Generation>,
}

impl Ranking<'_> {
    /// Whether the backup `name` is older than the backup `than`, judged only by its `Generation`
    /// and then by its date, without reading either backup. Both must be in this ranking.
    pub(super) fn seems_older(&self, name: &ClaimName, than: &ClaimName) -> bool {
        let date = |name: &ClaimName| (self.generations[name.text.as_str()], name.time_ms());
        date(name) < date(than)
    }

    /// Returns a backup whose claim is unreadable, if it may be newer than all readable backups.
    pub fn doubt(&self) -> Option<&Unreadable> {
        self.unreadable.iter().rfind(|unreadable| {
            self.readable.first().is_none_or(|newest| !self.seems_older(&unreadable.name, newest))
        })
    }
}

/// Collects backups whose claims the caller has read, in order to rank them.
#[derive(Default)]
pub(super) struct Ranker<'a> {
    /// The claims of all owners.
    all: &'a [ClaimName],
    lineages: BTreeMap<u64, Lineage>,
    readable: Vec<Candidate<'a>>,
    unreadable: Vec<Unreadable>,
    gone: Vec<&'a ClaimName>,
    generations: BTreeMap<&'a str, Generation>,
}

/// The facts about an owner's adoptions that decide the generation of each of its backups.
#[derive(Clone, Copy)]
struct Lineage {
    family_size: usize,
    /// When the owner's first claim after its last adoption of itself was stored.
    alone_since_ms: i64,
}

/// A backup whose claim could be read, with the two values that rank it.
struct Candidate<'a> {
    name: &'a ClaimName,
    generation: Generation,
    progress: JournalReach,
}

impl<'a> Ranker<'a> {
    pub fn new(all: &'a [ClaimName]) -> Ranker<'a> {
        Ranker { all, ..Ranker::default() }
    }

    /// Adds a backup with the result of reading its claim.
    pub fn add(&mut self, name: &'a ClaimName, reading: &ClaimReading) {
        match reading {
            ClaimReading::Held(held) => {
                self.add_readable(name, JournalReach::of(&held.last_entries))
            }
            ClaimReading::Unreadable(why) => {
                self.note_generation(name);
                self.unreadable.push(Unreadable { name: name.clone(), why: why.clone() });
            }
            ClaimReading::Gone => {
                self.note_generation(name);
                self.gone.push(name);
            }
        }
    }

    pub fn add_readable(&mut self, name: &'a ClaimName, progress: JournalReach) {
        let generation = self.note_generation(name);
        self.readable.push(Candidate { name, generation, progress });
    }

    fn note_generation(&mut self, name: &'a ClaimName) -> Generation {
        let lineage = *self.lineages.entry(name.owner).or_insert_with(|| {
            let times = since_adoption(self.all, name.owner).map(|claim| claim.stored_at_ms);
            Lineage {
                family_size: family(self.all, name.owner).len(),
                alone_since_ms: times.min().unwrap_or(i64::MAX),
            }
        });
        let generation = Generation {
            family_size: lineage.family_size,
            is_alone: name.stored_at_ms >= lineage.alone_since_ms,
        };
        self.generations.insert(name.text.as_str(), generation);
        generation
    }

    /// Sorts the backups. Of two that rank the same, the one that was added later is the newer.
    pub fn finish(mut self) -> Ranking<'a> {
        self.readable.sort_by_key(|backup| (backup.generation, backup.progress));
        Ranking {
            readable: self.readable.iter().rev().map(|backup| backup.name).collect(),
            unreadable: self.unreadable,
            gone: self.gone,
            generations: self.generations,
        }
    }
}

/// Reads the claims of the backups in `all` that `is_wanted` accepts, and sorts these backups from
/// the newest to the oldest. `on_read` gets the contents of each claim that could be read.
///
/// # Errors
/// If the bucket is unreachable or busy.
pub fn rank<'a>(
    bucket: &mut dyn Claims,
    all: &'a [ClaimName],
    is_wanted: impl Fn(&ClaimName) -> bool,
    mut on_read: impl FnMut(&ClaimName, LiveObjects),
) -> Result<Ranking<'a>, Halt> {
    let mut ranker = Ranker::new(all);
    for name in all.iter().filter(|name| name.is_backup() && is_wanted(name)) {
        let reading = bucket.try_read(name)?;
        ranker.add(name, &reading);
        if let ClaimReading::Held(held) = reading {
            on_read(name, held);
        }
    }
    Ok(ranker.finish())
}

/// The backup that a restore takes.
#[derive(Debug, PartialEq, Eq)]
pub struct BackupChoice {
    pub name: ClaimName,
    /// The backups with unreadable claims that were skipped, because their dates are earlier than
    /// that of the chosen backup.
    pub passed_over: Vec<Unreadable>,
}

/// Chooses the backup for a restore: the newest one whose name starts with `beginning`.
///
/// # Errors
/// If no backup matches, the newest one can't be read or has vanished, or the matching backups
/// belong to different clusters.
pub fn choose(bucket: &mut dyn Claims, beginning: &str) -> Result<BackupChoice, Halt> {
    choose_among(bucket, &|name| name.text.starts_with(beginning))
}

/// Like [`choose`], among the backups that `is_wanted` accepts.
///
/// # Errors
/// Those of [`choose`].
pub fn choose_among(
    bucket: &mut dyn Claims,
    is_wanted: &dyn Fn(&ClaimName) -> bool,
) -> Result<BackupChoice, Halt> {
    let all = bucket.list()?;
    let found = rank(bucket, &all, is_wanted, |_, _| ())?;
    let Some((&newest, older)) = found.readable.split_first() else {
        let such = if all.iter().any(ClaimName::is_backup) { " such" } else { "" };
        return Err(Halt(found.doubt().map_or_else(
            || format!("{bucket} has no{such} backup: see 'hutong bucket status'"),
            |unreadable| unreadable.why.clone(),
        )));
    };
    let unreadable = found.unreadable.iter().map(|unreadable| &unreadable.name);
    let others = Vec::from_iter(older.iter().copied().chain(unreadable));
    let family = family(&all, newest.owner);
    if others.iter().any(|name| !family.contains(&name.owner)) {
        return Err(Halt(format!(
            "{bucket} has the backups of several owners: name one with --backup, as 'hutong bucket \
             status' shows them"
        )));
    }
    if !others.is_empty() && is_split(&all, newest.owner) {
        return Err(Halt(format!(
            "two clusters have made backups as the owner {:016x}, since one is a copy of the \
             other's data directories: give the whole name of one with --backup",
            newest.owner
        )));
    }
    if let Some(Unreadable { why, .. }) = found.doubt() {
        return Err(Halt(format!(
            "the newest backup can't be read ({why}): to do without its last records, take the \
             one before it with --backup {}",
            newest.text
        )));
    }
    // A backup is deleted when a newer one is complete, which the listing may be too early to show.
    if let Some(gone) = found.gone.iter().rfind(|gone| !found.seems_older(gone, newest)) {
        return Err(Halt(format!(
            "{bucket} lists the backup {}, but doesn't have it: try again, or to do without its \
             last records, take the one before it with --backup {}",
            gone.text, newest.text
        )));
    }
    Ok(BackupChoice { name: newest.clone(), passed_over: found.unreadable })
}
