//! Reports how the positions of groups differ between the source and the target cluster, and copies
//! them. A position is a consumer group's committed offset in a partition, or the state of a share
//! group's queue there.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use kafka_protocol::messages::TopicName;

use super::differences::Differences;
use super::differences::Effect::{Blocks, Note, Pending, Waits};
use crate::output::plural;
use hutong_client::cluster::Key;
use hutong_client::group::reset::topic_names;
use hutong_client::mirror::expiry::{Queued, kept_from, waiting_for_queues};
use hutong_client::mirror::groups::{self, Bounds, Compared, Sides, Wins};
use hutong_client::mirror::relation::Relation;
use hutong_client::mirror::survey::{Ends, Pair};
use hutong_client::queue::describe::SHARE;

const CHOOSE: &str = "delete the consumer group at the target to follow the source, or keep the \
                      target's place with 'promote --exclude-groups'";

/// The start and end offsets, in both clusters, of each partition that is compared.
pub type AllEnds = BTreeMap<Key, Ends>;

/// A partition in which a group will find unread records at the target.
struct Unread<'a> {
    group: &'a str,
    topic: TopicName,
    partition: i32,
    /// The first offset that the group hasn't read, and that the source still has.
    next: i64,
}

impl Unread<'_> {
    fn key(&self) -> Key {
        (self.topic.clone(), self.partition)
    }
}

/// The offsets that the source has in each partition.
pub fn bounds(ends: &AllEnds) -> Bounds {
    ends.iter().map(|(key, ends)| (key.clone(), ends.source_start..ends.source_end)).collect()
}

/// Compares the positions of all groups in the partitions of `ends`, and adds each difference to
/// `found`.
pub fn compare(
    pair: &mut Pair,
    sides: &Sides,
    ends: &AllEnds,
    found: &mut Differences,
) -> Result<()> {
    for hidden in groups::hidden(&sides.source) {
        found.add(Blocks, None, format!("{hidden}, so allow that, or use --exclude-groups"));
    }
    let bounds = bounds(ends);
    let mut unread = Vec::new();
    for id in BTreeSet::from_iter(sides.source.keys().chain(sides.target.keys())) {
        if let Some(at_source) = sides.source.get(id).filter(|group| group.reads(&bounds)) {
            for (side, group) in [("source", Some(at_source)), ("target", sides.target.get(id))] {
                let mut unsettled = group.iter().flat_map(|group| &group.unsettled);
                if let Some((topic, _)) = unsettled.find(|key| ends.contains_key(key)) {
                    let why = "is in an open transaction, or waits for a leader";
                    let text = format!("at the {side}, consumer group {id} {why}");
                    found.add(Waits, Some(topic), text);
                }
            }
        }
        let all = sides.compare(id, &bounds);
        for of_topic in all.chunk_by(|left, right| left.topic() == right.topic()) {
            in_topic(id, of_topic, found);
        }
        unread.extend(all.into_iter().filter_map(|compared| unread_in(id, compared, ends)));
    }
    add_unread_losses(pair, sides, &unread, ends, found)
}

/// Returns where a group will go on reading a partition at the target, unless it has read all that
/// is copied.
fn unread_in<'a>(group: &'a str, compared: Compared, ends: &AllEnds) -> Option<Unread<'a>> {
    let start = match compared.relation {
        Relation::Outdated => compared.source?.start,
        _ => compared.target?,
    };
    let Ends { source_start, end, .. } = ends[&compared.key];
    let next = start.max(source_start);
    let (topic, partition) = compared.key;
    (next < end).then_some(Unread { group, topic, partition, next })
}

