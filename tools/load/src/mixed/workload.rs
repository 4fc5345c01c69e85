//! A workload as a file describes it, with the names of the OpenMessaging Benchmark or with ours.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use serde::{Deserialize, Serialize};

use crate::args::UsageError;
use crate::e2e::check_record_bytes;
use hutong_node::config::text_file;
use hutong_protocol::model::words::plain;

/// Which keys producers give to records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum KeyDistributor {
    /// No keys. Requests go to one partition after another.
    #[default]
    NoKey,
    /// One of `keys` keys, in turn.
    KeyRoundRobin,
    /// Does the same here, because the key of a batch is chosen at random anyway.
    RandomNano,
}

/// A workload. Each field also has the name that the benchmark gives it, such as
/// `partitionsPerTopic`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Workload {
    pub name: String,
    pub topics: usize,
    #[serde(alias = "partitionsPerTopic")]
    pub partitions_per_topic: i32,
    /// The size of a record's value in bytes.
    #[serde(alias = "messageSize")]
    pub message_size: usize,
    #[serde(alias = "payloadFile")]
    pub payload_file: Option<PathBuf>,
    #[serde(alias = "keyDistributor")]
    pub key_distributor: KeyDistributor,
    /// How many different keys there are, if records have keys.
    pub keys: usize,
    #[serde(alias = "producersPerTopic")]
    pub producers_per_topic: usize,
    #[serde(alias = "subscriptionsPerTopic")]
    pub subscriptions_per_topic: usize,
    #[serde(alias = "consumerPerSubscription", alias = "consumersPerSubscription")]
    pub consumers_per_subscription: usize,
    /// How many records all producers together send per second. 0 means as many as possible.
    #[serde(alias = "producerRate")]
    pub producer_rate: f64,
    /// How many records each request has.
    pub batch_records: usize,
    /// How many requests each producer has in flight if it sends as fast as possible.
    pub in_flight: usize,
    /// The size of the backlog that exists before consumers begin, in units of 1,000,000,000 bytes.
    #[serde(alias = "consumerBacklogSizeGB")]
    pub consumer_backlog_size_gb: f64,
    #[serde(alias = "testDurationMinutes")]
    pub test_duration_minutes: f64,
    #[serde(alias = "warmupDurationMinutes")]
    pub warmup_duration_minutes: f64,
}

impl Default for Workload {
    fn default() -> Workload {
        Workload {
            name: String::new(),
            topics: 1,
            partitions_per_topic: 1,
            message_size: 1024,
            payload_file: None,
            key_distributor: KeyDistributor::NoKey,
            keys: 10_000,
            producers_per_topic: 1,
            subscriptions_per_topic: 1,
            consumers_per_subscription: 1,
            producer_rate: 0.0,
            batch_records: 1,
            in_flight: 64,
            consumer_backlog_size_gb: 0.0,
            test_duration_minutes: 5.0,
            warmup_duration_minutes: 1.0,
        }
    }
}

impl Workload {
    /// Reads a file.
    ///
    /// # Errors
    /// A message with the file's name. It is a [`UsageError`] if the file could be read but its
    /// content is wrong.
    pub fn read(path: &Path) -> anyhow::Result<Workload> {
        let text = text_file::read(path).map_err(|why| anyhow!(why))?;
        Workload::parse(&text)
            .map_err(|why| anyhow!(UsageError(format!("{}: {why}", path.display()))))
    }

    fn parse(text: &str) -> Result<Workload, String> {
        if text.parse::<toml::Table>().is_ok_and(|settings| settings.is_empty()) {
            return Err("it has no setting: write at least one, such as topics = 1".into());
        }
        let workload: Workload = toml::from_str(text).map_err(|error| {
            let line = 1 + error.span().map_or(0, |at| text[..at.start].matches('\n').count());
            format!("line {line}: {}", plain(error.message()).replace('\n', "; "))
        })?;
        workload.check()?;
        Ok(workload)
    }

