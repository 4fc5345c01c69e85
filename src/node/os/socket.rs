//! Sockets for tasks. They are read and written with ordinary system calls. The executor is only
//! used to wait for them.

use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::errno::Errno;
use nix::libc::{POLLIN, POLLOUT};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, SockaddrStorage, accept4, connect, getsockopt,
    recv, send, sendmsg, socket, sockopt,
};

use super::executor::{self, Op, Timer};

/// One direction of a socket.
#[derive(Default)]
struct Direction {
    waiting: Option<Op<()>>,
    /// Whether the next attempt would have to wait.
    drained: bool,
}

impl Direction {
    /// Calls `act` whenever it may succeed, until it no longer says that it would have to wait.
    fn poll<T>(
        &mut self,
        context: &mut Context<'_>,
        socket: &impl AsRawFd,
        events: i16,
        mut act: impl FnMut() -> nix::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            if self.drained && self.waiting.is_none() {
                self.waiting = Some(executor::ready(socket.as_raw_fd(), events));
            }
            if let Some(waiting) = &mut self.waiting {
                let (seen, ()) = ready!(Future::poll(Pin::new(waiting), context));
                self.waiting = None;
                self.drained = false;
                seen?;
            }
            match act() {
                Err(Errno::EAGAIN) => self.drained = true,
                Err(Errno::EINTR) => {}
                done => return Poll::Ready(done.map_err(io::Error::from)),
            }
        }
    }
}

/// A connection.
pub struct Stream {
    socket: TcpStream,
    reading: Direction,
    writing: Direction,
}

impl Stream {
    /// Wraps a connected, non-blocking socket.
    pub fn new(socket: OwnedFd) -> Stream {
        let socket = TcpStream::from(socket);
        Stream { socket, reading: Direction::default(), writing: Direction::default() }
    }

    /// Connects, but waits no longer than `timeout`.
    ///
    /// # Errors
    /// The system's error, or a timeout.
    pub async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<Stream> {
        let family = if address.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(family, SockType::Stream, flags, None)?;
        match connect(socket.as_raw_fd(), &SockaddrStorage::from(address)) {
            Ok(()) => {}
            Err(Errno::EINPROGRESS) => {
                let answered = async {
                    executor::ready(socket.as_raw_fd(), POLLOUT).await.0?;
                    Ok(())
                };
                let too_late = async {
                    Timer::after(timeout).await;
                    Err(io::Error::from(io::ErrorKind::TimedOut))
                };
                futures_lite::future::or(answered, too_late).await?;
                match getsockopt(&socket, sockopt::SocketError)? {
                    0 => {}
                    error => return Err(io::Error::from_raw_os_error(error)),
                }
            }
            Err(error) => return Err(error.into()),
        }
        Ok(Stream::new(socket))
    }

    /// The socket itself.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// The socket alone, which can go to another thread. Nothing may wait for it.
    pub(crate) fn into_socket(self) -> OwnedFd {
        self.socket.into()
    }

    /// Reads the available bytes. Zero bytes mean the end of the stream.
    pub fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let socket = &self.socket;
        let read = ready!(self.reading.poll(context, socket, POLLIN, || {
            recv(socket.as_raw_fd(), into, MsgFlags::MSG_DONTWAIT)
        }))?;
        // If the buffer isn't full, there is nothing more to read now.
        self.reading.drained = read > 0 && read < into.len();
        Poll::Ready(Ok(read))
    }

    /// Whether the last read has left nothing in the socket.
    pub fn is_drained(&self) -> bool {
        self.reading.drained
    }

    /// The next byte, which stays in the socket. The end of the stream is an error.
    pub(crate) fn poll_peek(&mut self, context: &mut Context<'_>) -> Poll<io::Result<u8>> {
        let socket = &self.socket;
        let mut byte = [0];
        let read = ready!(self.reading.poll(context, socket, POLLIN, || {
            recv(socket.as_raw_fd(), &mut byte, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_PEEK)
        }))?;
        Poll::Ready(if read > 0 { Ok(byte[0]) } else { Err(io::ErrorKind::UnexpectedEof.into()) })
    }

    /// Writes as much as the socket accepts.
    pub fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let socket = &self.socket;
        let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
        self.writing.poll(context, socket, POLLOUT, || match pieces {
            // The kernel needn't copy a header and a list of pieces for this call.
            [only] => send(socket.as_raw_fd(), only, flags),
            _ => sendmsg::<()>(socket.as_raw_fd(), pieces, &[], flags, None),
        })
    }
}

/// A socket that clients connect to.
pub struct Listener {
    socket: OwnedFd,
    coming: Direction,
}

impl Listener {
    /// Wraps a listening, non-blocking socket.
    pub fn new(socket: OwnedFd) -> Listener {
        Listener { socket, coming: Direction::default() }
    }

    /// Accepts the next client.
    pub(crate) fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        let socket = &self.socket;
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = ready!(self.coming.poll(context, socket, POLLIN, || {
            match accept4(socket.as_raw_fd(), flags) {
                // The client was gone before it was accepted.
                Err(Errno::ECONNABORTED) => Err(Errno::EINTR),
                accepted => accepted,
            }
        }))?;
        // SAFETY: the kernel has just given us this descriptor.
        Poll::Ready(Ok(Stream::new(unsafe { OwnedFd::from_raw_fd(fd) })))
    }
}
