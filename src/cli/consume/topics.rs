//! The topics that a consumer reads: those with its names, or those that match its patterns.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::TopicName;
use regex::RegexSet;

use super::ConsumeArgs;
use crate::patterns::whole_names;
use crate::{complain, nearest};
use hutong_client::cluster::Cluster;
use hutong_client::command_line::UsageError;
use hutong_client::records::leaders::{Leaders, REFRESH, TopicIds};
use hutong_client::records::retry::RetryTimeout;
use hutong_protocol::kafka::error_code::ErrorCode;

/// How often topics that don't exist yet are asked for.
const PAUSE: Duration = Duration::from_millis(300);

/// The wanted topics that exist, with their leaders.
pub struct ConsumedTopics<'a> {
    pub found: BTreeMap<TopicName, Leaders>,
    names: &'a [String],
    patterns: Option<RegexSet>,
    asked: Instant,
}

impl<'a> ConsumedTopics<'a> {
    /// Waits until at least one wanted topic exists. Returns the topics, and whether it had to
    /// wait.
    pub fn wait_for(
        args: &'a ConsumeArgs,
        cluster: &mut Cluster,
        retry_timeout: &RetryTimeout,
    ) -> Result<(ConsumedTopics<'a>, bool)> {
        let names = &args.topics[..];
        let patterns = patterns(args)?;
        let mut topics =
            ConsumedTopics { found: BTreeMap::new(), names, patterns, asked: Instant::now() };
        retry_timeout.retry(|| topics.refresh(cluster))?;
        let is_missing = |name: &&String| topics.found.keys().all(|found| found.as_str() != *name);
        let missing = match args.regex {
            true => topics.found.is_empty().then(|| ("no topic matches".to_owned(), String::new())),
            false => names.iter().find(is_missing).map(|name| {
                (format!("topic {name} doesn't exist"), nearest::topic(cluster, names))
            }),
        };
        if let Some((why, question)) = missing {
            let cure =
                if question.is_empty() { "; 'hutong topic list' shows all" } else { &question };
            ensure!(args.stop().is_none(), "{why}{cure}");
            complain(&format!("{why} yet; waiting for it{question}"));
        }
        let has_waited = topics.found.is_empty();
        while topics.found.is_empty() {
            std::thread::sleep(PAUSE);
            retry_timeout.check_stop()?;
            retry_timeout.retry(|| topics.refresh(cluster))?;
        }
        Ok((topics, has_waited))
    }

    /// Asks the cluster again. A named topic that has existed must still be there.
    pub fn refresh(&mut self, cluster: &mut Cluster) -> Result<()> {
        let mut found = BTreeMap::new();
        for topic in cluster.metadata(self.patterns.is_none().then_some(self.names))?.topics {
            let name = topic.name.clone().context("a topic without a name")?;
            let is_missing = ErrorCode(topic.error_code) == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            let is_wanted = match &self.patterns {
                Some(patterns) => !topic.is_internal && !is_missing && patterns.is_match(&name),
                None => !is_missing || self.found.contains_key(&name),
            };
            if is_wanted {
                found.insert(name, Leaders::new(topic)?);
            }
        }
        self.found = found;
        self.asked = Instant::now();
        Ok(())
    }

    /// The ids that the topics had when the cluster was last asked.
    pub fn ids(&self) -> TopicIds {
        self.found.iter().filter_map(|(name, topic)| Some((name.clone(), topic.id?))).collect()
    }

    /// Whether it is time to ask the cluster for the topics again.
    pub fn is_old(&self) -> bool {
        self.asked.elapsed() >= REFRESH
    }

    /// The topics that a member of a group asks for.
    pub fn subscription(&self) -> Vec<String> {
        match self.patterns {
            Some(_) => self.found.keys().map(|name| name.to_string()).collect(),
            None => self.names.to_vec(),
        }
    }

    /// The words for a partition in a message. They include the topic if several topics may be
    /// read.
    pub fn name(&self, topic: &str, partition: i32) -> String {
        match self.patterns.is_some() || self.names.len() > 1 {
            true => format!("partition {partition} of topic {topic}"),
            false => format!("partition {partition}"),
        }
    }
}

fn patterns(args: &ConsumeArgs) -> Result<Option<RegexSet>> {
    if !args.regex {
        if let Some(name) = args.topics.iter().find(|name| name.contains(['*', '^', '|', '['])) {
            bail!(UsageError(format!("{name} is no name of a topic: give --regex for a pattern")));
        }
        return Ok(None);
    }
    Ok(Some(whole_names(args.topics.iter().cloned())?))
}
