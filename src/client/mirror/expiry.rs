//! Finds the records that retention will delete after a promotion. Until then a copy keeps all that
//! its source serves, and Kafka serves a record until its whole segment has expired.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use kafka_protocol::messages::DescribeLogDirsRequest;

use super::groups::Bounds;
use crate::cluster::{Cluster, Key};
use crate::queue::holding::{RETENTION_QUEUES, age_waits, size_waits};
use crate::records::now_ms;
use crate::settings::{Described, Of, value_of, values};
use crate::topic::offsets::at_time;
use crate::topic::sizes::Sizes;
use hutong_protocol::kafka::node_health::NodeHealth;

const RETENTION_MS: &str = "retention.ms";

/// The first offset of each partition that some queue hasn't finished.
pub type Queued = BTreeMap<Key, i64>;

/// Whether a cluster has `hutong.retention.hold` on. It is false if the user may not ask.
pub fn holds_retention(cluster: &mut Cluster) -> Result<bool> {
    const HOLD: &str = "hutong.retention.hold";
    let id = cluster.controller_id()?.to_string();
    let told = values(cluster, &[Of::Broker(&id)], Some(&[HOLD]))?.remove(&id);
    let told = told.and_then(Result::ok).unwrap_or_default();
    Ok(value_of(&told, HOLD).is_some_and(|value| value.eq_ignore_ascii_case("true")))
}

/// Whether a cluster says that its retention by age still spares restored records.
pub fn spares_restored(cluster: &mut Cluster) -> bool {
    let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    let answer = cluster.controller().ok().and_then(|broker| broker.send(&request).ok());
    let mut told = answer.iter().flat_map(|answer| &answer.results).filter_map(NodeHealth::of);
    told.any(|health| health.spared_ms > 0)
}

/// The topics among `names` whose retention by age waits for their queues.
pub fn waiting_for_queues(cluster: &mut Cluster, names: &[String]) -> Result<BTreeSet<String>> {
    let topics = Vec::from_iter(names.iter().map(|name| Of::Topic(name)));
    let mut all = values(cluster, &topics, Some(&[RETENTION_MS, RETENTION_QUEUES]))?;
    all.retain(|_, own| own.as_ref().is_ok_and(|own| age_waits(own)));
    Ok(all.into_keys().collect())
}

/// Estimates the start offset that each partition of these mirrored topics would have if the target
/// applied `retention.ms` and `retention.bytes` now. It goes by timestamps, so records that have
/// arrived late stay longer than it says.
pub fn kept_from(
    target: &mut Cluster,
    names: &[String],
    bounds: &Bounds,
    queued: &Queued,
) -> Result<BTreeMap<Key, i64>> {
    let keys @ [policy, bytes, ms, _, delays @ ..] = [
        "cleanup.policy",
        "retention.bytes",
        RETENTION_MS,
        RETENTION_QUEUES,
        "hutong.delay.ms",
        "hutong.delay.max.ms",
    ];
    let settings =
        values(target, &Vec::from_iter(names.iter().map(|name| Of::Topic(name))), Some(&keys))?;
    let mut by_age = BTreeMap::<i64, Vec<_>>::new();
    let mut sized = Vec::new();
    let mut limits = Vec::new();
    for topic in target.metadata(Some(names))?.topics {
        let Some(name) = topic.name.clone() else { continue };
        let Some(Ok(own)) = settings.get(name.as_str()) else { continue };
        let number = |name| value_of(own, name)?.parse::<i64>().ok().filter(|value| *value >= 0);
        if !value_of(own, policy).is_some_and(|value| value.contains("delete")) {
            continue;
        }
        if let Some(ms) = number(ms) {
            let ms = delays.into_iter().filter_map(number).fold(ms, i64::saturating_add);
            by_age.entry(ms).or_default().push(topic.clone());
        }
        if let Some(bytes) = number(bytes) {
            sized.push(topic);
            limits.push((name, bytes));
        }
    }
    let spared = |key @ (name, _): &Key, waits: fn(&[Described]) -> bool, first: i64| {
        let waits = settings.get(name.as_str()).is_some_and(|own| own.as_deref().is_ok_and(waits));
        queued.get(key).filter(|_| waits).map_or(first, |start| first.min(*start))
    };
    let mut found = BTreeMap::new();
    for (ms, topics) in by_age {
        for (key, first) in at_time(target, &topics, (now_ms() - ms).max(0)) {
            if let (Ok(first), Some(offsets)) = (first, bounds.get(&key)) {
                let first = spared(&key, age_waits, first.unwrap_or(offsets.end));
                found.insert(key, first);
            }
        }
    }
    let sizes = Sizes::of_all(target, &sized);
    for (topic, (name, limit)) in sized.iter().zip(limits) {
        for (key @ (_, number), offsets) in bounds.range((name.clone(), 0)..(name, i32::MAX)) {
            let size = sizes.of_partition(topic, *number).map(|size| size.bytes);
            let Some(size) = size.filter(|size| *size > limit as u64) else { continue };
            let kept = (offsets.end - offsets.start) as f64 * limit as f64 / size as f64;
            let first = found.entry(key.clone()).or_default();
            *first = spared(key, size_waits, offsets.end - kept.ceil() as i64).max(*first);
        }
    }
    Ok(found)
}
