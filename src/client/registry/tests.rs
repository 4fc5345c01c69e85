//! Tests of the client and the decoder, against answers from a table.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::limits::{REGISTRY_MISSES_MAX, SCHEMA_CACHE_ENTRIES_MAX};
use super::{Cache, Decoder, Failure, Registry, RegistrySource, Which, diff, read_answer};
use crate::records::Record;
use hutong_schema::limits::SCHEMA_REFERENCES_MAX;
use hutong_schema::wire::{self, Part};

/// A registry that knows the answers to some paths, and notes what it is asked.
#[derive(Default)]
struct Table {
    answers: BTreeMap<String, Value>,
    asked: RefCell<Vec<String>>,
}

impl RegistrySource for Table {
    fn get(&self, path: &str, _: Instant) -> Result<(u16, Vec<u8>), String> {
        self.asked.borrow_mut().push(path.to_owned());
        Ok(match self.answers.get(path) {
            Some(answer) => (200, answer.to_string().into()),
            None => (404, br#"{"error_code":40403,"message":"Not here."}"#.into()),
        })
    }
}

impl Table {
    fn registry(&self) -> Registry<'_> {
        Registry::new(self, Duration::from_secs(60))
    }

    /// Adds a record `name`, with a field for each record that it uses, as a version and an id.
    fn add_record(&mut self, id: u32, name: &str, uses: &[&str]) {
        let field = |used: &&str| json!({ "name": used.to_lowercase(), "type": used });
        let reference = |used: &&str| json!({ "name": used, "subject": used, "version": 1 });
        let fields = Vec::from_iter(uses.iter().map(field));
        let schema = json!({ "type": "record", "name": name, "fields": fields }).to_string();
        let references = Vec::from_iter(uses.iter().map(reference));
        let version = json!({
            "subject": name, "version": 1, "id": id, "schema": schema, "references": references,
        });
        self.answers.insert(format!("/schemas/ids/{id}"), version.clone());
        self.answers.insert(format!("/subjects/{name}/versions/1?deleted=true"), version);
    }
}

fn decoded(decoder: &Decoder<'_>, value: &[u8]) -> Option<Result<String, String>> {
    let headers = Default::default();
    let record = Record { offset: 0, timestamp: 0, key: None, value: Some(value), headers };
    let json = decoder.decode(".", Part::Value, &record)?.json;
    Some(json.map(|json| String::from_utf8(json.text).unwrap()).map_err(|why| why.to_string()))
}

#[test]
fn a_reference_that_two_others_share_is_fetched_once_and_comes_first() {
    let mut table = Table::default();
    let cache = Cache::default();
    table.add_record(1, "A", &["B", "C"]);
    table.add_record(2, "B", &["D"]);
    table.add_record(3, "C", &["D"]);
    table.add_record(4, "D", &[]);
    let decoder = Decoder::new(table.registry(), &cache);
    for _ in 0..2 {
        let json = decoded(&decoder, &wire::frame(1, b"")).unwrap().unwrap();
        assert_eq!(json, r#"{"b":{"d":{}},"c":{"d":{}}}"#);
    }
    assert_eq!(table.asked.borrow().len(), 4);
}

#[test]
fn a_chain_of_references_without_an_end_is_refused() {
    let mut table = Table::default();
    let cache = Cache::default();
    for id in 1..2 * SCHEMA_REFERENCES_MAX as u32 {
        table.add_record(id, &format!("R{id}"), &[&format!("R{}", id + 1)]);
    }
    let why = decoded(&Decoder::new(table.registry(), &cache), &wire::frame(1, b""));
    assert!(why.unwrap().unwrap_err().contains("references"));
    assert_eq!(table.asked.borrow().len(), 1 + SCHEMA_REFERENCES_MAX);
}

#[test]
fn binary_numbers_cost_few_requests() {
    let table = Table::default();
    let cache = Cache::default();
    let decoder = Decoder::new(table.registry(), &cache);
    assert_eq!(decoded(&decoder, &7_i64.to_be_bytes()), None);
    for number in 1..100_i64 {
        assert!(decoded(&decoder, &(number << 24).to_be_bytes()).unwrap().is_err());
    }
    assert_eq!(table.asked.borrow().len(), REGISTRY_MISSES_MAX);
}

#[test]
fn unknown_ids_push_no_schema_out_of_the_cache() {
    let mut table = Table::default();
    let cache = Cache::default();
    table.add_record(1, "A", &[]);
    let last = 2 * SCHEMA_CACHE_ENTRIES_MAX as u32;
    for id in (1..=last).chain([1, last, 2]) {
        let json = decoded(&Decoder::new(table.registry(), &cache), &wire::frame(id, b""));
        assert_eq!(json.unwrap().is_ok(), id == 1);
    }
    let count = |path: &str| table.asked.borrow().iter().filter(|asked| *asked == path).count();
    assert_eq!([count("/schemas/ids/1"), count("/schemas/ids/2")], [1, 2]);
}

#[test]
fn a_registry_without_a_list_of_schemas_is_asked_for_each_subject() {
    let mut table = Table::default();
    let references = json!([{ "name": "C", "subject": "c", "version": 1 }]);
    let version = json!({
        "subject": ":.t:a/b", "version": 2, "id": 5, "schema": "\"C\"", "references": references,
    });
    table.answers.insert("/subjects".into(), json!(["gone", ":.t:a/b"]));
    table.answers.insert("/subjects/%3A.t%3Aa%2Fb/versions/latest".into(), version);
    let latest = table.registry().latest_versions().unwrap();
    assert_eq!(Vec::from_iter(latest.iter().map(|version| version.id)), [5]);
    assert_eq!(latest[0].document.references[0].subject, ":.t:c");
    assert!(table.registry().version("gone", Which::Latest).unwrap_err().is_not_found());
}

#[test]
fn answers_of_other_servers_become_one_harmless_line() {
    let read = |status, body: &str| read_answer::<Vec<i32>>(Ok((status, body.into()))).unwrap_err();
    let proxy = read(502, "<html>");
    assert!(proxy.may_pass());
    assert_eq!(proxy.to_string(), "Bad Gateway (error 502 of the registry)");
    let odd = read(422, r#"{"error_code":42201,"message":"a\nb\u001b."}"#);
    assert_eq!(odd.to_string(), "a b? (error 42201 of the registry)");
    assert!(matches!(read(200, "<html>"), Failure::Unusable(_)));
}

#[test]
fn the_end_of_the_last_line_makes_no_difference() {
    assert_eq!(diff::unified("a\nb", "a\nb\n"), "");
    let lines = [(' ', "a"), ('-', "b"), ('+', "c")].map(|(sign, line)| (sign, line.to_owned()));
    assert_eq!(diff::lines("a\nb", "a\nc\n"), lines);
}
