//! The REST API of the schema registry, which is Confluent's. The node keeps the state
//! (`hutong_node::registry`), and `hutong_schema::registry` makes the decisions.
//!
//! - `api`: answers a request, with the rights of its caller
//! - `site`: the port at the address of `--registry`
//! - `local`: the same answers within the process, for the web UI
//! - `audit`: writes changes and denials to the audit log
//! - `limits`: the limits of all this

mod api;
mod audit;
pub mod limits;
mod local;
mod site;

use std::net::TcpListener;

use crate::shared::entrance::Entrance;
use hutong_node::config::Config;
use hutong_node::http::Server;
pub(crate) use local::Local;

/// The server for the port that the node has bound.
pub(crate) fn server(config: &Config, port: TcpListener, entrance: Entrance) -> Option<Server> {
    let memory = config.limits.port_memory();
    let config = config.registry.clone()?;
    crate::shared::announce(&config, &port, &entrance);
    // With `--dev`, most nodes never see a schema, and then start no thread for them.
    if !config.is_implied {
        entrance.facts.schemas.start();
    }
    Some(Server::new("registry", port, move || site::RegistryPort::new(config, entrance, memory)))
}
