//! One end of a TLS connection after its handshake, without a socket.
//!
//! The cipher reads from the caller's buffer and writes into it, so little plain text is copied.
//! An idle session holds no buffer.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};

use rustls::{ContentType, Error, NamedGroup};

use super::control::{Control, KEY_UPDATE, alert_for, goodbye};
use super::keys::Keys;
use super::mistakes::{explained, mistake};
use super::records::{PLAIN_BYTES_MAX, RECORD_BYTES_MAX, SEALING_BYTES_MAX, whole_record};

/// The most bytes of records that one read receives.
const RECEIVE_BYTES: usize = 4 << 20;
/// The most plain text that one write seals.
const SEAL_BYTES: usize = 256 << 10;
/// Shorter pieces are joined, because to copy them costs less than a record for each.
const OWN_RECORD_BYTES_MIN: usize = 4 << 10;
const KEY_IS_WORN: &str = "its key has sealed as many records as is safe, and TLS 1.2 can't \
    change keys: connect again, or use TLS 1.3";

thread_local! {
    /// Where all sessions of a thread receive their records. It grows to the largest read.
    static WIRE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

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
    /// Sealed records, and how many of their bytes have left.
    sealed: Vec<u8>,
    sent: usize,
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
            sealed: Vec::new(),
            sent: 0,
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

    /// How many sealed bytes wait for [`Session::send`].
    pub fn unsent(&self) -> usize {
        self.sealed.len() - self.sent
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
        while self.failure.is_none() && !self.control.has_ended {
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
        self.control.begin_read();
        // Whatever follows the other side's last word doesn't count.
        while !self.control.has_ended
            && let Some(bytes) = whole_record(&wire[used..])?
        {
            let room = &mut into[*filled..];
            let (kind, plain) = self.keys.opener.open(&wire[used..used + bytes], room)?;
            if self.control.take(&mut self.keys, kind, &room[..plain])? {
                *filled += plain;
            }
            used += bytes;
        }
        Ok(used)
    }

    /// Seals the first bytes of `pieces` into records, which wait for [`Session::send`]. Returns
    /// how many bytes it has taken.
    pub fn write(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.is_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let taken = pieces.iter().map(|piece| piece.len()).sum::<usize>().min(SEAL_BYTES);
        // Of two neighbouring records, at least one is that long.
        let records = 2 * (taken / OWN_RECORD_BYTES_MIN) + 1;
        self.sealed.reserve(taken + records * SEALING_BYTES_MAX);
        let (mut left, mut joined) = (taken, Vec::new());
        for piece in pieces {
            let piece = &piece[..piece.len().min(left)];
            left -= piece.len();
            for part in piece.chunks(PLAIN_BYTES_MAX) {
                let is_whole = part.len() >= OWN_RECORD_BYTES_MIN || part.len() == taken;
                if is_whole || joined.len() + part.len() > PLAIN_BYTES_MAX {
                    self.seal_data(&joined)?;
                    joined.clear();
                }
                match is_whole {
                    true => self.seal_data(part)?,
                    false => joined.extend_from_slice(part),
                }
            }
        }
        self.seal_data(&joined)?;
        Ok(taken)
    }

    /// Adds a record of data, unless there is none. If a new key is due, that comes first.
    fn seal_data(&mut self, plain: &[u8]) -> io::Result<()> {
        if plain.is_empty() {
            return Ok(());
        }
        if std::mem::take(&mut self.control.owes_key_update) || self.keys.is_worn() {
            self.update_key()?;
        }
        self.seal(ContentType::ApplicationData, plain)
    }

    fn update_key(&mut self) -> io::Result<()> {
        if !self.keys.is_tls13() {
            self.close();
            return Err(mistake(KEY_IS_WORN));
        }
        self.seal(ContentType::Handshake, &KEY_UPDATE)?;
        self.keys.update_sealer().map_err(explained)
    }

    /// Adds one record to those that wait.
    pub(super) fn seal(&mut self, kind: ContentType, plain: &[u8]) -> io::Result<()> {
        self.keys.sealer.seal(kind, plain, &mut self.sealed).map_err(explained)
    }

    /// Writes all sealed bytes. After an error, the rest of them still wait.
    pub fn send(&mut self, to: &mut dyn Write) -> io::Result<()> {
        while self.unsent() > 0 {
            match to.write(&self.sealed[self.sent..])? {
                0 => return Err(ErrorKind::WriteZero.into()),
                sent => self.sent += sent,
            }
        }
        (self.sealed, self.sent) = (Vec::new(), 0);
        Ok(())
    }

    /// Seals the record that says that this side sends no more, or that tells the other side of its
    /// mistake.
    pub fn close(&mut self) {
        if !std::mem::replace(&mut self.is_closed, true)
            && let Some(alert) = self.failure.as_deref().map_or(Some(goodbye()), alert_for)
        {
            // Without the alert, the other side still sees the end of the stream.
            let _ = self.seal(ContentType::Alert, &alert);
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
