//! Checking records, and converting them to and from JSON.

use std::sync::LazyLock;

use proptest::prelude::*;

use super::{LEGACY, ORDER, proto3, schema, seeded};
use crate::protobuf::ProtobufSchema;

static SHOP: LazyLock<ProtobufSchema> = LazyLock::new(|| schema(ORDER));
static EVENTS: LazyLock<ProtobufSchema> = LazyLock::new(|| schema(LEGACY));

/// JSON in the spelling of `to_json`, with its schema and its message.
static SAMPLES: [(&LazyLock<ProtobufSchema>, &str, &str); 5] = [
    (
        &SHOP,
        "Order",
        r#"{"orderId":"-1","tags":{"b":"","a":"ü\n"},"items":[{},{"SKU":"x","discounts":[{"share":
        0.1}]}],"byLine":{"-3":{}},"note":"","cash":false,"state":"PAID","Rank":0,"states":{"true":
        "CANCELLED","false":77},"replaces":{"voucher":{"code":"+/8="}}}"#,
    ),
    (
        &SHOP,
        "shop.v1.Scalars",
        r#"{"aDouble":-0.0,"aFloat":3.4028235e+38,"anInt32":-2147483648,"anInt64":
        "-9223372036854775808","aUint32":4294967295,"aUint64":"18446744073709551615","aSint32":-1,
        "aSint64":"9223372036854775807","aFixed32":4294967295,"aFixed64":"1","anSfixed32":-5,
        "anSfixed64":"-5","aBool":true,"packed":["0","-1"],"floats":["NaN","-Infinity"],"unpacked":
        ["0"],"states":["NEW"],"id":"a","ID":"b"}"#,
    ),
    (
        &SHOP,
        "WellKnown",
        r#"{"time":"1969-12-31T23:59:59.500Z","span":"-0.000001s","mask":"id,a.zipCode","object":
        {"z":[null,1.5,"",false,{}]},"value":null,"list":[],"any":{"@type":"x/shop.v1.Order",
        "card":""},"empty":{},"big":"0","ratio":"Infinity","texts":["","a"],"blob":"","nothing":
        null,"values":{"7":null}}"#,
    ),
    (
        &SHOP,
        "WellKnown",
        r#"{"time":{"seconds":"1","nanos":-1},"span":{"seconds":"-9223372036854775808"},"mask":
        {"paths":["a,B"]},"any":{"@type":"x/google.protobuf.Any","value":{"@type":"x/other.Type",
        "@bytes":"CAE="}}}"#,
    ),
    (
        &EVENTS,
        "Event",
        r#"{"id":"0","result":[{"url":"","inner":{"level":"LOW"}}],"sensor":{},"levels":["LEAST"],
        "[trace]":{"hops":["a"]},"[marks]":[-1,1],"[Event.nested]":{"option":false}}"#,
    ),
];

fn json_of(schema: &ProtobufSchema, content: &[u8]) -> String {
    String::from_utf8(schema.to_json(content).unwrap()).unwrap()
}

fn encoded(json: &str, message: &str) -> Result<Vec<u8>, String> {
    let schema = if message.starts_with("Event") { &EVENTS } else { &SHOP };
    schema.from_json(json.as_bytes(), Some(message)).map_err(|why| why.to_string())
}

#[test]
fn json_comes_back_as_it_was() {
    for (schema, message, json) in SAMPLES {
        let content = schema.from_json(json.as_bytes(), Some(message)).unwrap();
        assert_eq!(schema.check(&content), Ok(()));
        assert_eq!(json_of(schema, &content), String::from_iter(json.split_whitespace()));
    }
}

#[test]
fn the_bytes_are_those_of_other_serializers() {
    let json = r#"{"state": 0, "tags": {"": ""}, "note": null, "order_id": 1.5e2, "Rank": "-1"}"#;
    let minus_one = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    let expected = [b"\0\x08\x96\x01\x12\x04\x0a\0\x12\0\x50", &minus_one[..]].concat();
    assert_eq!(encoded(json, "Order"), Ok(expected));
    let json = r#"{"packed": [-1, 1], "floats": [], "someBytes": "-_8"}"#;
    assert_eq!(
        encoded(json, "Scalars"),
        Ok(b"\x02\x02\x7a\x02\xfb\xff\x82\x01\x02\x01\x02".into())
    );
}

