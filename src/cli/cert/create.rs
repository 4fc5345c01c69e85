//! The commands `hutong cert create-ca`, `create-node` and `create-client`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Error, Result, bail, ensure};
use clap::Args;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use time::{Duration, OffsetDateTime};

use super::files::CertificateFiles;
use crate::output::print;
use crate::user;
use hutong_client::login::random;
use hutong_tls::pem::Pem;

/// The name of a CA's files.
const CA: &str = "ca";
/// The longest common name that X.509 allows.
const NAME_CHARS_MAX: usize = 64;
/// A certificate is valid from this long ago, because the clocks of hosts differ.
const CLOCK_SKEW: Duration = Duration::hours(1);

#[derive(Debug, Args)]
#[command(
    about = "Make a CA, which signs the other certificates",
    long_about = "Make a CA, which signs the other certificates: DIR/ca.crt and DIR/ca.key.\n\n\
                  Give ca.crt to everybody. Keep ca.key to yourself, since no node and no client \
                  needs it. For --peer-ca, make a second CA in another directory.\n\n\
                  Example:\n\n  hutong cert create-ca tls"
)]
pub struct CaArgs {
    /// The directory for the files; it is made if it is missing
    dir: PathBuf,
    /// For how many days the CA is valid
    #[arg(long, value_name = "N", default_value_t = 3650,
          value_parser = clap::value_parser!(u16).range(1..))]
    days: u16,
}

#[derive(Debug, Args)]
struct Signing {
    /// The directory with ca.crt and ca.key, and for the new files
    dir: PathBuf,
    /// For how many days the certificate is valid, unless the CA ends before
    #[arg(long, value_name = "N", default_value_t = 730,
          value_parser = clap::value_parser!(u16).range(1..))]
    days: u16,
    /// Replace the files if they exist, to renew a certificate
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
#[command(
    about = "Make the certificate of a node",
    long_about = "Make the certificate of a node: DIR/NAME.crt and DIR/NAME.key. It serves for \
                  --ssl-certificate or for --peer-certificate.\n\n\
                  Examples:\n\n  \
                  hutong cert create-node tls --host localhost --host 127.0.0.1\n  \
                  hutong cert create-node peers --name node2 --host 10.0.0.8"
)]
pub struct NodeArgs {
    #[command(flatten)]
    signing: Signing,
    /// The name of the files, and the common name in the certificate
    #[arg(long, default_value = "node", value_parser = name)]
    name: String,
    /// Each name and IP address by which the node is reached; may be given again for others
    #[arg(long, value_name = "HOST,...", required = true, value_delimiter = ',',
          value_parser = host)]
    host: Vec<String>,
}

#[derive(Debug, Args)]
#[command(
    about = "Make the certificate of a client",
    long_about = "Make the certificate of a client: DIR/NAME.crt and DIR/NAME.key. Its principal \
                  is User:CN=NAME, unless the node has mapping rules.\n\n\
                  Example:\n\n  hutong cert create-client tls alice"
)]
pub struct ClientArgs {
    #[command(flatten)]
    signing: Signing,
    /// The name of the files, and the common name in the certificate
    #[arg(value_parser = name)]
    name: String,
}

/// Makes a CA. An existing CA is never replaced, because its key couldn't be recovered.
pub fn ca(args: &CaArgs) -> Result<()> {
    let files = CertificateFiles::new(&args.dir, CA);
    if let Some(path) = files.existing() {
        bail!("{} exists: make a new CA in another directory", path.display());
    }
    let (params, key) = new_ca(args.days)?;
    std::fs::create_dir_all(&args.dir)
        .with_context(|| format!("can't make the directory {}", args.dir.display()))?;
    files.write(&params.self_signed(&key)?.pem(), &key.serialize_pem())?;
    report(&files, &params)
}

/// Makes the certificate of a node, which both accepts connections and dials other nodes.
pub fn node(args: &NodeArgs) -> Result<()> {
    let mut params = params(&args.name, &args.host, args.signing.days)?;
    params.extended_key_usages = vec![ServerAuth, ClientAuth];
    args.signing.sign(&args.name, params)
}

/// Makes the certificate of a client.
pub fn client(args: &ClientArgs) -> Result<()> {
    let mut params = params(&args.name, &[], args.signing.days)?;
    params.extended_key_usages = vec![ClientAuth];
    args.signing.sign(&args.name, params)
}

