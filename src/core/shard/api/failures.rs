//! Fails the requests that wait for a Raft group which this node can no longer append to.

use crate::shard::api::work::ApiWork;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::replication::groups::GroupIndex;

impl ApiWork<'_> {
    /// Fails all requests that wait for a group, so that their clients ask another leader.
    pub(crate) fn fail_waiting(&mut self, index: GroupIndex) {
        let group = self.groups.at_mut(index);
        let mut appended = Vec::new();
        group.log.pending.fail_all(|response| appended.push(response.answer));
        // The queued requests must not wait until this node leads again.
        let queued = group.log.queue.take_if(|_| true);
        let control = std::mem::take(&mut group.log.control);
        let mut produce = self.produce();
        // The next leader may still commit these batches. To a client, NOT_LEADER_OR_FOLLOWER would
        // mean that they can never appear.
        for answer in appended {
            produce.answer(answer, ProduceOutcome::Deposed);
        }
        for batch in queued {
            produce.answer(batch.answer, ProduceOutcome::Elsewhere);
        }
        for item in control {
            self.lose(item);
        }
    }

    /// Fails the request that waits for a control item, because the item was truncated from the
    /// journal, or can't be appended any more.
    pub(crate) fn lose(&mut self, item: ControlItem) {
        match item {
            ControlItem::Command { request_id, .. } => {
                self.cluster.control.lost(request_id, &self.cluster.view, self.outputs);
            }
            ControlItem::LogStart { request: Some(request), .. } => {
                let connections = &mut self.clients.connections;
                let id = request.request;
                self.apis.admin_requests.log_start_lost(id, request.part, connections);
            }
            ControlItem::LogStart { .. } => {}
            // The clients that wait for lost records about consumer groups, transactions or queues
            // are answered in the next turn, which notices that this node no longer leads.
            ControlItem::State(_) => {}
            // The new leader makes another change if one is still needed.
            ControlItem::Members(_) => {}
        }
    }
}
