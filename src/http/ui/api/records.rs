//! Reads and searches records for the web UI. A search is a series of short requests, and the
//! browser remembers how far it has come. So a search ends when its browser tab is closed.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use super::schemas::of_topic::subjects;
use super::seen::{LazyRecord, opened};
use super::wanted::SearchFilter;
use super::{Form, Problem, Result, Visitor, lacks};
use crate::ui::limits::{
    WEB_UI_DECOMPRESSED_BYTES_MAX, WEB_UI_FETCH_BYTES_FIRST, WEB_UI_FETCH_BYTES_MAX,
    WEB_UI_LATE_OFFSETS, WEB_UI_PREVIEW_BYTES, WEB_UI_RANGES_MAX, WEB_UI_RECORDS_MAX,
    WEB_UI_WORK_TIME,
};
use hutong_client::cluster::Cluster;
use hutong_client::connection::explained;
use hutong_client::records::{FetchOptions, Record, fetch, now_ms};
use hutong_client::topic::metadata::name;
use hutong_client::topic::offsets::{at_time, held_back, offsets};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::acl::Operation;

/// The options for a first fetch that returns every record, including uncommitted and delayed ones.
pub const ALL: FetchOptions = FetchOptions {
    wait: Duration::ZERO,
    bytes: WEB_UI_FETCH_BYTES_FIRST,
    committed_only: false,
    is_delayed: false,
};
/// The options for a first fetch that only returns what a `read_committed` consumer would get.
pub const AS_CONSUMER: FetchOptions =
    FetchOptions { committed_only: true, is_delayed: true, ..ALL };

/// Returns the offset ranges that a search must read, as partition, start and end. The query may
/// name one `partition`, a `time` at which the search starts, and a time `until` which it goes. A
/// range ends before any open transaction, unless `show` is `all`.
///
/// Producers choose timestamps, so a record from before `until` may lie anywhere after newer ones.
/// That is rare, so those offsets are returned in `later`, to be searched last.
///
/// The partitions whose leaders haven't answered are returned in `missing`.
pub fn ranges(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let mut topic = topic_of(visitor, form)?;
    let now = now_ms();
    if let Some(only) = form.optional("partition")? {
        leader(&topic, only)?;
        topic.partitions.retain(|partition| partition.partition_index == only);
    }
    let leaderless = topic.partitions.iter().filter(|partition| *partition.leader_id < 0);
    let mut missing = Vec::from_iter(leaderless.map(|partition| partition.partition_index));
    let mut problem =
        missing.first().map(|partition| format!("partition {partition} has no leader"));
    let id = topic.topic_id.to_string();
    let cluster = &mut visitor.cluster;
    let topics = [topic];
    // Negative times have other meanings in the protocol.
    let mut at = |field| -> Result<_> {
        let time = form.optional::<i64>(field)?;
        Ok(time.map(|time| at_time(cluster, &topics, time.max(0))).unwrap_or_default())
    };
    let mut starts = at("time")?;
    let mut stops = at("until")?;
    let mut ranges = Vec::new();
    let mut later = Vec::new();
    let ends = offsets(cluster, &topics);
    let held = if committed_only(form) { held_back(cluster, &topics, &ends) } else { [].into() };
    for (key, ends) in ends {
        let (_, partition) = key;
        let added = ends.and_then(|ends| {
            let start = starts.remove(&key).unwrap_or(Ok(Some(ends.earliest)))?;
            let stop = stops.remove(&key).unwrap_or(Ok(None))?.unwrap_or(ends.latest);
            let end = held.get(&key).copied().unwrap_or(ends.latest);
            let start = start.unwrap_or(end);
            let stop = stop.saturating_add(WEB_UI_LATE_OFFSETS).max(start).min(end);
            if start < stop {
                ranges.push(json!([partition, start, stop]));
            }
            if stop < end {
                later.push(json!([partition, stop, end]));
            }
            Ok(())
        });
        if let Err(why) = added {
            problem = Some(format!("partition {partition} is left out: {why}"));
            missing.push(partition);
        }
    }
    Ok(json!({
        "topicId": id,
        "now": now,
        "ranges": ranges,
        "later": later,
        "heldBack": held.len(),
        "missing": missing,
        "problem": problem,
    }))
}

/// The topic that a query names. If the query has a `topicId`, a later topic of that name is
/// refused, since it has other records at the same offsets.
pub fn topic_of(visitor: &mut Visitor<'_>, form: &Form) -> Result<MetadataResponseTopic> {
    let topic = visitor.topic(form)?;
    let id = form.text("topicId");
    if id.is_empty() || id == topic.topic_id.to_string() {
        return Ok(topic);
    }
    let why = "the topic was deleted, and a new one has its name: search in that one";
    Err(Problem::Missing(why.into()))
}

fn committed_only(form: &Form) -> bool {
    form.text("show") != "all"
}

