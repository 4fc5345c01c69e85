//! The partitions and leaders of topics, as the brokers tell them to one caller.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{MetadataResponse, TopicName};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::answers::{check, is_final};
use super::limits::REST_READ_TIMEOUT;
use crate::shared::brokers::{Brokers, is_behind};
use crate::shared::limits::{PORT_LINK_IDLE, PORT_METADATA_AGE};
use hutong_client::cluster::{metadata_request, topic};
use hutong_node::http::Refusal;
use hutong_node::mail::WriteRules;
use hutong_protocol::kafka::admin_fields::UP_TO_DATE_TAG;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::TopicId;

/// The pause before another try grows from `PAUSE_MIN` to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// A topic with at least one partition.
pub struct Topic {
    pub name: TopicName,
    pub id: TopicId,
    /// The broker that leads each partition, or -1.
    pub leaders: Vec<i32>,
    pub rules: WriteRules,
    asked: Instant,
}

impl Topic {
    /// The broker that leads a partition, or -1.
    pub fn leader(&self, partition: i32) -> i32 {
        self.leaders.get(partition as usize).copied().unwrap_or(-1)
    }

    /// These partitions by their leaders, in the same order.
    pub fn by_leader(&self, partitions: impl Iterator<Item = i32>) -> BTreeMap<i32, Vec<i32>> {
        let mut led: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        partitions
            .for_each(|partition| led.entry(self.leader(partition)).or_default().push(partition));
        led
    }

    /// Fails if the topic lacks a partition that the caller has named.
    pub fn check_partition(&self, partition: i32) -> Result<(), Refusal> {
        let last = self.leaders.len() as i32 - 1;
        if (0..=last).contains(&partition) {
            return Ok(());
        }
        let why = format!(
            "there is no partition {partition}, since the topic's last one is {last}: name \
             another, or none"
        );
        Err(Refusal::new(404, why))
    }
}

/// Whether a topic that doesn't exist is created, if the cluster allows that.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfMissing {
    Create,
    Refuse,
}

/// The topics that a caller has used lately.
pub struct RecentTopics {
    pub brokers: Brokers,
    known: RefCell<HashMap<String, Rc<Topic>>>,
    /// Held while this node is asked, so that concurrent requests share one question.
    asking: Mutex<()>,
}

impl RecentTopics {
    pub fn new(brokers: Brokers) -> RecentTopics {
        RecentTopics { brokers, known: RefCell::default(), asking: Mutex::new(()) }
    }

    /// The topic as it was a moment ago.
    pub async fn recent(&self, name: &str, if_missing: IfMissing) -> Result<Rc<Topic>, Refusal> {
        match self.known(name).filter(|topic| topic.asked.elapsed() < PORT_METADATA_AGE) {
            Some(topic) => Ok(topic),
            None => self.present(name, if_missing).await,
        }
    }

    /// The topic as it is now. Waits while it is being created.
    pub async fn present(&self, name: &str, if_missing: IfMissing) -> Result<Rc<Topic>, Refusal> {
        Box::pin(retry(async || self.ask(name, if_missing).await)).await
    }

    /// Asks for the topic once.
    pub async fn ask(&self, name: &str, if_missing: IfMissing) -> Result<Rc<Topic>, Refusal> {
        let wanted = Instant::now();
        let asking = self.asking.lock().await;
        if let Some(topic) = self.known(name).filter(|topic| topic.asked > wanted) {
            return Ok(topic);
        }
        let asked = Instant::now();
        let own = self.brokers.node.first_broker();
        let request = metadata_request(Some(&[name.to_owned()]), if_missing == IfMissing::Create);
        let told = only_topic(self.brokers.metadata(own, &request).await?)?;
        if told.error_code != 0 {
            self.known.borrow_mut().remove(name);
            drop(asking);
            return Err(self.explain(name, if_missing, ErrorCode(told.error_code)).await);
        }
        let rules = self.brokers.node.entrance.facts.write_rules(name).await;
        let rules = rules.filter(|_| !told.partitions.is_empty()).ok_or_else(is_behind)?;
        let mut partitions = told.partitions;
        partitions.sort_by_key(|partition| partition.partition_index);
        let leaders = partitions.iter().map(|partition| *partition.leader_id).collect();
        let id = TopicId(*told.topic_id.as_bytes());
        let found = Rc::new(Topic { name: topic(name), id, leaders, rules, asked });
        self.known.borrow_mut().insert(name.to_owned(), found.clone());
        Ok(found)
    }

