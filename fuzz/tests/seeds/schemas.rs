//! Valid schemas, content and records of the registry to begin from.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hutong_fuzz::{EXAMPLES, Example, SEPARATOR};
use hutong_schema::{Format, Schema};

fn parsed(example: &Example) -> Schema {
    Schema::parse(example.format, example.text, &[]).expect("it is valid")
}

fn encoded(example: &Example) -> Vec<u8> {
    parsed(example).from_json(example.json.as_bytes(), None).expect("it fits")
}

/// A format's example with itself to compare, a short schema, and one that needs a reference.
pub fn texts(format: Format) -> Vec<Vec<u8>> {
    let example = EXAMPLES.iter().find(|example| example.format == format).expect("each has one");
    let text = example.text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (short, referring) = match format {
        Format::Avro => (r#"["int",{"type":"array","items":"null"}]"#, r#"["n.R","n.E"]"#),
        Format::Protobuf => (
            "message A { required float a = 1 [default = -inf]; extensions 5 to max; }",
            r#"import "other"; message A { optional n.R r = 1; }"#,
        ),
        Format::Json => (r#"{"items":[{"maximum":1e3},true]}"#, r#"{"$ref":"other"}"#),
    };
    let content = encoded(example);
    let pairs = [(&*text, &*text), (&text, ""), (short, short), (referring, &text)];
    let seed =
        |(one, other): (&str, &str)| [one.as_bytes(), other.as_bytes(), &content].join(&SEPARATOR);
    let descriptor = parsed(example).serialized().map(|text| BASE64_STANDARD.decode(text));
    pairs.into_iter().map(seed).chain(descriptor.map(|bytes| bytes.expect("Base64"))).collect()
}

/// The content and the JSON of each example, behind its index.
pub fn content() -> Vec<Vec<u8>> {
    let both = |(index, example): (u8, &Example)| {
        [&encoded(example), example.json.as_bytes()].map(|bytes| [&[index], bytes].concat())
    };
    (0..).zip(&EXAMPLES).flat_map(both).collect()
}

/// Two versions of which one refers to the other, settings, and each kind of deletion.
pub fn registry_records() -> Vec<Vec<u8>> {
    let lines = [
        r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#,
        r#"{"subject":"s","version":1,"id":1,"schema":"\"int\"","deleted":false}"#,
        r#"{"keytype":"SCHEMA","subject":"s","version":2,"magic":1,"seq":1}"#,
        concat!(
            r#"{"subject":"s","version":2,"id":2,"schemaType":"JSON","schema":"{}","#,
            r#""references":[{"name":"a","subject":"s","version":1}]}"#
        ),
        r#"{"keytype":"CONFIG","subject":"s","magic":0}"#,
        r#"{"compatibilityLevel":"FULL"}"#,
        r#"{"keytype":"MODE","subject":null,"magic":0}"#,
        r#"{"mode":"IMPORT"}"#,
        r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#,
        r#"{"subject":"s","version":1}"#,
        r#"{"keytype":"CLEAR_SUBJECT","subject":"s","magic":0}"#,
        r#"{"subject":"s"}"#,
        r#"{"keytype":"SCHEMA","subject":"s","version":2,"magic":1}"#,
        "",
    ];
    [4, 10, lines.len()].map(|count| lines[..count].join("\n").into_bytes()).into()
}
