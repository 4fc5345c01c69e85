//! Handles the events that came since the last turn: disk completions and other shards' messages.

use bytes::Bytes;

use crate::journal::buffer::Buffer;
use crate::shard::Shard;
use crate::shard::boundary::input::{Input, IoFailure};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use crate::shard::peers::wire::repair::JournalPlace;
use crate::shard::replication::RaftGroup;
use crate::shard::storage::settle::on_rotten;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ReadFor, ShardId, WriteFor};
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
            Input::Schemas(input) => self.api_work().on_schema_input(*input, now),
            Input::JobDone(report) => {
                self.storage_work().settle(report.group, now, |scheduler, context| {
                    scheduler.on_report(context, *report)
                });
                // The job may have borrowed entries, which can now be freed.
                if self.storage.cache.limit.bytes > 0 {
                    self.storage.cache.check_now();
                }
            }
            Input::VoteWritten { group, result } => match result {
                Ok(()) => self.with(group, |group| group.log.on_vote_written()),
                Err(failure) => self.fatal(group, "writing the vote", failure),
            },
            Input::SegmentCreated { group, segment, result } => {
                if result == Err(IoFailure::NoSpace) {
                    let purge = self.storage_work().empty_trash(now);
                    self.propose_purges(purge);
                }
                if let Err(why) =
                    self.storage_work().on_segment_created(group, segment, result, now)
                {
                    self.fatal(group, "making a segment", IoFailure::Failed(why));
                }
            }
            Input::CheckpointWritten { group, position, result } => {
                if let Some(index) = self.groups.index(group)
                    && !self.on_install_checkpoint(index, &result, now)
                {
                    self.storage_work().on_checkpoint_written(index, position, result);
                }
            }
            Input::GroupCreated { group, result } => {
                self.holding().on_group_created(group, result, now.time)
            }
            Input::DirectoryMarked { level, result } => {
                self.upgrade().on_directory_marked(level, result)
            }
            Input::DiskMeasured { space } => {
                self.storage.disk_space = space;
                let purge = self.storage_work().follow_disk(now);
                self.propose_purges(purge);
                self.admin(now).disk_measured(space);
            }
            Input::FilesRead { reply, result } => {
                self.storage_work().on_backup_read(reply, result.as_ref().err(), now);
                self.api_work().on_files_read(reply, result);
            }
            Input::LoginChecked { connection, verdict } => {
                self.login(now).on_checked(connection, verdict)
            }
            Input::LimitUses(uses) => self.cluster.view.limit_warnings.of_node = uses,
            Input::CacheLimit(limit) => {
                self.storage.cache.limit = limit;
                self.storage.cache.check_now();
            }
            Input::Shutdown => {
                if self.state != State::Stopped {
                    self.state = State::Stopping;
                    self.cluster.hurry_gossip();
                }
            }
            // `Shard::handle` has already given these events to their connections.
            Input::ConnectionOpened { .. }
            | Input::Secured { .. }
            | Input::CertificateRefused { .. }
            | Input::Frames { .. }
            | Input::EntryFrame { .. }
            | Input::Receiving { .. }
            | Input::Sent { .. }
            | Input::ConnectionClosed { .. }
            | Input::DialFailed { .. } => {}
        }
    }

    pub(super) fn on_message(&mut self, from: ShardId, message: ShardMessage, now: Now) {
        match message {
            ShardMessage::Leads { group, leader } => {
                self.cluster.view.learn(group, leader);
            }
            ShardMessage::Resigned { group } => {
                self.cluster.view.resign(group);
            }
            ShardMessage::Node { id, node } => {
                if !node.is_up {
                    self.cluster.view.linger(id, now.time);
                }
                self.cluster.view.learn_node(id, node);
            }
            ShardMessage::AskLosses { number, question } => {
                self.admin(now).tell_shard_of_losses(from, number, &question);
            }
            ShardMessage::Losses { number, answer } => self.admin(now).on_losses(number, &answer),
            ShardMessage::AskQuorum { request, groups } => {
                self.admin(now).tell_quorum(from, request, &groups);
            }
            ShardMessage::Quorum { request, told } => self.admin(now).on_quorum(request, &told),
            ShardMessage::WantsConfirmation => {
                if let Some(plane) = &mut self.control_plane {
                    plane.confirmations.want(from);
                }
            }
            ShardMessage::Confirmed { agreed } => self.on_confirmed(agreed, now),
            ShardMessage::NewerCatalog(mark) => self.on_catalog_mark(mark, now.time),
            ShardMessage::OldCopy => self.doubt_all_logs(),
            ShardMessage::CatalogOf { node, catalog } => {
                self.cluster.view.learn_catalog(node, catalog);
            }
            ShardMessage::Overview(overview) => self.follow_overview(*overview, now.time),
            ShardMessage::InSync(in_sync) => _ = self.cluster_work().learn_in_sync(&in_sync),
            ShardMessage::Members { group, told } => {
                _ = self.cluster.view.learn_members(group, &told)
            }
            ShardMessage::Report(report) => {
                if let Some(mut control) = self.controlling() {
                    control.on_report(from, report, now.time);
                }
            }
            ShardMessage::AskTrashBytes => self.storage_work().tell_trash_bytes(),
            ShardMessage::TrashBytes(bytes) => {
                let purge = self.storage_work().on_trash_bytes(from, bytes, now);
                self.propose_purges(purge);
            }
            ShardMessage::HasTransactions => self.cluster.view.has_transactions = true,
            ShardMessage::MustLinger => self.cluster.view.must_linger = true,
            ShardMessage::Leaves { id } => self.cluster.view.leaves(id, now.time),
            ShardMessage::Transactions { group, messages } => {
                self.apis.transactions.on_shard_messages(group, messages);
            }
            ShardMessage::Queues { group, message } => {
                self.apis.shares.on_message(group, message, true)
            }
            ShardMessage::Move { group, message } => {
                self.apis.moves.on_message(group, message, true)
            }
            ShardMessage::Starts { group, message } => {
                self.coordination(now).on_starts_message(group, &message, true);
            }
            ShardMessage::QuotasSpent { spent } => {
                for (budget, cost) in spent {
                    self.clients.quotas.note_spent(budget, cost, now.time);
                }
            }
            message => {
                let cluster = &self.cluster.view;
                let groups = &mut self.groups;
                self.cluster.control.on_message(from, message, cluster, groups, &mut self.outputs);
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

    /// Handles a finished read of a dense file's block for consumers, and reports damaged blocks.
    pub(crate) fn on_dense_read(&mut self, read: u64, result: Result<Buffer, IoFailure>, now: Now) {
        let (fetches, mut context) = self.fetching();
        for rotten in fetches.on_block_read(now.time, read, result.ok(), &mut context) {
            self.storage_work().settle(rotten.group, now, |_, context| {
                on_rotten(context, rotten.key, &rotten.block)
            });
        }
    }

    /// Takes the bytes that another node has at the location of a damaged entry. They may be a
    /// different entry, so the repair verifies them.
    pub fn take_given(&mut self, from: NodeId, place: JournalPlace, entry: Bytes) {
        self.repair().take_given(from, place, entry);
    }
}
