//! Reads the topics and the settings of a cluster, in the form of the file.

use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroU32};

use anyhow::Result;

use super::file::{Settings, Topic};
use hutong_client::cluster::Cluster;
use hutong_client::settings::{Of, own};
use hutong_client::topic::metadata;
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

/// Those of these groups that have settings.
pub fn groups<'a>(
    cluster: &mut Cluster,
    ids: impl Iterator<Item = &'a String>,
) -> Result<BTreeMap<String, Settings>> {
    let found = own(cluster, &Vec::from_iter(ids.map(|id| Of::Group(id))))?.into_iter();
    Ok(found.filter(|(_, it)| !it.is_empty()).map(|(id, it)| (id, Settings(it))).collect())
}
