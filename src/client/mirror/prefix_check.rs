//! The *prefix check* of a mirrored partition: verifies that the target's copy is a prefix of the
//! source's log, so that copying may go on.
//!
//! A prefix check runs before the first record is copied, and again after any failure. The source
//! may have lost records that it had served, and somebody else may have written to the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{ControlFlow, Range};

use super::cursor::{CopyCursor, KEEP_COPY, damaged};
use super::fetch::{FetchPosition, peek};
use super::survey::{Ends, Pair, PartitionPair};
use crate::cluster::Cluster;
use crate::records::{Fetched, FetchedBatch, Record, now_ms};
use crate::settings::{Of, value_of, values};
use hutong_protocol::limits::PRODUCE_DECOMPRESSED_BYTES_MAX;

/// The suffix of Kafka Streams' repartition topics. Kafka Streams deletes their records as soon as
/// it has read them, so missing records there are no loss.
const PURGED: &str = "-repartition";

/// The reason why a partition can't be copied at present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A temporary failure, such as a missing leader. The partition is tried again.
    Waits(String),
    /// A permanent failure. The partition isn't copied until an operator acts.
    Stopped(String),
}

/// A partition that has passed its prefix check, with the state from which copying goes on.
#[derive(Debug)]
pub struct Verified {
    pub ends: Ends,
    /// The timestamp of the first batch that is left to copy, if that can be read.
    pub next_timestamp: Option<i64>,
    /// A message that names the offsets that the source has deleted before they were copied.
    pub lost: Option<String>,
    pub(super) cursor: CopyCursor,
    /// The last record of the target's copy.
    last: Option<Fingerprint>,
}

/// The result of a partition's prefix check.
pub type Finding = Result<Verified, Obstacle>;

/// A record's offset and timestamp, and a hash of its key, value and headers. Records of the two
/// clusters are compared by their fingerprints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fingerprint {
    offset: i64,
    timestamp: i64,
    hash: u64,
}

impl Fingerprint {
    fn of(record: &Record<'_>) -> Fingerprint {
        let mut hasher = DefaultHasher::new();
        (record.key, record.value).hash(&mut hasher);
        record.headers.for_each(|header| header.hash(&mut hasher));
        Fingerprint { offset: record.offset, timestamp: record.timestamp, hash: hasher.finish() }
    }
}

/// Checks for each partition that the target's copy is a prefix of the source's log. With
/// `skips_lost`, a partition passes even if the source has deleted or compacted records before they
/// were copied.
pub fn check_prefixes(pair: &mut Pair, parts: &[&PartitionPair], skips_lost: bool) -> Vec<Finding> {
    let tombstones = tombstones(&mut pair.source, parts);
    let begun = parts.iter().zip(pair.ends(parts)).map(|(part, ends)| {
        let ends = ends.map_err(Obstacle::Waits)?;
        let tombstone_ms = tombstones[part.topic().as_str()].clone().map_err(Obstacle::Waits)?;
        begin(part, ends, tombstone_ms.map(|ms| if skips_lost { i64::MAX } else { ms }), skips_lost)
    });
    let mut all = Vec::from_iter(begun);
    find_last_records(&mut pair.target, parts, &mut all);
    let last = |verified: &Verified| {
        let offset = verified.last?.offset;
        (offset >= verified.ends.source_start).then_some(offset)
    };
    check_at_source(&mut pair.source, parts, &mut all, last, compare);
    let next = |verified: &Verified| {
        let offset = verified.cursor.next;
        (offset < verified.ends.source_end).then_some(offset)
    };
    check_at_source(&mut pair.source, parts, &mut all, next, try_next);
    all
}

/// The record of a partition that [`check_open_prefixes`] compares between the two clusters.
#[derive(Clone, Copy, Debug)]
pub enum SampledRecord {
    /// The first record that both clusters still have.
    FirstShared,
    /// The last record of the source's partition.
    LastOfSource,
}

