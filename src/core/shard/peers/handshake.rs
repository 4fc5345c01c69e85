//! The handshake: two nodes tell each other who they are, and decide whether they can work
//! together.

use std::collections::BTreeSet;

use crate::shard::boundary::config::{NodeAddress, ShardConfig};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::hello::{self, ADMIN_CLIENT, FeatureLevels, Hello, Refusal};
use crate::shard::peers::link::{Peer, Purpose, RemoteShard};
use crate::shard::peers::refusal::refusal_of_admin_client;
use crate::shard::peers::wire::Request;
use crate::shard::peers::{NodeFacts, PeerEvent, Peers};
use hutong_protocol::model::ids::{ConnectionId, NodeId, ShardId, shard_of_group};
use hutong_protocol::model::release::{PEER_PROTOCOL_OLDEST, Release};
use hutong_protocol::model::time::Time;

/// The payload of a request that probes a new link's MTU, with more bytes than a jumbo frame holds.
/// With a wrong MTU on the path, a link passes hellos and heartbeats, and stalls at the first
/// record. This request makes it stall at once, so that it never looks healthy.
static PROBE: [u8; 10_000] = [0; 10_000];

/// The refusal if a dialed address belongs to another shard than expected.
fn misplaced(hello: &Hello, place: RemoteShard) -> Option<Refusal> {
    let other = hello.node != place.node || hello.shard != place.shard;
    other.then(|| format!("node {}, shard {} is there", hello.node, hello.shard).into())
}

/// The hello that a shard sends.
pub fn own_hello(config: &ShardConfig) -> Hello {
    let Release { name, protocol, level } = &config.release;
    Hello {
        version: *protocol,
        cluster_id: config.cluster_id.clone(),
        node: config.node,
        shard: config.shard,
        incarnation: config.seed,
        directory: config.directory,
        shards: config.shards,
        groups: config.groups,
        segment_bytes: config.segment_bytes,
        endpoints: config.endpoints.clone(),
        formed: config.formed.clone(),
        oldest: PEER_PROTOCOL_OLDEST,
        release: name.clone(),
        rack: config.rack.clone(),
        origin: config.origin,
        levels: FeatureLevels {
            known: *level,
            formed: config.formed_level,
            marked: config.marked_level,
            // Until this node knows its catalog, it must assume that its journals have data of the
            // level that its data directory is marked for.
            current: config.marked_level,
        },
    }
}

impl Peers {
    /// Makes sure that this node dials each shard of `node` that runs a group of this shard, or
    /// would run it as a member. Non-members count, too, since a former member must be told of its
    /// removal.
    pub(super) fn plan(&mut self, node: NodeId, now: Time) {
        if self.hello.node >= node {
            return;
        }
        let mut wanted = self.places_on(node);
        let tried = wanted.iter().map(|place| self.dials.failures(*place)).max().unwrap_or(0);
        if tried > 0 {
            // The node may have fewer shards than this one, or than it had before. Its shard 0
            // always exists, and tells how many there are.
            wanted.insert(RemoteShard { node, shard: ShardId(0) });
        }
        let wanted: Vec<RemoteShard> = wanted.into_iter().collect();
        self.dials.want(node, &wanted, now);
    }

    /// The shards of a node that run groups of this shard, or would run them.
    pub(super) fn places_on(&self, node: NodeId) -> BTreeSet<RemoteShard> {
        let known = self.facts.get(&node).map(|facts| facts.shards);
        let shards = known.unwrap_or(self.hello.shards);
        let groups = self.groups.iter();
        groups.map(|group| RemoteShard { node, shard: shard_of_group(*group, shards) }).collect()
    }

    /// Another node or a tool has dialed and sent its hello.
    pub(super) fn on_hello(&mut self, reply: ReplyTo, hello: Hello, now: Time) {
        let is_admin_client = hello.node == ADMIN_CLIENT;
        let refusal = match is_admin_client {
            true => refusal_of_admin_client(&self.hello, &hello).map(Refusal::from),
            false => self.refusal(&hello, now),
        };
        if refusal.is_none() && !is_admin_client && self.marks_first(&hello) {
            // The other node dials again later. By then the data directory is marked, or this node
            // knows that it can't be.
            return self.close(reply.connection, now);
        }
        if !is_admin_client
            && let Some(refusal) = &refusal
            && let Some(stranger) = self.stranger_to_hear(&hello, refusal)
        {
            self.links.entry(reply.connection).and_modify(|link| link.stranger = Some(stranger));
            let answer = Ok(self.hello.clone());
            return self.answer(reply, |out| hello::put_hello_answer(&answer, out));
        }
        let answer = match &refusal {
            None => Ok(self.hello.clone()),
            Some(refusal) => Err(Refusal { speaks: self.hello.version, ..refusal.clone() }),
        };
        self.answer(reply, |out| hello::put_hello_answer(&answer, out));
        match refusal {
            Some(_) if is_admin_client => self.close(reply.connection, now),
            None if is_admin_client => {
                if let Some(link) = self.links.get_mut(&reply.connection) {
                    link.is_admin_client = true;
                }
            }
            Some(refusal) => {
                let Hello { node, shard, .. } = hello;
                let why = &refusal.why;
                let line = format!("refused node {node}, shard {shard}: {why}");
                self.note_refusal(node, &refusal, line);
                self.close(reply.connection, now);
            }
            None => self.connected(reply.connection, &hello, now),
        }
    }

