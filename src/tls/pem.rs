//! Reads certificates and keys in PEM. Other formats are refused with the command that converts
//! them.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Error, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::RootCertStore;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;

use super::algorithms::provider;
use super::facts::Facts;
use super::mistakes::explain;
use super::trusted::Trusted;
use crate::secret_file;
use hutong_protocol::model::text;

/// A text with certificates, a key, or both.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The file or setting that it comes from.
    pub(super) origin: String,
    text: String,
}

/// A key with its chain of certificates.
pub(super) struct Identity {
    /// The certificate of the key itself.
    pub own: Facts,
    pub signs: Arc<CertifiedKey>,
}

impl Pem {
    /// Reads a file.
    ///
    /// # Errors
    /// A sentence with the file's name, if it can't be read or isn't text.
    pub fn read(path: &Path) -> Result<Pem> {
        let bytes = secret_file::read_small_bytes(path).map_err(Error::msg)?;
        Pem::new(&path.display().to_string(), &bytes)
    }

    /// Takes the bytes of a file or a setting. `origin` names them in errors.
    ///
    /// # Errors
    /// A sentence, if the bytes aren't text.
    pub fn new(origin: &str, bytes: &[u8]) -> Result<Pem> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => bail!(
                "{origin} is a Java keystore (JKS), and only PEM is read: convert it with 'keytool \
                 -importkeystore -srckeystore {origin} -destkeystore store.p12 -deststoretype \
                 PKCS12' and 'openssl pkcs12 -in store.p12 -nodes -out store.pem'"
            ),
            // A PKCS #12 file is an ASN.1 sequence that begins with the version 3.
            [0x30, 0x80, 2, 1, 3, ..]
            | [0x30, 0x82, _, _, 2, 1, 3, ..]
            | [0x30, 0x83, _, _, _, 2, 1, 3, ..] => bail!(
                "{origin} is a PKCS12 store, and only PEM is read: convert it with 'openssl pkcs12 \
                 -in {origin} -nodes -out store.pem'"
            ),
            [0x30, 0x81..=0x83, ..] | [0x30, _, 2, 1, ..] => bail!(
                "{origin} is in DER, and only PEM is read: convert a certificate with 'openssl \
                 x509 -inform DER -in {origin}', and a key with 'openssl pkey -inform DER -in \
                 {origin}'"
            ),
            _ => {}
        }
        let text = text::decode(bytes).map_err(|why| anyhow!("{origin}, {why}"))?;
        Ok(Pem { origin: origin.to_owned(), text })
    }

    /// The text itself, which may contain a key.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The label of each block, and the text behind it. Line ends mean nothing here, because
    /// Java's properties put a whole block on one line.
    fn blocks(&self) -> impl Iterator<Item = (&str, &str)> {
        self.text.split("-----BEGIN ").skip(1).filter_map(|block| block.split_once("-----"))
    }

    fn decode(&self, label: &str, rest: &str) -> Result<Vec<u8>> {
        let body = rest.split_once("-----END ").map(|(body, _)| body.split_whitespace());
        body.and_then(|body| STANDARD.decode(body.collect::<String>()).ok()).ok_or_else(|| {
            anyhow!("{} has a block {label:?} that is cut or damaged: copy it again", self.origin)
        })
    }

    /// All certificates, in their order.
    ///
    /// # Errors
    /// A sentence, if there is none or one is damaged.
    pub fn certificates_der(&self) -> Result<Vec<Vec<u8>>> {
        let blocks = self.blocks().filter(|(label, _)| *label == "CERTIFICATE");
        let all =
            blocks.map(|(label, rest)| self.decode(label, rest)).collect::<Result<Vec<_>>>()?;
        ensure!(
            !all.is_empty(),
            "{} has no certificate: name a PEM file with a block BEGIN CERTIFICATE",
            self.origin
        );
        Ok(all)
    }

    /// The fields of all certificates. There is at least one.
    pub(super) fn facts(&self) -> Result<Vec<Facts>> {
        let damaged = || anyhow!("{} has a damaged certificate: copy it again", self.origin);
        self.certificates_der()?.into_iter().map(|der| Facts::of(der).ok_or_else(damaged)).collect()
    }

    /// Reads the certificates as a list of trusted CAs.
    pub(super) fn trusted(&self) -> Result<Trusted> {
        let mut roots = RootCertStore::empty();
        for der in self.certificates_der()? {
            roots.add(der.into()).map_err(|error| self.refused(&error))?;
        }
        let listed = self.certificates_der()?.into_iter().filter_map(Facts::of).collect();
        Ok(Trusted { roots, listed })
    }

    /// The certificates, as the chain that belongs to the key in `key`. The file may have them in
    /// any order, as a converted Java keystore does.
    ///
    /// Only the other side judges a chain, so X.509 version 1 will do here.
    pub(super) fn with_key(&self, key: &Pem) -> Result<Identity> {
        let mut rest = self.facts()?;
        let signer = provider().key_provider.load_private_key(key.key()?);
        let signer = signer.map_err(|_| key.unusable_key())?;
        let public = signer.public_key().ok_or_else(|| key.unusable_key())?;
        let Some(own) =
            rest.iter().find(|certificate| certificate.key_info == public.as_ref()).cloned()
        else {
            bail!(
                "the key in {} doesn't fit any certificate in {}: name the key that the \
                 certificate was made for",
                key.origin,
                self.origin
            );
        };
        let mut chain = Vec::new();
        let mut next = Some(own.clone());
        while let Some(last) = next {
            rest.retain(|certificate| certificate.der != last.der);
            next = rest
                .iter()
                .find(|certificate| certificate.subject == last.issuer)
                .or(rest.first())
                .cloned();
            chain.push(last.der.into());
        }
        Ok(Identity { own, signs: Arc::new(CertifiedKey::new(chain, signer)) })
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>> {
        let origin = &self.origin;
        let Some((label, rest)) = self.blocks().find(|(label, _)| label.ends_with("PRIVATE KEY"))
        else {
            bail!("{origin} has no private key: name a PEM file with a block BEGIN PRIVATE KEY");
        };
        ensure!(
            !label.starts_with("ENCRYPTED") && !rest.contains("4,ENCRYPTED"),
            "the key in {origin} is encrypted: decrypt it with 'openssl pkey -in {origin} -out \
             plain.key', and let only its owner read that file"
        );
        PrivateKeyDer::try_from(self.decode(label, rest)?).map_err(|_| self.unusable_key())
    }

    /// The private key alone, in the strict form of PEM that other libraries read.
    pub(super) fn key_block(&self) -> Result<String> {
        let key = self.key()?;
        let label = match key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        let body = STANDARD.encode(key.secret_der());
        Ok(format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"))
    }

    fn unusable_key(&self) -> Error {
        anyhow!(
            "the key in {} can't be used: make one for ECDSA (P-256, P-384, P-521), Ed25519, or \
             RSA with at least 2048 bits",
            self.origin
        )
    }

    pub(super) fn refused(&self, error: &rustls::Error) -> Error {
        anyhow!("{}: {}", self.origin, explain(error))
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pem").field(&self.origin).finish()
    }
}
