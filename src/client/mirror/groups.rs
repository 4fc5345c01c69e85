//! Copies the places and the settings of groups. A *place* is a committed offset, or a queue.
//!
//! The offsets are read first, then the source's ends. They are committed once the copies have
//! reached those. So no offset lies past its partition's end, and no program's input is marked as
//! done while its output is still missing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;

use super::queues;
use super::survey::{Pair, by_leader, remembers};
use super::verdict::{Verdict, judge};
use crate::cluster::{Cluster, Key};
use crate::connection::{code_of, is_denial};
use crate::group::coordinator::{Commit, Commits, commits_of};
use crate::group::list::{Filter, groups_of_all};
use crate::group::reset::commit_all;
use crate::group::standing::{GROUPS_PER_REQUEST, has_members};
use crate::queue::describe::{SHARE, alter_starts};
use crate::settings::{Of, SOURCE_GROUP, alter, value_of, values};
use hutong_protocol::kafka::mirror_fields::Image;

/// A consumer group or a share group.
#[derive(Debug, Default)]
pub struct Group {
    /// The protocol that it uses.
    pub kind: String,
    pub has_members: bool,
    /// Whether it is a consumer group that has ever had some.
    had_members: bool,
    /// Whether the user lacks the right to see its offsets.
    pub is_hidden: bool,
    /// The topics that it reads.
    pub topics: BTreeSet<TopicName>,
    pub places: BTreeMap<Key, Image>,
    /// The partitions whose places wait for a transaction or for a leader.
    pub unsettled: BTreeSet<Key>,
    metadata: BTreeMap<Key, StrBytes>,
    /// If the cluster only tells where its queues start, the lags that are known.
    pub lags: Option<BTreeMap<Key, i64>>,
}

/// Groups by their ids.
pub type Groups = BTreeMap<String, Group>;

/// The partitions that count, each with its offsets at the source.
pub type Bounds = BTreeMap<Key, Range<i64>>;

impl Group {
    fn take(&mut self, commits: Commits) {
        for (key, Commit { offset, metadata, copied }) in commits.offsets {
            let place = Image {
                copied: copied.map(|it| it as u64),
                has_run: copied.map_or(self.had_members, |it| offset > it),
                is_reset: copied.is_some_and(|it| offset < it),
                ..Image::at(offset)
            };
            self.places.insert(key.clone(), place);
            self.metadata.insert(key, metadata);
        }
        self.unsettled.extend(commits.unstable);
        self.topics.extend(self.places.keys().chain(&self.unsettled).map(|key| key.0.clone()));
    }

    /// Whether a group of the target is at work there.
    fn has_moved(&self) -> bool {
        self.has_members || self.places.values().any(|it| it.has_run || it.is_reset)
    }

    /// Whether it reads the topic of one of these partitions.
    pub fn reads(&self, bounds: &Bounds) -> bool {
        self.topics.iter().any(|it| bounds.range(of_topic(it)).next().is_some())
    }

    /// The place that the target should get in a partition, and how many finished records that may
    /// forget. A target that `remembers` takes whole queues.
    fn to_copy(&self, key: &Key, offsets: &Range<i64>, remembers: bool) -> Option<(Image, i64)> {
        let Some(place) = self.places.get(key) else {
            // A queue reads a partition that was added to its topic from the start.
            self.lags.as_ref().and(self.places.range(of_topic(&key.0)).next())?;
            return Some((Image { print: 0, ..Image::at(offsets.start) }, 0));
        };
        if remembers && !place.lanes.is_empty() && place.seen <= offsets.end {
            return Some((place.clone(), 0));
        }
        let start = place.start.min(offsets.end);
        let finished = self.lags.as_ref().map_or(place.finished, |lags| {
            (offsets.end - start - lags.get(key).unwrap_or(&0)).max(0)
        });
        Some((Image::at(start), finished))
    }
}

fn of_topic(name: &TopicName) -> Range<Key> {
    (name.clone(), 0)..(name.clone(), i32::MAX)
}

