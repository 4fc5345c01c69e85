//! The client connections of a shard: their requests, and the responses in the right order.
//!
//! The requests of a connection are numbered as they arrive. They can be answered in any order, but
//! the responses are sent in the order of the requests. Some requests wait for something other than
//! the journal, such as a long poll or a change of the catalog. As in Kafka, these hold up all
//! later requests of the connection. Produce requests don't, so a connection can have thousands of
//! them in progress.
//!
//! - `throttle`: pauses a connection that is over a quota
//! - `activity`, `flows`: who each client is, and how much it writes and reads of each topic

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use hdrhistogram::Histogram;
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use rustc_hash::FxHashMap;
use slab::Slab;

use crate::shard::boundary::output::{Output, ResponseSlice};
use crate::shard::boundary::request_ids::{RequestContext, RequestId};
use crate::shard::counters::{Traffic, durations};
use hutong_protocol::kafka::api::{
    FETCH_INDEX, PRODUCE_INDEX, SASL_AUTHENTICATE_INDEX, api_index, encode_response,
};
use hutong_protocol::kafka::frame::frame_at;
use hutong_protocol::kafka::response_errors::ErrorCodes;
use hutong_protocol::limits::CONNECTION_UNSENT_BYTES_MAX;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_protocol::model::time::Time;

mod activity;
mod flows;
mod throttle;

use activity::{Activity, Departed};
pub(crate) use activity::{Direction, ListedClient};
use flows::FlowTally;
pub(crate) use flows::Flows;
pub use throttle::throttle_ms;

/// Received bytes with complete frames, and how far these have been handled.
#[derive(Clone, Debug)]
pub struct ReceivedFrames {
    pub bytes: Bytes,
    at: usize,
}

impl ReceivedFrames {
    fn has_frame(&self) -> bool {
        frame_at(&self.bytes, self.at).is_some()
    }
}

/// The most memory that is allocated in advance for the responses of one connection in a turn.
const TAIL_BYTES_RESERVED_MAX: usize = 64 << 10;

/// How many times connections are checked within one idle timeout.
const CHECKS_PER_IDLE_TIMEOUT: u32 = 16;

/// A sentinel id that no connection has. An `Option` would cost each request several comparisons.
const NO_CONNECTION: ConnectionId = ConnectionId(u64::MAX);

/// All client connections of a shard.
#[derive(Debug)]
pub struct Connections {
    slots: Slab<Connection>,
    by_id: FxHashMap<ConnectionId, usize>,
    /// The connection that was looked up last, and its slot.
    last: (ConnectionId, usize),
    /// Connections that have responses to send at the end of the turn.
    dirty: Vec<ConnectionId>,
    /// Connections whose received requests may be handled now.
    runnable: Vec<ConnectionId>,
    /// Connections that are over a quota, by the time when they may go on.
    throttled: BTreeSet<(Time, ConnectionId)>,
    faults: Vec<String>,
    /// How many bytes the sockets of all connections still have to accept.
    unsent_bytes: usize,
    /// The requests and responses of each API.
    pub traffic: Traffic,
    order: OrderWaits,
    /// Connections that are idle for this long are closed. `None` means that none are.
    idle_max: Option<Duration>,
    /// When the connections are next checked for whether they are idle.
    next_idle_check: Time,
    /// How many per-topic byte counters (*flows*) the open connections have on the heap.
    allocated_flows: usize,
    departed: Departed,
    tally: FlowTally,
}

/// How long responses had to wait for those of earlier requests on the same connection.
#[derive(Debug)]
struct OrderWaits {
    /// When this turn began.
    now: Time,
    waited: Histogram<u64>,
}

/// The state of a connection at its last check for idleness.
#[derive(Clone, Copy, Debug)]
struct IdleSample {
    next_request: u64,
    idle_since: Time,
}

/// A finished response that waits until the connection's earlier requests are answered.
#[derive(Debug)]
struct Early {
    since: Time,
    parts: Vec<ResponseSlice>,
}

