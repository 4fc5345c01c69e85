//! Passwords, tokens and keys. They are never printed, and always compared in constant time.

use std::fmt;

use aws_lc_rs::{constant_time, hmac};

/// Bytes that must not appear in a log or a response.
#[derive(Clone, Default)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Wraps the bytes.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Secret {
        Secret(bytes.into())
    }

    /// The bytes themselves.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// 32 bytes that follow from this secret and `parts`, and tell nothing about either.
    pub fn derive(&self, parts: &[&[u8]]) -> Secret {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.0));
        for part in parts {
            // The lengths keep ["ab", "c"] apart from ["a", "bc"].
            context.update(&(part.len() as u64).to_le_bytes());
            context.update(part);
        }
        Secret::new(context.sign().as_ref())
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        constant_time::verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_not_printed() {
        assert_eq!(format!("{:?}", Some(Secret::new("hunter2"))), "Some(***)");
    }

    #[test]
    fn derived_bytes_depend_on_the_secret_and_on_each_part() {
        let one = Secret::new("one");
        let other = Secret::new("other");
        assert_eq!(one.derive(&[b"ab", b"c"]), one.derive(&[b"ab", b"c"]));
        assert_ne!(one.derive(&[b"ab", b"c"]), one.derive(&[b"a", b"bc"]));
        assert_ne!(one.derive(&[b"ab"]), other.derive(&[b"ab"]));
        assert_ne!(one, Secret::new("on"));
    }
}
