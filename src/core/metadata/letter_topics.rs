//! Dead-letter topics: which one a queue uses, and how the catalog makes one.
//!
//! A dead letter (*letter*) is a record that a queue has stopped retrying. Its *source* is the
//! topic that the record came from. A share group that names no dead-letter topic gets an
//! *automatic topic* for each of its sources, since sources differ in their readers and in how long
//! their records may be kept. An automatic topic *follows* its source: it has the limits of age and
//! size that are set on the source itself, and the source's compaction deadline. Otherwise it keeps
//! its letters for ever.
//!
//! All state of such a topic is in its settings, so that a mirror copies it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::catalog::{Catalog, Topic};
use super::command::{Command, NewLetterTopic};
use super::error::CatalogError;
use super::{Applied, name};
use crate::metadata::settings::setting::{
    ConfigChange, ConfigError, ConfigKind, DescribedConfig, LONG_VALUE_BYTES_MAX, Rule, Setting,
    list_items, text,
};
use crate::metadata::settings::topic_config::TopicConfig;
use crate::metadata::settings::topic_settings::{
    CLEANUP_POLICY, DELETE, MAX_LAG_MS, MAX_MESSAGE_BYTES, MIN_LAG_MS, RETENTION_BYTES,
    RETENTION_MS, TAKES_LETTERS,
};
use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::letters::{
    AND_MORE, CHOSEN, GROUP, HIDDEN, OVERRIDES, PREFIX, SOURCES, TOPICS,
};

/// A generated name with a number uses at most this many characters of the share group's id, and as
/// many of the source topic's name.
const NAME_PART_CHARS: usize = 100;

const TOPICS_SETTING: Setting = Setting {
    kind: ConfigKind::List,
    ..text(TOPICS, "", Rule::ReadOnly { why: "The cluster makes these topics." })
}
.about("The topics that the cluster has made for the dead letters of a share group.");

/// Where the dead letters of a queue go.
#[derive(Debug)]
pub(crate) enum Destination<'a> {
    /// Into this topic.
    Topic(&'a Topic),
    /// Into the topic that the share group names, once this command has added the source topic to
    /// that topic's list of sources.
    Unlisted(Command),
    /// Into an automatic topic that doesn't exist yet.
    Missing,
    /// Nowhere, until an operator does what the text says.
    Blocked(String),
}

/// The limits on how long dead letters are kept. `None` means no limit.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    retention_ms: Option<i64>,
    retention_bytes: Option<u64>,
    deadline_ms: Option<i64>,
}

impl Bounds {
    /// The limits that are set on the topic itself, ignoring the settings named in `but`. A
    /// compaction deadline also counts if it is the cluster's default, since it is a promise to
    /// erase.
    fn of(config: &TopicConfig, but: &BTreeSet<&str>) -> Bounds {
        let own = |name| config.raw.get(name).filter(|_| !but.contains(name));
        Bounds {
            retention_ms: config.retention_ms.and_then(|_| own(RETENTION_MS)?.parse().ok()),
            retention_bytes: own(RETENTION_BYTES).and(config.retention_bytes),
            deadline_ms: config.deadline_ms().filter(|_| !but.contains(CLEANUP_POLICY)),
        }
    }

    fn of_source(source: &Topic) -> Bounds {
        Bounds::of(&source.config, &BTreeSet::new())
    }

    /// The settings of an automatic topic with these bounds. `None` stands for the default.
    ///
    /// Only compacted topics are erased from the disk by a deadline. So if the source has a
    /// deadline, its letters go into a compacted topic. That topic's minimum lag keeps compaction
    /// from removing a letter before retention is due for it.
    fn settings(self, may_compact: bool) -> [(&'static str, Option<String>); CHOSEN.len()] {
        let ms = self.retention_ms.into_iter().chain(self.deadline_ms).min().unwrap_or(-1);
        let bytes = self.retention_bytes.map_or("-1".to_owned(), |bytes| bytes.to_string());
        let lag = self.deadline_ms.filter(|_| may_compact).map(|ms| ms.to_string());
        let policy = if lag.is_some() { "compact,delete" } else { DELETE };
        [
            (RETENTION_MS, Some(ms.to_string())),
            (RETENTION_BYTES, Some(bytes)),
            (CLEANUP_POLICY, Some(policy.to_owned())),
            (MIN_LAG_MS, lag.clone()),
            (MAX_LAG_MS, lag),
            (MAX_MESSAGE_BYTES, Some(RECORD_BATCH_BYTES_MAX.to_string())),
            (TAKES_LETTERS, Some("true".to_owned())),
        ]
    }

    /// Puts the settings for these limits into `raw`, except the `overrides` that a user has set.
    /// `tiers` says whether the topic has tiered storage, which rules out compaction.
    fn fill(self, raw: &mut BTreeMap<String, String>, overrides: &BTreeSet<&str>, tiers: bool) {
        let is_timed_by_user =
            [RETENTION_MS, MIN_LAG_MS, MAX_LAG_MS].iter().any(|name| overrides.contains(name));
        for (name, value) in self.settings(!is_timed_by_user && !tiers) {
            match value {
                _ if overrides.contains(name) => None,
                Some(value) => raw.insert(name.to_owned(), value),
                None => raw.remove(name),
            };
        }
    }
}

impl TopicConfig {
    /// The topic's `max.compaction.lag.ms`, if it is compacted and has one.
    pub(crate) fn deadline_ms(&self) -> Option<i64> {
        self.compaction.filter(|rules| rules.has_deadline()).map(|rules| rules.max_lag_ms)
    }

