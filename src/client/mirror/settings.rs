//! Creates the copies of topics, and keeps their partitions and settings like the source's.

use std::collections::BTreeMap;

use anyhow::{Context, Error, Result, bail};
use kafka_protocol::messages::DescribeLogDirsRequest;

use super::inherited::{Defaults, is_default, is_retention};
use super::survey::{Pair, State, Topic};
use crate::access::are_acls_on;
use crate::cluster::Cluster;
use crate::command_line::UsageError;
use crate::connection::{check, code_of};
use crate::records::now_ms;
use crate::settings::{
    Described, Of, RESOURCES_PER_REQUEST, SOURCE_TOPIC, alter, validate, value_of, values,
};
use crate::topic::change::{NewTopic, add_partitions, create};
use crate::topic::settings::{equal_to_defaults, own_value};
use hutong_protocol::kafka::bucket_fields::BucketHealth;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;
use hutong_protocol::model::{MIRROR_EPOCH, MIRROR_EPOCH_LAG, MIRROR_SOURCE, letters};

const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
const TIERING: &str = "remote.storage.enable";

/// The topic settings that are copied even if the source's topic only inherits them from its
/// brokers, because the target's defaults may differ. `inherited` does that for retention.
const IN_EFFECT: [&str; 8] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    MAX_MESSAGE_BYTES,
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
];

/// The topic settings that describe a copy. A source that is a copy itself has other values.
const OF_COPY: [&str; 2] = [MIRROR_SOURCE, MIRROR_EPOCH];

/// The result of creating or updating some mirrored topics at the target.
#[derive(Debug, Default)]
pub struct Followed {
    /// Whether a topic or a partition was created at the target.
    pub has_grown: bool,
    /// A message for each setting that can't be copied.
    pub notes: Vec<String>,
    /// Why topics couldn't be created or changed, by their names.
    pub failed: BTreeMap<String, String>,
}

/// Creates the topics that the target lacks, and updates the partitions and settings of the
/// mirrored ones. With `dry`, the target only validates the creation. `options` are the mirror's
/// encoded options, which are stored in each new topic.
///
/// # Errors
/// Fails if a request to a cluster gets no response, or with a [`UsageError`] if the target doesn't
/// accept mirrored topics.
pub fn follow(pair: &mut Pair, topics: &[&Topic], options: &str, dry: bool) -> Result<Followed> {
    let mut followed = Followed::default();
    if topics.is_empty() {
        return Ok(followed);
    }
    let defaults = Defaults::read(&mut pair.target)?;
    let mut tiered = Vec::new();
    for some in topics.chunks(RESOURCES_PER_REQUEST) {
        let names = Vec::from_iter(some.iter().map(|topic| Of::Topic(&topic.name)));
        let mut sources = values(&mut pair.source, &names, None)?;
        let mut copies = values(&mut pair.target, &names, None)?;
        for topic in some {
            let name = topic.name.as_str();
            let target = &mut pair.target;
            let own = |all: &mut BTreeMap<String, Result<_>>, side| {
                let told = all.remove(name).context("the answer leaves them out").flatten();
                told.with_context(|| format!("can't read its settings at the {side}"))
            };
            let source = own(&mut sources, "source").and_then(with_all_sources);
            let source = source.map(|source| defaults.translate(source));
            if source.as_ref().is_ok_and(|source| value_of(source, TIERING) == Some("true")) {
                tiered.push(*topic);
            }
            let done = source.and_then(|source| match topic.state {
                State::New | State::Deleted => {
                    followed.create(target, topic, &source, options, dry)
                }
                _ => followed.change(target, topic, &source, &own(&mut copies, "target")?),
            });
            match done {
                Err(error) if code_of(&error).is_none() => return Err(error),
                Err(error) => _ = followed.failed.insert(name.to_owned(), format!("{error:#}")),
                Ok(()) => {}
            }
        }
    }
    followed.note_tiering(&mut pair.target, &tiered);
    Ok(followed)
}

/// Fails if the list of a topic's sources lacks some. Its copy would give dead letters to the wrong
/// readers.
fn with_all_sources(settings: Vec<Described>) -> Result<Vec<Described>> {
    if value_of(&settings, letters::SOURCES).is_some_and(letters::hides_some) {
        check(ErrorCode::TOPIC_AUTHORIZATION_FAILED.code(), None)
            .context("it has dead letters of a topic that the user may not read")?;
    }
    Ok(settings)
}

/// Whether a cluster has a bucket. `None` if it doesn't say, as to a user who may not describe it.
fn has_bucket(cluster: &mut Cluster) -> Option<bool> {
    // Only the first shard of a node tells of the bucket, and the controller is one.
    let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    let answer = cluster.controller().ok()?.send(&request).ok()?;
    let health = BucketHealth::of(answer.results.first()?);
    Some(health.is_some_and(|health| !health.address.is_empty()))
}

