//! The limits of the registry's API. Those of its state are in `hutong_schema::registry::limits`.

use std::time::Duration;

/// The largest body. As a string in JSON, a schema is longer than its text.
pub const REGISTRY_BODY_BYTES_MAX: usize = 4 << 20;
/// The most bytes of schemas in the response to `GET /schemas`.
pub const REGISTRY_LIST_BYTES_MAX: usize = 16 << 20;

/// The most requests at the same time that wait for the end of the topic.
pub const REGISTRY_WAITS_MAX: u64 = 32;
/// How long a change is decided anew while other nodes append first.
pub const REGISTRY_WRITE_TIMEOUT: Duration = Duration::from_secs(15);

/// The most failures that the audit log lists in [`REGISTRY_AUDIT_PERIOD`]. Others are counted.
pub const REGISTRY_AUDIT_FAILURES_MAX: u64 = 100;
/// The period for [`REGISTRY_AUDIT_FAILURES_MAX`].
pub const REGISTRY_AUDIT_PERIOD: Duration = Duration::from_secs(10);
