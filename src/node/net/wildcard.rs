//! Binds `[::]` so that it means all addresses on any machine.
//!
//! A socket at `[::]` takes connections by IPv6 and by IPv4. But a kernel without IPv6 can't make
//! one. The image and the chart must work there too, with the same options.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};

/// The address to bind for the `wanted` one. It only differs for `[::]` on a kernel without IPv6.
pub(super) fn bindable(wanted: SocketAddr) -> SocketAddr {
    bindable_if(wanted, || {
        let made = socket(AddressFamily::Inet6, SockType::Stream, SockFlag::SOCK_CLOEXEC, None);
        !matches!(made, Err(Errno::EAFNOSUPPORT))
    })
}

fn bindable_if(wanted: SocketAddr, has_ipv6: impl FnOnce() -> bool) -> SocketAddr {
    if wanted.ip() == Ipv6Addr::UNSPECIFIED && !has_ipv6() {
        return (Ipv4Addr::UNSPECIFIED, wanted.port()).into();
    }
    wanted
}

/// Listens at an address, for the metrics or the web UI.
///
/// # Errors
/// If the address is in use, or doesn't belong to this machine.
pub fn listen(wanted: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(bindable(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_all_addresses_fall_back_to_ipv4() {
        for (wanted, has_ipv6, bound) in [
            ("[::]:9", true, "[::]:9"),
            ("[::]:9", false, "0.0.0.0:9"),
            ("[::1]:9", false, "[::1]:9"),
        ] {
            assert_eq!(bindable_if(wanted.parse().unwrap(), || has_ipv6).to_string(), bound);
        }
    }
}
