//! The side of TLS that connects, and a stream for threads that may block.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustls::client::{Resumption, WantsClientCert};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, ConfigBuilder, RootCertStore};

use super::algorithms::{NODE_ALPN, provider};
use super::mistakes::{explained, is_hang_up, mistake};
use super::negotiation::Negotiation;
use super::pem::Pem;
use super::records::RECORD_BYTES_MAX;
use super::server::Handshake;
use super::session::Session;
use super::trusted::Trusted;
use super::verifiers::Servers;
use crate::sender::Sender;

/// A TLS client's trusted CAs, its own certificate, and its options.
#[derive(Clone, Debug, Default)]
pub struct ClientSettings {
    /// The CAs to trust. `None` means those of the system.
    pub ca: Option<Pem>,
    /// The client's certificate chain, and its key.
    pub identity: Option<(Pem, Pem)>,
    /// Whether a certificate for another host will do. Its CA is still checked.
    pub skips_host_check: bool,
    /// Whether a connection may continue the session of an earlier one.
    pub resumes: bool,
}

/// Checked settings, from which connections are made.
#[derive(Clone, Debug)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    servers: Arc<Servers>,
}

impl ClientTls {
    /// Checks the settings.
    ///
    /// # Errors
    /// A sentence that names the file with the mistake.
    pub fn new(settings: &ClientSettings) -> Result<ClientTls> {
        let trusted = settings.ca.as_ref().map_or_else(system_roots, Pem::trusted)?;
        let servers = Servers::new(trusted, settings.skips_host_check)?;
        ClientTls::trusting(servers, settings.identity.as_ref(), settings.resumes)
    }

    pub(super) fn trusting(
        servers: Servers,
        identity: Option<&(Pem, Pem)>,
        resumes: bool,
    ) -> Result<ClientTls> {
        let servers = Arc::new(servers);
        let builder = builder(provider(), servers.clone())?;
        let mut config = match identity {
            Some((chain, key)) => {
                let signs = chain.with_key(key)?.signs;
                // A node refuses X.509 version 1 with an alert, which can't name the cure.
                signs.keys_match().map_err(|error| chain.refused(&error))?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(signs)))
            }
            None => builder.with_no_client_auth(),
        };
        if !resumes {
            config.resumption = Resumption::disabled();
        }
        Ok(ClientTls::of(config, servers))
    }

    fn of(config: ClientConfig, servers: Arc<Servers>) -> ClientTls {
        ClientTls { config: Arc::new(config), servers }
    }

    /// A client that offers only the key exchange of this name, and resumes no sessions.
    ///
    /// # Errors
    /// A sentence with the names that there are.
    pub fn with_key_exchange(&self, name: &str) -> Result<ClientTls> {
        let mut provider = Arc::unwrap_or_clone(provider());
        let names: Vec<_> =
            provider.kx_groups.iter().map(|group| format!("{:?}", group.name())).collect();
        let chosen =
            names.iter().position(|known| known.eq_ignore_ascii_case(name)).with_context(|| {
                format!("there is no key exchange {name:?}: choose one of {}", names.join(", "))
            })?;
        provider.kx_groups = vec![provider.kx_groups[chosen]];
        let mut config = builder(Arc::new(provider), self.servers.clone())?
            .with_client_cert_resolver(self.config.client_auth_cert_resolver.clone());
        config.resumption = Resumption::disabled();
        Ok(ClientTls::of(config, self.servers.clone()))
    }

    /// Returns these settings with the ALPN name by which a connection identifies itself as coming
    /// from a node.
    pub fn as_node(&self) -> ClientTls {
        let mut config = ClientConfig::clone(&self.config);
        config.alpn_protocols = vec![NODE_ALPN.to_vec()];
        ClientTls::of(config, self.servers.clone())
    }

    /// The rustls configuration, for a library that makes its TLS connections itself.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.config.clone()
    }

    /// Begins a handshake with a host, whose name must be in its certificate.
    pub fn begin(&self, host: &str) -> io::Result<Negotiation> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|_| mistake(format!("no certificate can be for the host {host:?}")))?;
        let tls = ClientConnection::new(self.config.clone(), name).map_err(explained)?;
        Ok(Negotiation::new(tls.into()))
    }
}

fn builder(
    provider: Arc<CryptoProvider>,
    servers: Arc<Servers>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(servers))
}

fn system_roots() -> Result<Trusted> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    ensure!(!roots.is_empty(), "this system trusts no CA: name the broker's CA with --ssl-ca");
    Ok(Trusted { roots, listed: Vec::new() })
}

/// Whether these first bytes of a connection are a TLS handshake or alert. As the length of a
/// frame, they would mean more than 300 MB.
pub fn is_tls_record(first: &[u8]) -> bool {
    matches!(first, [0x15 | 0x16, 3, ..])
}

/// A connection in plain text or with TLS.
#[derive(Debug)]
pub struct ClientStream {
    socket: TcpStream,
    session: Option<Session>,
}

impl ClientStream {
    /// Connects to a host. `timeout` limits the connect, the handshake, and each later read and
    /// write.
    ///
    /// # Errors
    /// A sentence with the address. Its cause is an `io::Error`.
    pub fn connect(
        host: &str,
        port: u16,
        tls: Option<&ClientTls>,
        timeout: Duration,
    ) -> Result<ClientStream> {
        let socket = try_addresses(host, port, timeout)
            .with_context(|| format!("can't reach {host}:{port}: does a node run there?"))?;
        match tls {
            Some(tls) => ClientStream::secure(socket, host, tls),
            None => Ok(ClientStream::plain(socket)),
        }
    }

