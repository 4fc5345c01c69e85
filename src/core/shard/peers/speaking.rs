//! Requests and answers that this shard sends to shards of other nodes.

use crate::shard::boundary::ages::Spared;
use crate::shard::boundary::gossip::CatalogMark;
use crate::shard::boundary::output::ResponseSlice;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::boundary::schemas::LogRequest;
use crate::shard::peers::Peers;
use crate::shard::peers::link::{Purpose, RemoteShard};
use crate::shard::peers::wire::Request;
use crate::shard::peers::wire::gossip::Gossip;
use crate::shard::peers::wire::repair::{JournalPlace, JournalQuestion};
use crate::shard::peers::wire::settled::SettledQuestion;
use crate::shard::peers::wire::snapshot::{Offer, PartHead, ReplicaStatus};
use hutong_protocol::limits::PEER_ANSWERS_HELD_MAX;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId, ShardId, shard_of_group};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Wallclock;

impl Peers {
    /// Sends a Raft message for a group, with the buffers that hold its entries. `at_once` asks for
    /// an immediate answer, which is needed if a producer waits until a majority has the entries in
    /// memory. Returns whether the message was sent.
    pub(crate) fn send_raft(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        at_once: bool,
        message: impl FnOnce(&mut Vec<u8>),
        buffers: Vec<ResponseSlice>,
    ) -> bool {
        // `message` is left empty here. The closure appends it to the request, which saves a copy.
        let request = Request::Raft { group, at_once, message: &[] };
        self.ask_member_with(to, group, Purpose::Raft { group }, &request, message, buffers)
    }

    /// Queues a Raft message that isn't urgent. Like an answer, it is held back until something
    /// else is sent on the connection, or until the next tick.
    pub(crate) fn hold_raft(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        message: impl FnOnce(&mut Vec<u8>),
    ) {
        let connection = self.up.get(&self.place_of(to, group)).copied();
        let quiet = connection.filter(|connection| !self.dirty.contains(connection));
        self.send_raft(to, group, false, message, Vec::new());
        if let Some(connection) = quiet {
            self.dirty.remove(&connection);
        }
    }

    /// Sends a command for the catalog to the leader of group 0. Returns whether it was sent.
    pub fn propose(&mut self, to: NodeId, proposal: u64, command: &[u8]) -> bool {
        let request = Request::Propose { command };
        self.ask_member(to, CATALOG_GROUP, Purpose::Propose { proposal }, &request)
    }

    /// Asks a member how far its journal reaches. Returns whether the request was sent.
    pub(crate) fn ask_where(&mut self, to: NodeId, group: RaftGroupId) -> bool {
        let request = Request::Where { group };
        self.ask_member(to, group, Purpose::Where { group }, &request)
    }

    /// Asks a node for a journal entry. Returns whether the request was sent.
    pub(crate) fn ask_entry(&mut self, to: NodeId, place: JournalPlace) -> bool {
        let JournalPlace { group, at, .. } = place;
        let request = Request::Journal(JournalQuestion::Entry(place));
        self.ask_member(to, group, Purpose::Entry { group, at }, &request)
    }

    /// Asks a node for its entry at a location, even if the node doesn't know it to be committed.
    pub(crate) fn ask_held(&mut self, to: NodeId, place: JournalPlace) {
        let JournalPlace { group, at, .. } = place;
        let request = Request::Journal(JournalQuestion::Held(place));
        self.ask_member(to, group, Purpose::Held { group, at }, &request);
    }

    /// Asks the leader of a group for the group's members.
    pub(crate) fn ask_members(&mut self, to: NodeId, group: RaftGroupId) -> bool {
        let request = Request::Members { group };
        self.ask_member(to, group, Purpose::Members { group }, &request)
    }

    /// Asks the leader of a group whether an AlterConfigs request would delete records. The answer
    /// comes with `number`. Returns whether the question was sent.
    pub(crate) fn ask_losses(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        number: u64,
        question: &[u8],
    ) -> bool {
        let place = self.place_of(to, group);
        let asked = Purpose::Losses { number };
        !self.relay_routes.leads_to(to) && self.ask(place, asked, &Request::Losses { question })
    }

    /// Asks the leader of a group for the replication progress of its members. The answer comes
    /// with `request`. Returns whether the question was sent. It is never relayed.
    pub(crate) fn ask_quorum(&mut self, to: NodeId, group: RaftGroupId, request: u64) -> bool {
        let place = self.place_of(to, group);
        let asked = Purpose::Quorum { request };
        !self.relay_routes.leads_to(to) && self.ask(place, asked, &Request::Quorum { group })
    }

