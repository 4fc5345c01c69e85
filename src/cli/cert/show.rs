//! The `hutong cert show` command.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, Error, Result};
use aws_lc_rs::digest::{SHA256, digest};
use clap::Args;
use serde::Serialize;
use time::OffsetDateTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::output::{plural, print, print_json, table};
use hutong_protocol::model::text::printable;
use hutong_protocol::security::subject::subject_of;
use hutong_tls::pem::Pem;

#[derive(Debug, Args)]
#[command(
    about = "Show whom the certificates in a file are for, and when they end",
    long_about = "Show whom the certificates in a file are for, and when they end. The subject is \
                  written as ACLs and mapping rules need it. Keys are never shown.\n\n\
                  Examples:\n\n  \
                  hutong cert show tls/node.crt\n  \
                  hutong cert show tls/node.crt --json | jq '.[0].days_left'"
)]
pub struct ShowArgs {
    /// A PEM file
    file: PathBuf,
    /// Print JSON: an array with an object for each certificate
    #[arg(long)]
    json: bool,
}

/// The fields of a certificate that are shown.
#[derive(Serialize)]
struct Facts {
    subject: String,
    issuer: String,
    hosts: Vec<String>,
    uses: Vec<&'static str>,
    not_before: String,
    not_after: String,
    valid_now: bool,
    /// The whole days until the certificate expires. It is negative once the certificate has
    /// expired.
    days_left: i64,
    sha256: String,
}

/// Shows each certificate of the file.
pub fn run(args: &ShowArgs) -> Result<()> {
    let certificates = Pem::read(&args.file)?.certificates_der()?;
    let all: Result<Vec<Facts>> = certificates.iter().map(|der| facts(der)).collect();
    let all =
        all.with_context(|| format!("can't read a certificate in {}", args.file.display()))?;
    if args.json {
        return print_json(&serde_json::to_value(all)?);
    }
    print(&all.iter().map(to_text).collect::<Vec<_>>().join("\n"))
}

fn facts(der: &[u8]) -> Result<Facts> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der)?;
    let validity = certificate.validity();
    let left = validity.not_after.to_datetime() - OffsetDateTime::now_utc();
    let names = certificate.subject_alternative_name()?;
    Ok(Facts {
        subject: subject_of(der).map_err(Error::msg)?,
        issuer: certificate.issuer().to_string(),
        hosts: names
            .iter()
            .flat_map(|extension| &extension.value.general_names)
            .filter_map(host)
            .collect(),
        uses: uses(&certificate)?,
        not_before: iso_8601(validity.not_before.to_datetime()),
        not_after: iso_8601(validity.not_after.to_datetime()),
        valid_now: validity.is_valid(),
        days_left: left.whole_days() - i64::from(left.is_negative()),
        sha256: digest(&SHA256, der).as_ref().iter().map(|byte| format!("{byte:02x}")).collect(),
    })
}

fn uses(certificate: &X509Certificate<'_>) -> Result<Vec<&'static str>> {
    if certificate.is_ca() {
        return Ok(vec!["CA"]);
    }
    let named = certificate.extended_key_usage()?.map(|extension| extension.value);
    let server = named.is_none_or(|usage| usage.server_auth).then_some("server");
    let client = named.is_none_or(|usage| usage.client_auth).then_some("client");
    Ok(server.into_iter().chain(client).collect())
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(short.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

fn iso_8601(at: OffsetDateTime) -> String {
    format!("{}T{:02}:{:02}:{:02}Z", at.date(), at.hour(), at.minute(), at.second())
}

fn to_text(facts: &Facts) -> String {
    let state = match usize::try_from(facts.days_left) {
        Ok(days) if facts.valid_now => format!("{} left", plural(days, "day")),
        Ok(_) => "NOT VALID YET".to_owned(),
        Err(_) => "EXPIRED".to_owned(),
    };
    let rows = [
        ["issuer", &facts.issuer],
        ["hosts", &facts.hosts.join(", ")],
        ["used as", &facts.uses.join(", ")],
        ["valid", &format!("{} to {}, {state}", facts.not_before, facts.not_after)],
        ["SHA-256", &facts.sha256],
    ];
    let rows = rows.iter().filter(|[_, value]| !value.is_empty()).map(|row| row.map(printable));
    table(0, &["subject", &printable(&facts.subject)], rows)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_certificate_outside_its_time_is_marked_and_its_name_stays_text() {
        for (year, state) in [(2001, "2002-01-02T00:00:00Z, EXPIRED"), (3001, "NOT VALID YET")] {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, "a\x1b[2J");
            params.not_before = date_time_ymd(year, 1, 2);
            params.not_after = date_time_ymd(year + 1, 1, 2);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let text = to_text(&facts(certificate.der()).unwrap());
            assert!(text.contains(state) && !text.contains('\x1b'), "{text}");
        }
    }
}
