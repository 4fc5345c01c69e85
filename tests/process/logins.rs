//! Tests what a real process adds to logins: its options and files, the threads that check
//! passwords and tokens, the audit log, and the warnings about open listeners.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::broker::{Broker, Scratch};
use crate::raw::{RawClient, now_ms, one_record};
use crate::scrape::Scrape;
use crate::waiting::{PATIENCE, wait_until};
use crate::web_server::WebServer;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::scram::{Hash, ScramClient};
use hutong_protocol::security::secret::Secret;

const PASSWORD: &str = "correct horse";
const SMALL: [&str; 6] =
    ["--segment-bytes", "32MiB", "--journal-sync", "dsync", "--metrics", "127.0.0.1:0"];

/// Why a client isn't logged in.
#[derive(Debug, PartialEq)]
enum Failure {
    Refused,
    Disconnected,
}

/// Starts a broker with SASL, the user admin, an audit log, and tokens if `keys` is a URL.
fn start(files: &Scratch, keys: Option<&str>) -> Broker {
    let dir = files.path.display();
    fs::write(files.path.join("password"), format!("\u{feff}{PASSWORD}\r\n")).unwrap();
    let mut settings = format!(
        "listener.security.protocol.map = 'PLAINTEXT:SASL_PLAINTEXT'
         bootstrap-user = 'admin'
         bootstrap-password-file = '{dir}/password'
         audit-log = '{dir}/audit'
         log-level = 'trace'\n"
    );
    settings += &match keys {
        None => "sasl.enabled.mechanisms = 'PLAIN,SCRAM-SHA-256,SCRAM-SHA-512'".into(),
        Some(url) => format!(
            "sasl.enabled.mechanisms = 'PLAIN,OAUTHBEARER'
             sasl.oauthbearer.jwks.endpoint.url = '{url}'
             sasl.oauthbearer.expected.issuer = 'idp'
             sasl.oauthbearer.expected.audience = 'kafka'"
        ),
    };
    let file = format!("{dir}/hutong.toml");
    fs::write(&file, settings).unwrap();
    Broker::start(1, &[&SMALL[..], &["--config", &file]].concat())
}

fn handshake(broker: &Broker, mechanism: &'static str) -> RawClient {
    let mut client = broker.client();
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism.into());
    assert_eq!(client.call(1, &request).error_code, 0);
    client
}

fn step(client: &mut RawClient, message: String) -> Result<Vec<u8>, Failure> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let response = client.try_call(1, &request).map_err(|_| Failure::Disconnected)?;
    if response.error_code == ErrorCode::SASL_AUTHENTICATION_FAILED.0 {
        return Err(Failure::Refused);
    }
    assert_eq!(response.error_code, 0);
    Ok(response.auth_bytes.to_vec())
}

fn plain(broker: &Broker, user: &str, password: &str) -> Result<RawClient, Failure> {
    let mut client = handshake(broker, "PLAIN");
    step(&mut client, format!("\0{user}\0{password}")).map(|_| client)
}

fn bearer(broker: &Broker, token: &str) -> Result<(), Failure> {
    let mut client = handshake(broker, "OAUTHBEARER");
    if step(&mut client, format!("n,,\x01auth=Bearer {token}\x01\x01"))?.is_empty() {
        return Ok(());
    }
    // The broker has sent its reason, and waits for the client to give up.
    Err(step(&mut client, "\x01".into()).unwrap_err())
}

/// Makes a key. Returns a key set with only this key, and a token of the user alice.
pub fn new_key(id: &str) -> (String, String) {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let private = EncodingKey::from_ec_der(pair.serialized_der());
    let mut public = Jwk::from_encoding_key(&private, Algorithm::ES256).unwrap();
    public.common.key_id = Some(id.into());
    let header = Header { kid: Some(id.into()), ..Header::new(Algorithm::ES256) };
    let now = now_ms() / 1000;
    let claims =
        json!({ "iss": "idp", "aud": "kafka", "sub": "alice", "iat": now, "exp": now + 3600 });
    let token = jsonwebtoken::encode(&header, &claims, &private).unwrap();
    (json!({ "keys": [public] }).to_string(), token)
}

/// The principal and the result of each login in an audit log.
fn logins_in(log: &str) -> Vec<String> {
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let logins = lines.filter(|line| line["audit"] == "login");
    logins.map(|line| format!("{} {}", line["principal"].as_str().unwrap(), line["ok"])).collect()
}

#[test]
fn the_first_user_logs_in_and_a_later_start_does_not_change_it() {
    let files = Scratch::new();
    let mut broker = start(&files, None);
    for (hash, mechanism) in [(Hash::Sha256, "SCRAM-SHA-256"), (Hash::Sha512, "SCRAM-SHA-512")] {
        let mut client = handshake(&broker, mechanism);
        let (mut scram, first) = ScramClient::begin(hash, "admin", &[7; 24]);
        let salted =
            |salt: &[u8], rounds| hash.salted_password(&Secret::new(PASSWORD), salt, rounds);
        let proof = scram.prove(&step(&mut client, first).unwrap(), salted).unwrap();
        scram.finish(&step(&mut client, proof).unwrap()).unwrap();
    }
    let mut client = plain(&broker, "admin", PASSWORD).unwrap();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, one_record(9)), (0, 0));
    assert_eq!(plain(&broker, "nobody", PASSWORD).err(), Some(Failure::Refused));
    let told = Scrape::of(&broker);
    let count = |result| told.sum("hutong_logins_total", &[("result", result)]);
    assert_eq!((count("ok"), count("failed")), (3.0, 1.0));
    for dir in [broker.data_dir(), broker.data_dir().join("group-0")] {
        assert_eq!(dir.metadata().unwrap().mode() & 0o777, 0o700);
    }

    broker.kill();
    fs::write(files.path.join("password"), "another").unwrap();
    broker.restart();
    assert_eq!(plain(&broker, "admin", "another").err(), Some(Failure::Refused));
    assert_eq!(plain(&broker, "admin", PASSWORD).unwrap().offset("t", 0, -1), 1);
}

