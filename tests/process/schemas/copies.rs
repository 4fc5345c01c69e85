//! Tests copies of the topic `_schemas`, and one that another registry writes.

use serde_json::{Value, json};

use super::caller::Caller;
use super::{record, with_registry};
use crate::broker::{Broker, Scratch};
use crate::console::{consume, produce, run};
use crate::mirror::Sites;
use crate::program::{ask, hutong};
use crate::waiting::{LONG_PATIENCE, wait_until};

/// So many registrations may be lost, as the manual says.
const LOST_MAX: u32 = 10_000;

/// Writes a version as Karapace does.
fn write_foreign(broker: &Broker, subject: &str, id: u32, schema: &str) {
    let key = format!(r#"{{"subject":"{subject}","version":1,"magic":1,"keytype":"SCHEMA"}}"#);
    let value =
        json!({ "subject": subject, "version": 1, "id": id, "schema": schema, "deleted": false });
    produce(
        &broker.address(),
        "_schemas --json",
        json!({ "key": key, "value": value.to_string() }).to_string(),
    );
}

#[test]
fn a_restored_node_gives_no_id_that_was_lost() {
    let mut broker = Broker::small(1, &with_registry(""));
    let caller = Caller::at(&broker);
    let back_up = || {
        let copy = Scratch::new();
        let from = broker.data_dir();
        let to = copy.path.join("data");
        hutong(&["backup", from.to_str().unwrap(), to.to_str().unwrap()]).ok();
        copy
    };
    let before_any = back_up();
    let kept = caller.register("kept", "\"int\"");
    let with_one = back_up();
    let lost = caller.register("lost", "\"long\"");
    broker.kill();

    let empty = Broker::start_in(before_any, 1, &with_registry("--no-pin"));
    assert!(Caller::at(&empty).register("new", "\"float\"") > LOST_MAX);
    let mut restored = Broker::start_in(with_one, 1, &with_registry("--no-pin"));
    let caller = Caller::at(&restored);
    assert_eq!(caller.text(kept), "\"int\"");
    let new = caller.register("new", "\"float\"");
    assert!(new > kept + LOST_MAX);
    caller.get(&format!("/schemas/ids/{lost}")).expect(40403, "not found");
    restored.kill_and_restart();
    assert_eq!(Caller::at(&restored).register("next", "\"double\""), new + 1);
}

#[test]
fn another_registry_is_left_alone_and_migrated_with_its_ids() {
    let sites = Sites::with_flags(&[], &with_registry(""));
    let old = Caller::at(&sites.source);
    let new = Caller::at(&sites.target);
    sites.source.with_topic("_schemas", 1, &[("cleanup.policy", "compact")]);
    let order = record("Order", &["a"]);
    let another = json!({ "schema": "\"int\"" });
    let spaced = order.replace(':', ": ");
    write_foreign(&sites.source, "orders-value", 41, &spaced);
    assert_eq!(old.register("orders-value", &order), 41);
    old.post("other", another.clone()).expect(42205, "hutong schema adopt");
    old.delete("/subjects/orders-value").expect(42205, "hutong schema adopt");
    let association = json!({ "resourceName": "orders", "resourceType": "topic", "subject": "s" });
    let line = json!({ "key": r#"{"keytype":"ASSOC"}"#, "value": association.to_string() });
    produce(&sites.source.address(), "_schemas --json", line.to_string());
    write_foreign(&sites.source, "late", 42, "\"long\"");
    assert_eq!(consume(&sites.source.address(), "_schemas --from beginning").lines().count(), 3);

    let mirror = sites.start("");
    wait_until("the copy has the ids", LONG_PATIENCE, || new.get("/schemas/ids/42").status == 200);
    assert_eq!(new.register("orders-value", &order), 41);
    new.post("other", another.clone()).expect(42205, "mirror");
    sites.ask("promote _schemas").ok();
    drop(mirror);
    wait_until("it is no copy", LONG_PATIENCE, || {
        new.post("other", another.clone()).body["message"]
            .as_str()
            .unwrap()
            .contains("schema adopt")
    });
    run(&sites.target.address(), "schema adopt --execute");
    assert!(new.register("other", "\"int\"") > 42 + LOST_MAX);
    assert_eq!(new.text(41), spaced);
    assert_eq!(
        new.get("/associations/resources/-/orders?resourceType=topic").ok(),
        json!([association])
    );
    assert!(!ask(&sites.target.address(), "topic delete _schemas --execute").is_ok());
}

#[test]
fn a_standby_serves_reads_and_skips_ids_when_it_takes_over() {
    let mut sites = Sites::with_flags(&[], &with_registry(""));
    let active = Caller::at(&sites.source);
    let standby = Caller::at(&sites.target);
    let copied = active.register("copied", "\"int\"");
    let mirror = sites.start("");
    wait_until("the copy has it", LONG_PATIENCE, || {
        standby.get("/subjects").ok() == json!(["copied"])
    });
    standby.send("PUT /config", json!({ "compatibility": "NONE" })).expect(42205, "mirror");
    drop(mirror);
    active.register("lost", "\"long\"");
    sites.source.kill();
    sites.ask("promote _schemas --force").ok();
    let mut id = Value::Null;
    wait_until("the standby writes", LONG_PATIENCE, || {
        id = standby.post("new", json!({ "schema": "\"float\"" })).body["id"].take();
        !id.is_null()
    });
    assert!(id.as_u64().unwrap() > (copied + LOST_MAX).into());
    assert_eq!(standby.text(copied), "\"int\"");
}
