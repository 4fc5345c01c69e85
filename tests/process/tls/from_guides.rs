//! Certificates as the guides of Kafka make them, with keytool and openssl.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;

use nix::sys::signal::Signal;
use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
use rcgen::date_time_ymd;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::certificates::{trusting, write};
use super::{Ca, Issued, assert_no_start, assert_refused, connect, start};
use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::page::browser::Browser;
use crate::waiting::PATIENCE;
use hutong_tls::client::{ClientSettings, ClientStream, ClientTls};
use hutong_tls::pem::Pem;
use hutong_tls::provider;

fn joined(dir: &Scratch, name: &str, files: &[&str]) -> String {
    let texts: Vec<String> = files.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
    write(&dir.path, name, texts.concat())
}

fn certificates(path: &str) -> Vec<Vec<u8>> {
    Pem::read(path.as_ref()).unwrap().certificates_der().unwrap()
}

fn client(file: &str, own: Option<&Issued>) -> ClientTls {
    ClientTls::new(&trusting(file, own)).unwrap()
}

/// Does a handshake as a client that shows any certificate with any key. Returns the node's chain.
fn show(broker: &Broker, trusted: &str, certificate: &str, key: &str) -> Vec<Vec<u8>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(trusted).into_iter().map(Into::into));
    let key = provider().key_provider.load_private_key(PrivateKeyDer::from_pem_file(key).unwrap());
    let chain = certificates(certificate).into_iter().map(Into::into).collect();
    let own: Arc<dyn ResolvesClientCert> =
        Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key.unwrap())));
    let config = ClientConfig::builder_with_provider(provider());
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_client_cert_resolver(own);
    let tls = ClientConnection::new(config.into(), "localhost".try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(broker.address()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut stream = StreamOwned::new(tls, socket);
    stream.flush().unwrap();
    stream.conn.peer_certificates().unwrap().iter().map(|it| it.to_vec()).collect()
}

#[test]
fn a_converted_keystore_has_its_certificates_in_any_order() {
    let dir = Scratch::new();
    let root = Ca::new(&dir.path, "root");
    let between = root.below("between");
    let nodes = Ca::new(&dir.path, "nodes");
    let own = between.issue("node");
    let peer = nodes.issue("peer");
    let store = |name, own: &Issued| {
        joined(&dir, name, &[root.path(), &own.key, between.path(), &own.certificate, root.path()])
    };
    let file = store("store.pem", &own);
    let peer = store("peer.pem", &peer);
    let flags = ["--peer-ca", nodes.path(), "--peer-certificate", &peer, "--peer-key", &peer];
    let stored = Issued { certificate: file.clone(), key: file };
    let broker = start(&stored, &[&flags[..], &["--page", "127.0.0.1:0"]].concat());
    let in_order = [certificates(&own.certificate), certificates(root.path())].concat();
    assert!(show(&broker, root.path(), &own.certificate, &own.key) == in_order);
    assert_eq!(Browser::at(&broker).status("topics"), 200);

    // The CA in front is still valid, and the node's new certificate isn't.
    let expired = store("next.pem", &between.issue_for("node", &["old"], -1));
    fs::rename(expired, &stored.certificate).unwrap();
    broker.signal(Signal::SIGHUP);
    broker.wait_for_line("store.pem is only valid from", PATIENCE);
}

#[test]
fn a_client_certificate_in_the_trust_file_counts_as_itself() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let [ann, unlisted] = ["ann", "unlisted"].map(|it| Issued::by_itself(&dir.path, it, |_| {}));
    let old = Issued::by_itself(&dir.path, "old", |it| it.not_after = date_time_ymd(2001, 2, 3));
    let early =
        Issued::by_itself(&dir.path, "early", |it| it.not_before = date_time_ymd(4000, 1, 1));
    let server =
        Issued::by_itself(&dir.path, "web", |it| it.extended_key_usages = vec![ServerAuth]);
    let first = ca.issue_version_1("first");
    let listed = [&ann, &old, &early, &server, &first].map(|it| it.certificate.as_str());
    let file = joined(&dir, "trusted.pem", &listed);
    let flags = ["--ssl-ca", &file, "--ssl-client-auth", "required", "--audit-log", "stderr"];
    let broker = start(&ca.issue("node"), &flags);
    let is_audited = |why: &str| {
        let line = format!(r#""action":"certificate","ok":false,"reason":"{why}"#);
        broker.wait_for_line(&line, PATIENCE);
    };

    // Everybody may know a certificate. Only its key proves who the client is.
    show(&broker, ca.path(), &ann.certificate, &unlisted.key);
    is_audited("its certificate isn't signed by");
    assert!(!broker.said().contains("User:CN=ann"));
    connect(&broker, &ca.client(Some(&ann))).unwrap();
    broker.wait_for_line("User:CN=ann", PATIENCE);
    for (own, why) in [
        (Some(&unlisted), "its certificate is that of a CA"),
        (Some(&old), "its certificate expired at 2001-02-03"),
        (Some(&early), "its certificate isn't valid before"),
        (Some(&server), "its certificate isn't made for its role"),
        (None, "it has shown no certificate"),
    ] {
        assert_refused(connect(&broker, &ca.client(own)), "certificate");
        is_audited(why);
    }
    show(&broker, ca.path(), &first.certificate, &first.key);
    is_audited("its certificate has X.509 version 1: sign it again");
    assert_refused(ClientTls::new(&ca.settings(Some(&first))), "version 1: sign it again");
}

#[test]
fn a_node_certificate_in_the_trust_file_counts_as_itself() {
    let dir = Scratch::new();
    let [own, other] = ["own", "other"].map(|it| Issued::by_itself(&dir.path, it, |_| {}));
    let broker = start(&own, &[]);
    connect(&broker, &client(&own.certificate, None)).unwrap();
    assert_refused(connect(&broker, &client(&other.certificate, None)), "is that of a CA");
    let by_name = ClientStream::secure(
        TcpStream::connect(broker.address()).unwrap(),
        "own",
        &client(&own.certificate, None),
    );
    assert_refused(by_name, "isn't for the host own");

    let file = &own.certificate;
    let nodes =
        Nodes::start(2, &["--peer-ca", file, "--peer-certificate", file, "--peer-key", &own.key]);
    nodes.all[0].with_topic("t", 1, &[]);
}

#[test]
fn a_listener_may_have_a_certificate_of_version_1() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let own = ca.issue_version_1("127.0.0.1");
    let broker = start(&own, &["--page", "127.0.0.1:0"]);
    connect(&broker, &client(&own.certificate, None)).unwrap().create_topic("t", 1, &[]);
    assert_eq!(Browser::at(&broker).status("partitions?topic=t"), 200);
    // rustls checks no chain that begins with such a certificate.
    assert_refused(connect(&broker, &ca.client(None)), "has X.509 version 1");
    let peer =
        ["--peer-ca", ca.path(), "--peer-certificate", &own.certificate, "--peer-key", &own.key];
    assert_no_start(&peer, "has X.509 version 1");

    let elsewhere = ca.issue_version_1("elsewhere");
    let broker = start(&elsewhere, &[]);
    let settings = trusting(&elsewhere.certificate, None);
    assert_refused(connect(&broker, &ClientTls::new(&settings).unwrap()), "but for [elsewhere]");
    let any_host = ClientSettings { skips_host_check: true, ..settings };
    connect(&broker, &ClientTls::new(&any_host).unwrap()).unwrap();
}
