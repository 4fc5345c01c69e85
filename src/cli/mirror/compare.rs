//! Compares both clusters: the topics that should be copied, the places of their groups, and the
//! ACLs. `status` prints the result, and `promote` acts on it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::choice::Scope;
use super::differences::Differences;
use super::differences::Effect::{Blocks, Note, Pending, Waits};
use super::places::{self, AllEnds};
use super::wait::{Hopeless, behind, check_topic};
use crate::cli::output::plural;
use hutong_client::access::AclsOff;
use hutong_client::cluster::Cluster;
use hutong_client::connection::{code_of, is_denial};
use hutong_client::group::reset::topic_names;
use hutong_client::mirror::access::{Acls, copy_quotas, topics_of};
use hutong_client::mirror::audit::{Finding, Trouble, audit, audit_open};
use hutong_client::mirror::groups::Sides;
use hutong_client::mirror::settings::{differing, follow};
use hutong_client::mirror::survey::{Pair, Part, State, Topic, mirrored, remembers};
use hutong_client::topic::offsets::{held_back, offsets};
use hutong_protocol::security::acl::{Acl, ResourceKind};

/// Shorter trouble, such as a log start that has just moved, isn't reported.
const PATIENCE: Duration = Duration::from_secs(3);

/// The number of ACLs that a sentence names.
const ACLS_NAMED: usize = 3;

/// What a target lacks below level 4.
pub const LOW_LEVEL: &str = "the target is below level 4, to which 'hutong cluster upgrade' raises \
    it: until then its producer ids may meet the source's, and a mirror brings back the promoted \
    topics, ACLs and offsets that are deleted or set back here";

/// What is compared.
pub struct Question<'a> {
    pub scope: &'a Scope,
    pub has: &'a dyn Fn(&str) -> bool,
    /// Whether the operator has named those topics. Otherwise only the mirrors' own need a copy.
    pub has_names: bool,
    /// Whether a copy may lack records that the source has lost.
    pub skips_lost: bool,
}

/// The result.
#[derive(Default)]
pub struct Comparison {
    pub topics: Vec<Topic>,
    /// The audits of the mirrored partitions, in their order.
    pub findings: Vec<Finding>,
    pub ends: AllEnds,
    pub differences: Differences,
    groups: Sides,
    acls: Acls,
    has_quotas: bool,
}

impl Comparison {
    /// Asks both clusters, and changes nothing.
    pub fn of(pair: &mut Pair, asked: &Question<'_>) -> Result<Comparison> {
        let scope = asked.scope;
        // The ends come later, so no place lies beyond them.
        let groups = (!scope.no_groups).then(|| Sides::read(pair, &|id| scope.has_group(id)));
        let all = pair.survey(&|_| true)?;
        let (topics, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| (asked.has)(&it.name));
        let copies = topics.iter().filter(|it| it.state == State::Mirrored);
        let notes = BTreeSet::from_iter(copies.map(|it| it.options.as_str()));
        let mirrors = Vec::from_iter(notes.into_iter().map(Scope::of_note));
        let mut found = Comparison { topics, ..Comparison::default() };
        found.of_copies(pair, asked.skips_lost)?;
        found.of_others(pair, &|name| match &mirrors[..] {
            _ if asked.has_names => true,
            [] => scope.choice.has(name),
            all => all.iter().any(|it| it.choice.has(name)),
        })?;
        if mirrors.is_empty() {
            return Ok(found);
        }
        let compared = groups.map(|groups| {
            found.groups = groups?;
            for side in [&mut found.groups.source, &mut found.groups.target] {
                side.retain(|id, _| mirrors.iter().any(|it| it.has_group(id)));
            }
            places::compare(&mut pair.target, &found.groups, &found.ends, &mut found.differences)
        });
        found.bear(compared, "--no-groups");
        let has_acls = !scope.no_acls && mirrors.iter().any(|it| !it.no_acls);
        let compared = has_acls.then(|| found.of_acls(pair, &others));
        found.bear(compared, "--no-acls");
        found.has_quotas = !scope.no_quotas && mirrors.iter().any(|it| !it.no_quotas);
        if !remembers(&mut pair.target)? {
            found.differences.add(Note, None, LOW_LEVEL.into());
        }
        Ok(found)
    }

