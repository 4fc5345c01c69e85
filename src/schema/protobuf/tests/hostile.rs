//! Schemas and records that would make a library panic, overflow its stack, or run for hours.

use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use proptest::prelude::*;
use prost::encoding::WireType;

use super::{
    LEGACY, ORDER, assert_refused, changed_descriptor, in_base64, on_small_stack, proto3, schema,
    seeded, with_references,
};
use crate::limits::SCHEMA_PARTS_MAX;
use crate::protobuf::descriptor::{File, Message};
use crate::protobuf::encoding::Raw;
use crate::protobuf::limits::{BRACKETS_MAX, EXTENSIONS_MAX, RANGES_MAX, RECORD_DEPTH_MAX};

const NESTED_OPTION: &str = "import 'google/protobuf/descriptor.proto';
    message N { optional N n = 1; repeated int32 numbers = 2; }
    extend google.protobuf.FileOptions { optional N o = 1000; }";

/// Encodes bytes as a field with this number.
fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Raw { bytes, ..Raw::empty(number, WireType::LengthDelimited) }.encode(&mut out);
    out
}

/// An empty message in as many others as `depth` says, each time in the field 1.
fn nested(depth: usize) -> Vec<u8> {
    (0..depth).fold(Vec::new(), |inner, _| field(1, &inner))
}

fn numbered(count: usize, part: impl Fn(usize) -> String) -> String {
    (1..=count).map(part).collect()
}

#[test]
fn deep_schemas_fit_the_stack_or_are_refused() {
    on_small_stack(|| {
        let messages =
            |depth| "message M {".repeat(depth) + "map<int32, M> m = 1;" + &"}".repeat(depth);
        schema(&schema(&messages(31)).serialized().unwrap());
        assert_refused(&messages(32), "recursion limit");
        assert_refused(&messages(50_000), "brackets are open");
        let outermost = (0..200).fold(Message::default(), |inner, _| Message {
            messages: vec![inner],
            ..Message::default()
        });
        let file = File { messages: vec![outermost], ..File::default() };
        assert_refused(&in_base64(&file), "messages are nested");

        let option = |path: usize, depth: usize| {
            let path = ".n".repeat(path);
            let open = "n <".repeat(depth);
            let close = ">".repeat(depth);
            format!("{NESTED_OPTION} option (o){path} = {{ {open}{close} }};")
        };
        let deepest = schema(&option(7, BRACKETS_MAX - 1)).readable_text();
        assert_eq!(deepest.matches("n: {").count(), 7 + BRACKETS_MAX - 1);
        assert!(schema(&option(900, 0)).readable_text().contains(".n.n.n"));
        assert_refused(&option(0, BRACKETS_MAX), "brackets are open");
        assert_refused(&option(100_000, 0), "bytes of names");
        let sent =
            changed_descriptor(NESTED_OPTION, |file| file.options = field(1000, &nested(2000)));
        assert_refused(&sent, "brackets are open");
    });
}

