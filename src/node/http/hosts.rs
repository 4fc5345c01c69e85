//! The check of the Host header.
//!
//! A foreign site can point its own name at this machine, and then read from a port through the
//! browser of somebody who visits it. Such a request still carries the foreign name.

use std::net::{IpAddr, SocketAddr};

/// Whether a site at `address`, which also has these `names`, answers under this Host header. The
/// port is ignored, since a container or a tunnel may map it.
pub fn is_own(address: SocketAddr, names: &[String], header: &str) -> bool {
    let is_port = |port: &str| port.parse::<u16>().is_ok();
    let host =
        header.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(header, |(host, _)| host);
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    // An IP address in the Host header is accepted, because a foreign site can't point it
    // elsewhere, and behind NAT the node doesn't know its own address.
    let may_be_own = |ip: IpAddr| ip.is_loopback() || !address.ip().is_loopback();
    let is_named = |name: &str| name.eq_ignore_ascii_case(host);
    is_named("localhost")
        || host.parse().is_ok_and(may_be_own)
        || names.iter().any(|name| is_named(name))
}
