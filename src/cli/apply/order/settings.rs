//! Orders the changes of settings, so that no mix of old and new ones deletes records.
//!
//! The cluster's defaults that keep more come first, and those that keep less come last. In between
//! each topic changes at once. Only the default cleanup policy has no safe side, so a topic that
//! follows it may change in two parts.

use std::collections::BTreeMap;

use crate::cli::apply::file::Settings;
use hutong_core::metadata::{Compaction, TopicConfig};

const POLICY: &str = "cleanup.policy";
const DEFAULT_POLICY: &str = "log.cleanup.policy";

/// The settings that were set for a cluster and for some of its topics.
#[derive(Clone, Debug, PartialEq)]
pub struct AllSettings {
    pub cluster: Settings,
    pub topics: BTreeMap<String, Settings>,
}

/// One request, for a topic or for the cluster.
pub struct Alteration {
    pub topic: Option<String>,
    pub old: Settings,
    pub new: Settings,
}

/// The way between two states that have the same topics.
pub fn between(before: &AllSettings, after: &AllSettings) -> Vec<Alteration> {
    let (old, new) = (&before.cluster, &after.cluster);
    let keeps_more = |key: &str| keeps(new, key) > keeps(old, key);
    let raised = mixed(old, new, keeps_more);
    let turned = mixed(&raised, new, |key| key == DEFAULT_POLICY);
    let policy = new.0.get(DEFAULT_POLICY).map_or("delete", String::as_str);
    let (mut early, mut late) = (Vec::new(), Vec::new());
    for (name, old) in &before.topics {
        let new = &after.topics[name];
        let halfway = mixed(old, new, |key| {
            raised == turned
                || new.0.contains_key(POLICY)
                || !old.0.contains_key(POLICY) && counts_under(policy, key)
        });
        early.push(Alteration {
            topic: Some(name.clone()),
            old: old.clone(),
            new: halfway.clone(),
        });
        late.push(Alteration { topic: Some(name.clone()), old: halfway, new: new.clone() });
    }
    let of_cluster = |old: &Settings, new: &Settings| {
        vec![Alteration { topic: None, old: old.clone(), new: new.clone() }]
    };
    let stages = [
        of_cluster(old, &raised),
        early,
        of_cluster(&raised, &turned),
        late,
        of_cluster(&turned, new),
    ];
    let mut steps = Vec::<Alteration>::new();
    for step in stages.into_iter().flatten().filter(|step| step.old != step.new) {
        match steps.last_mut() {
            Some(last) if last.topic == step.topic => last.new = step.new,
            _ => steps.push(step),
        }
    }
    steps
}

/// The old settings, in which some keys are already as in the new ones.
fn mixed(old: &Settings, new: &Settings, is_new: impl Fn(&str) -> bool) -> Settings {
    let kept = old.0.clone().into_iter().filter(|(key, _)| !is_new(key));
    Settings(kept.chain(new.0.clone().into_iter().filter(|(key, _)| is_new(key))).collect())
}

/// For a setting of the cluster that decides about records: a number that is higher if more stay.
fn keeps(cluster: &Settings, key: &str) -> Option<i64> {
    let value = cluster.0.get(key).map(|value| value.trim());
    let default = match key {
        "hutong.retention.hold" | "hutong.remote.storage.enable" => {
            return Some(value.is_some_and(|value| value.eq_ignore_ascii_case("true")).into());
        }
        "log.retention.ms" => TopicConfig::default().retention_ms?,
        "log.retention.bytes" | "log.local.retention.ms" | "log.local.retention.bytes" => i64::MAX,
        "log.cleaner.delete.retention.ms" => Compaction::DEFAULT.delete_retention_ms,
        "log.cleaner.min.compaction.lag.ms" => Compaction::DEFAULT.min_lag_ms,
        "log.cleaner.max.compaction.lag.ms" => Compaction::DEFAULT.max_lag_ms,
        _ => return None,
    };
    let number = value.and_then(|value| value.parse().ok()).unwrap_or(default);
    Some(if number < 0 { i64::MAX } else { number })
}

/// Whether a topic's setting can delete records under a policy. Its new value must then come before
/// that policy. Otherwise it must wait for it, since it may count under the old one.
fn counts_under(policy: &str, key: &str) -> bool {
    if key == "delete.retention.ms" || key.contains(".compaction.") {
        policy.contains("compact")
    } else if key.starts_with("remote.") || key.starts_with("local.") {
        !policy.contains("compact")
    } else {
        policy.contains("delete")
    }
}
