//! The identity of each connection's client, and the topics that it writes and reads.
//!
//! A client that has used a topic is remembered after it has disconnected (*departed*), since a
//! script or a cron job is hardly ever connected when an operator looks.

use std::collections::{BTreeMap, BTreeSet};

use slab::Slab;

use super::flows::{Flow, FlowTally, Flows};
use super::{Connections, NO_CONNECTION};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::client_fields::ClientIdentity;
use hutong_protocol::limits::{
    CLIENT_ID_BYTES_MAX, CLIENT_LIBRARY_BYTES_MAX, CLIENT_RATE_PERIOD, DEPARTED_CLIENT_TIME,
    DEPARTED_CLIENTS_MAX, DEPARTED_TOPICS_MAX, METRICS_CLIENT_ID_BYTES_MAX,
    SHARD_CLIENT_TOPICS_MAX,
};
use hutong_protocol::model::ids::{ConnectionId, TopicId};
use hutong_protocol::model::time::Time;

/// The index of the first disconnected client in a shard's paged list of clients. They come last,
/// so a connection that closes between two pages isn't missed.
const DEPARTED_FROM: u64 = 1 << 32;

/// Whether a client writes records or reads them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Write,
    Read,
}

/// A client's identity, and its byte counts for each topic.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The user in it is only filled in when the client first writes or reads a topic. Until then
    /// only the session knows the user.
    pub identity: ClientIdentity,
    pub writes: Flows,
    pub reads: Flows,
    has_fetched: bool,
    /// For `are_idle_topics_due`: the number of topics in the last fetch whose topics without
    /// records were counted, and when they are next counted.
    idle_topics: (usize, Time),
}

/// A client in a shard's list.
pub(crate) struct ListedClient<'a> {
    pub place: u64,
    /// `None` if the client has disconnected.
    pub connection: Option<ConnectionId>,
    pub activity: &'a Activity,
}

/// The clients that have disconnected. All connections with the same identity are merged into one
/// entry.
#[derive(Debug, Default)]
pub(super) struct Departed {
    /// Each client, with the time at which its last connection was closed.
    slots: Slab<(Time, Activity)>,
    by_identity: BTreeMap<ClientIdentity, usize>,
    by_age: BTreeSet<(Time, usize)>,
    allocated_flows: usize,
}

fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

impl Activity {
    pub(super) fn new(address: String) -> Activity {
        Activity {
            identity: ClientIdentity { address, ..ClientIdentity::default() },
            ..Activity::default()
        }
    }

    #[inline(always)]
    fn flows(&mut self, direction: Direction) -> &mut Flows {
        match direction {
            Direction::Write => &mut self.writes,
            Direction::Read => &mut self.reads,
        }
    }

    /// How many of the client's per-topic counters are on the heap.
    pub fn allocated_flows(&self) -> usize {
        self.writes.allocated() + self.reads.allocated()
    }

    #[cold]
    fn take_client_id(&mut self, request_context: RequestContext, frame: &[u8]) {
        let id = request_context.header.client_id(frame).unwrap_or_default();
        cut(id, CLIENT_ID_BYTES_MAX).clone_into(&mut self.identity.client_id);
    }
}

impl Departed {
    /// Remembers the client of a closed connection, if it has used a topic.
    pub(super) fn add(&mut self, activity: Activity, now: Time) {
        if activity.writes.is_empty() && activity.reads.is_empty() {
            return;
        }
        let slot = match self.by_identity.get(&activity.identity) {
            Some(&slot) => {
                let (since, known) = &mut self.slots[slot];
                self.by_age.remove(&(std::mem::replace(since, now), slot));
                self.allocated_flows -= known.allocated_flows();
                known.writes.merge(&activity.writes, now);
                known.reads.merge(&activity.reads, now);
                slot
            }
            None => {
                self.by_identity.insert(activity.identity.clone(), self.slots.vacant_key());
                self.slots.insert((now, activity))
            }
        };
        self.by_age.insert((now, slot));
        self.allocated_flows += self.slots[slot].1.allocated_flows();
        while let Some(&(since, oldest)) = self.by_age.first()
            && (self.slots.len() > DEPARTED_CLIENTS_MAX
                || self.allocated_flows > DEPARTED_TOPICS_MAX
                || now.since(since) >= DEPARTED_CLIENT_TIME)
        {
            self.by_age.pop_first();
            let (_, forgotten) = self.slots.remove(oldest);
            self.by_identity.remove(&forgotten.identity);
            self.allocated_flows -= forgotten.allocated_flows();
        }
    }
}

impl Connections {
    /// Notes the client id of a request. To save time, that is only done for a connection's first
    /// request, its first fetch, and its first write to each topic.
    #[cold]
    pub(crate) fn note_client_id(&mut self, request_context: RequestContext, frame: &[u8]) {
        if let Some(connection) = self.find(request_context.connection()) {
            connection.activity.take_client_id(request_context, frame);
        }
    }

    /// Notes the client id of a request for records, if it is the connection's first one. That
    /// can't wait for the response, since the request's frame is gone by the time the disk has been
    /// read.
    #[inline]
    pub(crate) fn note_reader(&mut self, request_context: RequestContext, frame: &[u8]) {
        if let Some(connection) = self.find(request_context.connection())
            && !std::mem::replace(&mut connection.activity.has_fetched, true)
        {
            connection.activity.take_client_id(request_context, frame);
        }
    }

