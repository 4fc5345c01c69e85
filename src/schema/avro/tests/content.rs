//! Tests of checking content, and of its way to JSON and back.

use hutong_protocol::kafka::varint::put_signed;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{chain, json, on_small_stack, record, schema};
use crate::avro::AvroSchema;
use crate::avro::limits::EMPTY_ITEMS_MAX;
use crate::limits::CONTENT_DEPTH_MAX;

const ALL_TYPES: &str = "{'type': 'record', 'name': 'Order', 'namespace': 'shop', 'fields': [
    {'name': 'id', 'type': 'long'},
    {'name': 'note', 'type': ['null', 'string'], 'default': null},
    {'name': 'state', 'type': {'type': 'enum', 'name': 'State', 'symbols': ['NEW', 'PAID']}},
    {'name': 'price', 'type':
        {'type': 'bytes', 'logicalType': 'decimal', 'precision': 9, 'scale': 2}},
    {'name': 'at', 'type': {'type': 'long', 'logicalType': 'timestamp-millis'}},
    {'name': 'tags', 'type': {'type': 'map', 'values': {'type': 'array', 'items': 'double'}}},
    {'name': 'hash', 'type': {'type': 'fixed', 'name': 'Hash', 'size': 2}},
    {'name': 'parent', 'type': ['null', 'Order']}]}";
const ORDER_JSON: &str = concat!(
    r"{'id':9007199254740993,'note':'胡同\n','state':'PAID','price':'-12.50',",
    "'at':1700000000000,'tags':{'a':[1.5]},'hash':'00ff','parent':null}"
);
/// The bytes that fastavro 1.14.0 writes for `ORDER_JSON`.
const ORDER: &[u8] = b"\x82\x80\x80\x80\x80\x80\x80\x20\x02\x0e\xe8\x83\xa1\xe5\x90\x8c\x0a\
    \x02\x04\xfb\x1e\x80\xa0\xab\xfe\xf9\x62\x02\x02\x61\x02\0\0\0\0\0\0\xf8\x3f\0\0\0\xff\0";

fn decoded(schema: &AvroSchema, content: &[u8]) -> String {
    match schema.to_json(content) {
        Ok(json) => String::from_utf8(json).unwrap().replace('"', "'"),
        Err(mismatch) => mismatch.to_string(),
    }
}

fn encoded(schema: &AvroSchema, text: &str) -> Result<Vec<u8>, String> {
    schema.from_json(json(text).as_bytes(), None).map_err(|mismatch| mismatch.to_string())
}

fn varint(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_signed(&mut bytes, number);
    bytes
}

fn logical(name: &str, of_type: &str) -> String {
    format!("{{'logicalType':'{name}','type':{of_type}}}")
}

#[test]
fn content_and_json_stand_for_each_other() {
    let money = "'fixed','name':'F','size':3,'precision':6,'scale':2";
    let uuid = "'01010101-0101-0101-0101-010101010101'";
    for (text, content, as_json) in [
        (ALL_TYPES, ORDER, ORDER_JSON),
        ("'null'", b"", "null"),
        ("'int'", b"\xff\xff\xff\xff\x0f", "-2147483648"),
        ("'float'", &0.1_f32.to_le_bytes(), "0.1"),
        ("'double'", &(-0.0_f64).to_le_bytes(), "-0.0"),
        ("'double'", &f64::NEG_INFINITY.to_le_bytes(), "'-inf'"),
        ("'float'", &f32::NAN.to_le_bytes(), "'NaN'"),
        ("'bytes'", b"\x02a", "'0261'"),
        ("'bytes'", &[0; 200], &format!("'{}'", "00".repeat(200))),
        (&logical("decimal", "'bytes','precision':3,'scale':3"), b"\x02\x05", "'0.005'"),
        (&logical("decimal", money), b"\xff\xff\xff", "'-0.01'"),
        (&logical("big-decimal", "'bytes'"), b"\x06\x02\x05\x05", "'5E3'"),
        (&logical("uuid", "'fixed','name':'F','size':16"), &[1; 16], uuid),
        (
            &logical("duration", "'fixed','name':'F','size':12"),
            &[1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0],
            "{'months':1,'days':2,'milliseconds':3}",
        ),
        ("{'type':'map','values':'null'}", b"\x04\x02a\x02a\0", "{'a':null,'a':null}"),
    ] {
        let schema = schema(text);
        assert_eq!(schema.check(content), Ok(()), "{text}");
        assert_eq!(decoded(&schema, content), as_json);
        assert_eq!(encoded(&schema, as_json).as_deref(), Ok(content), "{as_json}");
    }
}

