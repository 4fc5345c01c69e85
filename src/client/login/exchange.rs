//! The client's messages of the SASL mechanisms. Nothing here knows a connection.

use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::random;
use super::token::Tokens;
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::scram::{Hash, ScramClient};
use hutong_protocol::security::secret::Secret;

/// A SASL mechanism, with the user and the password or the tokens that it needs.
#[derive(Clone, Debug)]
pub(crate) enum Credentials {
    Scram(Arc<ScramUser>),
    Plain { user: String, password: Secret },
    Bearer(Arc<Tokens>),
}

impl Credentials {
    /// The credentials of a SCRAM mechanism.
    pub fn scram(hash: Hash, user: String, password: Secret) -> Credentials {
        Credentials::Scram(Arc::new(ScramUser { hash, user, password, last: Mutex::default() }))
    }

    /// The mechanism to ask the broker for.
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Credentials::Scram(user) => Mechanism::Scram(user.hash),
            Credentials::Plain { .. } => Mechanism::Plain,
            Credentials::Bearer(_) => Mechanism::OauthBearer,
        }
    }

    /// The name of the user, or `None` for a login by token.
    pub fn user(&self) -> Option<&str> {
        match self {
            Credentials::Scram(scram) => Some(&scram.user),
            Credentials::Plain { user, .. } => Some(user),
            Credentials::Bearer(_) => None,
        }
    }

    /// The password, or `None` for a login by token.
    pub fn password(&self) -> Option<&Secret> {
        match self {
            Credentials::Scram(scram) => Some(&scram.password),
            Credentials::Plain { password, .. } => Some(password),
            Credentials::Bearer(_) => None,
        }
    }

    /// The same credentials as the value of HTTP's header `Authorization`.
    pub fn http_authorization(&self) -> Result<Secret, String> {
        let basic = |user: &str, password: &Secret| {
            let login = [user.as_bytes(), b":", password.expose()].concat();
            Secret::new(format!("Basic {}", BASE64_STANDARD.encode(login)))
        };
        Ok(match self {
            Credentials::Scram(scram) => basic(&scram.user, &scram.password),
            Credentials::Plain { user, password } => basic(user, password),
            Credentials::Bearer(tokens) => {
                let token = tokens.current().map_err(|why| format!("{why:#}"))?;
                Secret::new([b"Bearer ", token.expose()].concat())
            }
        })
    }

    /// Begins an exchange, and returns its first message.
    pub fn begin(&self) -> Result<(Exchange, Vec<u8>), String> {
        let (awaited, message) = match self {
            Credentials::Scram(user) => {
                let (client, first) = ScramClient::begin(user.hash, &user.user, &random::<18>()?);
                (Awaited::Salt(client, user.clone()), first.into_bytes())
            }
            Credentials::Plain { user, password } => {
                (Awaited::Success, [b"\0", user.as_bytes(), b"\0", password.expose()].concat())
            }
            Credentials::Bearer(tokens) => {
                (Awaited::TokenResult, tokens.message().map_err(|why| format!("{why:#}"))?)
            }
        };
        Ok((Exchange(awaited), message))
    }
}

/// A user of SCRAM. It keeps its salted password, which takes milliseconds to compute.
#[derive(Debug)]
pub(crate) struct ScramUser {
    hash: Hash,
    user: String,
    password: Secret,
    /// The salted password of the last login.
    last: Mutex<Option<SaltedPassword>>,
}

/// A salted password, with the parameters from which it was computed.
#[derive(Debug)]
struct SaltedPassword {
    salt: Vec<u8>,
    iterations: u32,
    salted: Secret,
}

impl ScramUser {
    fn salted(&self, salt: &[u8], iterations: u32) -> Secret {
        // The lock is held during the computation, so that other threads don't repeat it.
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|last| last.salt != salt || last.iterations != iterations);
        let last = last.get_or_insert_with(|| SaltedPassword {
            salt: salt.to_vec(),
            iterations,
            salted: self.hash.salted_password(&self.password, salt, iterations),
        });
        last.salted.clone()
    }
}

/// A login that has begun.
#[derive(Debug)]
pub struct Exchange(Awaited);

/// The server's next message.
#[derive(Debug)]
enum Awaited {
    Salt(ScramClient, Arc<ScramUser>),
    Signature(ScramClient),
    /// Any response without an error code.
    Success,
    /// The server's answer to an OAUTHBEARER token, which is empty if the token is accepted.
    TokenResult,
    /// The exchange can't succeed any more.
    Nothing,
}

impl Exchange {
    /// Takes the bytes of a response without an error code. Returns the next message to send, or
    /// `None` if the client is logged in.
    ///
    /// # Errors
    /// Why the server's message is refused.
    pub fn step(&mut self, from_server: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match std::mem::replace(&mut self.0, Awaited::Nothing) {
            Awaited::Salt(mut client, user) => {
                let proof = client.prove(from_server, |salt, count| user.salted(salt, count))?;
                self.0 = Awaited::Signature(client);
                Ok(Some(proof.into_bytes()))
            }
            Awaited::Signature(client) => Ok(client.finish(from_server).map(|()| None)?),
            // The client confirms the refusal of its token, and then gets the error code.
            Awaited::TokenResult if !from_server.is_empty() => Ok(Some(vec![1])),
            Awaited::TokenResult | Awaited::Success => Ok(None),
            Awaited::Nothing => Err("the server goes on with a login that has ended".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::security::scram::{Credential, ScramServer};

    #[test]
    fn the_salted_password_is_computed_again_only_for_another_salt_or_count() {
        let hash = Hash::Sha256;
        let password = Secret::new("pw");
        let kept = Secret::new("kept");
        let salted = |salt: &[u8], count| {
            let last = Mutex::new(Some(SaltedPassword {
                salt: b"a".to_vec(),
                iterations: 1,
                salted: kept.clone(),
            }));
            let user = ScramUser { hash, user: "ann".into(), password: password.clone(), last };
            user.salted(salt, count)
        };
        assert_eq!(salted(b"a", 1), kept);
        assert_eq!(salted(b"b", 1), hash.salted_password(&password, b"b", 1));
        assert_eq!(salted(b"a", 2), hash.salted_password(&password, b"a", 2));
    }

    #[test]
    fn scram_succeeds_only_with_the_signature_of_the_server() {
        let hash = Hash::Sha512;
        let password = Secret::new("pw");
        let stored = Credential::from_password(hash, &password, b"salt".to_vec(), 4096);
        let credentials = Credentials::scram(hash, "ann".into(), password);
        for is_signed in [true, false] {
            let (mut exchange, first) = credentials.begin().unwrap();
            let (server, salt) = ScramServer::begin(&first, b"x", |_| stored.clone()).unwrap();
            let proof = exchange.step(salt.as_bytes()).unwrap().unwrap();
            let last = if is_signed { server.finish(&proof).unwrap() } else { String::new() };
            assert_eq!(exchange.step(last.as_bytes()) == Ok(None), is_signed);
        }
    }
}
