//! Turns the errors of TLS into sentences with cause and cure. "It" is always the other side.

use std::io::{self, ErrorKind};

use rustls::{
    AlertDescription, CertificateError, ContentType, Error, InvalidMessage, PeerMisbehaved,
};

/// An error that another attempt won't cure.
pub fn mistake(why: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why.into())
}

/// Whether the other side has answered, but the two sides don't agree about TLS.
pub fn is_mistake(error: &io::Error) -> bool {
    error.kind() == ErrorKind::InvalidData
}

/// Why the other side's certificate is refused, or that it has shown none.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct RefusedCertificate(String);

/// Whether this side has refused the other side's certificate.
pub fn is_refused_certificate(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<RefusedCertificate>())
}

/// Whether the other side has closed the connection. That is how plain text answers a handshake.
pub fn is_hang_up(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
}

/// A time of a certificate, given in Unix seconds.
pub(super) fn date(seconds: i64) -> String {
    match time::OffsetDateTime::from_unix_timestamp(seconds) {
        Ok(at) => format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute()),
        Err(_) => format!("second {seconds}"),
    }
}

/// An error of rustls as a mistake with a sentence.
pub(super) fn explained(error: Error) -> io::Error {
    match error {
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented => {
            io::Error::new(ErrorKind::InvalidData, RefusedCertificate(explain(&error)))
        }
        error => mistake(explain(&error)),
    }
}

/// The sentence for an error. Names from certificates can't break its line.
pub(super) fn explain(error: &Error) -> String {
    let sentence = match error {
        Error::InvalidCertificate(error) => of_certificate(error),
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::NoCertificatesPresented => {
            "it has shown no certificate, and one is required: give it one that a CA trusted \
             here has signed, since many clients show no other"
                .into()
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "what it sends isn't TLS: check the port and the security protocol".into()
        }
        Error::PeerIncompatible(what) => format!(
            "it must offer TLS 1.2 or 1.3 with ECDHE, and with AES-GCM or ChaCha20 ({what:?})"
        ),
        Error::DecryptError => {
            "a record of it was changed on the way, or isn't of this connection: check proxies \
             between the two sides"
                .into()
        }
        Error::InappropriateMessage { got_type: ContentType::Handshake, .. } => {
            "it has sent a handshake message out of turn: if it renegotiates, turn that off".into()
        }
        Error::PeerMisbehaved(PeerMisbehaved::TooManyKeyUpdateRequests) => {
            "it changes its key every few bytes: let it send more with each key".into()
        }
        error => error.to_string(),
    };
    sentence.replace(char::is_control, "\u{fffd}")
}

fn of_certificate(error: &CertificateError) -> String {
    let what = match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}: renew it", date(not_after.as_secs() as i64))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("isn't valid before {}: check the clocks", date(not_before.as_secs() as i64))
        }
        // Another CA of the same name makes a bad signature.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "isn't signed by a CA that is trusted here: name that CA with --ssl-ca, with \
             --peer-ca between nodes, or for the web UI append it to --ssl-certificate"
                .into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = presented.iter().map(|name| bare(name)).collect::<Vec<_>>().join(", ");
            format!(
                "isn't for the host {}, but for [{names}]: use one of those names, or make a \
                 certificate with this one in its subjectAltName",
                expected.to_str()
            )
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            format!("isn't made for {required}: add that to its extended key usage")
        }
        CertificateError::InvalidPurpose => {
            "isn't made for its role: add clientAuth or serverAuth to its extended key usage".into()
        }
        // The types of these errors belong to a crate below rustls.
        CertificateError::Other(other) => match other.to_string() {
            why if why == "CaUsedAsEndEntity" => {
                "is that of a CA, and isn't in the trust file itself: add it there, or use one \
                 that a CA has signed"
                    .into()
            }
            why if why == "UnsupportedCertVersion" => {
                "has X.509 version 1: sign it again with an extension, such as a subjectAltName in \
                 'openssl x509 -req -extfile FILE'"
                    .into()
            }
            why => format!("is refused: {why}"),
        },
        error => format!("is refused: {error}"),
    };
    format!("its certificate {what}")
}

/// Strips rustls's debug notation from a host name, so that `DnsName("a")` becomes `a`.
fn bare(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, inner)| inner.trim_matches(['"', ')']))
}

fn of_alert(alert: AlertDescription) -> String {
    use AlertDescription as Alert;
    match alert {
        Alert::CertificateRequired => {
            "it requires a client certificate: give one with --ssl-certificate and --ssl-key".into()
        }
        Alert::UnknownCA | Alert::DecryptError => {
            "it doesn't trust the CA of this side's certificate: give it that CA, or use a \
             certificate of a CA that it trusts"
                .into()
        }
        Alert::CertificateExpired => {
            "it says that this side's certificate has expired or isn't valid yet: renew the \
             certificate, or check the clocks"
                .into()
        }
        Alert::BadCertificate
        | Alert::CertificateUnknown
        | Alert::UnsupportedCertificate
        | Alert::AccessDenied => format!(
            "it refuses this side's certificate ({alert:?}): check the certificate's CA and names"
        ),
        alert => format!("it has sent the alert {alert:?}: its log may say why"),
    }
}
