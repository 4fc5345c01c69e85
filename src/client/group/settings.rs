//! The settings that a consumer group has of its own.

use crate::cluster::Cluster;
use crate::settings::{Described, Of, SOURCE_GROUP, describe};

/// The settings that somebody has set for this group, by their names. `None` if the broker doesn't
/// tell: most consumers lack the right, and Kafka before 4.0 has no such settings.
pub fn settings(cluster: &mut Cluster, id: &str) -> anyhow::Result<Option<Vec<Described>>> {
    let told = describe(cluster, &[Of::Group(id)])?.pop().and_then(|(_, told)| told.ok());
    Ok(told.map(|all| {
        all.into_iter().filter(|setting| setting.config_source == SOURCE_GROUP).collect()
    }))
}
