//! Tests who may use the port.

use std::fs;
use std::io::Read;
use std::net::SocketAddr;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use serde_json::{Value, json};

use super::caller::{Caller, reply_to, values, with_http};
use super::start;
use crate::broker::{Broker, Scratch};
use crate::logins::new_key;
use crate::network::Network;
use crate::page::browser::hutong;
use crate::tls::{Ca, assert_no_start};
use crate::waiting::{PATIENCE, wait_until};
use crate::web_server::WebServer;
use hutong_tls::client::{ClientSettings, ClientStream, ClientTls};
use hutong_tls::pem::Pem;

/// The flags of a listener with SASL_SSL, the options of its admin, and its CA. The file `pw` has
/// the password `pw`.
pub fn secured(dir: &Scratch) -> (String, String, Ca) {
    let ca = Ca::new(&dir.path, "clients");
    let path = dir.path.display();
    let own = ca.issue("broker");
    fs::write(dir.path.join("pw"), "pw").unwrap();
    let flags = format!(
        "--listeners SASL_SSL://127.0.0.1:{{port}} --ssl-certificate {} --ssl-key {} \
         --bootstrap-user admin --bootstrap-password-file {path}/pw --audit-log {path}/audit",
        own.certificate, own.key
    );
    (flags, format!("--ssl-ca {} --user admin --password-file {path}/pw", ca.path()), ca)
}

