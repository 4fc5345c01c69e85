//! The socket of a connection, with or without TLS. Its callers only see and count plain text.

use std::io::{self, ErrorKind, IoSlice, Write};
use std::task::{Context, Poll};

use crate::os::socket::Stream;
use hutong_tls::sender::Sender;
use hutong_tls::session::Session;

/// After this many bytes of TLS records without a wait, other tasks get their turn. TLS records may
/// be mostly padding, so the limits on frames don't bound them.
const RECEIVED_IN_A_ROW_BYTES: usize = 1 << 20;

/// The socket of a connection, with its TLS session if it has one.
pub struct Transport {
    /// The bytes as they are on the wire.
    pub stream: Stream,
    tls: Option<Box<Tls>>,
}

struct Tls {
    session: Session,
    /// How many bytes of plain text are already encrypted, but not yet completely sent.
    sealed: usize,
    received_in_a_row: usize,
}

impl From<Stream> for Transport {
    fn from(stream: Stream) -> Transport {
        Transport { stream, tls: None }
    }
}

impl Transport {
    /// Sends all further bytes through a session whose handshake is done.
    pub fn secure(&mut self, session: Session) {
        self.tls = Some(Box::new(Tls { session, sealed: 0, received_in_a_row: 0 }));
    }

    /// Reads the available bytes. Zero bytes mean the end of the stream.
    #[inline]
    pub(crate) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.tls {
            None => self.stream.poll_read(context, into),
            Some(tls) => as_poll(tls.read(&mut self.stream, context, into)),
        }
    }

    /// Writes the first bytes of `pieces`, and returns how many have left. Until it does, each call
    /// must begin with the same bytes.
    #[inline]
    pub(crate) fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.tls {
            None => self.stream.poll_write(context, pieces),
            Some(tls) => {
                as_poll(tls.write(SocketWriter { stream: &mut self.stream, context }, pieces))
            }
        }
    }

    /// Sends TLS's closing alert, or the alert for a protocol error, if the socket has room.
    pub(crate) fn say_goodbye(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.session.close();
            let _ = tls.session.send(&mut Sender(self.stream.socket()));
        }
    }
}

impl Tls {
    fn read(
        &mut self,
        stream: &mut Stream,
        context: &mut Context<'_>,
        into: &mut [u8],
    ) -> io::Result<usize> {
        let in_a_row = &mut self.received_in_a_row;
        let read = self.session.read(into, |wire| {
            if *in_a_row >= RECEIVED_IN_A_ROW_BYTES {
                context.waker().wake_by_ref();
                return Err(ErrorKind::WouldBlock.into());
            }
            as_result(stream.poll_read(context, wire)).inspect(|received| *in_a_row += received)
        });
        if read.is_err() {
            *in_a_row = 0;
        }
        read
    }

    fn write(&mut self, mut to: SocketWriter<'_, '_>, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.sealed == 0 {
            self.sealed = self.session.write(pieces)?;
        }
        self.session.send(&mut to)?;
        Ok(std::mem::take(&mut self.sealed))
    }
}

/// The adapter through which a TLS session writes to a socket. After `WouldBlock`, the task is
/// woken when the socket has room.
struct SocketWriter<'a, 'b> {
    stream: &'a mut Stream,
    context: &'a mut Context<'b>,
}

impl Write for SocketWriter<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        as_result(self.stream.poll_write(self.context, pieces))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn as_poll<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

pub(crate) fn as_result<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}
