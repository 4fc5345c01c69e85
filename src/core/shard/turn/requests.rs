//! Reads the requests of clients, and passes each to its handler. This is the first stage of the
//! write path. It applies backpressure: while the request queues are full, no requests are read.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::shard::api::produce::Taken;
use crate::shard::api::transactions::Attempt;
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::{RequestContext, RequestId};
use crate::shard::clients::connections::Connections;
use crate::shard::peers::wire;
use crate::shard::{Shard, State};
use hutong_protocol::kafka::api::{
    API_VERSIONS_KEY, DecodeError, PRODUCE_INDEX, Request, api_index, api_versions_response,
    decode_request,
};
use hutong_protocol::kafka::frame::LENGTH_BYTES;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::PRODUCE_KEY;
use hutong_protocol::limits::{PENDING_RESPONSES_MAX, TURN_DECOMPRESSED_BYTES};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Now;
use hutong_protocol::security::names::ANONYMOUS;

/// The shortest time between two log lines about invalid requests.
const WARNING_PAUSE: Duration = Duration::from_secs(1);

/// The state of reading requests.
#[derive(Debug, Default)]
pub(crate) struct Intake {
    /// Connections that are paused because the request queue is full.
    pub queue_waiters: Vec<ConnectionId>,
    /// Limits the rate of log lines about invalid requests.
    warnings: LogLimiter,
}

impl Shard {
    /// Handles the requests that have arrived, as long as there is room for them.
    pub(crate) fn take_requests(&mut self, now: Now) {
        self.produce.backlog = self.groups.backlog();
        if !self.intake.queue_waiters.is_empty()
            && self.produce.backlog.has_room_again(self.config.memory.request_queue)
        {
            for connection in std::mem::take(&mut self.intake.queue_waiters) {
                self.connections.run(connection);
            }
        }
        self.produce.decompressed_bytes = 0;
        let mut spent = None;
        let runnable = self.connections.take_runnable();
        for &connection in &runnable {
            if spent.is_some() {
                self.connections.run(connection);
            } else {
                self.take_requests_of(connection, now);
                spent = (self.produce.decompressed_bytes >= TURN_DECOMPRESSED_BYTES)
                    .then_some(connection);
            }
        }
        self.connections.reuse(runnable);
        // This connection has used up the turn's budget for decompression. It goes to the end of
        // the queue, so that the other connections come first in the next turn.
        if let Some(connection) = spent {
            self.connections.run(connection);
        }
    }

    fn take_requests_of(&mut self, connection: ConnectionId, now: Now) {
        if self.state == State::Starting {
            // In a cluster, the port opens before this shard can serve clients, because other nodes
            // use it, too.
            return self.take_early(connection, now);
        }
        self.sessions.enter(connection, &self.control.catalog, now.time);
        let mut room = PENDING_RESPONSES_MAX.saturating_sub(self.produce.backlog.requests);
        let mut going_on = !matches!(self.state, State::Stopping | State::Stopped);
        while going_on && let Some(mut read) = self.connections.take_read(connection) {
            loop {
                if room == 0 || self.produce.backlog.is_full(self.config.memory.request_queue) {
                    self.intake.queue_waiters.push(connection);
                    going_on = false;
                    break;
                }
                if self.produce.decompressed_bytes >= TURN_DECOMPRESSED_BYTES {
                    going_on = false;
                    break;
                }
                let next = self.connections.next_frame(connection, &mut read);
                let Some((request_id, frame)) = next else { break };
                room -= 1;
                if !self.sessions.inspects
                    || self.inspect(now, request_id, &read.bytes[frame.clone()])
                {
                    self.on_request(now, request_id, &read.bytes, frame);
                }
            }
            self.connections.put_back(connection, read);
        }
        self.connections.end_tally();
        self.connections.update_pause(connection, &mut self.outputs);
    }

    /// Handles a connection while this shard is still starting. A connection from another node is
    /// accepted at once. Kafka clients have to wait.
    fn take_early(&mut self, connection: ConnectionId, now: Now) {
        let Some(read) = self.connections.take_read(connection) else { return };
        // A single node needs no other node in order to start. So even admin clients wait, until
        // the node knows whether ACLs are on.
        let needs_others = self.cluster.has_others()
            || self.groups.iter().any(|group| group.log.replica.members().len() != 1);
        // While the shard starts, a user who has logged in must wait until it serves, since the
        // user's rights are in the catalog.
        let is_user =
            self.sessions.client(connection).is_some_and(|client| client.principal != ANONYMOUS);
        let is_heard = needs_others && !is_user;
        match Connections::peek_frame(&read) {
            Some(frame) if is_heard && wire::is_hello(&read.bytes[frame.clone()]) => {
                self.adopt_peer(connection, &read.bytes, frame, now);
            }
            _ => {
                self.connections.put_back(connection, read);
                self.serving.hold(connection, now.time);
                // No more is read from the client until the shard serves.
                self.connections.update_pause(connection, &mut self.outputs);
            }
        }
    }