/// Checks whether partitions that are open to producers at the target hold all records of the
/// source. It compares the end offsets, and one record of each partition.
pub fn check_open_prefixes(
    pair: &mut Pair,
    parts: &[&PartitionPair],
    sampled: SampledRecord,
) -> Vec<Result<(), Obstacle>> {
    let ends = pair.ends(parts);
    let mut all = Vec::new();
    let mut wanted = Vec::new();
    for (at, (part, ends)) in parts.iter().zip(&ends).enumerate() {
        all.push(ends.clone().map_err(Obstacle::Waits).and_then(|ends| {
            let Ends { source_start, start, end, source_end } = ends;
            if end < source_end && source_start < source_end {
                return Err(Obstacle::Stopped(format!("ends at offset {end} of {source_end}")));
            }
            let lowest = match sampled {
                SampledRecord::FirstShared => 0,
                SampledRecord::LastOfSource => source_end - 1,
            };
            let offset = start.max(source_start).max(lowest);
            if offset < source_end
                && let Some(location) = part.copy
            {
                wanted.push((at, FetchPosition { key: &part.key, location, offset }));
            }
            Ok(())
        }));
    }
    let first_record = |at: usize, fetched: Result<&Fetched, String>| {
        let end = ends[at].as_ref().map_or(0, |ends| ends.source_end);
        let mut first = None;
        read_until(fetched.map_err(Obstacle::Waits)?, end, |record| {
            _ = first.get_or_insert(record)
        })?;
        Ok(first)
    };
    let mut at_target = BTreeMap::new();
    peek(&mut pair.target, wanted, &mut |at, fetched| {
        all[at] = first_record(at, fetched).map(|record| {
            if let Some(record) = record {
                at_target.insert(at, record);
            }
        });
    });
    let wanted = at_target.iter().map(|(&at, record)| {
        let part = parts[at];
        (at, FetchPosition { key: &part.key, location: part.source, offset: record.offset })
    });
    peek(&mut pair.source, wanted.collect(), &mut |at, fetched| {
        let copied = at_target[&at];
        all[at] = first_record(at, fetched).and_then(|record| match record {
            Some(record) if record.offset == copied.offset && record != copied => {
                Err(Obstacle::Stopped(format!("has another record at offset {}", record.offset)))
            }
            _ => Ok(()),
        });
    });
    all
}

/// The `delete.retention.ms` of each topic, if it is compacted.
fn tombstones<'a>(
    source: &mut Cluster,
    parts: &[&'a PartitionPair],
) -> BTreeMap<&'a str, Result<Option<i64>, String>> {
    let names = BTreeSet::from_iter(parts.iter().map(|part| part.topic().as_str()));
    let keys @ [policy, retention] = ["cleanup.policy", "delete.retention.ms"];
    let told =
        values(source, &Vec::from_iter(names.iter().map(|name| Of::Topic(name))), Some(&keys));
    let of = |name: &str| {
        let failed = |why| format!("can't read its settings at the source: {why:#}");
        let own = told.as_ref().map_err(failed)?.get(name).ok_or("the source has no settings")?;
        let own = own.as_ref().map_err(failed)?;
        let ms = value_of(own, retention).and_then(|value| value.parse().ok()).unwrap_or(i64::MAX);
        Ok(value_of(own, policy).is_some_and(|value| value.contains("compact")).then_some(ms))
    };
    names.into_iter().map(|name| (name, of(name))).collect()
}

fn begin(part: &PartitionPair, ends: Ends, tombstone_ms: Option<i64>, skips_lost: bool) -> Finding {
    let Ends { source_start, end, source_end, .. } = ends;
    if source_end < end {
        return Err(Obstacle::Stopped(format!(
            "the source has gone back to offset {source_end}, and the copy ends at {end}: \
             {KEEP_COPY}"
        )));
    }
    let has_missed_records = (1..source_start).contains(&end) && !part.topic().ends_with(PURGED);
    let lost = has_missed_records.then(|| {
        let last = source_start - 1;
        format!("the source has deleted the offsets {end} to {last} before they were copied")
    });
    if !skips_lost && let Some(lost) = &lost {
        return Err(Obstacle::Stopped(format!("{lost}: 'mirror run --skip-lost' goes on")));
    }
    let safe_since_ms = part.since_ms.max(part.reached.within(ends).at_ms);
    let cursor = CopyCursor { end, next: end.max(source_start), tombstone_ms, safe_since_ms };
    Ok(Verified { ends, next_timestamp: None, lost, cursor, last: None })
}

/// Calls `each` with the records before `end`, and returns the offset to fetch next.
fn read_until(
    fetched: &Fetched,
    end: i64,
    mut each: impl FnMut(Fingerprint),
) -> Result<i64, Obstacle> {
    let next = fetched.read(&mut { PRODUCE_DECOMPRESSED_BYTES_MAX }, |record| {
        if record.offset >= end {
            return ControlFlow::Break(());
        }
        each(Fingerprint::of(record));
        ControlFlow::Continue(())
    });
    match next {
        Ok(next) if next > fetched.from => Ok(next),
        Ok(next) => Err(Obstacle::Waits(format!("offset {next} can't be read yet"))),
        Err(why) => Err(Obstacle::Waits(format!("{why:#}"))),
    }
}

/// The state of the backward search for the last record of a partition at the target.
struct BackwardSearch {
    /// The offsets of the target's partition that are being searched for its last record.
    range: Range<i64>,
    /// The offset within `range` that the search for the partition's last record fetches next.
    next: i64,
}