#[test]
fn the_audit_log_is_private_and_can_be_rotated_and_has_no_secret() {
    let files = Scratch::new();
    let (keys, token) = new_key("one");
    fs::write(files.path.join("keys"), keys).unwrap();
    let mut broker = start(&files, Some(&format!("file://{}/keys", files.path.display())));
    let [new, old] = ["audit", "audit.1"].map(|name| files.path.join(name));
    let read = |path| fs::read_to_string(path).unwrap();
    bearer(&broker, &token).unwrap();
    wait_until("the login is written", PATIENCE, || read(&new).contains("alice"));
    fs::rename(&new, &old).unwrap();
    broker.signal(Signal::SIGHUP);
    wait_until("there is a new file", PATIENCE, || new.exists());

    let (_, forged) = new_key("one");
    assert_eq!(plain(&broker, "admin", "wrong horse").err(), Some(Failure::Refused));
    plain(&broker, "admin", PASSWORD).unwrap();
    assert_eq!(bearer(&broker, &forged), Err(Failure::Refused));
    broker.stop_cleanly();
    assert_eq!(logins_in(&read(&old)), ["User:alice true"]);
    assert_eq!(logins_in(&read(&new))[..2], ["User:admin false", "User:admin true"]);
    assert!(read(&new).contains("signature"));
    assert_eq!(new.metadata().unwrap().mode() & 0o777, 0o600);
    let all = read(&old) + &read(&new) + &broker.said();
    for secret in token.split('.').chain(forged.split('.')).chain(["horse"]) {
        assert!(!all.contains(secret), "{all}");
    }
}

#[test]
fn keys_come_from_a_provider_that_is_down_at_first_and_then_rotates_them() {
    let files = Scratch::new();
    let keys = Arc::new(Mutex::new(None));
    let served = keys.clone();
    let provider = WebServer::start(move |_| served.lock().unwrap().clone().ok_or(503));
    let broker = start(&files, Some(&format!("http://{}/keys", provider.address)));
    plain(&broker, "admin", PASSWORD).unwrap();
    broker.wait_for_line("answers 503", PATIENCE);
    assert!(Scrape::of(&broker).sum("hutong_oauth_key_failures_total", &[]) >= 1.0);

    let [(old_keys, old), (new_keys, new)] = ["old", "new"].map(new_key);
    *keys.lock().unwrap() = Some(old_keys);
    broker.signal(Signal::SIGHUP);
    broker.wait_for_line("keys for tokens: 1", PATIENCE);
    bearer(&broker, &old).unwrap();

    *keys.lock().unwrap() = Some(new_keys);
    bearer(&broker, &new).unwrap();
    assert_eq!(bearer(&broker, &old), Err(Failure::Refused));
}

#[test]
fn an_open_listener_is_warned_of_at_each_start() {
    let open = [
        "--listeners",
        "PLAINTEXT://0.0.0.0:{port}",
        "--advertised-listeners",
        "PLAINTEXT://127.0.0.1:{port}",
    ];
    let mut broker = Broker::start(1, &[&SMALL[..], &open, &["--insecure"]].concat());
    broker.kill();
    // An existing node starts without `--insecure`.
    broker.restart_with_flags(&[&SMALL[..], &["--no-pin"], &open].concat());
    for part in ["PLAINTEXT needs no login", "hutong cert create-ca", "PLAINTEXT:SASL_SSL"] {
        assert!(broker.said().contains(part), "{part}");
    }
    let told = Scrape::of(&broker);
    let exposed = |risk| told.sum("hutong_listener_exposed", &[("risk", risk)]);
    assert_eq!(["no_login", "login_without_tls", "peer_protocol"].map(exposed), [1.0, 0.0, 1.0]);
    let for_doctor = broker.data_dir().join("exposure.json");
    assert!(for_doctor.exists());

    let mut restart = |flags: &[&str]| {
        broker.kill();
        let before = broker.said().len();
        broker.restart_with_flags(&[&SMALL[..], &["--no-pin"], flags].concat());
        broker.said().split_off(before)
    };
    let meant = restart(&[&open[..], &["--insecure"]].concat());
    assert!(meant.contains("--insecure: the listener") && !meant.contains("hutong cert"));
    assert!(!restart(&[]).contains("needs no login") && !for_doctor.exists());
}

#[test]
fn a_token_whose_header_nests_json_in_texts_is_refused() {
    let files = Scratch::new();
    let (keys, token) = new_key("only");
    let file = files.path.join("keys.json");
    fs::write(&file, keys).unwrap();
    let broker = start(&files, Some(&format!("file://{}", file.display())));
    for dollar in ["$", r"\u0024"] {
        let open = "[".repeat(120);
        let close = "]".repeat(120);
        let nested = (0..50).fold(String::new(), |inner, _| {
            let text = inner.replace('\\', r"\u005c").replace('"', r"\u0022");
            format!(r#"{open}{{"{dollar}serde_json::private::RawValue":"{text}"}}"#)
        });
        let header = format!(r#"{{"alg":"ES256","x":{nested}{close}}}"#);
        let header = BASE64_URL_SAFE_NO_PAD.encode(header);
        assert_eq!(bearer(&broker, &format!("{header}.e30.AA")), Err(Failure::Refused));
    }
    assert_eq!(bearer(&broker, &token), Ok(()));
}
