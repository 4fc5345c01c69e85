//! Reads the requests of clients, and passes each to its handler. This is the first stage of the
//! write path. It applies backpressure: while the request queues are full, no requests are read.

use std::ops::Range;

use bytes::Bytes;

use crate::shard::Shard;
use crate::shard::api::produce::Taken;
use crate::shard::api::transactions::Attempt;
use crate::shard::boundary::request_ids::{RequestContext, RequestId};
use crate::shard::boundary::state::State;
use crate::shard::clients::connections::Connections;
use crate::shard::peers::wire;
use hutong_protocol::kafka::api::{
    API_VERSIONS_KEY, DecodeError, PRODUCE_INDEX, Request, api_index, api_versions_response,
    decode_request,
};
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::PRODUCE_KEY;
use hutong_protocol::limits::{PENDING_RESPONSES_MAX, TURN_DECOMPRESSED_BYTES};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Now;
use hutong_protocol::security::names::ANONYMOUS;

impl Shard {
    /// Handles the requests that have arrived, as long as there is room for them.
    pub(crate) fn take_requests(&mut self, now: Now) {
        self.apis.produce.backlog = self.groups.backlog();
        if !self.clients.queue_waiters.is_empty()
            && self.apis.produce.backlog.has_room_again(self.config.memory.request_queue)
        {
            for connection in std::mem::take(&mut self.clients.queue_waiters) {
                self.clients.connections.run(connection);
            }
        }
        self.apis.produce.decompressed_bytes = 0;
        let mut spent = None;
        let runnable = self.clients.connections.take_runnable();
        for &connection in &runnable {
            if spent.is_some() {
                self.clients.connections.run(connection);
            } else {
                self.take_requests_of(connection, now);
                spent = (self.apis.produce.decompressed_bytes >= TURN_DECOMPRESSED_BYTES)
                    .then_some(connection);
            }
        }
        self.clients.connections.reuse(runnable);
        // This connection has used up the turn's budget for decompression. It goes to the end of
        // the queue, so that the other connections come first in the next turn.
        if let Some(connection) = spent {
            self.clients.connections.run(connection);
        }
    }

    fn take_requests_of(&mut self, connection: ConnectionId, now: Now) {
        if self.state == State::Starting {
            // In a cluster, the port opens before this shard can serve clients, because other nodes
            // use it, too.
            return self.take_early(connection, now);
        }
        self.clients.sessions.enter(connection, &self.cluster.control.catalog, now.time);
        let mut room = PENDING_RESPONSES_MAX.saturating_sub(self.apis.produce.backlog.requests);
        let mut going_on = !matches!(self.state, State::Stopping | State::Stopped);
        while going_on && let Some(mut read) = self.clients.connections.take_read(connection) {
            loop {
                if room == 0 || self.apis.produce.backlog.is_full(self.config.memory.request_queue)
                {
                    self.clients.queue_waiters.push(connection);
                    going_on = false;
                    break;
                }
                if self.apis.produce.decompressed_bytes >= TURN_DECOMPRESSED_BYTES {
                    going_on = false;
                    break;
                }
                let next = self.clients.connections.next_frame(connection, &mut read);
                let Some((request_id, frame)) = next else { break };
                room -= 1;
                if !self.clients.sessions.inspects
                    || self.admission().inspect(now, request_id, &read.bytes[frame.clone()])
                {
                    self.on_request(now, request_id, &read.bytes, frame);
                }
            }
            self.clients.connections.put_back(connection, read);
        }
        if std::mem::take(&mut self.apis.transactions.has_parked_records) {
            self.transacting(now).enrol_ahead(connection);
        }
        self.clients.connections.end_tally();
        self.clients.connections.update_pause(connection, &mut self.outputs);
    }

    /// Handles a connection while this shard is still starting. A connection from another node is
    /// accepted at once. Kafka clients have to wait.
    fn take_early(&mut self, connection: ConnectionId, now: Now) {
        let Some(read) = self.clients.connections.take_read(connection) else { return };
        // A single node needs no other node in order to start. So even admin clients wait, until
        // the node knows whether ACLs are on.
        let needs_others = self.cluster.view.has_others()
            || self.groups.iter().any(|group| group.log.replica.members().len() != 1);
        // While the shard starts, a user who has logged in must wait until it serves, since the
        // user's rights are in the catalog.
        let client = self.clients.sessions.client(connection);
        let is_user = client.is_some_and(|client| client.principal != ANONYMOUS);
        let is_heard = needs_others && !is_user;
        match Connections::peek_frame(&read) {
            Some(frame) if is_heard && wire::is_hello(&read.bytes[frame.clone()]) => {
                self.admission().adopt_peer(connection, &read.bytes, frame, now);
            }
            _ => {
                self.clients.connections.put_back(connection, read);
                self.serving.hold(connection, now.time);
                // No more is read from the client until the shard serves.
                self.clients.connections.update_pause(connection, &mut self.outputs);
            }
        }
    }

    /// Whether connections that had to wait for room can continue.
    pub(crate) fn has_room_again(&self) -> bool {
        if self.clients.queue_waiters.is_empty() {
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
    pub(super) fn on_request(
        &mut self,
        now: Now,
        request_id: RequestId,
        read: &Bytes,
        frame: Range<usize>,
    ) {
        let header = match RequestHeader::decode(&read[frame.clone()]) {
            Ok(header) => header,
            Err(_) if wire::is_hello(&read[frame.clone()]) => {
                return self.admission().adopt_peer(request_id.connection, read, frame, now);
            }
            Err(why) => return self.admission().refuse(now, request_id, why),
        };
        if header.api_key == PRODUCE_KEY {
            self.clients.connections.traffic.request(PRODUCE_INDEX, frame.len());
            let dated = self.storage.clocks.for_dates(now);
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
                Err(why) => self.admission().refuse(now, request_id, why),
            };
        }
        if let Some(api) = api_index(header.api_key) {
            self.clients.connections.traffic.request(api, frame.len());
        }
        let frame = &read.slice(frame);
        let request_context = RequestContext { id: request_id, header };
        if request_id.sequence == 0 {
            self.clients.connections.note_client_id(request_context, frame);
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
                self.clients.sessions.asker = Some(request_context.into());
                self.on_behalf_of(request_context.connection(), now, |shard| {
                    shard.dispatch(now, attempt, request)
                });
                self.clients.sessions.asker = None;
                if seeks && self.serving.is_cut_off(now.time) {
                    // This node knows no leader, so close the connection to make the client ask
                    // another node. librdkafka keeps asking the same node for as long as it is
                    // connected.
                    self.clients.connections.close(request_id.connection);
                }
            }
            Err(DecodeError::UnsupportedVersion { .. }) if header.api_key == API_VERSIONS_KEY => {
                // Only this API can still get a response, because every client understands its
                // version 0.
                let response = api_versions_response(header.api_version, 0, None);
                self.clients.connections.respond(request_context, &response);
            }
            Err(why) => self.admission().refuse(now, request_id, why),
        }
    }
}
