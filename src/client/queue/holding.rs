//! Finds the queues for which retention waits, since one that nobody works on fills the disks.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::Result;

use super::describe::SHARE;
use crate::cluster::Cluster;
use crate::group::list::{Filter, groups_of_all};
use crate::group::standing::standings;
use crate::settings::{Described, value_of};
use crate::topic::settings::own_value;
use hutong_protocol::kafka::share_offsets::QueueState;

/// The topic setting that says which retention waits for queues.
pub(crate) const RETENTION_QUEUES: &str = "hutong.retention.queues";
const AUTO: &str = "auto";

/// A share group's queues in one topic.
#[derive(Debug)]
pub struct SubscribedQueues {
    pub group: String,
    pub topic: String,
    /// The sum over the partitions whose leaders have answered.
    pub state: QueueState,
}

/// The subscriptions of all share groups that the user may describe. Those that hold the most
/// records back come first. `goes_on` limits the work, as for [`standings`].
pub fn subscriptions(
    cluster: &mut Cluster,
    goes_on: impl FnMut(usize) -> bool,
) -> Result<Vec<SubscribedQueues>> {
    let listed =
        groups_of_all(cluster, Filter { kinds: &[SHARE.to_owned()], ..Filter::default() })?;
    let mut all = Vec::new();
    for group in standings(cluster, listed, goes_on) {
        let mut sums = BTreeMap::<&str, QueueState>::new();
        for ((topic, _), queue) in &group.queues {
            sums.entry(topic.as_str()).or_default().add(&queue.state.unwrap_or_default());
        }
        all.extend(sums.into_iter().map(|(topic, state)| SubscribedQueues {
            group: group.id.clone(),
            topic: topic.to_owned(),
            state,
        }));
    }
    all.sort_by_key(|subscription| Reverse(subscription.state.held));
    Ok(all)
}

/// The `retention.ms` of a topic with these settings. `None` if it deletes nothing by age.
pub fn retention_ms(settings: &[Described]) -> Option<i64> {
    let deletes = value_of(settings, "cleanup.policy")?.contains("delete");
    value_of(settings, "retention.ms")?.parse().ok().filter(|ms| deletes && *ms >= 0)
}

/// Whether the retention by size of a topic with these settings waits for its queues.
pub(crate) fn size_waits(settings: &[Described]) -> bool {
    matches!(value_of(settings, RETENTION_QUEUES), Some("wait" | "follow"))
}

/// Whether the retention by age of a topic with these settings waits for its queues.
pub fn age_waits(settings: &[Described]) -> bool {
    // With `auto`, only a retention by age waits that the topic inherits.
    let is_auto = value_of(settings, RETENTION_QUEUES) == Some(AUTO);
    size_waits(settings) || is_auto && own_value(settings, "retention.ms").is_none()
}
