//! The limits that all formats share. Clients write both the schemas and the records, so these
//! limits bound the time, the memory and the stack that they can make a node spend.

/// The most bytes of text of one schema together with the schemas that it refers to.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The most parts of one schema together with the schemas that it refers to. In Avro and JSON
/// Schema, a part is an object or an array. In Protobuf, it is a definition, such as a field.
pub const SCHEMA_PARTS_MAX: usize = 20_000;
/// The most schemas that one schema may refer to, directly or indirectly.
pub const SCHEMA_REFERENCES_MAX: usize = 100;
/// The deepest nesting of a schema's text. It is also the deepest that `serde_json` reads.
pub const SCHEMA_DEPTH_MAX: usize = 127;
/// The deepest nesting of a record's content. A format's library may allow less.
pub const CONTENT_DEPTH_MAX: usize = 256;
/// The most bytes of JSON that one key or value is decoded into, and the most bytes that JSON is
/// encoded into.
pub const CONVERTED_BYTES_MAX: usize = 16 << 20;
/// The most steps of one comparison of two schemas. A step looks at one type, field or symbol.
pub const COMPARISON_STEPS_MAX: usize = 1_000_000;
/// The most differences that one comparison reports.
pub const DIFFERENCES_MAX: usize = 100;
