//! SCRAM (RFC 5802 and 7677): a client proves that it knows a password, without sending it.
//!
//! ```text
//! client first   n,,n=USER,r=NONCE
//! server first   r=NONCE+MORE,s=SALT,i=ITERATIONS
//! client final   c=biws,r=NONCE+MORE,p=PROOF
//! server final   v=SIGNATURE
//! ```
//!
//! Passwords are hashed as they are, without SASLprep, because Kafka's clients do so. Errors are
//! for logs, and never repeat a part of a message.

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::secret::Secret;
use crate::limits::SCRAM_MESSAGE_BYTES_MAX;

#[cfg(test)]
mod tests;

/// The fewest iterations that a credential may have, as in Kafka.
pub const ITERATIONS_MIN: u32 = 4096;
/// The iterations of new users. A client pays them for each connection.
pub const ITERATIONS_DEFAULT: u32 = 8192;
/// The most iterations that a credential may have, as in Kafka.
pub const ITERATIONS_MAX: u32 = 16_384;
/// The most iterations that our client does for any server.
const CLIENT_ITERATIONS_MAX: u32 = 1_000_000;
/// The size of new salts.
pub const SALT_BYTES: usize = 32;

const MALFORMED: &str = "a SCRAM message is malformed";

/// The hash function of a SCRAM mechanism. The number is its code in Kafka's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hash {
    Sha256 = 1,
    Sha512 = 2,
}

impl Hash {
    /// Both of them.
    pub const ALL: [Hash; 2] = [Hash::Sha256, Hash::Sha512];

    /// The code in Kafka's protocol.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// The hash with this code.
    pub fn from_code(code: i8) -> Option<Hash> {
        Hash::ALL.into_iter().find(|hash| hash.code() == code)
    }

    /// The size of keys and salted passwords.
    pub fn bytes(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }

    /// The slow hash of a password. Anybody who has it can log in.
    pub fn salted_password(self, password: &Secret, salt: &[u8], iterations: u32) -> Secret {
        let algorithm = match self {
            Hash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Hash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.bytes()];
        pbkdf2::derive(algorithm, iterations, salt, password.expose(), &mut salted);
        Secret::new(salted)
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Hash::Sha256 => hmac::HMAC_SHA256,
            Hash::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn sign(self, key: &Secret, text: &str) -> Secret {
        let key = hmac::Key::new(self.algorithm(), key.expose());
        Secret::new(hmac::sign(&key, text.as_bytes()).as_ref())
    }

    fn digest(self, key: &Secret) -> Secret {
        Secret::new(digest::digest(self.algorithm().digest_algorithm(), key.expose()).as_ref())
    }
}

/// The values that a server keeps of a password. They aren't enough to log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    pub hash: Hash,
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub stored_key: Secret,
    pub server_key: Secret,
}

impl Credential {
    /// The credential of a password. This takes some milliseconds.
    pub fn from_password(hash: Hash, password: &Secret, salt: Vec<u8>, iterations: u32) -> Self {
        let salted = hash.salted_password(password, &salt, iterations);
        Credential::from_salted(hash, &salted, salt, iterations)
    }

    /// The credential of a [salted password](Hash::salted_password).
    pub fn from_salted(hash: Hash, salted: &Secret, salt: Vec<u8>, iterations: u32) -> Self {
        let stored_key = hash.digest(&hash.sign(salted, "Client Key"));
        let server_key = hash.sign(salted, "Server Key");
        Credential { hash, iterations, salt, stored_key, server_key }
    }

    /// A credential for a user that doesn't exist. It is always the same, and no password fits it.
    /// So a stranger can't find out which users exist.
    pub fn decoy(hash: Hash, user: &str, secret: &Secret) -> Credential {
        let salt = secret.derive(&[b"salt", &[hash as u8], user.as_bytes()]).expose().to_vec();
        let key = Secret::new(vec![0; hash.bytes()]);
        let iterations = ITERATIONS_DEFAULT;
        Credential { hash, iterations, salt, stored_key: key.clone(), server_key: key }
    }
}

/// The server's side of an exchange, after its first message.
#[derive(Debug)]
pub struct ScramServer {
    /// The user that the client claims to be.
    pub user: String,
    /// The credential against which the proof is checked.
    pub credential: Credential,
    header: String,
    client_nonce: String,
    nonce: String,
    /// Both first messages, which the proof covers.
    said: String,
}

