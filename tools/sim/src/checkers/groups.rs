//! Checks consumer groups: partitions have one owner, and acknowledged offsets stay.
//!
//! No partition may have two owners in the same generation or epoch. If the coordinator assigns, or
//! may do so later, there must not be two owners at the same time either. Acknowledged offsets must
//! neither vanish nor go back by themselves. A partition that existed before a group began has no
//! offset until one is committed. `clients/grower` checks the partitions that are added later.
//!
//! All commits of a group to a partition have increasing numbers, whoever makes them. A new owner
//! continues after the offset that it finds, and former owners are refused. So if a number is
//! smaller than an acknowledged one, a commit was lost, or one was accepted that should have been
//! refused.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{PartitionId, name};
use crate::kafka::{BOTH, Speaker};
use hutong_core::coordinator::modern::ModernState;
use hutong_core::coordinator::{Store, StoredGroup};

/// The name of a group, and a partition.
type GroupPartition = (String, PartitionId);
/// The partitions that each member got, by generation or epoch.
type Generations = BTreeMap<i32, BTreeMap<String, BTreeSet<PartitionId>>>;

/// What members and committers were told.
#[derive(Debug, Default)]
pub struct Groups {
    /// By group.
    given: BTreeMap<String, Generations>,
    /// When each group last had no members, or was last in an earlier epoch than before. Later
    /// epochs after that time are new ones.
    anew_at: BTreeMap<String, u64>,
    /// For each group whose coordinator assigns or has assigned: the ids of its members at the
    /// last check.
    members: BTreeMap<String, Vec<String>>,
    /// The groups with members, and whether their coordinator assigns.
    is_modern: BTreeMap<String, bool>,
    /// How often that has changed while a group had members.
    pub switches: u64,
    /// For each group whose coordinator assigns or may assign later: the partitions that each
    /// member got and hasn't given up.
    held: BTreeMap<String, BTreeMap<String, BTreeSet<PartitionId>>>,
    doubts: Vec<Doubt>,
    commits: BTreeMap<GroupPartition, Commits>,
    /// The latest offset that each node has reported. It must not report an earlier one, even if it
    /// isn't the leader any more.
    told: BTreeMap<(GroupPartition, usize), i64>,
    /// The number of acknowledged assignments. `acknowledged` counts the acknowledged commits.
    pub assignments: u64,
    pub acknowledged: u64,
}

/// A partition was given to a member while another one still had it. That is right if the other one
/// was expelled without knowing it, because it will soon learn that. If both later hear that they
/// are still members, it is an error.
#[derive(Clone, Debug)]
struct Doubt {
    group: String,
    partition: PartitionId,
    /// Whether a member that leads the group gave the partition. That member may not have known
    /// what a late member owns, because a static member stays in the group. If a leader assigns
    /// again, the check starts again.
    by_leader: bool,
    since: u64,
    /// Both members, and whether each has heard in a later request that it is still a member.
    members: [(String, bool); 2],
}

/// The partitions that a member should own from now on.
#[derive(Clone, Copy, Debug)]
pub struct Given<'a> {
    pub partitions: &'a [PartitionId],
    /// Whether a member that leads the group has assigned them, as in the classic protocol.
    /// Otherwise, the coordinator has.
    pub by_leader: bool,
}

