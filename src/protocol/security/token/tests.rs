//! Tests tokens of a provider whose keys are made for the test.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa;
use aws_lc_rs::signature::{KeyPair, RSA_PKCS1_SHA256, RSA_PSS_SHA256};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use jsonwebtoken::jwk::Jwk;
use serde_json::json;

use super::provider::{NOW, Signer, alice, rules, unsigned};
use super::*;

fn set(keys: &[&Value]) -> KeySet {
    KeySet::parse(&json!({ "keys": keys }).to_string()).unwrap()
}

fn refusal(key: &Value, token: &Secret) -> String {
    match set(&[key]).check(&rules(), token, NOW) {
        Ok(LoginResult::Refused(why)) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_token_is_checked_by_the_key_that_it_names() {
    let kinds = [("a", Algorithm::ES256), ("b", Algorithm::ES384), ("c", Algorithm::EdDSA)];
    let signers = kinds.map(|(id, algorithm)| Signer::with(id, algorithm));
    let keys = set(&signers.each_ref().map(|signer| &signer.public));
    for signer in &signers {
        assert_eq!(keys.check(&rules(), &signer.token(json!({})), NOW), Ok(alice()));
    }
    assert_eq!(keys.check(&rules(), &Signer::new("d").token(json!({})), NOW), Err(UnknownKey));
    let nameless = signers[0].sign(&unsigned(json!({ "alg": "ES256" }), json!({})));
    assert_eq!(keys.check(&rules(), &nameless, NOW), Err(UnknownKey));
    assert_eq!(set(&[&signers[0].public]).check(&rules(), &nameless, NOW), Ok(alice()));
}

#[test]
fn an_rsa_key_is_for_rs256_unless_it_says_otherwise() {
    let pair = rsa::KeyPair::generate(rsa::KeySize::Rsa2048).unwrap();
    let public = DecodingKey::from_rsa_der(pair.public_key().as_ref());
    let mut key = json!(Jwk::from_decoding_key(&public, None).unwrap());
    let [rs, ps] =
        [("RS256", &RSA_PKCS1_SHA256), ("PS256", &RSA_PSS_SHA256)].map(|(name, padding)| {
            let text = unsigned(json!({ "alg": name }), json!({}));
            let mut signature = [0; 256];
            pair.sign(padding, &SystemRandom::new(), text.as_bytes(), &mut signature).unwrap();
            Secret::new(format!("{text}.{}", BASE64.encode(signature)))
        });
    assert_eq!(set(&[&key]).check(&rules(), &rs, NOW), Ok(alice()));
    assert!(refusal(&key, &ps).contains("algorithm"));
    key["alg"] = "PS256".into();
    assert_eq!(set(&[&key]).check(&rules(), &ps, NOW), Ok(alice()));
    // Java's BigInteger puts a zero in front, and some providers publish that.
    let modulus = [vec![0], BASE64.decode(key["n"].as_str().unwrap()).unwrap()].concat();
    key["n"] = base64::prelude::BASE64_URL_SAFE.encode(modulus).into();
    assert_eq!(set(&[&key]).check(&rules(), &ps, NOW), Ok(alice()));
}

/// CVE-2026-33557, CVE-2025-61673.
#[test]
fn no_token_passes_without_the_providers_signature() {
    let real = Signer::new("a");
    let other = Signer::new("a");
    let text = |header| unsigned(header, json!({}));
    for (token, part) in [
        (Secret::default(), "no JWT"),
        (Secret::new(*b"\xff.\xff.\xff"), "no JWT"),
        (Secret::new(text(json!({ "alg": "none", "kid": "a" })) + "."), "no JWT"),
        (Secret::new(text(json!({ "alg": "ES256", "kid": "a" })) + "."), "signature"),
        (other.token(json!({})), "signature"),
        (other.sign(&text(json!({ "alg": "ES256", "jwk": other.public }))), "signature"),
        (real.sign(&text(json!({ "alg": "ES256", "crit": ["x"], "x": 1 }))), "form"),
        (Signer::with("a", Algorithm::HS256).token(json!({})), "algorithm"),
    ] {
        let said = refusal(&real.public, &token);
        assert!(said.contains(part), "{part}: {said}");
    }
}

/// CVE-2026-110985.
#[test]
fn without_a_public_key_for_signatures_no_token_passes() {
    let mut signers = vec![Signer::with("a", Algorithm::HS256)];
    for (name, value) in [
        ("use", json!("enc")),
        ("key_ops", json!(["wrapKey"])),
        ("alg", json!("HS256")),
        ("x", json!(1)),
    ] {
        let mut signer = Signer::new("a");
        signer.public[name] = value;
        signers.push(signer);
    }
    for signer in signers {
        let keys = set(&[&signer.public, &json!(7)]);
        assert_eq!(keys.check(&rules(), &signer.token(json!({})), NOW), Err(UnknownKey));
    }
    assert!(KeySet::parse("<html>").is_err() && KeySet::parse("[]").is_err());
    assert!(KeySet::parse(r#"{"jwks_uri": "x"}"#).unwrap_err().contains("jwks_uri"));
}

/// CVE-2026-110952.
#[test]
fn each_claim_must_be_there_and_be_right() {
    let signer = Signer::new("a");
    for (claim, wrong, part) in [
        ("iss", json!([null, "idp/", ["idp"], "\u{9b}\n"]), "issuer"),
        ("aud", json!([null, "kafka2", [], ["web"], 1]), "audience"),
        ("exp", json!([null, "2000", 1470, -1e300]), "exp"),
        ("iat", json!([null, "1000"]), "iat"),
        ("iat", json!([1531]), "yet"),
        ("nbf", json!([1531, 1e300]), "yet"),
        ("nbf", json!(["0"]), "nbf"),
        ("sub", json!([null, "", "*", "ANONYMOUS", "a\nb", 1]), "user"),
    ] {
        for value in wrong.as_array().unwrap() {
            let said = refusal(&signer.public, &signer.token(json!({ claim: value })));
            assert!(said.contains(part) && !said.contains(char::is_control), "{value}: {said}");
        }
    }
}

#[test]
fn the_rules_choose_the_users_claim_and_allow_for_clocks() {
    let signer = Signer::new("a");
    let claims = json!({ "aud": ["web", "brokers"], "azp": "till", "nbf": 1530, "exp": 1470.5 });
    let rules = TokenRules { user_claim: "azp".into(), ..rules() };
    let verdict = set(&[&signer.public]).check(&rules, &signer.token(claims), NOW);
    assert_eq!(
        verdict,
        Ok(LoginResult::Token { user: "till".into(), expires: Wallclock(1_500_500) })
    );
}
