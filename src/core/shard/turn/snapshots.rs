//! Routes the messages about snapshots, and the work that installing one causes.

use crate::shard::Shard;
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::wire::snapshot::ReplicaStatus;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::follow::ReceivedAnswer;
use crate::shard::replication::groups::GroupIndex;
use crate::shard::replication::snapshot_transfer::install::{InstallWork, WholeSnapshot};
use crate::shard::start::open;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Handles the status that another node reports for its replica of a group.
    pub(in crate::shard) fn on_status(
        &mut self,
        from: NodeId,
        group: RaftGroupId,
        status: ReplicaStatus,
        unasked: bool,
        now: Now,
    ) {
        if let Some(index) = self.groups.index(group) {
            let own = self.groups.at_mut(index);
            own.on_leaders_status(from, status);
            let work = own.on_status(from, status, unasked, now.time);
            self.do_catch_up(index, work, now);
        }
    }

    /// Handles an offer of a snapshot, or a part of one. `take` passes it to the group.
    pub(in crate::shard) fn install_with(
        &mut self,
        group: RaftGroupId,
        reply: ReplyTo,
        now: Now,
        take: impl FnOnce(&mut RaftGroup) -> Vec<InstallWork>,
    ) {
        let Some(index) = self.groups.index(group) else {
            return self.replicating().answer_status(reply, ReplicaStatus::Absent);
        };
        let work = take(self.groups.at_mut(index));
        self.do_install_work(index, work, now);
    }

    /// If a group is installing a snapshot, advances the installation and returns true. The group's
    /// usual turn is then skipped.
    pub(in crate::shard) fn advance_install(&mut self, index: GroupIndex, now: Now) -> bool {
        if !self.groups.at(index).is_installing() {
            return false;
        }
        let work = self.groups.at_mut(index).advance_install(now.time);
        self.do_install_work(index, work, now);
        self.fail_if_deposed(index);
        self.groups.at_mut(index).log.give_out(&mut self.outputs);
        true
    }

    /// Handles the result of a checkpoint's write if the group is installing a snapshot, of which
    /// the write was a part. Returns false if the group installs none.
    pub(in crate::shard) fn on_install_checkpoint(
        &mut self,
        index: GroupIndex,
        result: &Result<(), IoFailure>,
        now: Now,
    ) -> bool {
        if !self.groups.at(index).is_installing() {
            return false;
        }
        let work = self.groups.at_mut(index).on_install_checkpoint(result.clone(), now.time);
        self.do_install_work(index, work, now);
        true
    }

    fn do_install_work(&mut self, index: GroupIndex, work: Vec<InstallWork>, now: Now) {
        let group = self.groups.at(index).log.id;
        for work in work {
            match work {
                InstallWork::Answer { to, status } => self.replicating().answer_status(to, status),
                InstallWork::Refuse { to } => {
                    self.replicating().answer_received(ReceivedAnswer::nothing(to))
                }
                InstallWork::Send(message) => self.replicating().send_raft(index, &message),
                InstallWork::WriteVote { at, buffer } => {
                    self.outputs.push_back(Output::WriteVote { group, at, buffer });
                }
                InstallWork::WriteCheckpoint { position, bytes } => {
                    self.outputs.push_back(Output::WriteCheckpoint { group, position, bytes });
                }
                InstallWork::Note(level, line) => {
                    let line = format!("Raft group {group}: {line}");
                    self.outputs.push_back(Output::Log { level, line });
                }
                InstallWork::Cleared => {
                    self.apis.fetches.on_truncated(group, Position(0));
                    self.storage.repairs.forget(group);
                }
                InstallWork::Catalog(catalog) => {
                    let cluster = &self.cluster.view;
                    let outputs = &mut self.outputs;
                    self.cluster.control.replace(*catalog, cluster, &mut self.groups, outputs);
                    if !self.cluster.control.has_catalog() {
                        self.cluster.control.publish(cluster, &mut self.groups, outputs);
                    }
                }
                InstallWork::Installed => self.finish_install(index, now),
            }
        }
    }

    /// Finishes an installation once the whole snapshot is on disk. The group continues as if it
    /// had just been opened from the snapshot's files.
    fn finish_install(&mut self, index: GroupIndex, now: Now) {
        let group = self.groups.at_mut(index);
        let Some(WholeSnapshot { checkpoint, replies, line }) = group.take_installed(now.time)
        else {
            return;
        };
        let id = group.log.id;
        let catalog = open::go_on_from(&self.config, group, checkpoint);
        group.snapshots.metrics.received += 1;
        let status = group.status();
        if replies.is_empty()
            && let Some(leader) = self.cluster.view.leading(id)
        {
            self.peers.tell_status(leader.node, id, status);
        }
        for to in replies {
            self.replicating().answer_status(to, status);
        }
        let line = format!("Raft group {id}: {line}");
        self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
        match catalog {
            Some(catalog) if id == CATALOG_GROUP => {
                let cluster = &self.cluster.view;
                self.cluster.control.replace(catalog, cluster, &mut self.groups, &mut self.outputs);
            }
            _ => self.cluster.control.adopt_partitions(&mut self.groups),
        }
        self.again = true;
    }
}
