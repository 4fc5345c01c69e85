//! What TLS itself says after the handshake: alerts, key updates and session tickets.

use rustls::{AlertDescription, ContentType, Error, HandshakeType, InvalidMessage, PeerMisbehaved};

use super::keys::{Keys, Secrets};
use super::records::unexpected;
use hutong_protocol::limits::{
    TLS_DATA_BYTES_PER_KEY_MIN, TLS_KEY_UPDATES_IN_A_READ_MAX, TLS_MESSAGE_BYTES_MAX,
    TLS_RECORDS_WITHOUT_DATA_MAX,
};

const WARNING: u8 = 1;
const FATAL: u8 = 2;
/// A message of the handshake protocol begins with its type and three bytes of length.
const MESSAGE_HEADER_BYTES: usize = 4;
/// The message that says: my next record has a new key, and you may keep yours.
pub(super) const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];

/// Follows the records of the other side.
#[derive(Default)]
pub(super) struct Control {
    /// The first bytes of a message that goes on in the next record.
    message: Vec<u8>,
    records_without_data: u32,
    /// How many key updates and tickets the current read has brought.
    messages: usize,
    /// How many bytes of data the current read has brought.
    data_bytes: usize,
    /// Whether the other side has asked for a new key, which must come before any more data.
    pub(super) owes_key_update: bool,
    /// Whether the other side has said that it sends no more.
    pub(super) has_ended: bool,
}

impl Control {
    /// Begins the records of one read, for which [`TLS_KEY_UPDATES_IN_A_READ_MAX`] holds.
    pub(super) fn begin_read(&mut self) {
        (self.messages, self.data_bytes) = (0, 0);
    }

    /// Takes the next opened record. Returns whether it is data for the application.
    pub(super) fn take(
        &mut self,
        keys: &mut Keys,
        kind: ContentType,
        plain: &[u8],
    ) -> Result<bool, Error> {
        if kind != ContentType::Handshake && !self.message.is_empty() {
            return Err(PeerMisbehaved::MessageInterleavedWithHandshakeMessage.into());
        }
        match kind {
            ContentType::ApplicationData if !plain.is_empty() => {
                self.records_without_data = 0;
                self.data_bytes += plain.len();
                return Ok(true);
            }
            ContentType::ApplicationData => {}
            ContentType::Alert => self.take_alert(keys, plain)?,
            // In TLS 1.2 this would begin a renegotiation, which Kafka refuses too.
            ContentType::Handshake if keys.is_tls13() && !plain.is_empty() => {
                self.take_messages(keys, plain)?;
            }
            _ => return Err(unexpected(kind)),
        }
        self.records_without_data += 1;
        if self.records_without_data > TLS_RECORDS_WITHOUT_DATA_MAX {
            return Err(PeerMisbehaved::TooManyEmptyFragments.into());
        }
        Ok(false)
    }

    fn take_alert(&mut self, keys: &Keys, plain: &[u8]) -> Result<(), Error> {
        let &[level @ (WARNING | FATAL), alert] = plain else {
            return Err(InvalidMessage::UnexpectedMessage("an alert").into());
        };
        match AlertDescription::from(alert) {
            AlertDescription::CloseNotify => self.has_ended = true,
            // Java says this before it closes. It is the only warning that TLS 1.3 has left.
            AlertDescription::UserCanceled if level == WARNING => {}
            _ if level == WARNING && !keys.is_tls13() => {}
            alert => return Err(Error::AlertReceived(alert)),
        }
        Ok(())
    }

    fn take_messages(&mut self, keys: &mut Keys, plain: &[u8]) -> Result<(), Error> {
        let joined = [&self.message, plain].concat();
        let mut left = &joined[..];
        while let Some((&[kind, high, middle, low], rest)) = left.split_first_chunk() {
            let bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
            if MESSAGE_HEADER_BYTES + bytes > TLS_MESSAGE_BYTES_MAX {
                return Err(InvalidMessage::HandshakePayloadTooLarge.into());
            }
            let Some((body, rest)) = rest.split_at_checked(bytes) else { break };
            self.count_message()?;
            match (HandshakeType::from(kind), &mut keys.secrets) {
                // The bytes behind it would have come under the old key.
                (HandshakeType::KeyUpdate, _) if !rest.is_empty() => {
                    return Err(PeerMisbehaved::KeyEpochWithPendingFragment.into());
                }
                (HandshakeType::KeyUpdate, _) => {
                    let &[asks @ (0 | 1)] = body else {
                        return Err(InvalidMessage::InvalidKeyUpdate.into());
                    };
                    self.owes_key_update |= asks == 1;
                    keys.update_opener()?;
                }
                (HandshakeType::NewSessionTicket, Secrets::Client(client)) => {
                    client.handle_new_session_ticket(body)?;
                }
                _ => return Err(unexpected(ContentType::Handshake)),
            }
            left = rest;
        }
        self.message = left.to_vec();
        Ok(())
    }

    fn count_message(&mut self) -> Result<(), Error> {
        self.messages += 1;
        let earned = self.data_bytes / TLS_DATA_BYTES_PER_KEY_MIN;
        if self.messages > TLS_KEY_UPDATES_IN_A_READ_MAX + earned {
            return Err(PeerMisbehaved::TooManyKeyUpdateRequests.into());
        }
        Ok(())
    }
}

/// The alert that ends a connection in good order.
pub(super) fn goodbye() -> [u8; 2] {
    [WARNING, AlertDescription::CloseNotify.into()]
}

/// The alert that tells the other side of its mistake. An alert gets no answer.
pub(super) fn alert_for(error: &Error) -> Option<[u8; 2]> {
    let alert = match error {
        Error::AlertReceived(_) => return None,
        Error::DecryptError => AlertDescription::BadRecordMac,
        Error::PeerSentOversizedRecord => AlertDescription::RecordOverflow,
        Error::InvalidMessage(why) => AlertDescription::from(*why),
        _ => AlertDescription::UnexpectedMessage,
    };
    Some([FATAL, alert.into()])
}
