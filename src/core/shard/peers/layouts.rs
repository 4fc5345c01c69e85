//! Tells other nodes which layout this node follows, and fetches newer ones.
//!
//! Members of group 0 get each layout through the catalog. A node that was removed from group 0,
//! was away for a while or has just started learns from other nodes that there is a newer layout,
//! and asks for it.

use std::time::Duration;

use crate::metadata::Command;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::Peers;
use crate::shard::peers::link::{Link, Purpose, RemoteShard};
use crate::shard::peers::wire::admin_call::below_floor;
use crate::shard::peers::wire::{self, Request};
use hutong_protocol::model::ids::{ConnectionId, NodeId};
use hutong_protocol::model::time::Time;

/// A node that has sent nothing for this long is pinged with a request, to see that it still runs.
const QUIET: Duration = Duration::from_millis(150);

impl Peers {
    /// Refuses a proposed layout while the cluster's feature level is below the floor. Returns
    /// whether it has refused. The answer to a proposal has no field for a reason, so the reason is
    /// logged.
    pub(super) fn refuses_layout(&mut self, from: NodeId, command: &[u8], reply: ReplyTo) -> bool {
        let Some(why) = below_floor(self.hello.node, self.hello.levels.current) else {
            return false;
        };
        if !matches!(Command::decode(command), Ok(Command::SetLayout { .. })) {
            return false;
        }
        let line = format!("refused a change of the layout from node {from}: {why}");
        self.note_refusal(from, &why.into(), line);
        self.answer(reply, |out| wire::put_proposed(None, out));
        true
    }

    /// Tells the epoch of this node's layout to all nodes that haven't heard it yet, and asks one
    /// of the nodes with the newest layout for it. Only accepted nodes of the cluster are
    /// connected, so they can be believed.
    ///
    /// Nodes that have been silent get a request as well. Their answers show that they still run,
    /// which matters when another process connects with the same id.
    pub(crate) fn compare_layouts(&mut self, now: Time) {
        let own = self.epoch;
        let places: Vec<RemoteShard> = self.up.keys().copied().collect();
        let mut newest = None;
        for place in places {
            let Some(link) = self.up.get(&place).and_then(|connection| self.links.get(connection))
            else {
                continue;
            };
            newest = newest.max((link.epoch > own).then_some((link.epoch, place)));
            let is_new = link.told_epoch < own;
            if is_new || now.since(link.last_heard) > QUIET {
                let told = Request::Epoch { epoch: if is_new { own } else { 0 } };
                if self.ask(place, Purpose::Nothing, &told) {
                    self.link_to(place).told_epoch = own;
                }
            }
        }
        // The epoch is reset so that a node is asked only once each time it announces one.
        // Otherwise a node that announces a layout but has none would be asked forever.
        if let Some((_, place)) = newest
            && self.ask(place, Purpose::Layout, &Request::Layout)
        {
            self.link_to(place).epoch = 0;
        }
    }

    pub(super) fn heard_epoch(&mut self, connection: ConnectionId, epoch: u64) {
        if let Some(link) = self.links.get_mut(&connection) {
            link.epoch = link.epoch.max(epoch);
        }
    }

    fn link_to(&mut self, place: RemoteShard) -> &mut Link {
        let link = self.up.get(&place).and_then(|connection| self.links.get_mut(connection));
        link.expect("something was just sent there")
    }
}
