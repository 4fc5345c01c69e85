//! Proposes changes of the catalog, and sends them to the node that leads group 0.

use std::collections::VecDeque;

use crate::metadata::Command;
use crate::shard::boundary::output::Output;
use crate::shard::cluster::Cluster;
use crate::shard::cluster::catalog_control::{CommandWaiter, ProposalAnswer};
use crate::shard::cluster::work::ClusterWork;
use crate::shard::peers::wire;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::model::ids::CATALOG_GROUP;

impl Cluster {
    /// Proposes a command. `waiter` gets its result.
    pub(crate) fn propose(
        &mut self,
        command: Command,
        waiter: CommandWaiter,
        groups: &mut RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        self.control.propose(command, waiter, &self.view, groups, outputs);
    }
}

impl ClusterWork<'_> {
    /// Sends proposed changes of the catalog to the node that leads group 0.
    #[inline]
    pub(crate) fn send_proposals(&mut self) {
        for ProposalAnswer { to, version } in self.cluster.control.take_answers() {
            self.peers.answer(to, |out| wire::put_proposed(version, out));
        }
        let Some(group) = self.groups.get_mut(CATALOG_GROUP) else { return };
        if group.log.is_serving() {
            let before = group.log.control.len();
            self.cluster.control.append_proposals(group);
            // Only newly queued catalog commands cause another turn at once. Those that were queued
            // before wait for room in the journal, and the event that brings room causes a turn
            // anyway.
            *self.again |= group.log.control.len() > before;
            return;
        }
        let leader = match group.is_installing() {
            true => self.cluster.view.leading(CATALOG_GROUP).map(|leader| leader.node),
            false => group.log.replica.leader(),
        };
        let Some(leader) = leader.filter(|leader| *leader != self.config.node) else { return };
        while let Some(proposal) = self.cluster.control.proposals.pop() {
            let mut command = Vec::new();
            proposal.command.encode(&mut command);
            if !self.peers.propose(leader, proposal.number, &command) {
                return self.cluster.control.proposals.put_back(proposal);
            }
            self.cluster.control.sent(&proposal);
        }
    }
}
