//! The topics of both clusters, and the ends of their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Context, Result};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{MetadataResponse, TopicName};
use uuid::Uuid;

use crate::cluster::{self, Cluster, Key, metadata_request};
use crate::command_line::UsageError;
use crate::connection::{check, code_of, explained, is_denial};
use crate::settings::{Of, value_of, values};
use crate::topic::offsets::{EARLIEST, LATEST, list_offsets};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::{OFFSET_END, source_of};
use hutong_protocol::kafka::mirror_fields::{MIRROR_TAG, Memory};
use hutong_protocol::model::letters;

/// The most bytes that the value of the `hutong.mirror.source` setting may have.
const MARK_BYTES_MAX: usize = 1024;

/// Why a topic is [`State::Deleted`].
pub const DELETED: &str =
    "it was promoted and then deleted, so only 'hutong mirror run --anew' copies it again";
const GONE: &str = "the source has no such topic any more, or hides it: keep the copy with \
                    'hutong mirror promote --force', or delete it with all its records";
const REMADE: &str = "the source's topic isn't the one that was copied, but was made anew or is of \
                      another cluster: keep the copy with 'hutong mirror promote --force', or \
                      delete it with all its records to have the new one copied";

/// The connections to a mirror's source cluster and target cluster.
pub struct Pair {
    pub source: Cluster,
    pub target: Cluster,
    /// What the copies note in place of the source's cluster id, if the source serves a backup.
    pub source_name: Option<String>,
    letter_topics: LetterTopics,
}

/// Remembers which of a cluster's topics it has made for dead letters. That never changes for a
/// topic, so each is only asked about once.
#[derive(Default)]
pub struct LetterTopics {
    /// The topic of the jobs, if there is one, by the id of each topic whose name might fit.
    known: BTreeMap<Uuid, Option<String>>,
}

/// The relation between a topic of the source and the target's topic of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The target has no topic of this name.
    New,
    Mirrored,
    /// The target's topic is open to producers: it never was mirrored, or was promoted below
    /// feature level 4.
    Open,
    Promoted,
    /// The topic was promoted, and later deleted at the target.
    Deleted,
    /// The topic was mirrored, but can't be any longer, for this reason.
    Stopped(&'static str),
}

impl State {
    /// Whether the target has a copy, which may have stopped.
    pub fn is_copy(self) -> bool {
        matches!(self, State::Mirrored | State::Stopped(_))
    }

    /// Whether the topic belongs to the target alone, so that a mirror doesn't touch it.
    pub fn is_left(self) -> bool {
        matches!(self, State::Open | State::Promoted | State::Deleted)
    }
}

/// What decides whether a mirror's options choose a topic.
#[derive(Clone, Copy, Debug)]
pub struct TopicTraits<'a> {
    pub name: &'a str,
    /// For a topic that the source has made for dead letters, the topic of their jobs. Its user
    /// hasn't named it, so it is copied and promoted together with that topic.
    pub jobs: Option<&'a str>,
}

/// A topic of the source, or a copy of one.
#[derive(Debug)]
pub struct Topic {
    pub name: TopicName,
    /// See [`TopicTraits::jobs`].
    jobs: Option<String>,
    pub state: State,
    /// The source's cluster id and topic id.
    pub origin: String,
    /// The options of the mirror that has created the topic at the target, unless they were the
    /// defaults.
    pub options: String,
    /// How many partitions the topic has at the source, or at the target if the mirroring has
    /// stopped.
    pub partitions: usize,
    /// How many replicas a new copy gets. `None` stands for the target's default.
    pub replicas: Option<i16>,
    /// For a mirrored topic, the partitions that both clusters have. For a new, open or promoted
    /// topic, the source's partitions. Otherwise empty.
    pub parts: Vec<PartitionPair>,
}

/// A partition of the source, together with its copy at the target if there is one.
#[derive(Clone, Debug)]
pub struct PartitionPair {
    pub key: Key,
    pub source: Location,
    pub copy: Option<Location>,
    /// When the copy was created, in milliseconds since 1970.
    pub since_ms: i64,
    /// The last end of the source that a running mirror has seen the copy reach.
    pub reached: DatedEnd,
}

