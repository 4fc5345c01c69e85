//! Every command works with a real broker that asks for TLS and a login, and tells a refusal in one
//! line.

use std::process::{Command, Output};
use std::thread;

use crate::common::{LOAD, Scratch, Server, broker_binary, complaints, json};

const ADMIN: &str = "--ssl-ca ca.crt --user admin --password-file password";
const GUEST: &str = "--ssl-ca ca.crt --user guest --password-file password";

/// A broker with a SASL_SSL listener. Commands run in the directory of its files.
struct Secured {
    broker: Server,
    files: Scratch,
}

impl Secured {
    fn start(flags: &str) -> Option<Secured> {
        let binary = broker_binary()?;
        let files = Scratch::default();
        let hutong = |line: &str| {
            let mut command = Command::new(&binary);
            command.current_dir(&*files.0).args(line.split_whitespace());
            command
        };
        std::fs::write(files.file("password"), "open sesame\n").unwrap();
        succeeded(hutong("cert create-ca .").output().unwrap());
        succeeded(hutong("cert create-node . --host 127.0.0.1").output().unwrap());
        let flags = format!(
            "--listeners SASL_SSL://127.0.0.1:0 --shards 1 --ssl-certificate node.crt \
             --ssl-key node.key --bootstrap-user admin --bootstrap-password-file password {flags}"
        );
        let broker = Server::broker_with(&files, &flags)?;
        Some(Secured { broker, files })
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.files.file(name), text).unwrap();
    }

    fn run(&self, mut command: Command, line: &str, login: &str) -> Output {
        command.args(line.split_whitespace()).args(login.split_whitespace());
        command.args(["--bootstrap", &self.broker.address]);
        command.current_dir(&*self.files.0).output().unwrap()
    }

    fn hutong(&self, line: &str) {
        succeeded(self.run(Command::new(broker_binary().unwrap()), line, ADMIN));
    }

    fn load(&self, line: &str, login: &str) -> Output {
        self.run(Command::new(LOAD), line, login)
    }

    /// The result of a command that must succeed.
    fn result(&self, line: &str, login: &str) -> serde_json::Value {
        json(&succeeded(self.load(&format!("{line} --json"), login)))
    }

    fn assert_refused(&self, line: &str, login: &str, wanted: &str) {
        let output = self.load(line, login);
        let said = complaints(&output);
        assert_eq!(output.status.code(), Some(1), "{line}: {said:?}");
        assert!(said.len() == 1 && said[0].contains(wanted), "{line}: {said:?}");
    }
}

fn succeeded(output: Output) -> Output {
    assert!(output.status.success(), "{output:?}");
    output
}

#[test]
fn large_batches_come_back_whole_and_idle_connections_are_held() {
    let Some(secured) = Secured::start("") else { return };
    secured.write(
        "client.properties",
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"admin\" password=\"open sesame\";\n\
         ssl.truststore.type=PEM\nssl.truststore.location=ca.crt\n",
    );
    let login = "--command-config client.properties";
    // More is in flight than a socket takes, so records are sent in parts. The smaller batches
    // fill one record of TLS, and share another with the next request.
    for (bytes, in_flight) in [(900_000, 16), (17_000, 1000)] {
        let shape = format!("--topic t{bytes} --record-bytes {bytes} --in-flight {in_flight}");
        let sent = secured.result(&format!("produce {shape} --warmup 0s --duration 500ms"), login);
        let consume = format!("consume --topic t{bytes} --until-end --check-crc");
        let read = secured.result(&consume, login);
        assert_eq!(read["consumed"]["bytes"], sent["produced"]["bytes"]);
        assert_eq!([&sent["errors"], &read["errors"]], [&serde_json::json!({}); 2]);
    }

    let pid = secured.broker.process.child.id();
    let idle = secured.result(&format!("handshakes --hold 20 --duration 1ms --pid {pid}"), login);
    assert_eq!([&idle["connections"], &idle["held"]], [20, 20]);
    assert!(idle["broker_bytes_each"].is_u64(), "{idle}");
    let paced = secured.result("handshakes --rate 10 --duration 1s --key-exchange x25519", login);
    assert!((1..=10).contains(&paced["connections"].as_u64().unwrap()), "{paced}");
    assert_eq!(paced["protocol"], "SASL_SSL");
    assert_eq!(idle["algorithms"], "TLS13_AES_128_GCM_SHA256 with X25519MLKEM768");
    assert_eq!(paced["algorithms"], "TLS13_AES_128_GCM_SHA256 with X25519");
}

#[test]
fn connections_outlive_their_sessions() {
    let Some(secured) = Secured::start("--connections-max-reauth-ms 4000") else { return };
    let workload = "in_flight = 2\ntest_duration_minutes = 0.08\nwarmup_duration_minutes = 0\n";
    secured.write("workload.toml", workload);
    let is_unbroken = |line| assert_eq!(secured.result(line, ADMIN)["errors"].to_string(), "{}");
    thread::scope(|scope| {
        scope.spawn(|| is_unbroken("e2e --in-flight 4 --warmup 0s --duration 4500ms"));
        scope.spawn(|| is_unbroken("mixed workload.toml"));
        // These two fail if a connection breaks. The member is silent until its session is over.
        let commits = "commits --connections 1 --window 4 --duration 4500ms";
        scope.spawn(|| succeeded(secured.load(commits, ADMIN)));
        let heartbeats = "heartbeats --groups 1 --interval 4100ms --duration 5s";
        scope.spawn(|| succeeded(secured.load(heartbeats, ADMIN)));
        let verify = "verify --idempotent --consumers 0 --rate 1000 --duration 4500ms";
        assert_eq!(secured.result(verify, ADMIN)["resent"], 0);
    });
}

#[test]
fn a_wrong_password_and_a_missing_right_end_a_run_with_one_line() {
    let Some(secured) = Secured::start("") else { return };
    secured.write("wrong", "open barley");
    for command in ["produce", "verify", "commits", "handshakes"] {
        let login = "--ssl-ca ca.crt --user admin --password-file wrong";
        secured.assert_refused(command, login, "password");
    }
    secured.assert_refused("produce", "", "TLS");

    secured.hutong("user create guest --new-password-file password");
    secured.hutong("acl enable");
    secured.assert_refused("produce", GUEST, "may not describe the topic");
    secured.hutong("acl allow User:guest describe --topic load");
    secured.assert_refused("produce", GUEST, "may not create the topic");
    secured.hutong("topic create load");
    secured.assert_refused("produce", GUEST, "may not write to the topic");
    secured.assert_refused("verify --topic load --consumers 0", GUEST, "may not write to");
    secured.hutong("acl allow User:guest write --topic load");
    for line in ["consume", "e2e", "verify --topic load --rate 100"] {
        secured.assert_refused(line, GUEST, "may not read the topic");
    }
}
