//! Tests of parsing, validating and printing schemas.

use super::{chain, json, on_small_stack, parse_with, record, schema};
use crate::limits::{SCHEMA_BYTES_MAX, SCHEMA_DEPTH_MAX, SCHEMA_PARTS_MAX};

const UNTIDY: &str = r"{
    // The order of the standard attributes doesn't count.
    'z': {'b': 1, 'a': [1e10, 0.00010, -0, 12345678901234567890123]}, 'a': null,
    'aliases': ['Z', 'm.B', 'n.A'], 'doc': 'old', 'name': 'n.R', 'type': 'record', /* again: */
    'doc': '\u001f\u00e9\n\/', 'fields': [
        {'z': 1, 'aliases': ['q', 'b'], 'order': 'IGNORE', 'default': {'z': 1, 'a': 0.1},
         'type': {'values': {'type': 'float', 'doc': 'dropped'}, 'type': 'map'}, 'name': 'f'},
        {'name': 'g', 'type': 'double', 'default': '-Infinity', 'order': 'ascending'},
        {'name': 'h', 'type': ['null', 'n.R', {'type': 'fixed', 'name': '.F', 'size': 2}]}]}";

#[test]
fn the_stored_text_is_what_java_prints() {
    let untidy = schema(UNTIDY);
    untidy.validate().unwrap();
    let stored = concat!(
        r"{'type':'record','name':'R','namespace':'n','doc':'\u001Fé\n/','fields':[",
        "{'name':'f','type':{'type':'map','values':'float'},'default':{'z':1,'a':0.1},",
        "'order':'ignore','aliases':['q','b'],'z':1},",
        "{'name':'g','type':'double','default':'-Infinity'},",
        "{'name':'h','type':['null','R',{'type':'fixed','name':'F','namespace':'','size':2}]}],",
        "'z':{'b':1,'a':[1.0E10,1.0E-4,0,12345678901234567890123]},'a':null,",
        "'aliases':['Z','m.B','A']}"
    );
    assert_eq!(untidy.stored_text(false), json(stored));
    assert_eq!(schema(stored).canonical(false), untidy.canonical(false));
    assert_eq!(schema(&untidy.readable_text()).canonical(false), untidy.canonical(false));
}

#[test]
fn normalizing_sorts_attributes_and_aliases() {
    let normalized = schema(UNTIDY).stored_text(true);
    for part in [
        "'default':{'a':0.1,'z':1.0},'order':'ignore','aliases':['b','q']",
        "'a':null,'z':{'a':[1.0E10,1.0E-4,0,12345678901234567890123],'b':1}",
        "'aliases':['m.B','A','Z']}",
    ] {
        assert!(normalized.contains(&json(part)), "{part} in {normalized}");
    }
    assert_eq!(schema(&normalized).stored_text(true), normalized);
}

#[test]
fn the_readable_text_has_a_line_for_a_simple_field() {
    let text = record("R", &["id: 'long'", "note: ['null','string'],'default':null"]);
    let readable = "{
  'type': 'record',
  'name': 'R',
  'fields': [
    {'name': 'id', 'type': 'long'},
    {'name': 'note', 'type': ['null', 'string'], 'default': null}
  ]
}";
    assert_eq!(schema(&text).readable_text(), json(readable));
}

#[test]
fn the_types_of_references_are_only_named() {
    let state = "{'type':'enum','name':'State','symbols':['NEW']}";
    let order =
        record("shop.Order", &[format!("state: {state}"), "bad: 'int','default':''".into()]);
    let text = record("Line", &["order: 'shop.Order'", "state: 'shop.State'"]);
    let line = parse_with(&text, &[&order]).unwrap();
    line.validate().unwrap();
    assert_eq!(line.stored_text(false), json(&text));
    assert_eq!(line.to_json(&[0, 2, 0]).unwrap(), {
        json("{'order':{'state':'NEW','bad':1},'state':'NEW'}").into_bytes()
    });
    // Java's serializers send a nested type of a reference with its definition.
    let inlined = text.replace("'shop.State'", &state.replace("State", "shop.State"));
    assert_eq!(parse_with(&inlined, &[&order]).unwrap().canonical(false), line.canonical(false));
    let twice = parse_with("'shop.Order'", &[&order, &order.replace("NEW", "OLD")]).unwrap();
    assert!(twice.validate().unwrap_err().0.contains("defined twice"));
    let why = parse_with("'int'", &["'Lost'"]).err().unwrap().0;
    assert!(
        why.starts_with("in the reference \"other\", the type \"Lost\" isn't defined"),
        "{why}"
    );
}

#[test]
fn a_type_may_be_used_before_its_definition() {
    let fixed = "{'type':'fixed','name':'F','size':1}";
    let early = schema(&record("R", &["a: 'F'".into(), format!("b: {fixed}")]));
    assert_eq!(early.stored_text(false), json(&record("R", &[&format!("a: {fixed}"), "b: 'F'"])));
}

