//! Tests the options about security as they are typed. Nothing here opens a socket.

use clap::{Args, FromArgMatches};

use super::exposure::{Exposure, Risk};
use super::*;
use crate::config::Config;
use crate::config::options::RawConfig;

const TLS: &str = "--ssl-certificate c --ssl-key k";
const PEER: &str = "--peer-certificate c --peer-key k --peer-ca a";
const OPEN: &str = "--listen 0.0.0.0:9092 --advertise b1";
const CLUSTER: &str = "--cluster-id c --peers 0@127.0.0.1:9092,1@127.0.0.1:9192";
const OAUTH: [&str; 3] = [
    "--sasl-oauthbearer-jwks-endpoint-url file:///keys",
    "--sasl-oauthbearer-expected-issuer idp",
    "--sasl-oauthbearer-expected-audience a,b",
];

fn raw(flags: &[&str]) -> RawConfig {
    let command = clap::Command::new("serve").no_binary_name(true).args_override_self(true);
    let words = flags.iter().flat_map(|line| line.split_whitespace());
    let matches = RawConfig::augment_args(command).try_get_matches_from(words).unwrap();
    let mut raw = RawConfig::from_arg_matches(&matches).unwrap();
    raw.security.bootstrap_password = Some(Secret::new("hunter2\n"));
    raw
}

/// A node whose only listener has this protocol.
fn node(protocol: &str, flags: &[&str]) -> Result<Config, ConfigError> {
    let map = format!("--listener-security-protocol-map PLAINTEXT:{protocol}");
    Config::new(raw(&[&[map.as_str()], flags].concat()), &[0])
}

fn mechanisms(listener: &ListenerSecurity) -> Vec<&str> {
    listener.mechanisms.iter().map(|mechanism| mechanism.name()).collect()
}

#[test]
fn defaults_follow_from_the_options_that_are_given() {
    let bare = node("sasl_plaintext", &[]).unwrap().security;
    assert_eq!(mechanisms(&bare.listeners[0]), ["SCRAM-SHA-256", "SCRAM-SHA-512"]);
    assert!(bare.peers == PeerSecurity::Off && bare.bootstrap_user.is_none());
    let flags = [TLS, PEER, &OAUTH.join(" "), "--audit-log stderr --bootstrap-user admin"];
    let full = node("SASL_SSL", &flags).unwrap().security;
    assert!(!format!("{full:?}").contains("hunter2"));
    assert_eq!(mechanisms(&full.listeners[0])[2..], ["OAUTHBEARER"]);
    assert_eq!((full.peers, full.audit_log), (PeerSecurity::Required, Some(AuditTarget::Stderr)));
    assert_eq!(full.bootstrap_user.unwrap().password.expose(), b"hunter2");
    let oauth = full.oauth.unwrap();
    assert_eq!(oauth.keys, KeySource::File("/keys".into()));
    assert_eq!(oauth.rules.audiences, ["a", "b"]);
}

#[test]
fn half_a_configuration_is_refused_with_its_cure() {
    let cases: &[(&str, &[&str], &str)] = &[
        ("SSL", &[], "add --ssl-certificate"),
        ("SSL", &["--ssl-certificate c"], "add --ssl-key"),
        ("SSL", &[TLS, "--ssl-client-auth requested"], "add --ssl-ca"),
        ("SSL", &[TLS, "--ssl-client-auth yes"], "none, requested, required"),
        ("SSL", &[TLS, "--ssl-principal-mapping-rules RULE:a"], "rule 1"),
        ("SSL", &[TLS, "--bootstrap-user a"], "PLAINTEXT:SASL_SSL"),
        ("SSL", &[TLS, CLUSTER], "add --peer-certificate"),
        ("SASL_SSL", &[TLS, "--ssl-client-auth required"], "[listener.name.plaintext]"),
        ("PLAINTEXT", &[TLS], "PLAINTEXT:SSL"),
        ("PLAINTEXT", &OAUTH, "PLAINTEXT:SASL_PLAINTEXT"),
        ("PLAINTEXT", &["--peer-security accept"], "--peer-certificate is missing"),
        ("PLAINTEXT", &["--peer-certificate c --peer-key k"], "--peer-ca is missing"),
        ("PLAINTEXT", &["--super-users admin"], "User:alice"),
        ("PLAINTEXT", &["--super-users User:a,User:b"], "semicolons"),
        ("PLAINTEXT", &["--max-connections-per-ip 0"], "from 1"),
        ("SASL_PLAINTEXT", &["--sasl-enabled-mechanisms GSSAPI"], "SCRAM-SHA-512"),
        ("SASL_PLAINTEXT", &["--sasl-enabled-mechanisms ,"], "name a mechanism"),
        ("SASL_PLAINTEXT", &["--sasl-enabled-mechanisms OAUTHBEARER"], "jwks-endpoint-url"),
        ("SASL_PLAINTEXT", &["--sasl-enabled-mechanisms PLAIN", OAUTH[1]], "add OAUTHBEARER"),
        ("SASL_PLAINTEXT", &["--bootstrap-password-file f"], "add --bootstrap-user"),
        ("SASL_PLAINTEXT", &["--bootstrap-user User:a"], "such as admin"),
    ];
    for (protocol, flags, cure) in cases {
        let said = node(protocol, flags).expect_err(cure).to_string();
        assert!(said.contains(cure), "{flags:?}: {said}");
    }
}

