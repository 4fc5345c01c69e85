//! One *turn* of a shard, which is one iteration of its event loop. `advance` lists the phases.
//!
//! A Produce request passes through a pipeline of four stages, modelled on the write path of JMQ.
//! No stage blocks, so a request usually spans several turns:
//!
//! 1. **Receive.** The driver passes the socket's bytes to `Shard::handle`. `take_requests` checks
//!    each batch, and puts it into the request queue of its partition's Raft group.
//! 2. **Append.** Each Raft group has a single writer, `append`. It assigns offsets, and turns the
//!    waiting batches of all partitions into one entry in the journal cache. So the journal is one
//!    sequential byte stream, and one flush serves many requests (group commit). Each request
//!    leaves a pending response, which names the journal position at which its entry ends.
//! 3. **Flush and replicate, side by side.** The same turn asks the driver to write the entry
//!    (`Output::WriteJournal`), and `drive_raft` sends the entry to the followers. Neither waits
//!    for the other. In later turns, `Input::JournalWritten` advances the flush position, and the
//!    followers' answers advance the received and commit positions.
//! 4. **Respond.** The ack level of a request selects the position that it waits for: append,
//!    flush, received or commit. `release` answers all requests which that position has passed.
//!    `give_out` hands the responses to the driver, in the order of each connection's requests.
//!
//! Only the code in this folder sees the whole shard. All other code borrows just the parts that it
//! changes (`handlers`).
//!
//! - `inputs`: handles events from disks and from other shards
//! - `requests`, `dispatch`: read the requests of clients, and pass each to its handler
//! - `access`: admits clients, applies changed users and ACLs, and creates the first user
//! - `first_settings`: puts the settings that the node was started with into the catalog
//! - `handlers`: which parts of the shard each kind of work may change
//! - `nodes`: handles the messages of other nodes, and sends them Raft's messages
//! - `gossip`: tells the other nodes about this one's clock, catalog, links and replicas
//! - `stepping_back`: disconnects clients while this node's catalog is out of date
//! - `groups`: one Raft group's part of the turn: append, replicate, apply, respond
//! - `cache`: keeps the journal cache within its memory limit
//! - `cache_needs`: finds out which entries of the journal cache are still needed
//! - `applied`: updates the shard when committed entries are applied
//! - `repairs`, `snapshots`, `settling`, `shares`, `transactions`, `moves`: the code of each of
//!   these features that needs the whole shard
//! - `bucket`: handles the results of requests to the bucket, and changes of the bucket's state
//! - `schemas`: the requests by which the schema registry reads its topic, and appends to it
//! - `maintenance`: time-outs, retention, checkpoints and new segments
//! - `trash`: purges deleted topics when their time in the trash is over, or space is needed
//! - `read_barrier`: drives the read barrier that each deletion of records must pass
//! - `time_slices`: splits long maintenance into time slices, over many turns
//! - `timers`: the table of deadlines, which says when the next turn is due
//! - `journal_sizes`: fits the journals to the disk, and frees the space of idle journals
//! - `lost_segments`: notices that the first segments of a journal are missing
//! - `layout`: creates the Raft groups that this node should hold, and deletes the others
//! - `members`: asks other nodes for the members of groups, and answers the same question
//! - `changes`: checks an operator's change of the layout, and computes the new layout
//! - `node_facts`: records each node's data directory and number of shards in the layout
//! - `growth`: adds Raft groups when the cluster has more shards than groups
//! - `balancer`: moves leaders and partitions when a shard stays overloaded
//! - `leaders`: transfers the leadership of groups to the nodes that should lead them
//! - `level`: raises the cluster's feature level
//! - `floor`: raises old data to the lowest supported feature level, before any client is served
//! - `serving`: decides when a shard starts to serve clients, and when it has stopped
//! - `admin_calls`: answers admin calls from `hutong cluster`, joining nodes and collectors of
//!   metrics

use crate::shard::api::consumer_groups;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::{Shard, State};
use hutong_protocol::model::time::Now;

pub mod access;
pub mod admin_calls;
mod applied;
pub mod balancer;
mod bucket;
pub mod cache;
mod cache_needs;
mod changes;
mod dispatch;
pub(super) mod first_settings;
pub mod floor;
mod gossip;
mod groups;
pub mod growth;
mod handlers;
mod inputs;
mod journal_sizes;
pub mod layout;
pub mod leaders;
pub mod level;
mod lost_segments;
mod maintenance;
mod members;
mod moves;
mod node_facts;
pub mod nodes;
mod read_barrier;
mod repairs;
pub mod requests;
pub mod schemas;
pub mod serving;
mod settling;
mod shares;
mod snapshots;
mod stepping_back;
pub mod time_slices;
mod timers;
mod transactions;
pub mod trash;

