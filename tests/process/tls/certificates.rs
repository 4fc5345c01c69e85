//! Makes CAs and certificates for tests, also such that `hutong cert` would never make.

use std::fs;
use std::path::{Path, PathBuf};

use hutong::runtime::tls::client::{ClientSettings, ClientTls};
use hutong::runtime::tls::pem::Pem;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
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

impl Ca {
    pub fn new(dir: &Path, name: &str) -> Ca {
        Ca::make(dir, name, None)
    }

    /// A CA that this one has signed.
    pub fn below(&self, name: &str) -> Ca {
        Ca::make(&self.dir, name, Some(self))
    }

    fn make(dir: &Path, name: &str, above: Option<&Ca>) -> Ca {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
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
        Issued {
            certificate: write(&self.dir, &format!("{name}.crt"), chain),
            key: write(&self.dir, &format!("{name}.key"), key.serialize_pem()),
        }
    }

    /// The settings of a client that trusts this CA and shows the certificate `own`.
    pub fn settings(&self, own: Option<&Issued>) -> ClientSettings {
        let read = |path: &str| Pem::read(Path::new(path)).unwrap();
        let identity = own.map(|own| (read(&own.certificate), read(&own.key)));
        ClientSettings {
            ca: Some(read(&self.path)),
            identity,
            skips_host_check: false,
            resumes: true,
        }
    }

    /// A client with those settings.
    pub fn client(&self, own: Option<&Issued>) -> ClientTls {
        ClientTls::new(&self.settings(own)).unwrap()
    }
}

/// Writes a file, and returns its path.
pub fn write(dir: &Path, name: &str, bytes: impl AsRef<[u8]>) -> String {
    fs::write(dir.join(name), bytes).unwrap();
    dir.join(name).display().to_string()
}
