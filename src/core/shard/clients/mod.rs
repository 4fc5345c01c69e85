//! `Clients` owns the connections of Kafka clients, with their logins, rights and quotas. Its code
//! may also change the peers: it hands them the connections of other nodes, and dismisses those
//! that have lost their rights.
//!
//! - `connections/`: the requests of each client, and the responses in the same order. `throttle`
//!   pauses a connection
//! - `access/`: `mod` has the session of each connection, with its principal
//! - `access/login`, `access/checks`: the steps of a SASL login, and the checks of its tokens
//! - `access/needs`, `access/rights`: the right that each API needs, and whether a client has it
//! - `access/writable`: the same for Produce, with one bit for each topic
//! - `access/gate`: who may speak the peer protocol
//! - `access/quotas`: tracks how much of their quotas clients have used, and pauses them
//! - `access/audit`: reports logins and denials
//! - `admission`: admits clients, applies changed users and ACLs, and creates the first user

use std::collections::VecDeque;

use crate::metadata::Catalog;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::Output;
use crate::shard::clients::access::Sessions;
use crate::shard::clients::access::audit::Audit;
use crate::shard::clients::access::login::Login;
use crate::shard::clients::access::quotas::Quotas;
use crate::shard::clients::admission::AccessMaintenance;
use crate::shard::clients::connections::Connections;
use crate::shard::counters::ShardMetrics;
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Now;

pub mod access;
pub(crate) mod admission;
pub mod connections;

/// The clients of a shard.
pub(crate) struct Clients {
    pub connections: Connections,
    pub sessions: Sessions,
    pub quotas: Quotas,
    pub access: AccessMaintenance,
    /// Connections that are paused because the request queue is full.
    pub queue_waiters: Vec<ConnectionId>,
    /// Limits the rate of log lines about invalid requests.
    warnings: LogLimiter,
}

impl Clients {
    /// A shard has no clients at first.
    pub fn new(config: &ShardConfig) -> Clients {
        Clients {
            connections: Connections::new(config.connections_max_idle),
            sessions: Sessions::new(&config.access),
            quotas: Quotas::default(),
            access: AccessMaintenance::default(),
            queue_waiters: Vec::new(),
            warnings: LogLimiter::default(),
        }
    }

    /// The handler of logins, with the audit log.
    pub fn login<'a>(
        &'a mut self,
        now: Now,
        config: &'a ShardConfig,
        catalog: &'a Catalog,
        metrics: &'a mut ShardMetrics,
        outputs: &'a mut VecDeque<Output>,
    ) -> Login<'a> {
        Login {
            access: catalog.access(),
            sessions: &mut self.sessions,
            checks: &mut self.access.login_checks,
            connections: &mut self.connections,
            audit: Audit {
                now,
                config,
                reported: &mut self.access.reported,
                metrics: &mut metrics.access,
                outputs,
            },
        }
    }
}
