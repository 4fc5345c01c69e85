//! Reports on the share groups' queues that a shard leads. They are returned in parts, with a turn
//! between any two parts.

use std::collections::BTreeMap;

use crate::queues::QueueId;
use crate::shard::Shard;
use crate::shard::api::shares::Spot;
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::limits::METRICS_PART_MAX;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::time::{Now, Wallclock};

/// A cursor: the queue with which the next part begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuesFrom {
    raft_group: RaftGroupId,
    queue: QueueId,
}

impl QueuesFrom {
    /// The cursor for the first part.
    pub const START: QueuesFrom = QueuesFrom {
        raft_group: RaftGroupId(0),
        queue: QueueId { partition: PartitionKey(0), subscription: 0 },
    };
}

/// Some queues. A share group's topic may be in several parts.
#[derive(Clone, Debug, Default)]
pub struct QueuesPart {
    /// The sums by share group and topic.
    pub sums: BTreeMap<(String, String), QueueSum>,
    /// Where the next part begins. `None` if there are no more.
    pub next: Option<QueuesFrom>,
}

/// The sum of a share group's queues in partitions of one topic.
#[derive(Clone, Debug, Default)]
pub struct QueueSum {
    pub state: QueueState,
    /// How many records have ended in each way, by the name of that outcome.
    pub fates: BTreeMap<&'static str, u64>,
}

impl QueueSum {
    /// Adds more partitions.
    pub fn add(
        &mut self,
        state: &QueueState,
        fates: impl IntoIterator<Item = (&'static str, u64)>,
    ) {
        self.state.add(state);
        fates.into_iter().for_each(|(fate, count)| *self.fates.entry(fate).or_default() += count);
    }
}

impl Shard {
    /// One part of the queues that this shard leads, beginning at the cursor `from`. Their state is
    /// computed for the time of day `wallclock`.
    pub fn queues(&self, from: QueuesFrom, wallclock: Wallclock) -> QueuesPart {
        let logs = self.groups.iter().map(|group| &group.log);
        let mut logs: Vec<_> =
            logs.filter(|log| log.id >= from.raft_group && log.is_serving()).collect();
        logs.sort_unstable_by_key(|log| log.id);
        let mut places = logs.into_iter().flat_map(|log| {
            let first = if log.id == from.raft_group { from } else { QueuesFrom::START };
            log.stores.queues.ids_from(first.queue).map(move |id| (log, id))
        });
        let now = Now { time: self.clients.connections.now(), wallclock };
        let mut part = QueuesPart::default();
        for (log, id) in places.by_ref().take(METRICS_PART_MAX) {
            let Some(spot) = Spot::of_queue(&self.cluster.control.catalog, id) else { continue };
            let Some(state) = spot.state(log, now) else { continue };
            let live = log.leaders.queues.leader.as_ref().and_then(|leader| leader.live(id));
            let sum = part.sums.entry((spot.group.to_owned(), spot.topic.name.to_string()));
            sum.or_default()
                .add(&state, live.map(|queue| queue.counts).unwrap_or_default().by_name());
        }
        QueuesPart {
            next: places.next().map(|(log, id)| QueuesFrom { raft_group: log.id, queue: id }),
            ..part
        }
    }
}
