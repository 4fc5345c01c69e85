//! The keys of a connection after its handshake, and their change. rustls derives all of them.

use rustls::client::ClientConnectionData;
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{Error, ExtractedSecrets, SupportedCipherSuite};

use super::records::RecordKey;

/// The secrets of a connection, from which rustls derives new keys.
pub(super) enum Secrets {
    Client(KernelConnection<ClientConnectionData>),
    Server(KernelConnection<ServerConnectionData>),
}

/// The current key of each direction.
pub(super) struct Keys {
    pub(super) secrets: Secrets,
    pub(super) suite: SupportedCipherSuite,
    pub(super) opener: RecordKey,
    pub(super) sealer: RecordKey,
}

impl Keys {
    /// Goes on where the handshake has ended.
    pub(super) fn new(first: ExtractedSecrets, secrets: Secrets) -> Result<Keys, Error> {
        let suite = match &secrets {
            Secrets::Client(it) => it.negotiated_cipher_suite(),
            Secrets::Server(it) => it.negotiated_cipher_suite(),
        };
        let key = |first| RecordKey::new(first, suite.tls13().is_some());
        Ok(Keys { secrets, suite, opener: key(first.rx)?, sealer: key(first.tx)? })
    }

    /// Only TLS 1.3 can change its keys.
    pub(super) fn is_tls13(&self) -> bool {
        self.suite.tls13().is_some()
    }

    /// Whether this side's key may seal only one more record. AES-GCM gets weaker with each.
    pub(super) fn is_worn(&self) -> bool {
        let common = match self.suite {
            SupportedCipherSuite::Tls12(it) => &it.common,
            SupportedCipherSuite::Tls13(it) => &it.common,
        };
        self.sealer.records() >= common.confidentiality_limit - 1
    }

    /// Changes to the other side's next key.
    pub(super) fn update_opener(&mut self) -> Result<(), Error> {
        let next = match &mut self.secrets {
            Secrets::Client(it) => it.update_rx_secret(),
            Secrets::Server(it) => it.update_rx_secret(),
        };
        self.opener = RecordKey::new(next?, self.is_tls13())?;
        Ok(())
    }

    /// Changes to this side's next key.
    pub(super) fn update_sealer(&mut self) -> Result<(), Error> {
        let next = match &mut self.secrets {
            Secrets::Client(it) => it.update_tx_secret(),
            Secrets::Server(it) => it.update_tx_secret(),
        };
        self.sealer = RecordKey::new(next?, self.is_tls13())?;
        Ok(())
    }
}
