//! Carries bytes to and from rustls during a handshake, on either side, and makes the session.

use std::io;

use rustls::{CommonState, Connection, Error, InvalidMessage};

use super::mistakes::explained;
use super::records::{HEADER_BYTES, hand_over, whole_record};
use super::session::Session;

/// A handshake that is under way, without its socket.
pub struct Negotiation {
    tls: Box<Connection>,
    /// The first bytes of a record, or whatever has come right behind the handshake.
    wire: Vec<u8>,
}

impl Negotiation {
    pub(super) fn new(tls: Connection) -> Negotiation {
        Negotiation { tls: Box::new(tls), wire: Vec::new() }
    }

    /// The version, the algorithms and the certificates, as far as the handshake has come.
    pub(super) fn state(&self) -> &CommonState {
        &self.tls
    }

    /// Whether the handshake is over, so that [`Negotiation::finish`] may be called.
    pub fn is_done(&self) -> bool {
        !self.tls.is_handshaking()
    }

    /// Takes received bytes, and appends the reply to `reply`. That must also be sent after an
    /// error, since it then holds the alert. A client begins without any bytes.
    pub fn step(&mut self, wire: &[u8], reply: &mut Vec<u8>) -> io::Result<()> {
        self.wire.extend_from_slice(wire);
        let result = self.take_records();
        while self.tls.wants_write() {
            self.tls.write_tls(reply)?;
        }
        result.map_err(explained)
    }

    /// The session. Bytes behind the handshake are kept for its first read.
    pub fn finish(self) -> Session {
        // The bytes received after the TLS handshake are copied, so that an idle connection doesn't
        // keep the handshake's large buffer.
        Session::new(self.tls, self.wire.as_slice().into())
    }

    fn take_records(&mut self) -> Result<(), Error> {
        let mut used = 0;
        while !self.is_done()
            && let Some(bytes) = whole_record(&self.wire[used..])?
        {
            // rustls skips early data up to a number of bytes, and tries the skipped records again
            // with each further one. Empty records would never reach that limit.
            if bytes == HEADER_BYTES {
                return Err(InvalidMessage::InvalidEmptyPayload.into());
            }
            hand_over(&mut self.tls, &self.wire[used..used + bytes])?;
            used += bytes;
        }
        self.wire.drain(..used);
        Ok(())
    }
}
