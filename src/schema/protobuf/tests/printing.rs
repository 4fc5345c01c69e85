//! The text that is printed from a descriptor.

use proptest::prelude::*;

use super::{ANNOTATED, LEGACY, ORDER, assert_refused, changed_descriptor, schema, seeded};

/// Sends a text's descriptor as Python does, and returns the text that is stored.
#[track_caller]
fn printed(text: &str) -> String {
    let original = schema(text);
    let stored = schema(&original.serialized().unwrap()).stored_text(false);
    assert!(schema(&stored).file == original.file, "{text}\nis printed as\n{stored}");
    stored
}

#[test]
fn the_text_is_laid_out_for_people() {
    let text = "syntax='proto3';package p;import 'confluent/meta.proto';option go_package='p';
        message A{reserved 7 to max;optional string s=1[(confluent.field_meta).tags='Ä\\n'];
        map<int32,B> m=2;message B{}oneof o{E e=3;}}enum E{Z=0;}
        service S{rpc F(stream A)returns(A);}";
    let expected = r#"syntax = "proto3";
package p;

import "confluent/meta.proto";

option go_package = "p";

message A {
  reserved 7 to max;

  optional string s = 1 [(confluent.field_meta) = { tags: "Ä\n" }];
  map<int32, .p.A.B> m = 2;

  oneof o {
    .p.E e = 3;
  }

  message B {
  }
}

enum E {
  Z = 0;
}

service S {
  rpc F(stream .p.A) returns (.p.A);
}
"#;
    assert_eq!(printed(text), expected);
    assert_eq!(schema(text).readable_text(), expected);
    assert_eq!(schema(text).stored_text(false), text);
    assert_eq!(schema(ORDER).readable_text(), ORDER, "comments are kept");
}

#[test]
fn all_shapes_survive() {
    assert!(printed(ORDER).contains(r#"reserved "customer", "_id";"#));
    assert!(printed(LEGACY).contains("repeated group Result = 2 [deprecated = true] {"));
    let annotated = printed(ANNOTATED);
    assert!(annotated.contains(r#"(.confluent.file_meta) = { doc: "Zahlungen für alle" }"#));
    assert!(annotated.contains(r#"rules) = { least: 0, one_of: "a", one_of: "bc" }"#));
    printed("message A { extensions 7 to 9,5[verification = UNVERIFIED]; }");
    printed("message A { option message_set_wire_format = true; extensions 4 to max; }");
}

#[test]
fn options_without_a_declaration_stay_as_written() {
    let text = "message A { optional int32 a = 1 [(rules).int32 = {gt:0}, packed = 'yes']; }";
    assert!(printed(text).contains(r#"[(rules).int32 = { gt : 0 }, packed = "yes"]"#));
    let repeated = "targets = TARGET_TYPE_FUTURE, targets = TARGET_TYPE_FILE";
    let text = format!("message A {{ optional int32 a = 1 [{repeated}]; }}");
    assert!(printed(&text).contains(repeated));
    // In a descriptor, such an option is only a number.
    let sent = changed_descriptor("message A {}", |file| file.options = vec![0xc0, 0x3c, 1]);
    assert_eq!(schema(&sent).canonical(false), schema("message A {}").canonical(false));
}

#[test]
fn entries_of_maps_in_another_order_keep_the_indexes() {
    let text = "message A { map<int32, A> one = 1; message B {} map<int32, A> two = 2; }";
    let sent = changed_descriptor(text, |file| file.messages[0].messages.reverse());
    let stored = schema(&schema(&sent).stored_text(false));
    assert_eq!(stored.from_json(b"{}", Some("A.B")).unwrap(), [4, 0, 2]);
    let content = stored.from_json(br#"{"two":{"1":{}}}"#, None).unwrap();
    assert_eq!(content, schema(text).from_json(br#"{"two":{"1":{}}}"#, None).unwrap());
}

#[test]
fn a_descriptor_cannot_add_to_its_text() {
    let text = "message A { optional bytes a = 1; }";
    let with_default = |value: &str| {
        changed_descriptor(text, |file| {
            file.messages[0].fields[0].default_value = Some(value.into())
        })
    };
    let added = with_default(r#""]; optional bytes b = 2 [default = ""#);
    assert_refused(&added, "no .proto text has this descriptor");
    assert_refused(&with_default("\\xé"), "printed as text");
    assert_refused(&with_default("\\777"), "printed as text");
    let named = changed_descriptor(text, |file| file.messages[0].name = "A {} message B".into());
    assert_refused(&named, "is no name");
}

/// The body of a message in proto2. Each `#` is to become a number of its own.
fn bodies() -> impl Strategy<Value = String> {
    let flat = prop::sample::select(vec![
        "optional int32 f# = #;",
        "map<string, Root> f# = #;",
        "enum E# { V# = 1; }",
        "extend Root { repeated string f# = #; }",
        "oneof o# { bool f# = #; Root f# = #; }",
    ]);
    flat.prop_map(String::from).prop_recursive(3, 30, 6, |members| {
        let around = prop::sample::select(vec![
            "@",
            "message M# { @ }",
            "repeated group G# = # { @ }",
            "oneof o# { bool f# = #; group G# = # { @ } group G# = # {} }",
            "extend Root { optional bool f# = #; optional group G# = # { @ } }",
        ]);
        (around, prop::collection::vec(members, 0..6))
            .prop_map(|(around, members)| around.replace('@', &members.join(" ")))
    })
}

proptest! {
    #![proptest_config(seeded(64))]

    #[test]
    fn nested_messages_keep_their_order(members in prop::collection::vec(bodies(), 1..5)) {
        let mut body = members.join(" ");
        for number in 1..=body.matches('#').count() {
            body = body.replacen('#', &number.to_string(), 1);
        }
        let root = "message Root { extensions 1 to max; }";
        let stored = printed(&format!("message A {{ {body} }} {root}"));
        prop_assert!(!stored.contains("map_entry"), "{stored}");
    }

    #[test]
    fn any_string_survives(letters: Vec<char>) {
        let value = String::from_iter(letters);
        printed(&format!("option go_package = \"{}\";", value.as_bytes().escape_ascii()));
    }
}
