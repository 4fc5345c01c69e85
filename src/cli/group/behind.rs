//! How far consumer groups are behind in time. To find that out, the first unread record of each
//! partition is fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use hutong_client::cluster::{Cluster, Key};
use hutong_client::connection::check;
use hutong_client::records::{FETCH_DECOMPRESSED_BYTES_MAX, FetchOptions, fetch, now_ms};
use hutong_client::topic::offsets::by_leader;

/// After this time no more records are fetched, so that a long list of groups is still printed
/// soon.
const SAMPLE_TIME: Duration = Duration::from_secs(3);

/// The options for fetching a single batch. A broker sends one whole batch, however few bytes are
/// asked for.
const ONE_BATCH: FetchOptions =
    FetchOptions { wait: Duration::ZERO, bytes: 1, committed_only: false, is_delayed: false };

/// A cache of the ages of records, so that each record is fetched only once.
pub struct Ages {
    leaders: BTreeMap<Key, i32>,
    known: BTreeMap<(Key, i64), Duration>,
    /// The topics that can't be read, for example because the user lacks the right.
    failed: BTreeSet<String>,
    until: Instant,
}

impl Ages {
    /// An empty cache for the records of these topics.
    pub fn new(topics: &[MetadataResponseTopic]) -> Ages {
        let led = by_leader(topics).into_iter();
        let leaders = led.flat_map(|(leader, keys)| keys.into_iter().map(move |key| (key, leader)));
        Ages {
            leaders: leaders.collect(),
            known: BTreeMap::new(),
            failed: BTreeSet::new(),
            until: Instant::now() + SAMPLE_TIME,
        }
    }

    /// The age of the oldest of the first records in these ranges of offsets, if all can be read.
    pub fn oldest<'a>(
        &mut self,
        cluster: &mut Cluster,
        mut unread: impl Iterator<Item = (&'a Key, i64, i64)>,
    ) -> Option<Duration> {
        unread.try_fold(Duration::ZERO, |oldest, (key, first, end)| {
            let (topic, _) = key;
            let record = (key.clone(), first);
            if !self.known.contains_key(&record) {
                if Instant::now() >= self.until || self.failed.contains(topic.as_str()) {
                    return None;
                }
                let age = self.fetch_age(cluster, key, first, end);
                let age = age.map_err(|_| self.failed.insert(topic.to_string())).ok()?;
                self.known.insert(record.clone(), age);
            }
            Some(oldest.max(self.known[&record]))
        })
    }

    /// The age of a partition's first record between the offsets `next` and `end`. It is zero if
    /// that range has only transaction markers.
    fn fetch_age(
        &self,
        cluster: &mut Cluster,
        key: &Key,
        mut next: i64,
        end: i64,
    ) -> Result<Duration> {
        let (topic, partition) = key;
        let leader = cluster.broker(*self.leaders.get(key).context("it has no leader")?)?;
        let mut timestamp = None;
        while timestamp.is_none() && next < end && Instant::now() < self.until {
            let fetched = fetch(leader, topic, &[(*partition, next)], ONE_BATCH)?.pop();
            let fetched = fetched.context("the client is over its quota")?;
            check(fetched.code.0, None)?;
            next = fetched.read(&mut { FETCH_DECOMPRESSED_BYTES_MAX }, |record| {
                timestamp = Some(record.timestamp);
                ControlFlow::Break(())
            })?;
        }
        let timestamp = timestamp.or((next >= end).then(now_ms)).filter(|ms| *ms >= 0);
        Ok(Duration::from_millis((now_ms() - timestamp.context("it has no time")?).max(0) as u64))
    }
}
