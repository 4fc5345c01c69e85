//! Copies the positions and the settings of groups. A group's position in a partition, which
//! messages call its *place*, is a committed offset, or the state of a share group's queue.
//!
//! A mirror first reads the groups' offsets, and then the end offsets of the source's partitions.
//! It commits the groups' offsets at the target once the records up to those ends are copied. So no
//! offset lies past its partition's end, and no program's input is marked as done while its output
//! is still missing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;

use super::queues;
use super::relation::{Relation, judge};
use super::survey::{Pair, by_leader};
use crate::cluster::{Cluster, Key};
use crate::connection::{code_of, is_denial};
use crate::group::coordinator::{Commit, Commits, commits_of};
use crate::group::list::{Filter, groups_of_all};
use crate::group::reset::commit_all;
use crate::group::standing::{GROUPS_PER_REQUEST, has_members};
use crate::queue::describe::SHARE;
use crate::settings::{Of, SOURCE_GROUP, alter, value_of, values};
use hutong_protocol::kafka::mirror_fields::StateSnapshot;

/// A consumer group or a share group.
#[derive(Debug, Default)]
pub struct Group {
    /// The group's type as ListGroups names it, in lower case: classic, consumer, share or streams.
    pub kind: String,
    pub has_members: bool,
    /// Whether the group is a consumer group that has ever had members.
    had_members: bool,
    /// Whether the mirror's user lacks the right to see the group's offsets.
    pub is_hidden: bool,
    /// The topics that the group reads.
    pub topics: BTreeSet<TopicName>,
    pub positions: BTreeMap<Key, StateSnapshot>,
    /// The partitions in which the group's position isn't known, because a transaction is open or
    /// the leader doesn't answer.
    pub unsettled: BTreeSet<Key>,
    metadata: BTreeMap<Key, StrBytes>,
    /// The added partitions among `positions` in which nothing is committed yet.
    new: Vec<Key>,
    /// A share group's known lag in each partition, if the cluster only reports the start offsets
    /// of its queues, as Kafka does. `None` if the whole state is known.
    pub lags: Option<BTreeMap<Key, i64>>,
}

/// Groups by their ids.
pub type Groups = BTreeMap<String, Group>;

/// The partitions in which groups are compared or copied, each with its range of offsets.
pub type Bounds = BTreeMap<Key, Range<i64>>;

/// The position that a group should get in one partition of the target.
struct PositionToCopy {
    position: StateSnapshot,
    /// How many records that a share group has finished at the source cluster may be delivered
    /// again at the target.
    repeats: i64,
}

impl Group {
    fn take(&mut self, commits: Commits) {
        for (key, Commit { offset, metadata, copied }) in commits.offsets {
            let position = StateSnapshot {
                copied: copied.map(|copied| copied as u64),
                has_run: copied.map_or(self.had_members, |copied| offset > copied),
                is_reset: copied.is_some_and(|copied| offset < copied),
                ..StateSnapshot::at(offset)
            };
            self.positions.insert(key.clone(), position);
            self.metadata.insert(key, metadata);
        }
        self.unsettled.extend(commits.unstable);
        self.new = commits.new;
        self.topics
            .extend(self.positions.keys().chain(&self.unsettled).map(|(topic, _)| topic.clone()));
    }

    /// Whether a group of the target is in use there: it has members, has committed, or was reset.
    fn has_moved(&self) -> bool {
        self.has_members
            || self.positions.values().any(|position| position.has_run || position.is_reset)
    }

    /// Whether the group reads the topic of one of the partitions in `bounds`.
    pub fn reads(&self, bounds: &Bounds) -> bool {
        self.topics.iter().any(|topic| bounds.range(of_topic(topic)).next().is_some())
    }

    /// Returns the committed offset or the queue that the target should get for this group of the
    /// source in a partition.
    fn to_copy(&self, key: &Key, offsets: &Range<i64>) -> Option<PositionToCopy> {
        let Some(position) = self.positions.get(key) else {
            // A share group reads a partition that was added to its topic from the start.
            let (topic, _) = key;
            let reads_topic = self.positions.range(of_topic(topic)).next().is_some();
            if self.lags.is_none() || !reads_topic {
                return None;
            }
            let position = StateSnapshot { print: 0, ..StateSnapshot::at(offsets.start) };
            return Some(PositionToCopy { position, repeats: 0 });
        };
        if !position.levels.is_empty() && position.seen <= offsets.end {
            return Some(PositionToCopy { position: position.clone(), repeats: 0 });
        }
        let start = position.start.min(offsets.end);
        let repeats = self.lags.as_ref().map_or(position.finished, |lags| {
            (offsets.end - start - lags.get(key).unwrap_or(&0)).max(0)
        });
        Some(PositionToCopy { position: StateSnapshot::at(start), repeats })
    }
}

