//! One end of a TLS connection after its handshake, without a socket.
//!
//! rustls encrypts and decrypts all records. A record layer of our own would copy each byte less
//! often. But this way the rules of TLS stay with a library that many others check.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};

use rustls::{Connection, ContentType, Error, HandshakeKind, PeerMisbehaved, ProtocolVersion};

use super::mistakes::{explained, mistake};
use super::records::{RECORD_BYTES_MAX, hand_over, whole_record};
use hutong_protocol::limits::{
    TLS_DATA_BYTES_PER_KEY_MIN, TLS_KEY_UPDATES_IN_A_READ_MAX, TLS_SENT_BYTES_PER_KEY_MAX,
};

/// The most bytes of records that one read receives.
const RECEIVE_BYTES: usize = 4 << 20;
/// The most bytes of plain text that one write encrypts.
const SEAL_BYTES: usize = 256 << 10;
const KEY_IS_WORN: &str = "its key has sealed as many records as is safe, and TLS 1.2 can't \
    change keys: connect again, or use TLS 1.3";

thread_local! {
    /// The buffer into which all TLS sessions of a thread receive their records. It grows to the
    /// largest read.
    static WIRE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// A connection of rustls, and the bytes on their way in and out of it. A mistake of the other side
/// is an error of the kind `InvalidData`, with a sentence.
pub struct Session {
    tls: Box<Connection>,
    /// The first bytes of a record, or whatever has come right behind the handshake.
    unopened: Vec<u8>,
    /// Plain text for which the last read had no room.
    unread: VecDeque<u8>,
    /// The error of the first invalid TLS record. Nothing that follows that record is trusted.
    failure: Option<Box<Error>>,
    /// How many records of the current read have brought no data.
    records_without_data: usize,
    unsent: usize,
    /// How many bytes this side's current key has encrypted. The key is changed when they reach a
    /// limit.
    key_bytes: u64,
    pub(super) key_bytes_max: u64,
    /// Whether the other side has said that it sends no more.
    has_ended: bool,
    /// Whether this side has written its `close_notify` alert.
    is_closed: bool,
}

impl Session {
    pub(super) fn new(tls: Box<Connection>, unopened: Vec<u8>) -> Session {
        Session {
            tls,
            unopened,
            unread: VecDeque::new(),
            failure: None,
            records_without_data: 0,
            unsent: 0,
            key_bytes: 0,
            key_bytes_max: TLS_SENT_BYTES_PER_KEY_MAX,
            has_ended: false,
            is_closed: false,
        }
    }

    /// Whether the handshake has continued an earlier session.
    pub fn is_resumed(&self) -> bool {
        self.tls.handshake_kind() == Some(HandshakeKind::Resumed)
    }

    /// The names of the cipher suite and the key exchange. A resumed session may have none.
    pub fn algorithms(&self) -> Option<String> {
        let suite = self.tls.negotiated_cipher_suite()?.suite();
        Some(format!("{suite:?} with {:?}", self.tls.negotiated_key_exchange_group()?.name()))
    }

    /// How many encrypted bytes from [`Session::write`] are waiting for [`Session::send`].
    pub fn unsent(&self) -> usize {
        self.unsent
    }

    /// Reads plain text, and calls `receive` until there is some. Zero bytes mean the end of the
    /// connection. Many clients close without a `close_notify`, so that is no error: Kafka's
    /// framing shows whether something is missing.
    ///
    /// If `into` has at least [`RECORD_BYTES_MAX`], no received plain text is held back.
    pub fn read(
        &mut self,
        into: &mut [u8],
        receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if self.unread.is_empty() && !into.is_empty() {
            if into.len() >= RECORD_BYTES_MAX {
                return self.fill(into, receive);
            }
            let mut room = [0; RECORD_BYTES_MAX];
            let filled = self.fill(&mut room, receive)?;
            let mut plain = &room[..filled];
            let read = plain.read(into)?;
            self.unread.extend(plain);
            return Ok(read);
        }
        let read = self.unread.read(into)?;
        if self.unread.is_empty() {
            self.unread = VecDeque::new();
        }
        Ok(read)
    }

    /// Receives TLS records and decrypts them into `into`. It receives no more bytes than `into`
    /// has room for, so all their plain text fits.
    fn fill(
        &mut self,
        into: &mut [u8],
        receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let bytes = into.len().min(RECEIVE_BYTES);
        WIRE.with_borrow_mut(|wire| {
            wire.resize(wire.len().max(bytes), 0);
            self.fill_through(&mut wire[..bytes], into, receive)
        })
    }

    fn fill_through(
        &mut self,
        wire: &mut [u8],
        into: &mut [u8],
        mut receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        self.records_without_data = 0;
        while self.failure.is_none() && !self.has_ended && !self.is_closed {
            let kept = self.unopened.len().min(wire.len());
            let mut end = kept;
            if matches!(whole_record(&self.unopened), Ok(None)) {
                match receive(&mut wire[kept..])? {
                    0 => break,
                    received => end += received,
                }
            }
            wire[..kept].copy_from_slice(&self.unopened[..kept]);
            let mut filled = 0;
            match self.open(&wire[..end], into, &mut filled) {
                Ok(used) => self.unopened = [&wire[used..end], &self.unopened[kept..]].concat(),
                Err(error) => self.failure = Some(Box::new(error)),
            }
            // The data of the valid TLS records before an invalid one is still returned, as it
            // would have been if it had arrived earlier.
            if filled > 0 {
                return Ok(filled);
            }
        }
        let Some(error) = self.failure.as_deref().cloned() else { return Ok(0) };
        self.close();
        Err(explained(error))
    }

    /// Decrypts the complete TLS records in `wire`, appends their data to `into`, and adds its size
    /// to `filled`. Returns how many bytes of `wire` were used.
    fn open(&mut self, wire: &[u8], into: &mut [u8], filled: &mut usize) -> Result<usize, Error> {
        let mut used = 0;
        // Any bytes after the other side's `close_notify` are ignored.
        while !self.has_ended
            && let Some(bytes) = whole_record(&wire[used..])?
        {
            // A renegotiation is refused here. rustls would answer it with a warning, but the
            // reading side never sends anything.
            if let got_type @ ContentType::Handshake = wire[used].into() {
                return Err(Error::InappropriateMessage { expect_types: Vec::new(), got_type });
            }
            self.has_ended = hand_over(&mut self.tls, &wire[used..used + bytes])?.peer_has_closed();
            // Reading from rustls only fails if it has no plain text, so an error counts as 0
            // bytes.
            let plain = self.tls.reader().read(&mut into[*filled..]).unwrap_or(0);
            used += bytes;
            *filled += plain;
            // TLS records without data are counted here, because rustls only limits consecutive key
            // updates, and an empty record resets its count.
            self.records_without_data += usize::from(plain == 0 && !self.has_ended);
            let earned = *filled / TLS_DATA_BYTES_PER_KEY_MIN;
            if self.records_without_data > TLS_KEY_UPDATES_IN_A_READ_MAX + earned {
                return Err(PeerMisbehaved::TooManyKeyUpdateRequests.into());
            }
        }
        Ok(used)
    }

    /// Encrypts the first bytes of `pieces` into TLS records, which wait for [`Session::send`].
    /// Returns how many bytes it has taken.
    pub fn write(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.is_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        self.seal(pieces).inspect_err(|_| self.close())
    }

    fn seal(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let is_tls13 = self.tls.protocol_version() == Some(ProtocolVersion::TLSv1_3);
        if is_tls13 && self.key_bytes >= self.key_bytes_max {
            self.tls.refresh_traffic_keys().map_err(explained)?;
            self.key_bytes = 0;
        }
        let waiting = self.count_unsent()?;
        self.tls.set_buffer_limit(Some(waiting + SEAL_BYTES));
        // A sound connection only refuses to write when its key is used up.
        let taken = self.tls.writer().write_vectored(pieces).map_err(|_| mistake(KEY_IS_WORN))?;
        self.key_bytes += taken as u64;
        self.unsent = self.count_unsent()?;
        Ok(taken)
    }

    /// Asks rustls how many encrypted bytes wait to be sent. This processes no input, since no
    /// received record is ever left in rustls.
    fn count_unsent(&mut self) -> io::Result<usize> {
        Ok(self.tls.process_new_packets().map_err(explained)?.tls_bytes_to_write())
    }

    /// Writes all encrypted bytes to `to`. After an error, the unwritten ones stay queued.
    pub fn send(&mut self, to: &mut dyn Write) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(to)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                sent => self.unsent = self.unsent.saturating_sub(sent),
            }
        }
        Ok(())
    }

    /// Queues the `close_notify` alert, which says that this side sends no more. After a protocol
    /// error of the other side, rustls's own alert is sent instead, if there is one.
    pub fn close(&mut self) {
        if !std::mem::replace(&mut self.is_closed, true) && self.failure.is_none() {
            self.tls.send_close_notify();
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
