//! Routes *admin calls* of the peer protocol. They come from `hutong cluster`, from nodes that
//! want to join, and from other nodes that collect metrics.

use crate::metadata::{CatalogError, Command};
use crate::shard::Shard;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::cluster::catalog_control::{CommandDone, CommandWaiter};
use crate::shard::peers::wire::admin_call::{AdminCall, Change};
use crate::shard::peers::wire::loads::LoadsTold;
use crate::shard::peers::wire::{PROTOCOL_VERSION, admin_call};
use hutong_protocol::model::refusal::{AdminRefusal, RefusalCode};
use hutong_protocol::model::release::PEER_PROTOCOL_OLDEST;
use hutong_protocol::model::time::Now;
use hutong_protocol::security::names::PeerSecurity;

impl Shard {
    pub(crate) fn on_admin_call(&mut self, call: AdminCall, reply: ReplyTo, now: Now) {
        self.on_behalf_of(reply.connection, now, |shard| shard.take_admin_call(call, reply, now));
    }

    fn take_admin_call(&mut self, call: AdminCall, reply: ReplyTo, now: Now) {
        let answer = match call {
            AdminCall::Join { cluster_id, node, level } => Some(
                self.cluster_work().joining(&cluster_id, node, level).map_err(AdminRefusal::from),
            ),
            AdminCall::Raise { to } => {
                self.upgrade().raise_level(to, CommandWaiter::AdminClient(reply), now.time);
                None
            }
            AdminCall::Ends { group, from } => {
                let part = self.ends(group, from).map(|part| part.encode());
                Some(part.map_err(|_| format!("no Raft group {group} here").into()))
            }
            AdminCall::Stats => Some(Ok(self.stats().encode())),
            AdminCall::SchemasPoint => Some(Ok(self.tell_backup(&call))),
            AdminCall::BackupPoint { .. }
            | AdminCall::Packs
            | AdminCall::Pin { .. }
            | AdminCall::Lost { .. } => {
                self.api_work().obey_backup(&call, reply.connection, now);
                Some(Ok(self.tell_backup(&call)))
            }
            AdminCall::Files { group, question } => {
                self.api_work().read_files(group, question, reply).err().map(|why| Err(why.into()))
            }

            AdminCall::Foreign { version } => Some(Err(RefusalCode::Other.because(format!(
                "whoever asks speaks version {version} of the peer protocol, and node {} versions \
                 {PEER_PROTOCOL_OLDEST} to {PROTOCOL_VERSION}: take the same release as the node's",
                self.config.node
            )))),
            AdminCall::Change(_) | AdminCall::Loads | AdminCall::LostTopics { .. }
                if self.cluster.has_left() =>
            {
                Some(Err(RefusalCode::HasLeft.because(format!(
                    "node {} is being removed, and decides nothing any more: ask another node",
                    self.config.node
                ))))
            }
            AdminCall::Change(_) | AdminCall::Loads | AdminCall::LostTopics { .. }
                if !self.cluster.control.has_catalog() =>
            {
                Some(Err(self.cluster_work().starting().into()))
            }
            AdminCall::Loads => {
                let supply = self.controlling().and_then(|mut control| control.supply(now.time));
                let told = LoadsTold { loads: self.loads_for_replicas(), supply };
                Some(Ok(told.encode()))
            }
            AdminCall::LostTopics { node } => {
                let lost =
                    self.cluster.topics_lost_with(node, &self.loads_for_replicas(), self.state);
                Some(lost.map(|topics| admin_call::encode_names(&topics)))
            }
            // An operator's change of the cluster is refused while the catalog has no majority. It
            // would otherwise be made whenever a majority is back, and nobody would be told.
            AdminCall::Change(_) if !self.cluster.leadership.can_decide(&self.groups) => {
                let why = "the cluster can't be changed now: the nodes that run are no majority of \
                           it. Nothing was changed; 'hutong cluster status' tells which nodes are \
                           missing";
                Some(Err(RefusalCode::NoMajority.because(why)))
            }
            AdminCall::Change(Change::Add { .. })
                if self.cluster.control.catalog.access().authorizer
                    && self.config.access.peers != PeerSecurity::Required =>
            {
                let why = "ACLs are on, so nodes must prove who they are: start this node with \
                           --peer-certificate, --peer-key and --peer-ca first";
                Some(Err(RefusalCode::Other.because(why)))
            }
            AdminCall::Change(Change::Add { .. }) if !self.config.is_cluster_named => {
                Some(Err(RefusalCode::Other.because(format!(
                    "node {} would found another cluster if it lost its disk: start it with \
                     --cluster-id {}, --join and --peers first",
                    self.config.node, self.config.cluster_id
                ))))
            }
            AdminCall::Change(change) => {
                self.cluster.control.changes.note(|| format!("ask for a new layout: {change:?}"));
                self.holding().note_members();
                match self.cluster.layout_after(&change, &self.loads_for_replicas(), self.state) {
                    Ok(layout) => {
                        let command = Command::SetLayout { layout: Box::new(layout) };
                        self.propose(command, CommandWaiter::AdminClient(reply));
                        None
                    }
                    Err(refusal) => Some(Err(refusal)),
                }
            }
        };
        if let Some(answer) = answer {
            self.peers.answer(reply, |out| admin_call::put_answer(&answer, out));
        }
    }

    /// Sends an admin client the result of the change that it asked for.
    pub(crate) fn answer_admin_client(&mut self, reply: ReplyTo, done: &CommandDone) {
        let answer = done.result.as_ref().map(|_| Vec::new()).map_err(CatalogError::refusal);
        self.peers.answer(reply, |out| admin_call::put_answer(&answer, out));
    }
}