impl Doubt {
    /// Whether this answer settles the doubt. That is so if a member must give up what a leader has
    /// given to the other one. It is also so if a later leader gives it the partition again, and
    /// the other one hasn't heard of that yet.
    fn is_answered(&mut self, member: &str, told: Option<Given<'_>>, now: u64) -> bool {
        let is_one = self.members.iter().any(|(of, _)| of == member);
        let Some(told) = told.filter(|_| is_one && self.by_leader) else { return false };
        let is_given = told.partitions.contains(&self.partition);
        if is_given && told.by_leader {
            self.since = now;
            self.members.iter_mut().for_each(|(_, is_well)| *is_well = false);
        }
        !is_given || told.by_leader
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Commits {
    sent: i64,
    acknowledged: i64,
}

impl Groups {
    /// A member gets its partitions for a generation. `owner` is its name. A static member keeps
    /// that name when it comes back.
    ///
    /// # Errors
    /// If another member owns one of them in the same generation.
    pub fn synced(
        &mut self,
        group: &str,
        generation: i32,
        owner: &str,
        partitions: &[PartitionId],
    ) -> Result<(), String> {
        self.assignments += 1;
        let generations = self.given.entry(group.to_string()).or_default();
        let given = generations.entry(generation).or_default();
        if let Some((other, shared)) = shared(given, owner, partitions) {
            return Err(format!(
                "groups: in generation {generation} of {group}, {} belongs to {other} and to \
                 {owner}",
                name(shared)
            ));
        }
        let mine: BTreeSet<PartitionId> = partitions.iter().copied().collect();
        let before = given.entry(owner.to_string()).or_insert_with(|| mine.clone());
        if *before == mine {
            return Ok(());
        }
        Err(format!(
            "groups: in generation {generation} of {group}, {owner} was given {before:?}, and then \
             {mine:?}"
        ))
    }

    /// A member gets its partitions for an epoch, or for a generation of a group that may switch
    /// between the protocols. Within one epoch, it may get more of them step by step.
    ///
    /// # Errors
    /// If another member got one of them in the same epoch.
    pub fn in_epoch(
        &mut self,
        by: &Speaker,
        epoch: i32,
        partitions: &[PartitionId],
        asked_at: u64,
    ) -> Result<(), String> {
        if self.anew_at.get(&by.group).is_some_and(|at| asked_at <= *at) {
            return Ok(());
        }
        let epochs = self.given.entry(by.group.clone()).or_default();
        let given = epochs.entry(epoch).or_default();
        if let Some((other, shared)) = shared(given, &by.owner, partitions) {
            return Err(format!(
                "groups: in epoch {epoch} of {}, {} belongs to {other} and to {}",
                by.group,
                name(shared),
                by.owner
            ));
        }
        given.entry(by.owner.clone()).or_default().extend(partitions);
        Ok(())
    }

    /// A member of a group whose coordinator assigns is about to report its partitions.
    pub fn has_only(&mut self, group: &str, member: &str, owns: &[PartitionId]) {
        let held = self.held.get_mut(group).and_then(|members| members.get_mut(member));
        if let Some(held) = held {
            held.retain(|partition| owns.contains(partition));
        }
        self.resolve_doubts();
    }

    fn resolve_doubts(&mut self) {
        let held = &self.held;
        self.doubts.retain(|doubt| {
            let members = &held[&doubt.group];
            let has = |member: &String| members[member].contains(&doubt.partition);
            doubt.members.iter().all(|(member, _)| has(member))
        });
    }

    /// A member of a group whose coordinator assigns hears that it is still a member, and perhaps
    /// which partitions it should own. `leads` means that the answering node has been the leader
    /// since the request.
    ///
    /// # Errors
    /// If a partition has two owners.
    pub fn beaten(
        &mut self,
        group: &str,
        member: &str,
        owns: Option<Given<'_>>,
        asked_at: u64,
        now: u64,
        leads: bool,
    ) -> Result<(), String> {
        self.given.entry(group.to_string()).or_default();
        let later = self
            .doubts
            .iter_mut()
            .filter(|doubt| leads && doubt.group == group && asked_at > doubt.since);
        for doubt in later {
            if doubt.is_answered(member, owns, now) {
                continue;
            }
            for (of, is_well) in &mut doubt.members {
                *is_well |= of == member;
            }
            if doubt.members.iter().all(|(_, is_well)| *is_well) {
                let [(one, _), (other, _)] = &doubt.members;
                return Err(format!(
                    "groups: {} of {group} belongs to {one} and to {other}",
                    name(&doubt.partition)
                ));
            }
        }
        let Some(owns) = owns else { return Ok(()) };
        self.assignments += 1;
        let members = self.held.entry(group.to_string()).or_default();
        let mut held = members.remove(member).unwrap_or_default();
        let new = owns.partitions.iter().filter(|partition| !held.contains(*partition));
        for partition in new {
            let others = members.iter().filter(|(_, theirs)| theirs.contains(partition));
            self.doubts.extend(others.map(|(other, _)| Doubt {
                group: group.to_string(),
                partition: *partition,
                by_leader: owns.by_leader,
                since: now,
                members: [(other.clone(), false), (member.to_string(), false)],
            }));
        }
        held.extend(owns.partitions);
        members.insert(member.to_string(), held);
        Ok(())
    }

    /// Checks the groups of a leader that serves clients. `is_kept` selects those that it is
    /// responsible for. A group without members and offsets is forgotten, and starts again with its
    /// first generation.
    ///
    /// # Errors
    /// If a group with offsets is missing.
    pub fn kept(
        &mut self,
        store: &Store,
        is_kept: impl Fn(&str) -> bool,
        now: u64,
    ) -> Result<(), String> {
        for (group, given) in self.given.iter_mut().filter(|(group, _)| is_kept(group)) {
            let stored = store.group(group).filter(|stored| stored.member_count() > 0);
            let epoch = stored.map_or(-1, epoch);
            // A group that becomes a classic one gets the highest generation that any of its
            // members knows. Later epochs only belonged to members that have left.
            if given.last_key_value().is_some_and(|(last, _)| *last > epoch) {
                given.retain(|given, _| *given <= epoch);
                self.anew_at.insert(group.clone(), now);
            }
            let Some(stored) = stored else {
                self.is_modern.remove(group);
                continue;
            };
            let is_modern = stored.modern().is_some();
            if is_modern || self.members.contains_key(group) {
                let known = self.members.entry(group.clone()).or_default();
                forget_the_gone(given, stored, known, group.starts_with(BOTH));
            }
            let before = self.is_modern.insert(group.clone(), is_modern);
            self.switches += u64::from(before.is_some_and(|before| before != is_modern));
        }
        let is_gone = |group: &String| store.group(group).is_none() && is_kept(group);
        let Some(gone) = self.given.keys().find(|group| is_gone(group)).cloned() else {
            return Ok(());
        };
        self.given.remove(&gone);
        let offsets = self
            .commits
            .iter()
            .find(|((group, _), commits)| *group == gone && commits.acknowledged > 0);
        match offsets {
            None => Ok(()),
            Some(((group, partition), commits)) => Err(format!(
                "groups: {group} is gone, and {} was acknowledged in {}",
                commits.acknowledged,
                name(partition)
            )),
        }
    }

    /// The number for a group's next commit to a partition.
    pub fn next(&mut self, group: &str, partition: PartitionId) -> i64 {
        let commits = self.commits.entry((group.to_string(), partition)).or_default();
        commits.sent += 1;
        commits.sent
    }

    /// The lowest offset that a group's next OffsetFetch may find.
    pub fn acknowledged(&self, group: &str, partition: &PartitionId) -> i64 {
        let place = (group.to_string(), *partition);
        self.commits.get(&place).map_or(0, |commits| commits.acknowledged)
    }

    /// A commit was acknowledged.
    pub fn committed(&mut self, node: usize, group: &str, partition: PartitionId, offset: i64) {
        self.acknowledged += 1;
        let place = (group.to_string(), partition);
        let commits = self.commits.entry(place.clone()).or_default();
        commits.acknowledged = offset.max(commits.acknowledged);
        let told = self.told.entry((place, node)).or_default();
        *told = offset.max(*told);
    }

    /// A node reports a committed offset, or -1 if there is none. `at_least` was acknowledged
    /// before the request. `leads` means that no other node has led the group since then.
    ///
    /// # Errors
    /// If the offset is too old, or was never committed.
    pub fn fetched(
        &mut self,
        node: usize,
        group: &str,
        partition: PartitionId,
        at_least: i64,
        offset: i64,
        leads: bool,
    ) -> Result<(), String> {
        let place = (group.to_string(), partition);
        let found = offset.max(0);
        let commits = self.commits.get(&place).copied().unwrap_or_default();
        let told = self.told.entry((place, node)).or_default();
        let bound = if leads { at_least.max(*told) } else { *told };
        if found < bound {
            return Err(format!(
                "groups: node {node} says that {group} has read {} up to {offset}, and {bound} was \
                 acknowledged",
                name(&partition)
            ));
        }
        // Commits begin with 1, so nobody has committed 0.
        if found > commits.sent || offset == 0 {
            return Err(format!(
                "groups: node {node} says that {group} has read {} up to {offset}, and nobody \
                 committed more than {}",
                name(&partition),
                commits.sent
            ));
        }
        *told = found;
        Ok(())
    }

    /// All partitions with commits, by group.
    pub fn places(&self) -> BTreeMap<String, Vec<PartitionId>> {
        let mut places = BTreeMap::<String, Vec<PartitionId>>::new();
        for (group, partition) in self.commits.keys() {
            places.entry(group.clone()).or_default().push(*partition);
        }
        places
    }

    /// A topic is deleted, so its offsets may vanish.
    pub fn forget(&mut self, topic: &[u8; 16]) {
        self.commits.retain(|(_, partition), _| partition.0 != *topic);
        self.told.retain(|((_, partition), _), _| partition.0 != *topic);
    }

    /// A node's process has ended. After the restart, its answers may come from other nodes'
    /// journals.
    pub fn restarted(&mut self, node: usize) {
        self.told.retain(|(_, of), _| *of != node);
    }
}

/// Members that have left own nothing. If only classic members are left, epochs that only the
/// others knew can be used again. That may last only until the next member joins, so it can't be
/// seen from outside. Nor can it be seen whether a static member with a new id had left before.
/// Static members only matter here in a group that `switches` its protocol, since no other group
/// uses an epoch twice.
fn forget_the_gone(
    given: &mut Generations,
    stored: &StoredGroup,
    known: &mut Vec<String>,
    switches: bool,
) {
    let ids = || members(stored).map(|(id, _)| id);
    if known.iter().eq(ids()) {
        return;
    }
    let stayed =
        |id: &str| !switches || known.is_empty() || known.iter().any(|known_id| known_id == id);
    let owners: BTreeSet<&str> =
        members(stored).filter_map(|(id, owner)| stayed(id).then_some(owner)).collect();
    *known = ids().map(str::to_owned).collect();
    given.values_mut().for_each(|given| given.retain(|owner, _| owners.contains(&owner[..])));
}

/// The id of each member of a group, and the name by which it owns partitions.
pub fn members(stored: &StoredGroup) -> impl Iterator<Item = (&str, &str)> {
    let classic = stored.classic().into_iter().flat_map(|classic| &classic.members);
    let classic = classic.map(|member| (&*member.id, member.instance_id.as_deref()));
    let modern = stored.modern().into_iter().flat_map(ModernState::members);
    let modern = modern.map(|(id, member)| (&**id, member.profile.instance_id.as_deref()));
    classic.chain(modern).map(|(id, instance)| (id, instance.unwrap_or(id)))
}

/// Finds another member that also got one of these partitions.
fn shared<'a>(
    given: &'a BTreeMap<String, BTreeSet<PartitionId>>,
    owner: &str,
    partitions: &'a [PartitionId],
) -> Option<(&'a str, &'a PartitionId)> {
    let mut others = given.iter().filter(|(other, _)| *other != owner);
    others.find_map(|(other, theirs)| {
        let shared = partitions.iter().find(|partition| theirs.contains(*partition))?;
        Some((other.as_str(), shared))
    })
}

fn epoch(stored: &StoredGroup) -> i32 {
    let classic = stored.classic().map(|classic| classic.generation);
    classic.or(stored.modern().map(|modern| modern.epoch())).unwrap_or(-1)
}

/// What a member that is at rest knows.
#[derive(Clone, Debug)]
pub struct View<'a> {
    pub group: &'a str,
    #[expect(dead_code, reason = "failures print it")]
    pub owner: &'a str,
    /// `None` if it isn't a member.
    pub generation: Option<i32>,
    pub owns: &'a [PartitionId],
}