#[derive(Debug)]
struct Connection {
    id: ConnectionId,
    /// The client's address in the form that Kafka uses.
    host: Rc<str>,
    activity: Activity,
    /// The listener to which the client has connected.
    listener: ListenerId,
    next_request: u64,
    next_answer: u64,
    /// Responses that wait for earlier ones.
    early: BTreeMap<u64, Early>,
    /// Responses in the right order, which are sent at the end of the turn.
    parts: Vec<ResponseSlice>,
    /// The last buffer of the responses to send, to which more responses are appended.
    tail: Vec<u8>,
    /// The size that `tail` had when it was last sent. The next one will probably be as large, so
    /// this much is allocated in advance.
    last_tail_bytes: usize,
    dirty: bool,
    unsent_bytes: usize,
    /// Frames that have been received but not handled yet.
    backlog: VecDeque<ReceivedFrames>,
    /// The sequence number of the request that blocks all later ones until it is answered.
    held_by: Option<u64>,
    throttled_until: Option<Time>,
    paused: bool,
    closing: bool,
    /// Whether any batch that came on this connection has got an error.
    has_failed_batch: bool,
    idle_sample: Option<IdleSample>,
    /// Whether a part of a request has arrived since the last check for idleness.
    is_sending: bool,
}

impl Connections {
    /// Starts without connections. A client that sends no request for `idle_max` will be
    /// disconnected.
    pub fn new(idle_max: Option<Duration>) -> Self {
        Connections {
            slots: Slab::new(),
            by_id: FxHashMap::default(),
            last: (NO_CONNECTION, 0),
            dirty: Vec::new(),
            runnable: Vec::new(),
            throttled: BTreeSet::new(),
            faults: Vec::new(),
            unsent_bytes: 0,
            traffic: Traffic::default(),
            order: OrderWaits { now: Time(0), waited: durations() },
            idle_max,
            next_idle_check: Time(0),
            allocated_flows: 0,
            departed: Departed::default(),
            tally: FlowTally::NONE,
        }
    }

    /// Begins a turn. `now` is used to measure how long responses wait for earlier ones.
    pub fn begin_turn(&mut self, now: Time) {
        self.order.now = now;
        self.end_throttles(now);
        if now >= self.next_idle_check {
            self.close_idle(now);
        }
    }

    /// When this turn began.
    pub fn now(&self) -> Time {
        self.order.now
    }

    /// When connections are next checked for whether they are idle, or a throttled one may go on.
    pub fn next_deadline(&self) -> Option<Time> {
        let check =
            (self.idle_max.is_some() && !self.slots.is_empty()).then_some(self.next_idle_check);
        let Some((until, _)) = self.throttled.first() else { return check };
        Some(check.map_or(*until, |check| check.min(*until)))
    }

    /// Whether a turn that begins now closes idle connections.
    pub(crate) fn is_idle_check_due(&self, now: Time) -> bool {
        now >= self.next_idle_check && self.idle_max.is_some()
    }

    /// Restarts a connection's idle timeout.
    pub(crate) fn note_busy(&mut self, id: ConnectionId) {
        if let Some(slot) = self.by_id.get(&id) {
            self.slots[*slot].idle_sample = None;
        }
    }

    /// Closes the connections that have had no request and no pending response for the idle
    /// timeout. It compares the requests' numbers with those at the last check, so requests
    /// themselves cost nothing extra.
    fn close_idle(&mut self, now: Time) {
        let Some(idle_max) = self.idle_max else { return };
        self.next_idle_check = now + idle_max / CHECKS_PER_IDLE_TIMEOUT;
        let connections = self.slots.iter_mut().map(|(_, connection)| connection);
        let idle = connections.filter_map(|connection| {
            (connection.silence(now) >= idle_max).then_some(connection.id)
        });
        for id in idle.collect::<Vec<_>>() {
            self.close(id);
        }
    }

    /// How long responses waited for those of earlier requests, in nanoseconds.
    pub(crate) fn order_stage(&self) -> &Histogram<u64> {
        &self.order.waited
    }

    /// Adds the connection of a new client.
    pub fn open(&mut self, id: ConnectionId, host: String, listener: ListenerId) {
        let slot = self.slots.insert(Connection::new(id, host, listener));
        self.by_id.insert(id, slot);
    }

    /// A client's address in the form that Kafka uses.
    pub fn host(&self, id: ConnectionId) -> Rc<str> {
        let connection = self.by_id.get(&id).map(|slot| &self.slots[*slot]);
        connection.map_or_else(|| Rc::from(""), |connection| connection.host.clone())
    }

