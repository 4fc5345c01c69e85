//! Reads the topics and the settings of a cluster, in the form of the file.

use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroU32};

use anyhow::{Result, anyhow, ensure};

use super::file::{Settings, Topic};
use hutong_client::cluster::Cluster;
use hutong_client::settings::{Of, own};
use hutong_client::topic::change::{self, NewTopic};
use hutong_client::topic::metadata;
use hutong_client::topic::offsets::offsets;
use hutong_protocol::model::MIRROR_SOURCE;

/// Whether a mirror, a restore or a first start makes a setting. It is neither exported nor
/// deleted.
pub fn is_state(setting: &str) -> bool {
    [MIRROR_SOURCE, "hutong.retention.hold", "hutong.journals.per.node"].contains(&setting)
}

/// The settings that were set for all brokers.
pub fn cluster(cluster: &mut Cluster) -> Result<Settings> {
    Ok(Settings(own(cluster, &[Of::Cluster])?.into_values().flatten().collect()))
}

/// The wanted topics, as far as they exist.
pub fn topics(
    cluster: &mut Cluster,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, Topic>> {
    let told = cluster.metadata(None)?.topics.into_iter().map(|topic| {
        let partitions = NonZeroU32::new(topic.partitions.len() as u32);
        let replication_factor = NonZeroU8::new(metadata::replicas(&topic) as u8);
        (metadata::name(&topic), Topic { partitions, replication_factor, ..Topic::default() })
    });
    let mut topics = BTreeMap::from_iter(told.filter(|(name, _)| is_wanted(name)));
    for (name, values) in own(cluster, &Vec::from_iter(topics.keys().map(|it| Of::Topic(it))))? {
        topics.entry(name).and_modify(|topic| topic.settings = Settings(values));
    }
    Ok(topics)
}

/// How many replicas a topic like this one would get with a factor. A cluster takes a factor up to
/// its number of brokers, but keeps only one replica on each node. For two, it may give three.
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
    let told = cluster.metadata(Some(&[name.to_owned()]))?.topics;
    let found = offsets(cluster, &told);
    let partitions: usize = told.iter().map(|topic| topic.partitions.len()).sum();
    ensure!(found.len() == partitions.max(1), "a partition of topic {name} has no leader");
    found.into_values().try_fold(false, |has, ends| {
        let ends =
            ends.map_err(|why| anyhow!("can't tell whether topic {name} is empty: {why}"))?;
        Ok(has || ends.earliest < ends.latest)
    })
}

/// Those of these groups that have settings.
pub fn groups<'a>(
    cluster: &mut Cluster,
    ids: impl Iterator<Item = &'a String>,
) -> Result<BTreeMap<String, Settings>> {
    let found = own(cluster, &Vec::from_iter(ids.map(|id| Of::Group(id))))?.into_iter();
    Ok(found.filter(|(_, it)| !it.is_empty()).map(|(id, it)| (id, Settings(it))).collect())
}
