//! Handles the events that came since the last turn: disk completions and other shards' messages.

use crate::shard::boundary::input::{Input, IoFailure};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::replication::RaftGroup;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{RaftGroupId, ReadFor, ShardId, WriteFor};
use hutong_protocol::model::time::Now;

impl Shard {
    /// Handles the events that `handle` has queued, in their order.
    pub(crate) fn take_inputs(&mut self) {
        while let Some((now, input)) = self.inputs.pop_front() {
            self.take_input(now, input);
        }
    }

    fn take_input(&mut self, now: Now, input: Input) {
        match input {
            Input::FromShard { from, message } => self.on_message(from, message, now),
            Input::JournalWritten { group, write, result } => match result {
                Ok(()) => match write.purpose {
                    WriteFor::Append => self.with(group, |group| group.on_written(write, now.time)),
                    WriteFor::Repair => self.repair().on_repaired(group, write),
                },
                Err(failure) => self.fatal(group, "a journal write", failure),
            },
            Input::JournalRead { group, read, result } => match read.purpose {
                ReadFor::Fetch => {
                    let (fetches, mut context) = self.fetching();
                    fetches.on_read(now.time, group, read, result, &mut context);
                }
                ReadFor::CatchUp | ReadFor::Snapshot => {
                    self.on_member_read(group, read, result.ok(), now);
                }
                ReadFor::Repair => self.repair().on_repair_read(read, result.ok(), now),
            },
            Input::DenseRead { read, result } => self.on_dense_read(read, result, now),
            Input::Bucket(event) => self.on_bucket(*event, now),
            Input::Schemas(input) => self.on_schema_input(*input, now),
            Input::JobDone(report) => {
                self.settle(report.group, now, |scheduler, context| {
                    scheduler.on_report(context, *report)
                });
                // The job may have borrowed entries, which can now be freed.
                if self.cache.limit.bytes > 0 {
                    self.cache.check_now();
                }
            }
            Input::VoteWritten { group, result } => match result {
                Ok(()) => self.with(group, |group| group.log.on_vote_written()),
                Err(failure) => self.fatal(group, "writing the vote", failure),
            },
            Input::SegmentCreated { group, segment, result } => {
                self.on_segment_created(group, segment, result, now);
            }
            Input::CheckpointWritten { group, position, result } => {
                self.on_checkpoint_written(group, position, result, now);
            }
            Input::GroupCreated { group, result } => {
                self.holding().on_group_created(group, result, now.time)
            }
            Input::DirectoryMarked { level, result } => {
                self.upgrade().on_directory_marked(level, result)
            }
            Input::DiskMeasured { space } => {
                self.disk_space = space;
                self.give_way(now);
                self.admin(now).disk_measured(space);
            }
            Input::FilesRead { reply, result } => {
                self.on_backup_read(reply, result.as_ref().err(), now);
                self.on_files_read(reply, &result);
            }
            Input::LoginChecked { connection, verdict } => {
                self.login(now).on_checked(connection, verdict)
            }
            Input::CacheLimit(limit) => {
                self.cache.limit = limit;
                self.cache.check_now();
            }
            Input::Shutdown => {
                if self.state != State::Stopped {
                    self.state = State::Stopping;
                }
            }
            // `Shard::handle` has already given these events to their connections.
            Input::ConnectionOpened { .. }
            | Input::Secured { .. }
            | Input::CertificateRefused { .. }
            | Input::Frames { .. }
            | Input::Receiving { .. }
            | Input::Sent { .. }
            | Input::ConnectionClosed { .. }
            | Input::DialFailed { .. } => {}
        }
    }

    fn on_message(&mut self, from: ShardId, message: ShardMessage, now: Now) {
        if let ShardMessage::Applied { command, .. } = &message {
            self.produce.deleted_topics.note(command, &self.control.catalog);
        }
        match message {
            ShardMessage::Leads { group, leader } => {
                self.cluster.learn(group, leader);
            }
            ShardMessage::Resigned { group } => {
                self.cluster.resign(group);
            }
            ShardMessage::Node { id, node } => {
                if !node.is_up {
                    self.cluster.linger(id, now.time);
                }
                self.cluster.learn_node(id, node);
            }
            ShardMessage::AskLosses { number, question } => {
                self.admin(now).tell_shard_of_losses(from, number, &question);
            }
            ShardMessage::Losses { number, answer } => self.admin(now).on_losses(number, &answer),
            ShardMessage::AskQuorum { request, groups } => {
                self.admin(now).tell_quorum(from, request, &groups);
            }
            ShardMessage::Quorum { request, told } => self.admin(now).on_quorum(request, &told),
            ShardMessage::WantsConfirmation => self.confirmations.want(from),
            ShardMessage::Confirmed { agreed } => self.on_confirmed(agreed, now),
            ShardMessage::NewerCatalog(mark) => self.on_catalog_mark(mark, now.time),
            ShardMessage::Overview(overview) => self.follow_overview(*overview, now.time),
            ShardMessage::InSync(in_sync) => _ = self.learn_in_sync(&in_sync),
            ShardMessage::Members { group, told } => _ = self.cluster.learn_members(group, &told),
            ShardMessage::Report(report) => self.on_report(from, report, now.time),
            ShardMessage::HasTransactions => self.cluster.has_transactions = true,
            ShardMessage::MustLinger => self.cluster.must_linger = true,
            ShardMessage::Leaves { id } => self.cluster.leaves(id, now.time),
            ShardMessage::Transactions { group, messages } => {
                self.transactions.on_shard_messages(group, messages);
            }
            ShardMessage::Queues { group, message } => self.shares.on_message(group, message, true),
            ShardMessage::Move { group, message } => self.moves.on_message(group, message, true),
            ShardMessage::Starts { group, message } => {
                self.coordination(now).on_starts_message(group, &message, true);
            }
            ShardMessage::QuotasSpent { spent } => {
                for (budget, cost) in spent {
                    self.quotas.note_spent(budget, cost, now.time);
                }
            }
            message => {
                let (cluster, groups) = (&self.cluster, &mut self.groups);
                self.control.on_message(from, message, cluster, groups, &mut self.outputs);
                // The message may have changed the layout. Follow it now, since the requests of
                // this turn may already name a partition in a new group.
                self.follow_layout(now);
            }
        }
    }

    /// Calls `what` with a group, unless this shard no longer holds the group.
    fn with(&mut self, group: RaftGroupId, what: impl FnOnce(&mut RaftGroup)) {
        if let Some(group) = self.groups.get_mut(group) {
            what(group);
        }
    }

    pub(crate) fn fatal(&mut self, group: RaftGroupId, what: &str, failure: IoFailure) {
        let cure = match failure {
            IoFailure::NoSpace => {
                ". The file system needs space to overwrite a file, as after a snapshot or a copy: \
                 free some, and start the node again"
            }
            _ => "",
        };
        let reason = format!(
            "Raft group {group}: {what} failed: {failure}. What the disk holds is unknown now, so \
             this node stops; nothing that was acknowledged depends on it{cure}"
        );
        self.outputs.push_back(Output::Fatal { reason });
    }
}
