//! A node's ports for browsers and for programs that speak HTTP. Each is a Kafka client of its own
//! cluster, with the login of its user.
//!
//! - `ui/`: the web UI
//! - `records/`: records over HTTP
//! - `registry/`: the REST API of the schema registry
//! - `shared/`: logins, connections to the brokers, and the guards against foreign web sites

#![forbid(unsafe_code)]

pub mod records;
pub mod registry;
pub mod shared;
pub mod ui;

use hutong_node::config::Config;
use hutong_node::http::start_on_demand;
use hutong_node::start::node::Started;
use shared::entrance::Entrance;

/// Starts the web UI, records over HTTP and the schema registry, as far as the node has them.
pub fn serve(config: &Config, node: Started) {
    let entrance = || Entrance::new(config, &node);
    let page = ui::server(config, entrance());
    let for_rest = entrance();
    let for_registry = entrance();
    let rest = node.rest.and_then(|listener| records::server(config, listener, for_rest));
    let registry = node.registry.and_then(|port| registry::server(config, port, for_registry));
    let servers = [page, rest, registry].into_iter().flatten().collect();
    if let Err(error) = start_on_demand(servers, node.stop) {
        tracing::warn!("no thread starts for the ports with HTTP: {error}");
    }
}