    fn check(&self) -> Result<(), String> {
        let at_least_one = [
            ("topics", self.topics),
            ("partitions_per_topic", self.partitions_per_topic.max(0) as usize),
            ("producers_per_topic", self.producers_per_topic),
            ("batch_records", self.batch_records),
            ("in_flight", self.in_flight),
            ("keys", self.keys),
        ];
        if let Some((name, _)) = at_least_one.iter().find(|(_, value)| *value == 0) {
            return Err(format!("{name} must be at least 1"));
        }
        for (name, value) in [
            ("producer_rate", self.producer_rate),
            ("consumer_backlog_size_gb", self.consumer_backlog_size_gb),
            ("test_duration_minutes", self.test_duration_minutes),
            ("warmup_duration_minutes", self.warmup_duration_minutes),
        ] {
            if !(value.is_finite() && (0.0..1e9).contains(&value)) {
                return Err(format!("{name} is {value}: it must be a number from 0 to a billion"));
            }
        }
        if self.test_duration_minutes == 0.0 {
            return Err("test_duration_minutes must be more than 0".into());
        }
        let reads = self.subscriptions_per_topic * self.consumers_per_subscription > 0;
        if self.consumer_backlog_size_gb > 0.0 && !reads {
            return Err("there is a backlog, and no consumer to drain it".into());
        }
        check_record_bytes(self.message_size).map_err(|error| error.to_string())
    }

    /// How many subscriptions each topic has. It is 0 if there are no consumers.
    pub fn subscriptions(&self) -> usize {
        if self.consumers_per_subscription == 0 { 0 } else { self.subscriptions_per_topic }
    }

    /// How many requests are sent per second. `None` means as many as possible.
    pub fn request_rate(&self) -> Option<f64> {
        (self.producer_rate > 0.0).then(|| self.producer_rate / self.batch_records as f64)
    }

    /// The size of the backlog in bytes.
    pub fn backlog_bytes(&self) -> i64 {
        (self.consumer_backlog_size_gb * 1e9) as i64
    }

    /// How long the measurement takes.
    pub fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.test_duration_minutes * 60.0)
    }

    /// How long the workload runs before the measurement.
    pub fn warmup(&self) -> Duration {
        Duration::from_secs_f64(self.warmup_duration_minutes * 60.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_mean_the_same() {
        let ours = "partitions_per_topic = 16\nproducer_rate = 500\n\
                    consumer_backlog_size_gb = 0.5\nkey_distributor = \"KEY_ROUND_ROBIN\"\n\
                    consumers_per_subscription = 3";
        let theirs = "partitionsPerTopic = 16\nproducerRate = 500\nconsumerBacklogSizeGB = 0.5\n\
                      keyDistributor = \"KEY_ROUND_ROBIN\"\nconsumerPerSubscription = 3";
        let ours = Workload::parse(ours).unwrap();
        let theirs = Workload::parse(theirs).unwrap();
        assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
        assert_eq!(ours.backlog_bytes(), 500_000_000);
        assert_eq!(ours.request_rate(), Some(500.0));
    }

    #[test]
    fn what_cant_be_meant_is_refused_with_its_line() {
        let cases = [
            ("topics = 1\npartitons = 3", "line 2: unknown field `partitons`"),
            ("", "it has no setting"),
            ("topics = 0", "topics must be at least 1"),
            ("topics = \"a\"", "line 1: it is the text \"a\", expected a whole number"),
            ("messageSize = 3", "records of 3 bytes have no room"),
            ("producerRate = -1", "producer_rate is -1"),
            ("testDurationMinutes = 0", "test_duration_minutes must be more than 0"),
            ("consumerBacklogSizeGB = 1\nsubscriptionsPerTopic = 0", "no consumer to drain it"),
        ];
        for (text, wanted) in cases {
            let error = Workload::parse(text).unwrap_err();
            assert!(error.contains(wanted), "{text}: {error}");
            assert!(!error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn the_files_that_come_along_can_be_read() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("workloads");
        let files: Vec<_> =
            std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
        assert!(files.len() >= 3);
        for file in files {
            Workload::read(&file).unwrap();
        }
    }
}
