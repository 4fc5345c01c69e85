//! Writes a tree of JSON as text, with strings and numbers as Java's Jackson writes them. A
//! schema's GUID is a digest of its text, so each byte counts.

use std::fmt::{LowerExp, Write};

use super::syntax::{Json, is_integer};

/// The longest object or array that `indented` writes in one line, without its indent.
const ONE_LINE_BYTES_MAX: usize = 72;
/// `indented` writes all that is nested deeper in one line, or indents would fill the memory.
const INDENTS_MAX: usize = 32;

/// Writes JSON without any spaces.
pub fn compact(json: &Json<'_>) -> String {
    let mut out = String::new();
    put_in_line(&mut out, json, "");
    out
}

/// Writes JSON for people. A simple field of a record takes one line.
pub fn indented(json: &Json<'_>) -> String {
    let mut out = String::new();
    put_indented(&mut out, json, 0);
    out
}

/// The elements of an array, or those of an object with their names.
fn elements<'a>(json: &'a Json<'a>) -> impl Iterator<Item = (Option<&'a str>, &'a Json<'a>)> {
    let members = if let Json::Object(members) = json { &members[..] } else { &[] };
    let items = json.as_array().unwrap_or_default().iter().map(|item| (None, item));
    items.chain(members.iter().map(|(key, value)| (Some(&**key), value)))
}

fn brackets(json: &Json<'_>) -> (char, char) {
    if matches!(json, Json::Array(_)) { ('[', ']') } else { ('{', '}') }
}

/// `space` follows each colon and each comma.
fn put_in_line(out: &mut String, json: &Json<'_>, space: &str) {
    match json {
        Json::Null => out.push_str("null"),
        Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Json::Number(text) => put_number(out, text),
        Json::String(text) => put_string(out, text),
        Json::Array(_) | Json::Object(_) => {
            let (open, close) = brackets(json);
            out.push(open);
            for (index, (key, value)) in elements(json).enumerate() {
                if index > 0 {
                    out.extend([",", space]);
                }
                put_key(out, key, space);
                put_in_line(out, value, space);
            }
            out.push(close);
        }
    }
}

fn put_indented(out: &mut String, json: &Json<'_>, indents: usize) {
    if elements(json).next().is_none() || indents >= INDENTS_MAX {
        return put_in_line(out, json, " ");
    }
    if is_flat(json) {
        let start = out.len();
        put_in_line(out, json, " ");
        if out.len() - start <= ONE_LINE_BYTES_MAX {
            return;
        }
        out.truncate(start);
    }
    let (open, close) = brackets(json);
    out.push(open);
    for (index, (key, value)) in elements(json).enumerate() {
        out.push_str(if index > 0 { ",\n" } else { "\n" });
        out.extend(std::iter::repeat_n("  ", indents + 1));
        put_key(out, key, " ");
        put_indented(out, value, indents + 1);
    }
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", indents));
    out.push(close);
}

/// Whether a value has nothing in it but scalars and arrays of scalars.
fn is_flat(json: &Json<'_>) -> bool {
    let is_scalar = |json: &Json<'_>| elements(json).next().is_none();
    elements(json).all(|(_, inner)| match inner {
        Json::Array(items) => items.iter().all(is_scalar),
        other => is_scalar(other),
    })
}

fn put_key(out: &mut String, key: Option<&str>, space: &str) {
    if let Some(key) = key {
        put_string(out, key);
        out.extend([":", space]);
    }
}

fn put_string(out: &mut String, mut text: &str) {
    out.push('"');
    while let Some(at) = text.bytes().position(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
        out.push_str(&text[..at]);
        match text.as_bytes()[at] {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\x08' => out.push_str("\\b"),
            b'\t' => out.push_str("\\t"),
            b'\n' => out.push_str("\\n"),
            b'\x0c' => out.push_str("\\f"),
            b'\r' => out.push_str("\\r"),
            other => write!(out, "\\u{other:04X}").expect("a string takes any text"),
        }
        text = &text[at + 1..];
    }
    out.extend([text, "\""]);
}

/// An integer keeps all its digits, and any other number becomes a double.
fn put_number(out: &mut String, text: &str) {
    if is_integer(text) {
        return out.push_str(if text == "-0" { "0" } else { text });
    }
    match java_number(text.parse().unwrap_or(f64::NAN)) {
        Json::Number(text) => out.push_str(&text),
        not_finite => put_in_line(out, &not_finite, ""),
    }
}

/// A float or a double as Java prints it, such as `1.0`, `1.0E7` or `"NaN"`.
pub fn java_number(number: impl Into<f64> + LowerExp + Copy) -> Json<'static> {
    let scientific = format!("{number:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return Json::String(scientific.replace("inf", "Infinity").into());
    };
    let with_point = |digits: &str| match digits.contains('.') {
        true => digits.to_owned(),
        false => format!("{digits}.0"),
    };
    // The shortest digits of a float are also the shortest ones of the double that they stand for.
    let wide: f64 = scientific.parse().unwrap_or(number.into());
    Json::Number(match wide == 0.0 || (1e-3..1e7).contains(&wide.abs()) {
        true => with_point(&wide.to_string()).into(),
        false => format!("{}E{exponent}", with_point(digits)).into(),
    })
}
