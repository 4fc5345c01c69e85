//! Tests the state and its decisions, with a log that is compacted and read again.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::{Config as Cases, RngSeed};
use serde_json::{Value, json};

use super::*;

/// A topic, and a registry that has read all of it.
#[derive(Default)]
struct Log {
    records: Vec<(i64, RecordToAppend)>,
    registry: Registry,
    lineage: Lineage,
}

impl Log {
    fn append(&mut self, records: Vec<RecordToAppend>) -> Vec<Skipped> {
        let numbered = Vec::from_iter((self.registry.end()..).zip(records));
        let end = self.registry.end() + numbered.len() as i64;
        let skipped = read(&self.registry, &numbered, end);
        self.records.extend(numbered);
        skipped
    }

    /// Appends a record of another registry. Null is a tombstone.
    fn put(&mut self, key: &str, value: Value) -> Vec<Skipped> {
        let value = Some(value).filter(|value| !value.is_null());
        self.append(vec![RecordToAppend {
            key: key.into(),
            value: value.map(|json| json.to_string().into()),
        }])
    }

    fn put_schema(
        &mut self,
        subject: &str,
        version: i32,
        id: u32,
        mut fields: Value,
    ) -> Vec<Skipped> {
        (fields["subject"], fields["version"], fields["id"]) =
            (subject.into(), version.into(), id.into());
        self.put(
            &format!(
                r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#
            ),
            fields,
        )
    }

    fn commit<T>(
        &mut self,
        decide: impl FnOnce(&Registry, &Lineage) -> Result<RegistryChange<T>, Refusal>,
    ) -> Result<T, Refusal> {
        let change = decide(&self.registry, &self.lineage)?;
        assert_eq!(change.end, self.registry.end());
        assert_eq!(self.append(change.records), []);
        Ok(change.outcome)
    }

    fn try_register(&mut self, subject: &str, body: Value) -> Result<(u32, i32), Refusal> {
        let mut proposal = proposal(subject, body)?;
        let version = self.commit(|registry, lineage| registry.register(&mut proposal, lineage))?;
        Ok((version.stored.id, version.number))
    }

    /// Returns the id and the version.
    #[track_caller]
    fn register(&mut self, subject: &str, schema: &str) -> (u32, i32) {
        self.try_register(subject, json!({ "schema": schema })).unwrap()
    }

    #[track_caller]
    fn refusal(&mut self, subject: &str, body: Value) -> Refusal {
        self.try_register(subject, body).unwrap_err()
    }

    fn delete(&mut self, subject: &str, number: Option<i32>, how: Deletion) -> Result<(), Code> {
        let deleted = match number.map(Which::Number) {
            Some(which) => self
                .commit(|of, lineage| of.state().delete_version(subject, which, how, lineage))
                .map(drop),
            None => self
                .commit(|of, lineage| of.state().delete_subject(subject, how, lineage))
                .map(drop),
        };
        deleted.map_err(|refusal| refusal.code)
    }

    #[track_caller]
    fn purge(&mut self, subject: &str) {
        self.delete(subject, None, Deletion::Soft).unwrap();
        self.delete(subject, None, Deletion::Permanent).unwrap();
    }

    #[track_caller]
    fn configure(&mut self, scope: &str, fields: Value) {
        let config = Config::parse(fields.as_object().unwrap()).unwrap();
        self.commit(|of, lineage| of.state().set_config(scope, config, lineage)).unwrap();
    }

    fn set_mode(&mut self, scope: &str, mode: Mode, force: bool) -> Result<(), Code> {
        let set = self.commit(|of, lineage| of.state().set_mode(scope, mode, force, lineage));
        set.map(drop).map_err(|refusal| refusal.code)
    }

    /// Keeps the last record of each key, drops the tombstones, and reads the rest anew.
    fn compact(&mut self) {
        let last =
            BTreeMap::from_iter(self.records.iter().map(|(at, record)| (record.key.clone(), *at)));
        self.records.retain(|(at, record)| last[&record.key] == *at && record.value.is_some());
        let end = std::mem::take(&mut self.registry).end();
        read(&self.registry, &self.records, end);
    }

