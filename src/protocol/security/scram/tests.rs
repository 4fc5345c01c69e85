//! Tests of SCRAM. The exchange is the example of RFC 7677, section 3.

use super::*;

const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

fn credential(_: &str) -> Credential {
    let salt = BASE64.decode(SALT).unwrap();
    Credential::from_password(Hash::Sha256, &Secret::new("pencil"), salt, 4096)
}

/// The exchange up to the client's proof.
fn proved(password: &str) -> (ScramClient, ScramServer, String) {
    let (mut client, first) = ScramClient::with_nonce(Hash::Sha256, "user", CLIENT_NONCE.into());
    assert_eq!(first, format!("n,,n=user,r={CLIENT_NONCE}"));
    let (server, answer) =
        ScramServer::with_nonce(first.as_bytes(), SERVER_NONCE, credential).unwrap();
    assert_eq!(answer, format!("r={CLIENT_NONCE}{SERVER_NONCE},s={SALT},i=4096"));
    let salted = |salt: &[u8], n| Hash::Sha256.salted_password(&Secret::new(password), salt, n);
    let proof = client.prove(answer.as_bytes(), salted).unwrap();
    (client, server, proof)
}

#[test]
fn the_example_of_the_standard() {
    let (client, server, proof) = proved("pencil");
    assert!(proof.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{proof}");
    let last = server.finish(proof.as_bytes()).unwrap();
    assert_eq!(last, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    assert_eq!(client.finish(last.as_bytes()), Ok(()));
    assert!(client.finish(last.replace("6rri", "7rri").as_bytes()).is_err());
}

#[test]
fn a_wrong_password_and_a_replayed_proof_are_refused() {
    let (_, server, proof) = proved("pen");
    assert_eq!(server.finish(proof.as_bytes()), Err("the password is wrong"));
    let first = format!("n,,n=user,r={CLIENT_NONCE}");
    let (other, _) = ScramServer::begin(first.as_bytes(), b"fresh", credential).unwrap();
    let replayed = proved("pencil").2;
    assert_eq!(other.finish(replayed.as_bytes()), Err("the nonce is that of another exchange"));
}

#[test]
fn first_messages() {
    let user = |message: &str| {
        let decoy = |user: &str| Credential::decoy(Hash::Sha512, user, &Secret::new("s"));
        ScramServer::begin(message.as_bytes(), b"x", decoy).map(|(server, _)| server.user)
    };
    assert_eq!(user("n,,n=a=2Cb=3D2C,r=x").unwrap(), "a,b=2C");
    assert_eq!(user("n,a=bob,n=bob,r=x").unwrap(), "bob");
    assert_eq!(user("n,a=admin,n=bob,r=x"), Err(ACTS_AS_ANOTHER));
    assert!(user("n,,n=bob,r=x,tokenauth=true").is_err());
    for bad in ["", "n,,", "n,,m=x,n=a,r=x", "p=tls,,n=a,r=x", "n,,n=a=b,r=x", "n,,n=a,r="] {
        assert_eq!(user(bad), Err(MALFORMED), "{bad}");
    }
}

#[test]
fn a_client_refuses_endless_iterations_and_foreign_nonces() {
    for bad in ["r=ab,s=AA==,i=1000001", "r=ab,s=AA==,i=1", "r=xb,s=AA==,i=4096"] {
        let (mut client, _) = ScramClient::with_nonce(Hash::Sha256, "u", "a".into());
        assert!(client.prove(bad.as_bytes(), |_, _| panic!("{bad}")).is_err());
    }
}