    /// A connection's client id as the metrics have it. It is empty once the connection is closed.
    pub(crate) fn reader_id(&self, id: ConnectionId) -> &str {
        let identity = self.by_id.get(&id).map(|slot| &self.slots[*slot].activity.identity);
        identity.map_or("", |identity| cut(&identity.client_id, METRICS_CLIENT_ID_BYTES_MAX))
    }

    /// Notes the library that a client has named.
    pub(crate) fn note_library(&mut self, id: ConnectionId, name: &str, version: &str) {
        if let Some(connection) = self.find(id) {
            let identity = &mut connection.activity.identity;
            cut(name, CLIENT_LIBRARY_BYTES_MAX).clone_into(&mut identity.library);
            cut(version, CLIENT_LIBRARY_BYTES_MAX).clone_into(&mut identity.version);
        }
    }

    /// Adds bytes of records to a connection's counter (*flow*) for a topic. Returns false if there
    /// is no such counter yet: the caller must then call `begin_flow`.
    #[inline(always)]
    #[must_use]
    pub(crate) fn count_records(
        &mut self,
        id: ConnectionId,
        direction: Direction,
        topic: &TopicId,
        bytes: usize,
    ) -> bool {
        let Some(slot) = self.slot_of(id) else { return false };
        let connection = self.slots.get_mut(slot);
        let flow = connection.and_then(|open| open.activity.flows(direction).get_mut(topic));
        let Some(flow) = flow else { return false };
        // Only a read can be empty, so the compiler drops this comparison for writes.
        if matches!(direction, Direction::Write) || bytes > 0 {
            flow.add(bytes, self.order.now);
        }
        true
    }

    /// The fast path for counting a write of the connection whose requests are being handled. It
    /// only works for the topic of the connection's first write in this turn. Otherwise it returns
    /// false, and the caller must count the write.
    #[inline(always)]
    #[must_use]
    pub(crate) fn tally_write(&mut self, id: ConnectionId, topic: &TopicId, bytes: usize) -> bool {
        if self.tally.add(topic, bytes) {
            return true;
        }
        if self.tally.connection == NO_CONNECTION {
            self.tally = FlowTally { connection: id, topic: *topic, bytes: 0 };
        }
        false
    }

    /// Adds the bytes that `tally_write` has collected to their connection's counter. This must be
    /// called before another connection's requests are handled.
    #[inline]
    pub(crate) fn end_tally(&mut self) {
        let FlowTally { connection, topic, bytes } =
            std::mem::replace(&mut self.tally, FlowTally::NONE);
        if bytes > 0 {
            // The bytes are dropped if there was no room for a counter for this topic.
            let _ = self.count_records(connection, Direction::Write, &topic, bytes);
        }
    }

    /// Begins to count the records of a topic for a connection of this user.
    #[cold]
    pub(crate) fn begin_flow(
        &mut self,
        id: ConnectionId,
        user: &str,
        direction: Direction,
        topic: TopicId,
        bytes: usize,
    ) {
        let Some(slot) = self.slot_of(id) else { return };
        let activity = &mut self.slots[slot].activity;
        let now = self.order.now;
        user.clone_into(&mut activity.identity.user);
        let mut flow = Flow::new(topic, now);
        flow.add(bytes, now);
        let has_room = self.allocated_flows < SHARD_CLIENT_TOPICS_MAX;
        self.allocated_flows -= activity.allocated_flows();
        activity.flows(direction).insert(flow, has_room, now);
        self.allocated_flows += activity.allocated_flows();
    }

    /// Whether the topics without records should be counted for a fetch that names this many
    /// `topics`. That is only done if the number has changed or a period has passed, since most
    /// fetches repeat the topics of the one before.
    pub(crate) fn are_idle_topics_due(&mut self, id: ConnectionId, topics: usize) -> bool {
        let now = self.order.now;
        self.find(id).is_some_and(|connection| {
            let (before, due) = connection.activity.idle_topics;
            let is_due = topics != before || now >= due;
            if is_due {
                connection.activity.idle_topics = (topics, now + CLIENT_RATE_PERIOD);
            }
            is_due
        })
    }

    /// The clients from the index `from` on: first the connections that have sent a request, and
    /// then the clients that have disconnected. Each keeps its index while others come and go, so
    /// the list can be read in pages.
    pub(crate) fn clients_from(&self, from: u64) -> impl Iterator<Item = ListedClient<'_>> {
        let open = (from..self.slots.capacity() as u64).filter_map(|place| {
            let open = self.slots.get(place as usize).filter(|slot| slot.next_request > 0)?;
            Some(ListedClient { place, connection: Some(open.id), activity: &open.activity })
        });
        let end = DEPARTED_FROM + self.departed.slots.capacity() as u64;
        let departed = (from.max(DEPARTED_FROM)..end).filter_map(|place| {
            let (since, activity) = self.departed.slots.get((place - DEPARTED_FROM) as usize)?;
            let is_recent = self.now().since(*since) < DEPARTED_CLIENT_TIME;
            is_recent.then_some(ListedClient { place, connection: None, activity })
        });
        open.chain(departed)
    }
}