    fn items(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        list_items(self.raw.get(name).map_or("", String::as_str))
    }
}

impl Topic {
    /// The topics whose dead letters this topic may have. The first one of an automatic topic is
    /// the source for which it was made.
    pub(crate) fn letter_sources(&self) -> impl Iterator<Item = &str> {
        self.name.starts_with(PREFIX).then(|| self.config.items(SOURCES)).into_iter().flatten()
    }

    /// Whether the cluster has made this topic for dead letters.
    fn is_automatic(&self) -> bool {
        self.name.starts_with(PREFIX) && self.config.raw.get(GROUP).is_some_and(|id| !id.is_empty())
    }

    /// Whether this is an automatic dead-letter topic whose retention, with these settings, is a
    /// deadline for erasing values.
    pub(super) fn erases_letters(&self, config: &TopicConfig) -> bool {
        config.deadline_ms().is_some() && self.is_automatic()
    }

    fn overrides(&self) -> BTreeSet<&str> {
        self.config.items(OVERRIDES).collect()
    }

    /// The step that an operator must take before this topic can get letters, if there is one.
    pub(crate) fn refuses_letters(&self) -> Option<String> {
        let name = &self.name;
        let config = &self.config;
        let spares_letters = self.is_automatic() && !self.overrides().contains(CLEANUP_POLICY);
        if !config.takes_letters {
            Some(format!("set {TAKES_LETTERS}=true for topic {name}"))
        } else if config.is_mirror {
            Some(format!("run 'hutong mirror promote {name}' with --from"))
        } else if config.compaction.is_some() && !spares_letters {
            Some(format!("set cleanup.policy=delete for topic {name}"))
        } else {
            None
        }
    }

    /// Whether this is an automatic topic that takes its limits from `source`. That isn't so if
    /// `source` is a later topic of the same name with other limits, since the letters are from the
    /// earlier one.
    pub(crate) fn follows(&self, source: &Topic) -> bool {
        self.is_automatic() && self.letter_sources().next() == Some(&*source.name) && {
            let overrides = self.overrides();
            let [ms, bytes, ..] = Bounds::of_source(source).settings(false);
            [ms, bytes].iter().all(|(name, value)| {
                overrides.contains(name) || self.config.raw.get(*name) == value.as_ref()
            })
        }
    }
}

impl Catalog {
    /// Where a share group's dead letters about the records of `source` go. `named` is the topic
    /// that the group's settings name.
    pub(crate) fn letter_destination(
        &self,
        share_group: &str,
        named: Option<&str>,
        source: &Topic,
    ) -> Destination<'_> {
        if let Some(destination) = named.and_then(|name| self.named_destination(name, source)) {
            destination
        } else if source.config.takes_letters {
            Destination::Blocked(format!(
                "give the group another errors.deadletterqueue.topic.name, since topic {} has dead \
                 letters itself",
                source.name
            ))
        } else {
            self.automatic_topic(share_group, source)
                .map_or(Destination::Missing, Destination::Topic)
        }
    }