    /// The listener to which a client has connected.
    pub fn listener(&self, id: ConnectionId) -> ListenerId {
        let connection = self.by_id.get(&id).map(|slot| &self.slots[*slot]);
        connection.map_or_else(ListenerId::default, |connection| connection.listener)
    }

    fn remove(&mut self, id: ConnectionId) -> Option<Connection> {
        self.end_tally();
        self.last = (NO_CONNECTION, 0);
        let slot = self.by_id.remove(&id)?;
        let mut connection = self.slots.remove(slot);
        self.allocated_flows -= connection.activity.allocated_flows();
        self.departed.add(std::mem::take(&mut connection.activity), self.order.now);
        if let Some(until) = connection.throttled_until {
            self.throttled.remove(&(until, id));
        }
        Some(connection)
    }

    /// Removes a closed connection and drops its pending responses.
    pub fn closed(&mut self, id: ConnectionId) {
        if let Some(connection) = self.remove(id) {
            self.unsent_bytes -= connection.unsent_bytes;
        }
    }

    /// Removes a connection that turned out to come from another node and not from a client.
    pub fn hand_over(&mut self, id: ConnectionId, outputs: &mut VecDeque<Output>) {
        if self.find(id).is_some_and(|connection| connection.paused) {
            outputs.push_back(Output::ResumeReading { connection: id });
        }
        self.closed(id);
    }

