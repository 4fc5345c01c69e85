//! The queue of future events, ordered by time. Events at the same time keep the order in which
//! they were added.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::base::ids::ShardAddress;
use hutong_protocol::model::ids::ShardId;

/// A future event. `life` is the number of a node's process. Events for an earlier process are
/// ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// Something happens to a shard.
    Shard { place: ShardAddress, life: u64, event: ShardEvent },
    /// A disk operation that this shard has asked for is done.
    Disk { place: ShardAddress, operation: u64 },
    /// A node's dial has reached the other node, or has failed.
    Dial { link: u64, since: u64 },
    /// Something reaches one end of a connection between two nodes.
    Packet { link: u64, to: usize },
    /// Frames of a client reach its node.
    Request { connection: u64 },
    /// Bytes of a node reach a client.
    Response { connection: u64 },
    /// A client takes its next step.
    Client { client: usize },
    /// This node is killed, because it has just made a promise.
    CrashOf { node: usize, life: u64 },
    /// This node was told to stop, and takes too long.
    StopTimeout { node: usize, life: u64 },
    /// A node starts.
    Start { node: usize },
    /// A fault is due. It is ignored once the faults have stopped.
    Fault(Fault),
    /// The faults stop. Everything in progress must finish now.
    Heal,
    /// The final checks run again.
    Check,
    /// An event of the simulated bucket, in a run with tiered storage.
    Bucket(BucketStep),
}

/// The events of the simulated bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BucketStep {
    /// The object of an upload begins to exist.
    Land { number: u64 },
    /// A request to the bucket is answered, or fails.
    Answer { number: u64 },
    /// One node or all nodes can't reach the bucket for a while.
    Outage,
    /// The nodes run their periodic maintenance of the bucket, such as garbage collection.
    Tick,
}

/// What happens to a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShardEvent {
    /// It takes a turn.
    Turn,
    /// Its deadline has been reached.
    Wake { at: u64 },
    /// A message from another shard of its node arrives.
    Mesh { from: ShardId },
    /// A message about transactions arrives late, or once more.
    Stray { number: usize },
    /// A job takes a step, or another work on dense files is done.
    Work { number: u64 },
    /// A check of batches against their schemas is done.
    Checked { number: u64 },
    /// It learns that a client has disconnected.
    HangUp { connection: u64 },
}

/// The faults that come at their own times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// One node or all of them are killed or told to stop.
    Crash,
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
    /// A node gets no CPU time.
    Pause,
    /// Connections between nodes are closed, or transfer nothing for a while.
    Cut,
    /// All nodes of a rack are killed, or cut off from the others.
    Rack,
    /// A client loses its connection.
    Disconnect,
    /// Links between nodes go down for tens of seconds, or come back.
    Links,
    /// A wall clock is set days off, or right again.
    Clock,
    /// A write turns out to be lost or misdirected, or a segment is replaced by an older copy of
    /// itself.
    Write,
    /// The copies of a removal go on, or its node is restarted.
    Removal,
    /// Shards get more or less memory for their journal caches.
    Memory,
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