/// Finds the mirrored topics whose settings would make the target keep or deliver other records
/// than the source. Returns each topic's name, and a message about one such setting. A value that
/// the target would refuse is ignored.
pub fn differing<'a>(pair: &mut Pair, copies: &[&'a Topic]) -> Result<Vec<(&'a str, String)>> {
    let defaults = Defaults::read(&mut pair.target)?;
    let mut found = Vec::new();
    for some in copies.chunks(RESOURCES_PER_REQUEST) {
        let names = Vec::from_iter(some.iter().map(|topic| Of::Topic(&topic.name)));
        let mut sources = values(&mut pair.source, &names, None)?;
        let targets = values(&mut pair.target, &names, None)?;
        for topic in some {
            let id = topic.name.as_str();
            let (Some(Ok(source)), Some(Ok(copy))) = (sources.remove(id), targets.get(id)) else {
                found.push((id, format!("the settings of topic {id} can't be read on both sides")));
                continue;
            };
            let source = defaults.translate(source);
            // The defaults are compared as the retention that they result in.
            let mut compared = source.iter().filter(|setting| !is_default(&setting.name));
            found.extend(compared.find_map(|setting| {
                let name = setting.name.as_str();
                let wanted = Followed::default().wanted(topic, setting);
                if is_retention(name) && wanted.is_none() && own_value(copy, name).is_some() {
                    let text = format!(
                        "topic {id} inherits {name} at the source, and has its own at the target: \
                         'hutong mirror run' must remove that, or set the same in both"
                    );
                    return Some((id, text));
                }
                let inherited = setting.value.as_deref().filter(|_| is_retention(name));
                let there = wanted.or(inherited.map(str::to_owned))?;
                let here = value_of(copy, name)?;
                let affects_records =
                    IN_EFFECT.contains(&name) || is_retention(name) || name.starts_with("hutong.");
                if !affects_records || there == here {
                    return None;
                }
                let trial = validate(&mut pair.target, Of::Topic(id), [(name, Some(&*there))]);
                if trial.is_err_and(|why| is_refusal(&why)) {
                    return None;
                }
                let text = format!(
                    "topic {id} has {name}={there} at the source and {here} at the target: \
                     'hutong mirror run' must copy that, or set the same in both"
                );
                Some((id, text))
            }));
        }
    }
    Ok(found)
}

/// Lets copies inherit the settings that their sources inherit, where the target's default is the
/// same. A mirror that still runs would undo that.
pub fn inherit_again(pair: &mut Pair, names: &[String]) -> Result<()> {
    for some in names.chunks(RESOURCES_PER_REQUEST) {
        let topics = Vec::from_iter(some.iter().map(|name| Of::Topic(name)));
        let sources = values(&mut pair.source, &topics, Some(&IN_EFFECT))?;
        for (name, mut needless) in equal_to_defaults(&mut pair.target, some, &IN_EFFECT)? {
            let Some(Ok(source)) = sources.get(&name) else { continue };
            needless.retain(|setting| own_value(source, setting).is_none());
            if !needless.is_empty() {
                let changes = needless.iter().map(|setting| (setting.as_str(), None));
                alter(&mut pair.target, Of::Topic(&name), changes)?;
            }
        }
    }
    Ok(())
}

/// The value that a copy's [`MIRROR_EPOCH`] should get, unless the `noted` one is near enough. A
/// promotion needs it to get above the leader epochs that clients have seen in either cluster.
fn epoch_to_note(topic: &Topic, noted: i32) -> Option<String> {
    let locations = topic.parts.iter().flat_map(|part| [Some(part.source), part.copy]).flatten();
    let highest = locations.map(|location| location.epoch).max()?;
    (highest.saturating_sub(noted) > MIRROR_EPOCH_LAG).then(|| highest.to_string())
}

fn is_refusal(error: &Error) -> bool {
    code_of(error) == Some(ErrorCode::INVALID_CONFIG)
}

impl Followed {
    fn note(&mut self, topic: &Topic, setting: &str, why: impl std::fmt::Display) {
        self.notes
            .push(format!("{setting} of topic {} is left behind: {why}", topic.name.as_str()));
    }

    /// Notes that these topics, which the source tiers, won't be tiered by a target without a
    /// bucket. Their setting is copied in any case.
    fn note_tiering(&mut self, target: &mut Cluster, tiered: &[&Topic]) {
        if tiered.is_empty() {
            return;
        }
        let condition = match has_bucket(target) {
            Some(true) => return,
            Some(false) => "since",
            None => "if",
        };
        self.notes.extend(tiered.iter().map(|topic| {
            format!(
                "topic {} has {TIERING}, but all its records will be on local disks {condition} \
                 the target has no bucket: start its nodes with --bucket",
                topic.name.as_str()
            )
        }));
    }

