//! Carries bytes to and from rustls during a handshake, on either side, and makes the session.

use std::io;

use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{CommonState, ContentType, Error, HandshakeKind, InvalidMessage};

use super::keys::{Keys, Secrets};
use super::mistakes::explained;
use super::records::{HEADER_BYTES, unexpected, whole_record};
use super::session::{Agreed, Session};
use hutong_protocol::limits::TLS_MESSAGE_BYTES_MAX;

/// Only these connections of rustls hand over their keys and can still update them. Their
/// configuration needs `enable_secret_extraction`.
pub(super) enum Side {
    Client(Box<UnbufferedClientConnection>),
    Server(Box<UnbufferedServerConnection>),
}

/// A handshake that is under way, without its socket.
pub struct Negotiation {
    side: Side,
    /// The received bytes that rustls isn't done with.
    wire: Vec<u8>,
    /// How many of them it has seen. They are the first records of a longer message.
    shown: usize,
}

impl Negotiation {
    pub(super) fn new(side: Side) -> Negotiation {
        Negotiation { side, wire: Vec::new(), shown: 0 }
    }

    /// The version, the algorithms and the certificates, as far as the handshake has come.
    pub(super) fn state(&self) -> &CommonState {
        match &self.side {
            Side::Client(it) => it,
            Side::Server(it) => it,
        }
    }

    /// Whether the handshake is over, so that [`Negotiation::finish`] may be called.
    pub fn is_done(&self) -> bool {
        !self.state().is_handshaking()
    }

    /// Takes received bytes, and appends the reply to `reply`. That must also be sent after an
    /// error, since it then holds the alert. A client begins without any bytes.
    pub fn step(&mut self, wire: &[u8], reply: &mut Vec<u8>) -> io::Result<()> {
        self.wire.extend_from_slice(wire);
        let result = self.show_records(reply);
        while result.is_err() && self.state().wants_write() && self.advance(reply).is_ok() {}
        result.map_err(explained)
    }

    /// The session. Bytes behind the handshake are kept for its first read.
    pub fn finish(self) -> io::Result<Session> {
        let agreed = Agreed {
            is_resumed: self.state().handshake_kind() == Some(HandshakeKind::Resumed),
            key_exchange: self.state().negotiated_key_exchange_group().map(|it| it.name()),
        };
        let keys = match self.side {
            Side::Client(it) => it
                .dangerous_into_kernel_connection()
                .and_then(|(first, it)| Keys::new(first, Secrets::Client(it))),
            Side::Server(it) => it
                .dangerous_into_kernel_connection()
                .and_then(|(first, it)| Keys::new(first, Secrets::Server(it))),
        };
        // A copy, so that an idle connection doesn't keep the room of the handshake.
        Ok(Session::new(keys.map_err(explained)?, agreed, self.wire.as_slice().into()))
    }

    /// rustls gets one record at a time, so that it opens none that belongs to the session.
    fn show_records(&mut self, reply: &mut Vec<u8>) -> Result<(), Error> {
        loop {
            while self.advance(reply)? {}
            if self.is_done() {
                return Ok(());
            }
            let Some(bytes) = whole_record(&self.wire[self.shown..])? else { return Ok(()) };
            // rustls skips early data up to a number of bytes, and tries the skipped records again
            // with each further one. Empty records would never reach that limit.
            if bytes == HEADER_BYTES {
                return Err(InvalidMessage::InvalidEmptyPayload.into());
            }
            self.shown += bytes;
            if self.shown > TLS_MESSAGE_BYTES_MAX {
                return Err(InvalidMessage::HandshakePayloadTooLarge.into());
            }
        }
    }

    /// Lets rustls do one thing. Returns whether it may have more to do without another record.
    fn advance(&mut self, reply: &mut Vec<u8>) -> Result<bool, Error> {
        let shown = &mut self.wire[..self.shown];
        let (used, result) = match &mut self.side {
            Side::Client(it) => obey(it.process_tls_records(shown), reply),
            Side::Server(it) => obey(it.process_tls_records(shown), reply),
        };
        self.wire.drain(..used);
        self.shown -= used;
        result
    }
}

/// Does what rustls asks for. Also returns how many bytes it is done with.
fn obey<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    reply: &mut Vec<u8>,
) -> (usize, Result<bool, Error>) {
    let result = status.state.and_then(|state| match state {
        ConnectionState::EncodeTlsData(mut record) => {
            let at = reply.len();
            // The first attempt only asks for the length.
            while let Err(EncodeError::InsufficientSize(it)) = record.encode(&mut reply[at..]) {
                reply.resize(at + it.required_size, 0);
            }
            Ok(true)
        }
        ConnectionState::TransmitTlsData(flight) => {
            flight.done();
            Ok(true)
        }
        ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => Ok(false),
        // Data and a goodbye only count behind the handshake, where rustls sees no records.
        _ => Err(unexpected(ContentType::Handshake)),
    });
    (status.discard, result)
}