    /// Tells all connected nodes that this one leads a group.
    pub(crate) fn tell_leads(&mut self, group: RaftGroupId, term: Term) {
        let places: Vec<RemoteShard> = self.up.keys().copied().collect();
        for place in places {
            self.tell_leads_to(place, group, term);
        }
    }

    /// Announces this node's clean shutdown to all connected nodes, so that they remove it from the
    /// list of brokers at once.
    pub(crate) fn tell_leaves(&mut self) {
        self.tell_all(&Request::Leaves);
    }

    /// Sends this node's time of day to all connected nodes, and the restored partitions that
    /// retention must skip. The partitions are sent first. A node deletes nothing by age before it
    /// has heard a clock, so it learns of them in time.
    pub(crate) fn tell_clock(&mut self, says: Wallclock, spared: Option<Spared>) {
        if let Some(spared) = spared {
            self.tell_all(&Request::Spared(spared));
        }
        self.tell_all(&Request::Clock(says));
    }

    /// Sends the version of this node's catalog to all connected nodes.
    pub(crate) fn tell_catalog(&mut self, mark: CatalogMark) {
        self.tell_all(&Request::Catalog(mark));
    }

    /// Sends gossip to shard 0 of a node.
    pub(crate) fn tell_gossip(&mut self, to: NodeId, gossip: Gossip) {
        let place = self.place_of(to, CATALOG_GROUP);
        self.ask(place, Purpose::Nothing, &Request::Gossip(Box::new(gossip)));
    }

    /// Asks a node where its journal of group 0 ends. The answer comes with `round`.
    pub(crate) fn ask_catalog_end(&mut self, to: NodeId, round: u64) {
        let request = Request::Where { group: CATALOG_GROUP };
        self.ask_member(to, CATALOG_GROUP, Purpose::CatalogEnd { round }, &request);
    }

    fn tell_all(&mut self, request: &Request<'_>) {
        for place in self.up.keys().copied().collect::<Vec<RemoteShard>>() {
            self.ask(place, Purpose::Nothing, request);
        }
    }

    /// Tells one shard of another node that this one leads a group.
    pub(crate) fn tell_leads_to(&mut self, place: RemoteShard, group: RaftGroupId, term: Term) {
        self.ask(place, Purpose::Nothing, &Request::Leads { group, term });
    }

    /// Tells another member of a group that this node can't write to its disk now, because it
    /// `is_full` or too slow.
    pub(crate) fn tell_bad_disk(&mut self, to: NodeId, group: RaftGroupId, is_full: bool) {
        let request = Request::BadDisk { group, is_full };
        self.ask_member(to, group, Purpose::Nothing, &request);
    }

    /// Sends messages about transactions to the leader of a group.
    pub(crate) fn tell_transactions(&mut self, to: NodeId, group: RaftGroupId, messages: &[u8]) {
        self.ask_member(to, group, Purpose::Nothing, &Request::Transact { group, messages });
    }

    /// Sends a message about log starts to the leader of a group.
    pub(crate) fn tell_starts(&mut self, to: NodeId, group: RaftGroupId, message: &[u8]) {
        self.ask_member(to, group, Purpose::Nothing, &Request::Starts { group, message });
    }

    /// Sends a request of the schema registry to the leader of a group. The answer comes with
    /// `number`. Returns whether the request was sent.
    pub(crate) fn ask_schemas(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        number: u64,
        request: &LogRequest,
    ) -> bool {
        let asked = Purpose::Schemas { number };
        let head = Request::Schemas { group, request: &[] };
        self.ask_member_with(to, group, asked, &head, |out| request.encode(out), Vec::new())
    }

    /// Sends a message about queues to the leader of a group.
    pub(crate) fn tell_queues(&mut self, to: NodeId, group: RaftGroupId, message: &[u8]) {
        self.ask_member(to, group, Purpose::Nothing, &Request::Queues { group, message });
    }

    /// Sends a message about a move to the leader of a group.
    pub(crate) fn tell_move(&mut self, to: NodeId, group: RaftGroupId, message: &[u8]) {
        self.ask_member(to, group, Purpose::Nothing, &Request::Move { group, message });
    }

    /// Asks a node to mark its data directory for a level. Returns whether the request was sent.
    pub(crate) fn ask_mark(&mut self, to: NodeId, level: FeatureLevel) -> bool {
        let place = RemoteShard { node: to, shard: ShardId(0) };
        self.ask(place, Purpose::Mark, &Request::Mark { level })
    }

