//! The web UI, which `hutong serve` runs beside the node. Options and messages call it the *page*,
//! and a person who uses it is a *visitor*.
//!
//! The web UI is a Kafka client of its own cluster, with the credentials of its visitor. So the
//! brokers' ACLs decide what it shows and what it may change. `site` routes requests, `entrance`
//! and `sessions` connect a visitor to the cluster, `api` makes the answers within `limits`,
//! `audit` logs changes, and the folder `web` has the files that the browser runs.

mod api;
mod assets;
mod audit;
mod entrance;
mod form;
mod hosts;
pub mod limits;
mod problem;
mod schemas;
mod sessions;
mod site;

use std::io;
use std::net::SocketAddr;

use hutong_node::config::{Config, PageConfig};
use hutong_node::http;
use hutong_node::net::wildcard;
use hutong_node::start::node::Started;

/// Starts the web UI, unless it is turned off. If it can't start, the node logs a warning and runs
/// without it.
pub(crate) fn start(config: &Config, node: Started) {
    let Some(page) = &config.page else { return };
    let scheme = if config.security.page.is_some() { "https" } else { "http" };
    match serve(config, page, node) {
        Ok(address) => tracing::info!("page at {scheme}://{address}/"),
        Err(error) => tracing::warn!(
            "no page at {}: {error}. Choose another address with --page, or give --no-page",
            page.address
        ),
    }
}

fn serve(config: &Config, page: &PageConfig, node: Started) -> io::Result<SocketAddr> {
    let listener = wildcard::listen(page.address)?;
    let address = listener.local_addr()?;
    let entrance = entrance::Entrance::new(config, node);
    http::start("page", listener, site::Page::new(page.clone(), entrance))?;
    Ok(address)
}
