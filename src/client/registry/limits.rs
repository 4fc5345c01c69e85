//! The limits of the client of a schema registry.

use std::time::Duration;

/// The largest answer of a registry.
pub const REGISTRY_ANSWER_BYTES_MAX: u64 = 32 << 20;
/// How many versions are asked for at once. Confluent's registry gives no more by default.
pub const REGISTRY_PAGE_VERSIONS: usize = 1000;
/// How much of the message in a registry's refusal is kept.
pub const REGISTRY_MESSAGE_CHARS_MAX: usize = 4000;
/// How long a registry isn't asked again for a schema that it didn't give.
pub const REGISTRY_BACKOFF: Duration = Duration::from_secs(10);
/// After this many unknown schema ids in keys or values of the same length, a decoder stops asking
/// about that length. Such fields are probably binary numbers.
pub const REGISTRY_MISSES_MAX: usize = 3;
/// The most schemas that a cache keeps.
pub const SCHEMA_CACHE_ENTRIES_MAX: usize = 1000;
/// The most memory of all schemas in a cache.
pub const SCHEMA_CACHE_BYTES_MAX: usize = 32 << 20;
/// After this time, a comparison of two texts settles for more lines than really differ.
pub const SCHEMA_DIFF_TIME: Duration = Duration::from_secs(1);