    /// Returns the value that the target's topic should have for a setting of the source's topic,
    /// or `None` if it should inherit its default.
    fn wanted(&mut self, topic: &Topic, setting: &Described) -> Option<String> {
        let name = setting.name.as_str();
        let value = setting.value.as_deref()?;
        let is_own = setting.config_source == SOURCE_TOPIC || IN_EFFECT.contains(&name);
        let is_large = || value.parse().is_ok_and(|bytes: usize| bytes > RECORD_BATCH_BYTES_MAX);
        if name == MAX_MESSAGE_BYTES && is_large() {
            self.note(topic, name, "Hutong takes 16 MiB, and a larger batch stops its partition");
            return Some(RECORD_BATCH_BYTES_MAX.to_string());
        }
        (is_own && !OF_COPY.contains(&name)).then(|| value.to_owned())
    }

    fn create(
        &mut self,
        target: &mut Cluster,
        topic: &Topic,
        source: &[Described],
        options: &str,
        dry: bool,
    ) -> Result<()> {
        // Without its list of sources, a topic would give dead letters to the wrong readers.
        let needs_sources = value_of(source, letters::SOURCES).is_some_and(|list| !list.is_empty())
            && are_acls_on(target.controller()?)?;
        let mut ask = |settings: &[(&str, String)], validate_only| {
            let settings = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let name = topic.name.as_str();
            let partitions = Some(topic.partitions as i32);
            let replication_factor = topic.replicas;
            let new = NewTopic { name, partitions, replication_factor, settings, validate_only };
            create(target, &new).map(drop)
        };
        let mut wanted = vec![(MIRROR_SOURCE, topic.mark(now_ms(), options))];
        wanted.extend(epoch_to_note(topic, 0).map(|epoch| (MIRROR_EPOCH, epoch)));
        wanted.extend(
            source
                .iter()
                .filter_map(|setting| Some((&*setting.name, self.wanted(topic, setting)?))),
        );
        let mut made = ask(&wanted, dry);
        if made.as_ref().is_err_and(is_refusal) {
            let mut taken = Vec::new();
            for setting in wanted {
                let (name, _) = setting;
                match ask(std::slice::from_ref(&setting), true) {
                    Err(why) if is_refusal(&why) && name == MIRROR_SOURCE => {
                        bail!(UsageError(format!("the target takes no mirrors: {why:#}")));
                    }
                    Err(why) if needs_sources && name == letters::SOURCES => {
                        return Err(why).context(
                            "the target can't guard its dead letters yet: run 'hutong cluster \
                             upgrade' there",
                        );
                    }
                    Err(why) if is_refusal(&why) && name == MIRROR_EPOCH => {}
                    Err(why) if is_refusal(&why) => self.note(topic, name, why),
                    _ => taken.push(setting),
                }
            }
            made = ask(&taken, dry);
        }
        self.has_grown |= made.is_ok();
        match made.as_ref().err().and_then(code_of) {
            // Another mirror has created the topic first, or the metadata was out of date.
            Some(ErrorCode::TOPIC_ALREADY_EXISTS) if !dry => Ok(()),
            _ => made.context("the target doesn't create it"),
        }
    }

    fn change(
        &mut self,
        target: &mut Cluster,
        topic: &Topic,
        source: &[Described],
        copy: &[Described],
    ) -> Result<()> {
        if topic.parts.len() < topic.partitions {
            add_partitions(target, &topic.name, topic.partitions as i32)
                .context("the target doesn't give it more partitions")?;
            self.has_grown = true;
        }
        // A target below feature level 7 doesn't know this setting.
        let noted = value_of(copy, MIRROR_EPOCH).and_then(|noted| noted.parse().ok());
        if let Some(epoch) = noted.and_then(|noted| epoch_to_note(topic, noted)) {
            alter(target, Of::Topic(&topic.name), [(MIRROR_EPOCH, Some(epoch.as_str()))])
                .with_context(|| format!("the target doesn't change its {MIRROR_EPOCH}"))?;
        }
        for setting in source.iter().filter(|setting| !OF_COPY.contains(&setting.name.as_str())) {
            let name = setting.name.as_str();
            if copy.binary_search_by(|copied| copied.name.cmp(&setting.name)).is_err() {
                continue;
            }
            let wanted = self.wanted(topic, setting);
            if own_value(copy, name) != wanted.as_deref() {
                match alter(target, Of::Topic(&topic.name), [(name, wanted.as_deref())]) {
                    Err(why) if is_refusal(&why) => self.note(topic, name, why),
                    done => {
                        done.with_context(|| format!("the target doesn't change its {name}"))?
                    }
                }
            }
        }
        Ok(())
    }
}