impl PartitionPair {
    /// The name of the partition's topic, which is the same in both clusters.
    pub fn topic(&self) -> &TopicName {
        let (topic, _) = &self.key;
        topic
    }

    /// The partition's number within its topic.
    pub fn number(&self) -> i32 {
        let (_, number) = self.key;
        number
    }
}

/// The end offset that a partition of the source had at a certain time.
#[derive(Clone, Copy, Debug, Default)]
pub struct DatedEnd {
    pub end: i64,
    pub at_ms: i64,
}

impl DatedEnd {
    /// Returns this end offset of the source if the target's partition still reaches it, and the
    /// default otherwise. A restore of the target from a backup may have shortened the partition.
    pub(super) fn within(self, ends: Ends) -> DatedEnd {
        if self.end <= ends.end { self } else { DatedEnd::default() }
    }
}

/// The topic id and the leader of a partition in one cluster, as a request needs them.
#[derive(Clone, Copy, Debug)]
pub struct Location {
    pub topic_id: Uuid,
    /// The leader's broker id, which is negative if the partition has no leader.
    pub leader: i32,
    pub epoch: i32,
}

/// The start and end offsets of a partition at the source, and of its copy at the target.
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

impl fmt::Display for PartitionPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of topic {}", self.number(), self.topic().as_str())
    }
}

/// The partitions of the mirrored topics.
pub fn mirrored(topics: &[Topic]) -> Vec<&PartitionPair> {
    topics
        .iter()
        .filter(|topic| topic.state == State::Mirrored)
        .flat_map(|topic| &topic.parts)
        .collect()
}

/// Requests the metadata of these topics or of all, together with the cluster's record of promoted
/// topics. Kafka has no such record.
pub(super) fn with_memory(
    cluster: &mut Cluster,
    topics: Option<&[String]>,
) -> Result<(MetadataResponse, Option<Memory>)> {
    let request = metadata_request(topics, false);
    let told = cluster.send_metadata(&request.with_unknown_tagged_field(MIRROR_TAG, "".into()))?;
    let memory = told.unknown_tagged_fields.get(&MIRROR_TAG).map(|field| Memory::decode(field));
    Ok((told, memory.transpose()?))
}

/// Checks that a cluster can be a mirror's target.
///
/// # Errors
/// A [`UsageError`] if it doesn't run Hutong, or if its feature level is too low.
pub fn check_target(target: &mut Cluster) -> Result<()> {
    let (_, memory) = with_memory(target, Some(&[])).context("can't ask the target")?;
    let checked = match memory {
        Some(memory) => memory.level.check_floor(),
        None => Err("--bootstrap must name a Hutong cluster of release 0.6.0 or later".into()),
    };
    checked.map_err(|why| UsageError(format!("the target takes no mirrors: {why}")).into())
}

/// Where a topic of the target has come from.
#[derive(Debug, PartialEq, Eq)]
pub enum Descent {
    /// It is a copy of this origin. See [`Topic::origin`].
    Copy(String),
    /// A copy of this origin was promoted under the topic's name. The topic may be a later one.
    Promoted(String),
    Own,
}

/// Tells where each of these topics has come from, if the target has it. It needs no source.
pub fn descents(target: &mut Cluster, names: &[String]) -> Result<BTreeMap<String, Descent>> {
    let told = target.metadata(Some(names))?;
    // Only a listing of all topics names the promoted ones.
    let (_, memory) = with_memory(target, None)?;
    let mut promoted = memory.map(|memory| memory.promoted).unwrap_or_default();
    let mut found = BTreeMap::new();
    for topic in &told.topics {
        let name = topic.name.clone().unwrap_or_default().to_string();
        if ErrorCode(topic.error_code) == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            continue;
        }
        check(topic.error_code, None).with_context(|| format!("topic {name}"))?;
        let descent = match source_of(topic) {
            Some(mark) => Descent::Copy(mark.rsplit_once('@').map_or(mark, |(of, _)| of).into()),
            None => promoted.remove(&name).map_or(Descent::Own, Descent::Promoted),
        };
        found.insert(name, descent);
    }
    Ok(found)
}

