//! The fields of a certificate that rustls doesn't show.

/// A certificate of any version. Names and keys are in DER, and times in Unix seconds.
#[derive(Clone, Debug)]
pub struct Facts {
    pub der: Vec<u8>,
    pub subject: Vec<u8>,
    pub issuer: Vec<u8>,
    /// The bits of the public key.
    pub key: Vec<u8>,
    /// The public key with its algorithm (SubjectPublicKeyInfo).
    pub key_info: Vec<u8>,
    pub not_before: i64,
    pub not_after: i64,
    /// The subject's common name, if there is no subjectAltName to name the hosts.
    pub only_host: Option<String>,
    /// Whether the certificate's extended key usage allows a server, or a client, to use it.
    pub is_for_servers: bool,
    pub is_for_clients: bool,
}

impl Facts {
    /// Reads a certificate, unless it is damaged.
    pub fn of(der: Vec<u8>) -> Option<Facts> {
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        let usage =
            certificate.extended_key_usage().map(|found| found.map(|extension| extension.value));
        let [is_for_servers, is_for_clients] = match usage {
            Ok(Some(usage)) => [usage.server_auth, usage.client_auth],
            Ok(None) => [true; 2],
            Err(_) => [false; 2],
        };
        let has_no_hosts = matches!(certificate.subject_alternative_name(), Ok(None));
        let name = certificate.subject().iter_common_name().last().filter(|_| has_no_hosts);
        Some(Facts {
            subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().as_raw().to_vec(),
            key: certificate.public_key().subject_public_key.data.to_vec(),
            key_info: certificate.public_key().raw.to_vec(),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
            only_host: name.and_then(|name| name.as_str().ok()).map(str::to_owned),
            is_for_servers,
            is_for_clients,
            der: der.clone(),
        })
    }
}