fn of_topic(name: &TopicName) -> Range<Key> {
    (name.clone(), 0)..(name.clone(), i32::MAX)
}

/// Reads the groups of a cluster for which `is_wanted` is true, with the offsets that no open
/// transaction can change.
pub fn read(cluster: &mut Cluster, is_wanted: &dyn Fn(&str) -> bool) -> Result<Groups> {
    let note = |id: &str, group: &mut Group, read: Result<()>| {
        group.is_hidden = read.as_ref().is_err_and(|why| code_of(why).is_some_and(is_denial));
        if group.is_hidden { Ok(()) } else { read.with_context(|| format!("consumer group {id}")) }
    };
    let mut all = Groups::new();
    let mut consumers = Vec::new();
    let listed = groups_of_all(cluster, Filter::default())?;
    for (broker, listed) in listed.into_iter().filter(|(_, listed)| is_wanted(&listed.group_id)) {
        let id = listed.group_id.to_string();
        let kind = listed.group_type.to_lowercase();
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
                let read = commits.map(|commits| group.take(commits));
                note(&id, group, read)?;
            }
        }
    }
    Ok(all)
}

/// Like [`read`], for the target. A group's start in an added partition is left out. The target has
/// chosen it by itself, so it doesn't show that the group has run or was reset there.
fn read_target(target: &mut Cluster, is_wanted: &dyn Fn(&str) -> bool) -> Result<Groups> {
    let mut all = read(target, is_wanted)?;
    for Group { positions, new, .. } in all.values_mut() {
        new.iter().for_each(|key| _ = positions.remove(key));
    }
    Ok(all)
}

/// Returns a message for each group whose offsets the mirror's user may not see at the source.
pub fn hidden(groups: &Groups) -> Vec<String> {
    let ids = groups.iter().filter(|(_, group)| group.is_hidden).map(|(id, _)| id);
    ids.map(|id| format!("consumer group {id} is left behind: the source's user lacks DESCRIBE"))
        .collect()
}

/// The groups of both clusters.
#[derive(Debug, Default)]
pub struct Sides {
    pub source: Groups,
    /// The target's groups. They are read before the source's, so no other mirror can have copied a
    /// position that is newer than those in `source`.
    pub target: Groups,
}

/// The comparison of a group's positions at the source and at the target, in one partition.
#[derive(Debug)]
pub struct Compared {
    pub key: Key,
    pub relation: Relation,
    /// The group's position at the source, in the form in which the target can take it.
    pub source: Option<StateSnapshot>,
    /// The offset at which the group would start to read the partition at the target cluster.
    pub target: Option<i64>,
    /// How many records that a share group has finished may be delivered again, if its queue is
    /// copied from the source cluster to the target.
    pub repeats: i64,
}

impl Compared {
    /// The topic of the compared partition.
    pub fn topic(&self) -> &TopicName {
        let (topic, _) = &self.key;
        topic
    }
}

impl Sides {
    /// Reads the groups of both clusters for which `is_wanted` is true.
    pub fn read(pair: &mut Pair, is_wanted: &dyn Fn(&str) -> bool) -> Result<Sides> {
        let failed = |side| format!("can't read the consumer groups of the {side}");
        let target = read_target(&mut pair.target, is_wanted).with_context(|| failed("target"))?;
        let source = read(&mut pair.source, is_wanted).with_context(|| failed("source"))?;
        Ok(Sides { source, target })
    }

    /// Compares a group's positions at the source and at the target, in each partition of `bounds`
    /// where both are known.
    pub fn compare(&self, id: &str, bounds: &Bounds) -> Vec<Compared> {
        self.compare_with(id, self.target.get(id).unwrap_or(&Group::default()), bounds)
    }

    fn compare_with(&self, id: &str, here: &Group, bounds: &Bounds) -> Vec<Compared> {
        let none = Group::default();
        let there = self.source.get(id).unwrap_or(&none);
        let is_used = here.had_members || here.has_moved();
        let is_other_kind = !here.kind.is_empty() && (here.kind == SHARE) != (there.kind == SHARE);
        let all = there.topics.union(&here.topics).flat_map(|topic| bounds.range(of_topic(topic)));
        let is_known = |key| {
            !there.is_hidden && !there.unsettled.contains(key) && !here.unsettled.contains(key)
        };
        let each = all.filter(|(key, _)| is_known(*key)).filter_map(|(key, offsets)| {
            let to_copy = there.to_copy(key, offsets);
            let repeats = to_copy.as_ref().map_or(0, |to_copy| to_copy.repeats);
            let source = to_copy.map(|to_copy| to_copy.position);
            let target = here.positions.get(key);
            let relation = match source.as_ref().map(|source| judge(source, target, offsets.start))
            {
                None if target?.copied.is_some() && !is_used => Relation::Dropped,
                None => Relation::Moved,
                Some(_) if is_other_kind => Relation::Disputed,
                Some(Relation::Outdated) if here.has_members => Relation::InUse,
                Some(relation) => relation,
            };
            let target = target.map(|position| position.start);
            Some(Compared { key: key.clone(), relation, source, target, repeats })
        });
        each.collect()
    }