    /// Fails unless the controller has the same id for this name, or none. This node may not have
    /// heard of the last change yet, and a caller must not give up because of that. Returns the
    /// controller's number of partitions.
    pub async fn confirm(&self, name: &str, id: Option<TopicId>) -> Result<usize, Refusal> {
        let own = self.brokers.node.first_broker();
        let controller = self.brokers.metadata(own, &metadata_request(Some(&[]), false)).await?;
        let controller = Some(*controller.controller_id).filter(|id| *id >= 0);
        let request = metadata_request(Some(&[name.to_owned()]), false)
            .with_unknown_tagged_field(UP_TO_DATE_TAG, bytes::Bytes::new());
        let answer = self.brokers.metadata(controller.ok_or_else(is_behind)?, &request).await?;
        let is_current =
            answer.unknown_tagged_fields.get(&UP_TO_DATE_TAG).is_some_and(|told| told[..] == [1]);
        let told = only_topic(answer)?;
        let theirs = (told.error_code == 0).then(|| TopicId(*told.topic_id.as_bytes()));
        if is_current && theirs == id { Ok(told.partitions.len()) } else { Err(is_behind()) }
    }

    /// Forgets the topics that weren't used for a while, and closes idle connections. Returns
    /// whether any are left.
    pub fn tidy(&self) -> bool {
        let mut known = self.known.borrow_mut();
        known.retain(|_, topic| topic.asked.elapsed() < PORT_LINK_IDLE);
        self.brokers.tidy() || !known.is_empty()
    }

    fn known(&self, name: &str) -> Option<Rc<Topic>> {
        self.known.borrow().get(name).cloned()
    }

    async fn explain(&self, name: &str, if_missing: IfMissing, code: ErrorCode) -> Refusal {
        match code {
            ErrorCode::INVALID_TOPIC_EXCEPTION => {
                let why =
                    "a topic's name has up to 249 of a-z A-Z 0-9 . _ -, and is neither . nor ..";
                Refusal::new(400, why)
            }
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                let why = match if_missing {
                    IfMissing::Create => format!(
                        "there is no topic {name}, and the cluster doesn't make it by itself: \
                         'hutong topic create {name}' makes it, or says why it can't"
                    ),
                    IfMissing::Refuse => format!("there is no topic {name}: check its name"),
                };
                self.confirm(name, None).await.err().unwrap_or_else(|| Refusal::new(404, why))
            }
            _ => check(code.0, None).err().unwrap_or_else(is_behind),
        }
    }
}

/// Repeats an attempt until it succeeds, fails for good, or has failed for too long.
pub async fn retry<T>(attempt: impl AsyncFn() -> Result<T, Refusal>) -> Result<T, Refusal> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(refusal) if !is_final(&refusal) && began.elapsed() < REST_READ_TIMEOUT => {}
            outcome => return outcome,
        }
        pause(began).await;
    }
}

/// Waits before another try, the longer the longer the tries have failed.
pub async fn pause(failing_since: Instant) {
    sleep((failing_since.elapsed() / 2).clamp(PAUSE_MIN, PAUSE_MAX)).await;
}

fn only_topic(mut answer: MetadataResponse) -> Result<MetadataResponseTopic, Refusal> {
    answer.topics.pop().ok_or_else(is_behind)
}
