//! One turn of a shard, phase by phase.
//!
//! Only the code in this folder sees the whole shard. All other code borrows the parts that it
//! changes (`handlers`).
//!
//! - `inputs`: handles events from disks and from other shards
//! - `requests`, `dispatch`: read the requests of clients, and pass each to its handler
//! - `access`: lets clients in, follows changed users and ACLs, and creates the first user
//! - `first_settings`: gives the cluster the settings that the node was started with
//! - `handlers`: which parts of the shard each kind of work may change
//! - `nodes`: handles the messages of other nodes, and sends them Raft's messages
//! - `news`: what nodes tell each other about their clocks, catalogs, links and replicas
//! - `stepping_back`: sends clients away while this node's catalog is out of date
//! - `groups`: one group's part of the turn: append, commit, answer
//! - `cache`: keeps the journal cache within its memory
//! - `cache_needs`: finds out which entries of the journal cache somebody still needs
//! - `applied`: what changes in the shard when entries are applied
//! - `repairs`, `snapshots`, `settling`, `shares`, `transactions`, `moves`: the parts of these that
//!   need the whole shard
//! - `bucket`: the results of requests to the bucket, and news of it
//! - `schemas`: the requests by which the schema registry reads its topic, and appends to it
//! - `upkeep`: time-outs, retention, checkpoints and new segments
//! - `trash`: purges deleted topics that have had their time, or whose space is needed
//! - `evidence`: gets the confirmations that deletions need
//! - `steps`: spreads large upkeep over many turns
//! - `timers`: the table of deadlines, which says when the next turn is due
//! - `journal_sizes`: fits the journals to the disk, and lets idle ones give their space back
//! - `lost_segments`: notices that the first segments of a journal are missing
//! - `layout`: creates the groups that this node should hold, and deletes the others
//! - `members`: asks other nodes for the members of groups, and answers their questions
//! - `changes`: decides on an operator's change of the layout
//! - `node_facts`: records each node's data directory and number of shards in the layout
//! - `growth`: adds groups when the cluster has more shards than groups
//! - `balancer`: moves leaders and partitions when a shard stays overloaded
//! - `leaders`: moves the leadership of groups to the nodes that should lead them
//! - `level`: raises the cluster level
//! - `floor`: raises the level of old data by itself, before any client is served
//! - `serving`: decides when a shard starts to serve clients, and when it has stopped
//! - `visits`: answers `hutong cluster`, nodes that want to join, and nodes that collect metrics

use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::clients::consumer_groups;
use crate::shard::{Shard, State};
use hutong_protocol::model::time::Now;

pub mod access;
mod applied;
pub mod balancer;
mod bucket;
pub mod cache;
mod cache_needs;
mod changes;
mod dispatch;
mod evidence;
pub(super) mod first_settings;
pub mod floor;
mod groups;
pub mod growth;
mod handlers;
mod inputs;
mod journal_sizes;
pub mod layout;
pub mod leaders;
pub mod level;
mod lost_segments;
mod members;
mod moves;
mod news;
mod node_facts;
pub mod nodes;
mod repairs;
pub mod requests;
pub mod schemas;
pub mod serving;
mod settling;
mod shares;
mod snapshots;
mod stepping_back;
pub mod steps;
mod timers;
mod transactions;
pub mod trash;
mod upkeep;
pub mod visits;

impl Shard {
    /// Does one turn.
    pub fn advance(&mut self, now: Now) {
        let now = self.clocks.begin_turn(now);
        // Disks and the other shards of this node have finished something, or have sent messages.
        self.fetches.begin_turn(now);
        self.take_inputs();
        self.again = false;
        // This node may have lost a group, or have become its leader, since the last turn.
        self.follow_groups(now);
        // Requests of clients are checked. Each is answered or queued.
        self.take_requests(now);
        // Messages of other nodes are taken in, and Raft's clock ticks.
        self.hear_nodes(now);
        // Each group appends its queue as an entry, applies what is committed, and answers the
        // requests that waited for that.
        self.turn_groups(now);
        // Applied entries change topics, offsets and log starts. The requests that asked for that
        // are answered.
        self.carry_out_applied(now);
        // Fetches go on if there are new records for them.
        self.wake_fetches(now);
        self.again |= self.shares.is_used && self.tend_shares(now);
        // Partitions that move to other groups are copied, sealed and handed over.
        if self.moves.is_used || self.control.catalog.moves().len() > 0 {
            self.again |= self.tend_moves(now);
        }
        // Damaged entries are looked for and repaired.
        self.drive_repairs(now);
        // Upkeep that is too much for one turn goes on.
        if self.steps.deadline().is_some_and(|due| due <= now.time) {
            self.take_steps(now);
        }
        // Requests whose deadline has passed get an error, and old records are deleted.
        self.expire(now);
        self.apply_retention(now);
        if self.confirmations.is_wanted() {
            self.confirm_catalog(now);
        }
        // Records that stay leave the journals for dense files.
        self.plan_settling(now);
        self.load_pack_lists(now);
        // The oldest entries leave the journal cache.
        if self.cache.due.is_some_and(|due| due <= now.time) {
            self.tend_cache(now);
        }
        // Sessions follow changed users and ACLs, and logins that take too long end.
        self.tend_access(now);
        // A new layout may give this node groups. Changes of the catalog go to the node that leads
        // group 0.
        self.follow_layout(now);
        self.send_proposals();
        // Requests about transactions are answered, and groups tell each other of them. What they
        // and consumer groups have decided in this turn is appended in the next one.
        self.again |= self.transactions.is_used && self.tend_transactions(now);
        self.again |= consumer_groups::append(&mut self.groups);
        // The shard may start to serve clients now, or may have stopped.
        self.change_state(now);
        // Responses and messages leave, in one piece for each connection.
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
            self.tend_transactions(now);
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
