//! Tests `hutong schema`, `hutong produce --encode` and `hutong consume --decode`.

use std::fs;
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::caller::Caller;
use super::with_registry;
use crate::broker::{Broker, Scratch};
use crate::network::Network;
use crate::program::{HUTONG, Ran};
use crate::tls::Ca;
use crate::waiting::{PATIENCE, wait_until};
use crate::web_server::WebServer;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;

/// `ORDER` with one more field.
fn order_with(field: &str) -> String {
    ORDER.replace("}]", &format!("}},{field}]"))
}

/// A user's directory and variables, and the broker that the commands go to.
struct Shell {
    broker: Broker,
    dir: Scratch,
    /// The value of `HUTONG_REGISTRY_URL`.
    url: String,
}

impl Shell {
    fn start() -> Shell {
        let broker = Broker::small(1, &with_registry("--group-initial-rebalance-delay-ms 0"));
        let url = format!("http://{}", Caller::at(&broker).address);
        Shell { url, ..Shell::without_registry(broker) }
    }

    fn without_registry(broker: Broker) -> Shell {
        Shell { broker, dir: Scratch::new(), url: String::new() }
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> &Shell {
        fs::write(self.dir.path.join(name), bytes).unwrap();
        self
    }

    /// `line` is split at spaces.
    #[track_caller]
    fn run(&self, line: &str) -> Ran {
        let mut command = Command::new(HUTONG);
        command.args(line.split_whitespace()).current_dir(&self.dir.path);
        command.env("HUTONG_BOOTSTRAP", self.broker.address());
        Ran::of(command.env("HUTONG_REGISTRY_URL", &self.url))
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json")).ok()).unwrap()
    }

    /// Runs a command whose last argument is a file with this content.
    #[track_caller]
    fn feed(&self, line: &str, input: impl AsRef<[u8]>) -> Ran {
        self.write("input", input).run(&format!("{line} input"))
    }
}

#[test]
fn a_subject_gets_versions_that_are_shown_compared_and_checked() {
    let shell = Shell::start();
    let run = |line: &str| shell.run(&format!("schema {line}"));
    shell.write("1.avsc", ORDER).write("broken.avsc", ORDER.replace("long", "lung"));
    shell.write("2.avsc", order_with(r#"{"name":"note","type":"string","default":""}"#));
    shell.write("bad.avsc", order_with(r#"{"name":"cents","type":"int"}"#));
    run("list").expect_line(0, "no subject");
    run("check orders-value 1.avsc").expect_line(1, "--allow-new");
    run("check orders-value 1.avsc --allow-new").expect_line(0, "is valid");
    run("check orders-value broken.avsc --allow-new").expect_line(1, "lung");
    run("register orders-value 1.avsc").expect_line(0, "has got version 1 with id 1");
    run("register orders-value 1.avsc").expect_line(0, "already has this schema as version 1");
    run("diff orders-value").expect_line(1, "only one version");

    run("check orders-value 2.avsc").expect_line(0, "is compatible");
    run("check order-value 2.avsc").expect_line(1, "did you mean orders-value?");
    run("check orders-value broken.avsc").expect(1, "lung");
    assert!(run("check orders-value bad.avsc").expect(1, "cents").contains("isn't compatible"));
    run("register orders-value bad.avsc").expect_line(1, "cents");
    run("diff orders-value --file 1.avsc --exit-code").expect_line(0, "are the same");
    let said = run("diff orders-value --file bad.avsc --exit-code").expect(1, "+++ bad.avsc");
    assert!(said.contains("bad.avsc can't read the records of version 1"), "{said}");
    assert!(said.contains("version 1 can read the records of bad.avsc"), "{said}");

    run("register orders-value 2.avsc").expect_line(0, "version 2 with id 2");
    let changes = run("diff orders-value").ok();
    assert!(
        changes.lines().any(|line| line.starts_with('+') && line.contains("note")),
        "{changes}"
    );
    assert_eq!(changes, run("diff orders-value 1 2").ok());
    assert_eq!(
        run("list").ok(),
        "SUBJECT       VERSION  ID  FORMAT\norders-value  2        2   Avro\n"
    );
    assert_eq!(shell.json("schema show --id 1")["schema"], ORDER);
    let shown = run("show orders-value:1").ok();
    shell.feed("schema register copy", shown).expect_line(0, "version 1 with id 1");
    run("show orders").expect_line(1, "did you mean orders-value?");
    run("show orders-value:3").expect_line(1, "version 3 of subject orders-value");
}

#[test]
fn a_deletion_needs_a_confirmation_and_only_a_purge_makes_records_unreadable() {
    let shell = Shell::start();
    shell.feed("schema register a/b%20é", ORDER).ok();
    shell.feed("produce orders --encode --value-schema a/b%20é", r#"{"id":1}"#).ok();
    shell.feed("schema register a/b%20é", ORDER.replace(r#""fields"#, r#""doc":"x","fields"#)).ok();
    let deleted = || {
        let rows = shell.json("schema list a/b%20é --deleted");
        Vec::from_iter(rows.as_array().unwrap().iter().map(|row| row["deleted"] == true))
    };
    shell.run("schema delete a/b%20é").expect_line(1, "--execute to delete subject a/b%20é with 2");
    shell.run("schema delete a/b%20é:3 --execute").expect_line(1, "there is no version 3");
    assert_eq!(deleted(), [false, false]);
    shell.run("schema delete a/b%20é:1 --execute").expect_line(0, "version 1 of");
    assert_eq!(deleted(), [true, false]);
    assert_eq!(shell.run("consume orders -e --decode").ok(), "{\"id\":1}\n");
    shell.run("schema delete a/b%20é:latest --execute").expect_line(0, "version 2 of");
    assert_eq!(shell.json("schema list"), json!([]));
    assert_eq!(shell.json("schema list --deleted")[0]["version"], 2);
    shell.run("schema delete a/b%20é --purge --execute").expect_line(0, "2 versions purged");
    assert_eq!(shell.json("schema list --deleted"), json!([]));
    shell.run("consume orders -e --decode").expect_line(1, "schema 1");
}

#[test]
fn levels_and_modes_are_set_for_a_subject_or_as_the_default() {
    let shell = Shell::start();
    let run = |line: &str| shell.run(&format!("schema {line}"));
    shell.write("1.avsc", ORDER).write("2.avsc", ORDER.replace("long", "string"));
    run("register a 1.avsc").ok();
    run("compatibility a").expect_line(0, "subject a: BACKWARD, by default");
    for forgotten in ["compatibility --set NONE", "mode --set READONLY", "mode --unset"] {
        assert_eq!(run(forgotten).code, 2, "{forgotten}");
    }
    run("compatibility --default --set full").expect_line(0, "the default: FULL");
    assert_eq!(run("compatibility a --set NONE").ok(), "subject a: NONE\n");
    run("check a 2.avsc").ok();
    run("compatibility a --policy lenient").expect_line(0, "NONE and LENIENT");
    run("compatibility a --unset").expect_line(0, "subject a: FULL, by default");
    run("check a 2.avsc").expect(1, "isn't compatible");

    assert_eq!(run("mode a --set readonly").ok(), "subject a: READONLY\n");
    assert_eq!(run("delete a --execute").code, 1);
    run("mode a --unset").expect_line(0, "READWRITE, by default");
    run("mode b --set IMPORT").expect(0, "subject b has no version yet");
    run("register b 2.avsc --id 70 --version 4").expect_line(0, "version 4 with id 70");
}

#[test]
fn json_goes_through_each_format_with_references() {
    let shell = Shell::start();
    let money_proto = "syntax = \"proto3\";\nmessage Money { int32 cents = 1; }";
    let order_proto = "syntax = \"proto3\";\nimport \"money.proto\";\nmessage Other {}\n\
                       message Order { Money price = 1; }";
    let money_avro = r#"{"type":"record","name":"Money","fields":[{"name":"cents","type":"int"}]}"#;
    let order_avro = r#"{"type":"record","name":"O","fields":[{"name":"price","type":"Money"}]}"#;
    let money_json = r#"{"type":"object","properties":{"cents":{"type":"integer"}}}"#;
    let order_json = r#"{"type":"object","properties":{"price":{"$ref":"money.json"}}}"#;
    let good = r#"{"price":{"cents":5}}"#;
    let in_hex = String::from_iter(good.bytes().map(|byte| format!("{byte:02x}")));
    for (topic, name, money, order, options, bytes) in [
        ("a", "Money", money_avro, order_avro, "", "00000000020a".to_owned()),
        ("p", "money.proto", money_proto, order_proto, "--value-message Order", {
            "000000000402020a020805".to_owned()
        }),
        ("j", "money.json", money_json, order_json, "", format!("0000000006{in_hex}")),
    ] {
        shell.feed(&format!("schema register money-{topic}"), money).ok();
        shell.feed(&format!("schema register {topic}-value -r {name}=money-{topic}"), order).ok();
        let input = format!("{good}\n{}\n{good}\n", good.replace('5', "\"x\""));
        let refused = shell.feed(&format!("produce {topic} -p 0 --encode {options}"), input);
        let said = refused.expect(1, "1 record acknowledged: line 2 of input");
        assert!(said.contains("cents"), "{said}");
        assert_eq!(shell.run(&format!("consume {topic} -e -f %v{{hex}}")).ok(), bytes);
        assert_eq!(shell.run(&format!("consume {topic} -e --decode")).ok(), format!("{good}\n"));
    }
}

#[test]
fn a_decoded_topic_is_copied_with_keys_tombstones_and_ids_in_headers() {
    let shell = Shell::start();
    shell.feed("schema register a-value --format avro", r#"["null","string"]"#).ok();
    shell.feed("schema register a-key --format avro", r#""long""#).ok();
    let records = [
        json!({ "key_base64": "AAAAAAIO", "value_base64": "AAAAAAEA" }),
        json!({ "key_base64": "AAAAAAIO", "value": null }),
        json!({ "value": "\u{2}\u{2}x", "headers": { "__value_schema_id": "\0\0\0\0\u{1}" } }),
    ];
    shell.feed("produce a -p 0 --json", json!(records).to_string()).ok();
    let decoded = shell.run("consume a -e --decode --json").ok();
    let first: Value = serde_json::from_str(decoded.lines().next().unwrap()).unwrap();
    assert_eq!([&first["key"], &first["key_schema"], &first["value_schema"]], [7, 2, 1]);
    shell.feed("produce b --json", &decoded).expect_line(1, "--encode");
    let copy = "produce b -p 0 --json --encode --value-schema a-value:1";
    shell.feed(copy, &decoded).expect_line(1, "its key was decoded");
    shell.feed(&format!("{copy} --key-schema a-key"), &decoded).ok();
    assert_eq!(
        shell.run(r"consume b -e --null - -f %k{hex},%v{hex},%h\n").ok(),
        "00000000020e,000000000100,\n00000000020e,-,\n-,0000000001020278,\n"
    );
    assert_eq!(shell.run("consume b -e -n 1 --decode=key -f %k=%V").ok(), "7=6");
    shell.feed("produce a --encode --key ann", "null").expect_line(1, "double quotes");
}

#[test]
fn a_record_that_cant_be_decoded_stops_a_group_right_there() {
    let shell = Shell::start();
    shell.feed("schema register orders-value", ORDER).ok();
    // The key looks as if it named a schema.
    let encode = |id: u8| {
        let record = json!({ "key": "\0\0\0\0\u{9}abc", "value": { "id": id } });
        shell.feed("produce orders -p 0 --json --encode", record.to_string()).ok()
    };
    encode(1);
    shell.feed("produce orders -p 0", "plain").ok();
    encode(2);
    for (reader, first_runs) in [("--group g", ["{\"id\":1}\n", ""]), ("", ["{\"id\":1}\n"; 2])] {
        for printed in first_runs {
            let ran = shell.run(&format!("consume orders -e --decode {reader}"));
            ran.expect(1, "the value at offset 1 of partition 0 of topic orders: it names no");
            assert_eq!(ran.out, printed);
        }
    }
    let ran = shell.run("consume orders -e --decode --group g --keep-undecodable");
    assert!(ran.expect(0, "at offset 1").contains("1 field couldn't be decoded"));
    assert_eq!(ran.out, "plain\n{\"id\":2}\n");
    shell.run("consume orders -e --decode --json").expect_line(1, "--decode=value");

    let worker = "consume orders -e --decode --queue q";
    let ran = shell.run(worker);
    ran.expect(1, "at offset 1");
    assert_eq!(ran.out, "{\"id\":1}\n");
    let jobs = shell.run(&format!("{worker} --keep-undecodable --exec cat")).ok();
    assert!(["plain{\"id\":2}", "{\"id\":2}plain"].contains(&jobs.as_str()), "{jobs}");
}

#[test]
fn files_work_as_editors_save_them() {
    let shell = Shell::start();
    let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let proto = "syntax = \"proto3\";\nmessage Order {\n  string name = 1;\n}\n";
    for text in [proto, &ORDER.replace(',', ",\n")] {
        let subject = format!("schema register {}-value", text.len());
        shell.feed(&subject, text).expect_line(0, "has got version 1");
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        for saved in [windows.clone().into_bytes(), utf16(&windows)] {
            shell.feed(&subject, saved).expect_line(0, "already has");
        }
    }
    let register = "schema register other";
    shell.feed(register, utf16(ORDER)).expect_line(1, "save it as UTF-8");
    shell.feed(register, " \n").expect_line(1, "input is empty");
    shell.feed(register, "\"string\"").expect_line(2, "give --format");
    shell.run("schema register other /dev/zero").expect_line(1, "more than 1 MiB");

    let topic = proto.len();
    let record = "\u{feff}{\r\n  \"name\": \"é\"\r\n}\r\n";
    shell.feed(&format!("produce {topic} --encode"), record).expect_line(1, "--whole");
    shell.feed(&format!("produce {topic} --encode --whole"), utf16(record)).ok();
    assert_eq!(shell.run(&format!("consume {topic} -e --decode")).ok(), "{\"name\":\"é\"}\n");
    shell.feed("produce absent --encode", "{}").expect_line(1, "no subject absent-value");
    shell.feed("produce absent --registry http://127.0.0.1:1", "{}").expect_line(2, "--encode");
    assert!(!shell.run("topic list").ok().contains("absent"));
}

#[test]
fn a_registry_of_others_is_asked_again_and_gets_only_its_own_login() {
    let logins = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&logins);
    let failures_left = Mutex::new(0..2);
    let other = WebServer::start(move |head| {
        let login = head.iter().find_map(|line| line.strip_prefix("authorization: "));
        seen.lock().unwrap().push(login.map(str::to_owned));
        match head[0].split(' ').nth(1).unwrap() {
            "/subjects" => Ok("[]".into()),
            "/schemas/ids/1" if failures_left.lock().unwrap().next().is_some() => Err(503),
            "/schemas/ids/1" => Ok(json!({ "schema": ORDER }).to_string()),
            "/schemas/ids/2" => Err(503),
            _ => Err(404),
        }
    });
    let shell = Shell::without_registry(Broker::small(1, &[]));
    let at = other.address;
    shell.feed("produce orders -p 0 -D ,", b"\0\0\0\0\x01\x02,\0\0\0\0\x02\x02").ok();
    let consume = format!("consume orders -e --decode --keep-undecodable --registry http://{at}");
    assert_eq!(shell.run(&format!("{consume} -n 1")).ok(), "{\"id\":1}\n");
    let away = shell.run(&format!("{consume} --from 1 --retry-for 0"));
    away.expect_line(1, "gave up after 0 s (--retry-for): Service Unavailable");

    let of_kafka = "security.protocol=SASL_PLAINTEXT\nsasl.username=k\nsasl.password=k\n";
    let own = "basic.auth.user.info=a:b\n";
    let url = format!("schema.registry.url=http://{at}\n");
    shell.write("pw", "c\r\n");
    for (properties, options, sent) in [
        (String::new(), format!("--registry http://{at}"), None),
        (url.clone(), String::new(), None),
        (url.clone(), "--registry-same-login".into(), Some("Basic azpr")),
        (url.clone() + "basic.auth.credentials.source=SASL_INHERIT", "".into(), Some("Basic azpr")),
        (url.clone() + own, String::new(), Some("Basic YTpi")),
        (url.clone() + "bearer.auth.token=t", String::new(), Some("Bearer t")),
        (url.replace("http:", "https:") + own, format!("--registry http://{at}"), None),
        (own.into(), format!("--registry http://a@{at} --registry-password-file pw"), {
            Some("Basic YTpj")
        }),
    ] {
        logins.lock().unwrap().clear();
        shell.write("client", format!("{of_kafka}{properties}"));
        shell.run(&format!("schema list --command-config client {options}")).ok();
        let logins = logins.lock().unwrap();
        assert_eq!(Vec::from_iter(logins.iter().map(Option::as_deref)), [sent; 2], "{properties}");
    }
    shell.run("schema list --registry-same-login").expect_line(2, "needs --registry");
}

#[test]
fn the_brokers_login_and_ca_serve_for_their_own_registry_on_request() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "clients");
    let own = ca.issue("broker");
    let password = dir.path.join("pw");
    fs::write(&password, "pw").unwrap();
    let ca = ca.path();
    let password = password.display();
    let flags = format!(
        "--listeners SASL_SSL://127.0.0.1:{{port}} --ssl-certificate {} --ssl-key {} \
         --bootstrap-user admin --bootstrap-password-file {password} --registry-tls",
        own.certificate, own.key
    );
    let broker = Broker::small(1, &with_registry(&flags));
    let at = Caller::at(&broker).address;
    let shell = Shell { url: format!("https://{at}"), ..Shell::without_registry(broker) };
    let login = format!("--ssl-ca {ca} --user admin --password-file {password}");
    shell.run(&format!("schema list {login}")).expect_line(1, "--registry-ca");
    let trusting = format!("schema list --registry-ca {ca}");
    shell.run(&format!("{trusting} {login}")).expect_line(1, "--registry-same-login");
    let said =
        shell.run(&format!("{trusting} --registry https://admin:wrong@{at}")).expect(1, "401");
    assert!(!said.contains("admin:"), "{said}");
    shell.run(&format!("{trusting} --registry https://admin:pw@{at}")).ok();
    let login = format!("{login} --registry-same-login");
    shell.feed(&format!("schema register orders-value {login}"), ORDER).ok();
    shell.feed(&format!("produce orders --encode {login}"), r#"{"id":3}"#).ok();
    assert_eq!(shell.run(&format!("consume orders -e --decode {login}")).ok(), "{\"id\":3}\n");
}

#[test]
fn the_registry_of_a_dev_broker_is_found_and_not_taken_for_that_of_another() {
    // The port 8081 is free in a network of this test's own.
    let Some(_network) = Network::new(0) else { return };
    let plain = Shell::without_registry(Broker::small(1, &[]));
    plain.run("schema list").expect_line(1, "hutong serve --dev");
    let dev = Shell::without_registry(Broker::start(1, &["--dev"]));
    dev.feed("schema register orders-value", ORDER).ok();
    dev.feed("produce orders --encode", r#"{"id":3}"#).ok();
    assert_eq!(dev.run("consume orders -e --decode").ok(), "{\"id\":3}\n");
    plain.feed("produce orders --encode", r#"{"id":3}"#).expect_line(1, "belongs to this cluster");
}

#[test]
fn the_topic_of_another_registry_is_adopted_with_its_ids() {
    let shell = Shell::start();
    shell.run("schema adopt --execute").expect_line(1, "there is no topic _schemas");
    let key = json!({ "keytype": "SCHEMA", "subject": "a", "version": 1, "magic": 1 });
    let value =
        json!({ "subject": "a", "version": 1, "id": 42, "schema": ORDER, "deleted": false });
    shell.run("topic create _schemas -p 1").ok();
    shell.feed("produce _schemas --json", json!({ "key": key, "value": value }).to_string()).ok();
    assert_eq!(shell.json("schema show a")["id"], 42);
    shell.write("b.avsc", "\"long\"").run("schema register b b.avsc").expect_line(1, "adopt");
    shell.run("schema adopt").expect(1, "nothing was changed: add --execute");
    shell.run("schema adopt --execute").expect_line(0, "adopted");
    shell.run("schema adopt").expect_line(0, "already");
    wait_until("the registry writes", PATIENCE, || shell.run("schema register b b.avsc").is_ok());
    assert!(shell.json("schema show b")["id"].as_u64().unwrap() > 10_000);

    // A file for `hutong apply` neither has the registry's topic, nor takes it from the registry.
    assert!(!shell.run("export").ok().contains("_schemas"));
    let file = "[topics._schemas]\nsettings = { \"cleanup.policy\" = \"compact\" }\n";
    shell.feed("apply --delete settings", file).ok();
    shell.run("schema adopt").expect_line(0, "already");
}

#[test]
fn a_topic_whose_subject_is_in_a_context_has_the_ids_of_that_context() {
    let shell = Shell::start();
    shell.feed("schema register orders-value", ORDER).ok();
    let pay = r#"{"type":"record","name":"Pay","fields":[{"name":"cents","type":"long"}]}"#;
    shell.feed("schema register :.team:pay", pay).expect_line(0, "with id 1");
    shell.run("topic create pay --config hutong.schema.value.subject=:.team:pay").ok();
    shell.feed("produce pay --encode", r#"{"cents":5}"#).ok();
    let read = shell.run("consume pay --from beginning --until-end --decode").ok();
    assert_eq!(read, "{\"cents\":5}\n");
}
