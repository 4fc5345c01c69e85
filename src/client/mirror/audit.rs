//! Finds out whether the copy of a partition may go on.
//!
//! It runs before the first record is copied, and again after any failure. The source may have lost
//! records that it had served, and somebody else may have written to the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;

use super::cursor::{Cursor, KEEP_COPY, damaged};
use super::fetch::peek;
use super::survey::{Ends, Pair, Part};
use crate::cluster::Cluster;
use crate::records::{Fetched, Record, now_ms};
use crate::settings::{Of, value_of, values};
use hutong_protocol::limits::PRODUCE_DECOMPRESSED_BYTES_MAX;

/// Kafka Streams deletes the records of such topics as soon as it has read them.
const PURGED: &str = "-repartition";

/// Why a copy doesn't go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// It may pass by itself.
    Waits(String),
    /// An operator must act.
    Stopped(String),
}

/// A copy that may go on.
#[derive(Debug)]
pub struct Sound {
    pub ends: Ends,
    /// The timestamp of the first batch that is left to copy, if that can be read.
    pub next_timestamp: Option<i64>,
    /// The offsets that the source has deleted before they were copied, as a sentence.
    pub lost: Option<String>,
    pub(super) cursor: Cursor,
    last: Option<Print>,
}

/// The result of a partition's audit.
pub type Finding = Result<Sound, Trouble>;

/// Stands for a record in a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Print {
    offset: i64,
    timestamp: i64,
    hash: u64,
}

impl Print {
    fn of(record: &Record<'_>) -> Print {
        let mut hasher = DefaultHasher::new();
        (record.key, record.value).hash(&mut hasher);
        record.headers.for_each(|header| header.hash(&mut hasher));
        Print { offset: record.offset, timestamp: record.timestamp, hash: hasher.finish() }
    }
}

/// Audits these partitions. With `skips_lost`, records that the source has deleted or compacted too
/// early stop nothing.
pub fn audit(pair: &mut Pair, parts: &[&Part], skips_lost: bool) -> Vec<Finding> {
    let tombstones = tombstones(&mut pair.source, parts);
    let begun = parts.iter().zip(pair.ends(parts)).map(|(part, ends)| {
        let ends = ends.map_err(Trouble::Waits)?;
        let tombstone_ms = tombstones[part.key.0.as_str()].clone().map_err(Trouble::Waits)?;
        begin(part, ends, tombstone_ms.map(|ms| if skips_lost { i64::MAX } else { ms }), skips_lost)
    });
    let mut all = Vec::from_iter(begun);
    find_last_records(&mut pair.target, parts, &mut all);
    let last = |it: &Sound| it.last.map(|it| it.offset).filter(|at| *at >= it.ends.source_start);
    look_at_source(&mut pair.source, parts, &mut all, last, compare);
    let next = |it: &Sound| Some(it.cursor.next).filter(|next| *next < it.ends.source_end);
    look_at_source(&mut pair.source, parts, &mut all, next, try_next);
    all
}

/// Finds out whether partitions that are open to producers were whole copies once. It compares the
/// ends, and the first record that both sides have, or with `at_end` the source's last one.
pub fn audit_open(pair: &mut Pair, parts: &[&Part], at_end: bool) -> Vec<Result<(), Trouble>> {
    let (mut all, mut wanted, mut firsts) = (Vec::new(), Vec::new(), BTreeMap::new());
    let ends = pair.ends(parts);
    for (at, (part, ends)) in parts.iter().zip(&ends).enumerate() {
        all.push(ends.clone().map_err(Trouble::Waits).and_then(|ends| {
            let Ends { source_start, start, end, source_end } = ends;
            let from = start.max(source_start).max(if at_end { source_end - 1 } else { 0 });
            if end < source_end && source_start < source_end {
                return Err(Trouble::Stopped(format!("ends at offset {end} of {source_end}")));
            }
            wanted.extend(
                part.copy.filter(|_| from < source_end).map(|it| (at, (&part.key, it, from))),
            );
            Ok(())
        }));
    }
    let first = |at: usize, fetched: Result<&Fetched, String>| {
        let (end, mut first) = (ends[at].as_ref().map_or(0, |it| it.source_end), None);
        read_until(fetched.map_err(Trouble::Waits)?, end, |it| _ = first.get_or_insert(it))?;
        Ok(first)
    };
    peek(&mut pair.target, wanted, &mut |at, fetched| {
        all[at] = first(at, fetched).map(|print| firsts.extend(print.map(|it| (at, it))));
    });
    let wanted = firsts.iter().map(|(&at, it)| (at, (&parts[at].key, parts[at].source, it.offset)));
    peek(&mut pair.source, wanted.collect(), &mut |at, fetched| {
        all[at] = first(at, fetched).and_then(|print| match print {
            Some(it) if it.offset == firsts[&at].offset && it != firsts[&at] => {
                Err(Trouble::Stopped(format!("has another record at offset {}", it.offset)))
            }
            _ => Ok(()),
        });
    });
    all
}

