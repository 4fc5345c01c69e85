//! The limits that only JSON Schema has. They hold before the library sees a schema or a record.

use crate::limits::{COMPARISON_STEPS_MAX, SCHEMA_BYTES_MAX};

/// The size of a schema's subschemas, as `Node::weight` counts it. Dynamic scopes repeat them.
pub const WEIGHT_MAX: u64 = 4 * SCHEMA_BYTES_MAX as u64;

/// The JSON values of a record, or of a schema with its references. A value takes up to 350 bytes
/// of memory while it is checked.
pub const VALUES_MAX: usize = 500_000;

/// The length of a chain of subschemas that apply to the same value, as with `$ref` and `allOf`.
pub const CHAIN_MAX: usize = 64;

/// The length of a `$id`, with the ones that it is relative to.
pub const URI_BYTES_MAX: usize = 1024;

/// The ways in which `$dynamicAnchor` and `$recursiveAnchor` may be bound.
pub const SCOPES_MAX: usize = 32;

/// The subschemas and bytes of names that all `unevaluatedProperties` and `unevaluatedItems` of a
/// schema look through. The library copies them for each of these keywords.
pub const UNEVALUATED_MAX: u64 = 200_000;

/// The length of one pattern.
pub const PATTERN_BYTES_MAX: usize = 4096;

/// The size of all patterns of a schema, in about the states of their automata.
pub const PATTERN_STATES_MAX: u64 = 500_000;

/// The memory in which a pattern caches states, for each thread.
pub const PATTERN_CACHE_BYTES: usize = 64 << 10;

/// The steps that the check of any record may take. A step is about one keyword on one value.
pub const CHECK_STEPS: u64 = 250_000;

/// The steps that each byte of a record adds to `CHECK_STEPS`.
pub const CHECK_STEPS_PER_BYTE: u64 = 200;

/// The stack that the library may use for one record. Threads have 2 MiB.
pub const CHECK_STACK_BYTES: usize = 768 << 10;

/// What it costs to compare two subschemas, in the steps of a check. A comparison also checks the
/// values of enums, so it counts in these.
pub const PAIR_STEPS: u64 = 20;

/// The steps that a comparison may take.
pub const COMPARE_STEPS: u64 = PAIR_STEPS * COMPARISON_STEPS_MAX as u64;

/// How many subschemas deep a comparison follows a change.
pub const COMPARE_DEPTH_MAX: usize = 200;

/// A name, a value or a path is cut to this length in a message.
pub const QUOTED_CHARS_MAX: usize = 200;