/// The wanted groups of a cluster, with their stable offsets.
pub fn read(cluster: &mut Cluster, is_wanted: &dyn Fn(&str) -> bool) -> Result<Groups> {
    let note = |id: &str, group: &mut Group, read: Result<()>| {
        group.is_hidden = read.as_ref().is_err_and(|why| code_of(why).is_some_and(is_denial));
        if group.is_hidden { Ok(()) } else { read.with_context(|| format!("group {id}")) }
    };
    let (mut all, mut consumers) = (Groups::new(), Vec::new());
    let listed = groups_of_all(cluster, Filter::default())?;
    for (broker, listed) in listed.into_iter().filter(|(_, it)| is_wanted(&it.group_id)) {
        let (id, kind) = (listed.group_id.to_string(), listed.group_type.to_lowercase());
        let mut group =
            Group { kind, has_members: has_members(&listed.group_state), ..Group::default() };
        if group.kind == SHARE {
            let read = queues::read(cluster, &id, &mut group);
            note(&id, &mut group, read)?;
        } else {
            group.had_members = !listed.protocol_type.is_empty();
            consumers.push((broker, id.clone()));
        }
        all.insert(id, group);
    }
    for (broker, ids) in by_leader(consumers.into_iter()) {
        for some in ids.chunks(GROUPS_PER_REQUEST) {
            for (id, commits) in commits_of(cluster, broker, some, true)? {
                let Some(group) = all.get_mut(&id) else { continue };
                let read = commits.map(|it| group.take(it));
                note(&id, group, read)?;
            }
        }
    }
    Ok(all)
}

/// A sentence for each group whose offsets the source hides.
pub fn hidden(groups: &Groups) -> Vec<String> {
    let ids = groups.iter().filter(|(_, it)| it.is_hidden).map(|(id, _)| id);
    ids.map(|id| format!("group {id} is left behind: the source's user lacks DESCRIBE")).collect()
}

/// The groups of both clusters.
#[derive(Debug, Default)]
pub struct Sides {
    pub source: Groups,
    /// These were read first. So no mirror has brought a place here that is newer than `source`'s.
    pub target: Groups,
    /// Whether the target remembers what was copied.
    pub remembers: bool,
}

/// A group's two places in a partition.
#[derive(Debug)]
pub struct Compared {
    pub key: Key,
    pub verdict: Verdict,
    /// The source's place, as it can be copied.
    pub source: Option<Image>,
    /// Where the group starts at the target.
    pub target: Option<i64>,
    /// How many finished records that copy may forget.
    pub repeats: i64,
}

impl Sides {
    /// Reads the wanted groups.
    pub fn read(pair: &mut Pair, is_wanted: &dyn Fn(&str) -> bool) -> Result<Sides> {
        let failed = |side| format!("can't read the groups of the {side}");
        let target = read(&mut pair.target, is_wanted).with_context(|| failed("target"))?;
        let source = read(&mut pair.source, is_wanted).with_context(|| failed("source"))?;
        Ok(Sides { source, target, remembers: remembers(&mut pair.target)? })
    }

    /// Compares the places of a group that both sides tell.
    pub fn compare(&self, id: &str, bounds: &Bounds) -> Vec<Compared> {
        self.compare_with(id, self.target.get(id).unwrap_or(&Group::default()), bounds)
    }