pub fn audit_lines(dir: &Scratch) -> Vec<Value> {
    let log = fs::read_to_string(dir.path.join("audit")).unwrap();
    log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

#[test]
fn a_caller_has_the_rights_and_the_quota_of_its_user() {
    let dir = Scratch::new();
    let (flags, as_admin, _) = secured(&dir);
    let broker = Broker::small(2, &with_http(&flags));
    let run = |line: &str| hutong(&broker, &format!("{line} {as_admin}"));
    let path = dir.path.display();
    run(&format!("user create bob --new-password-file {path}/pw"));
    run("topic create open -p 2");
    run("topic create secret");
    run("acl allow bob read --topic open");
    let nobody = Caller::at(&broker);
    let bob = nobody.as_user("bob:pw");
    let refused = nobody.post("open/records", "x");
    refused.expect(401, "needs a login");
    assert!(refused.header("Www-Authenticate").unwrap().starts_with("Basic"));
    nobody.as_user("bob:wrong").post("open/records", "x").expect(401, "name and password");
    nobody.with("Authorization: Bearer x").get("open/records").expect(401, "no tokens");
    wait_until("the right counts", PATIENCE, || bob.get("open/records").status == 200);
    assert_eq!(bob.send("GET /topics", b"").ok(), json!(["open"]));
    for topic in ["open", "secret", "absent"] {
        bob.post(&format!("{topic}/records"), "x").expect(403, "hutong acl allow");
    }
    bob.get("secret/records").expect(403, "hutong acl allow");

    run("acl allow bob write --topic open");
    wait_until("the right counts", PATIENCE, || bob.post("open/records", "1").status == 200);
    assert_eq!(values(&bob.read_all("open", "").0), ["1"]);
    // A login outlives its HTTP connections, but not its password.
    fs::write(dir.path.join("new"), "a:b").unwrap();
    run(&format!("user password bob --new-password-file {path}/new"));
    wait_until("the password is gone", PATIENCE, || bob.get("open/records").status == 401);
    let bob = nobody.as_user("bob:a:b");
    bob.post("open/records", "2").ok();
    run("acl deny bob all --topic open");
    wait_until("the rights are gone", PATIENCE, || {
        [bob.post("open/records", "3").status, bob.get("open/records").status] == [403; 2]
    });
    run("user delete bob");
    wait_until("the user is gone", PATIENCE, || bob.get("open/records").status == 401);
    wait_until("the audit log has it all", PATIENCE, || {
        let lines = audit_lines(&dir);
        let of_bob = || lines.iter().filter(|line| line["principal"] == "User:bob");
        let has_login =
            |ok: bool| of_bob().any(|line| line["listener"] == "http" && line["ok"] == ok);
        has_login(true) && has_login(false) && of_bob().any(|line| line["audit"] == "denial")
    });

    // The first record is over the quota. The pause behind it is longer than a request may wait.
    run("quota set --for-user admin --producer-byte-rate 1000");
    let admin = nobody.as_user("admin:pw");
    let mut written = 0;
    wait_until("the quota counts", PATIENCE, || {
        let reply = admin.post("secret/records", [b'x'; 100_000]);
        written += usize::from(reply.status == 200);
        reply.status == 429 && reply.header("Retry-After").is_some()
    });
    assert_eq!(admin.read_all("secret", "").0.len(), written);
}

#[test]
fn a_token_logs_in() {
    let (keys, token) = new_key("1");
    let provider = WebServer::start(move |_| Ok(keys.clone()));
    let flags = format!(
        "--listeners SASL_PLAINTEXT://127.0.0.1:{{port}} --sasl-enabled-mechanisms OAUTHBEARER \
         --sasl-oauthbearer-jwks-endpoint-url http://{}/ --sasl-oauthbearer-expected-issuer idp \
         --sasl-oauthbearer-expected-audience kafka",
        provider.address
    );
    let broker = Broker::small(1, &with_http(&flags));
    let with = |token: &str| Caller::at(&broker).with(&format!("Authorization: Bearer {token}"));
    wait_until("the keys are there", PATIENCE, || {
        with(&token).post("t/records", "x").status == 200
    });
    with(&new_key("1").1).post("t/records", "y").expect(401, "the token is refused");
    assert_eq!(values(&with(&token).read_all("t", "").0), ["x"]);
}

#[test]
fn only_listed_web_sites_get_through_a_browser() {
    let (_broker, caller, _) = start(1, "--http-origins https://Shop.example --http-hosts Own");
    for foreign in ["https://a.example", "http://shop.example", "null", "\u{e9}"] {
        let caller = caller.with(&format!("Origin: {foreign}"));
        for line in ["POST /topics/t/records", "OPTIONS /topics/t/records", "GET /topics"] {
            let reply = caller.send(line, b"");
            reply.expect(403, "--http-origins");
            assert_eq!(reply.header("Access-Control-Allow-Origin"), None);
        }
    }
    caller.with("Host: a.example:8082").get("t/records").expect(403, "--http-hosts");
    caller.with("Host: own:1").get("t/records").expect(404, "no topic");
    let shop = caller.with("Host: localhost").with("Origin: https://shop.example");
    let asked = shop.with("Access-Control-Request-Headers: hutong-key");
    let allowed = asked.send("OPTIONS /topics/t/records", b"");
    assert_eq!(allowed.header("Access-Control-Allow-Headers"), Some("hutong-key"));
    for (reply, status) in
        [(allowed, 204), (shop.post("t/records", "x"), 200), (shop.get("?a"), 400)]
    {
        assert_eq!(reply.status, status);
        assert_eq!(reply.header("Access-Control-Allow-Origin"), Some("https://shop.example"));
    }
}

#[test]
fn beyond_loopback_the_port_needs_tls_and_a_login() {
    assert_no_start(&["--http", "192.0.2.1:8082"], "without a login");
    let sasl = ["--listeners", "SASL_PLAINTEXT://127.0.0.1:{port}", "--http", "192.0.2.1:8082"];
    assert_no_start(&sasl, "in plain text");
    // `Network::new` moves its thread into another network namespace.
    std::thread::spawn(|| Network::new(1).as_ref().map(call_from_afar)).join().unwrap();
}

fn call_from_afar(network: &Network) {
    let dir = Scratch::new();
    let ip = Network::address(0);
    let (flags, as_admin, ca) = secured(&dir);
    let flags = format!("{flags} --no-pin --http {ip}:8082 --http-tls --page {ip}:0 --page-tls");
    let broker = Broker::member_at(0, &[SocketAddr::new(ip.into(), 9092)]);
    let mut broker = broker.in_namespace(network.namespace(0));
    broker.restart_with_flags(&Vec::from_iter(flags.split_whitespace()));
    let ca = Some(Pem::read(ca.path().as_ref()).unwrap());
    let settings = ClientSettings { ca, skips_host_check: true, ..ClientSettings::default() };
    let tls = ClientTls::new(&settings).unwrap();
    let admin = Caller::at(&broker).as_user("admin:pw").with("Connection: close");
    let send = |line: &str, body: &[u8]| {
        let stream =
            ClientStream::connect(&ip.to_string(), 8082, Some(&tls), Duration::from_secs(60));
        let mut stream = stream.unwrap();
        let mut answer = String::new();
        stream.send(&admin.with("Host: any.example").request(line, body)).unwrap();
        stream.read_to_string(&mut answer).unwrap();
        reply_to(line, &answer)
    };
    let value = "x".repeat(900_000);
    wait_until("it is written", PATIENCE, || {
        send("POST /topics/t/records", value.as_bytes()).status == 200
    });
    assert!(send("GET /topics/t/records", b"").ok()["records"][0]["value"] == value);
    let is_remote = |line: &Value| line["listener"] == "http" && line["host"] != ip.to_string();
    wait_until("its address is logged", PATIENCE, || audit_lines(&dir).iter().any(is_remote));

    let line =
        format!("acl allow bob read --topic t --from {ip} {as_admin} --bootstrap 127.0.0.1:9092");
    // The listener only takes clients from the node's own network namespace.
    let outside = fs::File::open("/proc/thread-self/ns/net").unwrap();
    let inside = network.namespace(0);
    inside.enter().unwrap();
    hutong(&broker, &line);
    setns(outside, CloneFlags::CLONE_NEWNET).unwrap();
    wait_until("it is refused", PATIENCE, || send("GET /topics", b"").status == 403);
}
