//! Any bytes as each message of each SASL mechanism. None of them may prove a password.

use hutong_protocol::security::scram::{
    Credential, Hash, ITERATIONS_MIN, ScramClient, ScramServer,
};
use hutong_protocol::security::secret::Secret;
use hutong_protocol::security::{oauthbearer, plain};

/// Gives `data` to the server and to the client of SCRAM at both of their steps, and to the readers
/// of PLAIN and OAUTHBEARER. The client's nonce is `01`, and the server adds `02`.
pub fn sasl_messages(data: &[u8]) {
    if let Ok((user, password)) = plain::read(data) {
        assert!(!user.is_empty() && data.ends_with(password.expose()));
    }
    if let Ok((_, token)) = oauthbearer::read(data) {
        assert!(!token.expose().is_empty());
    }
    let hash = Hash::Sha256;
    let salted = Secret::new([7; 32]);
    let credential = |_: &str| Credential::from_salted(hash, &salted, vec![1], ITERATIONS_MIN);
    if let Ok((_, challenge)) = ScramServer::begin(data, &[2], credential) {
        assert_eq!(challenge.split(',').count(), 3, "a client can't add fields to the challenge");
    }
    let (mut client, first) = ScramClient::begin(hash, "ann", &[1]);
    let (server, _) = ScramServer::begin(first.as_bytes(), &[2], credential).expect("it is valid");
    assert!(server.finish(data).is_err());
    let _ = client.prove(data, |_, iterations| {
        assert!((ITERATIONS_MIN..=1_000_000).contains(&iterations));
        salted.clone()
    });
    assert!(client.finish(data).is_err());
}