/// Adds a difference for each group and topic with unread records that the target has already
/// deleted, or that its retention will delete after the promotion.
fn add_unread_losses(
    pair: &mut Pair,
    sides: &Sides,
    unread: &[Unread<'_>],
    ends: &AllEnds,
    found: &mut Differences,
) -> Result<()> {
    let copied = ends.iter().map(|(key, ends)| (key.clone(), ends.start..ends.end)).collect();
    let keys = Vec::from_iter(unread.iter().map(Unread::key));
    let is_queue = |id: &str| {
        let group = sides.source.get(id).or(sides.target.get(id));
        group.is_some_and(|group| group.kind == SHARE)
    };
    let mut queued = Queued::new();
    for unread in unread.iter().filter(|unread| is_queue(unread.group)) {
        let first = queued.entry(unread.key()).or_insert(unread.next);
        *first = unread.next.min(*first);
    }
    let kept = kept_from(&mut pair.target, &topic_names(keys.iter()), &copied, &queued)?;
    let with_jobs = topic_names(queued.keys());
    let waiting_at_source = waiting_for_queues(&mut pair.source, &with_jobs)?;
    let waiting_at_target = waiting_for_queues(&mut pair.target, &with_jobs)?;
    for own in unread.chunk_by(|left, right| left.group == right.group && left.topic == right.topic)
    {
        let unread_before = |first: &dyn Fn(&Key) -> i64| {
            let counts =
                own.iter().map(|unread| (first(&unread.key()) - unread.next).max(0) as usize);
            let count = counts.fold(0, usize::saturating_add);
            (count > 0).then(|| plural(count, "record"))
        };
        let id = own[0].group;
        let topic = own[0].topic.as_str();
        if let Some(records) = unread_before(&|key| ends[key].start) {
            let text = format!(
                "consumer group {id} would skip {records} of topic {topic} that only the copy has \
                 deleted: delete the copy to have it copied anew, or use 'promote --exclude-groups'"
            );
            found.add(Blocks, Some(topic), text);
        } else if let Some(records) = unread_before(&|key| kept.get(key).copied().unwrap_or(0)) {
            let drops_jobs = is_queue(id)
                && waiting_at_source.contains(topic)
                && !waiting_at_target.contains(topic);
            let (effect, cure) = match drops_jobs {
                true => (Blocks, "raise the target's feature level, so that it waits for queues"),
                false => (Note, "a longer retention keeps them"),
            };
            let text = format!(
                "consumer group {id} hasn't read about {records} that the retention of topic \
                 {topic} may delete after the promotion: {cure}"
            );
            found.add(effect, Some(topic), text);
        }
    }
    Ok(())
}

/// Adds the most serious difference that a group has in the partitions of one topic. For a share
/// group, it also warns of finished jobs that the target may deliver again.
fn in_topic(id: &str, all: &[Compared], found: &mut Differences) {
    let Some(worst) = all.iter().rev().max_by_key(|compared| compared.relation) else { return };
    let (topic, number) = &worst.key;
    let topic = topic.as_str();
    let copied = all
        .iter()
        .filter(|compared| matches!(compared.relation, Relation::Same | Relation::Outdated));
    if let repeats @ 1.. = copied.fold(0, |sum, compared| compared.repeats.saturating_add(sum)) {
        let why = "the source only tells where its queues start";
        let jobs = plural(repeats as usize, "finished job");
        let text = format!("share group {id} may run up to {jobs} of topic {topic} again: {why}");
        found.add(Note, Some(topic), text);
    }
    let (effect, why) = match worst.relation {
        Relation::Same | Relation::Moved => return,
        Relation::Ahead => (Note, "keeps the target's later place".into()),
        Relation::Outdated => (Pending, "gets the source's place".into()),
        Relation::InUse => (
            Waits,
            "has members at the target: stop them, or use 'promote --exclude-groups'".into(),
        ),
        Relation::Dropped => (Blocks, format!("was deleted at the source, or expired: {CHOOSE}")),
        Relation::Unexplained => (Blocks, format!("may have been reset at the source: {CHOOSE}")),
        Relation::Disputed => (Blocks, format!("has changed in both clusters: {CHOOSE}")),
    };
    let at = |offset: Option<i64>| {
        offset.map_or("no offset".into(), |offset| format!("offset {offset}"))
    };
    let source = at(worst.source.as_ref().map(|position| position.start));
    let target = at(worst.target);
    let text = format!(
        "in partition {number} of topic {topic}, consumer group {id} has {source} at the source \
         and {target} at the target, and {why}"
    );
    found.add(effect, Some(topic), text);
}

/// Copies the settings and positions of the groups to the target. The records up to those positions
/// must have been copied before.
pub fn copy(pair: &mut Pair, sides: &Sides, ends: &AllEnds, found: &mut Differences) -> Result<()> {
    let bounds = bounds(ends);
    let mut notes = groups::copy_settings(pair, sides, &bounds, Wins::Source)?;
    for (id, is_whole) in sides.copy(&mut pair.target, &bounds, true)? {
        ensure!(is_whole?, "consumer group {id} still changes at the target");
        if sides.source[id].has_members {
            let why = "their later commits aren't copied";
            notes.push(format!("consumer group {id} still has members at the source: {why}"));
        }
    }
    for note in notes {
        found.add(Note, None, note);
    }
    Ok(())
}
