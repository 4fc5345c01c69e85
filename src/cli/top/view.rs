//! Shows a report of `hutong top` as text for people and as JSON for scripts.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Map, Value, json};

use crate::output::{
    Column, columns, human_age, human_bytes, human_count, human_duration, or_dash, table,
};
use crate::top::consumers;
use crate::top::rates::{ErrorRate, Gauge, Gauges, GroupRates, Rates, ShardRates};
use hutong_protocol::model::text::printable;

/// The percentiles that are shown, and their headings.
const PERCENTILES: [(&str, f64); 4] =
    [("p50", 50.0), ("p99", 99.0), ("p99.9", 99.9), ("p99.99", 99.99)];
/// The columns of the small histogram. The first one is for times below a microsecond, and the last
/// one for ten seconds and more. Between them, there are three for each power of ten.
const BARS: usize = 23;
const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// A report of `hutong top` as text.
pub fn text(rates: &Rates, at: &str) -> String {
    let mut text = format!(
        "hutong {} node {} at {at}, up {}: the last {:.1} s\n",
        printable(&rates.version),
        printable(&rates.node),
        human_age(rates.uptime),
        rates.took.as_secs_f64()
    );
    text.push_str(&format!(
        "{:.2} CPUs, {} resident, {} of {} free for data\n\n",
        rates.cpu,
        human_bytes(rates.resident_bytes as u64),
        human_bytes(rates.disk_free as u64),
        human_bytes(rates.disk_size as u64)
    ));
    let sections = [
        Some(shards(&rates.shards)),
        rates.cache.text(),
        rates.disk.text(),
        rates.cache.readers_text(),
        Some(times(&rates.shards)),
        Some(columns(0, &rates.groups, GROUPS)),
        rates.transactions.text(),
        (!rates.consumer_groups.is_empty()).then(|| consumers::text(&rates.consumer_groups)),
        (!rates.errors.is_empty()).then(|| errors(rates)),
    ];
    text + &sections.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

/// A rate, with a decimal if it is small.
pub fn per_second(rate: f64) -> String {
    if rate > 0.0 && rate < 10.0 { format!("{rate:.1}") } else { human_count(rate as u64) }
}

/// A rate of bytes, with its unit.
pub fn bytes_per_second(rate: f64) -> String {
    format!("{}/s", human_bytes(rate as u64))
}

const SHARDS: &[Column<ShardRates>] = &[
    ("SHARD", |shard| printable(&shard.shard)),
    ("CPU", |shard| format!("{:.0}%", shard.cpu * 100.0)),
    ("CLIENTS", |shard| human_count(shard.connections.0 as u64)),
    ("REQUESTS/S", |shard| per_second(shard.request_rate)),
    ("IN", |shard| bytes_per_second(shard.received_byte_rate)),
    ("OUT", |shard| bytes_per_second(shard.sent_byte_rate)),
    ("APPENDED/S", |shard| per_second(shard.appended_record_rate)),
    ("FETCHED/S", |shard| per_second(shard.fetched_record_rate)),
    ("CACHED", |shard| {
        or_dash(shard.cache_hit_share.map(|share| format!("{:.0}%", share * 100.0)))
    }),
    ("WRITES/S", |shard| per_second(shard.journal_write_rate)),
    ("WRITTEN", |shard| bytes_per_second(shard.journal_byte_rate)),
    ("QUEUED", |shard| human_bytes(shard.queued_bytes.0 as u64)),
    ("WAITING", |shard| human_count(shard.pending_responses.0 as u64)),
    ("TURNS/S", |shard| per_second(shard.turn_rate)),
    ("ERRORS/S", |shard| per_second(shard.error_rate)),
];

fn shards(shards: &[ShardRates]) -> String {
    let rows = shards.iter().map(|shard| match shard.up {
        true => SHARDS.iter().map(|(_, cell)| cell(shard)).collect(),
        false => vec![printable(&shard.shard), "does not answer".to_string()],
    });
    table(0, &Vec::from_iter(SHARDS.iter().map(|(heading, _)| *heading)), rows)
}

/// One line for each stage of each shard: percentiles, and a histogram that reaches from 1 us to 10
/// s.
fn times(shards: &[ShardRates]) -> String {
    let mut headings = vec!["SHARD", "STAGE", "COUNT"];
    headings.extend(PERCENTILES.iter().map(|(name, _)| *name));
    headings.extend(["max", " 1us      1ms      1s"]);
    let mut rows = Vec::new();
    for shard in shards {
        for (stage, times) in &shard.times {
            let mut row = vec![printable(&shard.shard), stage.clone(), human_count(times.len())];
            if times.is_empty() {
                row.extend(["-"; 5].map(str::to_string));
            } else {
                let at = |percentile| nanos(times.value_at_percentile(percentile));
                row.extend(PERCENTILES.iter().map(|(_, percentile)| at(*percentile)));
                row.extend([nanos(times.max()), bars(times)]);
            }
            rows.push(row);
        }
    }
    table(0, &headings, rows)
}

fn nanos(nanos: u64) -> String {
    human_duration(Duration::from_nanos(nanos))
}

/// One character for each range of times, as high as the range's share of the count. An empty range
/// is a dot.
fn bars(times: &Histogram<u64>) -> String {
    let mut counts = [0u64; BARS];
    let begins = (3..).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    let begins: Vec<u64> = begins.take(BARS - 1).collect();
    for step in times.iter_recorded() {
        let lowest = times.lowest_equivalent(step.value_iterated_to());
        counts[begins.partition_point(|from| *from <= lowest)] += step.count_at_value();
    }
    let highest = counts.iter().copied().max().unwrap_or(0).max(1);
    let bar = |count: u64| match count {
        0 => '.',
        // The height grows with the square root of the count, because the rare slow times matter
        // most.
        count => {
            let share = (count as f64 / highest as f64).sqrt();
            BLOCKS[((share * 8.0).ceil() as usize).clamp(1, 8) - 1]
        }
    };
    counts.into_iter().map(bar).collect()
}

const GROUPS: &[Column<GroupRates>] = &[
    ("RAFT GROUP", |group| printable(&group.group)),
    ("SHARD", |group| printable(&group.shard)),
    ("ROLE", |group| if group.leads { "leader" } else { "follower" }.to_string()),
    ("TERM", |group| human_count(group.term.0 as u64)),
    ("PARTITIONS", |group| human_count(group.partitions.0 as u64)),
    ("APPEND", |group| human_count(named(&group.positions, "append"))),
    ("GROWS", |group| bytes_per_second(group.append_byte_rate)),
    ("FLUSH LAG", |group| human_bytes(named(&group.lag_bytes, "flush"))),
    ("COMMIT LAG", |group| human_bytes(named(&group.lag_bytes, "commit"))),
    ("REPLICAS LACK", |group| replicas_lack(&group.replica_lag_entries)),
    ("JOURNAL", |group| human_bytes(group.journal_bytes.0 as u64)),
    ("QUEUED", |group| human_count(group.queued_batches.0 as u64)),
    ("WAITING", |group| waiting(&group.pending_responses)),
    ("EXPIRED/S", |group| per_second(group.expired_rate)),
];

fn named(Gauges(numbers): &Gauges, name: &str) -> u64 {
    numbers.iter().find(|(other, _)| other == name).map_or(0, |(_, number)| *number as u64)
}

/// The largest number of entries that a replica lacks, or a dash if this node doesn't know.
fn replicas_lack(Gauges(lags): &Gauges) -> String {
    let worst = lags.iter().map(|(_, lag)| *lag).reduce(f64::max);
    worst.map_or("-".to_string(), |lag| human_count(lag as u64))
}

/// The numbers of pending responses by their acknowledgement level, as in `12 durable, 3 received`.
fn waiting(Gauges(pending): &Gauges) -> String {
    let some = pending.iter().filter(|(_, count)| *count > 0.0);
    let texts =
        some.map(|(level, count)| format!("{} {}", human_count(*count as u64), printable(level)));
    let texts: Vec<String> = texts.collect();
    if texts.is_empty() { "0".to_string() } else { texts.join(", ") }
}

fn errors(rates: &Rates) -> String {
    let rows = rates.errors.iter().map(|ErrorRate { shard, api, error, rate }| {
        [printable(shard), printable(api), printable(error), per_second(*rate)]
    });
    table(0, &["SHARD", "API", "ERROR", "PER SECOND"], rows)
}

/// The report for scripts: rates per second, times in nanoseconds.
pub fn json(rates: &Rates) -> Value {
    json!({
        "version": rates.version,
        "node": rates.node,
        "interval_seconds": rates.took.as_secs_f64(),
        "uptime_seconds": rates.uptime.as_secs_f64(),
        "cpu": rates.cpu,
        "resident_bytes": Gauge(rates.resident_bytes),
        "data_dir_free_bytes": Gauge(rates.disk_free),
        "data_dir_size_bytes": Gauge(rates.disk_size),
        "disk": rates.disk,
        "cache": rates.cache,
        "shards": rates.shards.iter().map(shard_json).collect::<Vec<_>>(),
        "groups": rates.groups,
        "transactions": rates.transactions,
        "consumer_groups": consumers::json(&rates.consumer_groups),
        "errors": rates.errors.iter().map(|ErrorRate { shard, api, error, rate }| {
            json!({ "shard": shard, "api": api, "error": error, "rate": rate })
        }).collect::<Vec<_>>(),
    })
}

fn shard_json(shard: &ShardRates) -> Value {
    let times = shard.times.iter().map(|(stage, times)| {
        let mut told = json!({ "count": times.len(), "max": times.max(), "mean": times.mean() });
        for (name, percentile) in PERCENTILES {
            told[name] = times.value_at_percentile(percentile).into();
        }
        (stage.replace(' ', "_"), told)
    });
    let mut told = json!(shard);
    told["nanoseconds"] = times.collect::<Map<_, _>>().into();
    told
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::top::snapshot::Snapshot;
    use hutong_node::metrics::json::encode;

    fn snapshot(requests: u64, times: &[(u64, u64)], started: f64) -> Snapshot {
        let mut histogram = Histogram::<u64>::new_with_bounds(100, 60_000_000_000, 2).unwrap();
        for (nanos, count) in times {
            histogram.record_n(*nanos, *count).unwrap();
        }
        let shard = |value: Value| json!({ "type": "x", "samples": [value] });
        let of_shard = |number: u64| shard(json!({ "labels": { "shard": "0" }, "value": number }));
        let body = json!({ "metrics": {
            "process_start_time_seconds":
                { "type": "gauge", "samples": [{ "labels": {}, "value": started }] },
            "hutong_shard_up": of_shard(1),
            "hutong_requests_total": shard(
                json!({ "labels": { "shard": "0", "api": "Produce" }, "value": requests })),
            "hutong_stage_seconds": shard(
                json!({ "labels": { "shard": "0", "stage": "flush" }, "hdr": encode(&histogram) })),
        }});
        Snapshot::from_json(&body.to_string())
    }

    #[test]
    fn a_report_tells_what_happened_in_between() {
        let before = snapshot(100, &[(1_000_000, 50)], 5.0);
        let now = snapshot(400, &[(1_000_000, 50), (20_000, 99), (3_000_000, 1)], 5.0);
        let report = json(&Rates::between(&before, &now));
        let flush = &report["shards"][0]["nanoseconds"]["flush"];
        assert_eq!(flush["count"], 100);
        let p50 = flush["p50"].as_u64().unwrap();
        assert!((19_800..20_200).contains(&p50), "{p50}");
        let highest = flush["p99.99"].as_u64().unwrap();
        assert!((2_970_000..3_030_000).contains(&highest), "{highest}");
        assert!(report["shards"][0]["request_rate"].as_f64().unwrap() > 0.0);
    }

    #[test]
    fn a_broker_that_was_started_again_begins_at_zero() {
        let report = json(&Rates::between(
            &snapshot(1_000_000, &[(1_000, 500)], 5.0),
            &snapshot(10, &[(1_000, 2)], 6.0),
        ));
        assert_eq!(report["shards"][0]["nanoseconds"]["flush"]["count"], 2);
        assert!(report["shards"][0]["request_rate"].as_f64().unwrap() > 0.0);
    }

    #[test]
    fn the_small_histogram_shows_what_is_rare() {
        let mut times = Histogram::<u64>::new_with_bounds(100, 60_000_000_000, 2).unwrap();
        times.record_n(300, 10_000).unwrap();
        times.record(15_000_000).unwrap();
        times.record(30_000_000_000).unwrap();
        assert_eq!(bars(&times), "█............▁........▁");
    }
}