#[test]
fn indexes_name_a_message() {
    // Entries of maps have the positions 0 and 2 in `Order`.
    for (name, indexes) in [
        (".shop.v1.Order", &[0][..]),
        ("WellKnown", &[2, 4]),
        ("Order.Voucher", &[4, 0, 6]),
        ("Order.Item.Discount", &[6, 0, 2, 0]),
    ] {
        assert_eq!(encoded("{}", name).unwrap(), indexes);
        assert_eq!(json_of(&SHOP, indexes), "{}");
    }
    assert_eq!(json_of(&SHOP, b"\x02\0\x08\x01"), r#"{"orderId":"1"}"#);
    assert_eq!(json_of(&SHOP, b"\x04\0\x06\x0a\x01a"), r#"{"code":"YQ=="}"#);
    let as_java_counts = b"\x04\0\0\x10\x01";
    assert_eq!(json_of(&SHOP, as_java_counts), r#"{"count":1}"#);
    for (content, why) in [
        (&[][..], "the indexes of the message are missing"),
        (&[1], "the indexes of the message are missing"),
        (&[4, 0], "the indexes of the message are missing"),
        (&[2, 6], "the schema has no message with the index 3"),
        (&[4, 0, 4], "shop.v1.Order has no message with the index 2"),
    ] {
        assert!(SHOP.check(content).unwrap_err().why.starts_with(why), "{content:?}");
    }
    for name in ["None", "google.type.Money", "Order.TagsEntry"] {
        assert!(encoded("{}", name).unwrap_err().contains("name one like shop.v1.Order, "));
    }
    assert!(proto3("enum E { A = 0; }").from_json(b"{}", None).is_err());
}

#[test]
fn a_bad_record_is_refused_with_its_field() {
    // The group of an extension comes before `Event`, which thus has the index 2.
    let cases: [(&ProtobufSchema, &[u8], &str); 13] = [
        (&SHOP, b"\0\x68\x01", "shop.v1.Order has no field with the number 13"),
        (&SHOP, b"\0\x1a\0\x1a\x04\x1a\x02\x20\x01", "field items[1].price: google.type.Money has"),
        (&SHOP, b"\0\x0a\0", "field order_id: its type is int64, but the record has a string"),
        (&SHOP, b"\0\x2a\x01\xff", "field note: it is no UTF-8"),
        (&SHOP, b"\0\x2a\x05abc", "field note: it is cut off"),
        (&SHOP, b"\0\x12\x02\x18\x01", "field tags[0]: shop.v1.Order.TagsEntry has no field"),
        (&SHOP, b"\0\0", "the bytes are no Protobuf of the type shop.v1.Order"),
        (&SHOP, b"\x02\x02\x8a\x01\x03abc", "field floats: it is cut off"),
        (&EVENTS, b"\x02\x04", "field id: it is required, but missing"),
        (&EVENTS, b"\x02\x04\x08\0\x13\x14", "field result[0].url: it is required"),
        (&EVENTS, b"\x02\x04\x08\0\x13\x1c", "field result: it is cut off"),
        (&EVENTS, b"\x02\x04\x08\0\x32\x02\x01\x02", "field levels: the enum Level has no value 2"),
        (&EVENTS, b"\x04\x04\x0a", "field far: it is required"),
    ];
    for (schema, content, expected) in cases {
        let found = schema.check(content).unwrap_err();
        assert!(found.to_string().starts_with(expected), "{found}");
        assert_eq!(schema.to_json(content), Err(found));
    }
    let strict = schema("message A { map<int32, B> all = 1; } message B { required B b = 1; }");
    assert_eq!(strict.check(b"\0\x0a\0").unwrap_err().path, "all[0].value.b");
    assert_eq!(EVENTS.check(b"\x04\x04\x0a\xb0\x04\0"), Ok(()));
}

#[test]
fn repeated_occurrences_are_read_like_a_parser_does() {
    for (content, json) in [
        (&b"\0\x08\x01\x08\x02\x48\x01\x48\0"[..], r#"{"orderId":"2"}"#),
        (b"\0\x32\x03\x0a\x01a\x3a\0\x32\0", r#"{"voucher":{}}"#),
        (b"\0\x62\x02\x08\x01\x62\x02\x48\x01", r#"{"replaces":{"orderId":"1","state":"PAID"}}"#),
        (b"\0\x12\x03\x12\x01a\x12\x03\x12\x01b", r#"{"tags":{"":"b"}}"#),
        (b"\x02\x02\x80\x01\x02\x82\x01\x02\x04\x06", r#"{"packed":["1","2","3"]}"#),
    ] {
        assert_eq!(json_of(&SHOP, content), json);
    }
}

#[test]
fn bad_json_is_refused_with_its_field() {
    for (message, json, expected) in [
        ("Order", "{", "it is no JSON"),
        ("Order", "[]", "it must be an object, and not a list"),
        ("Order", r#"{"items":[{},{"cnt":1}]}"#, "items[1].cnt: shop.v1.Order.Item has no such"),
        ("Order", r#"{"items":[{"count":-1}]}"#, "items[0].count: it must be an integer from 0 to"),
        ("Order", r#"{"items":[null]}"#, "items[0]: it must be an object, and not null"),
        ("Order", r#"{"orderId":1.5}"#, "order_id: it must be an integer"),
        ("Order", r#"{"orderId":9007199254740993.0}"#, "order_id: it must be an integer"),
        ("Order", r#"{"orderId":1,"order_id":2}"#, "order_id: it is there twice"),
        ("Order", r#"{"card":"","cash":true}"#, "cash: it is in the oneof payment with card"),
        ("Order", r#"{"state":"OLD"}"#, "state: it must be a value of shop.v1.Order.State"),
        ("Order", r#"{"byLine":{"x":{}}}"#, "by_line[x]: it must be an integer"),
        ("Order", r#"{"byLine":{"1":{},"1e0":{}}}"#, "by_line[1e0]: the key is there twice"),
        ("Order", r#"{"note":5}"#, "note: it must be a string, and not 5"),
        ("Scalars", r#"{"aFloat":1e39}"#, "a_float: it must be a number in the range"),
        ("Scalars", r#"{"aBool":"true"}"#, "a_bool: it must be true or false"),
        ("Scalars", r#"{"someBytes":"?"}"#, "some_bytes: it must be a string in Base64"),
        ("WellKnown", r#"{"time":"today"}"#, "time: it must be a time such as"),
        ("WellKnown", r#"{"any":{"@type":"x/Y","a":1}}"#, "any: the schema doesn't import Y"),
        ("Event", r#"{"id":null}"#, "id: it is required"),
        ("Event", r#"{"id":1,"levels":[2]}"#, "levels[0]: the enum Level has no value 2"),
    ] {
        let found = encoded(json, message).unwrap_err();
        assert!(found.trim_start_matches("field ").starts_with(expected), "{found}");
    }
}

#[test]
fn odd_names_do_not_confuse_json() {
    let alike = schema("message A { optional int32 a_b = 1; optional int32 aB = 2; }");
    assert_eq!(json_of(&alike, b"\0\x08\x01\x10\x02"), r#"{"a_b":1,"aB":2}"#);
    assert_eq!(alike.from_json(br#"{"a_b":1,"aB":2}"#, None).unwrap(), b"\0\x08\x01\x10\x02");
    let own = proto3("package google.protobuf; message Int32Value { Int32Value value = 1; }");
    assert_eq!(json_of(&own, b"\0\x0a\0"), r#"{"value":{}}"#);
}

proptest! {
    #![proptest_config(seeded(2000))]

    #[test]
    fn a_damaged_record_is_refused_or_has_lossless_json(
        sample in 0..SAMPLES.len(),
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..3),
    ) {
        let (schema, message, json) = SAMPLES[sample];
        let mut content = schema.from_json(json.as_bytes(), Some(message)).unwrap();
        for (place, byte) in changes {
            // The indexes have at most 2 bytes, and stay.
            *place.get_mut(&mut content[2..]) = byte;
        }
        if let Ok(json) = schema.to_json(&content) {
            let again = schema.from_json(&json, Some(message)).unwrap();
            prop_assert_eq!(json_of(schema, &again), String::from_utf8(json).unwrap());
        }
    }

    #[test]
    fn damaged_json_is_refused_or_makes_a_good_record(
        sample in 0..SAMPLES.len(),
        place: prop::sample::Index,
        byte in prop::sample::select(&b"0123456789-.e aZ"[..]),
    ) {
        let (schema, message, json) = SAMPLES[sample];
        let mut json = json.as_bytes().to_vec();
        *place.get_mut(&mut json) = byte;
        if let Ok(content) = schema.from_json(&json, Some(message)) {
            prop_assert!(schema.to_json(&content).is_ok());
        }
    }

    #[test]
    fn floats_keep_their_bits(double: u64, float: u32) {
        prop_assume!(f64::from_bits(double).is_finite() && f32::from_bits(float).is_finite());
        let content =
            [&b"\x02\x02\x09"[..], &double.to_le_bytes(), b"\x15", &float.to_le_bytes()].concat();
        prop_assert_eq!(encoded(&json_of(&SHOP, &content), "Scalars"), Ok(content));
    }
}
