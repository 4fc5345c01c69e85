//! Finds the records that retention will delete after a promotion. Until then a copy keeps all that
//! its source serves, and Kafka serves a record until its whole segment has expired.

use std::collections::BTreeMap;

use anyhow::Result;

use super::groups::Bounds;
use crate::cluster::{Cluster, Key};
use crate::records::now_ms;
use crate::settings::{Of, value_of, values};
use crate::topic::offsets::at_time;
use crate::topic::sizes::Sizes;

/// Estimates the start offset that each partition of these mirrored topics would have if the target
/// applied `retention.ms` and `retention.bytes` now.
pub fn kept_from(
    target: &mut Cluster,
    names: &[String],
    bounds: &Bounds,
) -> Result<BTreeMap<Key, i64>> {
    let keys @ [policy, bytes, ms, delays @ ..] = [
        "cleanup.policy",
        "retention.bytes",
        "retention.ms",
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
    let mut found = BTreeMap::new();
    for (ms, topics) in by_age {
        for (key, first) in at_time(target, &topics, (now_ms() - ms).max(0)) {
            if let (Ok(first), Some(offsets)) = (first, bounds.get(&key)) {
                found.insert(key, first.unwrap_or(offsets.end));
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
            *first = (offsets.end - kept.ceil() as i64).max(*first);
        }
    }
    Ok(found)
}
