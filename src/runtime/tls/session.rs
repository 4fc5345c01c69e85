//! One end of a TLS connection, without a socket. It opens and seals records.
//!
//! rustls would read a socket 4 KiB at a time. So records are received in large pieces into one
//! buffer for each thread, and rustls gets them from there.

use std::cell::RefCell;
use std::fmt;
use std::io::{self, BufRead, ErrorKind, IoSlice, Read, Write};

use rustls::{Connection, HandshakeKind};

use super::mistakes::{explain, mistake};

/// A full record with its header and tag, rounded up.
pub(super) const RECORD_BYTES: usize = 17 << 10;
/// The most bytes that are received at once. Their plain text fits into a shard's read buffer
/// behind an incomplete frame, so nothing has to be kept for the next read.
const RECEIVE_BYTES: usize = 10 * RECORD_BYTES;
/// The most plain text that is sealed before the socket has taken it.
const SEAL_BYTES: usize = 256 << 10;

thread_local! {
    static RECEIVED: RefCell<Box<[u8]>> = RefCell::new(vec![0; RECEIVE_BYTES].into());
}

/// The keys and the unfinished records of a connection. A mistake of the other side is an error of
/// the kind `InvalidData`, with a sentence.
pub struct Session {
    pub(super) tls: Box<Connection>,
    /// Received bytes whose plain text had no room yet.
    unopened: Vec<u8>,
    /// Whether the other side has said that it sends no more.
    has_ended: bool,
}

impl Session {
    pub(super) fn new(tls: impl Into<Connection>) -> Session {
        let mut tls = Box::new(tls.into());
        tls.set_buffer_limit(Some(SEAL_BYTES));
        Session { tls, unopened: Vec::new(), has_ended: false }
    }

    /// Whether the handshake is still under way.
    pub fn is_handshaking(&self) -> bool {
        self.tls.is_handshaking()
    }

    /// Whether the handshake has continued an earlier session.
    pub fn is_resumed(&self) -> bool {
        self.tls.handshake_kind() == Some(HandshakeKind::Resumed)
    }

    /// The names of the cipher suite and the key exchange, once they are agreed.
    pub fn algorithms(&self) -> Option<String> {
        let suite = self.tls.negotiated_cipher_suite()?.suite();
        Some(format!("{suite:?} with {:?}", self.tls.negotiated_key_exchange_group()?.name()))
    }

    /// Whether sealed bytes wait for [`Session::send`].
    pub fn wants_write(&self) -> bool {
        self.tls.wants_write()
    }

    /// Takes received bytes of the handshake, and appends the reply or an alert to `reply`. Bytes
    /// behind the handshake are kept for the first read.
    pub fn shake(&mut self, mut wire: &[u8], reply: &mut Vec<u8>) -> io::Result<()> {
        let mut result = self.process();
        while result.is_ok() && self.is_handshaking() && !wire.is_empty() {
            result = self.feed(&mut wire);
        }
        self.unopened.extend_from_slice(wire);
        self.send(reply)?;
        result
    }

    /// Reads plain text, and calls `receive` until there is some. Zero bytes mean the end. Many
    /// clients close without a word, so that is no error: frames show whether something is missing.
    pub fn read(
        &mut self,
        into: &mut [u8],
        mut receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let unopened = std::mem::take(&mut self.unopened);
        let mut filled = self.open_into(&unopened, into)?;
        let wanted = (into.len() + RECORD_BYTES).min(RECEIVE_BYTES);
        RECEIVED.with_borrow_mut(|wire| {
            while filled == 0 && !self.has_ended && !into.is_empty() {
                match receive(&mut wire[..wanted])? {
                    0 => break,
                    received => filled = self.open_into(&wire[..received], into)?,
                }
            }
            Ok(filled)
        })
    }

    /// Opens records until `into` is full, and keeps the rest of `wire`.
    fn open_into(&mut self, mut wire: &[u8], into: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        loop {
            // The only error is that there is no plain text yet.
            filled += self.tls.reader().read(&mut into[filled..]).unwrap_or(0);
            if filled == into.len() || wire.is_empty() {
                self.unopened.extend_from_slice(wire);
                return Ok(filled);
            }
            self.feed(&mut wire)?;
        }
    }

    /// Takes received bytes, also of the handshake, and gives all their plain text to `plain`.
    pub fn open(&mut self, wire: &[u8], mut plain: impl FnMut(&[u8])) -> io::Result<()> {
        let unopened = std::mem::take(&mut self.unopened);
        for mut wire in [&unopened[..], wire] {
            loop {
                let mut reader = self.tls.reader();
                while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                    let bytes = chunk.len();
                    plain(chunk);
                    reader.consume(bytes);
                }
                if wire.is_empty() {
                    break;
                }
                self.feed(&mut wire)?;
            }
        }
        Ok(())
    }

    /// Gives rustls the first bytes of `wire`, which must not be empty.
    fn feed(&mut self, wire: &mut &[u8]) -> io::Result<()> {
        if self.tls.read_tls(wire)? == 0 {
            // Whatever follows the other side's last word doesn't count.
            *wire = &[];
        }
        self.process()
    }

    fn process(&mut self) -> io::Result<()> {
        let state = self.tls.process_new_packets().map_err(|error| mistake(explain(&error)))?;
        self.has_ended = state.peer_has_closed();
        Ok(())
    }

    /// Gives back the memory of the last record. rustls only does that when it begins a read.
    pub fn rest(&mut self) {
        let _ = self.tls.read_tls(&mut NothingYet);
    }

    /// Joins the first bytes of `pieces` into full records. Returns how many it has taken.
    pub fn write(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.tls.writer().write_vectored(pieces)
    }

    /// Seals all of `plain`, and appends everything that waits to be sent to `wire`. During the
    /// handshake, `plain` is held back.
    pub fn seal(&mut self, plain: &[u8], wire: &mut Vec<u8>) -> io::Result<()> {
        self.tls.set_buffer_limit(None);
        let sealed = self.tls.writer().write_all(plain);
        self.tls.set_buffer_limit(Some(SEAL_BYTES));
        sealed.and_then(|()| self.send(wire))
    }

    /// Writes all sealed bytes. After an error, the rest of them still wait.
    pub fn send(&mut self, to: &mut dyn Write) -> io::Result<()> {
        while self.tls.wants_write() {
            if self.tls.write_tls(to)? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    /// Seals the record that says that this side sends no more.
    pub fn close(&mut self) {
        self.tls.send_close_notify();
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

/// A source without bytes that hasn't ended.
struct NothingYet;

impl Read for NothingYet {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }
}