/// The `delete.retention.ms` of each topic, if it is compacted.
fn tombstones<'a>(
    source: &mut Cluster,
    parts: &[&'a Part],
) -> BTreeMap<&'a str, Result<Option<i64>, String>> {
    let names = BTreeSet::from_iter(parts.iter().map(|it| it.key.0.as_str()));
    let keys @ [policy, retention] = ["cleanup.policy", "delete.retention.ms"];
    let told = values(source, &Vec::from_iter(names.iter().map(|it| Of::Topic(it))), Some(&keys));
    let of = |name: &str| {
        let failed = |why| format!("can't read its settings at the source: {why:#}");
        let own = told.as_ref().map_err(failed)?.get(name).ok_or("the source has no settings")?;
        let own = own.as_ref().map_err(failed)?;
        let ms = value_of(own, retention).and_then(|it| it.parse().ok()).unwrap_or(i64::MAX);
        Ok(value_of(own, policy).is_some_and(|it| it.contains("compact")).then_some(ms))
    };
    names.into_iter().map(|name| (name, of(name))).collect()
}

fn begin(part: &Part, ends: Ends, tombstone_ms: Option<i64>, skips_lost: bool) -> Finding {
    let Ends { source_start, end, source_end, .. } = ends;
    if source_end < end {
        return Err(Trouble::Stopped(format!(
            "the source has gone back to offset {source_end}, and the copy ends at {end}: \
             {KEEP_COPY}"
        )));
    }
    let lost = ((1..source_start).contains(&end) && !part.key.0.ends_with(PURGED)).then(|| {
        let last = source_start - 1;
        format!("the source has deleted the offsets {end} to {last} before they were copied")
    });
    if let Some(lost) = lost.as_ref().filter(|_| !skips_lost) {
        return Err(Trouble::Stopped(format!("{lost}: 'mirror run --skip-lost' goes on")));
    }
    let safe_since_ms = part.since_ms.max(part.reached.within(ends).at_ms);
    let cursor = Cursor { end, next: end.max(source_start), tombstone_ms, safe_since_ms };
    Ok(Sound { ends, next_timestamp: None, lost, cursor, last: None })
}

/// Calls `each` with the records before `end`, and returns the offset to fetch next.
fn read_until(fetched: &Fetched, end: i64, mut each: impl FnMut(Print)) -> Result<i64, Trouble> {
    let next = fetched.read(&mut { PRODUCE_DECOMPRESSED_BYTES_MAX }, |record| {
        if record.offset >= end {
            return ControlFlow::Break(());
        }
        each(Print::of(record));
        ControlFlow::Continue(())
    });
    match next {
        Ok(next) if next > fetched.from => Ok(next),
        Ok(next) => Err(Trouble::Waits(format!("offset {next} can't be read yet"))),
        Err(why) => Err(Trouble::Waits(format!("{why:#}"))),
    }
}

