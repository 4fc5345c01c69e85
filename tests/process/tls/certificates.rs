//! Makes CAs and certificates for tests, also such that `hutong cert` would never make.

use std::fs;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use hutong_tls::client::{ClientSettings, ClientTls};
use hutong_tls::pem::Pem;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SigningKey};
use time::{Duration, OffsetDateTime};

/// A CA, and the directory for its files.
pub struct Ca {
    dir: PathBuf,
    path: String,
    issuer: Issuer<'static, KeyPair>,
    /// The certificates between the root and those that this CA issues.
    chain: String,
}

/// The paths of a certificate and its key.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Issued {
    /// A certificate for 127.0.0.1 that is marked as a CA, as `openssl req -x509` makes it.
    pub fn by_itself(dir: &Path, name: &str, change: fn(&mut CertificateParams)) -> Issued {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        Issued::write(dir, name, &params.self_signed(&key).unwrap().pem(), &key)
    }

    fn write(dir: &Path, name: &str, chain: &str, key: &KeyPair) -> Issued {
        Issued {
            certificate: write(dir, &format!("{name}.crt"), chain),
            key: write(dir, &format!("{name}.key"), key.serialize_pem()),
        }
    }
}

impl Ca {
    pub fn new(dir: &Path, name: &str) -> Ca {
        Ca::make(dir, name, None)
    }

    /// A CA that this one has signed.
    pub fn below(&self, name: &str) -> Ca {
        Ca::make(&self.dir, name, Some(self))
    }

    fn make(dir: &Path, name: &str, above: Option<&Ca>) -> Ca {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = match above {
            Some(above) => params.signed_by(&key, &above.issuer).unwrap().pem(),
            None => params.self_signed(&key).unwrap().pem(),
        };
        let path = write(dir, &format!("{name}.crt"), &pem);
        let chain = above.map_or(String::new(), |above| pem + &above.chain);
        Ca { dir: dir.to_path_buf(), path, issuer: Issuer::new(params, key), chain }
    }

    /// The path of its certificate.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// A certificate with this common name, for a client or a server on the loopback interface.
    pub fn issue(&self, name: &str) -> Issued {
        self.issue_for(name, &["127.0.0.1", "localhost"], 365)
    }

    /// Like `issue`, for these hosts and days from now. Files of the same name are replaced.
    pub fn issue_for(&self, name: &str, hosts: &[&str], days: i64) -> Issued {
        let hosts: Vec<String> = hosts.iter().map(|host| host.to_string()).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = OffsetDateTime::now_utc() + Duration::days(days);
        let key = KeyPair::generate().unwrap();
        let chain = params.signed_by(&key, &self.issuer).unwrap().pem() + &self.chain;
        Issued::write(&self.dir, name, &chain, &key)
    }

    /// A certificate of X.509 version 1, as `openssl x509 -req` makes it without extensions.
    pub fn issue_version_1(&self, name: &str) -> Issued {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let made = params.signed_by(&key, &self.issuer).unwrap();
        let (_, made) = x509_parser::parse_x509_certificate(made.der()).unwrap();
        assert!(made.extensions().is_empty());
        // Version 1 is the default, so its certificates lack the field.
        let fields = made.tbs_certificate.as_ref();
        let version = fields.windows(5).position(|it| it == [0xa0, 3, 2, 1, 2]).unwrap();
        let signed = der(0x30, &fields[version + 5..]);
        let algorithm = der(0x30, &der(6, made.signature_algorithm.algorithm.as_bytes()));
        let signature = [vec![0], self.issuer.key().sign(&signed).unwrap()].concat();
        let whole = der(0x30, &[signed, algorithm, der(3, &signature)].concat());
        let text = BASE64_STANDARD.encode(whole);
        let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
        Issued::write(&self.dir, name, &pem, &key)
    }

    /// The settings of a client that trusts this CA and shows the certificate `own`.
    pub fn settings(&self, own: Option<&Issued>) -> ClientSettings {
        trusting(&self.path, own)
    }

    /// A client with those settings.
    pub fn client(&self, own: Option<&Issued>) -> ClientTls {
        ClientTls::new(&self.settings(own)).unwrap()
    }
}

/// The settings of a client that has this trust file and shows the certificate `own`.
pub fn trusting(file: &str, own: Option<&Issued>) -> ClientSettings {
    let read = |path: &str| Pem::read(Path::new(path)).unwrap();
    let identity = own.map(|own| (read(&own.certificate), read(&own.key)));
    ClientSettings { ca: Some(read(file)), identity, skips_host_check: false, resumes: true }
}

/// One element of DER.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..128] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], content].concat()
}

/// Writes a file, and returns its path.
pub fn write(dir: &Path, name: &str, bytes: impl AsRef<[u8]>) -> String {
    fs::write(dir.join(name), bytes).unwrap();
    dir.join(name).display().to_string()
}
