//! The client's side of SASL. Its SCRAM shares no code with the broker's, and can be made to cheat.

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::*;

use crate::node::{Node, SASL_SSL};
use crate::requests::{metadata, text};
use hutong_protocol::model::ids::ConnectionId;

pub const SHA_256: &str = "SCRAM-SHA-256";
pub const SHA_512: &str = "SCRAM-SHA-512";
pub const PLAIN: &str = "PLAIN";
pub const OAUTH: &str = "OAUTHBEARER";
pub const PASSWORD: &str = "plum-blossom";
pub const NONCE: &str = "nonce-of-the-client";

fn algorithms(mechanism: &str) -> (i8, hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        SHA_256 => (1, hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        _ => (2, hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}

fn salted(mechanism: &str, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    let (_, hmac, pbkdf2) = algorithms(mechanism);
    let mut out = vec![0; hmac.digest_algorithm().output_len()];
    pbkdf2::derive(pbkdf2, iterations.try_into().unwrap(), salt, password.as_bytes(), &mut out);
    out
}

pub fn put_user(user: &str, mechanism: &str, password: &str) -> AlterUserScramCredentialsRequest {
    let salt = b"sixteen bytes...";
    let credential = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(algorithms(mechanism).0)
        .with_iterations(4096)
        .with_salt(salt[..].into())
        .with_salted_password(salted(mechanism, password, salt, 4096).into());
    AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential])
}

pub fn delete_user(user: &str, mechanism: &str) -> AlterUserScramCredentialsRequest {
    let deletion = ScramCredentialDeletion::default()
        .with_name(text(user))
        .with_mechanism(algorithms(mechanism).0);
    AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])
}

pub fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(text(mechanism))
}

pub fn token(bytes: impl AsRef<[u8]>) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(bytes.as_ref().to_vec().into())
}

pub fn client_first(user: &str) -> String {
    format!("n,,n={},r={NONCE}", user.replace('=', "=3D").replace(',', "=2C"))
}

/// A SCRAM exchange, once the server has sent its first message.
pub struct Challenge {
    mechanism: &'static str,
    /// Both first messages.
    so_far: String,
    /// The header that the last message repeats.
    pub header: &'static str,
    pub nonce: String,
    pub salt: Vec<u8>,
    pub iterations: u32,
}

impl Challenge {
    pub fn read(mechanism: &'static str, user: &str, server_first: &[u8]) -> Challenge {
        let message = std::str::from_utf8(server_first).unwrap();
        let field = |name| message.split(',').find_map(|it| it.strip_prefix(name)).expect(message);
        Challenge {
            mechanism,
            so_far: format!("{},{message}", &client_first(user)[3..]),
            header: "n,,",
            nonce: field("r=").into(),
            salt: BASE64.decode(field("s=")).unwrap(),
            iterations: field("i=").parse().unwrap(),
        }
    }

    /// The client's last message, and the server's right answer to it.
    pub fn prove(&self, password: &str) -> (String, String) {
        let hash = algorithms(self.mechanism).1;
        let mac = |key: &[u8], text: &str| {
            hmac::sign(&hmac::Key::new(hash, key), text.as_bytes()).as_ref().to_vec()
        };
        let salted = salted(self.mechanism, password, &self.salt, self.iterations);
        let last = format!("c={},r={}", BASE64.encode(self.header), self.nonce);
        let signed = format!("{},{last}", self.so_far);
        let key = mac(&salted, "Client Key");
        let mask = mac(digest::digest(hash.digest_algorithm(), &key).as_ref(), &signed);
        let proof: Vec<u8> = key.iter().zip(mask).map(|(key, mask)| key ^ mask).collect();
        let signature = mac(&mac(&salted, "Server Key"), &signed);
        (format!("{last},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(signature)))
    }
}

impl Node {
    /// Adds the user `ann`, with `PASSWORD` for SCRAM-SHA-256.
    pub fn with_ann(mut self) -> Node {
        self.must(&put_user("ann", SHA_256, PASSWORD));
        self
    }

    /// A new connection whose handshake is done.
    pub fn shaken(&mut self, mechanism: &str) -> ConnectionId {
        let client = self.connect(SASL_SSL);
        assert_eq!(self.ask(client, 1, &handshake(mechanism)).error_code, 0);
        client
    }

    /// A new connection in the middle of SCRAM-SHA-256.
    pub fn challenged(&mut self, user: &str) -> (ConnectionId, Challenge) {
        let client = self.shaken(SHA_256);
        let answer = self.ask(client, 2, &token(client_first(user)));
        (client, Challenge::read(SHA_256, user, &answer.auth_bytes))
    }

    /// Logs in with a password or a token. Returns the session's lifetime, or `None` if it fails.
    pub fn log_in(
        &mut self,
        client: ConnectionId,
        mechanism: &'static str,
        user: &str,
        secret: &str,
    ) -> Option<i64> {
        self.try_ask(client, 1, &handshake(mechanism)).filter(|it| it.error_code == 0)?;
        let mut say = |message: String| {
            self.try_ask(client, 2, &token(message)).filter(|it| it.error_code == 0)
        };
        let (last, expected) = match mechanism {
            PLAIN => (format!("\0{user}\0{secret}"), String::new()),
            OAUTH => (format!("n,,\x01auth=Bearer {secret}\x01\x01"), String::new()),
            _ => {
                Challenge::read(mechanism, user, &say(client_first(user))?.auth_bytes).prove(secret)
            }
        };
        let mut answer = say(last)?;
        if mechanism == OAUTH && !answer.auth_bytes.is_empty() {
            // The client must acknowledge the description of the error.
            answer = say("\x01".into())?;
        }
        assert_eq!(answer.auth_bytes, expected);
        Some(answer.session_lifetime_ms)
    }

    /// A new connection that has logged in, or `None` if the node has refused and closed it.
    pub fn session(
        &mut self,
        mechanism: &'static str,
        user: &str,
        secret: &str,
    ) -> Option<ConnectionId> {
        let client = self.connect(SASL_SSL);
        let is_in = self.log_in(client, mechanism, user, secret).is_some();
        assert_eq!((self.serves(client), self.cluster.socket(client).admitted), (is_in, is_in));
        is_in.then_some(client)
    }

    /// Whether an ordinary request is answered. Otherwise, the connection is closed.
    #[track_caller]
    pub fn serves(&mut self, client: ConnectionId) -> bool {
        self.try_ask(client, 12, &metadata(&[])).is_some()
    }
}
