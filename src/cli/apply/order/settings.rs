//! Orders the changes of settings, so that no mix of old and new ones deletes records.
//!
//! The cluster's defaults that keep more records change first, and those that keep fewer change
//! last. In between, each topic gets its new settings in one request. The default cleanup policy is
//! the exception, since each policy deletes records that the other keeps. A topic that uses the
//! default policy may therefore change in two requests, one before that policy and one after it.

use std::collections::BTreeMap;

use crate::apply::file::Settings;
use hutong_core::metadata::settings::first_settings::decides_deletions;
use hutong_core::metadata::{Compaction, TopicConfig};

const POLICY: &str = "cleanup.policy";
const DEFAULT_POLICY: &str = "log.cleanup.policy";

/// The settings that were set for a cluster and for some of its topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AllSettings {
    pub cluster: Settings,
    pub topics: BTreeMap<String, Settings>,
}

/// One request that replaces the settings of a topic, or those of the cluster if `topic` is `None`.
pub struct Alteration {
    pub topic: Option<String>,
    pub old: Settings,
    pub new: Settings,
}

/// The requests that lead from the settings `before` to the settings `after`, in a safe order. Both
/// must have the same topics. `started` has the nodes' options, which count where the cluster has
/// no value.
pub fn between(before: &AllSettings, after: &AllSettings, started: &Settings) -> Vec<Alteration> {
    let old = &before.cluster;
    let new = &after.cluster;
    let rank = |cluster, key: &str| retention_rank(key, in_effect(cluster, started, key));
    let keeps_more = |key: &str| rank(new, key) > rank(old, key);
    let keeping_more = mixed(old, new, keeps_more);
    let with_new_policy = mixed(&keeping_more, new, |key| key == DEFAULT_POLICY);
    let policy = in_effect(new, started, DEFAULT_POLICY).unwrap_or("delete");
    let policy_stays = keeping_more == with_new_policy;
    // The changes of topics' settings to make before the cluster's default cleanup policy changes,
    // and those to make afterwards.
    let mut early = Vec::new();
    let mut late = Vec::new();
    for (name, old) in &before.topics {
        let new = &after.topics[name];
        let gets_own_policy = new.0.contains_key(POLICY);
        let had_own_policy = old.0.contains_key(POLICY);
        let halfway = mixed(old, new, |key| {
            policy_stays || gets_own_policy || (!had_own_policy && has_effect_under(policy, key))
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
        of_cluster(old, &keeping_more),
        early,
        of_cluster(&keeping_more, &with_new_policy),
        late,
        of_cluster(&with_new_policy, new),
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

/// Adds those of the nodes' options to a cluster's settings that decide what is deleted, unless a
/// value of the cluster hides them.
pub fn add_keeping_options(cluster: &mut Settings, started: BTreeMap<String, String>) {
    for (name, value) in started.into_iter().filter(|(name, _)| decides_deletions(name)) {
        cluster.0.entry(name).or_insert(value);
    }
}

/// A mix of two sets of settings: the keys that `is_new` accepts come from `new`, and all other
/// keys from `old`.
fn mixed(old: &Settings, new: &Settings, is_new: impl Fn(&str) -> bool) -> Settings {
    let kept = old.0.clone().into_iter().filter(|(key, _)| !is_new(key));
    Settings(kept.chain(new.0.clone().into_iter().filter(|(key, _)| is_new(key))).collect())
}

/// The value of a cluster's setting, or else that of the nodes' options.
fn in_effect<'a>(cluster: &'a Settings, started: &'a Settings, key: &str) -> Option<&'a str> {
    cluster.0.get(key).or(started.0.get(key)).map(|value| value.trim())
}

/// Ranks the value of a cluster's setting: the higher the rank, the more records stay. `None` for a
/// setting that deletes no records.
fn retention_rank(key: &str, value: Option<&str>) -> Option<i64> {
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

/// Whether a topic's setting can delete records under a cleanup policy. If so, the setting must
/// change before the topic gets that policy. If not, it must change afterwards, since it may have
/// an effect under the old policy.
fn has_effect_under(policy: &str, key: &str) -> bool {
    if key == "delete.retention.ms" || key.contains(".compaction.") {
        policy.contains("compact")
    } else if key.starts_with("remote.") || key.starts_with("local.") {
        !policy.contains("compact")
    } else {
        policy.contains("delete")
    }
}