    /// How many bytes all clients together still have to read.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// Whether a client is still connected.
    pub fn is_open(&self, id: ConnectionId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// The connection that was opened last.
    pub fn newest(&self) -> Option<ConnectionId> {
        self.slots.iter().map(|(_, connection)| connection.id).max()
    }

    /// How many clients are connected.
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Adds received frames. They wait until `next_frame` takes them.
    pub fn received(&mut self, id: ConnectionId, frames: Bytes) {
        if let Some(connection) = self.find(id)
            && !connection.closing
        {
            connection.backlog.push_back(ReceivedFrames { bytes: frames, at: 0 });
            self.runnable.push(id);
        }
    }

    /// Notes that a part of a request has arrived.
    pub(crate) fn receiving(&mut self, id: ConnectionId) {
        if let Some(connection) = self.find(id) {
            connection.is_sending = true;
        }
    }

    /// Schedules a connection to handle the requests that it has received.
    pub fn run(&mut self, id: ConnectionId) {
        self.runnable.push(id);
    }

    /// Whether any connection is scheduled to handle its received requests.
    pub(crate) fn has_runnable(&self) -> bool {
        !self.runnable.is_empty()
    }

    /// Takes the oldest received bytes of a connection, if they may be handled now. Whatever is
    /// left of them must be put back.
    pub(crate) fn take_read(&mut self, id: ConnectionId) -> Option<ReceivedFrames> {
        let connection = self.find(id)?;
        if !connection.may_go_on() {
            return None;
        }
        connection.backlog.pop_front()
    }

    /// Returns the bytes from `take_read` to the front of the connection's backlog, if they still
    /// have requests that aren't handled.
    pub fn put_back(&mut self, id: ConnectionId, read: ReceivedFrames) {
        if read.has_frame()
            && let Some(connection) = self.find(id)
            && !connection.closing
        {
            connection.backlog.push_front(read);
        }
    }

    /// Takes the next request from the received bytes, if it may be handled now. Returns its id and
    /// its range in these bytes.
    #[inline]
    pub fn next_frame(
        &mut self,
        id: ConnectionId,
        read: &mut ReceivedFrames,
    ) -> Option<(RequestId, Range<usize>)> {
        let connection = self.find(id)?;
        if !connection.may_go_on() {
            return None;
        }
        let frame = frame_at(&read.bytes, read.at)?;
        read.at = frame.end;
        let sequence = connection.next_request;
        connection.next_request += 1;
        Some((RequestId { connection: id, sequence }, frame))
    }

    /// The range of the next request in the received bytes. The request isn't taken, so it needs no
    /// response yet.
    pub(crate) fn peek_frame(read: &ReceivedFrames) -> Option<Range<usize>> {
        frame_at(&read.bytes, read.at)
    }

    /// The first requests in a connection's backlog, with the ids that they will get. They aren't
    /// taken.
    pub(crate) fn waiting_requests(
        &mut self,
        id: ConnectionId,
        count_max: usize,
    ) -> Vec<(RequestId, Bytes)> {
        let Some(connection) = self.find(id) else { return Vec::new() };
        let frames = connection.backlog.iter().flat_map(|ReceivedFrames { bytes, at }| {
            std::iter::successors(frame_at(bytes, *at), |before| frame_at(bytes, before.end))
                .map(|frame| bytes.slice(frame))
        });
        let ids =
            (connection.next_request..).map(|sequence| RequestId { connection: id, sequence });
        ids.zip(frames).take(count_max).collect()
    }

    /// The slot of a connection. Requests of one connection often follow each other, and so do
    /// their responses. So the connection that was found last is checked first.
    #[inline]
    fn slot_of(&mut self, id: ConnectionId) -> Option<usize> {
        let (last, slot) = self.last;
        if last == id {
            return Some(slot);
        }
        let slot = *self.by_id.get(&id)?;
        self.last = (id, slot);
        Some(slot)
    }

    #[inline]
    fn find(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        let slot = self.slot_of(id)?;
        self.slots.get_mut(slot)
    }

    /// Holds up all later requests of the connection until this one has its response.
    pub fn hold(&mut self, request_id: RequestId) {
        if let Some(connection) = self.find(request_id.connection) {
            connection.held_by = Some(request_id.sequence);
        }
    }

    /// Lets the later requests of a connection go on, although this one has no response yet.
    pub fn release(&mut self, request_id: RequestId) {
        if let Some(connection) = self.find(request_id.connection)
            && connection.held_by.take_if(|by| *by == request_id.sequence).is_some()
            && !connection.backlog.is_empty()
        {
            self.runnable.push(request_id.connection);
        }
    }

    /// Whether a request of the connection holds up the later ones.
    pub fn is_held(&mut self, id: ConnectionId) -> bool {
        self.find(id).is_some_and(|connection| connection.held_by.is_some())
    }

    /// Notes that a batch which came on this connection gets an error.
    pub(crate) fn note_failed_batch(&mut self, id: ConnectionId) {
        if let Some(connection) = self.find(id) {
            connection.has_failed_batch = true;
        }
    }

    /// Whether all earlier requests of the connection are answered, and none had a failed batch.
    #[inline(always)]
    pub(crate) fn follows_successes(&mut self, request_id: RequestId) -> bool {
        self.find(request_id.connection).is_some_and(|connection| {
            connection.next_answer == request_id.sequence && !connection.has_failed_batch
        })
    }

    /// Stops reading from the socket while there is a backlog, and resumes it afterwards.
    pub(crate) fn update_pause(&mut self, id: ConnectionId, outputs: &mut VecDeque<Output>) {
        let Some(connection) = self.find(id) else { return };
        let wanted = !connection.backlog.is_empty();
        if wanted != connection.paused {
            connection.paused = wanted;
            outputs.push_back(if wanted {
                Output::PauseReading { connection: id }
            } else {
                Output::ResumeReading { connection: id }
            });
        }
    }

    /// Answers a Produce request. `encode` appends the frame to the connection's output.
    pub fn answer(&mut self, request_id: RequestId, encode: impl FnOnce(&mut Vec<u8>)) {
        self.answer_of(PRODUCE_INDEX, request_id, encode);
    }

    /// Answers a SASL token that came without a header.
    pub(crate) fn answer_bare(&mut self, request_id: RequestId, token: &[u8]) {
        self.answer_of(SASL_AUTHENTICATE_INDEX, request_id, |out| {
            out.extend((token.len() as u32).to_be_bytes());
            out.extend(token);
        });
    }

    #[inline(always)]
    fn answer_of(&mut self, api: usize, request_id: RequestId, encode: impl FnOnce(&mut Vec<u8>)) {
        let Some(slot) = self.slot_of(request_id.connection) else { return };
        let connection = &mut self.slots[slot];
        if request_id.sequence == connection.next_answer {
            let before = connection.tail.len();
            if before == 0 {
                connection.tail.reserve(connection.last_tail_bytes);
            }
            encode(&mut connection.tail);
            self.traffic.response(api, connection.tail.len() - before);
            connection.next_answer += 1;
            if !connection.early.is_empty() {
                connection.follow_up(&mut self.order);
            }
        } else {
            let mut bytes = Vec::new();
            encode(&mut bytes);
            self.traffic.response(api, bytes.len());
            let parts = vec![ResponseSlice::Bytes(bytes.into())];
            connection.early.insert(request_id.sequence, Early { since: self.order.now, parts });
        }
        connection.answered(request_id, &mut self.dirty, &mut self.runnable);
    }

    /// Answers a request with a message of the protocol.
    ///
    /// If the message can't be encoded in the request's version, that is a bug in the broker. The
    /// connection is closed then, so that the client doesn't wait for a response.
    pub fn respond<M: Encodable + HeaderVersion + ErrorCodes>(
        &mut self,
        RequestContext { id: request_id, header }: RequestContext,
        response: &M,
    ) {
        let mut bytes = Vec::new();
        match encode_response(&mut bytes, &header, response) {
            Ok(()) => {
                let api = api_index(header.api_key).expect("what isn't offered isn't answered");
                self.traffic.errors_of(api, response);
                self.answer_of(api, request_id, |out| out.extend_from_slice(&bytes));
            }
            Err(fault) => {
                self.close(request_id.connection);
                self.faults.push(fault.to_string());
            }
        }
    }

    /// Responses that couldn't be encoded since the last call. These are bugs in the broker.
    pub(crate) fn take_faults(&mut self) -> Vec<String> {
        std::mem::take(&mut self.faults)
    }

    /// Answers a Fetch request with these slices of bytes. With an empty list, it finishes a
    /// Produce request that gets no response.
    pub(crate) fn answer_parts(&mut self, request_id: RequestId, parts: Vec<ResponseSlice>) {
        self.answer_with(FETCH_INDEX, request_id, parts);
    }

    /// Answers a request with a frame that consists of `parts`. `api` is the index of its API, for
    /// the metrics.
    pub(crate) fn answer_with(
        &mut self,
        api: usize,
        request_id: RequestId,
        parts: Vec<ResponseSlice>,
    ) {
        let Some(slot) = self.slot_of(request_id.connection) else { return };
        let connection = &mut self.slots[slot];
        self.traffic.response(api, parts.iter().map(ResponseSlice::len).sum());
        if request_id.sequence == connection.next_answer {
            connection.take_parts(parts);
            connection.next_answer += 1;
            connection.follow_up(&mut self.order);
        } else {
            connection.early.insert(request_id.sequence, Early { since: self.order.now, parts });
        }
        connection.answered(request_id, &mut self.dirty, &mut self.runnable);
    }

    /// Notes that the socket has accepted bytes.
    pub fn sent(&mut self, id: ConnectionId, bytes: usize) {
        let Some(slot) = self.slot_of(id) else { return };
        let connection = &mut self.slots[slot];
        let was_over = connection.unsent_bytes > CONNECTION_UNSENT_BYTES_MAX;
        let bytes = bytes.min(connection.unsent_bytes);
        connection.unsent_bytes -= bytes;
        self.unsent_bytes -= bytes;
        if was_over && connection.unsent_bytes <= CONNECTION_UNSENT_BYTES_MAX {
            self.runnable.push(id);
        }
    }

    /// Closes the connection once all responses so far have been sent. Requests that are still in
    /// progress get no response.
    pub fn close(&mut self, id: ConnectionId) {
        let Some(slot) = self.slot_of(id) else { return };
        let connection = &mut self.slots[slot];
        connection.closing = true;
        connection.backlog.clear();
        if !connection.dirty {
            connection.dirty = true;
            self.dirty.push(id);
        }
    }

    /// Closes all connections, each once its responses so far have been sent.
    pub(crate) fn close_all(&mut self) {
        for id in Vec::from_iter(self.slots.iter().map(|(_, connection)| connection.id)) {
            self.close(id);
        }
    }

    /// Takes the connections that may handle their backlog now.
    pub(crate) fn take_runnable(&mut self) -> Vec<ConnectionId> {
        std::mem::take(&mut self.runnable)
    }

    /// Takes back the list of `take_runnable`, so that the next turn needn't allocate one.
    pub(crate) fn reuse(&mut self, mut list: Vec<ConnectionId>) {
        if self.runnable.is_empty() {
            list.clear();
            self.runnable = list;
        }
    }

    /// Sends all responses that are next in order.
    pub(crate) fn give_out(&mut self, outputs: &mut VecDeque<Output>) {
        let mut closed = Vec::new();
        for id in self.dirty.drain(..) {
            let Some(slot) = self.by_id.get(&id) else { continue };
            let connection = &mut self.slots[*slot];
            connection.dirty = false;
            connection.flush_tail();
            let parts = std::mem::take(&mut connection.parts);
            if !parts.is_empty() {
                let bytes = parts.iter().map(ResponseSlice::len).sum::<usize>();
                connection.unsent_bytes += bytes;
                self.unsent_bytes += bytes;
                outputs.push_back(Output::Respond { connection: id, parts });
            }
            if connection.closing {
                self.unsent_bytes -= connection.unsent_bytes;
                closed.push(id);
                outputs.push_back(Output::CloseConnection { connection: id });
            }
        }
        for id in closed {
            self.remove(id);
        }
    }
}

impl Connection {
    fn new(id: ConnectionId, host: String, listener: ListenerId) -> Connection {
        Connection {
            id,
            host: Rc::from(format!("/{host}")),
            activity: Activity::new(host),
            listener,
            next_request: 0,
            next_answer: 0,
            early: BTreeMap::new(),
            parts: Vec::new(),
            tail: Vec::new(),
            last_tail_bytes: 0,
            dirty: false,
            unsent_bytes: 0,
            backlog: VecDeque::new(),
            held_by: None,
            throttled_until: None,
            paused: false,
            closing: false,
            has_failed_batch: false,
            idle_sample: None,
            is_sending: false,
        }
    }

