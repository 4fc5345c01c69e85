//! The TCP socket to the endpoint of `--post`.
//!
//! It receives while it sends, since a server may answer before it has read the request, and then
//! close the connection or stop reading (RFC 9112, section 9.5). A job may take any time, so only
//! TCP keepalive can tell a slow server from one that has vanished.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{setsockopt, sockopt};

/// The seconds of silence after which TCP sends its first keepalive probe.
const KEEPALIVE_IDLE: u32 = 10;
/// The seconds between two keepalive probes.
const KEEPALIVE_INTERVAL: u32 = 5;
const KEEPALIVE_PROBES: u32 = 4;
/// A connection is dead when the other host has acknowledged nothing for this many milliseconds.
const DEAD_MS: u32 = 1000 * (KEEPALIVE_IDLE + KEEPALIVE_PROBES * KEEPALIVE_INTERVAL);
/// The size of a request that the endpoint's kernel acknowledges even while a busy server doesn't
/// read it. For a larger request, `TCP_USER_TIMEOUT` is turned off, and only the system's limit on
/// retransmissions applies.
const WINDOW_BYTES: usize = 32 << 10;

pub struct Socket {
    /// It is shared with the thread that may abort the request.
    pub stream: Arc<TcpStream>,
    /// The rest of the request, which the kernel hasn't taken yet.
    unsent: Bytes,
    /// Why the rest of the request can't be sent. The server may have answered all the same.
    send_failure: Option<ErrorKind>,
}

impl Socket {
    pub fn new(stream: TcpStream) -> io::Result<Socket> {
        setsockopt(&stream, sockopt::KeepAlive, &true)?;
        setsockopt(&stream, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE)?;
        setsockopt(&stream, sockopt::TcpKeepInterval, &KEEPALIVE_INTERVAL)?;
        setsockopt(&stream, sockopt::TcpKeepCount, &KEEPALIVE_PROBES)?;
        stream.set_nonblocking(true)?;
        Ok(Socket { stream: Arc::new(stream), unsent: Bytes::new(), send_failure: None })
    }

    /// Begins to send a request. Its rest is sent while the answer is read.
    pub fn begin(&mut self, request: Bytes) -> io::Result<()> {
        let dead_ms = if request.len() > WINDOW_BYTES { 0 } else { DEAD_MS };
        setsockopt(&*self.stream, sockopt::TcpUserTimeout, &dead_ms)?;
        self.unsent = request;
        self.send_some();
        Ok(())
    }

    /// Waits until the rest of the request is sent, or can't be.
    pub fn finish_sending(&mut self) -> io::Result<()> {
        while self.is_sending() {
            self.wait_for(PollFlags::POLLOUT)?;
            self.send_some();
        }
        Ok(())
    }

    /// Whether the last request was sent completely, and the server has neither closed the
    /// connection nor sent any more.
    pub fn is_idle(&self) -> bool {
        self.unsent.is_empty()
            && self.stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    fn is_sending(&self) -> bool {
        !self.unsent.is_empty() && self.send_failure.is_none()
    }

    /// Sends as much as the kernel takes without waiting.
    fn send_some(&mut self) {
        while self.is_sending() {
            match (&*self.stream).write(&self.unsent) {
                Ok(sent) => self.unsent.advance(sent),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => self.send_failure = Some(error.kind()),
            }
        }
    }

    fn wait_for(&self, events: PollFlags) -> io::Result<()> {
        match poll(&mut [PollFd::new(self.stream.as_fd(), events)], PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            match ((&*self.stream).read(into), self.send_failure) {
                (Err(error), _) if error.kind() == ErrorKind::WouldBlock => {}
                // The kernel reports a reset only once. If a write got it, a read finds what looks
                // like an orderly end. After a real one, writes fail with a broken pipe instead.
                (Ok(0), Some(kind)) if kind != ErrorKind::BrokenPipe => return Err(kind.into()),
                (read, _) => return read,
            }
            let room = if self.is_sending() { PollFlags::POLLOUT } else { PollFlags::empty() };
            self.wait_for(PollFlags::POLLIN | room)?;
            self.send_some();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener};

    use nix::sys::socket::getsockopt;

    use super::*;

    /// A socket, and the server's end of its connection.
    fn connected() -> (Socket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (Socket::new(stream).unwrap(), listener.accept().unwrap().0)
    }

    #[test]
    fn a_silent_host_is_given_up_but_not_a_server_that_reads_a_large_request_late() {
        let (mut socket, _server) = connected();
        assert!(getsockopt(&*socket.stream, sockopt::KeepAlive).unwrap());
        for (bytes, ms) in [(100, 30_000), (WINDOW_BYTES + 1, 0), (100, 30_000)] {
            socket.begin(vec![0; bytes].into()).unwrap();
            assert_eq!(getsockopt(&*socket.stream, sockopt::TcpUserTimeout), Ok(ms));
        }
    }

    #[test]
    fn an_early_answer_outlasts_a_failed_write_and_a_reset_is_not_its_end() {
        for ends_in_order in [true, false] {
            let (mut socket, mut server) = connected();
            setsockopt(&*socket.stream, sockopt::SndBuf, &4096).unwrap();
            socket.begin(vec![0; 16 << 20].into()).unwrap();
            server.read_exact(&mut [0]).unwrap();
            server.write_all(b"early").unwrap();
            if ends_in_order {
                server.shutdown(Shutdown::Write).unwrap();
            }
            drop(server);
            socket.finish_sending().unwrap();
            let mut answer = Vec::new();
            assert_eq!(socket.read_to_end(&mut answer).is_ok(), ends_in_order);
            assert!(answer == b"early" && !socket.is_idle());
        }
    }
}
