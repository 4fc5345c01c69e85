//! The part of a memory limit that the ports for records and for the schema registry get.

use super::memory::MIB;

/// The most bytes of all large bodies at the port for records, and as much again for its responses.
pub const REST_BODIES_BYTES_MAX: usize = 64 << 20;
/// The most bytes of all large bodies at the registry's port.
pub const REGISTRY_BODIES_BYTES_MAX: usize = 32 << 20;
/// The most requests at the same time that parse, compare or write schemas.
pub const REGISTRY_DECISIONS_MAX: usize = 8;
/// The memory for parsed schemas.
pub const REGISTRY_CACHE_BYTES_MAX: usize = 64 << 20;

/// The memory for parsing and comparing schemas of the largest size.
const DECISION_BYTES: usize = 40 * MIB;

/// The sizes of both ports' pools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortMemory {
    pub record_bodies: usize,
    pub registry_bodies: usize,
    pub registry_decisions: usize,
    pub parsed_schemas: usize,
}

impl PortMemory {
    /// The sizes under a memory limit.
    pub fn within(limit: usize) -> PortMemory {
        PortMemory {
            record_bodies: (limit / 32).min(REST_BODIES_BYTES_MAX),
            // The largest body must fit.
            registry_bodies: (limit / 64).clamp(4 * MIB, REGISTRY_BODIES_BYTES_MAX),
            registry_decisions: (limit / 8 / DECISION_BYTES).clamp(1, REGISTRY_DECISIONS_MAX),
            parsed_schemas: (limit / 32).min(REGISTRY_CACHE_BYTES_MAX),
        }
    }

    /// A body is in memory about three times: as it has come, as records, and as batches. Responses
    /// get as much as bodies.
    pub(super) fn for_records(&self) -> usize {
        4 * self.record_bodies
    }

    pub(super) fn for_registry(&self) -> usize {
        self.registry_bodies + self.registry_decisions * DECISION_BYTES + self.parsed_schemas
    }
}
