//! One end of a TLS connection after its handshake, without a socket.
//!
//! Records are received into the caller's buffer and opened there. An idle session holds no buffer.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};

use rustls::crypto::cipher::OutboundChunks;
use rustls::{ContentType, Error, NamedGroup};

use super::control::{Control, KEY_UPDATE, alert_for, goodbye};
use super::mistakes::{explained, mistake};
use super::records::{Keys, PLAIN_BYTES_MAX, RECORD_BYTES_MAX, whole_record};

/// The most plain text that one write seals.
const SEAL_BYTES: usize = 256 << 10;
/// The most records in one system call.
const SEND_RECORDS_MAX: usize = 64;
const KEY_IS_WORN: &str = "its key has sealed as many records as is safe, and TLS 1.2 can't \
    change keys: connect again, or use TLS 1.3";

/// Facts of the handshake.
pub(super) struct Agreed {
    pub(super) is_resumed: bool,
    pub(super) key_exchange: Option<NamedGroup>,
}

/// The keys and the unfinished records of a connection. A mistake of the other side is an error of
/// the kind `InvalidData`, with a sentence.
pub struct Session {
    keys: Keys,
    agreed: Agreed,
    control: Control,
    /// The first bytes of a record, or whatever has come right behind the handshake.
    unopened: Vec<u8>,
    /// Plain text for which the last read had no room.
    unread: VecDeque<u8>,
    /// Once a record was wrong, nothing behind it is trusted.
    failure: Option<Box<Error>>,
    /// Sealed records. The first one may have left in part.
    unsent: VecDeque<Vec<u8>>,
    sent_of_first: usize,
    /// Whether this side's last record is sealed.
    is_closed: bool,
}

impl Session {
    pub(super) fn new(keys: Keys, agreed: Agreed, unopened: Vec<u8>) -> Session {
        Session {
            keys,
            agreed,
            control: Control::default(),
            unopened,
            unread: VecDeque::new(),
            failure: None,
            unsent: VecDeque::new(),
            sent_of_first: 0,
            is_closed: false,
        }
    }

    /// Whether the handshake has continued an earlier session.
    pub fn is_resumed(&self) -> bool {
        self.agreed.is_resumed
    }

    /// The names of the cipher suite and the key exchange. A resumed session may have none.
    pub fn algorithms(&self) -> Option<String> {
        Some(format!("{:?} with {:?}", self.keys.suite.suite(), self.agreed.key_exchange?))
    }

    /// Whether sealed bytes wait for [`Session::send`].
    pub fn wants_write(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Reads plain text, and calls `receive` until there is some. Zero bytes mean the end. Many
    /// clients close without a word, so that is no error: frames show whether something is missing.
    ///
    /// All of `into` may be overwritten. If it has at least [`RECORD_BYTES_MAX`], no received plain
    /// text is held back.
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

    /// Receives into `room`, where any record fits, and leaves plain text at its front.
    fn fill(
        &mut self,
        room: &mut [u8],
        mut receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        while self.failure.is_none() && !self.control.has_ended {
            let kept = self.unopened.len().min(room.len());
            let mut end = kept;
            if matches!(whole_record(&self.unopened), Ok(None)) {
                match receive(&mut room[kept..])? {
                    0 => break,
                    received => end += received,
                }
            }
            room[..kept].copy_from_slice(&self.unopened[..kept]);
            match self.open(&mut room[..end]) {
                Ok((used, filled)) => {
                    self.unopened = [&room[used..end], &self.unopened[kept..]].concat();
                    if filled > 0 {
                        return Ok(filled);
                    }
                }
                Err(error) => {
                    self.close_with(alert_for(&error));
                    self.failure = Some(Box::new(error));
                }
            }
        }
        self.failure.as_deref().map_or(Ok(0), |error| Err(explained(error.clone())))
    }

    /// Opens the whole records of `wire`, and joins their data at its front. Returns how many bytes
    /// the records had, and how many the data has.
    fn open(&mut self, wire: &mut [u8]) -> Result<(usize, usize), Error> {
        let (mut used, mut filled) = (0, 0);
        // Whatever follows the other side's last word doesn't count.
        while !self.control.has_ended
            && let Some(bytes) = whole_record(&wire[used..])?
        {
            let (kind, plain) = self.keys.open(&mut wire[used..used + bytes])?;
            let plain = used + plain.start..used + plain.end;
            if self.control.take(&mut self.keys, kind, &wire[plain.clone()])? {
                wire.copy_within(plain.clone(), filled);
                filled += plain.len();
            }
            used += bytes;
        }
        Ok((used, filled))
    }

    /// Joins the first bytes of `pieces` into full records, which wait for [`Session::send`].
    /// Returns how many bytes it has taken.
    pub fn write(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.is_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let pieces: Vec<&[u8]> = pieces.iter().map(|piece| &**piece).collect();
        let (mut left, _) = OutboundChunks::new(&pieces).split_at(SEAL_BYTES);
        let taken = left.len();
        while !left.is_empty() {
            if std::mem::take(&mut self.control.owes_key_update) || self.keys.is_worn() {
                self.update_key()?;
            }
            let record;
            (record, left) = left.split_at(PLAIN_BYTES_MAX);
            self.seal(ContentType::ApplicationData, record)?;
        }
        Ok(taken)
    }

    fn update_key(&mut self) -> io::Result<()> {
        if !self.keys.is_tls13() {
            self.close();
            return Err(mistake(KEY_IS_WORN));
        }
        self.seal(ContentType::Handshake, KEY_UPDATE.as_slice().into())?;
        self.keys.update_sealer().map_err(explained)
    }

    /// Adds one record to those that wait.
    pub(super) fn seal(&mut self, kind: ContentType, plain: OutboundChunks<'_>) -> io::Result<()> {
        self.unsent.push_back(self.keys.seal(kind, plain).map_err(explained)?);
        Ok(())
    }

    /// Writes all sealed bytes. After an error, the rest of them still wait.
    pub fn send(&mut self, to: &mut dyn Write) -> io::Result<()> {
        while self.wants_write() {
            let mut pieces = [IoSlice::new(&[]); SEND_RECORDS_MAX];
            for (piece, record) in pieces.iter_mut().zip(&self.unsent) {
                *piece = IoSlice::new(record);
            }
            pieces[0].advance(self.sent_of_first);
            match to.write_vectored(&pieces[..self.unsent.len().min(SEND_RECORDS_MAX)])? {
                0 => return Err(ErrorKind::WriteZero.into()),
                sent => self.sent_of_first += sent,
            }
            while let Some(first) = self.unsent.front()
                && first.len() <= self.sent_of_first
            {
                self.sent_of_first -= first.len();
                self.unsent.pop_front();
            }
        }
        Ok(())
    }

    /// Seals the record that says that this side sends no more.
    pub fn close(&mut self) {
        self.close_with(Some(goodbye()));
    }

    fn close_with(&mut self, alert: Option<[u8; 2]>) {
        if !std::mem::replace(&mut self.is_closed, true)
            && let Some(alert) = alert
        {
            // Without the alert, the other side still sees the end of the stream.
            let _ = self.seal(ContentType::Alert, alert.as_slice().into());
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
