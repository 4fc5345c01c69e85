//! What becomes of a job that keeps failing. That depends on the share group's limit of deliveries
//! and its dead letter topic, and on whether the broker is Hutong.

use anyhow::Result;
use kafka_protocol::messages::ApiVersionsRequest;

use super::breaker::Delivery;
use hutong_client::cluster::{Cluster, text};
use hutong_client::settings::{Of, describe};
use hutong_protocol::kafka::api::LEVEL_FEATURE;
use hutong_protocol::model::release::FeatureLevel;

const LIMIT: &str = "share.delivery.count.limit";
const LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The default of `share.delivery.count.limit`, in Hutong and in Kafka.
const USUAL_LIMIT: u32 = 5;

#[derive(Clone, Default)]
pub struct Policy {
    /// `None` if the broker doesn't reveal the group's settings to this login.
    settings: Option<QueueSettings>,
    /// Whether the broker makes a topic for dead letters if the group has none.
    keeps_all_jobs: bool,
}

#[derive(Clone)]
struct QueueSettings {
    limit: u32,
    letter_topic: Option<String>,
}

impl Policy {
    pub fn ask(cluster: &mut Cluster, group: &str, topic: &str) -> Result<Policy> {
        Ok(Policy {
            settings: QueueSettings::ask(cluster, group, topic)?,
            keeps_all_jobs: has_safe_defaults(cluster)?,
        })
    }

    /// Asks again, but not for settings that the broker has refused. What can't be read stays as it
    /// is.
    pub fn refresh(&mut self, cluster: &mut Cluster, group: &str, topic: &str) {
        if self.settings.is_some()
            && let Ok(Some(settings)) = QueueSettings::ask(cluster, group, topic)
        {
            self.settings = Some(settings);
        }
    }

    /// How often the group delivers a record at most.
    pub fn limit(&self) -> u32 {
        self.settings.as_ref().map_or(USUAL_LIMIT, |settings| settings.limit)
    }

    /// The warning at the worker's start that failed jobs may be dropped. `None` if they are known
    /// to get dead letters.
    pub fn warning(&self, group: &str) -> Option<String> {
        let cure = format!("to keep such jobs, give the group an {LETTER_TOPIC}");
        match &self.settings {
            _ if self.keeps_all_jobs => None,
            None => Some(format!(
                "share group {group} may drop failed jobs, which the worker can't check without \
                 DESCRIBE_CONFIGS on the group: {cure}"
            )),
            Some(QueueSettings { limit, letter_topic: None }) => Some(format!(
                "share group {group} drops a job that is rejected or fails in delivery {limit}: \
                 {cure}"
            )),
            Some(_) => None,
        }
    }

    /// The words that end the log line about a failed delivery, and say what becomes of the record.
    /// They are empty if the record will be delivered again.
    pub fn fate(&self, delivery: Delivery, is_rejected: bool) -> String {
        if !is_rejected && !delivery.is_last() {
            return String::new();
        }
        let rest = match &self.settings {
            Some(QueueSettings { letter_topic: Some(topic), .. }) => {
                format!(", with a dead letter in {topic}")
            }
            None if !is_rejected => format!(" unless the group has a higher {LIMIT}"),
            // A job that is a dead letter already gets no second one, and stays where it is.
            _ if self.keeps_all_jobs => ", and kept as a dead letter".into(),
            Some(_) => " and dropped".into(),
            None => String::new(),
        };
        format!("; the job is given up{rest}")
    }
}

impl QueueSettings {
    fn ask(cluster: &mut Cluster, group: &str, topic: &str) -> Result<Option<QueueSettings>> {
        let Some((_, Ok(settings))) = describe(cluster, &[Of::Group(group)])?.pop() else {
            return Ok(None);
        };
        let value = |name: &str| {
            settings.iter().find(|setting| setting.name.as_str() == name)?.value.as_deref()
        };
        let limit = value(LIMIT).and_then(|limit| limit.parse().ok()).unwrap_or(USUAL_LIMIT);
        // The broker writes no dead letter into the topic from which the failed record came.
        let letter_topic = value(LETTER_TOPIC).filter(|name| !name.is_empty() && *name != topic);
        Ok(Some(QueueSettings { limit, letter_topic: letter_topic.map(str::to_owned) }))
    }
}

/// Whether the cluster has Hutong's defaults for queues, and not Kafka's. Every login may ask.
pub(super) fn has_safe_defaults(cluster: &mut Cluster) -> Result<bool> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("hutong"))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    // A request for metadata replaces a broken connection.
    cluster.metadata(Some(&[]))?;
    let features = cluster.any().send(&request)?.finalized_features;
    let level = features.iter().find(|feature| feature.name.as_str() == LEVEL_FEATURE);
    Ok(level.is_some_and(|level| level.max_version_level.unsigned_abs() >= FeatureLevel::FLOOR.0))
}

#[cfg(test)]
mod tests {
    use super::super::breaker::RecordId;
    use super::*;

    #[test]
    fn a_job_is_only_called_dropped_where_the_broker_drops_it() {
        let last = Delivery { record: RecordId { partition: 0, offset: 0 }, number: 5, limit: 5 };
        for (keeps_all_jobs, cure, fate) in [
            (false, Some("jobs, give the group"), "given up and dropped"),
            (true, None, "given up, and kept as a dead letter"),
        ] {
            let known = Some(QueueSettings { limit: 5, letter_topic: None });
            let policy = |settings| Policy { settings, keeps_all_jobs };
            assert!(policy(known.clone()).fate(last, false).ends_with(fate));
            for settings in [known, None] {
                let warning = policy(settings).warning("g");
                assert_eq!(warning.map(|it| it.contains(cure.unwrap())), cure.map(|_| true));
            }
        }
    }
}
