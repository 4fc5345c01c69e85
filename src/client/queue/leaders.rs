//! Asks the leaders of partitions for the jobs of their queues, and for single records.

use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::DescribeShareGroupOffsetsRequest;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::cluster::{Cluster, Key};
use crate::connection::check;
use crate::records::{FetchOptions, Record, fetch};
use hutong_protocol::kafka::job_fields::{JOBS_TAG, JobLists, JobsWanted};
use hutong_protocol::kafka::mirror_fields::WantedQueues;
use hutong_protocol::model::ids::TopicId;

/// The size of a fetch of records that are only shown.
const FETCH_BYTES: i32 = 64 << 10;
/// The most bytes that are decompressed from one such fetch.
const DECOMPRESSED_BYTES_MAX: u64 = 64 << 20;

/// A partition with its leader.
#[derive(Clone, Debug)]
pub(super) struct Led {
    pub key: Key,
    pub topic_id: TopicId,
    /// Negative if there is none.
    pub leader: i32,
}

impl Led {
    /// The partitions of a topic, in their order.
    pub fn all_of(topic: &MetadataResponseTopic) -> Vec<Led> {
        let mut all = Vec::from_iter(topic.partitions.iter().map(|partition| Led {
            key: (topic.name.clone().unwrap_or_default(), partition.partition_index),
            topic_id: TopicId(*topic.topic_id.as_bytes()),
            leader: *partition.leader_id,
        }));
        all.sort_by_key(|partition| partition.key.1);
        all
    }

    /// The partition as the requests of share groups name it.
    pub fn named(&self) -> (TopicId, i32) {
        (self.topic_id, self.key.1)
    }

    /// Gives the records of a range to `take` until that breaks, or the time is over. It fetches at
    /// least once. Returns the offset at which to go on.
    pub fn read(
        &self,
        cluster: &mut Cluster,
        offsets: Range<i64>,
        committed_only: bool,
        until: Instant,
        mut take: impl FnMut(&Record<'_>) -> ControlFlow<()>,
    ) -> Result<i64> {
        let wait = Duration::ZERO;
        let options = FetchOptions { wait, bytes: FETCH_BYTES, committed_only, is_delayed: false };
        let (topic, partition) = &self.key;
        let mut next = offsets.start;
        let mut goes_on = true;
        while goes_on && next < offsets.end {
            let mut all =
                fetch(cluster.broker(self.leader)?, topic, &[(*partition, next)], options)?;
            let fetched = all.pop().context("the client is over its quota")?;
            check(fetched.code.0, None)?;
            next = fetched.read(&mut { DECOMPRESSED_BYTES_MAX }, |record| {
                goes_on = record.offset < offsets.end && take(record).is_continue();
                if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            goes_on &= next > fetched.from && Instant::now() < until;
        }
        Ok(next.min(offsets.end))
    }
}

/// Asks a leader for the first `ranges` ranges of jobs in some of its partitions. It answers for
/// the first one at least. `None` if the broker doesn't list jobs.
pub(super) fn job_lists(
    cluster: &mut Cluster,
    group: &str,
    partitions: &[Led],
    from: Option<i64>,
    ranges: usize,
) -> Result<Option<JobLists>> {
    let named = partitions.iter().map(Led::named).collect();
    let queues = WantedQueues { group: group.to_owned(), partitions: named };
    let wanted = JobsWanted { queues, from, ranges: ranges.try_into().unwrap_or(u16::MAX) };
    let request = DescribeShareGroupOffsetsRequest::default()
        .with_unknown_tagged_field(JOBS_TAG, wanted.encode().into());
    let answer = cluster.broker(partitions[0].leader)?.send(&request)?;
    let Some(field) = answer.unknown_tagged_fields.get(&JOBS_TAG) else { return Ok(None) };
    let lists = JobLists::decode(field).context("can't read the list of jobs")?;
    ensure!((1..=partitions.len()).contains(&lists.0.len()), "the answer names other queues");
    Ok(Some(lists))
}
