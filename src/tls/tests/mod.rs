//! Handshakes and sessions, mostly without sockets. The other side is a bare connection of rustls
//! wherever it can be, so that a mistake isn't made on both sides alike.

mod handshakes;
mod sessions;
mod streams;

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
    SignatureAlgorithm, SupportedCipherSuite,
};

use super::certificates::ForClients;
use super::negotiation::Negotiation;
use super::provider;
use super::server::Handshake;
use super::session::Session;

/// A client and a server that trust each other.
struct Configs {
    client: ClientConfig,
    server: ServerConfig,
}

impl Configs {
    fn new(of_client: CryptoProvider, of_server: CryptoProvider) -> Configs {
        let own = rcgen::generate_simple_self_signed(["localhost".to_string()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_provider(of_server.into());
        let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let server = server.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(of_client.into());
        let client = client.with_safe_default_protocol_versions().unwrap();
        let mut client = client.with_root_certificates(roots).with_no_client_auth();
        // For the tests that seal records of their own choice.
        client.enable_secret_extraction = true;
        Configs { client, server }
    }

    fn of(suite: SupportedCipherSuite) -> Configs {
        Configs::new(offering(suite), offering(suite))
    }

    fn own_client(&self) -> Negotiation {
        let name = "localhost".try_into().unwrap();
        let tls = ClientConnection::new(self.client.clone().into(), name).unwrap();
        Negotiation::new(tls.into())
    }

    fn own_server(&self, asks_for_certificates: bool) -> Handshake {
        let config = self.server.clone().into();
        Handshake::new(Some(ForClients { config, mapping: None, asks_for_certificates }), None)
    }

    fn other_client(&self) -> Other {
        let name = "localhost".try_into().unwrap();
        Other::new(ClientConnection::new(self.client.clone().into(), name).unwrap().into())
    }

    /// Does a handshake in which this side gets its bytes in pieces of this size. `early` is data
    /// that a client of the other kind sends as soon as it may.
    fn connect(&self, is_server: bool, piece: usize, early: &[u8]) -> (Session, Other) {
        let mut client = self.own_client();
        let mut server = self.own_server(false);
        let mut other = match is_server {
            true => self.other_client(),
            false => Other::new(ServerConnection::new(self.server.clone().into()).unwrap().into()),
        };
        other.0.writer().write_all(early).unwrap();
        let mut reply = Vec::new();
        if !is_server {
            client.step(&[], &mut reply).unwrap();
        }
        for _ in 0..5 {
            other.receive(&std::mem::take(&mut reply)).unwrap();
            for wire in other.send(&[]).chunks(piece) {
                let session = match is_server {
                    true => server.step(wire, &mut reply).unwrap().map(|(session, _)| session),
                    false => client.step(wire, &mut reply).map(|()| None).unwrap(),
                };
                if session.is_some() || client.is_done() {
                    other.receive(&reply).unwrap();
                    return (session.unwrap_or_else(|| client.finish()), other);
                }
            }
        }
        panic!("the handshake doesn't end");
    }
}

fn offering(suite: SupportedCipherSuite) -> CryptoProvider {
    CryptoProvider { cipher_suites: vec![suite], ..Arc::unwrap_or_clone(provider()) }
}

/// All suites that go with the tests' certificate.
fn suites() -> Vec<SupportedCipherSuite> {
    let mut all = rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES.to_vec();
    all.retain(|suite| suite.usable_for_signature_algorithm(SignatureAlgorithm::ECDSA));
    all
}

/// The first suite of TLS 1.3, and the first of TLS 1.2.
fn both_versions() -> [SupportedCipherSuite; 2] {
    [true, false]
        .map(|new| suites().into_iter().find(|suite| suite.tls13().is_some() == new).unwrap())
}

/// The other side.
struct Other(Connection);

impl Other {
    fn new(mut tls: Connection) -> Other {
        tls.set_buffer_limit(None);
        Other(tls)
    }

    /// Returns the records of `plain`, behind all others that wait.
    fn send(&mut self, plain: &[u8]) -> Vec<u8> {
        let mut wire = Vec::new();
        self.0.writer().write_all(plain).unwrap();
        while self.0.wants_write() {
            self.0.write_tls(&mut wire).unwrap();
        }
        wire
    }

    fn receive(&mut self, mut wire: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let mut plain = Vec::new();
        while !wire.is_empty() {
            assert!(self.0.read_tls(&mut wire).unwrap() > 0, "bytes follow the last record");
            self.0.process_new_packets()?;
            // Reading all plain text of an open session always ends with `WouldBlock`, so the error
            // is ignored.
            let _ = self.0.reader().read_to_end(&mut plain);
        }
        Ok(plain)
    }
}

/// Returns the records of `plain`, behind all others that wait.
fn send(session: &mut Session, mut plain: &[u8]) -> Vec<u8> {
    while !plain.is_empty() {
        plain = &plain[session.write(&[IoSlice::new(plain)]).unwrap()..];
    }
    let mut wire = Vec::new();
    session.send(&mut wire).unwrap();
    wire
}

/// How the reading of some bytes has ended.
#[derive(Debug, PartialEq)]
enum ReadEnd {
    Waits,
    Closed,
    Mistake(String),
}

/// Reads `wire`, which arrives in pieces of one size, into a buffer of another size.
fn receive_in(
    session: &mut Session,
    mut wire: &[u8],
    piece_bytes: usize,
    room_bytes: usize,
) -> (Vec<u8>, ReadEnd) {
    let mut plain = Vec::new();
    let mut into = vec![0; room_bytes];
    let mut socket = |room: &mut [u8]| match wire.is_empty() {
        true => Err(io::Error::from(ErrorKind::WouldBlock)),
        false => (&mut wire).take(piece_bytes as u64).read(room),
    };
    loop {
        match session.read(&mut into, &mut socket) {
            Ok(0) => return (plain, ReadEnd::Closed),
            Ok(read) => plain.extend_from_slice(&into[..read]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return (plain, ReadEnd::Waits),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::InvalidData);
                return (plain, ReadEnd::Mistake(error.to_string()));
            }
        }
    }
}

fn receive(session: &mut Session, wire: &[u8]) -> (Vec<u8>, ReadEnd) {
    receive_in(session, wire, 1 << 20, 64 << 10)
}

/// Bytes in which a shifted or repeated part shows.
fn pattern(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at % 251 + at / 251) as u8).collect()
}