    /// How long the connection has been idle: no new request, and no pending response. The result
    /// may be too short, but never too long.
    fn silence(&mut self, now: Time) -> Duration {
        let rests = self.next_request == self.next_answer
            && self.backlog.is_empty()
            && self.unsent_bytes == 0
            && !std::mem::take(&mut self.is_sending);
        let since = match self.idle_sample {
            Some(last) if rests && last.next_request == self.next_request => last.idle_since,
            _ => now,
        };
        self.idle_sample = Some(IdleSample { next_request: self.next_request, idle_since: since });
        now.since(since)
    }

    fn may_go_on(&self) -> bool {
        self.held_by.is_none()
            && !self.closing
            && self.throttled_until.is_none()
            && self.unsent_bytes + self.tail.len() <= CONNECTION_UNSENT_BYTES_MAX
    }

    /// Notes that a request of this connection has its response.
    fn answered(
        &mut self,
        request_id: RequestId,
        dirty: &mut Vec<ConnectionId>,
        runnable: &mut Vec<ConnectionId>,
    ) {
        if !self.dirty {
            self.dirty = true;
            dirty.push(request_id.connection);
        }
        if self.held_by == Some(request_id.sequence) {
            self.held_by = None;
            // Only schedule the connection if further requests wait. Otherwise it would cause a
            // turn with nothing to do.
            if !self.backlog.is_empty() {
                runnable.push(request_id.connection);
            }
        }
    }

    /// Adds the responses that were waiting for the one that was just added.
    fn follow_up(&mut self, order: &mut OrderWaits) {
        while let Some(early) = self.early.remove(&self.next_answer) {
            order.waited.saturating_record(order.now.since(early.since).as_nanos() as u64);
            self.take_parts(early.parts);
            self.next_answer += 1;
        }
    }

    fn take_parts(&mut self, parts: Vec<ResponseSlice>) {
        if !parts.is_empty() {
            self.flush_tail();
            self.parts.extend(parts);
        }
    }

    fn flush_tail(&mut self) {
        if !self.tail.is_empty() {
            let tail = std::mem::take(&mut self.tail);
            self.last_tail_bytes = tail.len().min(TAIL_BYTES_RESERVED_MAX);
            self.parts.push(ResponseSlice::Bytes(tail.into()));
        }
    }
}