/// Runs one step of a search. For each of the `ranges`, it returns the first `limit` records that
/// match [`SearchFilter`], or the last ones if `keep` is `last`, and the offset up to which it has
/// read. Ranges for which the step had no time are left out. A range that has failed has a
/// `problem`, and `isFinal` if another try would fail too.
pub fn search(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let ranges = serde_json::from_str::<Vec<(i32, i64, i64)>>(form.text("ranges")).ok();
    let limit: usize = form.number("limit")?;
    let is_bounded = |count: usize| {
        count <= WEB_UI_RANGES_MAX
            && (1..=WEB_UI_RECORDS_MAX).contains(&limit.saturating_mul(count))
    };
    let ranges = ranges.filter(|ranges| is_bounded(ranges.len())).ok_or_else(|| {
        Problem::Bad(format!(
            "a step takes a list of up to {WEB_UI_RANGES_MAX} ranges, and {WEB_UI_RECORDS_MAX} \
             records"
        ))
    })?;
    let wanted = SearchFilter::new(form)?;
    let keeps_last = form.text("keep") == "last";
    let topic = topic_of(visitor, form)?;
    let until = Instant::now() + WEB_UI_WORK_TIME;
    let mut parts = Vec::new();
    let subjects = subjects(visitor, &[form.text("topic")])?;
    let cluster = &mut visitor.cluster;
    let decoder = visitor.schemas.decoder(subjects);
    let options = FetchOptions { committed_only: committed_only(form), ..ALL };
    for (partition, from, to) in ranges {
        let mut found = VecDeque::new();
        let mut undecoded = false;
        let mut reached = from;
        let next = read(cluster, &topic, partition, from..to, options, until, |record| {
            reached = record.offset + 1;
            let seen = LazyRecord::new(record, &decoder);
            if wanted.is_in(&seen) {
                if found.len() == limit {
                    found.pop_front();
                }
                found.push_back(seen.shown(WEB_UI_PREVIEW_BYTES));
            } else {
                undecoded |= seen.is_undecoded();
            }
            // Decoding a record and asking the schema registry can take long, so the time is
            // checked after each record with a schema.
            let has_room = keeps_last || found.len() < limit;
            has_room && !(seen.names_schema() && Instant::now() >= until)
        });
        let (next, problem, is_final) = match next {
            Err(Problem::Unavailable(why)) => (reached, Some(why), false),
            Err(Problem::Bad(why)) => (reached, Some(why), true),
            next => (next?, None, false),
        };
        parts.push(json!({
            "records": found,
            "next": next,
            "undecoded": undecoded,
            "problem": problem,
            "isFinal": is_final,
        }));
        if Instant::now() >= until {
            break;
        }
    }
    Ok(parts.into())
}

/// The record at an `offset` of a `partition`, with its headers. With `whole`, nothing of it is
/// cut.
pub fn one(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let partition = form.number("partition")?;
    let offset = form.number::<i64>("offset")?;
    let topic = topic_of(visitor, form)?;
    let range = offset..offset.saturating_add(1);
    let is_whole = !form.text("whole").is_empty();
    let why = "there is no record at this offset: it may have expired, or been compacted";
    let mut found = Err(Problem::Missing(why.into()));
    let subjects = subjects(visitor, &[form.text("topic")])?;
    let decoder = visitor.schemas.decoder(subjects);
    read(&mut visitor.cluster, &topic, partition, range, ALL, Instant::now(), |record| {
        found = opened(record, Some(&decoder), is_whole);
        false
    })?;
    let mut found = found?;
    found["topicId"] = topic.topic_id.to_string().into();
    Ok(found)
}

fn leader(topic: &MetadataResponseTopic, partition: i32) -> Result<i32> {
    let found = topic.partitions.binary_search_by_key(&partition, |known| known.partition_index);
    match found.map(|at| *topic.partitions[at].leader_id) {
        Ok(leader @ 0..) => Ok(leader),
        Ok(_) => Err(anyhow!("partition {partition} has no leader now").into()),
        Err(_) => Err(Problem::Missing(format!("the topic has no partition {partition}"))),
    }
}

/// Gives the records of a range to `take` while that returns true, and there is time. It fetches at
/// least once. Returns the offset at which to go on.
pub fn read(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    partition: i32,
    mut range: Range<i64>,
    mut options: FetchOptions,
    until: Instant,
    mut take: impl FnMut(&Record<'_>) -> bool,
) -> Result<i64> {
    let leader = leader(topic, partition)?;
    let mut goes_on = true;
    while goes_on && !range.is_empty() {
        let from = [(partition, range.start)];
        let fetched = fetch(cluster.broker(leader)?, &name(topic), &from, options)?.pop();
        // A broker sends no partitions to a client that is over its quota.
        let Some(fetched) = fetched else { break };
        let next = match fetched.code {
            ErrorCode::NONE => {
                let next = fetched.read(&mut { WEB_UI_DECOMPRESSED_BYTES_MAX }, |record| {
                    goes_on = record.offset < range.end && take(record);
                    if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                });
                // Another try would get the same batch.
                next.map_err(|why| Problem::Bad(format!("{why:#}")))?
            }
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => return Err(lacks(Operation::Read)),
            // Retention has overtaken the search, or the range lies behind the end.
            ErrorCode::OFFSET_OUT_OF_RANGE => match earliest(cluster, topic, partition)? {
                earliest if earliest > range.start => earliest,
                _ => range.end,
            },
            code => return Err(Problem::Unavailable(explained(code.code()))),
        };
        goes_on &= next > range.start && Instant::now() < until;
        range.start = next;
        options.bytes = (2 * options.bytes).min(WEB_UI_FETCH_BYTES_MAX);
    }
    Ok(range.start.min(range.end))
}

fn earliest(cluster: &mut Cluster, topic: &MetadataResponseTopic, partition: i32) -> Result<i64> {
    let mut topic = topic.clone();
    topic.partitions.retain(|known| known.partition_index == partition);
    let (_, ends) = offsets(cluster, &[topic]).pop_first().context("it has no leader now")?;
    Ok(ends.map_err(Problem::Unavailable)?.earliest)
}
