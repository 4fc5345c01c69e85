//! Adds up what the shards of this node keep of each topic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

use super::collect::Page;
use super::lag::{AnsweringShard, PERIOD, TIMEOUT};
use super::{ask, families};
use crate::mail::ShardQuestion;
use hutong_core::shard::report::topics::{TopicSize, TopicsFrom};
use hutong_protocol::limits::METRICS_TOPICS_MAX;

/// The sizes of the topics as the shards last reported them, and when that was.
#[derive(Debug, Default)]
pub(super) struct TopicSizes {
    largest: Vec<(String, TopicSize)>,
    omitted: usize,
    /// The number of topics in the trash, and their bytes on this node.
    trash: Option<(usize, u64)>,
    at: Option<Instant>,
}

impl TopicSizes {
    /// Asks the shards again, unless they were asked a moment ago.
    pub(super) fn refresh(&mut self, shards: &[AnsweringShard<'_>]) {
        if self.at.is_none_or(|at| at.elapsed() >= PERIOD) {
            // If one shard doesn't answer, no topic is reported, since the topics would seem to
            // have lost records.
            *self = sizes(shards).unwrap_or_else(|| TopicSizes::of(BTreeMap::new()));
        }
    }

    fn of(all: BTreeMap<String, TopicSize>) -> TopicSizes {
        let omitted = all.len().saturating_sub(METRICS_TOPICS_MAX);
        let mut largest: Vec<_> = all.into_iter().collect();
        largest.sort_by_key(|(_, size)| Reverse(size.bytes));
        largest.truncate(METRICS_TOPICS_MAX);
        TopicSizes { largest, omitted, trash: None, at: Some(Instant::now()) }
    }

    /// Adds the samples to a page.
    pub(super) fn report(&self, page: &mut Page) {
        for (topic, size) in &self.largest {
            page.number(families::TOPIC_BYTES, [topic], size.bytes);
            page.number(families::TOPIC_SETTLED, [topic], size.settled_bytes);
            if size.packed_bytes > 0 {
                page.number(families::TOPIC_PACKED, [topic], size.packed_bytes);
            }
            if !size.waiting.is_empty() {
                let ratio = size.dirty_bytes as f64 / size.settled_bytes.max(1) as f64;
                page.number(families::TOPIC_DIRTY, [topic], ratio);
            }
            for (what, partitions) in &size.waiting {
                page.number(families::TOPIC_WAITS, [topic, what], *partitions);
            }
        }
        page.number(families::TOPICS_OMITTED, [], self.omitted);
        if let Some((topics, bytes)) = self.trash {
            page.number(families::TRASH_TOPICS, [], topics);
            page.number(families::TRASH_BYTES, [], bytes);
        }
    }
}

/// The sizes of all topics. `None` if a shard doesn't answer.
fn sizes(shards: &[AnsweringShard<'_>]) -> Option<TopicSizes> {
    let by = Instant::now() + TIMEOUT;
    let mut all: BTreeMap<String, TopicSize> = BTreeMap::new();
    let mut trash_topics = 0;
    let mut trash_bytes = 0;
    for &shard in shards {
        let mut from = Some(TopicsFrom::START);
        while let Some(place) = from {
            let answer = ask(shard?, |reply| ShardQuestion::Topics(place, reply))?;
            let part = answer.recv_deadline(by).ok()?;
            for (topic, size) in part.topics {
                all.entry(topic).or_default().add(&size);
            }
            trash_topics = part.trash_topics;
            trash_bytes += part.trash_bytes;
            from = part.next;
        }
    }
    Some(TopicSizes { trash: Some((trash_topics, trash_bytes)), ..TopicSizes::of(all) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_topics_are_only_counted() {
        let topic = |bytes: u64| (bytes.to_string(), TopicSize { bytes, ..TopicSize::default() });
        let topics = TopicSizes::of((0..METRICS_TOPICS_MAX as u64 + 3).map(topic).collect());
        assert_eq!((topics.largest.len(), topics.omitted), (METRICS_TOPICS_MAX, 3));
        assert!(topics.largest.iter().all(|(_, size)| size.bytes >= 3));
    }
}
