//! The lines about tiered storage and its bucket in `hutong cluster status`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};

use super::found::{ClusterState, list};
use crate::output::human_age;
use hutong_client::records::now_ms;
use hutong_protocol::kafka::bucket_fields::BucketHealth;
use hutong_protocol::model::text::printable;

/// The state of the bucket according to the node that has seen the newest backup.
fn newest(found: &ClusterState) -> Option<&BucketHealth> {
    let all =
        found.bucket.iter().map(|(_, health)| health).filter(|health| !health.address.is_empty());
    all.max_by_key(|health| health.backed_up_at_ms)
}

/// Each problem with the bucket, and the ids of the nodes that report it.
pub(super) fn problems(found: &ClusterState) -> BTreeMap<String, BTreeSet<i32>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (node, health) in &found.bucket {
        for problem in &health.problems {
            all.entry(printable(problem)).or_default().insert(*node);
        }
    }
    all
}

fn silent_owners(found: &ClusterState) -> Vec<String> {
    let Some(health) = newest(found) else { return Vec::new() };
    health.silent_owners.iter().map(|owner| format!("{owner:016x}")).collect()
}

/// The paragraph about the bucket in `hutong cluster status`. `None` if the cluster has no bucket.
pub(super) fn text(found: &ClusterState) -> Option<String> {
    let first = newest(found).map(|health| {
        let backup = match health.backed_up_at_ms {
            None => String::new(),
            Some(0) => ", with no backup yet".into(),
            Some(ms) => {
                let age = Duration::from_millis(now_ms().saturating_sub(ms).max(0) as u64);
                format!(", with a backup as of {} ago", human_age(age))
            }
        };
        format!("the bucket is {}{backup}", printable(&health.address))
    });
    let owners = silent_owners(found);
    let silent = (!owners.is_empty()).then(|| {
        format!(
            "it keeps the objects of owners that have fallen silent: {}; 'hutong cluster restore' \
             gets their records back, and 'hutong bucket adopt' gives an owner to the cluster that \
             was restored from it",
            list(&owners)
        )
    });
    let problems = problems(found).into_iter().map(|(problem, nodes)| {
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        format!("{noun} {}: {problem}", list(&Vec::from_iter(nodes)))
    });
    let lines = Vec::from_iter(first.into_iter().chain(silent).chain(problems));
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// The state of the bucket for `hutong cluster status --json`. `None` if the cluster has no bucket.
pub(super) fn json(found: &ClusterState) -> Option<Value> {
    let problems = problems(found).into_iter();
    let problems = problems.map(|(problem, nodes)| json!({ "problem": problem, "nodes": nodes }));
    let backed_up_at_ms = newest(found).and_then(|health| health.backed_up_at_ms);
    (!found.bucket.is_empty()).then(|| {
        json!({
            "address": newest(found).map(|health| &health.address),
            "backed_up_at_ms": backed_up_at_ms.filter(|ms| *ms > 0),
            "silent_owners": silent_owners(found),
            "problems": Vec::from_iter(problems),
        })
    })
}
