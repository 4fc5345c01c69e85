//! The certificates that a node trusts when it is a client of its own cluster, as its web UI is.
//!
//! A node isn't told which CA has signed its listener's certificate, and it reaches itself by an
//! address that the certificate needn't name. So it knows that certificate by its bytes.

use anyhow::Result;

use super::NodeTls;
use super::client::ClientTls;
use super::verifiers::Servers;
use crate::settings::{ListenerTls, PeerFiles};

impl NodeTls {
    /// A client of one of this node's listeners, on all nodes. It shows no certificate. It trusts
    /// the listener's certificate, the CAs in the same file, the nodes' CA, and the system's CAs.
    ///
    /// # Errors
    /// A sentence that names the file with the mistake.
    pub fn client_of(&self, tls: &ListenerTls, peers: Option<&PeerFiles>) -> Result<ClientTls> {
        let files = &self.current().files;
        let chain = &files[&tls.certificate];
        let mut trusted = chain.trusted()?;
        if let Some(peers) = peers {
            trusted.roots.extend(files[&peers.ca].trusted()?.roots.roots);
        }
        trusted.roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let own = chain.with_key(&files[&tls.key])?.own.der;
        ClientTls::trusting(Servers::new(trusted, false)?.and_exactly(own), None, true)
    }
}