impl ScramServer {
    /// Reads a client's first message, and returns the answer. `random` must never repeat.
    ///
    /// # Errors
    /// Why the message is refused.
    pub fn begin(
        message: &[u8],
        random: &[u8],
        credential_of: impl FnOnce(&str) -> Credential,
    ) -> Result<(ScramServer, String), &'static str> {
        ScramServer::with_nonce(message, &nonce_of(random), credential_of)
    }

    fn with_nonce(
        message: &[u8],
        own_nonce: &str,
        credential_of: impl FnOnce(&str) -> Credential,
    ) -> Result<(ScramServer, String), &'static str> {
        let message = text(message)?;
        let (acts_as, bare) = split_header(message).ok_or(MALFORMED)?;
        let mut fields = bare.split(',');
        let user = unescaped(field(&mut fields, "n=")?).ok_or(MALFORMED)?;
        let client_nonce = field(&mut fields, "r=")?.to_owned();
        if client_nonce.is_empty() || !client_nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(MALFORMED);
        }
        if acts_as.is_some_and(|other| other != user) {
            return Err(ACTS_AS_ANOTHER);
        }
        if fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err("delegation tokens are not offered");
        }
        let credential = credential_of(&user);
        let nonce = format!("{client_nonce}{own_nonce}");
        let salt = BASE64.encode(&credential.salt);
        let answer = format!("r={nonce},s={salt},i={}", credential.iterations);
        let header = BASE64.encode(&message[..message.len() - bare.len()]);
        let said = format!("{bare},{answer}");
        Ok((ScramServer { user, credential, header, client_nonce, nonce, said }, answer))
    }

    /// Checks the client's proof, and returns the server's own.
    ///
    /// # Errors
    /// Why the client is refused.
    pub fn finish(&self, message: &[u8]) -> Result<String, &'static str> {
        let (covered, proof) = text(message)?.rsplit_once(",p=").ok_or(MALFORMED)?;
        let proof = BASE64.decode(proof).map_err(|_| MALFORMED)?;
        let Credential { hash, stored_key, server_key, .. } = &self.credential;
        let mut fields = covered.split(',');
        if field(&mut fields, "c=")? != self.header || proof.len() != hash.bytes() {
            return Err(MALFORMED);
        }
        // librdkafka before 2.6.1 puts its own nonce in front once more.
        let repeated = field(&mut fields, "r=")?.strip_suffix(&self.nonce);
        if !repeated.is_some_and(|front| front.is_empty() || front == self.client_nonce) {
            return Err("the nonce is that of another exchange");
        }
        let said = format!("{},{covered}", self.said);
        let client_key = xor(&proof, &hash.sign(stored_key, &said));
        if hash.digest(&client_key) != *stored_key {
            return Err("the password is wrong");
        }
        Ok(format!("v={}", BASE64.encode(hash.sign(server_key, &said).expose())))
    }
}

/// The client's side of an exchange.
#[derive(Debug)]
pub struct ScramClient {
    hash: Hash,
    nonce: String,
    bare: String,
    /// The signature that the server must send.
    expected: Option<Secret>,
}

impl ScramClient {
    /// Begins an exchange, and returns the first message. `random` must never repeat.
    pub fn begin(hash: Hash, user: &str, random: &[u8]) -> (ScramClient, String) {
        ScramClient::with_nonce(hash, user, nonce_of(random))
    }

    fn with_nonce(hash: Hash, user: &str, nonce: String) -> (ScramClient, String) {
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let first = format!("n,,{bare}");
        (ScramClient { hash, nonce, bare, expected: None }, first)
    }

    /// Answers the server's first message. `salted` gets the salt and the iterations, and returns
    /// the [salted password](Hash::salted_password).
    ///
    /// # Errors
    /// Why the server's message is refused.
    pub fn prove(
        &mut self,
        message: &[u8],
        salted: impl FnOnce(&[u8], u32) -> Secret,
    ) -> Result<String, &'static str> {
        let message = text(message)?;
        let mut fields = message.split(',');
        let nonce = field(&mut fields, "r=")?;
        let salt = BASE64.decode(field(&mut fields, "s=")?).map_err(|_| MALFORMED)?;
        let iterations = field(&mut fields, "i=")?.parse().map_err(|_| MALFORMED)?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err("the server's nonce is that of another exchange");
        }
        if !(ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(&iterations) {
            return Err("the server asks for fewer than 4,096 or more than 1,000,000 iterations");
        }
        let hash = self.hash;
        let salted = salted(&salt, iterations);
        let keys = Credential::from_salted(hash, &salted, salt, iterations);
        let covered = format!("c=biws,r={nonce}");
        let said = format!("{},{message},{covered}", self.bare);
        self.expected = Some(hash.sign(&keys.server_key, &said));
        let client_key = hash.sign(&salted, "Client Key");
        let proof = xor(client_key.expose(), &hash.sign(&keys.stored_key, &said));
        Ok(format!("{covered},p={}", BASE64.encode(proof.expose())))
    }

    /// Checks the server's last message.
    ///
    /// # Errors
    /// The server hasn't proved that it has the user's credential.
    pub fn finish(&self, message: &[u8]) -> Result<(), &'static str> {
        let signature = field(&mut text(message)?.split(','), "v=")?;
        let signature = Secret::new(BASE64.decode(signature).map_err(|_| MALFORMED)?);
        match self.expected.as_ref() == Some(&signature) {
            true => Ok(()),
            false => Err("the server can't prove that it knows this user"),
        }
    }
}

/// The refusal of a client whose authorization id isn't its own name.
pub const ACTS_AS_ANOTHER: &str = "the client asks to act as another user";

/// Splits off the header that SCRAM and OAUTHBEARER share (RFC 5801). Returns the user as whom the
/// client wants to act, and the rest of the message.
pub(super) fn split_header(message: &str) -> Option<(Option<String>, &str)> {
    let rest = message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"))?;
    match rest.split_once(',')? {
        ("" | "a=", rest) => Some((None, rest)),
        (acts_as, rest) => Some((Some(unescaped(acts_as.strip_prefix("a=")?)?), rest)),
    }
}

fn unescaped(name: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.starts_with("2C") || rest.starts_with("3D");
    let is_valid = !name.is_empty() && name.split('=').skip(1).all(is_escape);
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "="))
}

fn text(message: &[u8]) -> Result<&str, &'static str> {
    let text = std::str::from_utf8(message).ok();
    text.filter(|text| text.len() <= SCRAM_MESSAGE_BYTES_MAX).ok_or(MALFORMED)
}

fn field<'a>(
    fields: &mut impl Iterator<Item = &'a str>,
    name: &str,
) -> Result<&'a str, &'static str> {
    fields.next().and_then(|field| field.strip_prefix(name)).ok_or(MALFORMED)
}

fn nonce_of(random: &[u8]) -> String {
    random.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn xor(bytes: &[u8], key: &Secret) -> Secret {
    Secret::new(bytes.iter().zip(key.expose()).map(|(byte, mask)| byte ^ mask).collect::<Vec<_>>())
}
