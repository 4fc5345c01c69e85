//! The thread that reads the registry's topic into memory: whenever somebody waits for that, and
//! once a second.
//!
//! Compaction may remove a tombstone before this node has read it. Then the node would keep what
//! was deleted. Each removed record leaves a gap in the offsets, so after any gap the node reads
//! the topic from its start again. No clock takes part. Meanwhile the old state goes on answering.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::checkers::CheckJob;
use super::link::unavailable;
use super::room::RoomChecks;
use super::{Failure, Ownership, Schemas, TIMEOUT, View};
use hutong_core::shard::boundary::schemas::{LogAnswer, LogPart, LogRequest, RegistryTopic};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::kafka::unpack::Unpacked;
use hutong_protocol::limits::PRODUCE_DECOMPRESSED_BYTES_MAX;
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;
use hutong_schema::registry::Registry;

/// How often the topic is read if nobody waits. A version that was deleted at another node passes
/// the checks here for so long.
const PERIOD: Duration = Duration::from_secs(1);

/// Somebody who waits until the node has all that was acknowledged before.
#[derive(Debug)]
pub(super) enum Waiter {
    Caller(flume::Sender<Result<(), Failure>>),
    /// A check that has met an unknown schema.
    Check(CheckJob),
}

impl Schemas {
    /// Starts the thread, unless it runs. Returns whether it does now.
    pub(super) fn spawn_follower(&self) -> bool {
        self.spawn("schemas", &self.0.followers, 1, follow)
    }
}

fn follow(schemas: Schemas) {
    let queue = &schemas.0.waiters.receiver;
    let mut has_failed = false;
    let mut waiters = Vec::new();
    let mut room = RoomChecks::default();
    loop {
        // Those who come later need a later read index check.
        waiters.extend(queue.drain());
        let result = catch_up(&schemas, &mut room);
        match &result {
            Err(why) if !has_failed => tracing::warn!("the schemas here may be behind: {why}"),
            Ok(()) if has_failed => tracing::info!("the schemas here are current again"),
            _ => {}
        }
        has_failed = result.is_err();
        schemas.0.is_current.store(!has_failed, Ordering::Relaxed);
        for waiter in waiters.drain(..) {
            match waiter {
                Waiter::Caller(caller) => _ = caller.send(result.clone()),
                Waiter::Check(job) => schemas.check_again(job, result.is_ok()),
            }
        }
        // Without a topic, nothing is answered from memory, so nothing can be behind.
        waiters.extend(match schemas.view().topic {
            Ownership::Missing => queue.recv().ok(),
            _ => queue.recv_timeout(PERIOD).ok(),
        });
    }
}

/// Reads up to an end that a read index check has confirmed.
fn catch_up(schemas: &Schemas, room: &mut RoomChecks) -> Result<(), Failure> {
    let link = &schemas.0.link;
    let view = schemas.view();
    let mut until = Instant::now() + TIMEOUT;
    let known = view.lineage.map(|lineage| lineage.0);
    let mut found = if known.is_some() { known } else { link.find(false, until)? };
    let mut reading =
        known.map(|topic| TopicReading { topic, registry: view.registry, is_new: false });
    while let Some(topic) = found {
        reading.take_if(|reading| reading.topic.id != topic.id);
        let TopicReading { registry, is_new, .. } =
            reading.get_or_insert_with(|| TopicReading::anew(topic));
        let from = registry.end();
        match link.ask(topic.group, LogRequest::Read { topic: topic.id, from }, until) {
            LogAnswer::Read(part) if part.end < from || !*is_new && has_gap(&part, from) => {
                reading = None;
            }
            LogAnswer::Read(part) if part.next > from || part.next == part.end => {
                apply(registry, &part)?;
                if part.next == part.end {
                    room.check(schemas, registry, *is_new);
                    *schemas.lock_view() = View::of(registry.clone(), part.topic);
                    return Ok(());
                }
                until = Instant::now() + TIMEOUT;
            }
            answer => found = link.find_again(topic, answer, until)?,
        }
    }
    *schemas.lock_view() = View::without_topic();
    Ok(())
}

/// The state into which a topic is being read.
struct TopicReading {
    topic: RegistryTopic,
    registry: Arc<Registry>,
    /// Whether it is read from the start, so that gaps are harmless. Nobody sees it before its end,
    /// and it is dropped after a failure, since compaction may go on for long then.
    is_new: bool,
}

impl TopicReading {
    fn anew(topic: RegistryTopic) -> TopicReading {
        TopicReading { topic, registry: Arc::default(), is_new: true }
    }
}

/// Whether any offset from `from` to the end of a part has no record.
fn has_gap(part: &LogPart, from: i64) -> bool {
    let mut next = from;
    for (_, batch) in record_batch::batches(&part.batches) {
        if batch.base_offset > next || batch.has_gaps() {
            return true;
        }
        next = next.max(batch.last_offset() + 1);
    }
    next < part.next
}

/// Applies the records of a part that are new, batch by batch. A batch that can't be read stops
/// the registry, since it may have given out ids.
fn apply(registry: &Registry, part: &LogPart) -> Result<(), Failure> {
    let mut skipped = Vec::new();
    for (place, header) in record_batch::batches(&part.batches) {
        let from = registry.end();
        if header.is_control() || header.last_offset() < from {
            continue;
        }
        let unreadable = |why| unavailable(&format!("its batch at {} {why}", header.base_offset));
        let mut bytes_left = PRODUCE_DECOMPRESSED_BYTES_MAX;
        let batch = Unpacked::new(&part.batches[place], &mut bytes_left).map_err(unreadable)?;
        let records = batch.records().collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
        let new = records.iter().filter(|record| record.offset >= from);
        let new = new.filter_map(|record| Some((record.offset, record.key?, record.value)));
        skipped.extend(registry.apply_batch(new, header.last_offset() + 1));
    }
    if part.next > registry.end() {
        registry.apply_batch([], part.next);
    }
    if let Some(first) = skipped.first() {
        let count = skipped.len();
        tracing::warn!(
            "topic {SCHEMAS_TOPIC} has records that are skipped ({count} here): {first}"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_core::shard::boundary::schemas::Writer;
    use hutong_protocol::kafka::record_batch::{
        BatchProducer, build_batch, set_base_offset_and_epoch,
    };
    use hutong_protocol::model::ids::{RaftGroupId, TopicId};

    /// A part with a batch of two records at each of these offsets.
    fn part(offsets: &[i64], next: i64) -> LogPart {
        let batch = |offset: &i64| {
            let mut batch = build_batch(&[(None, b"a"), (None, b"b")], 0, BatchProducer::NONE);
            set_base_offset_and_epoch(&mut batch, *offset, 0);
            batch
        };
        let topic = RegistryTopic {
            id: TopicId([1; 16]),
            group: RaftGroupId(0),
            writer: Writer::Registry,
            restores: 0,
            was_promoted: false,
        };
        LogPart { topic, batches: offsets.iter().flat_map(batch).collect(), next, end: next }
    }

    #[test]
    fn a_missing_offset_is_a_gap_wherever_it_is() {
        assert!(!has_gap(&part(&[], 4), 4));
        assert!(!has_gap(&part(&[4, 6], 8), 4));
        assert!(!has_gap(&part(&[3, 5], 7), 4));
        assert!(has_gap(&part(&[5, 7], 9), 4));
        assert!(has_gap(&part(&[4, 7], 9), 4));
        assert!(has_gap(&part(&[4, 6], 9), 4));
        assert!(has_gap(&part(&[], 5), 4));
    }
}
