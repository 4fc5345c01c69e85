//! Writes the records of one request. All of them are checked before any is sent, so that one bad
//! record doesn't leave the others written.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::answers::{UNKNOWN, WriteResults};
use super::backlog::{RequestRecords, batch_of};
use super::limits::REST_WRITE_TIMEOUT;
use super::topics::{IfMissing, RecentTopics, Topic};
use super::writer::TopicWriter;
use crate::shared::brokers::is_behind;
use hutong_client::json::Entry;
use hutong_node::http::Refusal;
use hutong_node::mail::WriteRules;
use hutong_node::registry::SchemaVerdict;
use hutong_protocol::kafka::partitioner::partition_of_key;
use hutong_protocol::kafka::queue_headers;
use hutong_protocol::kafka::record_batch::{BATCH_HEADER_BYTES, BatchProducer, Timestamps};

/// One caller's writers, by their topics.
#[derive(Default)]
pub struct Writers(RefCell<HashMap<String, Rc<TopicWriter>>>);

impl Writers {
    /// Writes at least one record, and waits for the fate of each. After an error none was sent.
    pub async fn write(
        &self,
        topics: &Rc<RecentTopics>,
        name: &str,
        entries: Vec<Entry>,
    ) -> Result<WriteResults, Refusal> {
        let mut topic = topics.recent(name, IfMissing::Create).await?;
        if check_all(&topic, &entries).is_err() {
            // The caller may just have changed the topic, as the last refusal has advised.
            topic = topics.present(name, IfMissing::Create).await?;
            check_all(&topic, &entries)?;
        }
        // A lone record can't leave others written, so its leader's check is enough.
        if entries.len() > 1 && check_schemas(topics, &topic, &entries).await.is_err() {
            topic = topics.present(name, IfMissing::Create).await?;
            check_all(&topic, &entries)?;
            check_schemas(topics, &topic, &entries).await?;
        }
        let writer = self.writer(topics, name, &topic);
        let deadline = Instant::now() + REST_WRITE_TIMEOUT;
        let keyless = writer.keyless_partition();
        let mut parts = Vec::<(i32, RequestRecords)>::new();
        let mut told = Vec::new();
        let mut last_parts = BTreeMap::new();
        let mut places = Vec::with_capacity(entries.len());
        for entry in entries {
            let of_key = |key: &Vec<u8>| partition_of_key(key, topic.leaders.len()) as i32;
            let partition = entry.partition.or(entry.key.as_ref().map(of_key)).unwrap_or(keyless);
            let bytes = entry.bytes();
            let has_room = |at: &usize| {
                BATCH_HEADER_BYTES + parts[*at].1.bytes + bytes <= topic.rules.batch_bytes_max
            };
            let at = last_parts.get(&partition).copied().filter(has_room).unwrap_or(parts.len());
            if at == parts.len() {
                let (tell, fate) = oneshot::channel();
                parts.push((
                    partition,
                    RequestRecords { entries: Vec::new(), bytes: 0, deadline, tell },
                ));
                told.push((partition, fate));
                last_parts.insert(partition, at);
            }
            let (_, part) = &mut parts[at];
            places.push((at, part.entries.len()));
            part.bytes += bytes;
            part.entries.push(entry);
        }
        parts.into_iter().for_each(|(partition, part)| writer.send(partition, part));
        let mut parts = Vec::with_capacity(told.len());
        for (partition, fate) in told {
            let is_lost = |_| Err(Refusal::new(UNKNOWN, "the node has lost track of the records"));
            let mut fate = fate.await.unwrap_or_else(is_lost);
            if let (Err(refusal), 1) = (&mut fate, places.len()) {
                refusal.why = refusal.why.replacen(" of record 0 ", " ", 1);
            }
            parts.push((partition, fate));
        }
        Ok(WriteResults { parts, places })
    }

