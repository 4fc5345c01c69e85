//! The message of the mechanism PLAIN (RFC 4616): `authorization id \0 user \0 password`.

use super::scram::ACTS_AS_ANOTHER;
use super::secret::Secret;

/// The user and the password in a client's message.
///
/// # Errors
/// Why the message is refused.
pub fn read(message: &[u8]) -> Result<(&str, Secret), &'static str> {
    const MALFORMED: &str = "a PLAIN message is malformed";
    let fields: Vec<&[u8]> = message.splitn(4, |byte| *byte == 0).collect();
    let [acts_as, user @ [_, ..], password @ [_, ..]] = fields[..] else { return Err(MALFORMED) };
    if !acts_as.is_empty() && acts_as != user {
        return Err(ACTS_AS_ANOTHER);
    }
    Ok((std::str::from_utf8(user).map_err(|_| MALFORMED)?, Secret::new(password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_acts_only_as_itself() {
        assert_eq!(read(b"\0bob\0pw"), Ok(("bob", Secret::new("pw"))));
        assert_eq!(read(b"bob\0bob\0pw"), Ok(("bob", Secret::new("pw"))));
        assert_eq!(read(b"admin\0bob\0pw"), Err(ACTS_AS_ANOTHER));
        for bad in [&b""[..], b"\0bob\0", b"\0\0pw", b"\0bob\0pw\0", b"\0\xff\0pw"] {
            assert!(read(bad).is_err(), "{bad:?}");
        }
    }
}
