//! Counts and lists the dead letters of share groups that weren't sent back yet.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Instant;

use anyhow::{Result, anyhow};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use super::bookmark::Bookmark;
use super::describe::{Queues, queues};
use super::leaders::Led;
use crate::cluster::{Cluster, Key};
use crate::group::standing::Standing;
use crate::records::Record;
use crate::topic::offsets::{Offsets, offsets};
use hutong_protocol::kafka::job_fields::{LetterTopic, LetterTopics, bookmark_of};
use hutong_protocol::kafka::queue_headers::of_letter;
use hutong_protocol::model::ids::TopicId;

/// How many letters of a partition are read at most, to find those of one group among others.
const SCAN_OFFSETS_MAX: i64 = 10_000;

/// A number of dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LetterCount {
    pub letters: i64,
    /// Whether there may be fewer, because letters of other groups were counted, too.
    pub is_bound: bool,
}

impl LetterCount {
    fn add(&mut self, letters: i64, topic: &LetterTopic) {
        self.letters += letters;
        self.is_bound |= letters > 0 && topic.is_shared;
    }
}

/// The names of the topics with the dead letters of these groups.
pub fn topics_of(groups: &[Standing]) -> BTreeSet<&str> {
    let topics = groups.iter().flat_map(|group| &group.letters).flat_map(|told| &told.topics);
    topics.map(|topic| topic.name.as_str()).collect()
}

/// Counts a share group's unsent letters, without reading one. `all` are the listed groups in the
/// order of their ids, and `ends` has the [topics of their letters](topics_of). `None` if the count
/// is unknown.
pub fn count(
    cluster: &mut Cluster,
    group: &Standing,
    all: &[Standing],
    ends: &Offsets,
) -> Option<LetterCount> {
    let told = group.letters.as_ref().filter(|told| !told.hides_some)?;
    let id = bookmark_of(&group.id);
    let bookmark = match all.binary_search_by(|listed| listed.id.cmp(&id)) {
        _ if !told.has_bookmark || told.topics.is_empty() => &Queues::new(),
        Ok(at) if all[at].letters.is_some() => &all[at].queues,
        _ => &queues(cluster, &id).ok()?,
    };
    let dead = group.queues.values().filter_map(|queue| queue.state).map(|state| state.dead).sum();
    let mut count = LetterCount::default();
    for topic in &told.topics {
        let name = crate::cluster::topic(&topic.name);
        let mut partitions = ends.range((name.clone(), 0)..=(name, i32::MAX)).peekable();
        partitions.peek()?;
        let unsent = partitions.map(|(key, ends)| match bookmark.get(key) {
            Some(queue) if !queue.error.is_none() => None,
            Some(queue) if queue.state.is_some() => queue.state.map(|state| state.lag),
            _ => ends.as_ref().ok().map(|ends| (ends.records_end - ends.earliest).max(0)),
        });
        let unsent: i64 = unsent.sum::<Option<i64>>()?;
        count.add(if topic.is_shared { unsent.min(dead) } else { unsent }, topic);
    }
    Some(count)
}

/// A dead letter that wasn't sent back.
#[derive(Debug)]
pub struct Letter<T> {
    /// The partition and the offset of the letter itself.
    pub key: Key,
    pub offset: i64,
    /// When the letter was written, in milliseconds since 1970.
    pub died: i64,
    /// Says which job has died, and why.
    pub words: String,
    pub record: T,
}

/// A topic with dead letters, as it was when they were listed.
#[derive(Debug)]
pub struct Extent {
    pub name: String,
    pub id: TopicId,
    /// The end offset of each partition that has unsent letters.
    pub ends: BTreeMap<i32, i64>,
}

/// The unsent dead letters of a share group.
#[derive(Debug)]
pub struct Unsent<T> {
    pub count: LetterCount,
    /// Whether all this leaves out topics that the user may not describe.
    pub hides_some: bool,
    pub topics: Vec<Extent>,
    /// The first letters that the user may read, by topic, partition and offset.
    pub first: Vec<Letter<T>>,
    /// Where the list would go on.
    pub next: Option<(Key, i64)>,
}

/// Which dead letters of a share group are listed.
#[derive(Clone, Debug)]
pub struct Page<'a> {
    pub group: &'a str,
    /// The partition and the offset at which the list begins.
    pub from: Option<(Key, i64)>,
    pub count: usize,
    /// No further records are fetched after this time.
    pub until: Instant,
}

