//! The web UI, which `hutong serve` runs beside the node. Options and messages call it the *page*,
//! and a person who uses it is a *visitor*.
//!
//! The web UI is a Kafka client of its own cluster, with the credentials of its visitor. So the
//! brokers' ACLs decide what it shows and what it may change. `site` routes requests, `admission`
//! and `sessions` connect a visitor to the cluster, `api` makes the answers within `limits`,
//! `schemas` reaches the schema registry, `audit` logs changes, and the folder `web` has the files
//! that the browser runs.

mod admission;
mod api;
mod assets;
mod audit;
mod form;
pub mod limits;
mod problem;
mod schemas;
mod sessions;
mod site;

use crate::shared::entrance::Entrance;
use hutong_node::config::Config;
use hutong_node::http::Server;
use hutong_node::net::wildcard;

/// Binds the port of the web UI, unless it is turned off. If that fails, the node logs a warning
/// and runs without it.
pub(crate) fn server(config: &Config, entrance: Entrance) -> Option<Server> {
    let page = config.page.clone()?;
    let scheme = if config.security.page.is_some() { "https" } else { "http" };
    match wildcard::listen(page.address).and_then(|port| Ok((port.local_addr()?, port))) {
        Ok((address, port)) => {
            tracing::info!("web UI at {scheme}://{address}/");
            Some(Server::new("page", port, || site::WebUi::new(page, entrance)))
        }
        Err(error) => {
            tracing::warn!(
                "no web UI at {}: {error}. Choose another address with --page, or give --no-page",
                page.address
            );
            None
        }
    }
}
