//! Tests the commands `cert`, `user`, `acl` and `quota`, and how all commands log in.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use serde_json::{Value, json};

use crate::broker::{Broker, Scratch, free_ports};
use crate::program::{HUTONG, Ran, first_block, shell};
use hutong_client::connection::Connection;
use hutong_client::login::Login;

const ADMIN: &str = "--ssl-ca ca.crt --user admin --password-file admin.txt";
const ANN: &str = "--ssl-ca ca.crt --user ann --password-file ann.txt";
/// Each command gets this on its standard input, so it is the password of new users.
const PIPED: &str = "ann's password\n";

/// A directory with certificates and passwords, and a broker that uses them.
struct Site {
    broker: Broker,
    dir: Scratch,
}

impl Site {
    /// In `flags`, `./` stands for the directory.
    fn start(protocol: &str, flags: &str) -> Site {
        let dir = Scratch::new();
        let tool = Tool::without_broker(&dir.path);
        tool.ok("cert create-ca .");
        tool.ok("cert create-node . --host 127.0.0.1");
        fs::write(dir.path.join("admin.txt"), "admin's password\r\n").unwrap();
        fs::write(dir.path.join("ann.txt"), PIPED).unwrap();
        let mut flags = format!("{flags} --listeners {protocol}://127.0.0.1:{{port}}");
        if protocol.ends_with("SSL") {
            flags += " --ssl-certificate ./node.crt --ssl-key ./node.key";
        }
        if protocol.starts_with("SASL") {
            flags += " --bootstrap-user admin --bootstrap-password-file ./admin.txt";
        }
        let place = format!("{}/", dir.path.display());
        let flags: Vec<_> = flags.split_whitespace().map(|it| it.replace("./", &place)).collect();
        Site { broker: Broker::small(1, &Vec::from_iter(flags.iter().map(String::as_str))), dir }
    }

    fn tool<'a>(&'a self, login: &'a str) -> Tool<'a> {
        Tool { dir: &self.dir.path, bootstrap: self.broker.address(), login }
    }

    /// A command that reads the broker's journals.
    fn verify(&self) -> String {
        format!("journal verify --node {0} --against {0}", self.broker.address())
    }
}

/// Runs commands with the options of one login.
struct Tool<'a> {
    dir: &'a Path,
    bootstrap: String,
    login: &'a str,
}

impl Tool<'_> {
    fn without_broker(dir: &Path) -> Tool<'_> {
        Tool { dir, bootstrap: String::new(), login: "" }
    }

    fn run(&self, line: &str) -> Ran {
        let (input, mut pipe) = std::io::pipe().unwrap();
        pipe.write_all(PIPED.as_bytes()).unwrap();
        drop(pipe);
        // This shows which command has failed.
        println!("{line} {}", self.login);
        let mut command = Command::new(HUTONG);
        command.args(line.split_whitespace().chain(self.login.split_whitespace()));
        command.current_dir(self.dir).env_clear().env("HUTONG_BOOTSTRAP", &self.bootstrap);
        Ran::of(command.stdin(input))
    }

    /// Returns all that the command has printed.
    fn ok(&self, line: &str) -> String {
        self.run(line).expect(0, "")
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).unwrap()
    }

    fn says(&self, line: &str, part: &str) {
        self.run(line).expect(0, part);
    }

    fn fails(&self, line: &str, part: &str) {
        self.run(line).expect_line(1, part);
    }
}

#[test]
fn the_first_lines_of_the_security_page_work_as_written() {
    let block = first_block("docs/secure/security.md");
    // Unless the page says otherwise, the broker takes a port for each CPU.
    let port = free_ports(std::thread::available_parallelism().unwrap().get() as u16);
    let block = block.replace("9093", &port.to_string());
    let script =
        format!("trap 'kill $(jobs -p); wait' EXIT\n{block}hutong user list\ncat node.log\n");
    let said = Ran::of(&mut shell(&script, &Scratch::new())).expect(0, "ACLs are on");
    assert!(said.contains("ACLs added"), "{said}");
    let ordinary = said.lines().filter(|line| line.contains("  no  "));
    assert_eq!(ordinary.count(), 2, "two users beside the first: {said}");
}

