//! Consumer groups in a report: their members, and how far they lag behind.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::output::{human_count, table};
use crate::top::snapshot::Snapshot;
use hutong_node::metrics::families;
use hutong_protocol::model::text::printable;

/// How many partitions of a group the text shows. These are the ones that lag furthest behind.
const PARTITIONS_SHOWN: usize = 5;

/// The members and the lag of one consumer group in a report of `hutong top`.
pub struct ConsumerRates {
    pub id: String,
    pub members: f64,
    /// How many partitions the group has committed offsets of.
    pub partition_count: f64,
    /// How many records the group has not read yet. `growth` is how much that number grew per
    /// second.
    pub lag: f64,
    pub growth: f64,
    /// The lag in each partition. It is empty if the broker has too many partitions to report each.
    pub partitions: Vec<PartitionLag>,
}

/// A partition that a group has committed an offset of.
pub struct PartitionLag {
    pub topic: String,
    pub partition: String,
    /// How many records the group has not read yet. `growth` is how much that number grew per
    /// second.
    pub lag: f64,
    pub growth: f64,
}

impl ConsumerRates {
    /// All consumer groups in the order of their ids. `before` is a sample of the same broker
    /// process, taken `seconds` earlier.
    pub fn between(before: Option<&Snapshot>, now: &Snapshot, seconds: f64) -> Vec<ConsumerRates> {
        const PARTITION: [&str; 3] = ["consumer_group", "topic", "partition"];
        let old: BTreeMap<[&str; 3], f64> = before
            .into_iter()
            .flat_map(|snapshot| snapshot.labelled(families::CONSUMER_LAG, PARTITION))
            .collect();
        let mut partitions: BTreeMap<&str, Vec<PartitionLag>> = BTreeMap::new();
        for (labels, lag) in now.labelled(families::CONSUMER_LAG, PARTITION) {
            let growth = old.get(&labels).map_or(0.0, |old| (lag - old) / seconds);
            let [group, topic, partition] = labels;
            let topic = topic.to_owned();
            let lag = PartitionLag { topic, partition: partition.to_owned(), lag, growth };
            partitions.entry(group).or_default().push(lag);
        }
        let of_groups = |snapshot: &'_ Snapshot, family| -> BTreeMap<String, f64> {
            let samples = snapshot.labelled(family, ["consumer_group"]);
            samples.map(|([id], value)| (id.to_owned(), value)).collect()
        };
        let counts = of_groups(now, families::CONSUMER_PARTITIONS);
        let lags = of_groups(now, families::CONSUMER_TOTAL_LAG);
        let old = before.map(|snapshot| of_groups(snapshot, families::CONSUMER_TOTAL_LAG));
        let groups = of_groups(now, families::CONSUMER_MEMBERS).into_iter();
        let rates = groups.map(|(id, members)| {
            let lag = lags.get(&id).copied().unwrap_or_default();
            let old = old.as_ref().and_then(|old| old.get(&id));
            ConsumerRates {
                members,
                partition_count: counts.get(&id).copied().unwrap_or_default(),
                lag,
                growth: old.map_or(0.0, |old| (lag - old) / seconds),
                partitions: partitions.remove(id.as_str()).unwrap_or_default(),
                id,
            }
        });
        rates.collect()
    }
}

/// One line for each group, and below it the partitions that lag furthest behind.
pub fn text(groups: &[ConsumerRates]) -> String {
    let headings = ["CONSUMER GROUP", "MEMBERS", "TOPIC", "PARTITION", "LAG", "GROWS/S"];
    let mut rows = Vec::new();
    for group in groups {
        rows.push([
            printable(&group.id),
            human_count(group.members as u64),
            "all".to_owned(),
            human_count(group.partition_count as u64),
            human_count(group.lag as u64),
            signed(group.growth),
        ]);
        let mut behind: Vec<&PartitionLag> =
            group.partitions.iter().filter(|partition| partition.lag > 0.0).collect();
        behind.sort_by(|left, right| right.lag.total_cmp(&left.lag));
        for partition in behind.into_iter().take(PARTITIONS_SHOWN) {
            rows.push([
                String::new(),
                String::new(),
                printable(&partition.topic),
                printable(&partition.partition),
                human_count(partition.lag as u64),
                signed(partition.growth),
            ]);
        }
    }
    table(0, &headings, rows)
}

fn signed(growth: f64) -> String {
    match growth {
        growth if growth <= -0.5 => format!("-{}", human_count(growth.abs().round() as u64)),
        growth => human_count(growth.round() as u64),
    }
}

/// The groups for scripts, with all partitions that the broker reports.
pub fn json(groups: &[ConsumerRates]) -> Value {
    let each = groups.iter().map(|group| {
        let partitions = group.partitions.iter().map(|partition| {
            json!({
                "topic": partition.topic,
                "partition": partition.partition.parse::<i32>().ok(),
                "lag": partition.lag as i64,
                "lag_rate": partition.growth,
            })
        });
        json!({
            "consumer_group": group.id,
            "members": group.members as i64,
            "lag": group.lag as i64,
            "lag_rate": group.growth,
            "partition_count": group.partition_count as i64,
            "partitions": partitions.collect::<Vec<_>>(),
        })
    });
    Value::Array(each.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(lags: &[(i32, i64)]) -> Snapshot {
        let samples = lags.iter().map(|(partition, lag)| {
            let labels = json!({
                "consumer_group": "g", "topic": "t", "partition": partition.to_string()
            });
            json!({ "labels": labels, "value": lag })
        });
        let of_group = |value: i64| {
            let samples = json!([{ "labels": { "consumer_group": "g" }, "value": value }]);
            json!({ "type": "gauge", "samples": samples })
        };
        let total = lags.iter().map(|(_, lag)| lag).sum();
        let body = json!({ "metrics": {
            "hutong_consumer_group_lag_records":
                { "type": "gauge", "samples": samples.collect::<Vec<_>>() },
            "hutong_consumer_group_members": of_group(2),
            "hutong_consumer_group_partitions": of_group(lags.len() as i64),
            "hutong_consumer_group_total_lag_records": of_group(total),
        }});
        Snapshot::from_json(&body.to_string())
    }

    #[test]
    fn groups_are_told_with_their_lag_and_how_it_grows() {
        let before = snapshot(&[(0, 100), (1, 0)]);
        let now = snapshot(&[(0, 40), (1, 7), (2, 0)]);
        let groups = ConsumerRates::between(Some(&before), &now, 2.0);
        let told = json(&groups);
        assert_eq!((&told[0]["lag"], &told[0]["members"]), (&json!(47), &json!(2)));
        assert_eq!(told[0]["partitions"][0]["lag_rate"], -30.0);
        assert_eq!(told[0]["partitions"].as_array().map(Vec::len), Some(3));
        let shown = text(&groups);
        let lines: Vec<Vec<&str>> =
            shown.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
        let expected = [vec!["g", "2", "all", "3", "47", "-27"], vec!["t", "0", "40", "-30"]];
        assert_eq!(lines[..2], expected);
        assert_eq!(lines.len(), 3, "who isn't behind is not shown: {shown}");
    }
}