    /// Whether this node must mark its data directory for a later level before it talks to the
    /// sender of this hello. If so, asks for the mark.
    fn marks_first(&mut self, hello: &Hello) -> bool {
        let level = self.must_mark(hello);
        self.events.extend(level.map(|level| PeerEvent::MustMark { level }));
        level.is_some()
    }

    /// A dialed node has answered a hello.
    pub(super) fn on_hello_answer(
        &mut self,
        connection: ConnectionId,
        answer: Result<Hello, Refusal>,
        now: Time,
    ) {
        let Some(place) = self.links.get(&connection).and_then(|link| link.dialed) else { return };
        let refusal = match answer {
            Ok(hello) => {
                let refusal = self.refusal(&hello, now).or_else(|| misplaced(&hello, place));
                let Some(refusal) = refusal else {
                    return match self.marks_first(&hello) {
                        true => self.close(connection, now),
                        false => self.agreed(connection, place, &hello, now),
                    };
                };
                self.note_failure(place, "", &refusal);
                // The other node has accepted this one, and doesn't know yet that it is refused.
                let speaks = self.hello.version;
                let request = Request::Refuse(Refusal { speaks, ..refusal });
                if let Some(link) = self.links.get_mut(&connection) {
                    link.ask(Purpose::Nothing, |out| request.encode(out), Vec::new());
                }
                return self.close(connection, now);
            }
            Err(refusal) => refusal,
        };
        match refusal.of_old_release(&format!("node {}", place.node)) {
            Some(why) => self.note_failure(place, "", &why.into()),
            None => self.note_failure(place, "it says: ", &refusal),
        }
        self.end_if_lost(place.node, &refusal);
        self.close(connection, now);
    }

    fn note_failure(&mut self, place: RemoteShard, says: &str, refusal: &Refusal) {
        let RemoteShard { node, shard } = place;
        let why = &refusal.why;
        let line = format!("no connection to node {node}, shard {shard}: {says}{why}");
        self.note_refusal(node, refusal, line);
    }

    /// Both sides have accepted each other. The side that was dialed only knows that once it
    /// receives another request, so one is sent.
    fn agreed(&mut self, connection: ConnectionId, place: RemoteShard, hello: &Hello, now: Time) {
        self.dials.agreed(place);
        self.connected(connection, hello, now);
        self.has_accepted(connection);
        let told = Request::Epoch { epoch: self.epoch };
        self.ask(place, Purpose::Nothing, &told);
    }

    fn connected(&mut self, connection: ConnectionId, hello: &Hello, now: Time) {
        let place = RemoteShard { node: hello.node, shard: hello.shard };
        let Some(link) = self.links.get_mut(&connection) else { return };
        let Hello { incarnation, directory, .. } = *hello;
        let version = hello.version.min(self.hello.version);
        link.peer = Some(Peer { place, incarnation, directory, version });
        self.programs.insert(hello.node, hello.program());
        if let Some(old) = self.up.insert(place, connection)
            && old != connection
        {
            self.close(old, now);
            self.up.insert(place, connection);
        }
        self.facts.insert(hello.node, NodeFacts { shards: hello.shards, rack: hello.rack.clone() });
        self.addresses.entry(hello.node).or_insert_with(|| {
            let at = hello.endpoints.first();
            NodeAddress { node: hello.node, host: at.host.clone(), port: at.port, directory }
        });
        self.plan(hello.node, now);
        let is_probing = self.ask(place, Purpose::Probe, &Request::Probe(&PROBE));
        self.links.entry(connection).and_modify(|link| link.is_probing = is_probing);
        self.events.extend(self.absent.take(&hello.node).map(PeerEvent::Back));
        self.events.push(PeerEvent::Up {
            node: hello.node,
            shards: hello.shards,
            endpoints: hello.endpoints.clone(),
            rack: hello.rack.clone(),
        });
    }
}
