//! Reads a node's certificates, keys and CAs, and checks that they fit together.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustls::ServerConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::algorithms::{NODE_ALPN, provider};
use super::client::{ClientSettings, ClientTls};
use super::facts::Facts;
use super::mistakes::date;
use super::pem::{Identity, Pem};
use super::settings::{ClientAuth, ListenerTls, PeerFiles, TlsSettings};
use super::verifiers::{CertificateDemand, ClientVerifier, Servers};
use hutong_protocol::security::mapping::MappingRules;

/// The contents of all files that the settings name.
pub type Files = BTreeMap<PathBuf, Pem>;

type Verifier = Arc<dyn ClientCertVerifier>;

/// When a file's certificates stop working.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub file: String,
    /// The time of expiry in Unix seconds. A chain expires with the first of its certificates, and
    /// a list of CAs with the last.
    pub not_after: i64,
}

/// The TLS configuration that a listener offers to its clients.
#[derive(Clone, Debug)]
pub(crate) struct ForClients {
    pub config: Arc<ServerConfig>,
    /// Set if a client's certificate says who the client is.
    pub mapping: Option<Arc<MappingRules>>,
    /// A resumed session skips the check of the client's certificate, which may have expired since.
    /// So only listeners that ask for none resume sessions.
    pub asks_for_certificates: bool,
}

/// Both sides of the connections between nodes.
#[derive(Debug)]
pub(crate) struct ForNodes {
    pub accepts: Arc<ServerConfig>,
    pub dials: ClientTls,
}

/// The TLS configurations that were built from one reading of a node's certificate files.
#[derive(Debug, Default)]
pub(crate) struct Certificates {
    pub files: Files,
    /// One entry for each listener.
    pub listeners: Vec<Option<ForClients>>,
    pub nodes: Option<ForNodes>,
    pub expiries: Vec<Expiry>,
}

/// The certificate, key and CA of each listener with TLS, and of the node.
fn paths(settings: &TlsSettings) -> impl Iterator<Item = (&PathBuf, &PathBuf, Option<&PathBuf>)> {
    let listeners = settings.listeners.iter().filter_map(|listener| listener.tls.as_ref());
    let of_node =
        settings.peer_files.iter().map(|files| (&files.certificate, &files.key, Some(&files.ca)));
    listeners.map(|tls| (&tls.certificate, &tls.key, tls.ca.as_ref())).chain(of_node)
}

/// Reads all files that the settings name.
pub fn read(settings: &TlsSettings) -> Result<Files> {
    let all = paths(settings).flat_map(|(chain, key, ca)| [chain, key].into_iter().chain(ca));
    all.map(|path| Ok((path.clone(), Pem::read(path)?))).collect()
}

impl Certificates {
    /// Checks the files. A certificate that has expired is no error, because a node that starts
    /// with it still serves its other listeners.
    pub fn new(settings: &TlsSettings, files: Files) -> Result<Certificates> {
        let mut listeners = Vec::new();
        let mut of_clients = Vec::new();
        for listener in &settings.listeners {
            let Some(tls) = &listener.tls else {
                listeners.push(None);
                continue;
            };
            let ca = tls.ca.as_ref().map(|ca| &files[ca]);
            if let (Some(ca), Some(peer)) = (ca, &settings.peer_files) {
                check_apart(ca, &files[&peer.ca])?;
            }
            let chains =
                ca.map(|ca| ClientVerifier::new(ca.trusted()?, tls.client_auth)).transpose()?;
            of_clients.extend(chains.clone());
            listeners.push(Some(for_clients(tls, listener.protocol.has_sasl(), chains, &files)?));
        }
        let nodes = settings
            .peer_files
            .as_ref()
            .map(|peer_files| for_nodes(peer_files, of_clients, &files));
        let nodes = nodes.transpose()?;
        let expiries = expiries(settings, &files)?;
        Ok(Certificates { files, listeners, nodes, expiries })
    }

    /// Checks that each certificate that replaces one in `before` is valid now.
    pub(crate) fn check_times(&self, settings: &TlsSettings, before: &Files) -> Result<()> {
        for (path, key, _) in paths(settings) {
            let chain = &self.files[path];
            let Facts { not_before, not_after, .. } = chain.with_key(&self.files[key])?.own;
            ensure!(
                before.get(path) == Some(chain) || (not_before..=not_after).contains(&now()),
                "the certificate in {} is only valid from {} to {}: renew it, or check the clock",
                chain.origin,
                date(not_before),
                date(not_after)
            );
        }
        Ok(())
    }
}