    /// The destination for a share group that names its dead-letter topic. `None` if that topic's
    /// list of sources has no room for `source`.
    fn named_destination(&self, name: &str, source: &Topic) -> Option<Destination<'_>> {
        let Some(topic) = self.topic(name.as_bytes()) else {
            let cure = format!("create topic {name} with {TAKES_LETTERS}=true");
            return Some(Destination::Blocked(cure));
        };
        if let Some(cure) = topic.refuses_letters() {
            return Some(Destination::Blocked(cure));
        }
        // If `source` is a dead-letter topic itself, its letters contain records of the original
        // topics. Reading them needs the rights for those topics, so list them, too.
        let needed = [&*source.name].into_iter().chain(source.letter_sources());
        let needed = needed.filter(|name| topic.letter_sources().all(|listed| listed != *name));
        let unlisted = Vec::from_iter(needed).join(",");
        if unlisted.is_empty() {
            return Some(Destination::Topic(topic));
        }
        let bytes = topic.config.raw.get(SOURCES).map_or(0, String::len) + unlisted.len();
        let changes = vec![(SOURCES.to_owned(), ConfigChange::Append(unlisted))];
        let command = Command::AlterTopicConfig { id: topic.id, changes, replace_all: false };
        (bytes < LONG_VALUE_BYTES_MAX).then_some(Destination::Unlisted(command))
    }

    /// All automatic topics of a share group.
    fn automatic_topics(&self, share_group: &str) -> impl Iterator<Item = &Topic> + use<'_> {
        let mark = group_mark(share_group);
        let topics = self.topics_with_prefix(format!("{PREFIX}{}", name_part(share_group)));
        topics.filter(move |topic| topic.config.raw.get(GROUP) == Some(&mark))
    }

    fn automatic_topic(&self, share_group: &str, source: &Topic) -> Option<&Topic> {
        self.automatic_topics(share_group)
            .find(|topic| topic.follows(source) && topic.refuses_letters().is_none())
    }

    /// The read-only setting of a share group that lists its automatic topics.
    pub(crate) fn describe_letter_topics(&self, share_group: &str) -> DescribedConfig {
        let mut names = Vec::new();
        let mut bytes = 0;
        for topic in self.automatic_topics(share_group) {
            bytes += topic.name.len() + 1;
            if bytes > LONG_VALUE_BYTES_MAX {
                names.push(AND_MORE);
                break;
            }
            names.push(&topic.name);
        }
        DescribedConfig { value: names.join(","), ..TOPICS_SETTING.describe(None) }
    }

    /// The name and the settings of a new automatic topic.
    pub(crate) fn checked_letter_topic(
        &self,
        new: &NewLetterTopic,
    ) -> Result<(String, TopicConfig), CatalogError> {
        let source = self.topic_by_id(&new.source).ok_or(CatalogError::UnknownTopic(new.source))?;
        if let Some(topic) = self.automatic_topic(&new.share_group, source) {
            return Err(CatalogError::TopicExists(topic.name.to_string()));
        }
        self.check_new_id(&new.id)?;
        if source.partitions.iter().all(|partition| partition.group != new.group) {
            let why =
                format!("Topic {} has no partition in Raft group {}.", source.name, new.group);
            return Err(CatalogError::InvalidPartitions(why));
        }
        self.checked_room(1)?;
        let mut raw = BTreeMap::from([
            (GROUP.to_owned(), group_mark(&new.share_group)),
            (SOURCES.to_owned(), source.name.to_string()),
        ]);
        Bounds::of_source(source).fill(&mut raw, &BTreeSet::new(), false);
        let config = TopicConfig::from_map(&raw, self.for_all_topics())?;
        Ok((self.free_name(&new.share_group, source), config))
    }

    pub(super) fn create_letter_topic(
        &mut self,
        new: &NewLetterTopic,
    ) -> Result<Applied, CatalogError> {
        let (name, config) = self.checked_letter_topic(new)?;
        let replication_factor = self.layout.holders(new.group).len() as i16;
        let id = new.id;
        let partitions = self.give_keys(vec![new.group]);
        let keys = vec![partitions[0].key];
        let name = Rc::from(name);
        let id_bytes = Rc::from(id.0);
        self.insert(Topic { name, id, id_bytes, partitions, config, replication_factor });
        Ok(Applied::TopicCreated { id, keys })
    }

    /// The first of `dlq.GROUP`, `dlq.GROUP.SOURCE` and `dlq.GROUP.SOURCE.NUMBER` that is valid,
    /// and that no topic has and no share group names.
    fn free_name(&self, share_group: &str, source: &Topic) -> String {
        let groups = &self.group_configs;
        let named = groups.ids().filter_map(|id| groups.of_share(id).letter_topic.as_deref());
        let named = BTreeSet::from_iter(named);
        let plain =
            [format!("{PREFIX}{share_group}"), format!("{PREFIX}{share_group}.{}", source.name)];
        // If the source is a mirror's copy, avoid the names without a number. The mirror may still
        // bring topics with those names from the other cluster.
        let plain = plain.into_iter().filter(|_| !source.config.is_mirror);
        let stem = format!("{PREFIX}{}.{}", name_part(share_group), name_part(&source.name));
        let mut names = plain.chain((1_u32..).map(|number| format!("{stem}.{number}")));
        let is_free = |name: &String| {
            name::validate(name).is_ok()
                && self.colliding(name).is_none()
                && !named.contains(&**name)
        };
        names.find(is_free).expect("there are more numbers than topics")
    }

    /// Completes the new settings `next` of a dead-letter topic after a user's changes. No source
    /// is dropped from its list. An automatic topic keeps the cluster's values for the settings
    /// that no user has overridden.
    pub(super) fn keep_letter_settings(
        &self,
        topic: &Topic,
        next: TopicConfig,
        changes: &[(String, ConfigChange)],
        replace_all: bool,
    ) -> Result<TopicConfig, ConfigError> {
        if topic.letter_sources().next().is_none() {
            return Ok(next);
        }
        let mut raw = next.raw.clone();
        let mut seen = BTreeSet::new();
        // A tool may send back the list that it has read, with the placeholder for hidden topics.
        let added = next.items(SOURCES).filter(|name| *name != HIDDEN);
        let sources = topic.letter_sources().chain(added);
        let sources = Vec::from_iter(sources.filter(|name| seen.insert(*name)));
        raw.insert(SOURCES.to_owned(), sources.join(","));
        // Leave a mirror's copy alone: the mirror sets all its settings as in the other cluster.
        if topic.is_automatic() && !topic.config.is_mirror {
            let bounds = self
                .followed_by(topic)
                .map_or_else(|| Bounds::of(&topic.config, &topic.overrides()), Bounds::of_source);
            let mut overrides = if replace_all { BTreeSet::new() } else { topic.overrides() };
            for name in CHOSEN {
                match changes.iter().find(|(changed, _)| changed == name) {
                    Some((_, ConfigChange::Delete)) => overrides.remove(name),
                    Some(_) => overrides.insert(name),
                    None => false,
                };
            }
            bounds.fill(&mut raw, &overrides, next.tiering.is_on);
            raw.insert(GROUP.to_owned(), topic.config.raw[GROUP].clone());
            raw.insert(OVERRIDES.to_owned(), Vec::from_iter(overrides).join(","));
            raw.retain(|name, value| name != OVERRIDES || !value.is_empty());
        }
        TopicConfig::from_map(&raw, self.for_all_topics())
    }

    /// The source topic from which an automatic topic takes its limits. A mirror's copy neither
    /// takes nor gives limits, because its promotion changes them, and that must not delete
    /// letters. Either topic may be in the trash, where a deadline for erasing still holds.
    fn followed_by(&self, topic: &Topic) -> Option<&Topic> {
        let name = topic.letter_sources().next()?;
        let deleted = self.trash.named_from(name).take_while(|source| *source.name == *name);
        let mut sources = self.topic(name.as_bytes()).into_iter().chain(deleted);
        sources.find(|source| {
            !topic.config.is_mirror && !source.config.is_mirror && topic.follows(source)
        })
    }

    /// Pairs of an automatic topic and the source from which it takes its limits. `of` selects one
    /// source, and `None` selects all.
    pub(super) fn letter_followers(&self, of: Option<&TopicId>) -> Vec<(TopicId, TopicId)> {
        let name = of.and_then(|id| self.topic_by_id(id)).map(|source| &*source.name);
        let deleted = self.trash.named_from(PREFIX).take_while(|it| it.name.starts_with(PREFIX));
        let topics = self.topics_with_prefix(PREFIX.to_owned()).chain(deleted);
        let topics = topics.filter(|topic| of.is_none() || topic.letter_sources().next() == name);
        topics.filter_map(|topic| Some((topic.id, self.followed_by(topic)?.id))).collect()
    }

    /// The settings of an automatic topic after those of its source have changed.
    pub(super) fn following(&self, id: &TopicId, source: &TopicId) -> Option<TopicConfig> {
        let topic = self.stored_topic(id)?;
        let source = self.stored_topic(source)?;
        let mut raw = topic.config.raw.clone();
        Bounds::of_source(source).fill(&mut raw, &topic.overrides(), topic.config.tiering.is_on);
        TopicConfig::from_map(&raw, self.for_all_topics()).ok()
    }
}

/// Escapes a share group's id for use as the value of a setting, since values are trimmed of
/// spaces.
fn group_mark(id: &str) -> String {
    id.as_bytes().escape_ascii().to_string().replace(' ', "\\x20")
}

/// The beginning of a text, with a dash for each character that the name of a topic can't have.
fn name_part(text: &str) -> String {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let letters = text.chars().take(NAME_PART_CHARS);
    letters.map(|letter| if is_allowed(letter) { letter } else { '-' }).collect()
}
