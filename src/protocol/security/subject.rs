//! Writes the subject of a certificate as Java's `X500Principal.getName()` does.
//!
//! Kafka's ACLs and mapping rules are written for that text, so it must be the same here. It is RFC
//! 2253: the last part comes first, and there are no spaces between the parts.

use x509_parser::asn1_rs::{FromDer, Tag, ToDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attributes that have a name in RFC 2253. All others are written as numbers.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The types of values that Java writes as text. It reads all of them as UTF-8.
const TEXTS: [Tag; 6] = [
    Tag::Utf8String,
    Tag::PrintableString,
    Tag::TeletexString,
    Tag::Ia5String,
    Tag::GeneralString,
    Tag::BmpString,
];

/// The subject of a certificate in DER.
///
/// # Errors
/// A sentence for the log, if the certificate or its subject can't be read.
pub fn subject_of(certificate: &[u8]) -> Result<String, String> {
    let (_, certificate) = X509Certificate::from_der(certificate)
        .map_err(|error| format!("the certificate can't be read: {error}"))?;
    name_text(certificate.subject())
}

fn name_text(name: &X509Name<'_>) -> Result<String, String> {
    let mut parts = Vec::new();
    for part in name.iter() {
        parts.push(part.iter().map(attribute_text).collect::<Result<Vec<_>, _>>()?.join("+"));
    }
    parts.reverse();
    Ok(parts.join(","))
}

fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> Result<String, String> {
    let number = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let keyword = KEYWORDS.iter().find(|(of, _)| *of == number).map(|(_, keyword)| *keyword);
    let name = keyword.unwrap_or(&number);
    let unreadable = || format!("{name} in the certificate's subject isn't UTF-8: issue it anew");
    if keyword.is_some() && TEXTS.contains(&value.tag()) {
        // Java replaces bytes that aren't UTF-8. That would give two people the same name.
        let text = str::from_utf8(value.data).map_err(|_| unreadable())?;
        return Ok(format!("{name}={}", escaped(text)));
    }
    let bytes = value.to_der_vec().map_err(|_| unreadable())?;
    let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("{name}=#{}", digits.concat()))
}

fn escaped(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let first = text.len() - text.trim_start_matches(BLANKS).len();
    let inner = first..text.trim_end_matches(BLANKS).len();
    let mut out = String::new();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => out.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// Names in DER, each with what `new X500Principal(der).getName()` returned in OpenJDK 17.0.15.
    const PRINTED_BY_JAVA: &[(&str, &str)] = &[
        ("MAA=", ""),
        (
            "MDwxCzAJBgNVBAYTAk5MMQ0wCwYDVQQKDARzaG9wMQ4wDAYDVQQLDAV0aWxsczEOMAwGA1UEAwwFYWxpY2U=",
            "CN=alice,OU=tills,O=shop,C=NL",
        ),
        ("MCYxCjAIBgNVBAgMAWExCjAIBgNVBAcMAWIxDDAKBgNVBAkMA2MgMQ==", "STREET=c 1,L=b,ST=a"),
        ("MCkxEzARBgoJkiaJk/IsZAEZFgNvcmcxEjAQBgoJkiaJk/IsZAEBDAJqbw==", "UID=jo,DC=org"),
        (
            "MCQxCzAJBgNVBAMMAmpvMRUwEwYJKoZIhvcNAQkBFgZqQHgubmw=",
            "1.2.840.113549.1.9.1=#16066a40782e6e6c,CN=jo",
        ),
        ("MBsxCzAJBgNVBAUTAjQyMQwwCgYDVQQEDANEb2U=", "2.5.4.4=#0c03446f65,2.5.4.5=#13023432"),
        ("MBYxFDAIBgNVBAMMAWEwCAYDVQQLDAFi", "CN=a+OU=b"),
        ("MBYxFDAIBgNVBAsMAWIwCAYDVQQDDAFh", "OU=b+CN=a"),
        ("MBMxETAPBgNVBAMMCGEsT1U9Yitj", "CN=a\\,OU\\=b\\+c"),
        ("MBcxFTATBgNVBAMMDCNhIzxiPjsiYyJcLw==", "CN=\\#a\\#\\<b\\>\\;\\\"c\\\"\\\\/"),
        ("MBIxEDAOBgNVBAMMByAgYSBiICA=", "CN=\\ \\ a b\\ \\ "),
        ("MA0xCzAJBgNVBAMMAiAg", "CN=\\ \\ "),
        ("MAsxCTAHBgNVBAMMAA==", "CN="),
        ("MBAxDjAMBgNVBAMMBQ1hCgAN", "CN=\\\ra\n\\00\\\r"),
        ("MBkxFzAVBgNVBAMMDkrDvHJnZW4g6IOh5ZCM", "CN=J\u{fc}rgen \u{80e1}\u{540c}"),
        ("MA4xDDAKBgNVBAMUA29sZA==", "CN=old"),
        ("MA4xDDAKBgNVBAMbA29sZA==", "CN=old"),
        ("MA8xDTALBgNVBAMeBABqAG8=", "CN=\\00j\\00o"),
        ("MA8xDTALBgNVBAMcBAAAAGo=", "CN=#1c040000006a"),
        ("MA0xCzAJBgNVBAMSAjEy", "CN=#12023132"),
    ];

    fn text_of(der: &[u8]) -> Result<String, String> {
        name_text(&X509Name::from_der(der).unwrap().1)
    }

    #[test]
    fn names_are_those_that_java_prints() {
        for (der, printed) in PRINTED_BY_JAVA {
            assert_eq!(text_of(&BASE64_STANDARD.decode(der).unwrap()).as_deref(), Ok(*printed));
        }
    }

    #[test]
    fn a_name_that_is_not_utf8_is_refused() {
        let latin1 = b"\x30\x0d\x31\x0b\x30\x09\x06\x03\x55\x04\x03\x14\x02M\xfc";
        assert!(text_of(latin1).unwrap_err().starts_with("CN "));
    }

    #[test]
    fn the_subject_is_taken_from_a_whole_certificate_only() {
        let mut wanted = CertificateParams::default();
        wanted.distinguished_name.push(DnType::CommonName, "alice");
        wanted.distinguished_name.push(DnType::OrganizationName, "shop");
        let certificate = wanted.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let der: &[u8] = certificate.der();
        assert_eq!(subject_of(der).unwrap(), "O=shop,CN=alice");
        assert!((0..der.len()).all(|end| subject_of(&der[..end]).is_err()));
    }
}