/// The time in Unix seconds.
pub fn now() -> i64 {
    UnixTime::now().as_secs() as i64
}

/// A configuration that resumes no sessions.
fn server_config(identity: Arc<CertifiedKey>, verifier: Verifier) -> Result<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.ignore_client_order = true;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    // Early data can be replayed, and a replayed produce request would write twice.
    config.max_early_data_size = 0;
    Ok(config)
}

fn for_clients(
    tls: &ListenerTls,
    has_sasl: bool,
    chains: Option<ClientVerifier>,
    files: &Files,
) -> Result<ForClients> {
    let identity = files[&tls.certificate].with_key(&files[&tls.key])?.signs;
    let asks_for_certificates = chains.is_some();
    // With SASL, the certificate only lets the client in. The login says who it is.
    let mapping = (asks_for_certificates && !has_sasl).then(|| Arc::new(tls.mapping.clone()));
    let verifier: Verifier = match chains {
        Some(chains) => Arc::new(chains.demanding(mapping.clone().map(CertificateDemand::Name))),
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let config = Arc::new(server_config(identity, verifier)?);
    Ok(ForClients { config, mapping, asks_for_certificates })
}

fn for_nodes(peer: &PeerFiles, of_clients: Vec<ClientVerifier>, files: &Files) -> Result<ForNodes> {
    let chain = &files[&peer.certificate];
    let key = &files[&peer.key];
    let ca = &files[&peer.ca];
    let Identity { own, signs } = chain.with_key(key)?;
    let verifier = ClientVerifier::new(ca.trusted()?, ClientAuth::Required)?;
    let verifier = verifier.demanding(Some(CertificateDemand::NoClient(of_clients)));
    // Other nodes will check this certificate both as a server's and as a client's, so it is
    // checked in both roles here. Its validity period and host names aren't checked.
    let seconds = now().max(own.not_before).min(own.not_after).unsigned_abs();
    let at = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let servers = Servers::new(ca.trusted()?, true)?;
    let any_host = ServerName::try_from("node")?;
    let own = &signs.cert[0];
    let rest = &signs.cert[1..];
    verifier
        .verify_client_cert(own, rest, at)
        .and_then(|_| servers.verify_server_cert(own, rest, &any_host, &[], at))
        .map_err(|error| chain.refused(&error))?;
    let mut accepts = server_config(signs, Arc::new(verifier))?;
    accepts.alpn_protocols = vec![NODE_ALPN.to_vec()];
    let ca = Some(ca.clone());
    let identity = Some((chain.clone(), key.clone()));
    let dials = ClientTls::new(&ClientSettings { ca, identity, ..ClientSettings::default() })?;
    Ok(ForNodes { accepts: Arc::new(accepts), dials: dials.as_node() })
}

/// Checks that no CA of clients is a CA of nodes, or was signed by one.
fn check_apart(of_clients: &Pem, of_nodes: &Pem) -> Result<()> {
    let nodes = of_nodes.facts()?;
    for ca in of_clients.facts()? {
        let is_below = |node: &Facts| ca.issuer != ca.subject && ca.issuer == node.subject;
        ensure!(
            !nodes.iter().any(|node| node.key == ca.key || is_below(node)),
            "the nodes' CA in {} also vouches for the clients of {}, so a client could act as a \
             node: give the nodes a CA of their own with 'hutong cert create-ca'",
            of_nodes.origin,
            of_clients.origin
        );
    }
    Ok(())
}

fn expiries(settings: &TlsSettings, files: &Files) -> Result<Vec<Expiry>> {
    let ends = |path| {
        anyhow::Ok(files[path].facts()?.into_iter().map(|certificate| certificate.not_after))
    };
    let mut all = BTreeMap::new();
    for (chain, _, ca) in paths(settings) {
        all.insert(chain, ends(chain)?.min());
        if let Some(ca) = ca {
            all.entry(ca).or_insert(ends(ca)?.max());
        }
    }
    let expiry = |(path, end): (&PathBuf, Option<i64>)| {
        Some(Expiry { file: path.display().to_string(), not_after: end? })
    };
    Ok(all.into_iter().filter_map(expiry).collect())
}
