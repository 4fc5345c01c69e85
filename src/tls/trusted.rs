//! The contents of a trust file. Each certificate in it is trusted as a CA, and as itself.
//!
//! Trusting a certificate as itself matters for `openssl req -x509`, which marks its certificates
//! as CAs. rustls refuses those at the end of a chain, while Java and OpenSSL take them if they are
//! in the trust file. Such a certificate is known by its bytes, so there is no chain to check.

use std::time::Duration;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};

use super::facts::Facts;

/// The certificates that one side trusts.
pub(crate) struct Trusted {
    pub roots: RootCertStore,
    /// The certificates that are also trusted directly, when a peer presents exactly their bytes.
    /// The system's CAs aren't among them.
    pub listed: Vec<Facts>,
}

/// The entry of exactly this certificate.
pub fn find<'a>(listed: &'a [Facts], certificate: &[u8]) -> Option<&'a Facts> {
    listed.iter().find(|listed| listed.der == certificate)
}

/// Checks that a listed certificate is valid for a client.
pub(crate) fn check_client(listed: &Facts, now: UnixTime) -> Result<(), Error> {
    // rustls must be able to read it, to check the signature of the handshake.
    ParsedCertificate::try_from(&CertificateDer::from(&listed.der[..]))?;
    check(listed, listed.is_for_clients, now)
}

/// Checks that a listed certificate is valid for a server. Like rustls, it looks at the host last.
pub(crate) fn check_server(
    listed: &Facts,
    host: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    check(listed, listed.is_for_servers, now)?;
    match &listed.only_host {
        Some(name) if name.eq_ignore_ascii_case(&host.to_str()) => Ok(()),
        Some(name) => {
            let expected = host.to_owned();
            let presented = vec![name.clone()];
            Err(CertificateError::NotValidForNameContext { expected, presented }.into())
        }
        None => {
            let certificate = CertificateDer::from(&listed.der[..]);
            verify_server_name(&ParsedCertificate::try_from(&certificate)?, host)
        }
    }
}

fn check(listed: &Facts, has_role: bool, time: UnixTime) -> Result<(), Error> {
    let [not_before, not_after] = [listed.not_before, listed.not_after]
        .map(|seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds.max(0) as u64)));
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before }.into())
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after }.into())
    } else if !has_role {
        Err(CertificateError::InvalidPurpose.into())
    } else {
        Ok(())
    }
}
