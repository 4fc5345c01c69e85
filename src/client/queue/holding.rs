//! Finds the queues for which retention waits, since one that nobody works on fills the disks.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::Result;

use super::describe::SHARE;
use crate::cluster::Cluster;
use crate::group::list::{Filter, groups_of_all};
use crate::group::standing::standings;
use crate::settings::{Described, SOURCE_TOPIC, value_of};
use hutong_protocol::kafka::share_offsets::QueueState;

/// A share group's queues in one topic.
#[derive(Debug)]
pub struct Subscription {
    pub group: String,
    pub topic: String,
    pub has_members: bool,
    /// The sum over the partitions whose leaders have answered.
    pub state: QueueState,
}

/// The subscriptions of all share groups that the user may describe. Those that hold the most
/// records back come first. `goes_on` limits the work, as for [`standings`].
pub fn subscriptions(
    cluster: &mut Cluster,
    goes_on: impl FnMut(usize) -> bool,
) -> Result<Vec<Subscription>> {
    let listed = groups_of_all(cluster, Filter { states: &[], kinds: &[SHARE.to_owned()] })?;
    let mut all = Vec::new();
    for group in standings(cluster, listed, goes_on) {
        let mut sums = BTreeMap::<&str, QueueState>::new();
        for ((topic, _), queue) in &group.queues {
            sums.entry(topic.as_str()).or_default().add(&queue.state.unwrap_or_default());
        }
        all.extend(sums.into_iter().map(|(topic, state)| Subscription {
            group: group.id.clone(),
            topic: topic.to_owned(),
            has_members: group.has_members(),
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

/// Whether a topic with these settings leaves it to the default of level 6 that its retention by
/// age waits for its queues.
pub fn waits_by_default(settings: &[Described]) -> bool {
    let own = |name: &str| {
        let mut own = settings.iter().filter(|setting| setting.config_source == SOURCE_TOPIC);
        own.find(|setting| setting.name.as_str() == name)?.value.as_deref()
    };
    own("retention.ms").is_none() && matches!(own("hutong.retention.queues"), None | Some("auto"))
}
