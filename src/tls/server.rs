//! The side of TLS that accepts. The other side's first message says whether it wants to be a
//! client or a node, and that decides which certificate is shown and which CA counts.

use std::io;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::Acceptor;
use rustls::{InvalidMessage, ProtocolVersion, ServerConfig, ServerConnection};

use super::algorithms::NODE_ALPN;
use super::certificates::ForClients;
use super::mistakes::{explained, mistake};
use super::negotiation::Negotiation;
use super::node::NodeTls;
use super::session::Session;
use super::verifiers::user_of;
use hutong_protocol::limits::TLS_FIRST_MESSAGE_BYTES_MAX;
use hutong_protocol::model::ids::ListenerId;
use hutong_protocol::security::names::TlsPeer;

/// The first byte of a handshake. No frame is long enough to begin with it.
pub const HANDSHAKE_BYTE: u8 = 0x16;
/// A fatal alert "unexpected message". It shows a client in plain text that it has met TLS.
pub const NOT_TLS_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 10];

/// Why a handshake is refused on a listener without TLS.
pub const TLS_ON_PLAIN: &str = "it speaks TLS, and this listener expects plain text: set a \
    client's security.protocol to that of the listener, or give all nodes --peer-security";
/// Why plain text is refused on a listener with TLS.
pub const PLAIN_ON_TLS: &str = "it speaks plain text, and this listener expects TLS: set the \
    client's security.protocol to that of the listener";
const NO_NODES: &str = "it asks for TLS between nodes, and this node has no --peer-certificate";

/// The configurations of one shard. The keys of session tickets are behind a lock, so each shard
/// has its own.
#[derive(Debug, Default)]
pub struct ShardTls {
    pub node: NodeTls,
    /// The node's count of certificate reloads at the time when these configurations were built.
    made_after: Option<u64>,
    listeners: Vec<Option<ForClients>>,
    nodes: Option<Arc<ServerConfig>>,
}

impl ShardTls {
    /// Follows the certificates of this node.
    pub fn new(node: NodeTls) -> ShardTls {
        let mut tls = ShardTls { node, ..ShardTls::default() };
        tls.follow();
        tls
    }

    /// Begins a handshake on a listener, with the newest certificates.
    pub fn begin(&mut self, listener: ListenerId) -> Handshake {
        self.follow();
        let clients = self.listeners.get(usize::from(listener.0)).cloned().flatten();
        Handshake::new(clients, self.nodes.clone())
    }

    fn follow(&mut self) {
        let (reloads, _) = self.node.reloads();
        if self.made_after.replace(reloads) == Some(reloads) {
            return;
        }
        let current = self.node.current();
        self.nodes = current.nodes.as_ref().map(|nodes| nodes.accepts.clone());
        self.listeners = current.listeners.clone();
        for listener in self.listeners.iter_mut().flatten() {
            let config = Arc::make_mut(&mut listener.config);
            // Without keys for tickets, each handshake is a full one.
            if !listener.asks_for_certificates
                && let Ok(ticketer) = Ticketer::new()
            {
                config.ticketer = ticketer;
                config.send_tls13_tickets = 1;
            }
        }
    }
}

/// Reads the first message of a handshake, to find the name that the client asks for.
#[derive(Default)]
pub struct NameReader {
    acceptor: Acceptor,
    /// All bytes received from the client while looking for the host name (SNI) in its first
    /// message. The TLS handshake must read them again.
    pub bytes: Vec<u8>,
}

/// The kind of connection that a client's first TLS message asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum HelloKind {
    /// The client asks for this host name (SNI), here in lower case.
    Name(String),
    Nothing,
    /// The bytes don't begin a valid handshake. The handshake itself will report why.
    Nonsense,
}

impl NameReader {
    /// Takes received bytes. Returns `None` as long as it needs more.
    pub fn step(&mut self, mut wire: &[u8]) -> Option<HelloKind> {
        self.bytes.extend_from_slice(wire);
        if self.bytes.first() != Some(&HANDSHAKE_BYTE) {
            return Some(HelloKind::Nonsense);
        }
        while !wire.is_empty() {
            match self.acceptor.read_tls(&mut wire).map(|_| self.acceptor.accept()) {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(first))) => {
                    let name = first.client_hello().server_name().map(str::to_ascii_lowercase);
                    return Some(name.map_or(HelloKind::Nothing, HelloKind::Name));
                }
                _ => return Some(HelloKind::Nonsense),
            }
        }
        (self.bytes.len() > TLS_FIRST_MESSAGE_BYTES_MAX).then_some(HelloKind::Nonsense)
    }
}