    /// Drops the writers that weren't used for a long time. Returns whether any are left.
    pub fn tidy(&self) -> bool {
        let mut all = self.0.borrow_mut();
        all.retain(|_, writer| !writer.is_unused());
        !all.is_empty()
    }

    fn writer(&self, topics: &Rc<RecentTopics>, name: &str, topic: &Rc<Topic>) -> Rc<TopicWriter> {
        let mut all = self.0.borrow_mut();
        if let Some(writer) = all.get(name) {
            writer.follow(topic);
            return writer.clone();
        }
        let writer = Rc::new(TopicWriter::new(topics.clone(), topic.clone()));
        all.insert(name.to_owned(), writer.clone());
        writer
    }
}

fn check_all(topic: &Topic, entries: &[Entry]) -> Result<(), Refusal> {
    entries.iter().zip(1..).try_for_each(|(entry, number): (_, usize)| {
        let named = entry.partition.map_or(Ok(()), |partition| topic.check_partition(partition));
        named.and_then(|()| check(&topic.rules, entry)).map_err(|refusal| match entries.len() {
            1 => refusal,
            _ => Refusal::new(refusal.status, format!("record {number}: {}", refusal.why)),
        })
    })
}

/// Refuses records of which one doesn't fit the topic's schemas.
async fn check_schemas(
    topics: &RecentTopics,
    topic: &Topic,
    entries: &[Entry],
) -> Result<(), Refusal> {
    let Some(checks) = topic.rules.schemas.clone() else { return Ok(()) };
    let schemas = &topics.brokers.node.entrance.facts.schemas;
    let batch = batch_of(entries.iter(), BatchProducer::NONE, topic.rules.now_ms()).into();
    match Box::pin(schemas.try_batch(batch, checks)).await {
        SchemaVerdict::Passed => Ok(()),
        SchemaVerdict::Mismatch { index, why } => {
            let why = why.replacen(&format!(" of record {index} "), " ", 1);
            Err(Refusal::new(422, format!("record {}: {why}", index + 1)))
        }
        SchemaVerdict::Unreadable(error) => Err(Refusal::new(413, error.to_string())),
        SchemaVerdict::Unknown => Err(is_behind()),
    }
}

/// Refuses a record that the topic's leaders would refuse.
fn check(rules: &WriteRules, entry: &Entry) -> Result<(), Refusal> {
    let alone = || batch_of([entry].into_iter(), BatchProducer::NONE, rules.now_ms());
    let bytes_max = rules.batch_bytes_max;
    if BATCH_HEADER_BYTES + entry.bytes() > bytes_max
        && let bytes = alone().len()
        && bytes > bytes_max
    {
        let why = format!(
            "the record takes {bytes} bytes in a batch, and the topic allows {bytes_max}: shorten \
             it, or raise the topic's max.message.bytes"
        );
        return Err(Refusal::new(413, why));
    }
    if rules.needs_keys && entry.key.is_none() {
        return Err(Refusal::new(422, "the topic is compacted, so give the record a key"));
    }
    let mut checked = Ok(());
    if let (Some(time), Some((before_ms, after_ms))) = (entry.timestamp, rules.timestamp_limits_ms)
    {
        checked =
            Timestamps { smallest: time, largest: time }.check(rules.now_ms(), before_ms, after_ms);
    }
    if let Some((delay_max_ms, has_priorities)) = rules.queue_headers
        && entry.headers.iter().any(|(name, _)| name.starts_with(b"hutong."))
    {
        let mut bytes_left = u64::MAX;
        let of_headers = queue_headers::check(
            &alone(),
            rules.now_ms(),
            delay_max_ms,
            has_priorities,
            &mut bytes_left,
        );
        checked = checked.and(of_headers);
    }
    // The broker's words name the record by its place in a batch, which the caller doesn't know.
    let words = |error: String| error.replace("record 0 of the batch", "the record");
    checked.map_err(|error| Refusal::new(422, words(error.to_string())))
}
