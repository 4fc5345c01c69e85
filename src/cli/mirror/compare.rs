//! Compares the source and the target cluster: the topics that should be copied, the positions of
//! their groups, and the ACLs. `hutong mirror status` prints the result, and `hutong mirror
//! promote` acts on it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::choice::MirrorScope;
use super::differences::Differences;
use super::differences::Effect::{Blocks, Note, Pending, Waits};
use super::positions::{self, AllEnds};
use super::retention;
use super::wait::{Hopeless, behind, check_topic};
use crate::output::plural;
use hutong_client::access::AclsOff;
use hutong_client::cluster::Cluster;
use hutong_client::connection::{code_of, is_denial};
use hutong_client::group::reset::topic_names;
use hutong_client::mirror::access::Acls;
use hutong_client::mirror::grants::{Reach, topics_of};
use hutong_client::mirror::groups::{Group, Sides};
use hutong_client::mirror::guard::{self, WouldOpen};
use hutong_client::mirror::prefix_check::{
    Finding, Obstacle, SampledRecord, check_open_prefixes, check_prefixes,
};
use hutong_client::mirror::quotas::copy_quotas;
use hutong_client::mirror::settings::{differing, follow};
use hutong_client::mirror::survey::{Pair, PartitionPair, State, Topic, TopicTraits, mirrored};
use hutong_client::topic::offsets::{held_back, offsets};
use hutong_protocol::security::acl::{Acl, ResourceKind};

/// How long the prefix check of a partition is repeated while it fails for a temporary reason. So a
/// brief obstacle, such as a log start that has just moved, isn't reported.
const PREFIX_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// How many ACLs one message lists at most.
const ACLS_NAMED: usize = 3;

/// The options of a comparison: which topics, groups and ACLs of both clusters it covers.
pub struct CompareOptions<'a> {
    pub scope: &'a MirrorScope,
    /// Whether a topic is compared.
    pub has: &'a dyn Fn(TopicTraits<'_>) -> bool,
    /// Whether the operator has named the topics to compare. If not, a source topic that the target
    /// lacks is only a difference if some mirror's options include that topic.
    pub has_names: bool,
    /// Whether the comparison accepts that a topic's copy lacks records which the source cluster
    /// has lost.
    pub skips_lost: bool,
}

/// The result of comparing the source cluster with the target cluster.
#[derive(Default)]
pub struct ClusterComparison {
    pub topics: Vec<Topic>,
    /// The result of the prefix check of each mirrored partition, in the order of `topics`.
    pub findings: Vec<Finding>,
    pub ends: AllEnds,
    pub differences: Differences,
    /// Whether a mirror refuses to copy, because the target would open closed topics.
    pub is_refused: bool,
    groups: Sides,
    acls: Acls,
    has_quotas: bool,
}

impl ClusterComparison {
    /// Asks both clusters, and changes nothing.
    pub fn of(pair: &mut Pair, asked: &CompareOptions<'_>) -> Result<ClusterComparison> {
        let scope = asked.scope;
        // The groups are read before the partitions' end offsets, so that no group's position lies
        // beyond the end of its partition.
        let groups = (!scope.no_groups).then(|| Sides::read(pair, &|id| scope.has_group(id)));
        let all = pair.survey(&|_| true)?;
        let (topics, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|topic| (asked.has)(topic.named()));
        let copies = topics.iter().filter(|topic| topic.state == State::Mirrored);
        let notes = BTreeSet::from_iter(copies.map(|topic| topic.options.as_str()));
        let mirrors = Vec::from_iter(notes.into_iter().map(MirrorScope::of_note));
        let mut found = ClusterComparison { topics, ..ClusterComparison::default() };
        found.of_copies(pair, asked.skips_lost)?;
        found.of_others(pair, &|topic| match &mirrors[..] {
            _ if asked.has_names => true,
            [] => scope.choice.takes(topic),
            all => all.iter().any(|mirror| mirror.choice.takes(topic)),
        })?;
        let with_acls = Vec::from_iter(mirrors.iter().filter(|mirror| !mirror.no_acls));
        let has_acls = !scope.no_acls && (mirrors.is_empty() || !with_acls.is_empty());
        match has_acls.then(|| guard::check(pair, &found.topics)).transpose() {
            Err(why) if why.is::<WouldOpen>() => {
                found.is_refused = true;
                found.differences.add(Blocks, None, why.to_string());
            }
            checked => _ = checked?,
        }
        if mirrors.is_empty() {
            return Ok(found);
        }
        if let Some(groups) = groups
            && let Err(why) = groups.and_then(|groups| found.of_groups(pair, groups, &mirrors))
        {
            found.add_failure(&why, "--no-groups");
        }
        if has_acls
            && !found.is_refused
            && let Err(why) = found.of_acls(pair, &others, scope, &with_acls)
        {
            found.add_failure(&why, "--no-acls");
        }
        found.has_quotas = !scope.no_quotas && mirrors.iter().any(|mirror| !mirror.no_quotas);
        Ok(found)
    }

