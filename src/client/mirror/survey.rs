//! The topics of both clusters, and the ends of their partitions.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{MetadataResponse, TopicName};
use uuid::Uuid;

use crate::cluster::{self, Cluster, Key, metadata_request};
use crate::connection::explained;
use crate::topic::offsets::{EARLIEST, LATEST, list_offsets};
use hutong_protocol::kafka::mirror::{OFFSET_END, source_of};
use hutong_protocol::kafka::mirror_fields::{MIRROR_TAG, Memory};
use hutong_protocol::model::release::FeatureLevel;

/// The longest value that a setting may have.
const MARK_BYTES_MAX: usize = 1024;

/// Why a topic is [`State::Deleted`].
pub const DELETED: &str =
    "it was promoted and then deleted, so only 'hutong mirror run --anew' copies it again";
const GONE: &str = "the source has no such topic any more, or hides it: keep the copy with \
                    'hutong mirror promote --force', or delete it with all its records";
const REMADE: &str = "the source's topic isn't the one that was copied, but was made anew or is of \
                      another cluster: keep the copy with 'hutong mirror promote --force', or \
                      delete it with all its records to have the new one copied";

/// The two clusters.
pub struct Pair {
    pub source: Cluster,
    pub target: Cluster,
}

/// How a topic of the target stands to the source's of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The target has none.
    New,
    Mirrored,
    /// It is open to producers: it never was a copy, or was promoted below level 4.
    Open,
    Promoted,
    /// It was promoted, and deleted later.
    Deleted,
    /// It is a copy that can't go on, for this reason.
    Stopped(&'static str),
}

impl State {
    /// Whether the target has a copy, which may have stopped.
    pub fn is_copy(self) -> bool {
        matches!(self, State::Mirrored | State::Stopped(_))
    }

    /// Whether a mirror leaves the topic to the target.
    pub fn is_left(self) -> bool {
        matches!(self, State::Open | State::Promoted | State::Deleted)
    }
}

/// A topic of the source, or a copy of one.
#[derive(Debug)]
pub struct Topic {
    pub name: TopicName,
    pub state: State,
    /// The source's cluster id and topic id.
    pub origin: String,
    /// The options of the mirror that has created its copy, unless they were the defaults.
    pub options: String,
    /// How many partitions it has at the source. If it is stopped, how many the copy has.
    pub partitions: usize,
    /// If it is mirrored, the partitions that both have. If it is no copy, the source's.
    pub parts: Vec<Part>,
}

/// A partition in both clusters.
#[derive(Clone, Debug)]
pub struct Part {
    pub key: Key,
    pub source: Place,
    pub copy: Option<Place>,
    /// When the copy was created, in milliseconds since 1970.
    pub since_ms: i64,
    /// The last end of the source that a running mirror has seen the copy reach.
    pub reached: DatedEnd,
}

/// The end that a source had at a time.
#[derive(Clone, Copy, Debug, Default)]
pub struct DatedEnd {
    pub end: i64,
    pub at_ms: i64,
}

impl DatedEnd {
    /// Forgets it if the copy ends before it, as after a restore of the target.
    pub(super) fn within(self, ends: Ends) -> DatedEnd {
        if self.end <= ends.end { self } else { DatedEnd::default() }
    }
}

/// A partition in one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub topic_id: Uuid,
    /// Negative if it has none.
    pub leader: i32,
    pub epoch: i32,
}

/// Where a partition and its copy begin and end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    pub source_start: i64,
    pub start: i64,
    pub end: i64,
    pub source_end: i64,
}

impl Ends {
    /// How many offsets are left to copy.
    pub fn lag(&self) -> i64 {
        (self.source_end - self.end.max(self.source_start)).max((self.source_end > self.end).into())
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of topic {}", self.key.1, self.key.0.as_str())
    }
}

/// The partitions of the mirrored topics.
pub fn mirrored(topics: &[Topic]) -> Vec<&Part> {
    topics.iter().filter(|it| it.state == State::Mirrored).flat_map(|it| &it.parts).collect()
}

/// These topics or all, and what the cluster remembers. Kafka and earlier releases tell no memory.
pub(super) fn with_memory(
    cluster: &mut Cluster,
    topics: Option<&[String]>,
) -> Result<(MetadataResponse, Option<Memory>)> {
    let request = metadata_request(topics, false);
    let told = cluster.send_metadata(&request.with_unknown_tagged_field(MIRROR_TAG, "".into()))?;
    let memory = told.unknown_tagged_fields.get(&MIRROR_TAG).map(|it| Memory::decode(it));
    Ok((told, memory.transpose()?))
}

/// Whether a target remembers what was copied and promoted.
pub fn remembers(target: &mut Cluster) -> Result<bool> {
    Ok(with_memory(target, Some(&[]))?.1.is_some_and(|it| it.level >= FeatureLevel::MOVES))
}

