//! The limits of the registry as a whole.

use std::time::Duration;

/// The most bytes of all schemas together, with their metadata and the names of their subjects.
pub const REGISTRY_BYTES_MAX: usize = 64 << 20;
/// The most versions and settings together.
pub const REGISTRY_ENTRIES_MAX: usize = 500_000;
/// The most versions of a subject, with the deleted ones. Their tombstones must fit into one batch.
pub const REGISTRY_SUBJECT_VERSIONS_MAX: usize = 10_000;
/// The longest name of a subject.
pub const REGISTRY_SUBJECT_BYTES_MAX: usize = 320;
/// The most bytes of the records of one change.
pub const REGISTRY_BATCH_BYTES_MAX: usize = 4_000_000;
/// How much text of other subjects a registration parses, in search of an equal schema.
pub const REGISTRY_INDEX_STEP_BYTES: usize = 1 << 20;
/// No further schema is parsed or compared for a request after this time.
pub const REGISTRY_DECISION_TIMEOUT: Duration = Duration::from_secs(20);
/// The most differences that an answer lists.
pub const REGISTRY_DIFFERENCES_MAX: usize = 20;