/// Counts the topics among `names` that a target cluster has opened to producers, also if it has
/// deleted them since. It needs no source.
pub(super) fn count_promoted(target: &mut Cluster, names: &BTreeSet<String>) -> Result<usize> {
    let (told, memory) = with_memory(target, None).context("can't ask the target")?;
    let open =
        told.topics.iter().filter(|topic| topic.error_code == 0 && source_of(topic).is_none());
    let open = BTreeSet::from_iter(open.filter_map(|topic| Some(topic.name.as_ref()?.as_str())));
    let was_promoted =
        |name: &str| memory.as_ref().is_some_and(|memory| memory.promoted.contains_key(name));
    Ok(names.iter().filter(|name| open.contains(name.as_str()) || was_promoted(name)).count())
}

impl LetterTopics {
    /// Finds those among a cluster's `topics` that it has made for dead letters. Returns the topic
    /// of the jobs by the name of each.
    pub fn among(
        &mut self,
        cluster: &mut Cluster,
        topics: &[MetadataResponseTopic],
    ) -> Result<BTreeMap<String, String>> {
        let ids =
            topics.iter().filter_map(|topic| Some((topic.name.as_ref()?.as_str(), topic.topic_id)));
        let ids = BTreeMap::from_iter(ids.filter(|(name, _)| name.starts_with(letters::PREFIX)));
        // Kafka before 2.8 has no ids, and no such topics either.
        let present = BTreeSet::from_iter(ids.values().filter(|id| !id.is_nil()));
        self.known.retain(|id, _| present.contains(id));
        let unknown =
            ids.iter().filter(|(_, id)| present.contains(id) && !self.known.contains_key(id));
        let asked = Vec::from_iter(unknown.map(|(name, _)| Of::Topic(name)));
        for (name, told) in values(cluster, &asked, Some(&[letters::GROUP, letters::SOURCES]))? {
            // No topic is copied whose settings the user may not read.
            if told.as_ref().is_err_and(|why| code_of(why).is_some_and(is_denial)) {
                continue;
            }
            let told = told.with_context(|| format!("can't read the settings of topic {name}"))?;
            let is_automatic = value_of(&told, letters::GROUP).is_some_and(|id| !id.is_empty());
            let sources = value_of(&told, letters::SOURCES);
            // Such a topic isn't copied either, and is asked about again.
            if sources.is_some_and(letters::hides_some) {
                continue;
            }
            let jobs = sources.and_then(|all| all.split(',').next());
            let jobs = jobs.filter(|_| is_automatic).map(str::to_owned);
            self.known.extend(ids.get(name.as_str()).map(|id| (*id, jobs)));
        }
        let jobs = |(name, id): (&str, Uuid)| Some((name.into(), self.known.get(&id)?.clone()?));
        Ok(ids.into_iter().filter_map(jobs).collect())
    }
}

impl Pair {
    pub fn new(source: Cluster, target: Cluster) -> Pair {
        Pair { source, target, source_name: None, letter_topics: LetterTopics::default() }
    }