    /// Asks another member about a group's records in dense files. The answer comes with `number`.
    /// Returns whether the request was sent.
    pub(crate) fn ask_settled(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        number: u64,
        question: SettledQuestion,
    ) -> bool {
        let request = Request::Settled { group, question };
        self.ask_member(to, group, Purpose::Settled { group, number }, &request)
    }

    /// Offers a snapshot to a member. The member answers with its replica status once it is ready.
    /// Returns whether the offer was sent.
    pub(crate) fn offer_snapshot(&mut self, to: NodeId, group: RaftGroupId, offer: Offer) -> bool {
        self.ask_member(to, group, Purpose::Where { group }, &Request::Offer { group, offer })
    }

    /// Sends a part of a snapshot. The member answers with its replica status once the part is on
    /// its disk. Returns whether the part was sent.
    pub(crate) fn send_part(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        head: PartHead,
        part: ResponseSlice,
    ) -> bool {
        let request = Request::Part { group, head, bytes: &[] };
        self.ask_member_with(to, group, Purpose::Where { group }, &request, |_| {}, vec![part])
    }

    /// Tells the leader of a group the state of this node's replica. Returns whether that was sent.
    pub(crate) fn tell_status(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        status: ReplicaStatus,
    ) -> bool {
        self.ask_member(to, group, Purpose::Nothing, &Request::Status { group, status })
    }

    /// Answers a request. Each write wakes up the other side, so an answer that isn't urgent is
    /// held back until something else is sent, or until the next tick.
    pub fn answer(&mut self, to: ReplyTo, payload: impl FnOnce(&mut Vec<u8>)) {
        if let Some(link) = self.links.get_mut(&to.connection) {
            link.answer(to.serial, payload);
            if to.at_once || link.answers_unsent() > PEER_ANSWERS_HELD_MAX {
                self.dirty.insert(to.connection);
            }
        }
    }

    /// Sends all answers and messages that are still held back.
    pub(crate) fn send_held(&mut self) {
        let held = self.links.iter().filter(|(_, link)| link.has_held());
        self.dirty.extend(held.map(|(connection, _)| *connection));
    }

    /// Sends a request to the shard of a node that runs a group. It is relayed if the link is down.
    fn ask_member(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        asked: Purpose,
        request: &Request<'_>,
    ) -> bool {
        self.ask_member_with(to, group, asked, request, |_| {}, Vec::new())
    }

    #[inline(always)]
    fn ask_member_with(
        &mut self,
        to: NodeId,
        group: RaftGroupId,
        asked: Purpose,
        request: &Request<'_>,
        rest: impl FnOnce(&mut Vec<u8>),
        buffers: Vec<ResponseSlice>,
    ) -> bool {
        if !self.relay_routes.leads_to(to) {
            return self.ask_with(self.place_of(to, group), asked, request, rest, buffers);
        }
        let whole = |out: &mut Vec<u8>| {
            request.encode(out);
            rest(out);
        };
        self.ask_by_relay(to, group, asked, whole, buffers)
    }

    /// Sends a request. Returns whether it was sent: the shard must be connected, have room for the
    /// request, and speak a version of the protocol that has it.
    pub(super) fn ask(
        &mut self,
        place: RemoteShard,
        asked: Purpose,
        request: &Request<'_>,
    ) -> bool {
        self.ask_with(place, asked, request, |_| {}, Vec::new())
    }

    /// Sends a request whose last bytes are given separately: `rest` appends bytes, and `buffers`
    /// follow without being copied. Returns whether the request was sent.
    pub(super) fn ask_with(
        &mut self,
        place: RemoteShard,
        asked: Purpose,
        request: &Request<'_>,
        rest: impl FnOnce(&mut Vec<u8>),
        buffers: Vec<ResponseSlice>,
    ) -> bool {
        let Some(connection) = self.up.get(&place) else { return false };
        let link = self.links.get_mut(connection).expect("what is up is there");
        if !link.peer.is_some_and(|peer| request.is_known_in(peer.version)) {
            return false;
        }
        self.dirty.insert(*connection);
        let payload = |out: &mut Vec<u8>| {
            request.encode(out);
            rest(out);
        };
        link.ask(asked, payload, buffers)
    }

    /// The shard of a node that runs a group, or would run it.
    pub(super) fn shard_of(&self, node: NodeId, group: RaftGroupId) -> ShardId {
        let shards = self.facts.get(&node).map_or(self.hello.shards, |facts| facts.shards);
        shard_of_group(group, shards)
    }

    pub(super) fn place_of(&self, node: NodeId, group: RaftGroupId) -> RemoteShard {
        RemoteShard { node, shard: self.shard_of(node, group) }
    }
}