#[test]
fn certificates_are_made_and_never_replaced_unasked() {
    let dir = Scratch::new();
    let tool = Tool::without_broker(&dir.path);
    tool.fails("cert create-client tls ann", "hutong cert create-ca tls");
    tool.ok("cert create-ca tls --days 10");
    tool.fails("cert create-ca tls", "exists");
    let create = "cert create-node tls --name n.1 --host *.Example.test,[::1] --host 127.0.0.1";
    tool.ok(create);
    let ca = tool.json("cert show tls/ca.crt");
    let node = tool.json("cert show tls/n.1.crt");
    assert_eq!(node[0]["hosts"], json!(["*.example.test", "::1", "127.0.0.1"]));
    assert_eq!(node[0]["uses"], json!(["server", "client"]));
    assert_eq!(node[0]["issuer"], ca[0]["subject"]);
    assert_eq!(node[0]["not_after"], ca[0]["not_after"]);
    tool.fails(create, "--force");
    assert_eq!(tool.json("cert show tls/n.1.crt"), node);
    tool.ok(&format!("{create} --force"));
    assert_ne!(tool.json("cert show tls/n.1.crt"), node);
    tool.fails("cert show tls/ca.key", "has no certificate");
    let keys = ["tls/n.1.key", "tls/ca.key"].map(|key| dir.path.join(key));
    assert!(keys.iter().all(|key| key.metadata().unwrap().permissions().mode() & 0o777 == 0o600));
    for key in &keys {
        // Other curves make handshakes several times slower.
        let key = rcgen::KeyPair::from_pem(&fs::read_to_string(key).unwrap()).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
    fs::copy(&keys[0], &keys[1]).unwrap();
    tool.fails("cert create-client tls ann", "made together");
}

#[test]
fn each_command_logs_in_or_names_what_is_missing() {
    let site = Site::start("SASL_SSL", "");
    let verify = site.verify();
    let lists = ["topic list", "group list", "transaction list"];
    for line in lists.into_iter().chain(["cluster upgrade", "cluster transfer 0 0", &verify]) {
        site.tool(ADMIN).ok(line);
        site.tool("").fails(line, "expects TLS; give --ssl-ca");
        site.tool("--ssl-ca ca.crt").fails(line, "expects a login; give --user");
        site.tool(ANN).fails(line, "check the user's name and password");
    }
    site.tool(ADMIN).fails("topic list --sasl-mechanism plain", "SCRAM-SHA-256 or SCRAM-SHA-512");
    site.tool("").ok("cert create-ca other");
    site.tool("--ssl-ca other/ca.crt").fails("topic list", "CA");
    let open = Site::start("PLAINTEXT", "");
    open.tool(ADMIN).fails("topic list", "has no TLS");
    open.tool("--user ann --password-file ann.txt").fails("topic list", "has no SASL");
}

#[test]
fn a_certificate_is_a_login_and_status_needs_none() {
    let site = Site::start(
        "SSL",
        "--ssl-ca ./ca.crt --ssl-client-auth requested --super-users User:CN=ops",
    );
    site.tool("").ok("cert create-client . ops");
    let ops = site.tool("--ssl-ca ca.crt --ssl-certificate ops.crt --ssl-key ops.key");
    let anonymous = site.tool("--ssl-ca ca.crt");
    assert!(anonymous.json("cluster status")["level"].is_null());
    assert!(ops.json("cluster status")["level"].is_number());
    anonymous.fails("cluster upgrade", "refuses");
    anonymous.fails("acl enable", "super user");
    ops.ok("acl enable");
    ops.fails("user super CN=ops --undo", "--super-users");
}

#[test]
fn users_are_made_changed_and_deleted() {
    let mut site =
        Site::start("SASL_SSL", "--sasl-enabled-mechanisms SCRAM-SHA-256,SCRAM-SHA-512,PLAIN");
    let admin = site.tool(ADMIN);
    let ann = site.tool(ANN);
    admin.fails("user password ann", "there is no user");
    admin.ok("user create ann --super --iterations 4096");
    admin.fails("user create User:ann --new-password-file admin.txt", "exists");
    admin.ok("user create ann --new-password-file admin.txt --if-not-exists");
    admin.run("user create a;User:b --super").expect(2, "");
    for mechanism in ["scram-sha-256", "scram-sha-512", "plain"] {
        let users = ann.json(&format!("user list --sasl-mechanism {mechanism}"));
        assert_eq!(
            json!([users[0]["super"], users[1]["super"], users[2]]),
            json!([true, true, null])
        );
    }
    admin.ok("user super ann --undo");
    admin.fails("user super admin --undo", "last super user");
    admin.fails("user delete admin", "last super user");
    admin.ok("acl allow ann alter,describe-configs --cluster");
    ann.ok("user password ann --new-password-file admin.txt --mechanism scram-sha-512");
    ann.fails("topic list", "is refused");
    let renewed = "--ssl-ca ca.crt --user ann --password-file admin.txt";
    let credentials = json!([{"mechanism": "SCRAM-SHA-512", "iterations": 4096}]);
    assert_eq!(
        site.tool(renewed).json("user describe ann --sasl-mechanism scram-sha-512"),
        json!({"name": "ann", "super": false, "credentials": credentials})
    );
    admin.ok("user delete ann");
    admin.fails("user describe ann", "there is no user");
    admin.ok("user delete ann --if-exists");
    admin.ok("user delete admin --force");

    site.broker.stop();
    let data = site.broker.data_dir();
    let entries = Tool::without_broker(&data).ok("journal inspect . --group 0 --entries");
    let changes: Vec<&str> = entries.lines().filter(|line| line.contains("ann")).collect();
    // A salt or a key would be a long word or a list of numbers.
    let is_plain = |line: &&str| line.len() < 200 && line.split(' ').all(|word| word.len() < 40);
    assert!(changes.len() >= 3 && changes.iter().all(is_plain), "{entries}");
}

#[test]
fn acls_take_effect_as_they_are_explained() {
    let site = Site::start("SASL_SSL", "");
    let admin = site.tool(ADMIN);
    let ann = site.tool(ANN);
    admin.ok("user create ann");
    admin.ok("acl disable");
    admin.fails("acl produce ann --topic t", "hutong acl enable");
    admin.says("acl explain ann read --topic t", "ACLs are off");
    admin.ok("acl enable");
    for line in [
        "topic create t",
        "group describe g",
        "transaction abort x",
        "cluster status",
        "user list",
        "acl list",
        "quota list",
    ] {
        ann.fails(line, "hutong acl");
    }
    admin.says("acl produce ann --topic shop. --prefixed", "3 ACLs added");
    admin.says("acl consume * --topic * --group g", "3 ACLs added");
    admin.ok("acl deny User:ann all --topic shop.cards --from 127.0.0.1");
    ann.ok("topic create shop.orders");
    ann.says("topic describe shop.orders", "settings need the right");
    ann.fails("topic create shop.cards", "TOPIC_AUTHORIZATION_FAILED");
    assert_eq!(admin.json("acl explain ann create --topic shop.orders")[0]["acl"]["name"], "shop.");
    admin.says("acl explain ann create --topic shop.cards", "give --from");
    admin.fails("acl explain ann create --topic shop.cards --from 127.0.0.1", "'DENY User:ann ALL");
    admin.fails("acl explain ann create --topic t", "no ACL allows it");
    admin.says("acl explain admin all --cluster", "super user");

    admin.ok("acl allow ann describe,create --cluster");
    ann.says("acl explain ann create --topic t", "on LITERAL CLUSTER");
    ann.ok("topic create t");
    ann.ok("cluster status");
    ann.fails("cluster add-groups 1", "ALTER");
    ann.fails(&site.verify(), "CLUSTER_ACTION");

    let count = |filter| admin.json(&format!("acl list {filter}")).as_array().unwrap().len();
    admin.says("acl remove ann --all --dry-run", "5 ACLs would be removed");
    assert_eq!(["", "--principal ann", "--topic shop.orders"].map(count), [9, 6, 5]);
    admin.fails("acl remove ann --topic shop.", "--prefixed");
    admin.says("acl remove ann write --topic shop. --prefixed", "1 ACL removed");
    admin.says("acl remove ann --all", "4 ACLs removed");
    admin.says("acl remove ann --all --deny", "1 ACL removed");
    assert_eq!(count(""), 3);
    admin.ok("acl disable");
    ann.ok("topic create shop.cards");
}

#[test]
fn quotas_are_set_listed_and_removed() {
    let site = Site::start("PLAINTEXT", "");
    let tool = site.tool("");
    tool.ok("quota set --for-user User:ann --producer-byte-rate 10MiB --consumer-byte-rate 1k");
    tool.ok("quota set --for-user ann --default-client-id --controller-mutation-rate 0.5");
    tool.ok("quota set --ip 192.0.2.1 --connection-creation-rate 100");
    tool.fails("quota set --default-ip --producer-byte-rate 1", "INVALID_REQUEST");
    tool.says("quota list", "10 MiB");
    tool.says("quota remove --for-user ann producer-byte-rate", "1 quota removed");
    let pair = json!({"user": "ann", "client-id": null});
    let rate = "controller_mutation_rate";
    let alone = json!({"entity": {"user": "ann"}, "quotas": {"consumer_byte_rate": 1024.0}});
    let both = json!([{"entity": pair, "quotas": {rate: 0.5}}, alone]);
    assert_eq!(tool.json("quota list --for-user ann"), both);
    tool.ok("quota remove --for-user ann");
    tool.fails("quota remove --for-user ann", "no such quota");
    assert_eq!(tool.json("quota list").as_array().unwrap().len(), 2);
}

#[test]
fn a_connection_outlives_its_session() {
    let site = Site::start("SASL_PLAINTEXT", "--connections-max-reauth-ms 2000");
    let properties =
        "security.protocol=SASL_PLAINTEXT\nsasl.username=admin\nsasl.password=admin's password";
    let at = site.broker.address().parse().unwrap();
    let login = Login::from_properties(properties).unwrap();
    let mut connection = Connection::open_as(&at, Duration::from_secs(60), &login).unwrap();
    std::thread::sleep(connection.session().unwrap() + Duration::from_millis(100));
    assert_eq!(connection.send(&MetadataRequest::default()).unwrap().brokers.len(), 1);
}

#[test]
fn a_worker_keeps_its_lock_when_it_must_log_in_again() {
    let site = Site::start("SASL_PLAINTEXT", "--connections-max-reauth-ms 4000");
    let tool = site.tool("--user admin --password-file admin.txt");
    fs::write(site.dir.path.join("job"), "sleep 5; echo delivery $HUTONG_DELIVERY").unwrap();
    tool.ok("produce t job");
    assert_eq!(tool.run("consume t --queue g --exec sh --count 1").ok(), "delivery 1\n");
}

#[test]
fn a_worker_that_may_not_read_its_groups_settings_skips_no_job() {
    let site = Site::start("SASL_SSL", "");
    for line in [
        "user create ann",
        "acl consume ann --topic jobs --group workers",
        "group alter workers --config share.auto.offset.reset=earliest",
        "produce jobs",
    ] {
        site.tool(ADMIN).ok(line);
    }
    assert_eq!(
        site.tool(ANN).run("consume jobs --queue workers --from end --until-end").ok(),
        PIPED
    );
    site.tool(ADMIN).ok("acl consume ann --topic jobs --group late");
    assert_eq!(site.tool(ANN).run("consume jobs --queue late --from end --until-end").ok(), "");
}
