//! The cache section of `hutong top`: how far back each shard's journal cache reaches, and which
//! clients read from the disk instead.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::output::{Column, columns, human_age, human_bytes};
use crate::top::snapshot::Snapshot;
use crate::top::view::bytes_per_second;
use hutong_node::metrics::families;
use hutong_protocol::model::text::printable;

/// The text shows this many of the busiest readers.
const READERS_SHOWN: usize = 10;

/// The journal cache during one interval. The field names are those of `hutong top --json`.
#[derive(Serialize)]
pub struct CacheRates {
    shards: Vec<ShardCache>,
    /// The clients that got records from the disk or the bucket, the busiest first.
    disk_readers: Vec<ReaderRate>,
}

#[derive(Serialize)]
struct ShardCache {
    shard: String,
    bytes: u64,
    limit_bytes: u64,
    covers_seconds: u64,
}

#[derive(Serialize)]
struct ReaderRate {
    client_id: String,
    topic: String,
    byte_rate: f64,
}

const SHARDS: &[Column<ShardCache>] = &[
    ("SHARD", |cache| printable(&cache.shard)),
    ("CACHE COVERS", |cache| human_age(Duration::from_secs(cache.covers_seconds))),
    ("SIZE", |cache| human_bytes(cache.bytes)),
    ("LIMIT", |cache| human_bytes(cache.limit_bytes)),
];

const READERS: &[Column<ReaderRate>] = &[
    ("CLIENT ID", |reader| printable(&reader.client_id)),
    ("TOPIC", |reader| printable(&reader.topic)),
    ("FROM DISK", |reader| bytes_per_second(reader.byte_rate)),
];

impl CacheRates {
    /// The figures for the time between two samples. Without `before`, counters start from zero.
    pub fn between(before: Option<&Snapshot>, now: &Snapshot, seconds: f64) -> CacheRates {
        let shards = now.labelled(families::CACHE_BYTES, ["shard"]).map(|([shard], bytes)| {
            let number = |family| now.number(family, &[("shard", shard)]) as u64;
            ShardCache {
                shard: shard.to_string(),
                bytes: bytes as u64,
                limit_bytes: number(families::CACHE_LIMIT),
                covers_seconds: number(families::CACHE_COVERS),
            }
        });
        let family = families::UNCACHED_BYTES;
        let labels = ["shard", "client_id", "topic"];
        let earlier = before.into_iter().flat_map(|before| before.labelled(family, labels));
        let earlier = BTreeMap::from_iter(earlier);
        let mut rates = BTreeMap::<[&str; 2], f64>::new();
        for (key @ [_, client_id, topic], bytes) in now.labelled(family, labels) {
            // A reader that has lost its row in the shard's table begins again at zero.
            let had = earlier.get(&key).copied().filter(|had| *had <= bytes).unwrap_or(0.0);
            *rates.entry([client_id, topic]).or_default() += (bytes - had) / seconds;
        }
        let busy = rates.into_iter().filter(|(_, rate)| *rate > 0.0);
        let mut disk_readers = Vec::from_iter(busy.map(|([client_id, topic], byte_rate)| {
            ReaderRate { client_id: client_id.into(), topic: topic.into(), byte_rate }
        }));
        disk_readers.sort_by(|one, other| other.byte_rate.total_cmp(&one.byte_rate));
        CacheRates { shards: shards.collect(), disk_readers }
    }

    /// A table of the shards' caches. `None` if the broker doesn't report them.
    pub fn text(&self) -> Option<String> {
        (!self.shards.is_empty()).then(|| columns(0, &self.shards, SHARDS))
    }

    /// A table of the busiest readers. `None` if the cache has served all.
    pub fn readers_text(&self) -> Option<String> {
        let shown = &self.disk_readers[..self.disk_readers.len().min(READERS_SHOWN)];
        (!shown.is_empty()).then(|| columns(0, shown, READERS))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn snapshot(readers: &[(&str, &str, u64)]) -> Snapshot {
        let samples = Vec::from_iter(readers.iter().map(|(shard, client, bytes)| {
            let labels = json!({ "shard": shard, "client_id": client, "topic": "t" });
            json!({ "labels": labels, "value": bytes })
        }));
        let metrics = json!({ "hutong_uncached_read_bytes_total": { "samples": samples } });
        Snapshot::from_json(&json!({ "metrics": metrics }).to_string())
    }

    #[test]
    fn readers_are_summed_over_the_shards_and_their_ids_stay_text() {
        let before = snapshot(&[("0", "idle", 5), ("0", "a\x1b[2J", 100), ("0", "back", 900)]);
        let now = snapshot(&[
            ("0", "idle", 5),
            ("0", "a\x1b[2J", 300),
            ("1", "a\x1b[2J", 40),
            ("0", "back", 600),
        ]);
        let rates = CacheRates::between(Some(&before), &now, 2.0);
        let readers =
            rates.disk_readers.iter().map(|reader| (&*reader.client_id, reader.byte_rate));
        assert_eq!(Vec::from_iter(readers), [("back", 300.0), ("a\x1b[2J", 120.0)]);
        assert!(rates.readers_text().unwrap().contains("a?[2J"));
        assert_eq!(rates.text(), None);
    }
}
