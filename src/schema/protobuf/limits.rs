//! The limits of Protobuf, beside those that all formats share.

/// The most brackets that may be open at one place of the text. The parser allows 31 nested
/// messages, so this bounds the values of options, which a library reads recursively.
pub const BRACKETS_MAX: usize = 40;
/// The deepest nesting of messages in a descriptor: what the parser allows, and a map's entry.
pub const NESTING_MAX: usize = 32;
/// The most parts of an option's name, such as `(rules).string.min_len`, that are looked up.
pub const OPTION_NAME_PARTS_MAX: usize = 8;
/// The most bytes of a full name, and of an imported file's name.
pub const NAME_BYTES_MAX: usize = 512;
/// The most names that a full name may consist of. Each is a scope in which types are looked up.
pub const NAME_PARTS_MAX: usize = 48;
/// The most bytes of names and numbers in one part of the text. The parser copies some of them
/// once for each field.
pub const PART_BYTES_MAX: usize = 4 * NAME_BYTES_MAX;
/// The most ranges of one message or enum. The linker compares each number with each range.
pub const RANGES_MAX: usize = 1000;
/// The most extensions of a schema and its imports. The library searches them one by one.
pub const EXTENSIONS_MAX: usize = 1000;
/// The deepest nesting of messages in a record. It is the default of Google's libraries, so most
/// consumers couldn't read a deeper one.
pub const RECORD_DEPTH_MAX: usize = 100;
