//! Answers *admin calls* of the peer protocol. They come from `hutong cluster`, from nodes that
//! want to join, and from other nodes that collect metrics.

use std::collections::BTreeMap;

use crate::shard::Shard;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::cluster::catalog_control::{CommandDone, CommandWaiter};
use crate::shard::log::packed::Loss;
use crate::shard::peers::admin_call::{
    self, AdminCall, Change, Formation, Joining, LEFT, NO_MAJORITY, REMOVALS_FROM,
};
use crate::shard::peers::backup_wire::{GroupPacks, GroupPoint};
use crate::shard::peers::loads_wire::LoadsTold;
use crate::shard::peers::wire::PROTOCOL_VERSION;
use crate::shard::repair::BackupRead;
use crate::shard::replication::RaftGroup;
use hutong_protocol::limits::{BACKUP_HOLD_MS_MAX, FILE_PARTS_IN_FLIGHT_MAX};
use hutong_protocol::limits::{PIN_MS_MAX, PINS_MAX};
use hutong_protocol::model::ids::{CATALOG_GROUP, ConnectionId, NodeId};
use hutong_protocol::model::release::{FeatureLevel, PEER_PROTOCOL_OLDEST};
use hutong_protocol::model::time::{Now, Time};
use hutong_protocol::security::names::PeerSecurity;

/// After a backup has asked for the groups' commit indexes, no moving partition is fenced for this
/// long. If a move finishes while a backup chooses its backup point, the backup fails
/// (`restore/moves`).
const FENCES_HELD_MS: u32 = 3000;

/// The requests of backups that this shard is serving.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    /// How many of the backups' file reads are in flight in the runtime.
    file_reads: usize,
    /// For each backup's connection: the time until which no transaction may end.
    holds: BTreeMap<ConnectionId, Time>,
    /// For each backup's id: the time until which the journals and dense files must stay.
    pins: BTreeMap<u64, Time>,
}

impl Shard {
    pub(crate) fn on_admin_call(&mut self, call: AdminCall, reply: ReplyTo, now: Now) {
        self.on_behalf_of(reply.connection, now, |shard| shard.take_admin_call(call, reply, now));
    }

    fn take_admin_call(&mut self, call: AdminCall, reply: ReplyTo, now: Now) {
        let answer = match call {
            AdminCall::Join { cluster_id, node, level } => {
                Some(self.joining(&cluster_id, node, level))
            }
            AdminCall::Raise { to } => {
                self.upgrade().raise_level(to, CommandWaiter::AdminClient(reply), now.time);
                None
            }
            AdminCall::Ends { group, from } => {
                let part = self.ends(group, from).map(|part| part.encode());
                Some(part.map_err(|_| format!("no Raft group {group} here")))
            }
            AdminCall::Stats => Some(Ok(self.stats().encode())),
            AdminCall::SchemasPoint => Some(Ok(self.tell_backup(&call))),
            AdminCall::BackupPoint { .. }
            | AdminCall::Packs
            | AdminCall::Pin { .. }
            | AdminCall::Lost { .. } => {
                self.obey_backup(&call, reply.connection, now);
                Some(Ok(self.tell_backup(&call)))
            }
            AdminCall::Files { .. } if self.backups.file_reads == FILE_PARTS_IN_FLIGHT_MAX => {
                Some(Err("other backups read its files: try again when they are done".into()))
            }
            AdminCall::Files { group, question } => {
                self.backups.file_reads += 1;
                self.repairs.backup_reads.push(BackupRead { reply, group, question });
                self.outputs.push_back(Output::ReadFiles { reply, group, question });
                None
            }
            AdminCall::Foreign { version } => Some(Err(format!(
                "whoever asks speaks version {version} of the peer protocol, and node {} versions \
                 {PEER_PROTOCOL_OLDEST} to {PROTOCOL_VERSION}: take the same release as the node's",
                self.config.node
            ))),
            AdminCall::Change(_) | AdminCall::Loads | AdminCall::LostTopics { .. }
                if self.has_left() =>
            {
                Some(Err(format!("node {} {LEFT}", self.config.node)))
            }
            AdminCall::Change(_) | AdminCall::Loads | AdminCall::LostTopics { .. }
                if !self.control.has_catalog() =>
            {
                Some(Err(self.starting()))
            }
            AdminCall::Loads => {
                let is_older = self.peers.is_admin_client_before(reply.connection, REMOVALS_FROM);
                let told =
                    LoadsTold { loads: self.loads_for_replicas(), supply: self.supply(now.time) };
                Some(Ok(told.encode(if is_older { PEER_PROTOCOL_OLDEST } else { REMOVALS_FROM })))
            }
            AdminCall::LostTopics { node } => {
                Some(self.topics_lost_with(node).map(|topics| admin_call::encode_names(&topics)))
            }
            // An operator's change of the cluster is refused while the catalog has no majority. It
            // would otherwise be made whenever a majority is back, and nobody would be told.
            AdminCall::Change(_) if !self.leadership.can_decide(&self.groups) => {
                Some(Err(NO_MAJORITY.into()))
            }
            AdminCall::Change(Change::Add { .. })
                if self.control.catalog.access().authorizer
                    && self.config.access.peers != PeerSecurity::Required =>
            {
                let why = "ACLs are on, so nodes must prove who they are: start this node with \
                           --peer-certificate, --peer-key and --peer-ca first";
                Some(Err(why.into()))
            }
            AdminCall::Change(change) => {
                self.control.changes.note(|| format!("ask for a new layout: {change:?}"));
                match self.layout_after(&change) {
                    Ok(layout) => {
                        self.holding().propose_layout(layout, CommandWaiter::AdminClient(reply));
                        None
                    }
                    Err(why) => Some(Err(why)),
                }
            }
        };
        if let Some(answer) = answer {
            self.peers.answer(reply, |out| admin_call::put_answer(&answer, out));
        }
    }

