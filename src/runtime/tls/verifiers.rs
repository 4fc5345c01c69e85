//! Two changes to how rustls checks certificates. Chains and signatures are always left to rustls.

use std::io;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use crate::security::mapping::MappingRules;
use crate::security::subject::subject_of;

/// Checks everything about a server's certificate except the host that it is for.
#[derive(Debug)]
pub struct AnyHost(pub Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.verify_server_cert(certificate, chain, host, ocsp, now) {
            // rustls looks at the host last, so everything else was right.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Asks more of a client's certificate than a valid chain. That happens within the handshake, so a
/// refused client gets an alert.
#[derive(Debug)]
pub struct Stricter {
    pub chains: Arc<dyn ClientCertVerifier>,
    pub demand: Demand,
}

/// What [`Stricter`] asks.
#[derive(Debug)]
pub enum Demand {
    /// These rules must make a user's name of the subject.
    Name(Arc<MappingRules>),
    /// No listener may take the certificate as that of a client. The clients' CA may stand anywhere
    /// below the nodes' CA, which their files alone don't show.
    NoClient(Vec<Arc<dyn ClientCertVerifier>>),
}

/// The name of the user that a certificate stands for.
pub fn user_of(certificate: &[u8], rules: &MappingRules) -> Result<String, String> {
    rules.user_of(&subject_of(certificate)?)
}

impl ClientCertVerifier for Stricter {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chains.verify_client_cert(certificate, chain, now)?;
        let refusal = match &self.demand {
            Demand::Name(rules) => user_of(certificate, rules).err(),
            Demand::NoClient(listeners) => listeners
                .iter()
                .any(|it| it.verify_client_cert(certificate, chain, now).is_ok())
                .then(|| "it is valid for a client, too; give the nodes a CA of their own".into()),
        };
        let Some(why) = refusal else { return Ok(verified) };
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
