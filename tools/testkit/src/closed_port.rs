//! A port of the loopback that refuses connections.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

/// Nobody listens on this port, and no other test gets it while this value lives.
///
/// It is the port of a connected client. The port of a dropped listener wouldn't do: another test
/// may get it, or may have forked a child that keeps the listener open for a moment.
#[derive(Debug)]
pub struct ClosedPort {
    client: TcpStream,
    /// Without it, the kernel would reset the client and free its port.
    _listener: TcpListener,
}

impl ClosedPort {
    pub fn reserve() -> ClosedPort {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        ClosedPort { client, _listener: listener }
    }

    pub fn address(&self) -> SocketAddr {
        self.client.local_addr().unwrap()
    }
}
