//! An identity provider for tests, whose keys are made on the spot. The node's tests use it, too.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, crypto};
use serde_json::{Value, json};

use super::{LoginResult, Secret, TokenRules, Wallclock};

pub const NOW: Wallclock = Wallclock(1_500_000);

/// One key of a provider.
pub struct Signer {
    private: EncodingKey,
    algorithm: Algorithm,
    pub public: Value,
}

impl Signer {
    pub fn new(id: &str) -> Signer {
        Signer::with(id, Algorithm::ES256)
    }

    pub fn with(id: &str, algorithm: Algorithm) -> Signer {
        let der = |kind| rcgen::KeyPair::generate_for(kind).unwrap().serialize_der();
        let private = match algorithm {
            Algorithm::ES256 => EncodingKey::from_ec_der(&der(&rcgen::PKCS_ECDSA_P256_SHA256)),
            Algorithm::ES384 => EncodingKey::from_ec_der(&der(&rcgen::PKCS_ECDSA_P384_SHA384)),
            Algorithm::EdDSA => {
                let pair = aws_lc_rs::signature::Ed25519KeyPair::generate().unwrap();
                EncodingKey::from_ed_der(pair.to_pkcs8v1().unwrap().as_ref())
            }
            _ => EncodingKey::from_secret(b"known to all").unwrap(),
        };
        let mut public = json!(Jwk::from_encoding_key(&private, algorithm).unwrap());
        public["kid"] = id.into();
        Signer { private, algorithm, public }
    }

    /// A valid token of the user alice, with these claims changed.
    pub fn token(&self, changes: Value) -> Secret {
        self.sign(&unsigned(json!({ "alg": self.algorithm, "kid": self.public["kid"] }), changes))
    }

    pub fn sign(&self, text: &str) -> Secret {
        let signature = crypto::sign(text.as_bytes(), &self.private, self.algorithm).unwrap();
        Secret::new(format!("{text}.{signature}"))
    }
}

/// Header and claims. A change to null removes its claim.
pub fn unsigned(header: Value, changes: Value) -> String {
    let mut claims =
        json!({ "iss": "idp", "aud": "kafka", "sub": "alice", "iat": 1000, "exp": 2000 });
    let all = claims.as_object_mut().unwrap();
    all.extend(changes.as_object().unwrap().clone());
    all.retain(|_, value| !value.is_null());
    [header, claims].map(|part| BASE64.encode(part.to_string())).join(".")
}

pub fn rules() -> TokenRules {
    TokenRules {
        issuer: "idp".into(),
        audiences: vec!["brokers".into(), "kafka".into()],
        user_claim: "sub".into(),
        clock_skew: Duration::from_secs(30),
    }
}

pub fn alice() -> LoginResult {
    LoginResult::Token { user: "alice".into(), expires: Wallclock(2_030_000) }
}
