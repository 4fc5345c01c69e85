//! The TLS that a node is to offer, and the files for it.

use std::path::PathBuf;

use hutong_protocol::security::mapping::MappingRules;
use hutong_protocol::security::names::{PeerSecurity, Protocol};

/// The TLS of a node. The default is a node without any.
#[derive(Clone, Debug, Default)]
pub struct TlsSettings {
    /// The node's listeners, in the order of their ids.
    pub listeners: Vec<TlsListener>,
    pub peers: PeerSecurity,
    /// `None` if `peers` is off.
    pub peer_files: Option<PeerFiles>,
}

/// One listener of a node.
#[derive(Clone, Debug)]
pub struct TlsListener {
    pub name: String,
    pub protocol: Protocol,
    /// `None` if the protocol has no TLS.
    pub tls: Option<ListenerTls>,
}

/// The TLS of one listener. The files are PEM.
#[derive(Clone, Debug)]
pub struct ListenerTls {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// `None` if clients aren't asked for certificates.
    pub ca: Option<PathBuf>,
    pub client_auth: ClientAuth,
    pub mapping: MappingRules,
}

/// Whether clients show a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    None,
    /// A client without a certificate is anonymous.
    Requested,
    Required,
}

/// The PEM files for mutual TLS between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub ca: PathBuf,
}