    /// Reads the wanted topics of both clusters, and returns them sorted by name. Kafka's internal
    /// topics are never among them.
    pub fn survey(&mut self, is_wanted: &dyn Fn(TopicTraits<'_>) -> bool) -> Result<Vec<Topic>> {
        let (target, memory) =
            with_memory(&mut self.target, None).context("can't ask the target")?;
        let source = self.source.metadata(None).context("can't ask the source")?;
        let jobs = self.letter_topics.among(&mut self.source, &source.topics);
        let jobs = jobs.context("can't ask the source")?;
        let is_wanted =
            |name: &str| is_wanted(TopicTraits { name, jobs: jobs.get(name).map(String::as_str) });
        let by_name = |topics: Vec<MetadataResponseTopic>| {
            let wanted =
                topics.into_iter().filter(|topic| !topic.is_internal).filter_map(|topic| {
                    // The name is copied, because a slice of the response would keep all of it in
                    // memory.
                    Some((
                        cluster::topic(topic.name.as_ref().filter(|name| is_wanted(name))?),
                        topic,
                    ))
                });
            BTreeMap::from_iter(wanted)
        };
        let cluster_id = self.source_name.as_deref().or(source.cluster_id.as_deref());
        let cluster_id = format!("{}/", cluster_id.unwrap_or_default());
        let mut copies = by_name(target.topics);
        let mut all = Vec::new();
        for (name, topic) in by_name(source.topics) {
            let origin = format!("{cluster_id}{}", topic.topic_id);
            let copy = copies.remove(&name);
            let promoted = memory.as_ref().and_then(|memory| memory.promoted.get(name.as_str()));
            let was_promoted = promoted == Some(&origin);
            let jobs = jobs.get(name.as_str()).cloned();
            all.push(Topic {
                jobs,
                ..Topic::new(name, origin, &topic, copy.as_ref(), was_promoted)
            });
        }
        for (name, copy) in copies {
            if let Some(origin) = source_of(&copy).filter(|origin| origin.starts_with(&cluster_id))
            {
                all.push(Topic {
                    name,
                    jobs: None,
                    state: State::Stopped(GONE),
                    origin: origin.into(),
                    options: String::new(),
                    partitions: copy.partitions.len(),
                    replicas: None,
                    parts: Vec::new(),
                });
            }
        }
        all.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(all)
    }

    /// Requests the start and end offsets of these partitions in both clusters. Returns them, or
    /// the reason why they aren't known.
    pub fn ends(&mut self, parts: &[&PartitionPair]) -> Vec<Result<Ends, String>> {
        let mut found = vec![Ok([0; 4]); parts.len()];
        // A mirror may be writing meanwhile. The target's offsets are requested after the source's
        // start offset and before its end offset. So the target's end never wrongly seems to lie
        // outside the source's log.
        let questions = [(true, EARLIEST), (false, EARLIEST), (false, LATEST), (true, LATEST)];
        for (nth, (is_source, time)) in questions.into_iter().enumerate() {
            let (cluster, side) = match is_source {
                true => (&mut self.source, "source"),
                false => (&mut self.target, "target"),
            };
            let open = parts.iter().enumerate().filter(|(at, _)| found[*at].is_ok());
            let location =
                |part: &PartitionPair| if is_source { Some(part.source) } else { part.copy };
            let open = open.filter_map(|(at, part)| Some((location(part)?.leader, at)));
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
        found.into_iter().map(|offsets| offsets.map(ends)).collect()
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
        Some(partition) if partition.error_code != 0 => Err(explained(partition.error_code)),
        Some(partition) if (0..OFFSET_END).contains(&partition.offset) => Ok(partition.offset),
        _ => Err("its leader tells no valid offset".to_owned()),
    };
    keys.iter().map(offset).collect()
}

/// Groups items by the id of the broker that must be asked about them.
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
        let mark = copy.and_then(source_of).map(|mark| mark.rsplit_once('@').unwrap_or((mark, "")));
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
        let since_ms = since.parse().unwrap_or(0);
        let options = options.to_owned();
        let copies = copy.map(locations).unwrap_or_default();
        let parts = locations(source).into_iter().filter_map(|(number, source)| {
            let copy = copies.get(&number).copied();
            let reached = DatedEnd::default();
            let is_listed = matches!(state, State::New | State::Open | State::Promoted)
                || state == State::Mirrored && copy.is_some();
            is_listed.then(|| PartitionPair {
                key: (name.clone(), number),
                source,
                copy,
                since_ms,
                reached,
            })
        });
        Topic {
            parts: parts.collect(),
            name,
            jobs: None,
            state,
            origin,
            options,
            partitions: counted.partitions.len(),
            replicas: None,
        }
    }

    pub fn named(&self) -> TopicTraits<'_> {
        TopicTraits { name: &self.name, jobs: self.jobs.as_deref() }
    }

    /// Builds the value of `hutong.mirror.source` for a topic that is created at the target now.
    /// `options` must not contain '@', and are left out if the value would get too long.
    pub(super) fn mark(&self, now_ms: i64, options: &str) -> String {
        let mark = format!("{}@{now_ms}", self.origin);
        let fits = !options.is_empty() && mark.len() + options.len() < MARK_BYTES_MAX;
        if fits { format!("{mark} {options}") } else { mark }
    }
}

fn locations(topic: &MetadataResponseTopic) -> BTreeMap<i32, Location> {
    let all = topic.partitions.iter().map(|partition| {
        let location = Location {
            topic_id: topic.topic_id,
            leader: *partition.leader_id,
            epoch: partition.leader_epoch,
        };
        (partition.partition_index, location)
    });
    all.collect()
}
