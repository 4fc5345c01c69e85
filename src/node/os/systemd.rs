//! Tells systemd that the node has started, for a unit with `Type=notify`.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Lets `systemctl start` return. Without systemd it does nothing, and a second call does no harm.
pub(crate) fn tell_started() {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send_ready(&socket) {
        tracing::warn!("can't tell systemd of the start: {error}. Check NOTIFY_SOCKET");
    }
}

fn send_ready(socket: &OsStr) -> io::Result<()> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address).map(drop)
}
