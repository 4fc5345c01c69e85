//! Tests through the interface. `tests/schemas/protobuf-oracle` also compares it with protoc.

mod compatibility;
mod hostile;
mod parsing;
mod printing;
mod records;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use proptest::prelude::ProptestConfig;
use proptest::test_runner::RngSeed;
use prost::Message;

use super::ProtobufSchema;
use super::descriptor::File;
use crate::terms::Referenced;

const ORDER: &str = include_str!("../../../../tests/schemas/protobuf/shapes/order.proto");
const LEGACY: &str = include_str!("../../../../tests/schemas/protobuf/shapes/legacy.proto");
const ANNOTATED: &str = include_str!("../../../../tests/schemas/protobuf/shapes/annotated.proto");

fn schema(text: &str) -> ProtobufSchema {
    with_references(text, &[]).unwrap_or_else(|why| panic!("{why}\n{text}"))
}

fn proto3(text: &str) -> ProtobufSchema {
    schema(&format!("syntax = 'proto3'; {text}"))
}

/// Parses a schema with references, each of which is a name and a text.
fn with_references(text: &str, references: &[(&str, &str)]) -> Result<ProtobufSchema, String> {
    let references = references.iter().map(|&(name, text)| Referenced { name, text });
    ProtobufSchema::parse(text, &Vec::from_iter(references)).map_err(|why| why.0)
}

#[track_caller]
fn assert_refused(text: &str, words: &str) {
    let why = with_references(text, &[]).err().unwrap_or_else(|| panic!("it passes: {text:.300}"));
    assert!(why.contains(words), "{why}");
    assert!(why.len() < 2000, "the refusal has {} bytes", why.len());
}

fn in_base64(file: &File) -> String {
    BASE64_STANDARD.encode(file.encode_to_vec())
}

/// The descriptor of a text in Base64, after a change.
fn changed_descriptor(text: &str, change: impl FnOnce(&mut File)) -> String {
    let mut file = schema(text).file;
    change(&mut file);
    in_base64(&file)
}

fn seeded(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() }
}

/// Runs a test with half the stack that a thread has by default.
fn on_small_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(test);
    thread.expect("a thread starts").join().expect("the test passes");
}