    /// What can't be compared counts as different.
    fn bear(&mut self, compared: Option<Result<()>>, option: &str) {
        if let Some(Err(why)) = compared {
            let stays = why.is::<AclsOff>() || code_of(&why).is_some_and(is_denial);
            let text = format!("{why:#} ({option} leaves them out)");
            self.differences.add(if stays { Blocks } else { Waits }, None, text);
        }
    }

    fn of_copies(&mut self, pair: &mut Pair, skips_lost: bool) -> Result<()> {
        let (parts, found) = (mirrored(&self.topics), &mut self.differences);
        for topic in &self.topics {
            if let Err(why) = check_topic(topic) {
                let effect = if why.is::<Hopeless>() { Blocks } else { Waits };
                found.add(effect, Some(&topic.name), why.to_string());
            }
        }
        self.findings = audit_patiently(pair, &parts, skips_lost);
        for (part, finding) in parts.iter().zip(&self.findings) {
            match finding {
                Ok(sound) => _ = self.ends.insert(part.key.clone(), sound.ends),
                Err(trouble @ (Trouble::Waits(why) | Trouble::Stopped(why))) => {
                    let effect = if matches!(trouble, Trouble::Waits(_)) { Waits } else { Blocks };
                    found.add(effect, Some(&part.key.0), format!("{part}: {why}"));
                }
            }
        }
        // These aren't mended: the source's retention could undo a longer one at the target.
        let copies = Vec::from_iter(self.topics.iter().filter(|it| it.state == State::Mirrored));
        for (name, text) in differing(pair, &copies)? {
            found.add(Waits, Some(name), text);
        }
        of_ends(&mut pair.source, &parts, &self.ends, found)
    }

    /// The topics without a copy.
    fn of_others(&mut self, pair: &mut Pair, needs_copy: &dyn Fn(&str) -> bool) -> Result<()> {
        let (found, all) = (&mut self.differences, &self.topics);
        let needed = |state| all.iter().filter(move |it| it.state == state && needs_copy(&it.name));
        let new = Vec::from_iter(needed(State::New));
        // The trial only adds a reason.
        let refusals = follow(pair, &new, "", true).unwrap_or_default().failed;
        for name in new.iter().map(|it| it.name.as_str()) {
            let why = refusals.get(name).map_or("'hutong mirror run' must copy it", String::as_str);
            let text = format!("topic {name} has no copy: {why}, or leave it out with --exclude");
            found.add(Waits, Some(name), text);
        }
        let parts = Vec::from_iter(needed(State::Open).flat_map(|it| &it.parts));
        let troubles = parts.iter().zip(audit_open(pair, &parts, false));
        let mut troubles =
            Vec::from_iter(troubles.filter_map(|(part, it)| Some((part, it.err()?))));
        troubles.dedup_by(|a, b| a.0.key.0 == b.0.key.0);
        for (part, trouble) in troubles {
            let (name, number) = (part.key.0.as_str(), part.key.1);
            match trouble {
                Trouble::Waits(why) => found.add(Waits, Some(name), format!("{part}: {why}")),
                Trouble::Stopped(why) => found.add(Blocks, Some(name), format!(
                    "topic {name} is no copy, and its partition {number} {why}: stop its clients \
                     at the target and delete it there, or leave it out with --exclude"
                )),
            }
        }
        let parts = Vec::from_iter(needed(State::Promoted).flat_map(|it| &it.parts));
        for (part, audited) in parts.iter().zip(audit_open(pair, &parts, true)) {
            if let Err(Trouble::Stopped(_)) = audited {
                let text = format!("{part} has got records at the source since its promotion");
                found.add(Note, Some(&part.key.0), text + ": move the producer that is left there");
            }
        }
        let left = all.iter().filter(|it| it.state == State::New).map(|it| it.name.as_str());
        let left = Vec::from_iter(left.filter(|name| !needs_copy(name) && !name.starts_with("__")));
        if let Some(first) = left.first() {
            let topics = plural(left.len(), "topic");
            found.add(Note, None, format!("the mirror leaves out {topics}, such as {first}"));
        }
        Ok(())
    }