/// The handshake of an accepted connection, without its socket.
pub struct Handshake {
    clients: Option<ForClients>,
    nodes: Option<Arc<ServerConfig>>,
    first_message: Acceptor,
    /// The bytes that `first_message` has received. The negotiation reads them again.
    first_bytes: Vec<u8>,
    /// Set once the first message is complete.
    negotiation: Option<Negotiation>,
    /// Whether the negotiation was begun with `nodes`.
    is_node: bool,
}

impl Handshake {
    pub(super) fn new(clients: Option<ForClients>, nodes: Option<Arc<ServerConfig>>) -> Handshake {
        let (first_message, first_bytes) = Default::default();
        Handshake { clients, nodes, first_message, first_bytes, negotiation: None, is_node: false }
    }

    /// Whether the expensive public-key work of the handshake is done. That is so after the first
    /// step of TLS 1.3, unless the key exchange must be repeated or a client certificate is still
    /// to come.
    pub fn is_nearly_done(&self) -> bool {
        let Some(tls) = self.negotiation.as_ref().map(Negotiation::state) else { return false };
        !self.is_node
            && self.clients.as_ref().is_some_and(|clients| !clients.asks_for_certificates)
            && tls.protocol_version() == Some(ProtocolVersion::TLSv1_3)
            && tls.negotiated_key_exchange_group().is_some()
    }

    /// Takes received bytes, and appends the reply to `reply`. The reply must also be sent after an
    /// error, since it then holds the alert. The last step returns the session and the peer's
    /// identity.
    pub fn step(
        &mut self,
        mut wire: &[u8],
        reply: &mut Vec<u8>,
    ) -> io::Result<Option<(Session, TlsPeer)>> {
        while self.negotiation.is_none() && !wire.is_empty() {
            let all = wire;
            let read = self.first_message.read_tls(&mut wire)?;
            self.first_bytes.extend_from_slice(&all[..read]);
            if self.first_bytes.len() > TLS_FIRST_MESSAGE_BYTES_MAX {
                return Err(explained(InvalidMessage::HandshakePayloadTooLarge.into()));
            }
            self.negotiation = self.choose(reply)?;
        }
        if let Some(negotiation) = &mut self.negotiation {
            negotiation.step(&[&std::mem::take(&mut self.first_bytes), wire].concat(), reply)?;
        }
        let Some(negotiation) = self.negotiation.take_if(|negotiation| negotiation.is_done())
        else {
            return Ok(None);
        };
        let certificate = negotiation.state().peer_certificates().and_then(<[_]>::first);
        let mapping = self.clients.as_ref().and_then(|clients| clients.mapping.as_ref());
        let peer = match (certificate, mapping) {
            (Some(_), _) if self.is_node => TlsPeer::Node,
            (Some(certificate), Some(rules)) => {
                TlsPeer::User(user_of(certificate, rules).map_err(mistake)?)
            }
            _ => TlsPeer::Anonymous,
        };
        Ok(Some((negotiation.finish(), peer)))
    }

    /// Begins the negotiation, if the first message is complete.
    fn choose(&mut self, reply: &mut Vec<u8>) -> io::Result<Option<Negotiation>> {
        let first = self.first_message.accept().map_err(|(error, mut alert)| {
            let _ = alert.write_all(reply);
            explained(error)
        });
        let Some(first) = first? else { return Ok(None) };
        self.is_node = first
            .client_hello()
            .alpn()
            .is_some_and(|mut names| names.any(|name| name == NODE_ALPN));
        // These two refusals have no alert, like those of a node that knows no TLS.
        let config = match self.is_node {
            true => self.nodes.as_ref().ok_or(NO_NODES),
            false => self.clients.as_ref().map(|clients| &clients.config).ok_or(TLS_ON_PLAIN),
        };
        let tls = ServerConnection::new(config.map_err(mistake)?.clone());
        Ok(Some(Negotiation::new(tls.map_err(explained)?.into())))
    }
}
