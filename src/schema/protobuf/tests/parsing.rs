//! What is accepted, how imports are found, and which schemas get one id.

use super::{ORDER, assert_refused, changed_descriptor, proto3, schema, with_references};
use crate::protobuf::descriptor::camel_case;

#[test]
fn a_refusal_names_the_line() {
    let start = "syntax = 'proto3';\n/* ä\n*/ message A {\n";
    for (rest, words) in [
        ("  Missing a = 1;\n}", "line 4: name 'Missing' is not defined"),
        ("  int32 a = 1\n}", "line 5: expected ';' or '[', but found '}'"),
        ("  int32 a = 1;\n  int32 b = 1;\n}", "line 5: field number '1' is already used"),
        ("  int32 größe = 1;\n}", "line 4: 'ö' may only be in a string or a comment"),
        ("  reserved 'a;\n}", "line 4: a string has no end"),
        ("  /* \n}", "line 4: a comment has no end"),
        ("  int32 a = 1 ];\n}", "line 4: this ] has no bracket to close"),
        ("  reserved 1 to 5, 5;\n}", "the range from 5 in A is empty or overlaps another"),
    ] {
        assert_refused(&format!("{start}{rest}"), words);
    }
    assert_refused("enum E { A = 1; } message M { optional E e = 1 [default = B]; }", "default of");
    assert_refused("enum E { A = 1; B = 1; }", "enum number '1' has already been used");
}

#[test]
fn other_things_than_proto2_and_proto3_are_refused() {
    assert_refused("// New.\nedition = '2023';", "editions aren't supported");
    let with_syntax = |syntax: &str| changed_descriptor(ORDER, |file| file.syntax = syntax.into());
    assert_refused(&with_syntax("editions"), "editions aren't supported");
    assert_refused(&with_syntax("proto4"), "the syntax proto4 is unknown");
    for text in ["", " \n", "nonsense", "AAAA"] {
        assert_refused(text, "neither .proto text nor a FileDescriptorProto");
    }
    assert_refused(r#"{"type": "string"}"#, "line 1: expected 'enum'");
}

#[test]
fn only_references_and_built_in_files_are_imported() {
    for name in ["Cargo.toml", "other.proto", "google/type/none.proto"] {
        assert_refused(&format!("import '{name}';"), "register that file, and add a reference");
    }
    let built_in = proto3(
        "import 'google/type/color.proto'; import 'confluent/types/decimal.proto';
        message A { google.type.Color color = 1; confluent.type.Decimal amount = 2; }",
    );
    let json = br#"{"color":{"alpha":0.5},"amount":{"scale":2}}"#;
    assert_eq!(built_in.to_json(&built_in.from_json(json, None).unwrap()).unwrap(), json);
}

#[test]
fn references_may_be_text_or_descriptors() {
    let user = "import 'b.proto'; message A { optional lib.B b = 1; }";
    let text = "package lib; message B { required int32 id = 1; }";
    for form in [text.into(), schema(text).serialized().unwrap()] {
        let linked = with_references(user, &[("unused", "?"), ("b.proto", &form)]).unwrap();
        assert_eq!(linked.check(b"\0\x0a\0").unwrap_err().path, "b.id");
    }
    let why = with_references(user, &[("b.proto", "\nmessage {}")]).err().unwrap();
    assert!(why.starts_with("in the import \"b.proto\", line 2: "), "{why}");
}

#[test]
fn only_public_imports_are_passed_on() {
    let user = "import 'a'; message M { optional D d = 1; }";
    let chain = |last| {
        let others = [("b", "import public 'c';"), ("a", "import public 'b';")];
        with_references(user, &[("d", "message D {}"), ("c", last), others[0], others[1]])
    };
    assert!(chain("import public 'd';").is_ok());
    assert!(chain("import 'd';").err().unwrap().contains("'D' is not defined"));
    assert!(chain("import public 'a';").err().unwrap().contains("leads back here"));
}

#[test]
fn older_clients_can_register_the_built_in_files() {
    let name = "google/protobuf/descriptor.proto";
    let sent = super::in_base64(&crate::protobuf::builtin::open(name).unwrap().file);
    let stored = schema(&sent).stored_text(false);
    let user = "import 'confluent/meta.proto'; option (confluent.file_meta).doc = 'Hi';";
    let linked = with_references(user, &[(name, &stored)]).unwrap();
    assert_eq!(linked.canonical(false), schema(user).canonical(false));
}

#[test]
fn spelling_makes_no_new_schema() {
    let canonical = |text: &str| proto3(text).canonical(false);
    let plain = canonical("package p; message A { A next_one = 1; map<int32, A> all = 2; }");
    for same in [
        "package p;\n// A comment.\nmessage A {.p.A next_one=0x1;;map<int32,p.A>all=2;}",
        "package p; message A { A next_one = 1 [json_name = 'nextOne']; map<int32, A> all = 2; }",
        // This is how Confluent's client for Java prints a map.
        "package p; message A { A next_one = 1; repeated .p.A.AllEntry all = 2;
            message AllEntry { option map_entry = true; int32 key = 1; .p.A value = 2; } }",
    ] {
        assert_eq!(canonical(same), plain, "{same}");
    }
    for other in [
        "package p; message A { A next_two = 1; map<int32, A> all = 2; }",
        "package p; message A { optional A next_one = 1; map<int32, A> all = 2; }",
        "package p; message A { A next_one = 1 [deprecated = true]; map<int32, A> all = 2; }",
        "package p; message A { A next_one = 1 [(any) = 1]; map<int32, A> all = 2; }",
        "package p; message A { map<int32, A> all = 2; A next_one = 1; }",
    ] {
        assert_ne!(canonical(other), plain, "{other}");
    }
    assert_eq!(schema("\u{feff}message A {}").canonical(false), {
        schema("syntax = 'proto2'; message A {}").canonical(false)
    });
}

