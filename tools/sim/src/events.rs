//! The queue of future events, ordered by time. Events at the same time keep the order in which
//! they were added.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use hutong_protocol::model::ids::ShardId;

/// A future event. `life` is the number of a node's process. Events for an earlier process are
/// ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// A shard takes a turn.
    Turn { node: usize, life: u64, shard: u16 },
    /// The deadline of a shard has been reached.
    Wake { node: usize, life: u64, shard: u16, at: u64 },
    /// A message from one shard to another of the same node arrives.
    Mesh { node: usize, life: u64, from: ShardId, to: ShardId },
    /// A message about transactions arrives late, or once more.
    Stray { node: usize, life: u64, shard: u16, number: usize },
    /// An operation of a disk is done.
    Disk { node: usize, operation: u64 },
    /// A job takes a step, or another work on dense files is done.
    Work { node: usize, life: u64, shard: u16, number: u64 },
    /// A node's dial has reached the other node, or has failed.
    Dial { link: u64, since: u64 },
    /// Something reaches one end of a connection between two nodes.
    Parcel { link: u64, to: usize },
    /// Frames of a client reach its node.
    Request { connection: u64 },
    /// Bytes of a node reach a client.
    Response { connection: u64 },
    /// A client takes its next step.
    Client { client: usize },
    /// One node or all of them are killed or told to stop.
    Crash,
    /// This node is killed, because it has just made a promise.
    CrashOf { node: usize, life: u64 },
    /// This node was told to stop, and takes too long.
    StopTimeout { node: usize, life: u64 },
    /// A node starts.
    Start { node: usize },
    /// A disk hangs.
    Stall,
    /// A disk is full.
    Full,
    /// Operations of a disk fail.
    Fail,
    /// A bit flips on a disk.
    Rot,
    /// A dense file is damaged or lost.
    Damage,
    /// A node's disk is lost with all data.
    Wipe,
    /// Files of a group are lost, or replaced by older copies.
    Lose,
    /// A wall clock is changed.
    Step,
    /// A node learns that a client has disconnected.
    HangUp { node: usize, life: u64, shard: u16, connection: u64 },
    /// A node gets no CPU time.
    Pause,
    /// Connections between nodes are closed, or transfer nothing for a while.
    Cut,
    /// A client loses its connection.
    Disconnect,
    /// The faults stop. Everything in progress must finish now.
    Heal,
    /// The final checks run again.
    Check,
}

/// The queue of future events.
#[derive(Debug, Default)]
pub struct Events {
    queue: BinaryHeap<Reverse<(u64, u64, Event)>>,
    number: u64,
}

impl Events {
    /// Adds an event.
    pub fn push(&mut self, at: u64, event: Event) {
        self.number += 1;
        self.queue.push(Reverse((at, self.number, event)));
    }

    /// Removes the next event, and returns it with its time.
    pub fn pop(&mut self) -> Option<(u64, Event)> {
        self.queue.pop().map(|Reverse((at, _, event))| (at, event))
    }
}
