//! Carries messages about transactions from the leader of one Raft group to that of another.
//!
//! A message first goes to the shard of this node that runs the receiving group, or would run it.
//! Only that shard is sure to have a connection to the group's leader on another node.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::waiting::Hop;
use super::{Transacting, Transactions};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::transactions::Envelope;
use hutong_protocol::limits::SMALL_FRAME_BYTES_MAX;
use hutong_protocol::model::ids::{RaftGroupId, shard_of_group};

impl Transactions {
    /// Takes messages for a group from another shard of this node.
    pub(crate) fn on_shard_messages(&mut self, group: RaftGroupId, messages: Bytes) {
        self.is_used = true;
        self.inbox.push((group, messages, Hop::ThisNode));
    }

    /// Takes messages for a group from another node.
    pub(crate) fn on_node_messages(&mut self, group: RaftGroupId, messages: Bytes) {
        self.is_used = true;
        self.inbox.push((group, messages, Hop::OtherNode));
    }
}

impl Transacting<'_> {
    /// Delivers and sends messages until this shard's leaders have no more. A message is dropped if
    /// its Raft group's leader can't be reached, and its sender repeats it.
    pub(super) fn exchange(&mut self, is_serving: bool) {
        self.collect();
        while !self.state.inbox.is_empty() {
            for (group, messages, hop) in std::mem::take(&mut self.state.inbox) {
                if is_serving && self.leader(group).is_some() {
                    self.with(group, |leader, context| {
                        for envelope in Envelope::decode_all(&messages).flatten() {
                            leader.receive(envelope, context);
                        }
                    });
                } else if hop == Hop::ThisNode
                    && let Some(leader) = self.cluster.leading(group)
                {
                    self.peers.tell_transactions(leader.node, group, &messages);
                }
            }
            self.collect();
        }
    }

    /// Sends the leaders' messages. Those for one Raft group are batched, up to about the size of a
    /// small frame.
    fn collect(&mut self) {
        let mut by_group: BTreeMap<RaftGroupId, Vec<u8>> = BTreeMap::new();
        for index in self.groups.indexes() {
            let leader = self.groups.at_mut(index).log.leaders.transactions.leader.as_mut();
            for (to, envelope) in leader.map(|leader| leader.take_messages()).unwrap_or_default() {
                let messages = by_group.entry(to).or_default();
                if messages.len() >= SMALL_FRAME_BYTES_MAX {
                    self.send(to, std::mem::take(messages).into());
                }
                envelope.encode(messages);
            }
        }
        by_group.into_iter().for_each(|(to, messages)| self.send(to, messages.into()));
    }

    fn send(&mut self, group: RaftGroupId, messages: Bytes) {
        let to = shard_of_group(group, self.config.shards);
        if to == self.config.shard {
            return self.state.on_shard_messages(group, messages);
        }
        let message = ShardMessage::Transactions { group, messages };
        self.outputs.push_back(Output::SendShard { to, message });
    }
}
