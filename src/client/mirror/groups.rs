//! Copies the offsets and the settings of groups.
//!
//! The offsets are read first, then the source's ends. They are committed once the copies have
//! reached those. So no offset lies past its partition's end, and no program's input is marked as
//! done while its output is still missing.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use super::survey::{Pair, by_leader};
use crate::cluster::{Cluster, Key};
use crate::connection::{code_of, is_denial};
use crate::group::coordinator::{Commit, Commits, commits_of};
use crate::group::list::{Filter, groups_of_all};
use crate::group::reset::commit_all;
use crate::group::standing::{GROUPS_PER_REQUEST, has_members};
use crate::queue::describe::{SHARE, alter_starts, queues, starts};
use crate::settings::{Of, SOURCE_GROUP, alter, value_of, values};

/// A consumer group or a share group.
#[derive(Debug)]
pub struct Group {
    /// The protocol that it uses.
    pub kind: String,
    pub has_members: bool,
    /// Whether the user lacks the right to see its offsets.
    pub is_hidden: bool,
    /// A share group has the start offsets of its queues here.
    pub commits: Commits,
}

/// Groups by their ids.
pub type Groups = BTreeMap<String, Group>;

/// The wanted groups of a cluster, with their stable offsets.
pub fn read(cluster: &mut Cluster, is_wanted: &dyn Fn(&str) -> bool) -> Result<Groups> {
    let (mut all, mut consumers, mut told) = (Groups::new(), Vec::new(), Vec::new());
    let listed = groups_of_all(cluster, Filter::default())?;
    for (broker, listed) in listed.into_iter().filter(|(_, it)| is_wanted(&it.group_id)) {
        let (id, kind) = (listed.group_id.to_string(), listed.group_type.to_lowercase());
        match kind.as_str() {
            SHARE => told.push((id.clone(), start_offsets(cluster, &id))),
            _ => consumers.push((broker, id.clone())),
        }
        let (has_members, commits) = (has_members(&listed.group_state), Commits::default());
        all.insert(id, Group { kind, has_members, is_hidden: false, commits });
    }
    for (broker, ids) in by_leader(consumers.into_iter()) {
        for some in ids.chunks(GROUPS_PER_REQUEST) {
            told.extend(commits_of(cluster, broker, some, true)?);
        }
    }
    for (id, commits) in told {
        let Some(group) = all.get_mut(&id) else { continue };
        match commits {
            Err(why) if code_of(&why).is_some_and(is_denial) => group.is_hidden = true,
            commits => group.commits = commits.with_context(|| format!("group {id}"))?,
        }
    }
    Ok(all)
}

fn start_offsets(cluster: &mut Cluster, id: &str) -> Result<Commits> {
    let offsets = starts(&queues(cluster, id)?).into_iter().map(|(key, at)| (key, Commit::at(at)));
    Ok(Commits { offsets: offsets.collect(), unstable: Vec::new() })
}

/// A sentence for each group whose offsets the source hides.
pub fn hidden(groups: &Groups) -> Vec<String> {
    let ids = groups.iter().filter(|(_, it)| it.is_hidden).map(|(id, _)| id);
    ids.map(|id| format!("group {id} is left behind: the source's user lacks DESCRIBE")).collect()
}

/// The result of copying a group's offsets.
#[derive(Debug)]
pub enum Copied {
    /// The target has them, or later ones.
    Done,
    /// The target has earlier ones, but the group has members there.
    InUse,
    Failed(anyhow::Error),
}

/// Raises the target's offsets to these, in the partitions that have `ends`. It never lowers one,
/// since a group may have moved already.
pub fn copy<'a>(
    target: &mut Cluster,
    groups: &'a Groups,
    ends: &BTreeMap<Key, i64>,
) -> Result<Vec<(&'a str, Copied)>> {
    let here = read(target, &|id| groups.contains_key(id))
        .context("can't read the groups of the target")?;
    let each = groups.iter().map(|(id, group)| {
        let here = here.get(id);
        let later = group.commits.offsets.iter().filter_map(|(key, commit)| {
            let (offset, metadata) = (commit.offset.min(*ends.get(key)?), commit.metadata.clone());
            let old = here.and_then(|it| it.commits.offsets.get(key));
            old.is_none_or(|it| it.offset < offset).then_some((key, Commit { offset, metadata }))
        });
        let later = Vec::from_iter(later);
        let done = if later.is_empty() {
            Ok(())
        } else if here.is_some_and(|it| it.has_members) {
            return (id.as_str(), Copied::InUse);
        } else if group.kind == SHARE {
            let starts = later.into_iter().map(|(key, it)| (key.clone(), it.offset));
            alter_starts(target, id, &starts.collect())
        } else {
            commit_all(target, id, later)
        };
        let done = done.with_context(|| format!("can't copy the offsets of group {id}"));
        (id.as_str(), done.map_or_else(Copied::Failed, |()| Copied::Done))
    });
    Ok(each.collect())
}

/// Copies the settings that these groups have of their own. Returns a sentence for each that is
/// left behind.
pub fn copy_settings(pair: &mut Pair, groups: &Groups) -> Result<Vec<String>> {
    let modern = groups.iter().filter(|(_, it)| [SHARE, "consumer"].contains(&it.kind.as_str()));
    let ids = Vec::from_iter(modern.map(|(id, _)| Of::Group(id)));
    let mut notes = Vec::new();
    for some in ids.chunks(GROUPS_PER_REQUEST) {
        let mut copies = values(&mut pair.target, some, None)?;
        for (id, source) in values(&mut pair.source, some, None)? {
            let copy = copies.remove(&id).and_then(Result::ok).unwrap_or_default();
            let why = source.as_ref().err();
            notes.extend(why.map(|why| format!("the settings of group {id} are unknown: {why}")));
            for own in source.iter().flatten().filter(|it| it.config_source == SOURCE_GROUP) {
                let (name, value) = (own.name.as_str(), own.value.as_deref());
                if value_of(&copy, name) != value
                    && let Err(why) = alter(&mut pair.target, Of::Group(&id), [(name, value)])
                {
                    notes.push(format!("{name} of group {id} is left behind: {why:#}"));
                }
            }
        }
    }
    Ok(notes)
}