    /// Records a failed comparison of groups or ACLs as a difference, so that it holds up a
    /// promotion. `option` is the flag with which the operator can skip that comparison.
    fn add_failure(&mut self, why: &anyhow::Error, option: &str) {
        let is_permanent = why.is::<AclsOff>() || code_of(why).is_some_and(is_denial);
        let text = format!("{why:#} ({option} leaves them out)");
        self.differences.add(if is_permanent { Blocks } else { Waits }, None, text);
    }

    /// Compares the positions of the groups that at least one of the mirrors copies.
    fn of_groups(&mut self, pair: &mut Pair, groups: Sides, mirrors: &[MirrorScope]) -> Result<()> {
        self.groups = groups;
        for side in [&mut self.groups.source, &mut self.groups.target] {
            side.retain(|id, _| mirrors.iter().any(|mirror| mirror.has_group(id)));
        }
        positions::compare(pair, &self.groups, &self.ends, &mut self.differences)
    }

    fn of_copies(&mut self, pair: &mut Pair, skips_lost: bool) -> Result<()> {
        let parts = mirrored(&self.topics);
        let found = &mut self.differences;
        for topic in &self.topics {
            if let Err(why) = check_topic(topic) {
                let effect = if why.is::<Hopeless>() { Blocks } else { Waits };
                found.add(effect, Some(&topic.name), why.to_string());
            }
        }
        self.findings = check_prefixes_with_retries(pair, &parts, skips_lost);
        for (part, finding) in parts.iter().zip(&self.findings) {
            match finding {
                Ok(verified) => _ = self.ends.insert(part.key.clone(), verified.ends),
                Err(obstacle @ (Obstacle::Waits(why) | Obstacle::Stopped(why))) => {
                    let effect =
                        if matches!(obstacle, Obstacle::Waits(_)) { Waits } else { Blocks };
                    found.add(effect, Some(part.topic()), format!("{part}: {why}"));
                }
            }
        }
        // Topic settings that differ between the clusters are only reported. If this command copied
        // them, the source's retention could undo a longer one that the operator has set at the
        // target.
        let copies =
            Vec::from_iter(self.topics.iter().filter(|topic| topic.state == State::Mirrored));
        for (name, text) in differing(pair, &copies)? {
            found.add(Waits, Some(name), text);
        }
        retention::compare(pair, &self.ends, found)?;
        of_ends(&mut pair.source, &parts, &self.ends, found)
    }