/// Finds the last record of each partition at the target. A partition may end with gaps and
/// markers, so ever longer ranges before its end are read until one has a record.
fn find_last_records(target: &mut Cluster, parts: &[&PartitionPair], all: &mut [Finding]) {
    let begun = all.iter().enumerate().filter_map(|(at, finding)| {
        let Ends { start, end, .. } = finding.as_ref().ok()?.ends;
        (start < end).then_some((at, BackwardSearch { range: end - 1..end, next: end - 1 }))
    });
    let mut searches = BTreeMap::from_iter(begun);
    while !searches.is_empty() {
        let open = std::mem::take(&mut searches);
        let wanted = open.iter().filter_map(|(&at, search)| {
            let part = parts[at];
            Some((at, FetchPosition { key: &part.key, location: part.copy?, offset: search.next }))
        });
        peek(target, wanted.collect(), &mut |at, fetched| {
            let Ok(verified) = &mut all[at] else { return };
            let range = open[&at].range.clone();
            let fetched = fetched.map_err(|why| Obstacle::Waits(format!("at the target, {why}")));
            let Ends { start, end, .. } = verified.ends;
            let remember = |record| verified.last = Some(record);
            match fetched.and_then(|fetched| read_until(fetched, range.end, remember)) {
                Ok(next) if next < range.end => {
                    _ = searches.insert(at, BackwardSearch { range, next })
                }
                Ok(_) if verified.last.is_none() && range.start > start => {
                    let from = start.max(range.start - 3 * (end - range.start));
                    searches.insert(at, BackwardSearch { range: from..range.start, next: from });
                }
                Ok(_) => {}
                Err(obstacle) => all[at] = Err(obstacle),
            }
        });
    }
}

/// Runs one more check on the partitions that have passed their prefix check so far. It fetches the
/// source's batches at the partition's `offset`, if there is one, and passes them to `judge`.
fn check_at_source(
    source: &mut Cluster,
    parts: &[&PartitionPair],
    all: &mut [Finding],
    offset: fn(&Verified) -> Option<i64>,
    judge: fn(&mut Verified, &Fetched) -> Result<(), Obstacle>,
) {
    let wanted = parts.iter().zip(&*all).enumerate().filter_map(|(at, (part, finding))| {
        let offset = offset(finding.as_ref().ok()?)?;
        Some((at, FetchPosition { key: &part.key, location: part.source, offset }))
    });
    peek(source, wanted.collect(), &mut |at, fetched| {
        let fetched = fetched.map_err(|why| Obstacle::Waits(format!("at the source, {why}")));
        if let Ok(verified) = &mut all[at]
            && let Err(obstacle) = fetched.and_then(|fetched| judge(verified, fetched))
        {
            all[at] = Err(obstacle);
        }
    });
}

/// Checks that the last record at the target is also the source's last record before the target's
/// end offset. In a compacted topic, the source may have removed that record, and the target later
/// ones.
fn compare(verified: &mut Verified, fetched: &Fetched) -> Result<(), Obstacle> {
    let is_compacted = verified.cursor.tombstone_ms.is_some();
    let offset = fetched.from;
    let mut last = None;
    let end = if is_compacted { offset + 1 } else { verified.ends.end };
    read_until(fetched, end, |record| last = Some(record))?;
    // If the source has a marker or an aborted batch at the offset of the target's last record, the
    // logs differ. Compaction can remove a committed record, but never replaces it.
    let is_replaced = fetched.batches().any(|FetchedBatch { header, is_visible, .. }| {
        !is_visible
            && header.record_count > 0
            && (header.base_offset..=header.last_offset()).contains(&offset)
    });
    let may_be_removed = is_compacted && last.is_none() && !is_replaced;
    if last != verified.last && !may_be_removed {
        return Err(Obstacle::Stopped(format!(
            "the source has other records than the copy at offset {offset}, so it has lost records \
             that it had served: {KEEP_COPY}"
        )));
    }
    Ok(())
}

/// Checks that the source's next batch can be copied, and notes its timestamp.
fn try_next(verified: &mut Verified, fetched: &Fetched) -> Result<(), Obstacle> {
    // The tombstones that the copy lacks are younger than its last record.
    let cursor = &mut verified.cursor;
    let written = verified.last.map_or(0, |record| record.timestamp);
    cursor.safe_since_ms = cursor.safe_since_ms.max(written.min(now_ms()));
    { *cursor }.take(fetched, now_ms()).map_err(|why| Obstacle::Stopped(why.to_string()))?;
    match fetched.batches().next() {
        Some(FetchedBatch { header, .. }) => {
            verified.next_timestamp = Some(header.max_timestamp).filter(|ms| *ms >= 0)
        }
        None if fetched.bytes().is_empty() => {}
        None => return Err(Obstacle::Stopped(damaged(fetched.from))),
    }
    Ok(())
}
