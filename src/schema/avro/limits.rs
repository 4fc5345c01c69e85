//! The limits that only Avro has.

/// The longest name or namespace in bytes. A namespace is compared once for each name in it.
pub const NAME_BYTES_MAX: usize = 1024;
/// The most items of one array whose items take no bytes, such as nulls. Five bytes could stand for
/// a billion of them, and a consumer would run out of memory.
pub const EMPTY_ITEMS_MAX: u64 = 1_000_000;
/// The largest decimal that is converted, in bytes, which is about 2,400 digits. Finding the digits
/// of a number takes quadratic time.
pub const DECIMAL_BYTES_MAX: usize = 1024;
/// The deepest nesting of the pairs of types that a comparison follows.
pub const COMPARISON_DEPTH_MAX: usize = 400;
/// The steps that work may take beyond the size of its input: to try the branches of unions, and to
/// fill in or validate defaults. Each of these can take exponential time.
pub const EXTRA_STEPS_MAX: usize = 2_000_000;
