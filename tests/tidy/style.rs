//! The rules of `CONTRIBUTING.md` about names and bindings.

use std::collections::BTreeMap;

use super::{all_rust, report, sources};

/// How many types may share a name.
const NAMESAKES_MAX: usize = 3;

#[test]
fn no_name_stands_for_many_types() {
    let mut places = BTreeMap::<String, Vec<String>>::new();
    // The tests of schemas have texts in Protobuf, whose enums look like Rust's.
    for file in sources().iter().filter(|file| !file.path.contains("protobuf/tests/")) {
        for name in file.code().filter_map(|(_, line)| defined_type(line)) {
            places.entry(name.into()).or_default().push(file.path.clone());
        }
    }
    places.retain(|name, paths| name != "Error" && paths.len() > NAMESAKES_MAX);
    let broken = Vec::from_iter(places.iter().map(|(name, paths)| format!("{name}: {paths:?}")));
    report(
        &format!("a type's name says what it is, and at most {NAMESAKES_MAX} share it"),
        &broken,
    );
}

#[test]
fn a_line_has_one_binding() {
    let mut broken = Vec::new();
    for file in all_rust() {
        let lines = Vec::from_iter(file.code());
        for (at, (number, line)) in lines.iter().enumerate() {
            if !line.trim_start().starts_with("let (") {
                continue;
            }
            let mut statement = String::new();
            for (_, line) in &lines[at..] {
                statement += line.trim();
                if line.ends_with(';') {
                    break;
                }
            }
            if binds_a_tuple_literal(&statement) {
                broken.push(format!("{}:{number}", file.path));
            }
        }
    }
    report("write `let a = x;` and `let b = y;`, each on its own line", &broken);
}

#[test]
fn only_a_tuple_literal_counts_as_several_bindings() {
    assert!(binds_a_tuple_literal("let (a, b) = (x, f(y, z));"));
    assert!(binds_a_tuple_literal("let (a, b): (u8, u8) =(x,y,);"));
    assert!(!binds_a_tuple_literal("let (a, b) = split(x, y);"));
    assert!(!binds_a_tuple_literal("let (a, b) = (0..n).partition(is_odd);"));
    assert!(!binds_a_tuple_literal("let (Some(a), Some(b)) = (x, y) else { return };"));
}

/// The name of the type that a line defines. The associated types of traits don't count.
fn defined_type(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
    match words.next()? {
        "struct" | "enum" | "trait" => {}
        "type" if !line.starts_with(' ') => {}
        _ => return None,
    }
    words.next()?.split(|c: char| !c.is_alphanumeric()).next().filter(|name| !name.is_empty())
}

/// Whether the whole value of a `let` statement stands in one pair of parentheses.
fn binds_a_tuple_literal(statement: &str) -> bool {
    let value = statement.split_once('=').map_or("", |(_, value)| value.trim_start());
    let mut depth = 0;
    let end = value.find(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    });
    end.is_some_and(|end| value.starts_with('(') && &value[end..] == ");")
}