    /// Whether connections that had to wait for room can continue.
    pub(crate) fn has_room_again(&self) -> bool {
        if self.intake.queue_waiters.is_empty() {
            return false;
        }
        let backlog = self.groups.backlog();
        backlog.has_room_again(self.config.memory.request_queue)
            && backlog.requests < PENDING_RESPONSES_MAX
    }

    /// Handles one request. If it can't be decoded, its connection is closed, as Kafka does, since
    /// the start of the next request and the format of the response are then unknown.
    ///
    /// The request is the range `frame` of the buffer `read`. Passing a range saves a change of the
    /// buffer's reference count for each request.
    #[inline(always)]
    fn on_request(&mut self, now: Now, request_id: RequestId, read: &Bytes, frame: Range<usize>) {
        let header = match RequestHeader::decode(&read[frame.clone()]) {
            Ok(header) => header,
            Err(_) if wire::is_hello(&read[frame.clone()]) => {
                return self.adopt_peer(request_id.connection, read, frame, now);
            }
            Err(why) => return self.refuse(now, request_id, why),
        };
        if header.api_key == PRODUCE_KEY {
            self.connections.traffic.request(PRODUCE_INDEX, frame.len());
            let dated = self.clocks.for_dates(now);
            return match self.produce().on_request(dated, request_id, header, read, frame.clone()) {
                Ok(Taken::Done) => (),
                Ok(Taken::Transactional) => {
                    let frame = &read.slice(frame);
                    let request_context = RequestContext { id: request_id, header };
                    self.on_transactional_produce(
                        now,
                        Attempt { request_context, frame, resumed: None },
                    );
                }
                Err(why) => self.refuse(now, request_id, why),
            };
        }
        if let Some(api) = api_index(header.api_key) {
            self.connections.traffic.request(api, frame.len());
        }
        let frame = &read.slice(frame);
        let request_context = RequestContext { id: request_id, header };
        if request_id.sequence == 0 {
            self.connections.note_client_id(request_context, frame);
        }
        self.on_other_request(now, Attempt { request_context, frame, resumed: None });
    }

    /// Handles a request of any API but Produce.
    pub(super) fn on_other_request(&mut self, now: Now, attempt: Attempt<'_>) {
        let Attempt { request_context, frame, .. } = attempt;
        let RequestContext { id: request_id, header } = request_context;
        match decode_request(&header, frame) {
            Ok(request) => {
                let seeks = matches!(request, Request::Metadata(_) | Request::FindCoordinator(_));
                self.sessions.asker = Some(request_context.into());
                self.on_behalf_of(request_context.connection(), now, |shard| {
                    shard.dispatch(now, attempt, request)
                });
                self.sessions.asker = None;
                if seeks && self.serving.is_cut_off(now.time) {
                    // This node knows no leader, so close the connection to make the client ask
                    // another node. librdkafka keeps asking the same node for as long as it is
                    // connected.
                    self.connections.close(request_id.connection);
                }
            }
            Err(DecodeError::UnsupportedVersion { .. }) if header.api_key == API_VERSIONS_KEY => {
                // Only this API can still get a response, because every client understands its
                // version 0.
                let response = api_versions_response(header.api_version, 0, None);
                self.connections.respond(request_context, &response);
            }
            Err(why) => self.refuse(now, request_id, why),
        }
    }

    /// Moves a connection from the Kafka clients to the peer protocol, because its first message is
    /// the hello of another node or of an admin client.
    pub(crate) fn adopt_peer(
        &mut self,
        connection: ConnectionId,
        read: &Bytes,
        frame: Range<usize>,
        now: Now,
    ) {
        self.connections.hand_over(connection, &mut self.outputs);
        let trust = self.sessions.hand_over(connection, &self.control, now.time);
        // The first frame is passed on with its length prefix, like all later ones.
        let frame = frame.start - LENGTH_BYTES..frame.end;
        self.peers.adopt(connection, read.slice(frame), trust, now.time);
    }

    /// Closes a connection because its client sent something invalid. It logs one line a second at
    /// most, because many clients may have the same problem at once.
    pub(super) fn refuse(&mut self, now: Now, request_id: RequestId, why: DecodeError) {
        self.metrics.bad_requests += 1;
        self.connections.close(request_id.connection);
        if self.intake.warnings.allows(now.time, WARNING_PAUSE) {
            let line = format!(
                "closed connection {}: {why} ({} bad requests so far)",
                request_id.connection, self.metrics.bad_requests
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
        }
    }
}