#[test]
fn a_union_only_has_a_tag_if_its_value_would_be_another_branch() {
    let twins = format!("[{},{}]", record("A", &["x: 'int'"]), record("n.B", &["x: 'long'"]));
    let like_a_tag = format!("['string',{}]", record("R", &["string: 'string'"]));
    for (text, index, as_json) in [
        ("['int','long']", 0, "5"),
        ("['int','long']", 1, "{'long':5}"),
        ("['int','long']", 1, "5000000000"),
        ("['double','long']", 0, "5.0"),
        ("['double','long']", 1, "5"),
        ("['float','double']", 0, "1048576.2"),
        ("['float','double']", 1, "{'double':0.5}"),
        ("['float','double']", 1, "0.123456789012"),
        ("['double','string']", 1, "'a'"),
        ("['double','string']", 1, "{'string':'NaN'}"),
        ("['string','bytes']", 1, "{'bytes':'ff'}"),
        ("['bytes','string']", 0, "{'bytes':'cafe'}"),
        ("['bytes','string']", 1, "'cafe'"),
        (&twins, 0, "{'x':1}"),
        (&twins, 1, "{'n.B':{'x':1}}"),
        (&twins, 1, "{'x':5000000000}"),
        (&like_a_tag, 1, "{'R':{'string':'a'}}"),
        ("['null',{'type':'map','values':'null'}]", 1, "{'map':{'null':null}}"),
        ("['null',{'type':'map','values':'int'}]", 1, "{'map':1}"),
    ] {
        let schema = schema(text);
        let content = encoded(&schema, as_json).unwrap();
        assert_eq!((content[0], &*decoded(&schema, &content)), (2 * index, as_json), "{text}");
    }
}

#[test]
fn json_may_be_written_as_people_do() {
    let inner = record("Inner", &["b: 'bytes','default':'ÿ'", "u: ['float','int'],'default':1"]);
    let fields = [format!("i: {inner},'default':{{'other':0}}"), "n: ['int','null']".into()];
    let money = logical("decimal", "'bytes','precision':22,'scale':2");
    for (text, written, as_json) in [
        (&*record("R", &fields), " { } ", "{'i':{'b':'ff','u':1.0},'n':null}"),
        (ALL_TYPES, &*ORDER_JSON.replace(r"'胡同\n'", r"{'string':'\u80e1同\n'}"), ORDER_JSON),
        (&format!("['null',{}]", record("n.R", &["a: 'int'"])), "{'R':{'a':1}}", "{'a':1}"),
        ("['null','double']", "5", "5.0"),
        ("['null','float']", "0.123456789012", "0.12345679"),
        ("'double'", "'Infinity'", "'inf'"),
        (&money, "12345678901234567890.1", "'12345678901234567890.10'"),
        (&money, "'-1.500e2'", "'-150.00'"),
        (&format!("['null',{money}]"), "0", "'0.00'"),
    ] {
        let schema = schema(text);
        assert_eq!(decoded(&schema, &encoded(&schema, written).unwrap()), as_json);
    }
}

#[test]
fn wrong_json_is_refused_with_its_field() {
    let order = schema(ALL_TYPES);
    for (right, wrong, why) in [
        ("'note'", "'nite'", "field nite: the record shop.Order has no such field: did you mean"),
        ("'note'", "'remark'", "has no such field, but id, note, state"),
        ("'note'", "'id'", "field id: the field is given twice"),
        ("'state':'PAID',", "", "field state: the field is missing, and has no default"),
        ("'PAID'", "'paid'", "field state: expected one of NEW, PAID, and found \"paid\""),
        ("9007199254740993", "1.5", "field id: expected a whole number of 64 bits, and found 1.5"),
        ("1700000000000", "'today'", "64 bits for \"timestamp-millis\""),
        ("-12.50", "1.005", "field price: the decimal 1.005 has more than 2 digits after"),
        ("-12.50", "1e7", "more than the 9 digits that fit"),
        ("-12.50", "1e9223372036854775807", "more than the 9 digits that fit"),
        ("[1.5]", "[1.5,1e999]", "field tags.a[1]: expected a number that fits a double"),
        ("00ff", "00", "field hash: expected 2 bytes as a string in hex"),
        (":null", ":5", "field parent: expected null or an object, and found 5"),
        (":null", ":{'di':1}", "field parent.di: the record shop.Order has no such field"),
        (":null", ":/**/null", "the text isn't JSON: expected a value at line 1"),
    ] {
        let said = encoded(&order, &ORDER_JSON.replace(right, wrong)).unwrap_err();
        assert!(said.contains(why), "{wrong}: {said}");
    }
    assert!(encoded(&schema("'int'"), "2147483648").is_err());
    assert!(encoded(&schema(&logical("uuid", "'string'")), "'7'").unwrap_err().contains("UUID"));
    assert!(order.from_json(json(ORDER_JSON).as_bytes(), Some("Order")).is_err());
}