/// A copy may end with gaps and markers. So ever longer ranges before them are read.
fn find_last_records(target: &mut Cluster, parts: &[&Part], all: &mut [Finding]) {
    // For each search, its range and the offset to fetch.
    let begun = all.iter().enumerate().filter_map(|(at, it)| {
        let Ends { start, end, .. } = it.as_ref().ok()?.ends;
        (start < end).then_some((at, (end - 1..end, end - 1)))
    });
    let mut searches = BTreeMap::from_iter(begun);
    while !searches.is_empty() {
        let open = std::mem::take(&mut searches);
        let wanted = open
            .iter()
            .filter_map(|(&at, (_, next))| Some((at, (&parts[at].key, parts[at].copy?, *next))));
        peek(target, wanted.collect(), &mut |at, fetched| {
            let (Ok(sound), range) = (&mut all[at], open[&at].0.clone()) else { return };
            let fetched = fetched.map_err(|why| Trouble::Waits(format!("at the target, {why}")));
            let Ends { start, end, .. } = sound.ends;
            match fetched.and_then(|it| read_until(it, range.end, |it| sound.last = Some(it))) {
                Ok(next) if next < range.end => _ = searches.insert(at, (range, next)),
                Ok(_) if sound.last.is_none() && range.start > start => {
                    let from = start.max(range.start - 3 * (end - range.start));
                    searches.insert(at, (from..range.start, from));
                }
                Ok(_) => {}
                Err(trouble) => all[at] = Err(trouble),
            }
        });
    }
}

/// Lets `judge` see the source's batches at the `offset` of each sound partition that has one.
fn look_at_source(
    source: &mut Cluster,
    parts: &[&Part],
    all: &mut [Finding],
    offset: fn(&Sound) -> Option<i64>,
    judge: fn(&mut Sound, &Fetched) -> Result<(), Trouble>,
) {
    let wanted = parts.iter().zip(&*all).enumerate().filter_map(|(at, (part, finding))| {
        Some((at, (&part.key, part.source, offset(finding.as_ref().ok()?)?)))
    });
    peek(source, wanted.collect(), &mut |at, fetched| {
        let fetched = fetched.map_err(|why| Trouble::Waits(format!("at the source, {why}")));
        if let Ok(sound) = &mut all[at]
            && let Err(trouble) = fetched.and_then(|it| judge(sound, it))
        {
            all[at] = Err(trouble);
        }
    });
}

/// The copy's last record must be the source's last one before the copy's end. Compaction may have
/// removed it at the source, and later ones from the copy.
fn compare(sound: &mut Sound, fetched: &Fetched) -> Result<(), Trouble> {
    let (is_compacted, offset, mut last) =
        (sound.cursor.tombstone_ms.is_some(), fetched.from, None);
    let end = if is_compacted { offset + 1 } else { sound.ends.end };
    read_until(fetched, end, |it| last = Some(it))?;
    // No compaction turns a committed record into a marker or an aborted one.
    let is_replaced = fetched.batches().any(|(_, it, is_committed)| {
        !is_committed
            && it.record_count > 0
            && (it.base_offset..=it.last_offset()).contains(&offset)
    });
    let may_be_removed = is_compacted && last.is_none() && !is_replaced;
    if last != sound.last && !may_be_removed {
        return Err(Trouble::Stopped(format!(
            "the source has other records than the copy at offset {offset}, so it has lost records \
             that it had served: {KEEP_COPY}"
        )));
    }
    Ok(())
}

fn try_next(sound: &mut Sound, fetched: &Fetched) -> Result<(), Trouble> {
    // The tombstones that the copy lacks are younger than its last record.
    let (cursor, written) = (&mut sound.cursor, sound.last.map_or(0, |it| it.timestamp));
    cursor.safe_since_ms = cursor.safe_since_ms.max(written.min(now_ms()));
    { *cursor }.take(fetched, now_ms()).map_err(|why| Trouble::Stopped(why.to_string()))?;
    match fetched.batches().next() {
        Some((_, it, _)) => sound.next_timestamp = Some(it.max_timestamp).filter(|it| *it >= 0),
        None if fetched.bytes().is_empty() => {}
        None => return Err(Trouble::Stopped(damaged(fetched.from))),
    }
    Ok(())
}