#[test]
fn a_schema_that_says_nothing_about_bytes_is_refused() {
    let long = "n".repeat(1025);
    for (text, why) in [
        ("", "expected a value at line 1, column 1"),
        ("{'type':\n 'int',}", "expected a name in double quotes at line 2, column 8"),
        ("'int' 'int'", "expected the end"),
        ("['int' /* no end", "expected a comma or ]"),
        (r"'\ud800'", "valid escapes"),
        ("'é\\", "a string that ends"),
        ("[01]", "expected a comma"),
        ("[1.]", "expected a digit"),
        ("5", "5 is no type"),
        ("{}", "an object is no type"),
        ("'integer'", "the type \"integer\" isn't defined"),
        ("{'type':'array'}", "has no \"items\""),
        ("{'type':'record','fields':[]}", "has no \"name\""),
        ("{'type':'record','name':'R','fields':{}}", "write an array"),
        ("{'type':'record','name':'R','fields':[{'name':'a'}]}", "has no \"type\""),
        (&record("R", &["a: 'int'", "a: 'int'"]), "two fields \"a\""),
        (&record("int", &["a: 'int'"]), "like a primitive type"),
        (&record(&long, &["a: 'int'"]), "more than 1024 bytes"),
        ("{'type':'enum','name':'E','symbols':['A','A']}", "twice"),
        ("{'type':'enum','name':'E','symbols':[1]}", "write a string"),
        ("{'type':'fixed','name':'F','size':-1}", "the size of the fixed \"F\""),
    ] {
        let said = parse_with(text, &[]).err().unwrap_or_else(|| panic!("{text}")).0;
        assert!(said.contains(why), "{text}: {said}");
    }
}

#[test]
fn what_java_refuses_is_readable_but_not_valid() {
    let fixed = |size| format!("{{'type':'fixed','name':'F','size':{size}}}");
    for (text, why) in [
        (record("my-shop.R", &["a: 'int'"]), "the namespace's part \"my-shop\""),
        (record("R", &[format!("a: {}", record("n.S", &["b: ['null','R']"]))]), "uses itself"),
        (record("1R", &["a: 'int'"]), "the name \"1R\""),
        (record("R", &["a b: 'int'"]), "the field's name \"a b\""),
        (record("R", &["a: 'string','default':null"]), "a union with \"null\""),
        (record("R", &["a: 'int','default':2147483648"]), "doesn't fit its type int"),
        (record("R", &["a: ['null','int'],'default':''"]), "its union of null, int"),
        (record("R", &["a: 'R','default':{}"]), "contains itself"),
        (record("R", &["a: 'int','order':'up'"]), "the order \"up\""),
        (record("R", &["a: 'int','aliases':'b'"]), "an array of strings"),
        (record("R", &[format!("a: {}", fixed(1)), format!("b: {}", fixed(2))]), "twice"),
        ("{'type':'enum','name':'E','symbols':['A'],'default':'B'}".into(), "the default \"B\""),
        ("{'type':['null','int']}".into(), "only wraps"),
        ("['int',{'type':'int','logicalType':'date'}]".into(), "two branches \"int\""),
        ("['null',['int']]".into(), "a union as a branch"),
    ] {
        let said = schema(&text).validate().expect_err(&text).0;
        assert!(said.contains(why), "{text}: {said}");
    }
    let fields = ["größe_2: ['null','long'],'default':5", "胡同: 'float','default':'NaN'"];
    schema(&record("_R", &fields)).validate().unwrap();
}

#[test]
fn the_limits_hold_exactly() {
    on_small_stack(|| {
        let arrays = |depth| {
            format!("{}'int'{}", "{'type':'array','items':".repeat(depth), "}".repeat(depth))
        };
        let deepest = schema(&arrays(SCHEMA_DEPTH_MAX));
        deepest.validate().unwrap();
        assert_eq!(schema(&deepest.readable_text()).canonical(true), deepest.canonical(true));
        for text in [arrays(SCHEMA_DEPTH_MAX + 1), "[".repeat(1 << 20)] {
            assert!(parse_with(&text, &[]).err().unwrap().0.contains("levels deep"));
        }
        // Each record uses the next one, whose definition the stored text would move inside.
        let link =
            |number| record(&format!("R{number}"), &[format!("a: 'R{}'", (number + 1) % 999)]);
        let forward = format!("[{}]", (0..999).map(link).collect::<Vec<_>>().join(","));
        assert!(parse_with(&forward, &[]).err().unwrap().0.contains("levels deep"));
    });
    let parts = |count: usize| format!("{{'type':'int','x':[{}0]}}", "[],".repeat(count - 2));
    schema(&parts(SCHEMA_PARTS_MAX));
    let too_many = parse_with(&parts(SCHEMA_PARTS_MAX - 1), &[&parts(2)]);
    assert!(too_many.err().unwrap().0.contains("objects and arrays"));
    let growing = format!("{{'type':'int','x':[{}0]}}", "1e6,".repeat(SCHEMA_BYTES_MAX / 9));
    assert!(schema(&growing).validate().unwrap_err().0.contains("as they are stored"));
    let uses = format!("a: [{}'map']", "'map',".repeat(2000));
    let spelled_out = record(&format!("{}.map", "n".repeat(1000)), &[uses]);
    assert!(parse_with(&spelled_out, &[]).err().unwrap().0.contains("as they are stored"));
}

#[test]
fn defaults_that_double_at_each_level_are_refused() {
    let mut text = record("R0", &["a: 'int','default':0"]);
    for level in 0..30 {
        let fields = [format!("a: {text},'default':{{}}"), format!("b: 'R{level}','default':{{}}")];
        text = record(&format!("R{}", level + 1), &fields);
    }
    assert!(schema(&text).validate().unwrap_err().0.contains("too long"));
}

#[test]
fn the_estimated_memory_grows_with_the_types() {
    let bytes = |count| chain(count, "'int'", |next| vec![format!("a: {next}")]).bytes();
    assert!((500..3000).contains(&((bytes(101) - bytes(1)) / 100)));
}