impl Shard {
    /// Runs one turn: handles the queued events and the due timers, and queues the resulting
    /// actions for `poll_output`.
    pub fn advance(&mut self, now: Now) {
        let now = self.clocks.begin_turn(now);
        // Handle completed disk operations, and the messages of this node's other shards. A
        // completed journal write advances its group's flush position.
        self.fetches.begin_turn(now);
        self.take_inputs();
        self.again = false;
        // Since the last turn, this node may have been removed from a Raft group, or have become
        // its leader.
        self.follow_groups(now);
        // Receive: check the requests of clients. Produced batches go into their group's request
        // queue. Other requests are answered, or wait in their handlers.
        self.take_requests(now);
        // Handle the messages of other nodes, including the followers' acknowledgements that commit
        // entries, and tick Raft's clock.
        self.hear_nodes(now);
        // Append, replicate and respond: each group turns its request queue into an entry, starts
        // to write it and to send it to the followers, applies the committed entries, and answers
        // the requests whose ack level is reached.
        self.turn_groups(now);
        // Applied entries change topics, offsets and log starts. Answer the requests that asked for
        // these changes.
        self.carry_out_applied(now);
        // Resume the waiting fetches whose partitions have new records.
        self.wake_fetches(now);
        self.again |= self.shares.is_used && self.poll_shares(now);
        // Advance the moves of partitions to other groups: copy, fence and hand over.
        if self.moves.is_used || self.control.catalog.moves().len() > 0 {
            self.again |= self.poll_moves(now);
        }
        // Scrub the journals, and repair damaged entries.
        self.drive_repairs(now);
        // Run the next time slice of maintenance that is too long for one turn.
        if self.time_slices.deadline().is_some_and(|due| due <= now.time) {
            self.run_time_slices(now);
        }
        // Fail the requests whose deadlines have passed, and delete records by retention.
        self.expire(now);
        self.apply_retention(now);
        if self.confirmations.is_wanted() {
            self.confirm_catalog(now);
        }
        // Plan the jobs that settle records, which moves them from the journals to dense files.
        self.plan_settling(now);
        self.load_pack_lists(now);
        // Evict entries from the journal cache.
        if self.cache.due.is_some_and(|due| due <= now.time) {
            self.poll_cache(now);
        }
        // Apply changed users and ACLs to the sessions, and end logins that take too long.
        self.poll_access(now);
        // Create the groups that a new layout assigns to this node. Send proposed changes of the
        // catalog to the node that leads group 0.
        self.follow_layout(now);
        self.send_proposals();
        // Answer requests about transactions, and exchange the messages about them between Raft
        // groups. The records that transactions and consumer groups have made in this turn are
        // queued here, and appended in the next turn.
        self.again |= self.transactions.is_used && self.poll_transactions(now);
        self.again |= consumer_groups::append(&mut self.groups);
        // Check whether the shard can begin to serve clients, or has finished its shutdown.
        self.change_state(now);
        // Hand the responses and the messages for other nodes to the driver, with one output for
        // each connection.
        self.give_out();
    }

    fn follow_groups(&mut self, now: Now) {
        self.let_go();
        if self.shares.is_used && self.connections.is_idle_check_due(now.time) {
            self.sharing(now).keep_workers_connected();
        }
        self.connections.begin_turn(now.time);
        if self.state != State::Starting {
            self.coordination(now).follow_leadership();
            if self.shares.is_used || !self.control.catalog.share_groups().is_empty() {
                self.sharing(now).follow_leadership();
            }
        }
    }

    fn turn_groups(&mut self, now: Now) {
        self.carry_out_done();
        if self.transactions.is_used {
            self.poll_transactions(now);
        }
        if self.shares.is_used {
            self.append_queues(now);
        }
        consumer_groups::append(&mut self.groups);
        for index in self.groups.indexes() {
            self.follow_erasures(index);
            if self.groups.begin_turn(index) {
                let before = self.groups.at(index).log.applied().index;
                self.turn_group(index, now);
                // Applied entries may have changed the group's members, or freed space.
                let has_applied = self.groups.at(index).log.applied().index != before;
                self.groups.end_turn(index, has_applied || self.again);
            }
        }
    }

    fn carry_out_applied(&mut self, now: Now) {
        self.carry_out_events(now);
        self.carry_out_done();
    }

    fn give_out(&mut self) {
        self.again |= self.connections.has_runnable() || self.has_room_again();
        for line in self.connections.take_faults() {
            self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        }
        self.connections.give_out(&mut self.outputs);
        self.peers.give_out(&mut self.outputs);
    }
}
