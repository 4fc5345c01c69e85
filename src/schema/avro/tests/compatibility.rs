//! Tests of which schemas can read which, and of the words for those that can't.

use super::{chain, on_small_stack, record, schema};
use crate::avro::AvroSchema;
use crate::limits::DIFFERENCES_MAX;
use crate::terms::Policy;

/// Each difference as its rule and its path.
fn found(reader: &AvroSchema, writer: &AvroSchema) -> Vec<String> {
    let differences = reader.can_read(writer, Policy::default());
    differences.iter().map(|one| format!("{} {}", one.rule, one.path).trim().into()).collect()
}

fn differences(reader: &str, writer: &str) -> Vec<String> {
    found(&schema(reader), &schema(writer))
}

fn with(definition: &str, attributes: &str) -> String {
    format!("{{{attributes},{}", &definition[1..])
}

#[test]
fn primitives_are_promoted() {
    let all = ["null", "boolean", "int", "long", "float", "double", "string", "bytes"];
    let promotions = "long<int float<int float<long double<int double<long double<float \
        string<bytes bytes<string";
    for reader in all {
        for writer in all {
            let may = reader == writer || promotions.contains(&format!("{reader}<{writer}"));
            let found = differences(&format!("'{reader}'"), &format!("'{writer}'"));
            assert_eq!(
                found,
                if may { vec![] } else { vec!["TYPE_MISMATCH"] },
                "{reader} {writer}"
            );
        }
    }
}

#[test]
fn each_rule_has_its_boundary() {
    let old = record("a.R", &["x: 'int'"]);
    let renamed = record("a.S", &["x: 'int'"]);
    let fixed = |size| format!("{{'type':'fixed','name':'F','size':{size}}}");
    let symbols = |symbols| format!("{{'type':'enum','name':'E','symbols':[{symbols}]}}");
    let decimal =
        |scale| format!("{{'type':'bytes','logicalType':'decimal','precision':9,'scale':{scale}}}");
    let list = |value| record("L", &[&format!("v: '{value}'"), "next: ['null','L']"]);
    for (reader, writer, expected) in [
        (record("b.R", &["x: 'long'", "y: 'int','default':1"]), old.clone(), ""),
        (record("a.R", &["y: 'int'"]), old.clone(), "READER_FIELD_MISSING_DEFAULT_VALUE y"),
        (record("a.R", &["y: 'int','aliases':['x']"]), old.clone(), ""),
        (record("a.R", &["x: 'int','aliases':['x']"]), old.clone(), "AMBIGUOUS_FIELD_ALIAS x"),
        (renamed.clone(), old.clone(), "NAME_MISMATCH"),
        (with(&renamed, "'aliases':['R']"), old.clone(), ""),
        (with(&renamed, "'aliases':['b.R']"), old.clone(), "NAME_MISMATCH"),
        (fixed(2), fixed(2), ""),
        (fixed(2), fixed(3), "FIXED_SIZE_MISMATCH"),
        (symbols("'B','A'"), symbols("'A'"), ""),
        (symbols("'A'"), symbols("'B','A'"), "MISSING_ENUM_SYMBOLS"),
        (with(&symbols("'A'"), "'default':'A'"), symbols("'B','A'"), ""),
        ("['null','long']".into(), "'int'".into(), ""),
        ("'long'".into(), "['int','long']".into(), ""),
        ("'long'".into(), "['null','long']".into(), "TYPE_MISMATCH"),
        ("['null','long']".into(), "['string','int']".into(), "MISSING_UNION_BRANCH"),
        (decimal(2), decimal(3), ""),
        (list("long"), list("int"), ""),
        (list("int"), list("long"), "TYPE_MISMATCH v"),
    ] {
        assert_eq!(differences(&reader, &writer).join(", "), expected, "{reader} from {writer}");
    }
}

#[test]
fn a_difference_names_the_field_inside_unions_arrays_and_maps() {
    let order = |fields: &[&str]| {
        let lines = format!("{{'type':'array','items':{}}}", record("Line", fields));
        let by_shop = format!("lines: ['null',{{'type':'map','values':{lines}}}]");
        schema(&record("Order", &[&by_shop, "gift: 'Line'"]))
    };
    let new = order(&["price: 'int'", "tax: 'int'"]);
    let old = order(&["price: 'double'"]);
    let words = new.can_read(&old, Policy::default()).into_iter().map(|one| one.words);
    assert_eq!(
        words.collect::<Vec<_>>(),
        [
            "in the field lines{}[].price, the reader's int can't read the writer's double: keep \
             the type, give the reader a union of both, or add a new field with a default",
            "the reader's field lines{}[].tax has no default, and the writer's record Line lacks \
             it: give the field a default, or an alias if it was renamed"
        ]
    );
}

#[test]
fn equal_faults_of_several_fields_are_each_named_up_to_a_limit() {
    let wide = |of_type| {
        record("R", &Vec::from_iter((0..500).map(|number| format!("f{number}: '{of_type}'"))))
    };
    let found = differences(&wide("int"), &wide("long"));
    assert_eq!((found.len(), &*found[1]), (DIFFERENCES_MAX, "TYPE_MISMATCH f1"));
}

#[test]
fn a_union_of_hundreds_of_records_is_compared() {
    let events = |count| {
        let fields: Vec<_> = (0..10).map(|number| format!("f{number}: 'int'")).collect();
        let records = (0..count).map(|number| record(&format!("E{number}"), &fields));
        schema(&format!("[{}]", records.collect::<Vec<_>>().join(",")))
    };
    let new = events(601);
    let old = events(600);
    assert_eq!(found(&new, &old), [""; 0]);
    assert_eq!(found(&old, &new), ["MISSING_UNION_BRANCH"]);
    let too_many = events(1400);
    assert_eq!(found(&too_many, &too_many), ["TOO_COMPLEX"]);
}

#[test]
fn long_chains_take_neither_much_time_nor_much_stack() {
    on_small_stack(|| {
        let doubling = |count, last| {
            chain(count, last, |next| vec![format!("a: {next}"), format!("b: {next}")])
        };
        let found_deep = found(&doubling(300, "'int'"), &doubling(300, "'long'"));
        assert_eq!(found_deep.len(), 2);
        assert!(found_deep[1].starts_with("TYPE_MISMATCH …") && found_deep[1].ends_with("a.a.b"));
        let endless = doubling(3000, "'int'");
        assert_eq!(found(&endless, &endless), ["TOO_COMPLEX"]);
    });
}
