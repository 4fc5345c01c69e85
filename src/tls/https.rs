//! The HTTP client with which nodes and tools talk to an identity provider or a schema registry.

use std::time::Duration;

use ureq::Agent;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use crate::client::ClientSettings;
use crate::pem::Pem;
use hutong_protocol::limits::SECURITY_FILE_BYTES_MAX;
use hutong_protocol::security::secret::Secret;

/// A blocking client that trusts these CAs in DER, or else those of the system. It uses the proxy
/// that the environment names, unless the server is on loopback. No status counts as an error.
pub fn agent(roots: Option<Vec<Vec<u8>>>, is_loopback: bool, timeout: Duration) -> Agent {
    agent_showing(None, roots, is_loopback, timeout)
}

/// Like [`agent`], with the CAs and the client's certificate of these settings.
///
/// # Errors
/// A sentence that names the file with the mistake.
pub fn agent_with(
    settings: &ClientSettings,
    is_loopback: bool,
    timeout: Duration,
) -> anyhow::Result<Agent> {
    let roots = settings.ca.as_ref().map(Pem::certificates_der).transpose()?;
    let identity = settings.identity.as_ref().map(|(chain, key)| client_certificate(chain, key));
    Ok(agent_showing(identity.transpose()?, roots, is_loopback, timeout))
}

fn client_certificate(chain: &Pem, key: &Pem) -> anyhow::Result<ClientCert> {
    let signs = chain.with_key(key)?.signs;
    // ureq would panic at a certificate that fails this check.
    signs.keys_match().map_err(|error| chain.refused(&error))?;
    let certificates = signs.cert.iter().map(|der| Certificate::from_der(der).to_owned());
    let key = PrivateKey::from_pem(key.key_block()?.as_bytes())?;
    Ok(ClientCert::new_with_certs(&Vec::from_iter(certificates), key))
}

fn agent_showing(
    identity: Option<ClientCert>,
    roots: Option<Vec<Vec<u8>>>,
    is_loopback: bool,
    timeout: Duration,
) -> Agent {
    let roots = roots.unwrap_or_else(|| {
        rustls_native_certs::load_native_certs().certs.iter().map(|der| der.to_vec()).collect()
    });
    let roots: Vec<_> = roots.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(super::provider())
        .client_cert(identity)
        .root_certs(RootCerts::new_with_certs(&roots));
    let mut agent = Agent::config_builder()
        .tls_config(tls.build())
        .timeout_global(Some(timeout))
        .http_status_as_error(false)
        // A redirect could lead away from TLS, or to a host that the operator hasn't named.
        .max_redirects(0);
    if is_loopback {
        agent = agent.proxy(None);
    }
    agent.build().new_agent()
}

/// A client of the server at this URL, if the system trusts it. Reading the system's CAs takes
/// long, so a caller with many requests keeps the client.
pub fn agent_for(url: &str, is_loopback: bool, timeout: Duration) -> Agent {
    agent(url.starts_with("http://").then(Vec::new), is_loopback, timeout)
}

/// Fetches a small document from a server that the system trusts.
///
/// # Errors
/// The reason, also if the answer is too large or too slow.
pub fn get(
    url: &str,
    authorization: Option<&Secret>,
    is_loopback: bool,
    timeout: Duration,
) -> Result<Vec<u8>, String> {
    get_by(&agent_for(url, is_loopback, timeout), url, authorization, timeout)
}

/// Like [`get`], but with an HTTP client that the caller keeps for further requests.
pub fn get_by(
    agent: &Agent,
    url: &str,
    authorization: Option<&Secret>,
    timeout: Duration,
) -> Result<Vec<u8>, String> {
    let reason = |error: ureq::Error| error.to_string().replace(char::is_control, " ");
    let mut request = agent.get(url).config().timeout_global(Some(timeout)).build();
    if let Some(authorization) = authorization {
        request = request.header("Authorization", authorization.expose());
    }
    let mut response = request.call().map_err(reason)?;
    if !response.status().is_success() {
        return Err(format!("the server answers {}", response.status()));
    }
    let body = response.body_mut().with_config().limit(SECURITY_FILE_BYTES_MAX as u64);
    body.read_to_vec().map_err(reason)
}
