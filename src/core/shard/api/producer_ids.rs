//! InitProducerId requests, which get ids for idempotent producers. The ids are unique in the
//! cluster.
//!
//! Each shard takes blocks of ids from the catalog and gives them to producers (hi/lo allocation).
//! If the node restarts, the rest of a block is never used.
//!
//! A cluster's ids begin at a random high number. A producer that comes from another cluster keeps
//! its id. If a producer here had the same id, the batches of one would be taken for duplicates of
//! the other's.

use std::collections::VecDeque;
use std::time::Duration;

use kafka_protocol::messages::{InitProducerIdResponse, ProducerId};

use crate::metadata::command::OWN_PRODUCER_IDS;
use crate::metadata::{Applied, CatalogError, Command};
use crate::shard::api::random::Random;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::access::rights::Rights;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::catalog_control::{CatalogControl, CommandWaiter};
use crate::shard::cluster::view::ClusterView;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::PRODUCER_IDS_PER_BLOCK;
use hutong_protocol::model::time::Time;

/// How long a producer waits for the next block of ids. An election takes less time. After that the
/// producer asks again, maybe another node.
pub(crate) const BLOCK_WAIT_MAX: Duration = Duration::from_secs(1);

/// The unused ids of this shard, and the requests that wait for one.
#[derive(Debug, Default)]
pub(crate) struct ProducerIds {
    next: i64,
    left: u32,
    /// The waiting requests with their deadlines, oldest first.
    waiting: VecDeque<(Time, RequestContext)>,
    asked: bool,
    /// Whether a transaction coordinator needed a producer id when this shard had none left.
    wanted: bool,
    /// A random number that chooses where this shard's first range of producer ids lies.
    random: u64,
}

impl ProducerIds {
    pub(crate) fn new(seed: u64) -> ProducerIds {
        ProducerIds { random: Random::new(seed).next_u64(), ..ProducerIds::default() }
    }

    /// Whether this shard has an unused producer id.
    pub(crate) fn has_one(&self) -> bool {
        self.left > 0
    }

    /// Asks for more producer ids in the next turn, unless a request for them is already under way.
    pub(crate) fn want_block(&mut self) {
        self.wanted = !self.asked;
    }

    /// Whether the next turn must ask the catalog for more producer ids.
    pub(crate) fn wants_block(&self) -> bool {
        self.wanted
    }

    /// Takes an id. If there is none, more are asked for.
    pub fn take(&mut self) -> Option<i64> {
        if !self.has_one() {
            self.want_block();
            return None;
        }
        self.next += 1;
        self.left -= 1;
        Some(self.next - 1)
    }

    /// Handles an InitProducerId request without a transactional id.
    pub(crate) fn on_request(
        &mut self,
        now: Time,
        request_context: RequestContext,
        rights: Rights<'_>,
        connections: &mut Connections,
    ) {
        let allowed = if rights.writes_any_topic() { Ok(()) } else { rights.cluster() };
        if let Err(code) = allowed {
            return connections.respond(request_context, &refusal(code));
        }
        // A producer that sends its id wants a new epoch for it (KIP-360). A new id with epoch 0 is
        // just as good, and nobody has to remember which producer had which id.
        connections.hold(request_context.id);
        self.waiting.push_back((now + BLOCK_WAIT_MAX, request_context));
    }

    /// Gives ids to the waiting producers, and requests more when they run out.
    pub fn advance(
        &mut self,
        control: &mut CatalogControl,
        cluster: &ClusterView,
        groups: &mut RaftGroups,
        connections: &mut Connections,
        outputs: &mut VecDeque<Output>,
    ) {
        while self.has_one()
            && let Some((_, request_context)) = self.waiting.pop_front()
            && let Some(id) = self.take()
        {
            let response = InitProducerIdResponse::default()
                .with_producer_id(ProducerId(id))
                .with_producer_epoch(0);
            connections.respond(request_context, &response);
        }
        if (self.wanted || !self.waiting.is_empty()) && !self.asked {
            self.asked = true;
            self.wanted = false;
            let count = PRODUCER_IDS_PER_BLOCK;
            // Two clusters that are restored from one backup have the same catalog, and would give
            // out the same producer ids. So a shard skips a random number of ids after each start.
            let random = if self.next < OWN_PRODUCER_IDS.start { self.random } else { 0 };
            let command = Command::AllocateOwnProducerIds { count, random };
            control.propose(command, CommandWaiter::ProducerIds, cluster, groups, outputs);
        }
    }

    /// Handles a new block of ids, or the error if there is none.
    pub(crate) fn on_block(
        &mut self,
        result: &Result<Applied, CatalogError>,
        connections: &mut Connections,
    ) {
        self.asked = false;
        match result {
            Ok(Applied::ProducerIds { first, count }) => {
                self.next = *first;
                self.left = *count;
            }
            // Kafka gives this error while it has no producer ids to give out. Producers ask again
            // after it.
            Err(CatalogError::NoLeader) => {
                self.refuse_all(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, connections);
            }
            // After this error, producers fail for good and don't retry.
            _ => self.refuse_all(ErrorCode::UNKNOWN_SERVER_ERROR, connections),
        }
    }

    fn refuse_all(&mut self, code: ErrorCode, connections: &mut Connections) {
        for (_, request_context) in self.waiting.drain(..) {
            connections.respond(request_context, &refusal(code));
        }
    }

    /// Tells the requests that have waited too long to try again.
    pub fn expire(&mut self, now: Time, connections: &mut Connections) {
        while self.next_deadline().is_some_and(|until| until <= now)
            && let Some((_, request_context)) = self.waiting.pop_front()
        {
            let code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
            connections.respond(request_context, &refusal(code));
        }
    }

    /// The next deadline of a waiting request.
    pub fn next_deadline(&self) -> Option<Time> {
        self.waiting.front().map(|(until, ..)| *until)
    }
}

fn refusal(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(code.code())
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1)
}
