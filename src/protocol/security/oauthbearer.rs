//! The messages of the mechanism OAUTHBEARER (RFC 7628). `token` checks the token in them.

use super::scram::split_header;
use super::secret::Secret;

/// The answer to a token that is refused. The client confirms it, and then the login fails.
pub const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// The user as whom a client wants to act, and its token. Extensions are ignored.
///
/// # Errors
/// Why the message is refused.
pub fn read(message: &[u8]) -> Result<(Option<String>, Secret), &'static str> {
    let read = || {
        let (acts_as, rest) = split_header(std::str::from_utf8(message).ok()?)?;
        let mut pairs = rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01');
        let (scheme, token) = pairs.find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
        let token = token.trim();
        let is_token = scheme.eq_ignore_ascii_case("bearer") && !token.is_empty();
        is_token.then(|| (acts_as, Secret::new(token)))
    };
    read().ok_or("an OAUTHBEARER message is malformed, or has no token")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_token_is_a_refusal() {
        assert_eq!(read(b"n,,\x01auth=Bearer a.b.c\x01\x01"), Ok((None, Secret::new("a.b.c"))));
        let extended = read(b"n,a=bob,\x01host=h\x01auth=bearer t\x01x=y\x01\x01");
        assert_eq!(extended, Ok((Some("bob".into()), Secret::new("t"))));
        for bad in ["", "\x01", "n,,\x01\x01", "n,,\x01auth=Bearer \x01\x01", "n,,\x01x=y\x01\x01"]
        {
            assert!(read(bad.as_bytes()).is_err(), "{bad:?}");
        }
    }
}