#[test]
fn the_first_user_needs_a_password_that_is_not_empty() {
    for (password, part) in [(None, "no password"), (Some(Secret::new("")), "is empty")] {
        let mut raw = raw(&["--listeners SASL_PLAINTEXT://127.0.0.1:1 --bootstrap-user a"]);
        raw.security.bootstrap_password = password;
        assert!(Config::new(raw, &[0]).unwrap_err().to_string().contains(part));
    }
}

/// CVE-2026-110985, CVE-2026-110952.
#[test]
fn tokens_need_keys_and_an_issuer_and_an_audience() {
    for (at, option) in OAUTH.iter().enumerate() {
        let flag = option.split(' ').next().unwrap();
        for instead in ["", &format!("{flag}=")] {
            let mut flags: [&str; 3] = OAUTH;
            flags[at] = instead;
            assert!(node("SASL_PLAINTEXT", &flags).unwrap_err().to_string().contains(flag));
        }
    }
}

#[test]
fn keys_come_without_tls_from_loopback_only() {
    let with = |url| node("SASL_PLAINTEXT", &[&OAUTH.join(" ").replace("file:///keys", url)]);
    for url in ["HTTPS://idp.invalid/k", "http://[::1]:1/k", "http://localhost/k", "keys.json"] {
        with(url).unwrap();
    }
    for url in ["http://127.0.0.1.invalid/k", "https://a:hunter2@localhost/k", "ftp://localhost/k"]
    {
        assert!(!with(url).unwrap_err().to_string().contains("hunter2"));
    }
}

#[test]
fn plain_needs_tls_or_loopback_or_insecure() {
    let plain = "--sasl-enabled-mechanisms plain";
    assert!(node("SASL_PLAINTEXT", &[plain, OPEN]).unwrap_err().to_string().contains("--insecure"));
    node("SASL_PLAINTEXT", &[plain, OPEN, "--insecure"]).unwrap();
    node("SASL_PLAINTEXT", &[plain]).unwrap();
    node("SASL_SSL", &[plain, OPEN, TLS]).unwrap();
}

#[test]
fn a_listeners_own_settings_beat_options_and_options_beat_the_file() {
    let file = r#"
        listeners = "SSL://127.0.0.1:1,SASL_SSL://127.0.0.1:2,OUT.SIDE://127.0.0.1:3"
        listener.security.protocol.map = "OUT.SIDE:SASL_SSL"
        ssl.client.auth = "Required"
        ssl.key = "file"
        ssl_ca = "ca"
        "max.connections.per.ip" = 7
        super.users = ["User:CN=a,O=b", "User:c"]
        [listener.name.ssl]
        [listener.name.out.side]
        ssl-key = "own"
        ssl.client.auth = "requested"
        sasl.enabled.mechanisms = ["PLAIN"]
        connections.max.reauth.ms = 2000
    "#;
    let read =
        |file: &str| Config::new(raw(&[TLS]).over(RawConfig::from_text(file).unwrap()), &[0]);
    let security = read(file).unwrap().security;
    let tls = security.listeners.iter().flat_map(|listener| &listener.tls);
    let tls: Vec<_> = tls.map(|tls| (tls.key.to_str().unwrap(), tls.client_auth)).collect();
    assert_eq!(
        tls,
        [("k", ClientAuth::Required), ("k", ClientAuth::None), ("own", ClientAuth::Requested)]
    );
    assert_eq!(mechanisms(&security.listeners[2]), ["PLAIN"]);
    assert_eq!(security.listeners[2].session_max.unwrap().as_secs(), 2);
    assert_eq!(security.super_users, ["User:CN=a,O=b", "User:c"]);
    assert_eq!(security.connections_per_address_max, Some(7));
    assert!(
        read(&file.replace("out.side", "typo")).unwrap_err().to_string().contains("no listener")
    );
    assert!(
        read(&file.replace(":SASL_SSL", ":SSL"))
            .unwrap_err()
            .to_string()
            .contains("protect nothing")
    );
}

#[test]
fn what_is_open_is_found_and_its_cure_closes_it() {
    let cases: &[(&str, &[&str], &[Risk])] = &[
        ("PLAINTEXT", &[], &[]),
        ("PLAINTEXT", &[OPEN], &[Risk::NoLogin, Risk::PeerProtocol]),
        ("PLAINTEXT", &[OPEN, CLUSTER], &[Risk::NoLogin, Risk::PeerProtocol]),
        (
            "PLAINTEXT",
            &[OPEN, PEER, "--peer-security accept"],
            &[Risk::NoLogin, Risk::PeerProtocol],
        ),
        ("PLAINTEXT", &[OPEN, PEER], &[Risk::NoLogin]),
        ("SSL", &[OPEN, TLS], &[Risk::NoLogin]),
        ("SSL", &[OPEN, TLS, "--ssl-ca a --ssl-client-auth required"], &[]),
        ("SASL_PLAINTEXT", &[OPEN], &[Risk::LoginWithoutTls]),
    ];
    for (protocol, flags, risks) in cases {
        let exposure = Exposure::of(&node(protocol, flags).unwrap());
        assert_eq!(exposure.listeners[0].1, *risks, "{protocol} {flags:?}");
        assert_eq!(exposure.cure.is_empty(), risks.is_empty());
        if let [_, serve] = &exposure.cure[..] {
            let cured = serve.replace("hutong serve ...", &flags.join(" "));
            let cured = node(protocol, &[&cured.replace("--bootstrap-password-file FILE", "")]);
            assert_eq!(Exposure::of(&cured.unwrap()).findings(), None, "{serve}");
        }
    }
}
