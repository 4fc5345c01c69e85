//! Checks the tokens of OAUTHBEARER: JSON Web Tokens that an identity provider has signed.
//!
//! The key decides the algorithm, and the token never does. No claim is read before the signature
//! is checked. `jsonwebtoken` would read the system's clock, so claims are checked here.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use serde_json::Value;

use super::check::LoginResult;
use super::names::is_user_name;
use super::secret::Secret;
use crate::model::json;
use crate::model::time::Wallclock;

#[cfg(test)]
mod provider;
#[cfg(test)]
mod tests;

/// How many characters of a claim a refusal quotes.
const QUOTED_CHARS_MAX: usize = 200;

/// The claims that a token must have to be accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRules {
    pub issuer: String,
    /// A token must name one of them.
    pub audiences: Vec<String>,
    /// The claim that has the user's name.
    pub user_claim: String,
    /// A token is valid for this much longer, and this much earlier, than it says.
    pub clock_skew: Duration,
}

/// The public keys with which an identity provider signs.
#[derive(Clone, Debug, Default)]
pub struct KeySet(Vec<SigningKey>);

#[derive(Clone, Debug)]
struct SigningKey {
    id: Option<String>,
    algorithm: Algorithm,
    public: DecodingKey,
}

/// The token names a key that isn't in the set. A newer set may have it.
#[derive(Debug, PartialEq, Eq)]
pub struct UnknownKey;

impl KeySet {
    /// Reads a JWKS (RFC 7517). Providers also list keys for other purposes, which are left out.
    ///
    /// # Errors
    /// The reason, if the text is no key set.
    pub fn parse(text: &str) -> Result<KeySet, String> {
        let set: Value =
            serde_json::from_str(text).map_err(|why| format!("it isn't JSON ({why})"))?;
        match set["keys"].as_array() {
            Some(keys) => Ok(KeySet(keys.iter().filter_map(SigningKey::read).collect())),
            None if set["jwks_uri"].is_string() => {
                Err("it describes the provider, and the keys are at its \"jwks_uri\"".into())
            }
            None => Err("it has no list of \"keys\"".into()),
        }
    }

    /// The number of keys that can check a token.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Checks a token at the time `now`.
    ///
    /// # Errors
    /// If the token's key isn't in this set.
    pub fn check(
        &self,
        rules: &TokenRules,
        token: &Secret,
        now: Wallclock,
    ) -> Result<LoginResult, UnknownKey> {
        let refused = |why: &str| Ok(LoginResult::Refused(why.into()));
        // The library's errors aren't passed on, since they may quote the token.
        let Some(header) = header_of(token.expose()) else {
            return refused("the token is no JWT that is signed with a known algorithm");
        };
        // A provider with a single key needn't name it.
        let is_named =
            |key: &&SigningKey| key.id == header.kid || header.kid.is_none() && self.count() == 1;
        let mut named = self.0.iter().filter(is_named).peekable();
        named.peek().ok_or(UnknownKey)?;
        let Some(key) = named.find(|key| key.algorithm == header.alg) else {
            return refused("the token's algorithm isn't that of its key");
        };
        let mut signature_only = Validation::new(key.algorithm);
        signature_only.required_spec_claims.clear();
        signature_only.validate_exp = false;
        signature_only.validate_aud = false;
        match jsonwebtoken::decode::<Value>(token.expose(), &key.public, &signature_only) {
            Ok(signed) => Ok(rules.check(&signed.claims, now).unwrap_or_else(LoginResult::Refused)),
            Err(_) => refused("the token's signature or form is wrong"),
        }
    }
}

impl SigningKey {
    /// `None` unless this is a public key for signatures. So a shared secret (HS256) is never one.
    fn read(key: &Value) -> Option<SigningKey> {
        let text = |name: &str| key[name].as_str();
        // Some providers pad these numbers, which the standard forbids.
        let number = |name: &str| text(name).map(|digits| digits.trim_end_matches('='));
        let point = || DecodingKey::from_ec_components(number("x")?, number("y")?).ok();
        // Some also put a zero in front of an RSA key's numbers.
        let integer = |name: &str| -> Option<Vec<u8>> {
            let bytes = BASE64_URL_SAFE_NO_PAD.decode(number(name)?).ok()?;
            Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
        };
        let (public, usual) = match (text("kty")?, text("crv")) {
            ("RSA", _) => (
                DecodingKey::from_rsa_raw_components(&integer("n")?, &integer("e")?),
                Algorithm::RS256,
            ),
            ("EC", Some("P-256")) => (point()?, Algorithm::ES256),
            ("EC", Some("P-384")) => (point()?, Algorithm::ES384),
            ("OKP", Some("Ed25519")) => {
                (DecodingKey::from_ed_components(number("x")?).ok()?, Algorithm::EdDSA)
            }
            _ => return None,
        };
        let algorithm = text("alg").map_or(Ok(usual), str::parse).ok()?;
        let verifies = text("use").is_none_or(|purpose| purpose == "sig")
            && key["key_ops"]
                .as_array()
                .is_none_or(|all| all.iter().any(|operation| operation == "verify"))
            && algorithm.family() == public.family();
        verifies.then(|| SigningKey { id: text("kid").map(String::from), algorithm, public })
    }
}

/// A token's header. Nobody has checked its signature yet, so anybody may have written it.
fn header_of(token: &[u8]) -> Option<Header> {
    let encoded = token.split(|byte| *byte == b'.').next()?;
    json::check(&BASE64_URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()?;
    jsonwebtoken::decode_header(token).ok()
}

impl TokenRules {
    fn check(&self, claims: &Value, now: Wallclock) -> Result<LoginResult, String> {
        if claims["iss"] != self.issuer {
            let found = quoted(&claims["iss"]);
            let issuer = &self.issuer;
            return Err(format!("the token's issuer is {found}, and not {issuer:?}"));
        }
        let audiences = match &claims["aud"] {
            Value::Array(several) => several.as_slice(),
            one => std::slice::from_ref(one),
        };
        if !audiences.iter().any(|found| self.audiences.iter().any(|wanted| found == wanted)) {
            let found = quoted(&claims["aud"]);
            let wanted = &self.audiences;
            return Err(format!("the token's audience is {found}, and none of {wanted:?}"));
        }
        let millis = |name: &str| match claims[name].as_f64() {
            Some(seconds) => Ok((seconds * 1000.0) as i64),
            None => Err(format!("the token has no time in its claim {name}")),
        };
        let skew = self.clock_skew.as_millis() as i64;
        let expires = Wallclock(millis("exp")?.saturating_add(skew));
        if now >= expires {
            return Err("the token has expired".into());
        }
        let issued = millis("iat")?;
        let begins = if claims["nbf"].is_null() { issued } else { issued.max(millis("nbf")?) };
        if now.0 < begins.saturating_sub(skew) {
            return Err("the token isn't valid yet".into());
        }
        match claims[&self.user_claim].as_str().filter(|user| is_user_name(user)) {
            Some(user) => Ok(LoginResult::Token { user: user.into(), expires }),
            None => Err(format!("the token has no user's name in its claim {}", self.user_claim)),
        }
    }
}

/// A claim as a short text without control characters.
fn quoted(claim: &Value) -> String {
    match claim {
        Value::Null => "missing".into(),
        _ => claim.to_string().chars().filter(|c| !c.is_control()).take(QUOTED_CHARS_MAX).collect(),
    }
}