    /// Carries out a request of a backup or of the bucket's garbage collector.
    pub(super) fn obey_backup(&mut self, call: &AdminCall, of: ConnectionId, now: Now) {
        let Backups { holds, pins, .. } = &mut self.backups;
        match *call {
            // A backup stops transactions from ending for `hold_ms`. During that time, every ended
            // transaction has all its records in committed entries. So the groups' commit indexes
            // are consistent, although the backup asks for them one after the other.
            AdminCall::BackupPoint { hold_ms } => {
                self.moves.held_until = now.time.after_ms(FENCES_HELD_MS);
                holds.insert(of, now.time.after_ms(hold_ms.min(BACKUP_HOLD_MS_MAX)));
                holds.retain(|_, until| now.time < *until);
                self.transactions.held_until = holds.values().copied().max().unwrap_or_default();
            }
            AdminCall::Pin { backup, ms } => {
                let has_expired_pin = pins.values().any(|until| *until <= now.time);
                let has_room =
                    pins.len() < PINS_MAX || pins.contains_key(&backup) || has_expired_pin;
                if !has_room {
                    return;
                }
                let earlier = pins.insert(backup, now.time.after_ms(ms.min(PIN_MS_MAX)));
                let is_new = earlier.is_none() && ms > 0;
                pins.retain(|_, until| now.time < *until);
                for group in self.groups.iter_mut() {
                    // A new backup gets a fresh checkpoint, since backups leave out the records
                    // that a checkpoint knows to be deleted.
                    let applied = group.log.applied().end;
                    if is_new && applied > group.log.checkpoint.position {
                        group.log.checkpoint.hurry(applied);
                    }
                    group.log.settled.pinned_until = pins.values().copied().max();
                    group.log.settled.plan_now();
                }
            }
            AdminCall::Lost { group, number } => {
                _ = self.settle(group, now, |scheduler, context| {
                    scheduler.tiering.on_lost(context, number, Loss::Missing)
                })
            }
            _ => {}
        }
    }

    /// The answer to a request of a backup or of the bucket's garbage collector.
    pub fn tell_backup(&self, call: &AdminCall) -> Vec<u8> {
        let mut out = Vec::new();
        match call {
            AdminCall::BackupPoint { .. } => {
                self.group_points().for_each(|point| point.encode(&mut out))
            }
            AdminCall::SchemasPoint => {
                self.schemas_point().into_iter().for_each(|point| point.encode(&mut out))
            }
            AdminCall::Packs => self.group_packs().for_each(|packs| packs.encode(&mut out)),
            _ => {}
        }
        out
    }

