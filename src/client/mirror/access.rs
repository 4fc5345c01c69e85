//! Keeps the target's ACLs like the source's. Each ACL is added only once, so one that is removed
//! at the target doesn't come back.
//!
//! A mirror removes an ACL only if a mirror has added it, no source has it any more, and no
//! promoted topic may need it. The target stores all that this takes to know, as `fingerprints`. So
//! any mirror of a source goes on where another one has stopped.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::json;

use super::fingerprints::{Fingerprints, fingerprint_of};
use super::grants::{Reach, Wide, narrowed, topics_of};
use super::survey::{Pair, Topic, with_memory};
use crate::access::{AclsOff, acls, add_acls, are_acls_on, remove_acls};
use crate::cluster::Cluster;
use hutong_protocol::security::acl::{Acl, Permission, ResourceKind};

/// The number of ACLs that one request adds or removes.
const ACLS_PER_REQUEST: usize = 100;
/// The kind of the fingerprints for ACLs.
const ACLS: &str = "ACLs";

/// The result of copying ACLs, quotas or groups to the target.
#[derive(Debug, Default)]
pub struct CopyResult {
    /// How many ACLs, quotas or groups the source has.
    pub count: usize,
    /// A message for each item that can't be copied.
    pub left_behind: Vec<String>,
}

/// How the ACLs of both clusters differ.
#[derive(Debug, Default)]
pub struct Acls {
    /// How many ACLs the source has.
    pub count: usize,
    /// The ACLs that the target lacks, and that were never copied.
    pub missing: Vec<Acl>,
    /// The ACLs that were copied, and were then removed at the target only.
    pub removed: Vec<Acl>,
    /// The ACLs that only the source has removed, and that the mirror removes too.
    pub revoked: Vec<Acl>,
    /// The ACLs that only the source has removed, and that the mirror may not remove.
    pub kept: Vec<Acl>,
    /// The source's ACLs that the target doesn't get as they are, since they reach beyond the
    /// mirror's topics.
    pub too_wide: Vec<Acl>,
    fingerprints: Fingerprints,
    /// The fingerprints that the target should have. Those for the `missing` ACLs aren't among
    /// them.
    due: BTreeSet<u64>,
    /// The fingerprints among `due` that say who has made an ACL.
    origins: BTreeSet<u64>,
}

/// The fingerprints that the target may have for one ACL.
#[derive(Clone, Copy)]
struct Marks {
    /// Both clusters have had the ACL. Release 0.5.0 only stored this fingerprint.
    copied: u64,
    /// A mirror has added it. This is stored first, so that neither a kill nor a second mirror
    /// makes the ACL look like the operator's.
    added: u64,
    /// The target's operator has made it, or has removed it.
    found: u64,
}

impl Marks {
    fn of(acl: &Acl) -> Marks {
        let codes =
            [acl.kind.code(), acl.pattern.code(), acl.operation.code(), acl.permission.code()];
        let copied = fingerprint_of(json!([acl.principal, acl.name, acl.host, codes]));
        let [added, found] = ["added", "found"].map(|word| fingerprint_of(json!([word, copied])));
        Marks { copied, added, found }
    }

    fn all(self) -> [u64; 3] {
        [self.copied, self.added, self.found]
    }
}

/// What both clusters have, in the order in which it is read. Another mirror may be at work
/// meanwhile. In this order, an ACL that it adds is never seen without its fingerprint, and a
/// fingerprint is never newer than the listing of the source.
struct Listings {
    /// The fingerprints for this source from before the listing of the target.
    earlier: BTreeSet<u64>,
    target: Result<BTreeSet<Acl>>,
    fingerprints: Fingerprints,
    /// The fingerprints for all other sources.
    others: BTreeSet<u64>,
    source: BTreeSet<Acl>,
}

impl Listings {
    /// Returns `None` if the source's ACLs are off, which says nothing about those that it had.
    fn read(pair: &mut Pair) -> Result<Option<Listings>> {
        const FAILED: &str = "ACLs are left behind: at the source";
        if !pair.source.controller().and_then(are_acls_on).context(FAILED)? {
            return Ok(None);
        }
        let earlier = Fingerprints::read(pair, ACLS)?.all;
        let target = acls(&mut pair.target, None, None);
        let fingerprints = Fingerprints::read(pair, ACLS)?;
        let others = fingerprints.of_other_sources(&mut pair.target)?;
        match acls(&mut pair.source, None, None) {
            Err(error) if error.is::<AclsOff>() => Ok(None),
            all => Ok(Some(Listings {
                earlier,
                target,
                fingerprints,
                others,
                source: all.context(FAILED)?,
            })),
        }
    }
}

