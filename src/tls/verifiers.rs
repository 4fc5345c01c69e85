//! Changes to how rustls checks certificates. Chains and signatures are always left to rustls.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use super::algorithms::provider;
use super::facts::Facts;
use super::trusted::{self, Trusted};
use crate::settings::ClientAuth;
use hutong_protocol::security::mapping::MappingRules;
use hutong_protocol::security::subject::subject_of;

/// Checks a server's certificate. For a burst of connections, the chain is checked only once. That
/// the server has the certificate's key is still checked in each handshake.
#[derive(Debug)]
pub(crate) struct Servers {
    chains: Arc<WebPkiServerVerifier>,
    listed: Vec<Facts>,
    skips_host_check: bool,
    known: Option<Vec<u8>>,
    last_passed: Mutex<Option<Shown>>,
}

/// The certificates, the host name and the time in whole seconds: all inputs of the check of a
/// chain.
type Shown = (Vec<Vec<u8>>, ServerName<'static>, UnixTime);

impl Servers {
    /// With `skips_host_check`, a certificate for another host will do.
    pub fn new(trusted: Trusted, skips_host_check: bool) -> anyhow::Result<Servers> {
        let Trusted { roots, listed } = trusted;
        let chains =
            WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build()?;
        Ok(Servers { chains, listed, skips_host_check, known: None, last_passed: Mutex::default() })
    }

    /// Also trusts this very certificate, whoever has signed it and whichever host it is for.
    pub(crate) fn and_exactly(self, certificate: Vec<u8>) -> Servers {
        Servers { known: Some(certificate), ..self }
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let whole_chain = std::iter::once(certificate).chain(chain).map(|der| der.to_vec());
        let shown = Some((whole_chain.collect(), host.to_owned(), now));
        let last_passed = || self.last_passed.lock().unwrap_or_else(PoisonError::into_inner);
        if self.known.as_deref() != Some(&certificate[..]) && *last_passed() != shown {
            let chained = self.chains.verify_server_cert(certificate, chain, host, ocsp, now);
            let checked = match (chained, trusted::find(&self.listed, certificate)) {
                (Err(_), Some(listed)) => trusted::check_server(listed, host, now),
                (chained, _) => chained.map(drop),
            };
            match checked {
                // rustls checks the host name last, so this error means that everything else about
                // the certificate is valid.
                Err(Error::InvalidCertificate(
                    CertificateError::NotValidForName
                    | CertificateError::NotValidForNameContext { .. },
                )) if self.skips_host_check => {}
                result => result?,
            }
            *last_passed() = shown;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(listed) = trusted::find(&self.listed, certificate) else {
            return self.chains.verify_tls13_signature(message, certificate, signed);
        };
        // rustls can't take the key out of a certificate of X.509 version 1.
        let key = &listed.key_info[..];
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &key.into(), signed, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Checks a client's certificate, and may ask more of it than a valid chain. That happens within
/// the handshake, so a refused client gets an alert.
#[derive(Clone, Debug)]
pub struct ClientVerifier {
    chains: Arc<dyn ClientCertVerifier>,
    listed: Vec<Facts>,
    demand: Option<CertificateDemand>,
}

impl ClientVerifier {
    /// Takes every valid certificate.
    pub fn new(trusted: Trusted, auth: ClientAuth) -> anyhow::Result<ClientVerifier> {
        let builder = WebPkiClientVerifier::builder_with_provider(trusted.roots.into(), provider());
        let chains = match auth {
            ClientAuth::Required => builder.build()?,
            ClientAuth::Requested | ClientAuth::None => builder.allow_unauthenticated().build()?,
        };
        Ok(ClientVerifier { chains, listed: trusted.listed, demand: None })
    }

    /// Returns this verifier with `demand` as an extra condition that a client's certificate must
    /// meet.
    pub(crate) fn demanding(self, demand: Option<CertificateDemand>) -> ClientVerifier {
        ClientVerifier { demand, ..self }
    }
}

/// The conditions that [`ClientVerifier`] can put on a client's certificate.
#[derive(Clone, Debug)]
pub enum CertificateDemand {
    /// These mapping rules must turn the certificate's subject into a user name.
    Name(Arc<MappingRules>),
    /// No listener may take the certificate as that of a client. The clients' CA may stand anywhere
    /// below the nodes' CA, which their files alone don't show.
    NoClient(Vec<ClientVerifier>),
}

/// The name of the user that a certificate stands for.
pub(crate) fn user_of(certificate: &[u8], rules: &MappingRules) -> Result<String, String> {
    rules.user_of(&subject_of(certificate)?)
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Err(error) = self.chains.verify_client_cert(certificate, chain, now) {
            trusted::check_client(trusted::find(&self.listed, certificate).ok_or(error)?, now)?;
        }
        let refusal = match &self.demand {
            None => None,
            Some(CertificateDemand::Name(rules)) => user_of(certificate, rules).err(),
            Some(CertificateDemand::NoClient(listeners)) => listeners
                .iter()
                .any(|verifier| verifier.verify_client_cert(certificate, chain, now).is_ok())
                .then(|| "it is valid for a client, too; give the nodes a CA of their own".into()),
        };
        let Some(why) = refusal else { return Ok(ClientCertVerified::assertion()) };
        Err(CertificateError::Other(OtherError(Arc::new(io::Error::other(why)))).into())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.chains.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::RootCertStore;

    use super::*;

    #[test]
    fn a_passed_check_counts_for_no_other_certificate_host_or_time() {
        let make = || rcgen::generate_simple_self_signed(["here".into()]).unwrap().cert;
        let trusted = make();
        let foreign = make();
        let mut roots = RootCertStore::empty();
        roots.add(trusted.der().clone()).unwrap();
        let servers = Servers::new(Trusted { roots, listed: Vec::new() }, false).unwrap();
        let passes = |(certificate, host, at): (&rcgen::Certificate, &str, UnixTime)| {
            let host = host.try_into().unwrap();
            servers.verify_server_cert(certificate.der(), &[], &host, &[], at).is_ok()
        };
        let now = UnixTime::now();
        let late = UnixTime::since_unix_epoch(Duration::MAX);
        let right = (&trusted, "here", now);
        for wrong in [(&foreign, "here", now), (&trusted, "there", now), (&trusted, "here", late)] {
            assert_eq!([right, right, wrong, wrong].map(passes), [true, true, false, false]);
        }
    }
}
