//! Tests who may use the registry.

use std::io::Read;

use serde_json::{Value, json};

use super::caller::{Caller, Reply};
use super::{record, with_registry};
use crate::broker::{Broker, Scratch};
use crate::page::browser::hutong;
use crate::rest::access::{audit_lines, secured};
use crate::waiting::{PATIENCE, wait_until};
use hutong_tls::client::{ClientSettings, ClientStream, ClientTls};
use hutong_tls::pem::Pem;

#[test]
fn the_rights_on_a_topic_count_for_its_subjects() {
    let dir = Scratch::new();
    let (flags, as_admin, _) = secured(&dir);
    let broker = Broker::small(2, &with_registry(&flags));
    let run = |line: &str| hutong(&broker, &format!("{line} {as_admin}"));
    run(&format!("user create bob --new-password-file {}/pw", dir.path.display()));
    let nobody = Caller::at(&broker);
    let admin = nobody.as_user("admin:pw");
    let bob = nobody.as_user("bob:pw");
    nobody.get("/subjects").expect(401, "needs a login");
    nobody.as_user("bob:wrong").get("/schemas/ids/1").expect(401, "name and password");

    let part = json!({ "schema": record("Part", &["a"]) });
    let user_of = |subject: &str, name: &str| {
        let schema = json!({ "type": "array", "items": name }).to_string();
        let reference = json!({ "name": name, "subject": subject, "version": 1 });
        json!({ "schema": schema, "references": [reference] })
    };
    admin.post("part", part.clone()).ok();
    admin.register("part", &record("Part", &[]));
    admin.post("orders-value", user_of("part", "Part")).ok();
    let secret = admin.post("secret-value", json!({ "schema": record("Secret", &[]) })).ok();
    assert_eq!(bob.get("/subjects").ok(), json!([]));
    bob.get("/schemas/ids/3").expect(40301, "DESCRIBE");
    assert_eq!(bob.get("/associations/resources/-/orders").ok(), json!([]));

    run("acl allow bob read --topic orders");
    wait_until("the right counts", PATIENCE, || bob.get("/schemas/ids/3").status == 200);
    assert_eq!(bob.get("/subjects").ok(), json!(["orders-value"]));
    assert_eq!(bob.get("/schemas").ok().as_array().unwrap().len(), 1);
    // What the subject refers to is readable too, but no other version of that subject.
    bob.get("/subjects/part/versions/1").ok();
    bob.get("/schemas/ids/1").ok();
    bob.send("POST /subjects/part", part.clone()).ok();
    assert_eq!(bob.post("part", part).ok()["id"], 1);
    assert_eq!(bob.get("/schemas/ids/1/subjects").ok(), json!([]));
    let by_guid = format!("/schemas/guids/{}", secret["guid"].as_str().unwrap());
    for path in [
        "/subjects/part/versions/2",
        "/subjects/part/versions",
        "/subjects/absent/versions/1",
        "/schemas/ids/2",
        "/schemas/ids/4?subject=orders-value",
        "/schemas/ids/4/versions",
        "/config/secret-value",
        &by_guid,
    ] {
        bob.get(path).expect(40301, "DESCRIBE");
    }
    let key = json!({ "schema": "\"int\"" });
    bob.post("orders-key", key.clone()).expect(40301, "hutong acl allow USER write --topic orders");

    run("acl allow bob write --topic orders");
    wait_until("the right counts", PATIENCE, || bob.post("orders-key", key.clone()).status == 200);
    bob.post("orders-value", user_of("secret-value", "Secret")).expect(40301, "secret-value");
    bob.delete("/subjects/orders-key").expect(40301, "DELETE");
    let none = json!({ "compatibility": "NONE" });
    bob.send("PUT /config/orders-key", none.clone()).expect(40301, "ALTER_CONFIGS");

    run("acl allow bob all --topic orders");
    wait_until("the right counts", PATIENCE, || {
        bob.send("PUT /config/orders-key", none.clone()).status == 200
    });
    bob.send("PUT /config", none).expect(40301, "on the cluster");
    let import = json!({ "mode": "IMPORT" });
    bob.send("PUT /mode/orders-key?force=true", import.clone()).expect(40301, "on the cluster");
    admin.send("PUT /mode/orders-key?force=true", import).ok();
    bob.post("orders-key", json!({ "schema": "\"long\"", "id": 90 }))
        .expect(40301, "on the cluster");
    bob.delete("/subjects/orders-key").ok();
    run("acl deny bob all --topic orders");
    wait_until("the right is gone", PATIENCE, || bob.get("/schemas/ids/3").status == 403);

    let expected = [
        ("change", "register version 1 of subject orders-key, with id 5"),
        ("change", "delete subject orders-key; versions: [1]"),
        ("change", r#"alter subject orders-key, set {"compatibilityLevel":"NONE"}; before: {}"#),
        ("denial", "PUT /config"),
    ];
    wait_until("the audit log has it all", PATIENCE, || {
        let is_bobs =
            |line: &Value| line["principal"] == "User:bob" && line["listener"] == "registry";
        let lines = Vec::from_iter(audit_lines(&dir).into_iter().filter(is_bobs));
        let has = |(kind, action): &(&str, &str)| {
            lines.iter().any(|line| line["audit"] == *kind && line["action"] == *action)
        };
        expected.iter().all(has)
    });
}

#[test]
fn foreign_web_sites_are_kept_out() {
    let flags = "--registry-origins https://shop.example --registry-hosts schemas.example";
    let broker = Broker::small(1, &with_registry(flags));
    let caller = Caller::at(&broker);
    let schema = json!({ "schema": "\"int\"" });
    caller
        .with("Origin: https://other.example")
        .post("s", schema.clone())
        .expect(403, "--registry-origins");
    caller.with("Host: other.example").get("/subjects").expect(403, "--registry-hosts");
    assert_eq!(caller.with("Host: schemas.example:8081").get("/subjects").ok(), json!([]));
    let shop = caller.with("Origin: https://shop.example");
    assert!(shop.send("OPTIONS /config", Value::Null).head.contains("PUT, DELETE"));
    assert!(shop.post("s", schema).head.contains("Allow-Origin: https://shop.example"));
}

#[test]
fn the_port_shows_its_own_certificate() {
    let dir = Scratch::new();
    let (flags, ..) = secured(&dir);
    let ca = crate::tls::Ca::new(&dir.path, "schemas");
    let own = ca.issue("registry");
    // The other ports have TLS too, and their certificates come first.
    let flags = format!(
        "{flags} --http 127.0.0.1:0 --http-tls --registry-certificate {} --registry-key {}",
        own.certificate, own.key
    );
    let broker = Broker::small(1, &with_registry(&flags));
    let admin = Caller::at(&broker).as_user("admin:pw");
    let ca = Some(Pem::read(ca.path().as_ref()).unwrap());
    let tls = ClientTls::new(&ClientSettings { ca, skips_host_check: true, ..Default::default() });
    let tls = tls.unwrap();
    let port = admin.address.rsplit(':').next().unwrap().parse().unwrap();
    wait_until("it answers", PATIENCE, || {
        let mut stream = ClientStream::connect("127.0.0.1", port, Some(&tls), PATIENCE).unwrap();
        stream.send(admin.request("GET /subjects", &Value::Null).as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        Reply::of(&answer).unwrap().body == json!([])
    });
}
