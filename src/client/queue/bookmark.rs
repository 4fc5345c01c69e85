//! The *bookmark* of a share group remembers which of its dead letters were sent back.
//!
//! It is a share group without members that reads the topics of the letters. Unlike the offsets of
//! a consumer group, no setting lets its state expire. A letter that was sent is a finished record
//! there. Mostly letters are sent in their order, and the start offset of each partition says it
//! all. That works with any Kafka. Only Hutong also notes a letter that is sent before its turn.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::ShareAcknowledgeRequest;

use super::describe::{Queues, alter_starts, altered_starts, queues};
use super::leaders::{Led, job_lists};
use crate::cluster::Cluster;
use crate::connection::check;
use crate::group::coordinator::{Committed, group_id};
use crate::records::leaders::Leaders;
use hutong_protocol::kafka::job_fields::{JobList, RANGES_MAX, SENT_TAG, SentLetters, bookmark_of};

/// How many letters of a partition can be sent before their turn.
const SINGLES_MAX: usize = RANGES_MAX / 2;

/// A bookmark as its coordinator has described it. The default is one that doesn't exist.
#[derive(Debug, Default)]
pub(super) struct Bookmark {
    id: String,
    queues: Queues,
    altered: Committed,
}

impl Bookmark {
    /// Reads the bookmark of a share group.
    pub fn read(cluster: &mut Cluster, group: &str) -> Result<Bookmark> {
        let id = bookmark_of(group);
        Ok(Bookmark { queues: queues(cluster, &id)?, altered: altered_starts(cluster, &id)?, id })
    }

    /// Finds out which letters of a partition were sent. Its first letter is at offset `earliest`.
    pub fn progress(
        &self,
        cluster: &mut Cluster,
        at: &Led,
        earliest: i64,
    ) -> Result<ResentLetters> {
        let queue = self.queues.get(&at.key);
        // Taking silence for an empty bookmark would send all letters once more.
        check(queue.map_or(0, |queue| queue.error.0), None)
            .context("can't tell which letters were sent back")?;
        let start = queue.and_then(|queue| queue.start);
        let altered = self.altered.get(&at.key);
        let mut sent = Vec::new();
        if let Some(start) = start
            && queue.is_some_and(|queue| queue.state.is_some())
            && let Some(mut lists) =
                job_lists(cluster, &self.id, std::slice::from_ref(at), Some(start), RANGES_MAX)?
        {
            match lists.0.remove(0) {
                Ok(list) => sent = gaps(start, &list),
                Err(code) => check(code.0, None)?,
            }
        }
        // A bookmark's start moves on with the log start, so only the offset that the last run has
        // stored shows which letters it hasn't seen.
        let from = match (start.unwrap_or(0), altered) {
            (start, Some(altered)) if start <= earliest => start.min(*altered),
            (start, _) => start,
        };
        let id = self.id.clone();
        let at = at.clone();
        let has_queue = start.is_some();
        Ok(ResentLetters { id, at, has_queue, altered: altered.copied(), from, sent })
    }
}

/// The finished offsets of a queue from `start` on.
fn gaps(start: i64, list: &JobList) -> Vec<Range<i64>> {
    let end = (!list.has_more).then_some(list.end..list.end);
    let mut next = start;
    let mut all = Vec::new();
    for offsets in list.ranges.iter().map(|range| range.offsets.clone()).chain(end) {
        all.extend((next < offsets.start).then_some(next..offsets.start));
        next = next.max(offsets.end);
    }
    all
}

/// The letters of one partition that were sent back.
#[derive(Debug)]
pub(super) struct ResentLetters {
    id: String,
    at: Led,
    has_queue: bool,
    altered: Option<i64>,
    /// All letters before this offset are sent or passed over.
    pub from: i64,
    /// The later letters that are sent, in ascending order.
    sent: Vec<Range<i64>>,
}

impl ResentLetters {
    /// Whether the letter at an offset needn't be sent any more.
    pub fn is_sent(&self, offset: i64) -> bool {
        offset < self.from || self.sent.iter().any(|sent| sent.contains(&offset))
    }

    /// How many of these offsets, none of which lies before `from`, aren't sent.
    pub fn unsent(&self, offsets: Range<i64>) -> i64 {
        let shared = |other: &Range<i64>| {
            (other.end.min(offsets.end) - other.start.max(offsets.start)).max(0)
        };
        shared(&offsets) - self.sent.iter().map(shared).sum::<i64>()
    }

    /// Notes that all letters before an offset are sent or passed over.
    pub fn advance(&mut self, to: i64) {
        self.from = self.from.max(to);
        while self.sent.first().is_some_and(|first| first.start <= self.from) {
            self.from = self.from.max(self.sent.remove(0).end);
        }
    }

    /// Fails unless the bookmark has room for a letter that is sent before its turn.
    pub fn check_room(&self) -> Result<()> {
        ensure!(
            self.sent.len() < SINGLES_MAX,
            "{SINGLES_MAX} letters of this partition were sent one by one: send all the others"
        );
        Ok(())
    }

    /// Notes that one letter is sent.
    pub fn add(&mut self, offset: i64) {
        let at = self.sent.partition_point(|sent| sent.start < offset);
        self.sent.insert(at, offset..offset + 1);
        self.advance(self.from);
    }

    /// Stores the progress in the cluster.
    pub fn store(&mut self, cluster: &mut Cluster) -> Result<()> {
        // A new start offset makes the bookmark forget the letters behind it.
        if self.sent.is_empty() { self.store_start(cluster) } else { self.store_each(cluster) }
    }

    /// Stores the progress in the way that single letters need.
    pub fn store_each(&mut self, cluster: &mut Cluster) -> Result<()> {
        if !self.has_queue {
            self.store_start(cluster)?;
        }
        let offsets = std::iter::once(0..self.from).chain(self.sent.iter().cloned()).collect();
        let sent = SentLetters { partition: self.at.named(), altered: self.altered, offsets };
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(group_id(&self.id)))
            .with_unknown_tagged_field(SENT_TAG, sent.encode().into());
        let (topic, partition) = &self.at.key;
        let leader = Leaders::ask(cluster, topic, false)?.of(*partition)?;
        let answer = cluster.broker(leader)?.send(&request)?;
        check(answer.error_code, answer.error_message.as_ref())?;
        let told = answer.responses.iter().flat_map(|topic| &topic.partitions).next();
        let told = told.context("the answer names no partition")?;
        check(told.error_code, told.error_message.as_ref())
    }

    fn store_start(&mut self, cluster: &mut Cluster) -> Result<()> {
        alter_starts(cluster, &self.id, &BTreeMap::from([(self.at.key.clone(), self.from)]))?;
        (self.has_queue, self.altered) = (true, Some(self.from));
        Ok(())
    }
}
