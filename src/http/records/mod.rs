//! Records over HTTP: the REST API at the address of `--http`.
//!
//! Like the web UI, this is a Kafka client of its own cluster, with the login of its caller.
//! So the brokers apply their ACLs and quotas, and it has no rights of its own. All requests run on
//! one thread, and wait without blocking it. So the records of concurrent requests can share a
//! Produce request, and a long poll costs no thread.
//!
//! - `site`: routes requests. `openapi.json` describes the routes
//! - `topics`: the leaders of a topic, as a caller may know them
//! - `questions`: asks the brokers for offsets and producer ids
//! - `query`, `forms`: read the parameters of a request, and the records in its body
//! - `write`: checks the records of a request, and gives them their partitions
//! - `writer`, `backlog`: send the records of many requests together, and find out their fate
//! - `read`, `cursor`: read records from a position that the caller keeps
//! - `round`: one Fetch request to each leader, and the response that results
//! - `read_room`: the memory for fetched records and for responses
//! - `answers`: the bodies and statuses of responses
//! - `limits`: the limits of all this

mod answers;
mod backlog;
mod cursor;
mod forms;
pub mod limits;
mod query;
mod questions;
mod read;
mod read_room;
mod round;
mod site;
mod topics;
mod write;
mod writer;

use std::net::TcpListener;

use crate::shared::entrance::Entrance;
use hutong_node::config::Config;
use hutong_node::http::Server;

/// The server for the port that the node has bound.
pub(crate) fn server(config: &Config, port: TcpListener, entrance: Entrance) -> Option<Server> {
    let rest = config.rest.clone()?;
    crate::shared::announce(&rest, &port, &entrance);
    let room = config.limits.port_memory().record_bodies;
    Some(Server::new("http", port, move || site::Rest::new(rest, entrance, room)))
}