    /// Copies the group positions that are outdated at the target. With `renews`, equal offsets are
    /// committed again, so that they don't expire. Returns each group's id, and whether all its
    /// positions are now up to date.
    pub fn copy(
        &self,
        target: &mut Cluster,
        bounds: &Bounds,
        renews: bool,
    ) -> Result<Vec<(&str, Result<bool>)>> {
        let is_wanted = |id: &str| self.source.get(id).is_some_and(|group| group.reads(bounds));
        let now = read_target(target, &is_wanted)
            .context("can't read the consumer groups of the target")?;
        let none = Group::default();
        let each = self.source.keys().filter(|id| is_wanted(id)).map(|id| {
            let done = self.copy_one(target, id, now.get(id).unwrap_or(&none), bounds, renews);
            (
                id.as_str(),
                done.with_context(|| format!("can't copy the offsets of consumer group {id}")),
            )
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
        ensure!(!here.is_hidden, "the target's user lacks READ on the consumer group");
        let there = &self.source[id];
        let mut new = Vec::new();
        let mut is_whole = !here.unsettled.iter().any(|key| bounds.contains_key(key));
        for Compared { key, relation, source, .. } in self.compare_with(id, here, bounds) {
            let (Some(source), old) = (source, here.positions.get(&key)) else { continue };
            // Another mirror may have copied a newer position since the groups were read.
            let is_still = old == self.target.get(id).and_then(|group| group.positions.get(&key));
            let is_exact =
                old.is_some_and(|old| old.print == source.print && old.copied == Some(old.print));
            let is_renewed = there.kind != SHARE || !is_exact;
            match relation {
                Relation::Outdated if is_still => new.push((key, source)),
                Relation::Same if renews && is_renewed && !here.has_members => {
                    new.push((key, source))
                }
                _ => is_whole &= relation < Relation::Outdated,
            }
        }
        if new.is_empty() {
            return Ok(is_whole);
        } else if there.kind != SHARE {
            let commits = new.iter().map(|(key, position)| {
                let metadata = there.metadata[key].clone();
                (key, Commit { offset: position.start, metadata, copied: Some(position.start) })
            });
            commit_all(target, id, commits.collect())?;
        } else {
            queues::write(target, id, here, new)?;
        }
        Ok(is_whole)
    }
}

/// Which cluster has the newer settings of groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wins {
    Source,
    /// The source is a backup. It changes no value, and no group that the target has.
    Target,
}

/// Copies the group-level settings of the groups that read these partitions, except for groups that
/// are already in use at the target. Returns a message for each setting that can't be copied.
pub fn copy_settings(
    pair: &mut Pair,
    sides: &Sides,
    bounds: &Bounds,
    wins: Wins,
) -> Result<Vec<String>> {
    let wanted = sides.source.iter().filter(|(id, group)| {
        let here = sides.target.get(*id);
        let is_used = here.is_some_and(|here| wins == Wins::Target || here.has_moved());
        [SHARE, "consumer"].contains(&group.kind.as_str()) && group.reads(bounds) && !is_used
    });
    let ids = Vec::from_iter(wanted.map(|(id, _)| Of::Group(id)));
    let mut notes = Vec::new();
    for some in ids.chunks(GROUPS_PER_REQUEST) {
        let mut copies = values(&mut pair.target, some, None)?;
        for (id, source) in values(&mut pair.source, some, None)? {
            let mut copy = copies.remove(&id).and_then(Result::ok).unwrap_or_default();
            // A value that a user has set may mean more than an equal default, so it is set too.
            copy.retain(|setting| setting.config_source == SOURCE_GROUP);
            if let Err(why) = &source {
                notes.push(format!("the settings of consumer group {id} are unknown: {why}"));
            }
            for own in
                source.iter().flatten().filter(|setting| setting.config_source == SOURCE_GROUP)
            {
                let name = own.name.as_str();
                let value = own.value.as_deref();
                let here = value_of(&copy, name);
                if here != value
                    && (wins == Wins::Source || here.is_none())
                    && let Err(why) = alter(&mut pair.target, Of::Group(&id), [(name, value)])
                {
                    notes.push(format!("{name} of consumer group {id} is left behind: {why:#}"));
                }
            }
        }
    }
    Ok(notes)
}
