//! The verdicts on changes of a schema.

use super::{ANNOTATED, LEGACY, ORDER, proto3, schema, with_references};
use crate::limits::DIFFERENCES_MAX;
use crate::protobuf::ProtobufSchema;
use crate::terms::Policy;

const OTHERS: &str = "message B {} message C {} enum E { E0 = 0; } enum F { F0 = 0; }";

fn rules(reader: &ProtobufSchema, writer: &ProtobufSchema) -> String {
    let found = reader.can_read(writer, Policy::default());
    Vec::from_iter(found.iter().map(|difference| difference.rule)).join(" ")
}

/// Checks pairs of a message's body: the reader's, the writer's, and the rules that are broken.
#[track_caller]
fn assert_verdicts(syntax: &str, cases: &[(&str, &str, &str)]) {
    let parse = |body| schema(&format!("syntax = '{syntax}'; message A {{ {body} }} {OTHERS}"));
    for (reader, writer, expected) in cases {
        assert_eq!(rules(&parse(reader), &parse(writer)), *expected, "{reader} from {writer}");
    }
}

#[test]
fn a_schema_reads_itself() {
    for text in [ORDER, LEGACY, ANNOTATED] {
        assert_eq!(rules(&schema(text), &schema(text)), "");
    }
}

#[test]
fn a_type_may_change_within_its_class() {
    let classes = "int32 int64 uint32 uint64 bool E F,sint32 sint64,fixed32 sfixed32,\
         fixed64 sfixed64,string bytes,float,double,B,C";
    let mut schemas = Vec::new();
    for class in classes.split(',') {
        for kind in class.split(' ') {
            schemas.push((class, kind, proto3(&format!("message A {{ {kind} a = 1; }} {OTHERS}"))));
        }
    }
    for (class, kind, reader) in &schemas {
        for (other_class, other_kind, writer) in &schemas {
            let is_allowed = rules(reader, writer).is_empty();
            assert_eq!(is_allowed, class == other_class, "{kind} from {other_kind}");
        }
    }
}

#[test]
fn fields_and_maps() {
    assert_verdicts(
        "proto3",
        &[
            ("int32 a = 1; B b = 2;", "int32 a = 1;", ""),
            ("int32 a = 1;", "int32 a = 1; map<int32, B> b = 2; enum G { G0 = 0; }", ""),
            ("map<int64, B> renamed = 1;", "map<int32, B> a = 1;", ""),
            ("float a = 1;", "int32 a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
            ("bytes a = 1;", "B a = 1;", "FIELD_KIND_CHANGED"),
            ("C a = 1;", "B a = 1;", "FIELD_NAMED_TYPE_CHANGED"),
            ("map<string, B> a = 1;", "map<int32, B> a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
            ("map<int32, C> a = 1;", "map<int32, B> a = 1;", "FIELD_NAMED_TYPE_CHANGED"),
            ("repeated B a = 1;", "map<int32, B> a = 1;", "FIELD_KIND_CHANGED"),
            ("repeated int32 a = 1;", "int32 a = 1;", ""),
            ("int32 a = 1;", "repeated int32 a = 1;", "FIELD_NUMERIC_LABEL_CHANGED"),
            ("repeated int32 a = 1;", "optional int32 a = 1;", "FIELD_NUMERIC_LABEL_CHANGED"),
            ("repeated string a = 1;", "optional string a = 1;", ""),
            ("message D {} message G {}", "message G {}", ""),
            ("", "message D { message G {} }", "MESSAGE_REMOVED"),
        ],
    );
}

#[test]
fn required_fields_and_groups() {
    assert_verdicts(
        "proto2",
        &[
            ("required B a = 1;", "", "REQUIRED_FIELD_ADDED"),
            ("required B a = 1;", "optional B a = 1;", "REQUIRED_FIELD_ADDED"),
            ("", "required B a = 1;", "REQUIRED_FIELD_REMOVED"),
            ("optional B a = 1;", "required B a = 1;", ""),
            ("optional E a = 1;", "required E a = 1;", "FIELD_NUMERIC_LABEL_CHANGED"),
            ("optional G g = 1; message G {}", "optional group G = 1 {}", "FIELD_KIND_CHANGED"),
        ],
    );
}

#[test]
fn oneofs() {
    let both = "oneof o { B a = 1; B b = 2; }";
    let one_outside = "oneof o { B a = 1; } B b = 2;";
    assert_verdicts(
        "proto3",
        &[
            (both, "oneof o { B a = 1; }", ""),
            (both, "B a = 1;", ""),
            (both, "oneof renamed { B a = 1; B b = 2; }", ""),
            (one_outside, both, ""),
            ("", both, ""),
            ("", "optional int32 a = 1;", ""),
            ("oneof o { B a = 1; }", both, "ONEOF_FIELD_REMOVED"),
            ("oneof renamed { B a = 1; }", both, "ONEOF_FIELD_REMOVED"),
            ("oneof o { B c = 3; }", "oneof o { B a = 1; }", "ONEOF_FIELD_REMOVED"),
            (both, "B a = 1; optional B b = 2;", "MULTIPLE_FIELDS_MOVED_TO_ONEOF"),
            (both, "oneof p { B a = 1; } oneof q { B b = 2; }", "MULTIPLE_FIELDS_MOVED_TO_ONEOF"),
            (both, one_outside, "FIELD_MOVED_TO_EXISTING_ONEOF"),
        ],
    );
}

#[test]
fn imported_messages_count_where_they_are_used() {
    let importing = |library| {
        let text = "import 'lib'; message A { map<int32, Used> used = 1; }";
        with_references(text, &[("lib", library)]).unwrap()
    };
    let writer = importing("message Used { optional int32 id = 1; } message Unused {}");
    assert_eq!(rules(&importing("message Used { optional int64 id = 1; }"), &writer), "");
    let reader = importing("message Used { optional string key = 1; }");
    let [found] = &reader.can_read(&writer, Policy::default())[..] else { panic!("not one") };
    assert_eq!(found.path, "Used.key");
    assert_eq!(
        found.words,
        "the field key = 1 has the type string for the reader and int32 for the writer, which \
         can't be read as each other: keep the type, or add a field with a new number"
    );
}

#[test]
fn another_package_is_one_difference_and_others_are_limited() {
    let many = String::from_iter((0..150).map(|number| format!("message M{number} {{}}")));
    assert_eq!(rules(&proto3("package b;"), &proto3(&many)), "PACKAGE_CHANGED");
    assert_eq!(proto3("").can_read(&proto3(&many), Policy::default()).len(), DIFFERENCES_MAX);
}
