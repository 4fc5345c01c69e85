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
//! Only the code in this folder sees the whole shard. It holds the order of a turn, and routes
//! inputs, messages and requests to the owners of the shard's state. An owner's code borrows just
//! the parts that it changes (`handlers`). What it wants of any other owner, it returns.
//!
//! - `inputs`: routes the events from disks and from other shards
//! - `requests`, `dispatch`: read the requests of clients, and pass each to its handler
//! - `nodes`: routes the messages of other nodes, and ticks Raft's clock
//! - `groups`: one Raft group's part of the turn: append, replicate, apply, respond
//! - `applied`: routes the effects of committed entries, and the results of catalog commands
//! - `coordinators`: the phases for transactions, share groups and moves
//! - `maintenance`: the phases that timers drive, such as time-outs and retention
//! - `access`: names the author of each change, and orders the work on users and ACLs
//! - `layout`: passes a new layout, and the removal of a group, to the owners
//! - `gossip`, `snapshots`, `bucket`: route the messages and events of each
//! - `admin_calls`: routes admin calls from `hutong cluster`, joining nodes and collectors of
//!   metrics
//! - `serving`: decides when a shard starts to serve clients, and when it has stopped
//! - `timers`: the table of deadlines, which says when the next turn is due
//! - `handlers`: which parts of the shard each kind of work may change

use crate::shard::Shard;
use crate::shard::api::consumer_groups;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::state::State;
use hutong_protocol::model::time::Now;

mod access;
mod admin_calls;
mod applied;
mod bucket;
mod coordinators;
mod dispatch;
mod gossip;
mod groups;
mod handlers;
mod inputs;
mod layout;
mod maintenance;
mod nodes;
mod requests;
pub(super) mod serving;
mod snapshots;
mod timers;

impl Shard {
    /// Runs one turn: handles the queued events and the due timers, and queues the resulting
    /// actions for `poll_output`.
    pub fn advance(&mut self, now: Now) {
        let now = self.storage.clocks.begin_turn(now);
        // Handle completed disk operations, and the messages of this node's other shards. A
        // completed journal write advances its group's flush position.
        self.apis.fetches.begin_turn(now);
        self.take_inputs();
        self.again = false;
        // Since the last turn, this node may have been removed from a Raft group, or have become
        // its leader.
        self.follow_groups(now);
        // Shard 0 may have told of a restored topic. The consumers of the topic that had its name
        // must be fenced before their next commits are read.
        self.follow_deletions(now);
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
        self.again |= self.apis.shares.is_used && self.poll_shares(now);
        // Advance the moves of partitions to other groups: copy, fence and hand over.
        if self.apis.moves.is_used || self.cluster.control.catalog.moves().len() > 0 {
            self.again |= self.poll_moves(now);
        }
        // Scrub the journals, and repair damaged entries.
        self.drive_repairs(now);
        // Run the next time slice of maintenance that is too long for one turn.
        if self.storage.time_slices.deadline().is_some_and(|due| due <= now.time) {
            self.storage_work().run_time_slices(now);
            if self.state == State::Serving {
                self.step_offset_retention(now);
            }
        }
        // Fail the requests whose deadlines have passed, and delete records by retention.
        self.expire(now);
        self.apply_retention(now);
        if let Some(plane) = &self.control_plane
            && (plane.confirmations.is_wanted() || self.storage.wants_confirmation)
        {
            self.confirm_catalog(now);
        }
        // Plan the jobs that settle records, which moves them from the journals to dense files.
        self.plan_settling(now);
        self.load_pack_lists(now);
        // Evict entries from the journal cache.
        if std::mem::take(&mut self.apis.fetches.known_readers.has_first_reader) {
            self.storage.cache.review_soon();
        }
        if self.storage.cache.due.is_some_and(|due| due <= now.time) {
            let (mut storage, mut readers) = self.caching();
            storage.poll_cache(&mut readers, now);
        }
        // Apply changed users and ACLs to the sessions, and end logins that take too long.
        self.poll_access(now);
        // Create the groups that a new layout assigns to this node. Send proposed changes of the
        // catalog to the node that leads group 0.
        self.follow_layout(now);
        if self.cluster.view.has_others() {
            self.cluster_work().send_proposals();
        }
        // Answer requests about transactions, and exchange the messages about them between Raft
        // groups. The records that transactions and consumer groups have made in this turn are
        // queued here, and appended in the next turn.
        self.again |= self.apis.transactions.is_used && self.poll_transactions(now);
        self.again |= consumer_groups::append(&mut self.groups);
        // Check whether the shard can begin to serve clients, or has finished its shutdown.
        self.change_state(now);
        // Hand the responses and the messages for other nodes to the driver, with one output for
        // each connection.
        self.give_out();
    }

    fn follow_groups(&mut self, now: Now) {
        self.let_go();
        if self.apis.shares.is_used && self.clients.connections.is_idle_check_due(now.time) {
            self.sharing(now).keep_workers_connected();
        }
        self.clients.connections.begin_turn(now.time);
        if self.state != State::Starting {
            self.coordination(now).follow_leadership();
            if self.apis.shares.is_used || !self.cluster.control.catalog.share_groups().is_empty() {
                self.sharing(now).follow_leadership();
            }
        }
    }

    fn turn_groups(&mut self, now: Now) {
        self.carry_out_done();
        if self.apis.transactions.is_used {
            self.poll_transactions(now);
        }
        if self.apis.shares.is_used {
            self.append_queues(now);
        }
        consumer_groups::append(&mut self.groups);
        self.groups.pace_entries(now.time);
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
        self.again |= self.clients.connections.has_runnable() || self.has_room_again();
        for line in self.clients.connections.take_faults() {
            self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        }
        self.clients.connections.give_out(&mut self.outputs);
        self.peers.give_out(&mut self.outputs);
    }
}
