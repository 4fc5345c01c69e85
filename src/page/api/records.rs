//! Reads records. A search is a series of short steps, and the browser keeps its place. So the
//! search ends when the browser goes.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use super::seen::{Seen, opened};
use super::wanted::Wanted;
use super::{Form, Problem, Result, Visitor, lacks};
use crate::page::limits::{
    PAGE_DECOMPRESSED_BYTES_MAX, PAGE_FETCH_BYTES_FIRST, PAGE_FETCH_BYTES_MAX, PAGE_LATE_OFFSETS,
    PAGE_PREVIEW_BYTES, PAGE_RANGES_MAX, PAGE_RECORDS_MAX, PAGE_WORK_TIME,
};
use crate::page::schemas::Decoder;
use hutong_client::cluster::Cluster;
use hutong_client::connection::explained;
use hutong_client::records::{FetchOptions, Record, fetch};
use hutong_client::topic::metadata::name;
use hutong_client::topic::offsets::{at_time, held_back, offsets};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::acl::Operation;

/// The first fetch of a reader that gets every record.
const ALL: FetchOptions = FetchOptions {
    wait: Duration::ZERO,
    bytes: PAGE_FETCH_BYTES_FIRST,
    committed_only: false,
    is_delayed: false,
};
/// That of a reader that only gets what every consumer does.
pub const AS_CONSUMER: FetchOptions =
    FetchOptions { committed_only: true, is_delayed: true, ..ALL };

/// The number, first offset and end of each partition that has records. The query may name one
/// `partition`, a `time` before which records don't count, and one `until` which they do.
/// Partitions end before open transactions, unless `show` is `all`.
///
/// Producers choose timestamps, so a record from before `until` may lie anywhere behind newer ones.
/// Few do, so those offsets are in `later`, to be searched last.
pub fn ranges(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let mut topic = visitor.topic(form)?;
    if let Some(only) = form.optional("partition")? {
        leader(&topic, only)?;
        topic.partitions.retain(|it| it.partition_index == only);
    }
    let leaderless = topic.partitions.iter().find(|it| *it.leader_id < 0);
    let mut problem =
        leaderless.map(|it| format!("partition {} has no leader", it.partition_index));
    let (cluster, topics) = (&mut visitor.cluster, [topic]);
    // Negative times have other meanings in the protocol.
    let mut at = |field| -> Result<_> {
        let time = form.optional::<i64>(field)?;
        Ok(time.map(|time| at_time(cluster, &topics, time.max(0))).unwrap_or_default())
    };
    let (mut starts, mut stops) = (at("time")?, at("until")?);
    let (mut ranges, mut later) = (Vec::new(), Vec::new());
    let ends = offsets(cluster, &topics);
    let held = if committed_only(form) { held_back(cluster, &topics, &ends) } else { [].into() };
    for (key, ends) in ends {
        let range = ends.and_then(|ends| {
            let start = starts.remove(&key).unwrap_or(Ok(Some(ends.earliest)))?;
            let stop = stops.remove(&key).unwrap_or(Ok(None))?.unwrap_or(ends.latest);
            let end = held.get(&key).copied().unwrap_or(ends.latest);
            let start = start.unwrap_or(end);
            Ok((start, stop.saturating_add(PAGE_LATE_OFFSETS).max(start).min(end), end))
        });
        match range {
            Ok((start, stop, end)) => {
                ranges.extend((start < stop).then_some((key.1, start, stop)));
                later.extend((stop < end).then_some((key.1, stop, end)));
            }
            Err(why) => problem = Some(format!("partition {} is left out: {why}", key.1)),
        }
    }
    Ok(json!({ "ranges": ranges, "later": later, "heldBack": held.len(), "problem": problem }))
}

fn committed_only(form: &Form) -> bool {
    form.text("show") != "all"
}

/// One step of a search. Of each of the `ranges`, it returns the first `limit` records that are
/// [`Wanted`], or the last ones if `keep` is `last`. It also says how far it has read. The
/// ranges that it had no time for are left out.
pub fn search(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let ranges = serde_json::from_str::<Vec<(i32, i64, i64)>>(form.text("ranges")).ok();
    let limit: usize = form.number("limit")?;
    let is_bounded = |count: usize| {
        count <= PAGE_RANGES_MAX && (1..=PAGE_RECORDS_MAX).contains(&limit.saturating_mul(count))
    };
    let ranges = ranges.filter(|it| is_bounded(it.len())).ok_or_else(|| {
        Problem::Bad(format!(
            "a step takes a list of up to {PAGE_RANGES_MAX} ranges, and {PAGE_RECORDS_MAX} records"
        ))
    })?;
    let (wanted, keeps_last) = (Wanted::new(form)?, form.text("keep") == "last");
    let topic = visitor.topic(form)?;
    let (until, mut parts) = (Instant::now() + PAGE_WORK_TIME, Vec::new());
    let (cluster, decoder) = (&mut visitor.cluster, Decoder::new(visitor.schemas));
    let options = FetchOptions { committed_only: committed_only(form), ..ALL };
    for (partition, from, to) in ranges {
        let (mut found, mut undecoded) = (VecDeque::new(), false);
        let next = read(cluster, &topic, partition, from..to, options, until, |record| {
            let seen = Seen::new(record, &decoder);
            if wanted.is_in(&seen) {
                found.drain(..usize::from(found.len() == limit));
                found.push_back(seen.shown(PAGE_PREVIEW_BYTES));
            } else {
                undecoded |= seen.is_undecoded();
            }
            // Decoding can take long, and so can the registry.
            (keeps_last || found.len() < limit) && !(seen.names_schema() && Instant::now() >= until)
        });
        parts.push(match next {
            Err(Problem::Unavailable(why)) => json!({ "records": found, "problem": why }),
            next => json!({ "records": found, "next": next?, "undecoded": undecoded }),
        });
        if Instant::now() >= until {
            break;
        }
    }
    Ok(parts.into())
}

/// The record at an `offset` of a `partition`, with its headers. With `whole`, nothing of it is
/// cut.
pub fn one(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let (partition, offset) = (form.number("partition")?, form.number::<i64>("offset")?);
    let (topic, range) = (visitor.topic(form)?, offset..offset.saturating_add(1));
    let is_whole = !form.text("whole").is_empty();
    let mut found = Err(Problem::Missing("there is no record at this offset".into()));
    read(&mut visitor.cluster, &topic, partition, range, ALL, Instant::now(), |record| {
        found = opened(record, &Decoder::new(visitor.schemas), is_whole);
        false
    })?;
    found
}

fn leader(topic: &MetadataResponseTopic, partition: i32) -> Result<i32> {
    let found = topic.partitions.binary_search_by_key(&partition, |it| it.partition_index);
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
            ErrorCode::NONE => fetched.read(&mut { PAGE_DECOMPRESSED_BYTES_MAX }, |record| {
                goes_on = record.offset < range.end && take(record);
                if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?,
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
        options.bytes = (2 * options.bytes).min(PAGE_FETCH_BYTES_MAX);
    }
    Ok(range.start.min(range.end))
}

fn earliest(cluster: &mut Cluster, topic: &MetadataResponseTopic, partition: i32) -> Result<i64> {
    let mut topic = topic.clone();
    topic.partitions.retain(|it| it.partition_index == partition);
    let (_, ends) = offsets(cluster, &[topic]).pop_first().context("it has no leader now")?;
    Ok(ends.map_err(Problem::Unavailable)?.earliest)
}