    /// The objects in the bucket of each group that this shard leads.
    pub fn group_packs(&self) -> impl Iterator<Item = GroupPacks> {
        self.groups.iter().map(|group| &group.log).filter(|log| log.is_serving()).map(|log| {
            GroupPacks {
                group: log.id,
                appended: log.last_entry().index,
                owner: log.stores.packs.owner,
                next: log.stores.packs.next,
                spans: log.stores.packs.spans().collect(),
            }
        })
    }

    /// The term, the commit index and the role of each group here, from which a backup chooses
    /// where to end its copy of the journals.
    pub fn group_points(&self) -> impl Iterator<Item = GroupPoint> {
        self.groups.iter().filter(|group| !group.is_installing()).map(|group| GroupPoint {
            group: group.log.id,
            term: group.log.replica.term(),
            committed: group.log.replica.committed_index(),
            voters: group.log.replica.voters().len() as u16,
            leads: group.log.is_serving(),
            counts: group.uncounted().is_none(),
        })
    }

    /// The runtime has answered a backup's question about files.
    pub(super) fn on_files_read(&mut self, reply: ReplyTo, result: &Result<Vec<u8>, String>) {
        self.backups.file_reads -= 1;
        self.peers.answer(reply, |out| admin_call::put_answer(result, out));
    }

    /// Sends an admin client the result of the change that it asked for.
    pub(crate) fn answer_admin_client(&mut self, reply: ReplyTo, done: &CommandDone) {
        let answer = done.result.as_ref().map(|_| Vec::new()).map_err(|error| error.to_string());
        self.peers.answer(reply, |out| admin_call::put_answer(&answer, out));
    }

    /// The answer to a node that belongs to the cluster but has no data yet. It contains what the
    /// node must know to start.
    fn joining(
        &self,
        cluster_id: &str,
        node: NodeId,
        known: FeatureLevel,
    ) -> Result<Vec<u8>, String> {
        let own = &self.config;
        if cluster_id != own.cluster_id {
            return Err(format!("this is the cluster '{}', not '{cluster_id}'", own.cluster_id));
        }
        if !self.control.has_catalog() {
            return Ok(Joining::NotYet(self.starting()).encode());
        }
        let level = self.control.catalog.level();
        let layout = self.control.catalog.layout();
        let joining = match layout.nodes.get(&node) {
            None => Joining::NotYet(format!(
                "node {node} is not of this cluster yet: 'hutong cluster add {node}@HOST:PORT' \
                 makes it one"
            )),
            Some(known) if known.directory != 0 => {
                return Err(format!(
                    "node {node} has been in this cluster with another data directory. Start it \
                     with that one; if it is gone, 'hutong cluster remove {node}' and add a node \
                     under a new id"
                ));
            }
            Some(_) if known < level => {
                return Err(format!(
                    "the cluster is at level {level}, which node {node} can't follow: start it \
                     with release {} or a later one",
                    level.release()
                ));
            }
            Some(_) => Joining::Formed {
                formation: Formation {
                    nodes: own.formed.clone(),
                    groups: own.groups,
                    segment_bytes: own.segment_bytes,
                    level: own.formed_level,
                },
                nodes: self.cluster.addresses().to_vec(),
            },
        };
        Ok(joining.encode())
    }

    /// Whether this node is being removed from the cluster, and has already left group 0.
    pub(super) fn has_left(&self) -> bool {
        let (node, members) = (self.config.node, self.cluster.members_of(CATALOG_GROUP));
        !self.cluster.holders(CATALOG_GROUP).contains(&node)
            && members.is_some_and(|members| !members.voters.contains(&node))
    }

    /// The error message for an admin call while this node has no complete catalog. A checkpoint's
    /// catalog may be old, so a feature level below the floor is only named once group 0 is
    /// current.
    fn starting(&self) -> String {
        let (node, level) = (self.config.node, self.control.catalog.level());
        let is_current = self.groups.get(CATALOG_GROUP).is_some_and(RaftGroup::is_current);
        admin_call::below_floor(node, level).filter(|_| is_current).unwrap_or_else(|| {
            format!(
                "node {node} was just started and doesn't know its cluster yet: ask another, or \
                 try again"
            )
        })
    }
}