#[test]
fn wrong_content_is_refused_with_its_field() {
    let ints = "{'type':'array','items':'int'}";
    for (of_type, content, why) in [
        ("'boolean'", &b"\x02"[..], "field f: a boolean is the byte 2"),
        ("'int'", b"\x80\x80\x80\x80\x10", "field f: an int has more than 32 bits"),
        ("'int'", b"\x80\x80\x80\x80\x80\0", "field f: an int has more than 32 bits"),
        ("'long'", &[0x80; 10], "field f: a number has more than 64 bits"),
        ("'long'", &[0x80; 9], "field f: the content ends at least 1 byte too early"),
        ("'string'", b"\x01", "field f: a length is negative"),
        ("'string'", b"\x02\xff", "field f: a string isn't UTF-8"),
        ("'bytes'", b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f", "field f: the content ends"),
        ("['null','int']", b"\x04", "field f: the union's branch has the index 2"),
        (ints, b"\x02\0\x02\x80", "field f[1]: the content ends"),
        (ints, b"\x01\x04\0\0", "field f: a block of items has another size"),
        ("{'type':'map','values':'R'}", b"\x02\x04k\n", "field f.k?.f: the content ends"),
        ("'int'", b"\0\0\0", "the content is 2 bytes longer than the schema says"),
    ] {
        let schema = schema(&record("R", &[format!("f: {of_type}")]));
        let said = schema.check(content).unwrap_err().to_string();
        assert!(said.starts_with(why), "{of_type}: {said}");
        assert_eq!(decoded(&schema, content), said);
    }
    assert_eq!(decoded(&schema(ints), b"\x01\x02\x02\x02\x04\0"), "[1,2]");
}

#[test]
fn values_without_bytes_take_no_time() {
    let nulls = schema("{'type':'array','items':'null'}");
    let array = |count: u64| [varint(count as i64), vec![0]].concat();
    assert_eq!(nulls.check(&array(EMPTY_ITEMS_MAX)), Ok(()));
    for content in [array(EMPTY_ITEMS_MAX + 1), [varint(i64::MIN), vec![0, 0]].concat()] {
        assert!(nulls.check(&content).unwrap_err().why.contains("items without content"));
        assert!(decoded(&nulls, &content).contains("items without content"));
    }
    // A value of this schema has 2 to the power of 60 fields. Long names reach the limits sooner.
    let name = "n".repeat(1000);
    let doubling = chain(60, "{'type':'map','values':'int'}", |next| {
        ["a", "b"].map(|field| format!("{field}: {next},'default':{{}}")).into()
    });
    assert!(encoded(&doubling, "{}").unwrap_err().contains("too many steps"));
    let empty = chain(60, "'null'", |next| vec![format!("a: {next}"), format!("{name}: {next}")]);
    assert_eq!(empty.check(b""), Ok(()));
    assert!(decoded(&empty, b"").contains("more than 16 MiB"));
}

#[test]
fn trying_branches_has_an_end() {
    let node = |name| record(name, &["next: ['null','A','B']"]);
    let twins = schema(&format!("[{},{}]", node("A"), node("B")));
    let deep = format!("{}5{}", "{'next':".repeat(100), "}".repeat(100));
    assert!(encoded(&twins, &deep).unwrap_err().contains("too many steps"));
}

#[test]
fn the_depth_of_content_is_limited() {
    on_small_stack(|| {
        let list = schema(&record("L", &["next: ['null','L']"]));
        let content = |records: usize| [vec![2; records - 1], vec![0]].concat();
        let deepest = content(CONTENT_DEPTH_MAX / 2);
        let as_json = decoded(&list, &deepest);
        assert_eq!(list.check(&deepest), Ok(()));
        assert_eq!(encoded(&list, &as_json).unwrap(), deepest);
        let too_deep = content(CONTENT_DEPTH_MAX / 2 + 1);
        let itself = schema(&record("R", &["r: 'R','default':{}"]));
        for said in [
            list.check(&too_deep).unwrap_err().to_string(),
            decoded(&list, &too_deep),
            encoded(&list, &format!("{{'next':{as_json}}}")).unwrap_err(),
            encoded(&list, &"[".repeat(1 << 20)).unwrap_err(),
            itself.check(b"").unwrap_err().to_string(),
            decoded(&itself, b""),
        ] {
            assert!(said.contains("levels deep") && said.len() < 400, "{said}");
        }
        assert!(encoded(&itself, "{}").unwrap_err().contains("its default doesn't fit"));
    });
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_record_is_json_or_refused(at in 0..ORDER.len(), bytes: [u8; 3]) {
        let order = schema(ALL_TYPES);
        let mut content = ORDER.to_vec();
        content.splice(at..=at, bytes[..=at % 3].to_vec());
        let as_json = order.to_json(&content);
        prop_assert_eq!(order.check(&content).err(), as_json.clone().err());
        if let Ok(as_json) = as_json {
            prop_assert!(serde_json::from_slice::<serde::de::IgnoredAny>(&as_json).is_ok());
        }
    }

    #[test]
    fn numbers_keep_their_branch_and_their_bits(index in 0..4_u8, bits: u64, shift in 0..64_u32) {
        let numbers = schema("['float','double','int','long']");
        let float = f32::from_bits(bits as u32);
        let double = f64::from_bits(bits << shift);
        prop_assume!(!float.is_nan() && !double.is_nan());
        let value = match index {
            0 => float.to_le_bytes().into(),
            1 => double.to_le_bytes().into(),
            2 => varint((bits as i32).into()),
            _ => varint(bits as i64 >> shift),
        };
        let content = [vec![2 * index], value].concat();
        prop_assert_eq!(encoded(&numbers, &decoded(&numbers, &content)), Ok(content));
    }
}
