//! Sockets for tasks, on top of glommio's TCP streams and listeners.

use std::io::{self, ErrorKind, IoSlice};
use std::mem::ManuallyDrop;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_lite::future::or;
use futures_lite::{AsyncRead, AsyncWrite};
use glommio_ng::net;

use super::closing::close;
use super::system_error;
use super::timer::sleep;
use crate::os::retry::is_transient;

/// A connection.
pub struct Stream {
    /// glommio's stream. It is only missing while the connection is dropped or handed on.
    stream: Option<net::TcpStream>,
    /// The descriptor of `stream` as the standard library's type, which must not close it.
    socket: ManuallyDrop<TcpStream>,
    is_drained: bool,
}

impl Stream {
    /// Wraps a connected, non-blocking socket.
    pub fn new(socket: OwnedFd) -> Stream {
        // SAFETY: the descriptor is a connected socket, and its owner has just given it up.
        Stream::wrap(unsafe { net::TcpStream::from_raw_fd(socket.into_raw_fd()) })
    }

    fn wrap(stream: net::TcpStream) -> Stream {
        // SAFETY: `stream` keeps the descriptor open, and this second owner is never dropped.
        let socket = ManuallyDrop::new(unsafe { TcpStream::from_raw_fd(stream.as_raw_fd()) });
        Stream { stream: Some(stream), socket, is_drained: false }
    }

    /// Wraps a socket that glommio has made. glommio leaves its sockets in blocking mode, in which
    /// a direct use of [`Stream::socket`] could block the thread.
    fn wrap_blocking(stream: net::TcpStream) -> io::Result<Stream> {
        let stream = Stream::wrap(stream);
        stream.socket.set_nonblocking(true)?;
        Ok(stream)
    }

    /// Connects, but waits no longer than `timeout`.
    ///
    /// # Errors
    /// The system's error, or a timeout.
    pub async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<Stream> {
        let connected = async { net::TcpStream::connect(address).await.map_err(system_error) };
        let too_late = async {
            sleep(timeout).await;
            Err(ErrorKind::TimedOut.into())
        };
        Stream::wrap_blocking(or(connected, too_late).await?)
    }

    /// The socket itself.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// The socket alone, which can go to another thread.
    pub(crate) fn into_socket(mut self) -> OwnedFd {
        let stream = self.stream.take().expect("a connection has its stream");
        // SAFETY: glommio has just given the descriptor up.
        unsafe { OwnedFd::from_raw_fd(stream.into_raw_fd()) }
    }

    /// Reads the available bytes. Zero bytes mean the end of the stream.
    pub fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let polled = self.stream().poll_read(context, into)?;
        self.is_drained = match polled {
            // If the buffer isn't full, there is nothing more to read now.
            Poll::Ready(read) => read > 0 && read < into.len(),
            Poll::Pending => true,
        };
        polled.map(Ok)
    }

    /// Whether the last read has left nothing in the socket.
    pub fn is_drained(&self) -> bool {
        self.is_drained
    }

    /// The next byte, which stays in the socket. The end of the stream is an error.
    pub(crate) fn poll_peek(&mut self, context: &mut Context<'_>) -> Poll<io::Result<u8>> {
        // On Linux, a read of no bytes waits until the socket has bytes or has ended.
        ready!(self.poll_read(context, &mut []))?;
        let mut byte = [0];
        let read = self.socket.peek(&mut byte)?;
        Poll::Ready(if read > 0 { Ok(byte[0]) } else { Err(ErrorKind::UnexpectedEof.into()) })
    }

    /// Writes as much as the socket accepts.
    pub fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(context, pieces)
    }

    fn stream(&mut self) -> Pin<&mut net::TcpStream> {
        Pin::new(self.stream.as_mut().expect("a connection has its stream"))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(stream) = self.stream.take() {
            close(stream);
        }
    }
}

/// A socket that clients connect to.
pub struct Listener {
    listener: net::TcpListener,
}

impl Listener {
    /// Wraps a listening, non-blocking socket.
    pub fn new(socket: OwnedFd) -> Listener {
        // SAFETY: the descriptor is a listening socket, and its owner has just given it up.
        Listener { listener: unsafe { net::TcpListener::from_raw_fd(socket.into_raw_fd()) } }
    }

    /// Accepts the next client.
    pub(crate) fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        loop {
            match ready!(self.listener.poll_accept(context)).map_err(system_error) {
                // The client was gone before it was accepted.
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) if is_transient(&error) => {}
                accepted => return Poll::Ready(accepted.and_then(Stream::wrap_blocking)),
            }
        }
    }
}