#[test]
fn a_descriptor_gets_the_id_of_its_text() {
    let sent = changed_descriptor(ORDER, |file| {
        file.name = "shop/order.proto".into();
        file.each_field(|_, field| {
            if field.json_name.is_empty() {
                field.json_name = camel_case(&field.name);
            }
        });
    });
    assert_eq!(schema(&sent).canonical(false), schema(ORDER).canonical(false));
}

#[test]
fn normalizing_sorts_all_but_messages_and_defaults() {
    let one = proto3(
        "import public 'google/type/date.proto'; import 'google/type/money.proto';
        message A { reserved 8, 9; map<int32, A> m = 1; map<int32, A> n = 2; optional int32 o = 3;
            oneof p { int32 q = 4; int32 r = 5; } oneof s { int32 t = 6; } }
        enum E { Z = 0; X = 1; Y = 2; } enum F { W = 0; }",
    );
    let other = proto3(
        "import 'google/type/money.proto'; import public 'google/type/date.proto';
        enum F { W = 0; } enum E { Z = 0; Y = 2; X = 1; }
        message A { oneof s { int32 t = 6; } oneof p { int32 r = 5; int32 q = 4; }
            optional int32 o = 3; map<int32, A> n = 2; map<int32, A> m = 1; reserved 9, 8; }",
    );
    assert_ne!(one.canonical(false), other.canonical(false));
    assert_eq!(one.canonical(true), other.canonical(true));
    for (one, other) in [
        ("message A {} message B {}", "message B {} message A {}"),
        ("enum E { A = 1; B = 2; }", "enum E { B = 2; A = 1; }"),
        (
            "message A { map<int32, A> m = 1; message B {} }",
            "message A { message B {} map<int32, A> m = 1; }",
        ),
    ] {
        assert_ne!(schema(one).canonical(true), schema(other).canonical(true), "{one}");
    }
}
