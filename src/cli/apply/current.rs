//! Reads the topics and the settings of a cluster into the types of the file of `hutong apply`.

use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroU32};

use anyhow::{Result, anyhow, ensure};

use super::file::{DeclaredTopic, Settings};
use hutong_client::cluster::Cluster;
use hutong_client::settings::{Of, own};
use hutong_client::topic::change::{self, NewTopic};
use hutong_client::topic::metadata;
use hutong_client::topic::offsets::offsets;
use hutong_protocol::model::schemas::REGISTRY_MARK;
use hutong_protocol::model::{MIRROR_EPOCH, MIRROR_SOURCE, letters};

/// Whether a setting holds state that a mirror, a restore, a node's first start, a queue or the
/// schema registry has stored. Such a setting is neither exported nor deleted.
pub fn is_state(setting: &str) -> bool {
    [MIRROR_SOURCE, MIRROR_EPOCH, "hutong.retention.hold", "hutong.journals.per.node"]
        .contains(&setting)
        || setting == REGISTRY_MARK
        || [letters::GROUP, letters::SOURCES, letters::OVERRIDES].contains(&setting)
}

/// Whether the cluster has made the topic with these settings, for dead letters.
pub fn is_automatic(settings: &Settings) -> bool {
    settings.0.contains_key(letters::GROUP)
}

/// Whether the cluster has chosen a setting of a topic for dead letters that it has made.
pub fn is_chosen(settings: &Settings, setting: &str) -> bool {
    let overrides = settings.0.get(letters::OVERRIDES).map_or("", String::as_str);
    is_automatic(settings)
        && letters::CHOSEN.contains(&setting)
        && overrides.split(',').all(|name| name != setting)
}

/// The settings that were set for all brokers.
pub fn cluster(cluster: &mut Cluster) -> Result<Settings> {
    Ok(Settings(own(cluster, &[Of::Cluster])?.into_values().flatten().collect()))
}

/// The existing topics whose names `is_wanted` accepts, with their own settings.
pub fn topics(
    cluster: &mut Cluster,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, DeclaredTopic>> {
    let existing = cluster.metadata(None)?.topics.into_iter().map(|topic| {
        let found = DeclaredTopic {
            partitions: NonZeroU32::new(topic.partitions.len() as u32),
            replication_factor: NonZeroU8::new(metadata::replicas(&topic) as u8),
            has_more_replicas: metadata::more_replicas(&topic).is_some(),
            settings: Settings::default(),
        };
        (metadata::name(&topic), found)
    });
    let mut topics = BTreeMap::from_iter(existing.filter(|(name, _)| is_wanted(name)));
    let resources = Vec::from_iter(topics.keys().map(|name| Of::Topic(name)));
    for (name, values) in own(cluster, &resources)? {
        topics.entry(name).and_modify(|topic| topic.settings = Settings(values));
    }
    Ok(topics)
}

/// How many replicas the cluster would give a new topic with this replication factor. That can
/// differ from the factor: a cluster accepts a factor up to its number of brokers, but keeps only
/// one replica on each node, and it may give three replicas when two are asked for.
pub fn replicas_for(cluster: &mut Cluster, like: &str, factor: NonZeroU8) -> Option<i16> {
    let topic = NewTopic {
        name: &format!("{like:.200}-never-created"),
        partitions: Some(1),
        replication_factor: Some(factor.get().into()),
        settings: Vec::new(),
        validate_only: true,
    };
    change::create(cluster, &topic).ok().map(|checked| checked.replication_factor)
}

/// Whether a topic has records. It fails unless the leaders of all partitions answer.
pub fn has_records(cluster: &mut Cluster, name: &str) -> Result<bool> {
    let topics = cluster.metadata(Some(&[name.to_owned()]))?.topics;
    let found = offsets(cluster, &topics);
    let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    ensure!(found.len() == partitions.max(1), "a partition of topic {name} has no leader");
    found.into_values().try_fold(false, |has_records, ends| {
        let ends =
            ends.map_err(|why| anyhow!("can't tell whether topic {name} is empty: {why}"))?;
        Ok(has_records || ends.earliest < ends.latest)
    })
}

/// The settings of the given groups. A group without settings of its own is left out.
pub fn groups<'a>(
    cluster: &mut Cluster,
    ids: impl Iterator<Item = &'a String>,
) -> Result<BTreeMap<String, Settings>> {
    let found = own(cluster, &Vec::from_iter(ids.map(|id| Of::Group(id))))?.into_iter();
    let with_settings = found.filter(|(_, values)| !values.is_empty());
    Ok(with_settings.map(|(id, values)| (id, Settings(values))).collect())
}
