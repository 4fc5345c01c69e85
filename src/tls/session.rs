//! One end of a TLS connection after its handshake, without a socket.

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
/// The most plain text that one write seals.
const SEAL_BYTES: usize = 256 << 10;
const KEY_IS_WORN: &str = "its key has sealed as many records as is safe, and TLS 1.2 can't \
    change keys: connect again, or use TLS 1.3";

thread_local! {
    /// Where all sessions of a thread receive their records. It grows to the largest read.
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
    /// Once a record was wrong, nothing behind it is trusted.
    failure: Option<Box<Error>>,
    /// How many records of the current read have brought no data.
    records_without_data: usize,
    unsent: usize,
    /// How many plain bytes this side's key has sealed, and after how many it is changed.
    key_bytes: u64,
    pub(super) key_bytes_max: u64,
    /// Whether the other side has said that it sends no more.
    has_ended: bool,
    /// Whether this side's last record is sealed.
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

    /// How many sealed bytes of [`Session::write`] wait for [`Session::send`].
    pub fn unsent(&self) -> usize {
        self.unsent
    }

    /// Reads plain text, and calls `receive` until there is some. Zero bytes mean the end. Many
    /// clients close without a word, so that is no error: frames show whether something is missing.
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

    /// Receives no more bytes than `into` has, where any record fits. So all their plain text does.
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
            // The records before a wrong one count, as they would have in an earlier read.
            if filled > 0 {
                return Ok(filled);
            }
        }
        let Some(error) = self.failure.as_deref().cloned() else { return Ok(0) };
        self.close();
        Err(explained(error))
    }

    /// Opens the whole records of `wire`, joins their data in `into`, and counts it in `filled`.
    /// Returns how many bytes the records had.
    fn open(&mut self, wire: &[u8], into: &mut [u8], filled: &mut usize) -> Result<usize, Error> {
        let mut used = 0;
        // Whatever follows the other side's last word doesn't count.
        while !self.has_ended
            && let Some(bytes) = whole_record(&wire[used..])?
        {
            // rustls would answer a renegotiation with a warning, which no reader sends.
            if let got_type @ ContentType::Handshake = wire[used].into() {
                return Err(Error::InappropriateMessage { expect_types: Vec::new(), got_type });
            }
            self.has_ended = hand_over(&mut self.tls, &wire[used..used + bytes])?.peer_has_closed();
            // The only error says that there is no plain text.
            let plain = self.tls.reader().read(&mut into[*filled..]).unwrap_or(0);
            (used, *filled) = (used + bytes, *filled + plain);
            // rustls only counts key updates in a row, and an empty record begins a new row.
            self.records_without_data += usize::from(plain == 0 && !self.has_ended);
            let earned = *filled / TLS_DATA_BYTES_PER_KEY_MIN;
            if self.records_without_data > TLS_KEY_UPDATES_IN_A_READ_MAX + earned {
                return Err(PeerMisbehaved::TooManyKeyUpdateRequests.into());
            }
        }
        Ok(used)
    }

    /// Seals the first bytes of `pieces` into records, which wait for [`Session::send`]. Returns
    /// how many bytes it has taken.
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

    /// No record waits in rustls, so this only asks for its state.
    fn count_unsent(&mut self) -> io::Result<usize> {
        Ok(self.tls.process_new_packets().map_err(explained)?.tls_bytes_to_write())
    }

    /// Writes all sealed bytes. After an error, the rest of them still wait.
    pub fn send(&mut self, to: &mut dyn Write) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(to)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                sent => self.unsent = self.unsent.saturating_sub(sent),
            }
        }
        Ok(())
    }

    /// Seals the record that says that this side sends no more. After a mistake of the other side,
    /// the alert of rustls takes its place, if there is one.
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