impl Signing {
    fn sign(&self, name: &str, mut params: CertificateParams) -> Result<()> {
        let files = CertificateFiles::new(&self.dir, name);
        if !self.force
            && let Some(path) = files.existing()
        {
            bail!("{} exists: use another name, or replace it with --force", path.display());
        }
        let (issuer, end) = issuer(&self.dir)?;
        params.not_after = params.not_after.min(end);
        let key = new_leaf(&mut params)?;
        files.write(&params.signed_by(&key, &issuer)?.pem(), &key.serialize_pem())?;
        report(&files, &params)
    }
}

/// A node's certificate and key, and the certificate of the CA that has signed it, all in PEM.
pub struct NodeWithCa {
    pub certificate: String,
    pub key: String,
    pub ca: String,
}

/// Makes a node's certificate, signed by a new CA whose key is thrown away.
pub fn with_own_ca(hosts: &[String], days: u16) -> Result<NodeWithCa> {
    let (ca, ca_key) = new_ca(days)?;
    let mut node = params("node", hosts, days)?;
    node.extended_key_usages = vec![ServerAuth, ClientAuth];
    node.not_after = ca.not_after;
    let key = new_leaf(&mut node)?;
    let root = ca.self_signed(&ca_key)?.pem();
    let certificate = node.signed_by(&key, &Issuer::new(ca, ca_key))?.pem();
    Ok(NodeWithCa { certificate, key: key.serialize_pem(), ca: root })
}

fn new_ca(days: u16) -> Result<(CertificateParams, KeyPair)> {
    // Clients find a CA by its name, so two CAs in one file must have different names.
    let name = format!("Hutong CA {:08x}", u32::from_be_bytes(random().map_err(Error::msg)?));
    let mut params = params(&name, &[], days)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyCertSign, CrlSign];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok((params, key))
}

fn new_leaf(params: &mut CertificateParams) -> Result<KeyPair> {
    // Strict TLS clients, such as Python's, refuse a certificate without these three extensions.
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

fn params(name: &str, hosts: &[String], days: u16) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;
    let now = OffsetDateTime::now_utc();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + Duration::days(days.into());
    Ok(params)
}

/// Reads the CA of a directory, and returns it with the time at which it expires.
fn issuer(dir: &Path) -> Result<(Issuer<'static, KeyPair>, OffsetDateTime)> {
    let files = CertificateFiles::new(dir, CA);
    let dir = dir.display();
    let file = files.certificate.display();
    let key_file = files.key.display();
    ensure!(files.existing().is_some(), "{dir} has no CA: 'hutong cert create-ca {dir}' makes one");
    let key = KeyPair::from_pem(Pem::read(&files.key)?.text()).ok();
    let key = key.with_context(|| format!("{key_file} must be a key in PEM, not encrypted"))?;
    // While a CA is being replaced, `ca.crt` has two certificates. The one that matches the key
    // signs.
    for der in Pem::read(&files.certificate)?.certificates_der()? {
        let Ok((_, ca)) = x509_parser::parse_x509_certificate(&der) else { continue };
        if ca.is_ca() && *ca.public_key().subject_public_key.data == *key.public_key_raw() {
            let end = ca.validity().not_after.to_datetime();
            ensure!(end > OffsetDateTime::now_utc(), "{file} has expired: make a new CA");
            return Ok((Issuer::from_ca_cert_der(&der.as_slice().into(), key)?, end));
        }
    }
    bail!("{file} has no CA that {key_file} belongs to: use the two files that were made together")
}

fn report(files: &CertificateFiles, params: &CertificateParams) -> Result<()> {
    let certificate = files.certificate.display();
    let key = files.key.display();
    print(&format!("{certificate} and {key} created, valid until {}\n", params.not_after.date()))
}

fn name(text: &str) -> Result<String, String> {
    let name = user::name(text)?;
    if name.contains('/') || name.eq_ignore_ascii_case(CA) || name.chars().count() > NAME_CHARS_MAX
    {
        return Err(format!(
            "a name has up to {NAME_CHARS_MAX} characters, no /, and isn't '{CA}'"
        ));
    }
    Ok(name)
}

pub fn host(text: &str) -> Result<String, &'static str> {
    let host = text.trim().trim_matches(['[', ']']).trim_end_matches('.');
    let is_label = |label: &str| {
        let is_allowed =
            |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_');
        !label.is_empty() && label.chars().all(is_allowed)
    };
    // A host without any letter is taken as a mistyped IP address, and not as a name.
    let is_name = host.strip_prefix("*.").unwrap_or(host).split('.').all(is_label)
        && host.contains(char::is_alphabetic);
    match host.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => Err("name the addresses that clients dial"),
        Err(_) if !is_name => Err("write a host name in ASCII or an IP address, without a port"),
        _ => Ok(host.to_ascii_lowercase()),
    }
}