impl Pair {
    /// The wanted topics, by their names. Kafka's internal ones are never among them.
    pub fn survey(&mut self, is_wanted: &dyn Fn(&str) -> bool) -> Result<Vec<Topic>> {
        let by_name = |topics: Vec<MetadataResponseTopic>| {
            let wanted = topics.into_iter().filter(|it| !it.is_internal).filter_map(|it| {
                // A copy of the name doesn't keep the response in memory.
                Some((cluster::topic(it.name.as_ref().filter(|name| is_wanted(name))?), it))
            });
            BTreeMap::from_iter(wanted)
        };
        let (target, memory) =
            with_memory(&mut self.target, None).context("can't ask the target")?;
        let source = self.source.metadata(None).context("can't ask the source")?;
        let cluster_id = format!("{}/", source.cluster_id.as_deref().unwrap_or_default());
        let (mut copies, mut all) = (by_name(target.topics), Vec::new());
        for (name, topic) in by_name(source.topics) {
            let (origin, copy) = (format!("{cluster_id}{}", topic.topic_id), copies.remove(&name));
            let promoted = memory.as_ref().and_then(|it| it.promoted.get(name.as_str()));
            let was_promoted = promoted == Some(&origin);
            all.push(Topic::new(name, origin, &topic, copy.as_ref(), was_promoted));
        }
        for (name, copy) in copies {
            if let Some(origin) = source_of(&copy).filter(|it| it.starts_with(&cluster_id)) {
                let (state, partitions) = (State::Stopped(GONE), copy.partitions.len());
                let (origin, options) = (origin.into(), String::new());
                all.push(Topic { name, state, origin, options, partitions, parts: vec![] });
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// The ends of these partitions, or why they aren't known.
    pub fn ends(&mut self, parts: &[&Part]) -> Vec<Result<Ends, String>> {
        let mut found = vec![Ok([0; 4]); parts.len()];
        // A mirror may be writing. In this order, the copy's end only lies outside of the source's
        // offsets if it truly has.
        let questions = [(true, EARLIEST), (false, EARLIEST), (false, LATEST), (true, LATEST)];
        for (nth, (is_source, time)) in questions.into_iter().enumerate() {
            let (cluster, side) = match is_source {
                true => (&mut self.source, "source"),
                false => (&mut self.target, "target"),
            };
            let open = parts.iter().enumerate().filter(|(at, _)| found[*at].is_ok());
            let place = |part: &Part| if is_source { Some(part.source) } else { part.copy };
            let open = open.filter_map(|(at, part)| Some((place(part)?.leader, at)));
            for (leader, own) in by_leader(open) {
                let keys = Vec::from_iter(own.iter().map(|at| parts[*at].key.clone()));
                for (at, told) in own.into_iter().zip(offsets(cluster, leader, &keys, time)) {
                    match (told, &mut found[at]) {
                        (Ok(offset), Ok(all)) => all[nth] = offset,
                        (Err(why), all) => *all = Err(format!("at the {side}, {why}")),
                        _ => {}
                    }
                }
            }
        }
        let ends = |[source_start, start, end, source_end]: [i64; 4]| Ends {
            source_start,
            start,
            end,
            source_end,
        };
        found.into_iter().map(|it| it.map(ends)).collect()
    }
}

fn offsets(
    cluster: &mut Cluster,
    leader: i32,
    keys: &[Key],
    time: i64,
) -> Vec<Result<i64, String>> {
    let told = match leader {
        ..0 => Err("it has no leader".to_owned()),
        _ => list_offsets(cluster, leader, keys, time, false).map_err(|why| format!("{why:#}")),
    };
    let offset = |key| match told.as_ref().map_err(Clone::clone)?.get(key) {
        Some(it) if it.error_code != 0 => Err(explained(it.error_code)),
        Some(it) if (0..OFFSET_END).contains(&it.offset) => Ok(it.offset),
        _ => Err("its leader tells no valid offset".to_owned()),
    };
    keys.iter().map(offset).collect()
}

/// Sorts items by the broker that must be asked about them.
pub(super) fn by_leader<T>(items: impl Iterator<Item = (i32, T)>) -> BTreeMap<i32, Vec<T>> {
    let mut sorted = BTreeMap::<_, Vec<_>>::new();
    items.for_each(|(leader, item)| sorted.entry(leader).or_default().push(item));
    sorted
}

impl Topic {
    fn new(
        name: TopicName,
        origin: String,
        source: &MetadataResponseTopic,
        copy: Option<&MetadataResponseTopic>,
        was_promoted: bool,
    ) -> Topic {
        let mark = copy.and_then(source_of).map(|it| it.rsplit_once('@').unwrap_or((it, "")));
        let (state, counted) = match (copy, mark) {
            (None, _) if was_promoted => (State::Deleted, source),
            (None, _) => (State::New, source),
            (_, None) if was_promoted => (State::Promoted, source),
            (_, None) => (State::Open, source),
            (_, Some((of, _))) if of == origin => (State::Mirrored, source),
            (Some(copy), _) => (State::Stopped(REMADE), copy),
        };
        let rest = mark.map_or("", |(_, rest)| rest);
        let (since, options) = rest.split_once(' ').unwrap_or((rest, ""));
        let (since_ms, options) = (since.parse().unwrap_or(0), options.to_owned());
        let copies = copy.map(places).unwrap_or_default();
        let parts = places(source).into_iter().filter_map(|(number, source)| {
            let (copy, reached) = (copies.get(&number).copied(), DatedEnd::default());
            let counts = matches!(state, State::New | State::Open | State::Promoted)
                || state == State::Mirrored && copy.is_some();
            counts.then(|| Part { key: (name.clone(), number), source, copy, since_ms, reached })
        });
        Topic {
            parts: parts.collect(),
            name,
            state,
            origin,
            options,
            partitions: counted.partitions.len(),
        }
    }

    /// The value of `hutong.mirror.source` for a copy that is created at this time. The `options`
    /// have no '@', and are left out if they don't fit.
    pub(super) fn mark(&self, now_ms: i64, options: &str) -> String {
        let mark = format!("{}@{now_ms}", self.origin);
        let fits = !options.is_empty() && mark.len() + options.len() < MARK_BYTES_MAX;
        if fits { format!("{mark} {options}") } else { mark }
    }
}

fn places(topic: &MetadataResponseTopic) -> BTreeMap<i32, Place> {
    let all = topic.partitions.iter().map(|it| {
        let (topic_id, leader, epoch) = (topic.topic_id, *it.leader_id, it.leader_epoch);
        (it.partition_index, Place { topic_id, leader, epoch })
    });
    all.collect()
}
