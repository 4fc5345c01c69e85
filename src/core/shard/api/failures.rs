//! Fails the requests that wait for a Raft group which this node can no longer append to.

use crate::shard::api::work::ApiWork;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::replication::groups::GroupIndex;

impl ApiWork<'_> {
    /// Fails all requests that wait for a group, so that their clients ask another leader.
    pub(crate) fn fail_waiting(&mut self, index: GroupIndex) {
        let group = self.groups.at_mut(index);
        // The request queue is emptied, too. Its requests must not wait until this node leads
        // again.
        let mut failed = Vec::new();
        group.log.pending.fail_all(|response| failed.push(response.answer));
        let (catalog, outcome) = (&self.cluster.control.catalog, ProduceOutcome::Elsewhere);
        let queued =
            self.apis
                .produce
                .refused
                .take_from(&mut group.log.queue, catalog, outcome, |_, _| true);
        failed.extend(queued.into_iter().map(|batch| batch.answer));
        let control = std::mem::take(&mut group.log.control);
        let mut produce = self.produce();
        for answer in failed {
            produce.answer(answer, outcome);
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
                let (id, part) = (request.request, request.part);
                self.apis.admin_requests.log_start_lost(id, part, connections);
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
