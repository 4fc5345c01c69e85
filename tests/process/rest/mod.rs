//! Tests records over HTTP at their port. `tests/http` has the long tests, with other programs.
//!
//! - `caller`: a client that holds each response against the OpenAPI file
//! - `writing`, `reading`: the routes
//! - `access`: logins, ACLs, quotas, TLS and browsers
//! - `server`: connections, limits, options, and the OpenAPI file's routes
//! - `ending`: callers that hang up, a node that stops, and a shortage of files
//! - `faults`: the statuses while nodes are down

pub mod access;
pub mod caller;
mod ending;
mod faults;
mod reading;
mod server;
mod writing;

use crate::broker::Broker;
use crate::raw::RawClient;
use caller::{Caller, with_http};

fn start(shards: u16, flags: &str) -> (Broker, Caller, RawClient) {
    let broker = Broker::small(shards, &with_http(flags));
    let caller = Caller::at(&broker);
    let client = broker.client();
    (broker, caller, client)
}