/// Counts a share group's unsent letters, and lists some. `topics` is the metadata of the topics in
/// `told`, and `show` takes what is needed of each letter's record.
pub fn unsent<T>(
    cluster: &mut Cluster,
    page: &Page<'_>,
    told: &LetterTopics,
    topics: &[MetadataResponseTopic],
    show: impl Fn(&Record<'_>) -> T,
) -> Result<Unsent<T>> {
    let bookmark =
        if told.has_bookmark { Bookmark::read(cluster, page.group)? } else { Bookmark::default() };
    let all_ends = offsets(cluster, topics);
    let mut unsent = Unsent {
        count: LetterCount::default(),
        hides_some: told.hides_some,
        topics: Vec::new(),
        first: Vec::new(),
        next: None,
    };
    let by_name = BTreeMap::from_iter(told.topics.iter().map(|topic| (&*topic.name, topic)));
    for (name, topic) in by_name {
        let found =
            topics.iter().find(|found| found.name.as_ref().is_some_and(|own| own.as_str() == name));
        let Some(found) = found.filter(|found| found.error_code == 0) else { continue };
        let id = TopicId(*found.topic_id.as_bytes());
        let mut extent = Extent { name: name.to_owned(), id, ends: BTreeMap::new() };
        for at in Led::all_of(found) {
            let (_, partition) = at.key;
            let ends = all_ends.get(&at.key).and_then(|ends| ends.as_ref().ok());
            let ends = ends.ok_or_else(|| {
                anyhow!("the leader of partition {partition} of topic {name} doesn't answer")
            })?;
            let progress = bookmark.progress(cluster, &at, ends.earliest)?;
            let offsets = progress.from.max(ends.earliest)..ends.records_end;
            let mut letters = progress.unsent(offsets.clone());
            if letters == 0 {
                continue;
            }
            extent.ends.insert(partition, offsets.end);
            let start = match &page.from {
                Some((key, _)) if at.key < *key => offsets.end,
                Some((key, offset)) if at.key == *key => offsets.start.max(*offset),
                _ => offsets.start,
            };
            let mut unread = letters;
            if topic.is_readable && start < offsets.end && unsent.next.is_none() {
                let scanned = start..offsets.end.min(start + SCAN_OFFSETS_MAX);
                let next = at.read(cluster, scanned, false, page.until, |record| {
                    if progress.is_sent(record.offset) {
                        return ControlFlow::Continue(());
                    }
                    unread -= 1;
                    match cause_of(record, page.group) {
                        None => letters -= 1,
                        Some(words) if unsent.first.len() < page.count => {
                            unsent.first.push(Letter {
                                key: at.key.clone(),
                                offset: record.offset,
                                died: record.timestamp,
                                words,
                                record: show(record),
                            });
                        }
                        Some(_) => _ = unsent.next.get_or_insert((at.key.clone(), record.offset)),
                    }
                    // Only a shared topic must be read to be counted.
                    let goes_on = unsent.next.is_none() || topic.is_shared;
                    if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
                if next < offsets.end {
                    unsent.next.get_or_insert((at.key.clone(), next));
                }
            }
            unsent.count.letters += letters - unread;
            unsent.count.add(unread, topic);
        }
        unsent.topics.push(extent);
    }
    Ok(unsent)
}

/// Says which job a letter stands for, and why it has died. `None` if the record is no dead letter
/// of this group.
fn cause_of(letter: &Record<'_>, group: &str) -> Option<String> {
    (of_letter::<String>(letter, "group")? == group).then_some(())?;
    let topic = of_letter::<String>(letter, "topic")?;
    let offset = of_letter::<i64>(letter, "offset")?;
    let partition = of_letter::<i32>(letter, "partition")?;
    let is_rejected =
        of_letter(letter, "message").is_some_and(|why: String| why.contains("rejected"));
    let why = match of_letter::<u16>(letter, "delivery.count") {
        _ if is_rejected => "was rejected".to_owned(),
        Some(1) => "has failed once".to_owned(),
        Some(deliveries) => format!("has failed {deliveries} times"),
        None => "was given up".to_owned(),
    };
    Some(format!("offset {offset} of partition {partition} of {topic} {why}"))
}