    /// Each version as its subject, its number, its id, and whether it is deleted.
    fn versions(&self) -> Vec<(String, i32, u32, bool)> {
        let state = self.registry.state();
        let all = state.subjects("").flatten();
        all.map(|own| (own.subject.to_string(), own.number, own.stored.id, own.is_deleted))
            .collect()
    }

    fn text(&self, id: u32) -> Option<String> {
        self.registry.state().by_id(id, "").map(|stored| stored.content.text.to_string())
    }
}

fn read(registry: &Registry, records: &[(i64, RecordToAppend)], end: i64) -> Vec<Skipped> {
    let parts = records.iter().map(|(at, record)| (*at, &record.key[..], record.value.as_deref()));
    registry.apply_batch(parts, end)
}

fn proposal(subject: &str, body: Value) -> Result<Proposal, Refusal> {
    Proposal::new(subject, serde_json::from_value(body).unwrap(), false)
}

/// An Avro record with fields of the type int. A name that ends with `?` has a default.
fn record(fields: &str) -> String {
    let field = |name: &str| match name.strip_suffix('?') {
        Some(name) => format!(r#"{{"name":"{name}","type":"int","default":0}}"#),
        None => format!(r#"{{"name":"{name}","type":"int"}}"#),
    };
    let fields = Vec::from_iter(fields.split_whitespace().map(field)).join(",");
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

fn user_of(subject: &str, version: i32) -> Value {
    let schema = r#"{"type":"record","name":"User","fields":[{"name":"r","type":"R"}]}"#;
    let reference = json!({ "name": "R", "subject": subject, "version": version });
    json!({ "schema": schema, "references": [reference] })
}

#[test]
fn records_are_written_as_confluent_writes_them() {
    let mut log = Log::default();
    log.register("s", r#"{ "type": "string" }"#);
    log.configure("", json!({ "compatibility": "none" }));
    log.register("s", "\"int\"");
    log.set_mode("s", Mode::ReadWrite, false).unwrap();
    log.purge("s");
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let line = |(_, record): &(i64, RecordToAppend)| {
        format!("{} {}", text(&record.key), text(record.value.as_deref().unwrap_or(b"null")))
    };
    let written = Vec::from_iter(log.records.iter().map(line)).join("\n").replace('"', "'");
    let expected = r"{'keytype':'SCHEMA','subject':'s','version':1,'magic':1} {'subject':'s',~
        'version':1,'id':1,'schema':'\'string\'','deleted':false}
        {'keytype':'CONFIG','magic':0} {'compatibilityLevel':'NONE'}
        {'keytype':'SCHEMA','subject':'s','version':2,'magic':1} {'subject':'s','version':2,~
        'id':2,'schema':'\'int\'','deleted':false}
        {'keytype':'MODE','subject':'s','magic':0} {'mode':'READWRITE','subject':'s'}
        {'keytype':'DELETE_SUBJECT','subject':'s','magic':0} {'subject':'s','version':2}
        {'keytype':'MODE','subject':'s','magic':0} null
        {'keytype':'SCHEMA','subject':'s','version':1,'magic':1} null
        {'keytype':'SCHEMA','subject':'s','version':2,'magic':1} null
        {'keytype':'DELETE_SUBJECT','subject':'s','magic':0} null
        {'keytype':'NOOP','magic':0,'hutong':'ids'} {'highestId':2,'lineage':''}";
    assert_eq!(written, expected.replace("\n        ", "\n").replace("~\n", ""));
}

#[test]
fn equal_schemas_get_one_id_in_each_context() {
    let mut log = Log::default();
    assert_eq!(log.register("a", &record("x")), (1, 1));
    let end = log.registry.end();
    assert_eq!(log.register("a", &record("x").replace(',', " ,\n")), (1, 1));
    assert_eq!(log.registry.end(), end);
    assert_eq!(log.register("a", &record("x y?")), (2, 2));
    assert_eq!(log.register("b", &record("x y?")), (2, 1));
    assert_eq!(log.register(":.team:b", &record("x y?")), (1, 1));
    assert_eq!(log.register(":.team:c", "\"int\""), (2, 1));
    assert_eq!(log.register(":.team:d", "\"long\""), (3, 1));
    let state = log.registry.state();
    let text = |id, subject| state.by_id(id, subject).map(|stored| stored.content.text.to_string());
    assert_eq!((text(1, ""), text(1, ":.team:")), (Some(record("x")), Some(record("x y?"))));
    assert_eq!((text(3, "d"), text(3, "a"), text(3, "")), (Some("\"long\"".into()), None, None));
    let listed =
        |prefix| Vec::from_iter(state.subjects(prefix).map(|all| &*all[0].subject)).join(" ");
    assert_eq!([listed("b"), listed(":*:b"), listed(":.:")], ["b", ":.team:b b", "a b"]);
    assert_eq!(listed(":.team:"), ":.team:b :.team:c :.team:d");
}

#[test]
fn a_migrated_schema_is_found_in_any_spelling_and_keeps_its_text() {
    let mut log = Log::default();
    let spaced = record("x").replace(':', ": ");
    log.put_schema("old", 3, 70, json!({ "schema": spaced }));
    log.put_schema("broken", 1, 71, json!({ "schema": "{no" }));
    assert_eq!(log.register("old", &record("x")), (70, 3));
    assert_eq!(log.register("new", &record("x")), (70, 1));
    assert_eq!(log.register("broken", "{no"), (71, 1));
    assert!(log.refusal("broken", json!({ "schema": "\"int\"" })).why.contains("can't be parsed"));
    log.compact();
    assert_eq!(log.text(70), Some(spaced));
}

#[test]
fn each_level_asks_what_it_should() {
    // Each row has two versions, and a third one with the levels that take it.
    let cases = [
        (["x", "x y?"], "x y? z", "NONE FORWARD FORWARD_TRANSITIVE"),
        (["x", "x y?"], "y?", "NONE BACKWARD BACKWARD_TRANSITIVE"),
        (["x", "x y?"], "x y", "NONE BACKWARD FORWARD FORWARD_TRANSITIVE FULL"),
        (["x y", "x y?"], "x", "NONE BACKWARD BACKWARD_TRANSITIVE FORWARD FULL"),
        (
            ["x", "x y?"],
            "x z?",
            "NONE BACKWARD BACKWARD_TRANSITIVE FORWARD FORWARD_TRANSITIVE FULL FULL_TRANSITIVE",
        ),
    ];
    for (earlier, new, taking) in cases {
        let takes = |level: &&str| {
            let mut log = Log::default();
            earlier.iter().for_each(|fields| _ = log.register("s", &record(fields)));
            log.configure("s", json!({ "compatibility": level }));
            let body = json!({ "schema": record(new) });
            let differences =
                log.registry.differences(&mut proposal("s", body.clone()).unwrap(), None);
            let code = log.try_register("s", body).err().map(|refusal| refusal.code);
            assert_eq!(code, differences.unwrap().first().map(|_| Code::Incompatible));
            code.is_none()
        };
        let all = cases[4].2.split(' ');
        assert_eq!(Vec::from_iter(all.filter(takes)).join(" "), taking, "{earlier:?} {new}");
    }
}

#[test]
fn a_refusal_names_the_version_the_field_and_the_rule() {
    let mut log = Log::default();
    log.register("s", &record("x"));
    let why = log.refusal("s", json!({ "schema": record("x total") })).why;
    for words in ["BACKWARD", "version 1", "total", "READER_FIELD_MISSING_DEFAULT_VALUE"] {
        assert!(why.contains(words), "{why}");
    }
    let other = log.refusal("s", json!({ "schema": "{}", "schemaType": "JSON" }));
    assert!(other.why.contains("Version 1 is AVRO, and the new schema is JSON"), "{other:?}");
    let huge = " ".repeat(crate::limits::SCHEMA_BYTES_MAX) + "\"int\"";
    for (subject, body, code) in [
        ("t", json!({}), Code::InvalidSchema),
        ("t", json!({ "schema": "{" }), Code::InvalidSchema),
        ("t", json!({ "schema": "{}", "schemaType": "XML" }), Code::InvalidSchema),
        ("t", json!({ "schema": huge }), Code::TooLarge),
        ("t", user_of("absent", 1), Code::InvalidSchema),
        ("t", json!({ "schema": "\"int\"", "version": 2 }), Code::InvalidSchema),
        ("t", json!({ "schema": "\"int\"", "id": 9 }), Code::NotPermitted),
        ("s", json!({ "schema": record("x"), "id": 9 }), Code::OtherId),
        (
            "t",
            json!({ "schema": "\"int\"", "ruleSet": { "domainRules": [{ "name": "r" }] } }),
            Code::InvalidRules,
        ),
        ("a\nb", json!({ "schema": "\"int\"" }), Code::InvalidSubject),
        (":.team:", json!({ "schema": "\"int\"" }), Code::InvalidSubject),
    ] {
        assert_eq!(
            log.refusal(subject, body.clone()).code,
            code,
            "{subject} {:.200}",
            body.to_string()
        );
    }
}

#[test]
fn a_deletion_takes_two_steps_and_frees_no_id() {
    let mut log = Log::default();
    log.register("s", &record("x"));
    log.register("s", &record("x y?"));
    assert_eq!(log.delete("s", Some(2), Deletion::Permanent), Err(Code::VersionIsLive));
    log.delete("s", Some(2), Deletion::Soft).unwrap();
    assert_eq!(log.delete("s", Some(2), Deletion::Soft), Err(Code::VersionIsDeleted));
    assert_eq!(log.delete("s", None, Deletion::Permanent), Err(Code::SubjectIsLive));
    assert_eq!(log.text(2), Some(record("x y?")));
    let live = |log: &Log, subject, id| log.registry.live_version(subject, Name::Id(id)).err();
    assert_eq!([live(&log, "s", 1), live(&log, "s", 2)], [None, Some(Absence::Deleted)]);
    assert_eq!(live(&log, "t", 1), Some(Absence::OtherSubject));
    assert_eq!(log.register("s", &record("x y?")), (2, 3));
    log.delete("s", None, Deletion::Soft).unwrap();
    assert_eq!(log.delete("s", None, Deletion::Soft), Err(Code::SubjectIsDeleted));
    log.delete("s", None, Deletion::Permanent).unwrap();
    assert_eq!(log.delete("s", None, Deletion::Soft), Err(Code::NoSubject));
    log.compact();
    assert_eq!((live(&log, "s", 2), log.registry.state().bytes), (Some(Absence::UnknownSchema), 0));
    assert_eq!(log.register("s", &record("x")), (3, 1));
}

#[test]
fn a_version_stays_as_long_as_another_needs_it() {
    let mut log = Log::default();
    log.register(":.c:part", &record("x"));
    assert_eq!(log.try_register(":.c:whole", user_of("part", -1)), Ok((2, 1)));
    assert_eq!(log.try_register(":.c:whole", user_of("part", 1)), Ok((2, 1)));
    let state = log.registry.state();
    let reaching = state.subjects_reaching(state.all_versions(":.c:part"));
    assert_eq!(reaching, BTreeSet::from([":.c:part".into(), ":.c:whole".into()]));
    drop(state);
    assert_eq!(log.delete(":.c:part", None, Deletion::Soft), Err(Code::IsReferenced));
    log.delete(":.c:whole", None, Deletion::Soft).unwrap();
    log.delete(":.c:part", Some(1), Deletion::Soft).unwrap();
    assert!(log.refusal(":.c:other", user_of("part", 1)).why.contains("which is deleted"));
    assert_eq!(log.delete(":.c:part", None, Deletion::Permanent), Err(Code::IsReferenced));
    let hidden = log.registry.state().by_id(2, ":.c:").cloned().unwrap();
    assert!(log.registry.parsed(&hidden).is_ok());
    log.delete(":.c:whole", None, Deletion::Permanent).unwrap();
    log.delete(":.c:part", None, Deletion::Permanent).unwrap();
}

#[test]
fn references_in_a_circle_or_a_long_chain_end() {
    let mut log = Log::default();
    for at in 0..1000 {
        log.put_schema(&format!("s{at}"), 1, at + 1, user_of(&format!("s{}", at + 1), 1));
    }
    log.put_schema("circle", 1, 5000, user_of("circle", 1));
    for id in [1, 5000] {
        let stored = log.registry.state().by_id(id, "").cloned().unwrap();
        assert!(log.registry.parsed(&stored).is_err());
    }
    let state = log.registry.state();
    assert_eq!(state.subjects_reaching(state.all_versions("circle")).len(), 1);
}

#[test]
fn modes_decide_what_is_written() {
    let mut log = Log::default();
    log.register("s", &record("x"));
    log.set_mode("", Mode::ReadOnly, false).unwrap();
    assert_eq!(log.register("s", &record("x")), (1, 1));
    assert_eq!(log.refusal("s", json!({ "schema": record("x y?") })).code, Code::NotPermitted);
    assert_eq!(log.delete("s", None, Deletion::Soft), Err(Code::NotPermitted));
    log.set_mode("open", Mode::ReadWrite, false).unwrap();
    log.register("open", "\"int\"");
    log.set_mode("", Mode::ReadOnlyOverride, false).unwrap();
    assert_eq!(log.delete("open", None, Deletion::Soft), Err(Code::NotPermitted));

    assert_eq!(log.set_mode("", Mode::Import, false), Err(Code::NotPermitted));
    log.set_mode("", Mode::Import, true).unwrap();
    let import = |text: &str, id: u32, at: i32| json!({ "schema": text, "id": id, "version": at });
    assert_eq!(log.try_register("s", import(" \"long\"", 50, 7)), Ok((50, 7)));
    assert_eq!(log.try_register("t", import("\"long\"", 50, 2)), Ok((50, 2)));
    assert_eq!(log.text(50).unwrap(), " \"long\"");
    for body in
        [import("\"float\"", 50, 8), import("\"float\"", 51, 7), json!({ "schema": "\"float\"" })]
    {
        assert_eq!(log.refusal("s", body).code, Code::NotPermitted);
    }
    log.try_register(":.full:s", json!({ "schema": "\"int\"" })).unwrap();
    log.set_mode("", Mode::ReadWrite, false).unwrap();
    assert_eq!(log.register("u", "\"float\""), (51, 1));
}

#[test]
fn a_new_lineage_skips_ids_once_and_in_all_contexts() {
    let mut log = Log::default();
    log.put_schema(":.high:s", 1, 500, json!({ "schema": "\"int\"" }));
    log.lineage = Lineage { name: "restored".into(), ids_to_skip: 10_000 };
    log.configure("", json!({ "normalize": true }));
    log.compact();
    assert_eq!(log.register("a", "\"int\"").0, 10_501);
    assert_eq!(log.register("b", "\"long\"").0, 10_502);
    assert_eq!(log.register(":.lost:a", "\"int\"").0, 10_501);
    log.lineage.name = "restored again".into();
    assert_eq!(log.register("c", "\"float\"").0, 20_503);
    log.put_schema("last", 1, i32::MAX.cast_unsigned(), json!({ "schema": "\"null\"" }));
    assert!(log.refusal("d", json!({ "schema": "\"bytes\"" })).why.contains("used up"));
}

#[test]
fn the_spellings_of_other_registries_are_read_and_deleted() {
    let mut log = Log::default();
    let value = |subject: &str, id: u32, schema: &str| {
        json!({
            "subject": subject, "version": 1, "id": id, "schema": schema, "references": null,
        })
    };
    let redpanda = |keytype: &str, subject: &str, seq: i64| {
        format!(
            r#"{{"keytype":"{keytype}","subject":"{subject}","version":1,"seq":{seq},"node":0}}"#
        )
    };
    log.put(&redpanda("SCHEMA", "panda", 0), value("panda", 1, "\"int\""));
    log.put(&redpanda("SCHEMA", "loser", 0), value("loser", 1, "\"long\""));
    log.put(&redpanda("DELETE_SUBJECT", "panda", 2), json!({ "subject": "panda" }));
    log.put(
        r#"{"subject":"kara","version":1,"magic":1,"keytype":"SCHEMA"}"#,
        value("kara", 2, "\"null\""),
    );
    let global = json!({ "subject": null, "compatibilityLevel": "FULL" });
    log.put(r#"{"subject":null,"magic":0,"keytype":"CONFIG"}"#, global);
    log.put(r#"{"keytype":"NOOP","magic":0}"#, Value::Null);
    assert_eq!(log.versions(), [("kara".into(), 1, 2, false), ("panda".into(), 1, 1, true)]);
    assert_eq!(json!(log.registry.state().config("kara")), json!({ "compatibilityLevel": "FULL" }));

    log.purge("kara");
    log.delete("panda", None, Deletion::Permanent).unwrap();
    log.commit(|of, lineage| of.state().delete_config("", lineage)).unwrap();
    log.compact();
    assert_eq!(log.versions(), []);
    assert_eq!(log.registry.state().config("").compatibility_level, Some(Level::Backward));
}

#[test]
fn a_bad_record_is_skipped_and_changes_no_id() {
    let mut log = Log::default();
    log.put_schema("s", 1, 1, json!({ "schema": "\"int\"" }));
    let second = log.put_schema("t", 1, 1, json!({ "schema": "\"long\"" }));
    assert!(second[0].to_string().contains("offset 1 gives the id 1 a second text"));
    assert_eq!(log.put("no json", json!(1)).len(), 1);
    assert_eq!(log.put(r#"{"keytype":"NEW"}"#, json!(1)).len(), 1);
    assert_eq!(log.put_schema("s", 1, 2, json!({ "schema": 5 })).len(), 1);
    assert_eq!(log.text(1).unwrap(), "\"int\"");

    log.put_schema("gone", 1, 2, json!({ "schema": "x", "schemaType": "XML", "deleted": true }));
    assert_eq!(log.text(2).unwrap(), "x");
    log.put(r#"{"keytype":"CLEAR_SUBJECT","magic":0}"#, json!({}));
    assert_eq!((log.text(2), log.versions().len()), (None, 2));
}

#[test]
fn a_guid_is_the_md5_of_the_stored_parts_unless_that_is_taken() {
    let mut log = Log::default();
    let guid = |log: &Log, id| {
        json!(log.registry.state().by_id(id, "").unwrap().described())["guid"]
            .as_str()
            .unwrap()
            .replace('-', "")
    };
    // The digests are those that md5sum prints.
    log.register("s", "\"string\"");
    assert_eq!(guid(&log, 1), "095d71cf12556b9d5e330ad575b3df5d");
    let mut whole =
        json!({ "schema": "t", "references": [{ "name": "n", "subject": "s", "version": 1 }] });
    whole["metadata"] =
        json!({ "properties": { "k": "v" }, "tags": { "f": ["B", "A"] }, "sensitive": null });
    whole["ruleSet"] = json!({ "domainRules": [{ "name": "r", "type": "CEL", "disabled": true }] });
    log.put_schema("whole", 1, 2, whole);
    assert_eq!(guid(&log, 2), "0f59104a1110790ca2b6930fc3512a49");
    log.put_schema(
        "given",
        1,
        3,
        json!({ "schema": "\"int\"", "md5": "AAAAAAAAAAAAAAAAAAAAAQ==" }),
    );
    log.delete("given", Some(1), Deletion::Soft).unwrap();

    let both = r#"{"type":"string","x":1}"#;
    assert_eq!(log.register("avro", both).0, 4);
    assert_eq!(
        log.try_register("json", json!({ "schema": both, "schemaType": "JSON" })),
        Ok((5, 1))
    );
    log.compact();
    assert_eq!(log.text(4), log.text(5));
    assert_ne!(guid(&log, 4), guid(&log, 5));
    assert_eq!(guid(&log, 3), format!("{:032}", 1));
}

#[test]
fn migrated_rules_and_metadata_are_never_dropped() {
    let mut log = Log::default();
    let rules = json!({ "domainRules": [{ "name": "hide", "type": "ENCRYPT" }] });
    let metadata = json!({ "properties": { "owner": "a", "confluent:version": "1" } });
    log.put_schema(
        "s",
        1,
        1,
        json!({ "schema": record("x"), "ruleSet": rules, "metadata": metadata }),
    );
    assert_eq!(log.register("s", &record("x")), (1, 1));
    assert_eq!(log.register("s", &record("x y?")), (2, 2));
    let new = json!(log.registry.state().by_id(2, "").unwrap().described());
    assert_eq!(
        (&new["ruleSet"], &new["metadata"]),
        (&rules, &json!({ "properties": { "owner": "a" } }))
    );
    assert_eq!(log.register("plain", &record("x")), (3, 1));

    log.configure("s", json!({ "compatibilityGroup": "owner" }));
    let of_other = json!({ "schema": record("z"), "metadata": { "properties": { "owner": "b" } } });
    assert_eq!(log.try_register("s", of_other), Ok((4, 3)));
    log.put(r#"{"keytype":"CONFIG","subject":"s","magic":0}"#, json!({ "overrideRuleSet": rules }));
    log.configure("s", json!({ "compatibility": "NONE" }));
    assert!(log.refusal("s", json!({ "schema": "\"int\"" })).why.contains("overrideRuleSet"));
    assert!(Config::parse(json!({ "alias": "t" }).as_object().unwrap()).is_err());
}

#[test]
fn a_full_registry_takes_nothing_new() {
    let mut log = Log::default();
    log.put_schema("large", 1, 1, json!({ "schema": "\"long\"" }));
    log.registry.state.write().unwrap().bytes += limits::REGISTRY_BYTES_MAX - 12;
    assert!(log.refusal("s", json!({ "schema": "\"int\"" })).why.contains("is full"));
    log.purge("large");
    log.register("s", "\"int\"");
}

#[test]
fn a_registry_takes_no_more_than_the_smallest_node_holds_and_keeps_what_it_has() {
    let mut log = Log::default();
    let (id, _) = log.register("kept", "\"long\"");
    log.registry.limit_memory(RegistryMemory { state_bytes: 100, parsed_bytes: 0 });
    let refusal = log.refusal("s", json!({ "schema": "\"int\"" }));
    assert!(refusal.why.contains("the smallest node has"), "{}", refusal.why);
    assert_eq!(log.register("kept", "\"long\"").0, id);
    log.registry.limit_memory(RegistryMemory::default());
    log.register("s", "\"int\"");
}

proptest! {
    #![proptest_config(Cases {
        cases: 64, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Cases::default()
    })]

    #[test]
    fn compaction_changes_nothing_and_no_id_names_two_schemas(
        steps in prop::collection::vec((0..8, 0..2_usize, 1..5), 1..80),
    ) {
        let mut log = Log::default();
        let mut named = BTreeMap::new();
        log.configure("", json!({ "compatibility": "NONE" }));
        for (step, subject, number) in steps {
            let subject = ["a", "b"][subject];
            match step {
                0..3 => {
                    let schema = record(&format!("f{number}"));
                    let (id, _) = log.register(subject, &schema);
                    prop_assert_eq!(&*named.entry(id).or_insert(schema.clone()), &schema);
                }
                3 => _ = log.delete(subject, Some(number), Deletion::Soft),
                4 => _ = log.delete(subject, Some(number), Deletion::Permanent),
                5 => _ = log.delete(subject, None, Deletion::Soft),
                6 => _ = log.delete(subject, None, Deletion::Permanent),
                _ => {
                    let before = (log.versions(), log.registry.state().bytes);
                    log.compact();
                    prop_assert_eq!((log.versions(), log.registry.state().bytes), before);
                }
            }
        }
    }
}

#[test]
fn a_stored_name_means_the_same_when_it_is_read() {
    for (typed, stored) in [(":.:a", "a"), (":.::.:a", "a"), (":.::.c:a", ":.c:a"), (":.c", ":.c:")]
    {
        assert_eq!(subject::resolve(".other", typed), stored);
        assert_eq!(subject::resolve(".", stored), stored);
    }
}

#[test]
fn the_empty_tombstones_of_karapace_count() {
    let mut log = Log::default();
    log.put_schema("s", 1, 1, json!({ "schema": "\"int\"" }));
    let key = r#"{"keytype":"CONFIG","subject":"s","magic":0}"#;
    log.put(key, json!({ "compatibilityLevel": "NONE" }));
    assert_eq!(log.append(vec![RecordToAppend { key: key.into(), value: Some(Vec::new()) }]), []);
    assert_eq!(log.refusal("s", json!({ "schema": "\"string\"" })).code, Code::Incompatible);
}

#[test]
fn a_schema_whose_keys_karapace_has_sorted_is_found_by_the_clients_text() {
    let mut log = Log::default();
    let cases = [
        ("AVRO", r#"{"a":2,"b":1,"type":"int"}"#, r#"{"type":"int","b":1,"a":2}"#),
        ("JSON", r#"{"minimum":1,"type":"number"}"#, r#"{"type":"number","minimum":1}"#),
    ];
    for (id, (format, sorted, sent)) in (1..).zip(cases) {
        log.put_schema(format, 1, id, json!({ "schemaType": format, "schema": sorted }));
        let sent = json!({ "schemaType": format, "schema": sent });
        assert_eq!(log.try_register(format, sent).unwrap(), (id, 1), "{format}");
    }
}
