//! Tests the keys without their thread. The test decides when they are read.

#[path = "../../../protocol/security/token/provider.rs"]
mod provider;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use serde_json::json;

use super::*;
use crate::mail::ShardMail;
use crate::os::channel;
use hutong_protocol::limits::SECURITY_FILE_BYTES_MAX;
use hutong_protocol::model::ids::ConnectionId;
use provider::{NOW, Signer, alice, rules};

#[test]
fn one_login_waits_for_new_keys_and_old_keys_outlive_a_failure() {
    let path = std::env::temp_dir().join(format!("hutong-keys-{}", std::process::id()));
    let (keys, wishes) = Keys::new(rules(), KeySet::default());
    let source = KeySource::File(path.clone());
    let mut reader = KeyReader { source, shared: keys.shared.clone(), last: None };
    let (mailbox, mail) = channel::unbounded();
    let mail = std::cell::RefCell::new(mail);
    let verdict = || match mail.borrow_mut().try_recv() {
        Ok(ShardMail::LoginChecked { verdict, .. }) => Some(verdict),
        _ => None,
    };
    let log_in = |signer: &Signer| {
        let asker = LoginAsker { connection: ConnectionId(1), mailbox: mailbox.clone() };
        keys.check(asker, signer.token(json!({})), NOW);
        verdict()
    };
    let mut publish = |set: serde_json::Value| {
        std::fs::write(&path, set.to_string()).unwrap();
        reader.renew();
        reader.answer(wishes.try_recv().unwrap().unwrap());
        verdict()
    };
    let old = Signer::new("old");
    let new = Signer::new("new");
    assert_eq!(log_in(&old), None);
    assert_eq!(publish(json!({ "keys": [old.public] })), Some(alice()));

    assert_eq!(log_in(&new), None);
    assert!(matches!(log_in(&new), Some(LoginResult::Unavailable(_))), "only one login waits");
    assert_eq!(log_in(&old), Some(alice()), "a known key doesn't wait");
    assert!(matches!(publish(json!("an error page")), Some(LoginResult::Unavailable(_))));
    assert_eq!((log_in(&old), keys.failures()), (Some(alice()), 1));

    assert_eq!(log_in(&new), None);
    assert!(matches!(publish(json!({ "keys": [] })), Some(LoginResult::Refused(_))));
    assert_eq!(log_in(&old), None, "the last key can be withdrawn");

    let start = || Keys::start(Oauth { keys: KeySource::File(path.clone()), rules: rules() });
    assert!(start().unwrap_err().to_string().contains(NO_KEYS));
    std::fs::remove_file(&path).unwrap();
    assert!(start().unwrap_err().is::<ConfigError>());
}

fn answer_once(server: &TcpListener, answer: &str) {
    let (mut stream, _) = server.accept().unwrap();
    BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
    let _ = write!(stream, "HTTP/1.1 {answer}");
}

#[test]
fn keys_are_read_at_intervals_and_sooner_after_a_failure() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/keys", server.local_addr().unwrap());
    let old = Signer::new("old");
    let new = Signer::new("new");
    let only = |signer: &Signer| format!("200 OK\r\n\r\n{}", json!({ "keys": [signer.public] }));
    let answers = [only(&old), "503 Unavailable\r\n\r\n".into(), only(&new)];
    std::thread::spawn(move || answers.iter().for_each(|answer| answer_once(&server, answer)));

    let shared = Keys::new(rules(), KeySet::default()).0.shared;
    let source = KeySource::Url { url, is_loopback: true };
    let is_known = |signer: &Signer| shared.check(&signer.token(json!({})), NOW).is_ok();
    let mut waits = Vec::new();
    KeyReader { source, shared: shared.clone(), last: None }.run(|period| {
        waits.push((period.as_secs(), is_known(&old), is_known(&new)));
        Err(if waits.len() < 3 {
            RecvTimeoutError::Timeout
        } else {
            RecvTimeoutError::Disconnected
        })
    });
    assert_eq!(waits, [(300, true, false), (10, true, false), (300, false, true)]);
}

#[test]
fn a_provider_can_not_redirect_or_send_too_much_or_stay_silent() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/keys", server.local_addr().unwrap());
    let large = format!("200 OK\r\n\r\n{}", " ".repeat(SECURITY_FILE_BYTES_MAX + 1));
    for (answer, part) in [("302 Found\r\nLocation: /other\r\n\r\n", "302"), (&large, "limit")] {
        let said = std::thread::scope(|scope| {
            scope.spawn(|| answer_once(&server, answer));
            https::get(&url, None, true, Duration::from_secs(60)).unwrap_err()
        });
        assert!(said.contains(part), "{said}");
    }
    let said = https::get(&url, None, true, Duration::from_millis(50)).unwrap_err();
    assert!(said.contains("timeout"), "{said}");
}
