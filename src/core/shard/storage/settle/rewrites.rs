//! Builds the jobs that rewrite blocks into new files: merges and rounds of compaction.

use crate::dense::jobs::key_map::KeyMap;
use crate::dense::jobs::outcomes::Outcomes;
use crate::dense::jobs::rewrite::{Rewrite, Source};
use crate::dense::jobs::{NewFile, Task};
use crate::dense::{Block, Class};
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::{NewJob, Proposal};
use hutong_protocol::model::ids::PartitionKey;

/// Retention deletes whole blocks. So a merged block spans at most its topic's retention time and
/// retention size divided by this number.
const BLOCKS_PER_RETENTION: i64 = 8;
/// Compaction's output files have the size of a segment divided by this number. That is what a full
/// disk keeps in reserve.
const OUTPUT_FILES_PER_SEGMENT: u64 = 4;

/// The size of the files that compaction writes.
pub(super) fn output_bytes(context: &Context<'_>) -> u64 {
    context.config.segment_bytes / OUTPUT_FILES_PER_SEGMENT
}

/// Describes these blocks of a partition as the input of a job, with the limits on merging them.
pub(super) fn source(context: &Context<'_>, key: PartitionKey, blocks: Vec<Block>) -> Source {
    let topic = context.storage_settings(key);
    let cleaned = context.group.log.settled.manifest.cleaned(key).cloned();
    let is_dirty = cleaned
        .as_ref()
        .is_none_or(|cleaned| blocks.first().is_some_and(|block| block.first >= cleaned.until()));
    // A block that isn't compacted yet must wait until its newest record is as old as
    // `min.compaction.lag.ms`. So that lag limits the time span of a merged block, too.
    let min_lag_ms =
        context.compaction(key).map(|rules| rules.min_lag_ms).filter(|ms| *ms > 0 && is_dirty);
    let retention_ms = topic.and_then(|topic| topic.retention_ms);
    let shortest_ms = retention_ms.into_iter().chain(min_lag_ms).min();
    let retention_bytes = topic.and_then(|topic| topic.retention_bytes);
    Source {
        key,
        blocks,
        period_ms: shortest_ms.map_or(i64::MAX, |ms| ms / BLOCKS_PER_RETENTION),
        joined_bytes_max: retention_bytes
            .map_or(u64::MAX, |bytes| bytes / BLOCKS_PER_RETENTION as u64),
        cleaned,
        round: None,
        outcomes: Outcomes::default(),
    }
}

/// The task that writes these sources into a new file, unless there are none. A task that
/// `frees_space` may use the reserve of a full disk.
pub(super) fn task(
    context: &mut Context<'_>,
    class: Class,
    sources: Vec<Source>,
    frees_space: bool,
) -> Option<Rewrite> {
    if sources.is_empty() {
        return None;
    }
    let output = NewFile { file: context.group.log.settled.manifest.next_file(), class };
    let seed = context.config.seed ^ context.now.time.0;
    let keys = KeyMap::new(seed, context.config.compaction_keys);
    Some(Rewrite::new(output, sources, keys, frees_space))
}

/// Proposes a task that needs this much free disk space.
pub(super) fn propose(context: &Context<'_>, task: Rewrite, needs_bytes: u64) -> Proposal {
    let blocks = task.sources.iter().flat_map(|source| &source.blocks);
    let reads = blocks.map(|block| block.file).collect();
    Proposal::Start(Box::new(NewJob {
        task: Task::Rewrite(task),
        is_urgent: context.is_disk_full(),
        reads,
        needs_bytes: Some(needs_bytes),
    }))
}
