//! Says how the places of groups differ, and copies them for a move.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::differences::Differences;
use super::differences::Effect::{Blocks, Note, Pending, Waits};
use crate::cli::output::plural;
use hutong_client::cluster::{Cluster, Key};
use hutong_client::group::reset::topic_names;
use hutong_client::mirror::expiry::kept_from;
use hutong_client::mirror::groups::{self, Bounds, Compared, Sides};
use hutong_client::mirror::survey::{Ends, Pair};
use hutong_client::mirror::verdict::Verdict;

const CHOOSE: &str = "delete the group at the target to follow the source, or keep the target's \
                      place with 'promote --exclude-groups'";

/// The ends of the partitions that are compared.
pub type AllEnds = BTreeMap<Key, Ends>;

fn bounds(ends: &AllEnds) -> Bounds {
    ends.iter().map(|(key, it)| (key.clone(), it.source_start..it.source_end)).collect()
}

/// Adds the differences of all groups in these partitions.
pub fn compare(
    target: &mut Cluster,
    sides: &Sides,
    ends: &AllEnds,
    found: &mut Differences,
) -> Result<()> {
    for hidden in groups::hidden(&sides.source) {
        found.add(Blocks, None, format!("{hidden}, so allow that, or use --exclude-groups"));
    }
    let (bounds, mut unread) = (bounds(ends), Vec::new());
    for id in BTreeSet::from_iter(sides.source.keys().chain(sides.target.keys())) {
        let there = sides.source.get(id).filter(|it| it.reads(&bounds));
        for (side, group) in [("source", there), ("target", there.and(sides.target.get(id)))] {
            if let Some(key) =
                group.iter().flat_map(|it| &it.unsettled).find(|it| ends.contains_key(it))
            {
                let why = "is in an open transaction, or waits for a leader";
                found.add(Waits, Some(&key.0), format!("at the {side}, group {id} {why}"));
            }
        }
        let all = sides.compare(id, &bounds);
        all.chunk_by(|a, b| a.key.0 == b.key.0).for_each(|own| in_topic(id, own, sides, found));
        unread.extend(all.into_iter().filter_map(|it| {
            let next = if it.verdict == Verdict::Outdated { it.source?.start } else { it.target? };
            let Ends { source_start, end, .. } = ends[&it.key];
            let next = next.max(source_start);
            (next < end).then_some((id, it.key, next))
        }));
    }
    let copied = ends.iter().map(|(key, it)| (key.clone(), it.start..it.end)).collect();
    let kept = kept_from(target, &topic_names(unread.iter().map(|it| &it.1)), &copied)?;
    for own in unread.chunk_by(|a, b| (a.0, &a.1.0) == (b.0, &b.1.0)) {
        let before = |first: &dyn Fn(&Key) -> i64| {
            let each = own.iter().map(|(_, key, next)| (first(key) - next).max(0) as usize);
            Some(each.fold(0, usize::saturating_add))
                .filter(|it| *it > 0)
                .map(|it| plural(it, "record"))
        };
        let (id, topic) = (own[0].0, own[0].1.0.as_str());
        if let Some(records) = before(&|key| ends[key].start) {
            found.add(Blocks, Some(topic), format!(
                "group {id} would skip {records} of topic {topic} that only the copy has deleted: \
                 delete the copy to have it copied anew, or use 'promote --exclude-groups'"
            ));
        } else if let Some(records) = before(&|key| kept.get(key).copied().unwrap_or(0)) {
            found.add(
                Note,
                Some(topic),
                format!(
                    "group {id} hasn't read about {records} that the retention of topic {topic} \
                 deletes after the promotion: a longer retention keeps them"
                ),
            );
        }
    }
    Ok(())
}

/// Adds the worst difference of a group in one topic, and the jobs that may run again there.
fn in_topic(id: &str, all: &[Compared], sides: &Sides, found: &mut Differences) {
    let Some(worst) = all.iter().rev().max_by_key(|it| it.verdict) else { return };
    let (topic, number) = (worst.key.0.as_str(), worst.key.1);
    let copied = all.iter().filter(|it| matches!(it.verdict, Verdict::Same | Verdict::Outdated));
    if let repeats @ 1.. = copied.fold(0, |sum, it| it.repeats.saturating_add(sum)) {
        let why = match sides.remembers {
            true => "the source only tells where its queues start",
            false => "a target below level 4 only takes the start of a queue",
        };
        let jobs = plural(repeats as usize, "finished job");
        let text = format!("share group {id} may run up to {jobs} of topic {topic} again: {why}");
        found.add(Note, Some(topic), text);
    }
    let (effect, why) = match worst.verdict {
        Verdict::Same | Verdict::Moved => return,
        Verdict::Ahead => (Note, "keeps the target's later place".into()),
        Verdict::Outdated => (Pending, "gets the source's place".into()),
        Verdict::InUse => (
            Waits,
            "has members at the target: stop them, or use 'promote --exclude-groups'".into(),
        ),
        Verdict::Dropped => (Blocks, format!("was deleted at the source, or expired: {CHOOSE}")),
        Verdict::Unexplained => (Blocks, format!("may have been reset at the source: {CHOOSE}")),
        Verdict::Disputed => (Blocks, format!("has changed in both clusters: {CHOOSE}")),
    };
    let at = |offset: Option<i64>| offset.map_or("no offset".into(), |it| format!("offset {it}"));
    let (source, target) = (at(worst.source.as_ref().map(|it| it.start)), at(worst.target));
    found.add(
        effect,
        Some(topic),
        format!(
            "in partition {number} of topic {topic}, group {id} has {source} at the source and \
         {target} at the target, and {why}"
        ),
    );
}

/// Copies the groups' settings and places. The copies must have reached those.
pub fn copy(pair: &mut Pair, sides: &Sides, ends: &AllEnds, found: &mut Differences) -> Result<()> {
    let bounds = bounds(ends);
    let mut notes = groups::copy_settings(pair, sides, &bounds)?;
    for (id, is_whole) in sides.copy(&mut pair.target, &bounds, true)? {
        ensure!(is_whole?, "group {id} still changes at the target");
        if sides.source[id].has_members {
            let why = "their later commits aren't copied";
            notes.push(format!("group {id} still has members at the source: {why}"));
        }
    }
    notes.into_iter().for_each(|note| found.add(Note, None, note));
    Ok(())
}