    /// `others` are the topics that aren't compared.
    fn of_acls(&mut self, pair: &mut Pair, others: &[Topic]) -> Result<()> {
        let is_last = !others.iter().any(|it| it.state.is_copy());
        let names = BTreeSet::from_iter(self.ends.keys().map(|key| &key.0));
        let readers = self
            .groups
            .source
            .iter()
            .filter(|(_, it)| it.topics.iter().any(|it| names.contains(it)));
        let readers = Vec::from_iter(readers.map(|(id, _)| id));
        self.acls = Acls::compare(pair, &|acl| match acl.kind {
            ResourceKind::Topic => {
                let own = || topics_of(acl, &self.topics);
                let is_unused = || own().chain(topics_of(acl, others)).next().is_none();
                own().any(|it| it.state.is_copy()) || is_last && is_unused()
            }
            ResourceKind::Group => is_last || readers.iter().any(|id| acl.is_on(acl.kind, id)),
            _ => true,
        })?;
        let Acls { missing, removed, revoked, .. } = &self.acls;
        let cure = ": run 'hutong acl remove' at the target too, or use --no-acls";
        for (effect, all, what, cure) in [
            (Blocks, revoked, "only the source has removed", cure),
            (Note, removed, "the target has removed, and doesn't get back,", ""),
            (Pending, missing, "the target lacks", ""),
        ] {
            if !all.is_empty() {
                self.differences.add(effect, None, format!("{what} {}{cure}", listed(all)));
            }
        }
        Ok(())
    }

    /// Copies all that is pending. No copy may be behind.
    pub fn mend(&mut self, pair: &mut Pair) -> Result<()> {
        if !self.groups.source.is_empty() {
            places::copy(pair, &self.groups, &self.ends, &mut self.differences)?;
        }
        let (_, refused) = self.acls.copy(&mut pair.target, false)?;
        ensure!(refused.is_empty(), "{} (--no-acls leaves ACLs out)", refused[0]);
        if self.has_quotas {
            let notes =
                copy_quotas(pair, false).map_or_else(|why| vec![format!("{why:#}")], |it| it.1);
            notes.into_iter().for_each(|note| self.differences.add(Note, None, note));
        }
        Ok(())
    }
}

fn listed(all: &[Acl]) -> String {
    let named = Vec::from_iter(all.iter().take(ACLS_NAMED).map(|acl| format!("'{acl}'")));
    let more = if all.len() > ACLS_NAMED { ", and more" } else { "" };
    format!("{} ({}{more})", plural(all.len(), "ACL"), named.join(", "))
}

/// Adds what each copy waits for. One partition stands for its topic.
fn of_ends(
    source: &mut Cluster,
    parts: &[&Part],
    ends: &AllEnds,
    found: &mut Differences,
) -> Result<()> {
    let late = topic_names(ends.iter().filter(|(_, it)| it.lag() > 0).map(|(key, _)| key));
    let late = source.metadata(Some(&late))?.topics;
    let latest = offsets(source, &late);
    let held = held_back(source, &late, &latest);
    for own in parts.chunk_by(|a, b| a.key.0 == b.key.0) {
        let known = || own.iter().filter_map(|part| Some((part, *ends.get(&part.key)?)));
        let mut add = |effect, text| found.add(effect, Some(&own[0].key.0), text);
        let is_held = |part: &Part, end| held.get(&part.key) == Some(&end);
        if let Some((part, it)) = known().find(|(part, it)| is_held(part, it.end)) {
            add(
                Waits,
                format!(
                    "{part} waits at offset {} for a transaction that is open at the source: \
                     'hutong transaction list' shows it there",
                    it.end
                ),
            );
        } else if let Some((part, it)) = known().find(|(_, it)| it.lag() > 0) {
            add(Waits, behind(part, it.end, it.source_end));
        } else if let Some((part, _)) = known().find(|(_, it)| it.start < it.source_start) {
            add(Waits, format!("{part} has records that its source has deleted"));
        }
        if let Some((part, it)) = known().find(|(_, it)| it.start > it.source_start) {
            let (start, first) = (it.start, it.source_start);
            add(Note, format!("{part} begins at offset {start}, and at the source at {first}"));
        }
    }
    Ok(())
}

/// Audits these partitions, and gives those that wait some time.
pub fn audit_patiently(pair: &mut Pair, parts: &[&Part], skips_lost: bool) -> Vec<Finding> {
    let (mut all, began) = (audit(pair, parts, skips_lost), Instant::now());
    loop {
        let waiting =
            parts.iter().zip(&mut all).filter(|(_, it)| matches!(it, Err(Trouble::Waits(_))));
        let (again, places): (Vec<&Part>, Vec<_>) = waiting.unzip();
        if again.is_empty() || began.elapsed() >= PATIENCE {
            return all;
        }
        std::thread::sleep(PATIENCE / 10);
        places.into_iter().zip(audit(pair, &again, skips_lost)).for_each(|(old, new)| *old = new);
    }
}