    /// Adds the differences of the source's topics that aren't being mirrored: those that the
    /// target lacks, and those that are open to producers there.
    fn of_others(
        &mut self,
        pair: &mut Pair,
        needs_copy: &dyn Fn(TopicTraits<'_>) -> bool,
    ) -> Result<()> {
        let found = &mut self.differences;
        let all = &self.topics;
        let needed = |state| {
            all.iter().filter(move |topic| topic.state == state && needs_copy(topic.named()))
        };
        let new = Vec::from_iter(needed(State::New));
        // A dry run of the topics' creation shows why the target would refuse them. If the dry run
        // fails, the messages only lack that reason.
        let refusals = follow(pair, &new, "", true).unwrap_or_default().failed;
        for name in new.iter().map(|topic| topic.name.as_str()) {
            let why = refusals.get(name).map_or("'hutong mirror run' must copy it", String::as_str);
            let text = format!("topic {name} has no copy: {why}, or leave it out with --exclude");
            found.add(Waits, Some(name), text);
        }
        let parts = Vec::from_iter(needed(State::Open).flat_map(|topic| &topic.parts));
        let checks =
            parts.iter().zip(check_open_prefixes(pair, &parts, SampledRecord::FirstShared));
        let mut obstacles =
            Vec::from_iter(checks.filter_map(|(part, checked)| Some((part, checked.err()?))));
        obstacles.dedup_by(|(later, _), (earlier, _)| later.topic() == earlier.topic());
        for (part, obstacle) in obstacles {
            let name = part.topic().as_str();
            let number = part.number();
            match obstacle {
                Obstacle::Waits(why) => found.add(Waits, Some(name), format!("{part}: {why}")),
                Obstacle::Stopped(why) => found.add(Blocks, Some(name), format!(
                    "topic {name} is no copy, and its partition {number} {why}: stop its clients \
                     at the target and delete it there, or leave it out with --exclude"
                )),
            }
        }
        let parts = Vec::from_iter(needed(State::Promoted).flat_map(|topic| &topic.parts));
        for (part, checked) in
            parts.iter().zip(check_open_prefixes(pair, &parts, SampledRecord::LastOfSource))
        {
            if let Err(Obstacle::Stopped(_)) = checked {
                let text = format!("{part} has got records at the source since its promotion");
                found.add(
                    Note,
                    Some(part.topic()),
                    text + ": move the producer that is left there",
                );
            }
        }
        let left = all.iter().filter(|topic| topic.state == State::New).map(Topic::named);
        let left = left.filter(|topic| !needs_copy(*topic) && !topic.name.starts_with("__"));
        let left = Vec::from_iter(left.map(|topic| topic.name));
        if let Some(first) = left.first() {
            let topics = plural(left.len(), "topic");
            found.add(Note, None, format!("the mirror leaves out {topics}, such as {first}"));
        }
        Ok(())
    }

    /// Adds the differences between the ACLs of both clusters. `others` are the topics outside of
    /// this comparison: while one of them is still mirrored, ACLs that may belong to it are
    /// skipped. No right is added that `scope`, or each of the `mirrors`, would leave out.
    fn of_acls(
        &mut self,
        pair: &mut Pair,
        others: &[Topic],
        scope: &MirrorScope,
        mirrors: &[&MirrorScope],
    ) -> Result<()> {
        let copies = self.topics.iter().filter(|topic| topic.state.is_copy());
        let copies = BTreeSet::from_iter(copies.map(|topic| topic.name.as_str()));
        let choices = || mirrors.iter().map(|mirror| &mirror.choice);
        let reach = Reach {
            has: &|topic| {
                copies.contains(topic.name)
                    || scope.choice.takes(topic)
                        && choices().any(|choice| choice.surely_takes(topic))
            },
            has_prefix: &|prefix| {
                scope.choice.has_prefix(prefix) && choices().any(|choice| choice.has_prefix(prefix))
            },
        };
        let is_last = !others.iter().any(|topic| topic.state.is_copy());
        let names = BTreeSet::from_iter(self.ends.keys().map(|(topic, _)| topic));
        let reads_copy = |group: &Group| group.topics.iter().any(|topic| names.contains(topic));
        let readers = self.groups.source.iter().filter(|(_, group)| reads_copy(group));
        let readers = Vec::from_iter(readers.map(|(id, _)| id));
        self.acls = Acls::compare(pair, &self.topics, reach, &|acl| match acl.kind {
            ResourceKind::Topic => {
                let own = || topics_of(acl, &self.topics);
                let is_unused = || own().chain(topics_of(acl, others)).next().is_none();
                own().any(|topic| topic.state.is_copy()) || is_last && is_unused()
            }
            ResourceKind::Group => is_last || readers.iter().any(|id| acl.is_on(acl.kind, id)),
            _ => true,
        })?;
        let Acls { missing, removed, revoked, kept, .. } = &self.acls;
        let cure = ": run 'hutong acl remove' at the target too, or use --no-acls";
        for (effect, all, what, cure) in [
            (Blocks, kept, "only the source has removed", cure),
            (Pending, revoked, "the source has removed", ""),
            (Note, removed, "the target has removed, and doesn't get back,", ""),
            (Pending, missing, "the target lacks", ""),
        ] {
            if !all.is_empty() {
                self.differences.add(effect, None, format!("{what} {}{cure}", listed(all)));
            }
        }
        self.acls.too_wide_notes().for_each(|note| self.differences.add(Note, None, note));
        Ok(())
    }

    /// Copies the group positions, ACLs and quotas that the target still lacks, and removes the
    /// revoked ACLs. All records must have been copied before.
    pub fn copy_pending(&mut self, pair: &mut Pair) -> Result<()> {
        if !self.groups.source.is_empty() {
            positions::copy(pair, &self.groups, &self.ends, &mut self.differences)?;
        }
        let refused = self.acls.copy(&mut pair.target)?;
        ensure!(refused.is_empty(), "{} (--no-acls leaves ACLs out)", refused[0]);
        if self.has_quotas {
            let notes = match copy_quotas(pair, false) {
                Ok(copied) => copied.left_behind,
                Err(why) => vec![format!("{why:#}")],
            };
            for note in notes {
                self.differences.add(Note, None, note);
            }
        }
        Ok(())
    }
}

fn listed(all: &[Acl]) -> String {
    let named = Vec::from_iter(all.iter().take(ACLS_NAMED).map(|acl| format!("'{acl}'")));
    let more = if all.len() > ACLS_NAMED { ", and more" } else { "" };
    format!("{} ({}{more})", plural(all.len(), "ACL"), named.join(", "))
}

/// Adds a difference for each mirrored topic whose start or end offsets differ from the source's.
/// Only the first such partition of a topic is named.
fn of_ends(
    source: &mut Cluster,
    parts: &[&PartitionPair],
    ends: &AllEnds,
    found: &mut Differences,
) -> Result<()> {
    let late = topic_names(ends.iter().filter(|(_, ends)| ends.lag() > 0).map(|(key, _)| key));
    let late = source.metadata(Some(&late))?.topics;
    let latest = offsets(source, &late);
    let held = held_back(source, &late, &latest);
    for own in parts.chunk_by(|left, right| left.topic() == right.topic()) {
        let known = || own.iter().filter_map(|part| Some((part, *ends.get(&part.key)?)));
        let mut add = |effect, text| found.add(effect, Some(own[0].topic()), text);
        let is_held = |part: &PartitionPair, end| held.get(&part.key) == Some(&end);
        if let Some((part, ends)) = known().find(|(part, ends)| is_held(part, ends.end)) {
            add(
                Waits,
                format!(
                    "{part} waits at offset {} for a transaction that is open at the source: \
                     'hutong transaction list' shows ends there",
                    ends.end
                ),
            );
        } else if let Some((part, ends)) = known().find(|(_, ends)| ends.lag() > 0) {
            add(Waits, behind(part, ends.end, ends.source_end));
        } else if let Some((part, _)) = known().find(|(_, ends)| ends.start < ends.source_start) {
            add(Waits, format!("{part} has records that its source has deleted"));
        }
        if let Some((part, ends)) = known().find(|(_, ends)| ends.start > ends.source_start) {
            let start = ends.start;
            let first = ends.source_start;
            add(Note, format!("{part} begins at offset {start}, and at the source at {first}"));
        }
    }
    Ok(())
}

/// Checks these partitions. A prefix check that fails for a temporary reason is repeated for up to
/// [`PREFIX_CHECK_TIMEOUT`].
pub fn check_prefixes_with_retries(
    pair: &mut Pair,
    parts: &[&PartitionPair],
    skips_lost: bool,
) -> Vec<Finding> {
    let mut all = check_prefixes(pair, parts, skips_lost);
    let began = Instant::now();
    loop {
        let waiting = parts
            .iter()
            .zip(&mut all)
            .filter(|(_, finding)| matches!(finding, Err(Obstacle::Waits(_))));
        let (again, findings): (Vec<&PartitionPair>, Vec<_>) = waiting.unzip();
        if again.is_empty() || began.elapsed() >= PREFIX_CHECK_TIMEOUT {
            return all;
        }
        std::thread::sleep(PREFIX_CHECK_TIMEOUT / 10);
        for (old, new) in findings.into_iter().zip(check_prefixes(pair, &again, skips_lost)) {
            *old = new;
        }
    }
}
