//! The share group's settings that decide what becomes of a job that keeps failing: the limit of
//! deliveries, and the dead letter topic.

use anyhow::Result;

use super::breaker::Delivery;
use hutong_client::cluster::Cluster;
use hutong_client::settings::{Of, describe};

const LIMIT: &str = "share.delivery.count.limit";
const LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The default of `share.delivery.count.limit`, in Hutong and in Kafka.
const USUAL_LIMIT: u32 = 5;

pub enum Policy {
    /// The broker doesn't reveal the group's settings to this login.
    Unknown,
    Known {
        limit: u32,
        letter_topic: Option<String>,
    },
}

impl Policy {
    pub fn ask(cluster: &mut Cluster, group: &str, topic: &str) -> Result<Policy> {
        let Some((_, Ok(settings))) = describe(cluster, &[Of::Group(group)])?.pop() else {
            return Ok(Policy::Unknown);
        };
        let value = |name: &str| {
            settings.iter().find(|setting| setting.name.as_str() == name)?.value.as_deref()
        };
        let limit = value(LIMIT).and_then(|limit| limit.parse().ok()).unwrap_or(USUAL_LIMIT);
        // The broker writes no dead letter into the topic from which the failed record came.
        let letter_topic = value(LETTER_TOPIC).filter(|name| !name.is_empty() && *name != topic);
        Ok(Policy::Known { limit, letter_topic: letter_topic.map(str::to_owned) })
    }

    /// How often the group delivers a record at most.
    pub fn limit(&self) -> u32 {
        match self {
            Policy::Unknown => USUAL_LIMIT,
            Policy::Known { limit, .. } => *limit,
        }
    }

    /// The warning at the worker's start that failed jobs may be dropped. `None` if the group is
    /// known to have a dead letter topic.
    pub fn warning(&self, group: &str) -> Option<String> {
        match self {
            Policy::Unknown => Some(format!(
                "group {group} drops failed jobs unless it has an {LETTER_TOPIC}; with \
                 DESCRIBE_CONFIGS on the group, the worker would check that"
            )),
            Policy::Known { limit, letter_topic: None } => Some(format!(
                "group {group} drops a job that is rejected or fails in delivery {limit}: to keep \
                 such jobs, give the group an {LETTER_TOPIC}"
            )),
            Policy::Known { .. } => None,
        }
    }

    /// The words that end the log line about a failed delivery, and say what becomes of the record.
    /// They are empty if the record will be delivered again.
    pub fn fate(&self, delivery: Delivery, is_rejected: bool) -> String {
        match self {
            _ if !is_rejected && !delivery.is_last() => String::new(),
            Policy::Unknown if is_rejected => "; the job is given up".into(),
            Policy::Unknown => {
                format!("; the job is given up unless the group has a higher {LIMIT}")
            }
            Policy::Known { letter_topic: None, .. } => "; the job is given up and dropped".into(),
            Policy::Known { letter_topic: Some(topic), .. } => {
                format!("; the job is given up, with a dead letter in {topic}")
            }
        }
    }
}
