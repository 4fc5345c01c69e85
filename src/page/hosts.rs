//! The check of the Host header.
//!
//! A foreign site can point its own name at this machine, and then read the page through the
//! browser of somebody who visits it. Such a request still carries the foreign name.

use std::net::IpAddr;

use hutong_node::config::PageConfig;

/// Whether the page answers under this Host header. The port doesn't count, since a container or a
/// tunnel may map it.
pub fn is_own(page: &PageConfig, header: &str) -> bool {
    let is_port = |port: &str| port.parse::<u16>().is_ok();
    let host = header.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(header, |it| it.0);
    let host = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
    let host = host.to_ascii_lowercase();
    // An address can't be pointed elsewhere, and behind NAT the node doesn't know its own.
    let may_be_own = |ip: IpAddr| ip.is_loopback() || !page.address.ip().is_loopback();
    host == "localhost" || page.hosts.contains(&host) || host.parse().is_ok_and(may_be_own)
}
