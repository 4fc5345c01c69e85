//! Passes Raft's messages between the groups and the connections to other nodes.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::journal::buffer::Buffer;
use crate::replica::{Incoming, LostEntries, Outgoing};
use crate::shard::boundary::output::{LogLevel, Output, ResponseSlice};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::entry::Undecodable;
use crate::shard::peers::wire::snapshot::ReplicaStatus;
use crate::shard::peers::{Peers, wire};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::entry_bytes::EntryBytes;
use crate::shard::replication::follow::ReceivedAnswer;
use crate::shard::replication::groups::{GroupIndex, RaftGroups};
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::time::Now;

/// The parts of the shard that Raft's messages change.
pub(crate) struct Replicating<'a> {
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
}

impl Replicating<'_> {
    /// Passes a Raft message to its group. If the group is missing, the answer is empty.
    pub(crate) fn on_raft(
        &mut self,
        from: NodeId,
        group: RaftGroupId,
        message: &Bytes,
        lone_entry: Option<Buffer>,
        reply: ReplyTo,
    ) {
        let mut rest = &message[..];
        let incoming = Incoming::decode(from, &mut rest);
        let payload = match lone_entry {
            Some(entry) if rest.is_empty() => EntryBytes::InBuffer(entry),
            _ => EntryBytes::InFrame(message.slice_ref(rest)),
        };
        if let Some(index) = self.groups.index(group) {
            self.end_listening(index);
        }
        let answer = match (self.groups.get_mut(group), incoming) {
            (Some(group), Ok(incoming)) => group.on_peer_message(incoming, payload, reply),
            _ => Some(ReceivedAnswer::nothing(reply)),
        };
        if let Some(answer) = answer {
            self.answer_received(answer);
        }
    }

    /// Lets a replica take part in Raft once all other nodes have accepted this node. A node with a
    /// new data directory only listens until then, since it may have lost a directory with its
    /// votes, which another node would know.
    pub(crate) fn end_listening(&mut self, index: GroupIndex) {
        let replica = &mut self.groups.at_mut(index).log.replica;
        if replica.is_listening() && self.peers.has_heard_all() {
            replica.has_heard_all();
        }
    }

    /// Sends a Raft message, with its entries from the journal cache.
    pub(crate) fn send_raft(&mut self, index: GroupIndex, message: &Outgoing) {
        let group = self.groups.at(index);
        if message.may_wait() {
            return self.peers.hold_raft(message.to, group.log.id, |out| message.encode(out));
        }
        let mut buffers = Vec::with_capacity(message.places.len());
        for place in &message.places {
            // Raft's log begins where the recent entries do, so a missing entry was just evicted.
            let Some(entry) = group.log.journal.recent(place.position) else { return };
            let buffer = entry.buffer.clone();
            let end = place.bytes as usize;
            buffers.push(ResponseSlice::Buffer { buffer, start: 0, end });
        }
        let at_once = group.log.pending.waiting(AckLevel::Replicated) > 0;
        self.peers.send_raft(message.to, group.log.id, at_once, |out| message.encode(out), buffers);
    }

    /// Tells a leader how many of its entries are in this node's memory.
    pub(crate) fn answer_received(&mut self, answer: ReceivedAnswer) {
        self.peers.answer(answer.to, |out| wire::put_received(answer.term, answer.index, out));
    }

    /// Tells another node the status of this node's replica.
    pub(crate) fn answer_status(&mut self, to: ReplyTo, status: ReplicaStatus) {
        self.peers.answer(to, |out| status.encode(out));
    }

    /// Drops the Raft messages that a group has received but not yet processed, and sends each an
    /// empty answer.
    pub(crate) fn refuse_all(&mut self, index: GroupIndex) {
        for to in self.groups.at_mut(index).following.abandon() {
            self.answer_received(ReceivedAnswer::nothing(to));
        }
    }

    /// Answers the requests of other nodes that wait for a removed group. Unanswered requests per
    /// connection are limited, so the connection would otherwise soon be blocked.
    pub(crate) fn answer_for(&mut self, mut removed: RaftGroup) {
        for to in removed.following.abandon() {
            self.answer_received(ReceivedAnswer::nothing(to));
        }
        for to in removed.abort_install() {
            self.answer_status(to, ReplicaStatus::Absent);
        }
    }

    /// Handles another member's report that its disk is full, hangs or is slow.
    pub(crate) fn on_bad_disk(
        &mut self,
        node: NodeId,
        group: RaftGroupId,
        is_full: bool,
        now: Now,
    ) {
        let Some(own) = self.groups.get_mut(group) else { return };
        own.disk_health.heard_of(node, is_full, now.time);
        if is_full && own.log.is_serving() {
            // The leader asks the member where its journal ends. The answer shows whether the
            // member is stuck on its full disk, so that a snapshot could help it.
            self.peers.ask_where(node, group);
        }
    }

    /// This node, or the leader of the group, lacks entries that it should have.
    pub(crate) fn on_lost_entries(&mut self, index: GroupIndex, trouble: LostEntries) {
        let group = self.groups.at_mut(index);
        let id = group.log.id;
        let line = match trouble {
            LostEntries::Lost { leader, acknowledged, last } => {
                group.wants_snapshot();
                format!(
                    "Raft group {id}: this node has less than it acknowledged: node {leader}, \
                     which leads, knows that entry {acknowledged} was on this disk, and the last \
                     one here is {last}. The data directory is an older copy, or the disk has lost \
                     what was written. This node takes no part in the group until it has a snapshot"
                )
            }
            LostEntries::NoVote { candidate, held, last } => format!(
                "Raft group {id}: this node has less than it acknowledged: node {candidate} knows \
                 that entry {held} was on this disk, and the last one here is {last}. The data \
                 directory is an older copy, so this node only votes once all others run. \
                 Start the nodes that are down, since only they may have the newest records. If \
                 they are lost, run 'hutong cluster recover' on node {candidate}"
            ),
            LostEntries::Older { leader, term, index, committed } => {
                group.withdraw();
                format!(
                    "Raft group {id}: node {leader}, which leads in term {term}, has data that is \
                     older than what was acknowledged: entry {index} is another one there, and \
                     here all up to {committed} were committed. Nothing is cut off here, and this \
                     node takes no part in the group any more. To keep what it has, stop all nodes \
                     and run 'hutong cluster recover' on its data directory; to go by what the \
                     others have, stop it, remove it with 'hutong cluster remove', and add another \
                     node"
                )
            }
        };
        self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        self.refuse_all(index);
    }

    /// Takes a group out of service on this node, because a committed entry can't be decoded. If
    /// the node skipped the entry, its replica would differ from those that understand the entry.
    pub(crate) fn on_undecodable(&mut self, index: GroupIndex, entry: &Undecodable) {
        let group = self.groups.at_mut(index);
        group.withdraw();
        let id = group.log.id;
        let line = format!(
            "Raft group {id}: {entry}. It is committed, so this node takes no part in the group \
             any more. Start the node with the newest release that has run in this cluster"
        );
        self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        self.refuse_all(index);
    }
}