    fn compare_with(&self, id: &str, here: &Group, bounds: &Bounds) -> Vec<Compared> {
        let (none, is_used) = (Group::default(), here.had_members || here.has_moved());
        let there = self.source.get(id).unwrap_or(&none);
        let is_other = !here.kind.is_empty() && (here.kind == SHARE) != (there.kind == SHARE);
        let all = there.topics.union(&here.topics).flat_map(|it| bounds.range(of_topic(it)));
        let is_known =
            |key| !there.is_hidden && [there, here].iter().all(|it| !it.unsettled.contains(key));
        let each = all.filter(|(key, _)| is_known(*key)).filter_map(|(key, offsets)| {
            let (source, repeats) = there.to_copy(key, offsets, self.remembers).unzip();
            let target = here.places.get(key);
            let verdict = match source.as_ref().map(|it| judge(it, target, offsets.start)) {
                None if target?.copied.is_some() && !is_used => Verdict::Dropped,
                None => Verdict::Moved,
                Some(_) if is_other => Verdict::Disputed,
                Some(Verdict::Outdated) if here.has_members => Verdict::InUse,
                Some(verdict) => verdict,
            };
            let (target, repeats) = (target.map(|it| it.start), repeats.unwrap_or(0));
            Some(Compared { key: key.clone(), verdict, source, target, repeats })
        });
        each.collect()
    }

    /// Copies the places that are outdated. If it `renews`, it also commits equal offsets again, so
    /// that they don't expire. Returns the result for each group: whether nothing is left over.
    pub fn copy(
        &self,
        target: &mut Cluster,
        bounds: &Bounds,
        renews: bool,
    ) -> Result<Vec<(&str, Result<bool>)>> {
        let is_wanted = |id: &str| self.source.get(id).is_some_and(|it| it.reads(bounds));
        let now = read(target, &is_wanted).context("can't read the groups of the target")?;
        let none = Group::default();
        let each = self.source.keys().filter(|id| is_wanted(id)).map(|id| {
            let done = self.copy_one(target, id, now.get(id).unwrap_or(&none), bounds, renews);
            (id.as_str(), done.with_context(|| format!("can't copy the offsets of group {id}")))
        });
        Ok(each.collect())
    }

    fn copy_one(
        &self,
        target: &mut Cluster,
        id: &str,
        here: &Group,
        bounds: &Bounds,
        renews: bool,
    ) -> Result<bool> {
        ensure!(!here.is_hidden, "the target's user lacks READ on the group");
        let (there, mut new) = (&self.source[id], Vec::new());
        let mut is_whole = !here.unsettled.iter().any(|key| bounds.contains_key(key));
        for Compared { key, verdict, source, .. } in self.compare_with(id, here, bounds) {
            let (Some(source), old) = (source, here.places.get(&key)) else { continue };
            // Another mirror may have brought a newer place meanwhile.
            let is_still = old == self.target.get(id).and_then(|it| it.places.get(&key));
            let is_exact =
                old.is_some_and(|it| it.print == source.print && it.copied == Some(it.print));
            let is_renewed = there.kind != SHARE || self.remembers && !is_exact;
            match verdict {
                Verdict::Outdated if is_still => new.push((key, source)),
                Verdict::Same if renews && is_renewed && !here.has_members => {
                    new.push((key, source))
                }
                _ => is_whole &= verdict < Verdict::Outdated,
            }
        }
        if new.is_empty() {
            return Ok(is_whole);
        } else if there.kind != SHARE {
            let commits = new.iter().map(|(key, it)| {
                let metadata = there.metadata[key].clone();
                (key, Commit { offset: it.start, metadata, copied: Some(it.start) })
            });
            commit_all(target, id, commits.collect())?;
        } else if self.remembers {
            queues::write(target, id, here, new)?;
        } else {
            alter_starts(target, id, &new.into_iter().map(|(key, it)| (key, it.start)).collect())?;
        }
        Ok(is_whole)
    }
}

/// Copies the settings that the groups of these partitions have of their own, unless they have
/// moved. Returns a sentence for each that is left behind.
pub fn copy_settings(pair: &mut Pair, sides: &Sides, bounds: &Bounds) -> Result<Vec<String>> {
    let wanted = sides.source.iter().filter(|(id, it)| {
        let has_moved = sides.target.get(*id).is_some_and(Group::has_moved);
        [SHARE, "consumer"].contains(&it.kind.as_str()) && it.reads(bounds) && !has_moved
    });
    let ids = Vec::from_iter(wanted.map(|(id, _)| Of::Group(id)));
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