impl Acls {
    /// Reads the ACLs of both clusters, and compares them. `topics` are those of the source, sorted
    /// by name. An ACL for which `is_wanted` is false is only added if it denies, and isn't named.
    pub fn compare(
        pair: &mut Pair,
        topics: &[Topic],
        reach: Reach<'_>,
        is_wanted: &dyn Fn(&Acl) -> bool,
    ) -> Result<Acls> {
        let Some(Listings { earlier, target, fingerprints, others, source }) =
            Listings::read(pair)?
        else {
            return Ok(Acls::default());
        };
        if source.is_empty() && fingerprints.all.is_empty() {
            return Ok(Acls::default());
        }
        let target = target.context("ACLs are left behind: at the target")?;
        let mut found = Acls { count: source.len(), fingerprints, ..Acls::default() };
        let wide = Wide::among(&source);
        let offered = found.offer(&source, &target, topics, reach);
        let mut unexplained = found.fingerprints.all.clone();
        for acl in offered.union(&target) {
            let marks = Marks::of(acl);
            let stored = marks.all().map(|mark| unexplained.remove(&mark));
            let [was_copied, was_added, was_found] = stored;
            let is_offered = offered.contains(acl);
            let is_denial = acl.permission == Permission::Deny;
            // Release 0.5.0 didn't note who has made an ACL. In doubt a right goes, and a denial
            // stays.
            let is_own = was_added
                || if was_copied {
                    !was_found && !is_denial
                } else {
                    others.contains(&marks.added)
                };
            let is_known = was_copied || was_added;
            match (is_offered || wide.covers(acl), target.contains(acl)) {
                (true, true) if is_offered || is_known => {
                    found.due.insert(marks.copied);
                    found.origins.insert(if is_own { marks.added } else { marks.found });
                }
                (_, false) if was_copied && earlier.contains(&marks.copied) => {
                    found.due.insert(marks.copied);
                    found.origins.insert(marks.found);
                    found.removed.extend(is_wanted(acl).then(|| acl.clone()));
                }
                (_, false) => {
                    found.keep(marks);
                    if !was_copied && reach.admits(acl, topics) && (is_denial || is_wanted(acl)) {
                        found.missing.push(acl.clone());
                    }
                }
                // Another source still has the ACL. The last one to lack it takes it away.
                (false, true) if is_known && others.contains(&marks.copied) => {
                    found.origins.extend(is_own.then_some(marks.added));
                }
                (false, true) if is_known => {
                    found.keep(marks);
                    if is_own { &mut found.revoked } else { &mut found.kept }.push(acl.clone());
                }
                _ => {}
            }
        }
        found.due.extend(&found.origins);
        if !unexplained.is_empty() && !wide.is_empty() {
            // A mirror of other topics may have narrowed an ACL that the target lacks.
            let all = pair.survey(&|_| true)?;
            for acl in wide.iter() {
                topics_of(acl, &all).for_each(|topic| {
                    let marks = Marks::of(&narrowed(acl, topic)).all();
                    found.due.extend(marks.iter().filter(|mark| unexplained.contains(*mark)));
                });
            }
        }
        found.spare_promoted(pair)?;
        found.kept.retain(is_wanted);
        found.too_wide.retain(is_wanted);
        Ok(found)
    }

    /// Returns the source's ACLs, and the narrowed forms of those that reach beyond the mirror's
    /// topics.
    fn offer(
        &mut self,
        source: &BTreeSet<Acl>,
        target: &BTreeSet<Acl>,
        topics: &[Topic],
        reach: Reach<'_>,
    ) -> BTreeSet<Acl> {
        let mut offered = source.clone();
        let beyond = source.difference(target).filter(|acl| !reach.admits(acl, topics));
        for acl in beyond.filter(|acl| !self.fingerprints.all.contains(&Marks::of(acl).copied)) {
            let own = topics_of(acl, topics)
                .filter(|topic| !topic.state.is_left() && (reach.has)(topic.named()));
            let own = Vec::from_iter(own.map(|topic| narrowed(acl, topic)));
            if !own.is_empty() || acl.kind == ResourceKind::Cluster {
                self.too_wide.push(acl.clone());
            }
            offered.extend(own);
        }
        offered
    }

    /// Leaves the fingerprints of an ACL as they are.
    fn keep(&mut self, marks: Marks) {
        self.due.extend(marks.all().iter().filter(|mark| self.fingerprints.all.contains(*mark)));
    }

    /// Keeps the revoked ACLs that the clients of promoted topics may need, since their operator
    /// cleans up at the source. Nobody knows which groups and transactional ids those clients use.
    fn spare_promoted(&mut self, pair: &mut Pair) -> Result<()> {
        if self.revoked.is_empty() {
            return Ok(());
        }
        let cluster_id = pair.source.metadata(Some(&[]))?.cluster_id;
        let origin = format!("{}/", cluster_id.as_deref().unwrap_or_default());
        let (_, memory) = with_memory(&mut pair.target, None)?;
        let mut promoted = memory.context("the target doesn't name its promoted topics")?.promoted;
        promoted.retain(|_, of| of.starts_with(&origin));
        let is_needed = |acl: &mut Acl| match acl.kind {
            ResourceKind::Topic => {
                let first = promoted.range(acl.name.clone()..).next();
                first.is_some_and(|(name, _)| acl.is_on(acl.kind, name))
            }
            _ => !promoted.is_empty(),
        };
        self.kept.extend(self.revoked.extract_if(.., is_needed));
        Ok(())
    }