#[test]
fn long_tokens_fit_the_stack() {
    on_small_stack(|| {
        let long = "é\\n'".repeat(10_000);
        let blank = " \t".repeat(20_000);
        schema(&format!(
            "import 'confluent/meta.proto'; // {long}\n /* {long} */ {blank}
            option (confluent.file_meta) = {{ doc: \"{long}\" }};"
        ));
        assert_refused(&format!("message \"{long}\""), "expected an identifier");
    });
}

#[test]
fn large_schemas_are_refused_before_they_are_parsed() {
    let empty_statements = ";".repeat(SCHEMA_PARTS_MAX);
    schema(&empty_statements);
    let why = with_references("import 'a';", &[("a", &empty_statements)]).err().unwrap();
    assert!(why.contains("more than 20000 parts"), "{why}");
    assert_refused(&BASE64_STANDARD.encode(field(4, b"").repeat(100_000)), "parts");
    let many_values = field(1000, &field(2, &[1; 300_000]));
    let long_name = NESTED_OPTION.replace("numbers", &"a".repeat(500));
    let sent = changed_descriptor(&long_name, |file| file.options = many_values);
    assert_refused(&sent, "as text, the schema and its references have");

    assert_refused(&format!("message {} {{}}", "A".repeat(513)), "more than 512 bytes");
    assert_refused(&format!("package {}a;", "a.".repeat(48)), "48 parts");
    let ranges = |count| numbered(count, |number| format!("{number} to {number}, ")) + "9999";
    assert_refused(&format!("message A {{ reserved {}; }}", ranges(RANGES_MAX)), "ranges");
    let copied = format!("extensions {} to max [(a) = '{}'];", ranges(500), "a".repeat(5000));
    assert_refused(&format!("message A {{ {copied} }}"), "parts");
    let fields = numbered(EXTENSIONS_MAX + 1, |number| format!("optional A a{number} = {number};"));
    let extended = format!("message A {{ extensions 1 to max; }} extend A {{ {fields} }}");
    assert_refused(&extended, "extensions: remove some");
}

#[test]
fn many_public_imports_take_no_exponential_time() {
    let import = |number| format!("import public '{number}';");
    let files =
        Vec::from_iter((1..=50).map(|number| (number.to_string(), numbered(number - 1, import))));
    let mut references = Vec::from_iter(files.iter().map(|(name, text)| (&name[..], &text[..])));
    references[0].1 = "message First {}";
    with_references("import '50'; message A { optional First first = 1; }", &references).unwrap();
}

#[test]
fn declarations_that_the_library_would_panic_at_are_refused() {
    for body in ["", "bytes key = 1; A value = 2;", "int32 key = 1; repeated A value = 2;"] {
        let text = format!("syntax = 'proto3'; message A {{ option map_entry = true; {body} }}");
        assert_refused(&text, "no proper entry of a map");
    }
    let twice = "extend google.protobuf.FileOptions { optional int32 p = 1000; } option (p) = 1;";
    assert_refused(&format!("{NESTED_OPTION} {twice}"), "with the number 1000");
    assert_refused(
        "syntax = 'proto3'; package google.protobuf; message EnumOptions { repeated bool a = 2; }
        enum E { option allow_alias = true; A = 0; B = 0; }",
        "belongs to descriptor.proto",
    );
    proto3("package google.protobuf; message FileOptions { int32 a = 1; } option a = 5;");
    let in_oneof =
        changed_descriptor(ORDER, |file| file.messages[1].fields[0].oneof_index = Some(0));
    assert_refused(&in_oneof, "can't be in its oneof");
    let public = changed_descriptor(ORDER, |file| file.public_imports = vec![-1]);
    assert_refused(&public, "is damaged");
}

#[test]
fn deep_records_fit_the_stack_or_are_refused() {
    on_small_stack(|| {
        let list = proto3("message A { repeated A a = 1; }");
        let content = |depth| [vec![0], nested(depth)].concat();
        let json = list.to_json(&content(RECORD_DEPTH_MAX - 1)).unwrap();
        assert_eq!(list.from_json(&json, None), Ok(content(RECORD_DEPTH_MAX - 1)));
        let deeper = [br#"{"a":["#, &json[..], b"]}"].concat();
        assert_eq!(list.from_json(&deeper, None), Err(list.check(&content(100)).unwrap_err()));

        let groups = schema("message A { optional group G = 1 { optional A a = 2; } }");
        assert!(groups.check(&[&[0][..], &[0x0b; 50_000], &[0x0c; 50_000]].concat()).is_err());

        let shop = schema(ORDER);
        let url = field(1, b"x/google.protobuf.Any");
        let any = (0..1000).fold(Vec::new(), |inner, _| [url.clone(), field(2, &inner)].concat());
        let content = [vec![2, 4], field(7, &any)].concat();
        let json = shop.to_json(&content).unwrap();
        assert!(shop.from_json(&json, Some("WellKnown")) == Ok(content));
        let lists = format!(r#"{{"value":{}{}}}"#, "[".repeat(2000), "]".repeat(2000));
        let found = shop.from_json(lists.as_bytes(), Some("WellKnown")).unwrap_err();
        assert_eq!(found.why, "more than 100 messages are nested");
    });
}

#[test]
fn long_names_do_not_make_endless_json() {
    let name = "A".repeat(500);
    let list = proto3(&format!("message M {{ repeated E e = 1; }} enum E {{ {name} = 0; }}"));
    let found = list.to_json(&[vec![0], field(1, &[0; 40_000])].concat()).unwrap_err();
    assert!(found.why.starts_with("the JSON has more than"), "{found}");
}

/// Whatever is accepted must be stored in a form that is accepted again, with the same id.
fn refused_or_stable(text: &str) {
    let Ok(parsed) = with_references(text, &[]) else { return };
    for form in [parsed.stored_text(false), parsed.readable_text()] {
        assert!(schema(&form).canonical(true) == parsed.canonical(true), "{text}\n{form}");
    }
}

const WITH_OPTIONS: &str = "syntax = 'proto3'; option (a).b = { c: [1, -2.5] d < e: 'f' > };
    message A { reserved 'r'; map<int32, E> m = 1 [deprecated = true]; optional A o = 2;
        oneof c { string s = 3 [json_name = 'x']; } }
    enum E { option allow_alias = true; Y = 0; Z = 0; } service S { rpc F(A) returns (stream A); }";

proptest! {
    #![proptest_config(seeded(400))]

    #[test]
    fn a_damaged_descriptor_is_refused_or_stable(
        sample in 0..2_usize,
        place: prop::sample::Index,
        byte in 0..20_u8,
    ) {
        static FILES: LazyLock<[Vec<u8>; 2]> =
            LazyLock::new(|| [LEGACY, WITH_OPTIONS].map(|text| schema(text).canonical(false)));
        let mut bytes = FILES[sample].clone();
        *place.get_mut(&mut bytes) = byte;
        refused_or_stable(&BASE64_STANDARD.encode(bytes));
    }

    #[test]
    fn a_damaged_text_is_refused_or_stable(
        text in prop::sample::select(vec![LEGACY, WITH_OPTIONS]),
        from: prop::sample::Index,
        to: prop::sample::Index,
    ) {
        let mut words = Vec::from_iter(text.split(' '));
        *to.get_mut(&mut words) = *from.get(&words);
        refused_or_stable(&words.join(" "));
    }
}
