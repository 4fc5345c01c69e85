//! A socket of tokio, in plain text or with TLS.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

use crate::net::transport::{as_poll, as_result};
use hutong_tls::client::ClientStream;
use hutong_tls::records::RECORD_BYTES_MAX;
use hutong_tls::server::{HANDSHAKE_BYTE, Handshake};
use hutong_tls::session::Session;

/// A connection whose TLS handshake, if it has one, is done.
pub struct HttpStream {
    socket: TcpStream,
    session: Option<Session>,
}

impl HttpStream {
    /// Does the server's side of a handshake. A client that begins in plain text gets a stream
    /// without TLS, so that it can be told of its mistake.
    pub(super) async fn accept(
        mut socket: TcpStream,
        handshake: Option<Handshake>,
    ) -> io::Result<HttpStream> {
        let Some(mut handshake) = handshake.map(Box::new) else {
            return Ok(HttpStream { socket, session: None });
        };
        let mut wire = vec![0; RECORD_BYTES_MAX];
        socket.peek(&mut wire[..1]).await?;
        if wire[0] != HANDSHAKE_BYTE {
            return Ok(HttpStream { socket, session: None });
        }
        loop {
            let read = socket.read(&mut wire).await?;
            if read == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            let mut reply = Vec::new();
            let step = handshake.step(&wire[..read], &mut reply);
            // If the handshake has failed, the reply is its alert.
            socket.write_all(&reply).await?;
            if let Some((session, _)) = step? {
                return Ok(HttpStream { socket, session: Some(session) });
            }
        }
    }

    /// Takes over a connection that another thread has made.
    ///
    /// # Errors
    /// If the system can't watch another socket.
    pub fn adopt(stream: ClientStream) -> io::Result<HttpStream> {
        let (socket, session) = stream.into_parts();
        socket.set_nonblocking(true)?;
        Ok(HttpStream { socket: TcpStream::from_std(socket)?, session })
    }

    /// The socket's file descriptor.
    pub fn descriptor(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    pub(super) fn is_tls(&self) -> bool {
        self.session.is_some()
    }

    pub(super) fn into_socket(self) -> TcpStream {
        self.socket
    }
}

impl AsyncRead for HttpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let HttpStream { socket, session } = self.get_mut();
        let Some(session) = session else { return Pin::new(socket).poll_read(context, into) };
        let mut socket = Polled { socket, context };
        let read = session.read(into.initialize_unfilled(), |wire| socket.read(wire));
        as_poll(read).map_ok(|read| into.advance(read))
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(context))?;
        let HttpStream { socket, session } = self.get_mut();
        match session {
            Some(session) => Poll::Ready(session.write(pieces)),
            None => Pin::new(socket).poll_write_vectored(context, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let HttpStream { socket, session } = self.get_mut();
        let Some(session) = session else { return Poll::Ready(Ok(())) };
        as_poll(session.send(&mut Polled { socket, context }))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(session) = &mut self.session {
            session.close();
        }
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

/// A socket as a TLS session uses it. After `WouldBlock`, the task is woken when it can go on.
struct Polled<'a, 'b> {
    socket: &'a mut TcpStream,
    context: &'a mut Context<'b>,
}

impl Read for Polled<'_, '_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut into = ReadBuf::new(into);
        as_result(Pin::new(&mut *self.socket).poll_read(self.context, &mut into))?;
        Ok(into.filled().len())
    }
}

impl Write for Polled<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        as_result(Pin::new(&mut *self.socket).poll_write_vectored(self.context, pieces))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