/// Faults stopped long ago. Checks that every partition has exactly one owner in each group.
///
/// # Errors
/// What isn't right yet.
pub fn stable(views: &[View<'_>], partitions: &BTreeSet<PartitionId>) -> Result<(), String> {
    let mut groups = BTreeMap::<&str, Vec<&View<'_>>>::new();
    for view in views {
        groups.entry(view.group).or_default().push(view);
    }
    for (group, views) in groups {
        let first = views[0].generation;
        if first.is_none() || views.iter().any(|view| view.generation != first) {
            return Err(format!("groups: {group} is not stable: {views:?}"));
        }
        let mut owned = BTreeSet::new();
        for partition in views.iter().flat_map(|view| view.owns) {
            if !owned.insert(*partition) {
                return Err(format!("groups: {} of {group} has two owners", name(partition)));
            }
        }
        if owned != *partitions {
            return Err(format!(
                "groups: {group} is stable and owns {owned:?} of {partitions:?}: {views:?}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: PartitionId = ([1; 16], 0);
    const ALL: &[PartitionId] = &[HERE];

    /// A member has the partition, and then another one gets it from a leader or from the
    /// coordinator.
    fn given_twice(by_leader: bool) -> Groups {
        let mut groups = Groups::default();
        let given = Given { partitions: ALL, by_leader };
        groups.beaten("g", "one", Some(given), 1, 2, true).expect("nobody has it");
        groups.beaten("g", "other", Some(given), 3, 4, true).expect("the one may be expelled");
        groups
    }

    #[test]
    fn both_have_it_if_both_hear_that_all_is_well() {
        for by_leader in [false, true] {
            let mut groups = given_twice(by_leader);
            groups.beaten("g", "other", None, 5, 6, true).expect("the one may be expelled");
            let found = groups.beaten("g", "one", None, 7, 8, true);
            assert!(found.expect_err("both have it").contains("belongs to"));
        }
    }

    #[test]
    fn what_a_later_leader_gives_is_a_new_beginning() {
        let mut groups = given_twice(true);
        let given = |partitions| Given { partitions, by_leader: true };
        groups.beaten("g", "other", None, 5, 6, true).expect("the one may be late");
        groups.beaten("g", "one", Some(given(&[])), 7, 8, true).expect("it shall give it up");
        groups.beaten("g", "one", Some(given(ALL)), 9, 10, true).expect("the other may be late");
        groups.beaten("g", "one", None, 11, 12, true).expect("the other may be late");
        let found = groups.beaten("g", "other", None, 13, 14, true);
        assert!(found.expect_err("both have it").contains("belongs to"));
    }

    #[test]
    fn the_coordinator_gives_nothing_before_it_is_given_up() {
        let mut groups = given_twice(false);
        groups.beaten("g", "other", None, 5, 6, true).expect("the one may be expelled");
        let nothing = Given { partitions: &[], by_leader: false };
        let found = groups.beaten("g", "one", Some(nothing), 7, 8, true);
        assert!(found.expect_err("it was too early").contains("belongs to"));
    }
}
