//! The side of TLS that accepts. The other side's first message says whether it wants to be a
//! client or a node, and that decides which certificate is shown and which CA counts.

use std::io;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::{AcceptedAlert, Acceptor};
use rustls::{ProtocolVersion, ServerConfig};

use super::certificates::ForClients;
use super::mistakes::{explain, mistake};
use super::session::Session;
use super::verifiers::user_of;
use super::{NODE_ALPN, NodeTls};
use crate::model::ids::ListenerId;
use crate::shard::boundary::access::TlsPeer;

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
    /// After how many reloads the configurations were made.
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
                (config.ticketer, config.send_tls13_tickets) = (ticketer, 1);
            }
        }
    }
}

/// The handshake of an accepted connection, without its socket.
pub struct Handshake {
    clients: Option<ForClients>,
    nodes: Option<Arc<ServerConfig>>,
    first_message: Acceptor,
    /// Set once the first message is complete.
    session: Option<Session>,
    /// Whether the session was made with `nodes`.
    is_node: bool,
}

impl Handshake {
    pub(super) fn new(clients: Option<ForClients>, nodes: Option<Arc<ServerConfig>>) -> Handshake {
        let first_message = Acceptor::default();
        Handshake { clients, nodes, first_message, session: None, is_node: false }
    }

    /// Whether all work with public keys is done. That is so after the first step of TLS 1.3,
    /// unless the key exchange has to be asked for again, or a certificate is still to come.
    pub fn is_nearly_done(&self) -> bool {
        let Some(Session { tls, .. }) = &self.session else { return false };
        !self.is_node
            && self.clients.as_ref().is_some_and(|it| !it.asks_for_certificates)
            && tls.protocol_version() == Some(ProtocolVersion::TLSv1_3)
            && tls.negotiated_key_exchange_group().is_some()
    }

    /// Takes received bytes, and appends the reply to `reply`. That must also be sent after an
    /// error, since it then holds the alert. The last step returns who is there.
    pub fn step(
        &mut self,
        mut wire: &[u8],
        reply: &mut Vec<u8>,
    ) -> io::Result<Option<(Session, TlsPeer)>> {
        while self.session.is_none() && !wire.is_empty() {
            self.first_message.read_tls(&mut wire)?;
            self.session = self.choose(reply)?;
        }
        if let Some(session) = &mut self.session {
            session.shake(wire, reply)?;
        }
        let Some(session) = self.session.take_if(|it| !it.is_handshaking()) else {
            return Ok(None);
        };
        let certificate = session.tls.peer_certificates().and_then(<[_]>::first);
        let mapping = self.clients.as_ref().and_then(|it| it.mapping.as_ref());
        let peer = match (certificate, mapping) {
            (Some(_), _) if self.is_node => TlsPeer::Node,
            (Some(it), Some(rules)) => TlsPeer::User(user_of(it, rules).map_err(mistake)?),
            _ => TlsPeer::Anonymous,
        };
        Ok(Some((session, peer)))
    }

    /// Makes the session, if the first message is complete.
    fn choose(&mut self, reply: &mut Vec<u8>) -> io::Result<Option<Session>> {
        let mut refuse = |(error, mut alert): (rustls::Error, AcceptedAlert)| {
            let _ = alert.write_all(reply);
            mistake(explain(&error))
        };
        let Some(first) = self.first_message.accept().map_err(&mut refuse)? else {
            return Ok(None);
        };
        self.is_node =
            first.client_hello().alpn().is_some_and(|mut it| it.any(|it| it == NODE_ALPN));
        // These two refusals have no alert, like those of a node that knows no TLS.
        let config = match self.is_node {
            true => self.nodes.as_ref().ok_or(NO_NODES),
            false => self.clients.as_ref().map(|it| &it.config).ok_or(TLS_ON_PLAIN),
        };
        let tls = first.into_connection(config.map_err(mistake)?.clone()).map_err(refuse)?;
        Ok(Some(Session::new(tls)))
    }
}

#[cfg(test)]
mod tests {
    use rustls::crypto::aws_lc_rs::kx_group::{SECP384R1, X25519};
    use rustls::pki_types::PrivateKeyDer;
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConfig, ClientConnection, RootCertStore, SupportedProtocolVersion};

    use super::*;
    use crate::runtime::tls::provider;

    /// Does a whole handshake. Returns for each step whether it was nearly done before it.
    fn cheap_steps(
        version: &'static SupportedProtocolVersion,
        lacks_key_exchange: bool,
        asks_for_certificates: bool,
    ) -> Vec<bool> {
        let own = rcgen::generate_simple_self_signed(["localhost".to_string()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let mut offered = Arc::unwrap_or_clone(provider());
        offered.kx_groups = vec![if lacks_key_exchange { SECP384R1 } else { X25519 }];
        let server = ServerConfig::builder_with_provider(offered.into());
        let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = server.with_single_cert(vec![own.cert.der().clone()], key).unwrap().into();
        let clients = ForClients { config, mapping: None, asks_for_certificates };
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(provider());
        let client = client.with_protocol_versions(&[version]).unwrap();
        let client = client.with_root_certificates(roots).with_no_client_auth();
        let client = ClientConnection::new(client.into(), "localhost".try_into().unwrap()).unwrap();
        let (mut client, mut server) = (Session::new(client), Handshake::new(Some(clients), None));
        let (mut steps, mut reply) = (Vec::new(), Vec::new());
        while steps.len() < 5 {
            let mut wire = Vec::new();
            client.shake(&std::mem::take(&mut reply), &mut wire).unwrap();
            steps.push(server.is_nearly_done());
            if server.step(&wire, &mut reply).unwrap().is_some() {
                break;
            }
        }
        steps
    }

    #[test]
    fn only_a_step_without_public_keys_is_left_to_the_shard() {
        assert_eq!(cheap_steps(&TLS13, false, false), [false, true]);
        assert_eq!(cheap_steps(&TLS13, true, false), [false, false, true]);
        assert_eq!(cheap_steps(&TLS13, false, true), [false, false]);
        assert_eq!(cheap_steps(&TLS12, false, false), [false, false]);
    }
}