    /// Adds the missing ACLs to the target, and removes the revoked ones. Returns a message for
    /// each one that the target has refused.
    pub fn copy(&mut self, target: &mut Cluster) -> Result<Vec<String>> {
        let mut due = self.due.clone();
        let announced = Vec::from_iter(self.missing.iter().map(|acl| Marks::of(acl).added));
        due.extend(&announced);
        if !due.is_empty() {
            self.fingerprints.register(target)?;
        }
        let first = self.fingerprints.all.iter().chain(&self.origins).chain(&announced);
        let first = BTreeSet::from_iter(first.copied());
        self.fingerprints.store(target, &first)?;
        // Denials come first and go last, so that no step allows more than either cluster does.
        let mut refusals = add(target, &with(Permission::Deny, &self.missing), &mut due)?;
        if refusals.is_empty() {
            refusals = add(target, &with(Permission::Allow, &self.missing), &mut due)?;
        }
        let mut staying = remove(target, &with(Permission::Allow, &self.revoked), &mut due)?;
        if staying.is_empty() && refusals.is_empty() {
            staying = remove(target, &with(Permission::Deny, &self.revoked), &mut due)?;
        }
        self.fingerprints.store(target, &due)?;
        Ok([refusals, staying].concat())
    }

    /// Returns a message for each ACL that the target doesn't get as it is.
    pub fn too_wide_notes(&self) -> impl Iterator<Item = String> {
        self.too_wide.iter().map(|acl| {
            let fate = match acl.kind {
                ResourceKind::Topic => "is only copied for each topic that the mirror copies",
                _ => "is left behind",
            };
            format!("the ACL '{acl}' {fate}, since it allows something on other topics")
        })
    }
}

fn with(permission: Permission, all: &[Acl]) -> Vec<Acl> {
    all.iter().filter(|acl| acl.permission == permission).cloned().collect()
}

/// Adds ACLs to the target, and their fingerprints to `due`. Returns a message for each refusal.
fn add(target: &mut Cluster, all: &[Acl], due: &mut BTreeSet<u64>) -> Result<Vec<String>> {
    let mut refusals = Vec::new();
    for some in all.chunks(ACLS_PER_REQUEST) {
        for (acl, done) in some.iter().zip(add_acls(target, some)?) {
            match done {
                Ok(()) => _ = due.insert(Marks::of(acl).copied),
                Err(why) if acl.permission == Permission::Deny => refusals
                    .push(format!("the ACL '{acl}' is left behind, and so are new rights: {why}")),
                Err(why) => refusals.push(format!("the ACL '{acl}' is left behind: {why}")),
            }
        }
    }
    Ok(refusals)
}

/// Removes ACLs from the target, and their fingerprints from `due`. Returns a message for each
/// refusal.
fn remove(target: &mut Cluster, all: &[Acl], due: &mut BTreeSet<u64>) -> Result<Vec<String>> {
    let mut refusals = Vec::new();
    for some in all.chunks(ACLS_PER_REQUEST) {
        for (acl, done) in some.iter().zip(remove_acls(target, &Vec::from_iter(some))?) {
            match done {
                Ok(()) => Marks::of(acl).all().iter().for_each(|mark| _ = due.remove(mark)),
                Err(why) => refusals.push(format!("the target doesn't remove '{acl}': {why}")),
            }
        }
    }
    Ok(refusals)
}

/// Whether an ACL applies to at least one topic, and only to topics that aren't mirrored because
/// they were promoted or are open to producers at the target.
fn is_left(acl: &Acl, topics: &[Topic]) -> bool {
    let mut own = topics_of(acl, topics).peekable();
    own.peek().is_some() && own.all(|topic| topic.state.is_left())
}

/// Makes the target's ACLs follow the source's. It adds no right that only applies to topics that
/// aren't mirrored any more. With `dry`, nothing is changed.
pub fn copy_acls(
    pair: &mut Pair,
    topics: &[Topic],
    reach: Reach<'_>,
    dry: bool,
) -> Result<CopyResult> {
    let mut found = Acls::compare(pair, topics, reach, &|acl| !is_left(acl, topics))?;
    let mut notes = if dry {
        let faults = found.missing.iter().filter_map(|acl| Some((acl, acl.check().err()?)));
        faults.map(|(acl, why)| format!("the ACL '{acl}' is left behind: {why}")).collect()
    } else {
        found.copy(&mut pair.target)?
    };
    notes.extend(found.too_wide_notes());
    notes.extend(found.kept.iter().map(|acl| {
        format!(
            "only the source has removed the ACL '{acl}': it stays until you remove it, since the \
             target's operator made it, or a promoted topic may need it"
        )
    }));
    Ok(CopyResult { count: found.count, left_behind: notes })
}