    /// Uses a socket as it is.
    pub fn plain(socket: TcpStream) -> ClientStream {
        ClientStream { socket, session: None }
    }

    /// Does the handshake on a blocking socket. In TLS 1.3 the server looks at the client's
    /// certificate afterwards, so its refusal is the error of the first read.
    ///
    /// # Errors
    /// A sentence with the address. Its cause is an `io::Error`.
    pub fn secure(socket: TcpStream, host: &str, tls: &ClientTls) -> Result<ClientStream> {
        let port = socket.peer_addr().map_or(String::new(), |peer| format!(":{}", peer.port()));
        let shaken = tls.begin(host).and_then(|mut negotiation| {
            converse(&socket, |wire, reply| {
                negotiation.step(wire, reply)?;
                Ok(negotiation.is_done().then_some(()))
            })?;
            Ok(negotiation.finish())
        });
        let hung_up = "it has closed the connection: does that listener expect plain text?";
        let session = shaken
            .map_err(|error| match error.kind() {
                kind if is_hang_up(&error) => io::Error::new(kind, hung_up),
                ErrorKind::WouldBlock => ErrorKind::TimedOut.into(),
                _ => error,
            })
            .with_context(|| format!("the TLS handshake with {host}{port} failed"))?;
        Ok(ClientStream { socket, session: Some(session) })
    }

    /// Does the server's side of a handshake on a blocking socket.
    pub(super) fn accept(socket: TcpStream, mut handshake: Handshake) -> io::Result<ClientStream> {
        let (session, _) = converse(&socket, |wire, reply| handshake.step(wire, reply))?;
        Ok(ClientStream { socket, session: Some(session) })
    }

    /// The socket itself.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// The socket and its session, for a caller that does the I/O itself from now on.
    pub fn into_parts(self) -> (TcpStream, Option<Session>) {
        (self.socket, self.session)
    }

    /// Whether the connection has TLS.
    pub fn is_tls(&self) -> bool {
        self.session.is_some()
    }

    /// Whether the handshake has continued an earlier session.
    pub fn is_resumed(&self) -> bool {
        self.session.as_ref().is_some_and(Session::is_resumed)
    }

    /// Fills the buffer, or fails at the deadline, even if the peer keeps sending single bytes.
    /// Afterwards the socket keeps a shorter read timeout.
    pub fn read_until(&mut self, mut into: &mut [u8], deadline: Instant) -> io::Result<()> {
        let receive = |room: &mut [u8]| {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            self.socket.set_read_timeout(Some(left))?;
            (&self.socket).read(room)
        };
        while !into.is_empty() {
            let read = match &mut self.session {
                Some(session) => session.read(into, receive),
                None => receive(into),
            };
            match read {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => into = &mut into[count..],
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Writes a request. Unlike `write_all`, it fails if the last record hasn't left in time.
    pub fn send(&mut self, request: &[u8]) -> io::Result<()> {
        self.write_all(request)?;
        self.flush()
    }
}

impl Read for ClientStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.session {
            Some(session) => session.read(into, |wire| self.socket.read(wire)),
            None => self.socket.read(into),
        }
    }
}

impl Write for ClientStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut socket = Sender(&self.socket);
        let Some(session) = &mut self.session else { return socket.write_vectored(pieces) };
        session.send(&mut socket)?;
        let taken = session.write(pieces)?;
        match session.send(&mut socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(taken),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.session.as_mut().map_or(Ok(()), |session| session.send(&mut Sender(&self.socket)))
    }
}

/// Drives a handshake on a blocking socket: passes the received bytes to `step` and sends its
/// replies, until it has a result. The socket's read timeout applies to all steps together, so that
/// single bytes can't prolong a handshake for ever.
fn converse<T>(
    mut socket: &TcpStream,
    mut step: impl FnMut(&[u8], &mut Vec<u8>) -> io::Result<Option<T>>,
) -> io::Result<T> {
    let began = Instant::now();
    let timeout = socket.read_timeout()?;
    let mut wire = vec![0; RECORD_BYTES_MAX];
    let mut received = 0;
    while timeout.is_none_or(|timeout| began.elapsed() < timeout) {
        let mut reply = Vec::new();
        let result = step(&wire[..received], &mut reply);
        let sent = Sender(socket).write_all(&reply);
        let result = result?;
        sent?;
        if let Some(result) = result {
            return Ok(result);
        }
        received = match socket.read(&mut wire) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == ErrorKind::Interrupted => 0,
            read => read?,
        };
    }
    Err(ErrorKind::TimedOut.into())
}

/// Makes a TCP connection to the first address of the host that answers. `timeout` applies to each
/// address, and to later reads and writes.
pub fn try_addresses(host: &str, port: u16, timeout: Duration) -> io::Result<TcpStream> {
    let mut problem = io::Error::other("the host has no address");
    for address in (host, port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(socket) => {
                socket.set_read_timeout(Some(timeout))?;
                socket.set_write_timeout(Some(timeout))?;
                socket.set_nodelay(true)?;
                return Ok(socket);
            }
            Err(error) => problem = error,
        }
    }
    Err(problem)
}
