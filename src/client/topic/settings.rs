//! The settings that are in effect for topics.

use std::collections::BTreeMap;

use anyhow::Result;

use crate::cluster::Cluster;
use crate::connection::code_of;
use crate::settings::{Described, Of, SOURCE_TOPIC, describe};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

/// The settings of each topic. `None` if the user may not see them, as most producers and consumers
/// may not.
pub type Settings = BTreeMap<String, Option<Vec<Described>>>;

/// The settings of those of these topics that exist.
pub fn settings(cluster: &mut Cluster, names: &[String]) -> Result<Settings> {
    let mut found = Settings::new();
    for (name, told) in
        describe(cluster, &Vec::from_iter(names.iter().map(|name| Of::Topic(name))))?
    {
        let topic = printable(&name);
        match told.as_ref().err().and_then(code_of) {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => None,
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => found.insert(topic, None),
            _ => {
                let failed = |why: anyhow::Error| {
                    why.context(format!("can't read the settings of topic {topic}"))
                };
                found.insert(topic.clone(), Some(told.map_err(failed)?))
            }
        };
    }
    Ok(found)
}

/// The value of a topic's setting, unless the topic inherits it.
pub(crate) fn own_value<'a>(settings: &'a [Described], name: &str) -> Option<&'a str> {
    let found = settings.iter().find(|setting| setting.name.as_str() == name)?;
    found.value.as_deref().filter(|_| found.config_source == SOURCE_TOPIC)
}
