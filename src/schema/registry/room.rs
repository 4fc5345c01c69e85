//! How much memory the registry may take, and how full it is.

use std::sync::PoisonError;

use super::limits::{REGISTRY_BYTES_MAX, REGISTRY_ENTRIES_MAX};
use super::{Code, Refusal, Registry, State};

/// About the memory of a version or a setting without its texts.
const ENTRY_BYTES: usize = 512;

/// The memory that a node gives its registry. Without a node, there is no limit but the fixed ones.
#[derive(Clone, Copy, Debug)]
pub struct RegistryMemory {
    /// For the schemas, versions and settings. Changes are refused beyond it.
    pub state_bytes: usize,
    /// For the schemas that are kept parsed.
    pub parsed_bytes: usize,
}

impl Default for RegistryMemory {
    fn default() -> RegistryMemory {
        RegistryMemory { state_bytes: usize::MAX, parsed_bytes: usize::MAX }
    }
}

/// The amounts that count against the registry's limits.
#[derive(Clone, Copy, Debug)]
pub struct RegistrySize {
    /// The texts of the schemas, with their metadata and the names of their subjects.
    pub text_bytes: usize,
    /// About the memory of the whole state.
    pub state_bytes: usize,
    /// The number of versions and settings.
    pub entries: usize,
}

impl Registry {
    /// Sets how much memory the registry may take.
    pub fn limit_memory(&self, memory: RegistryMemory) {
        self.state.write().unwrap_or_else(PoisonError::into_inner).memory = memory;
    }
}

impl State {
    /// How full the registry is.
    pub fn size(&self) -> RegistrySize {
        let entries = self.versions + self.configs.len() + self.modes.len();
        let state_bytes = self.bytes + entries * ENTRY_BYTES;
        RegistrySize { text_bytes: self.bytes, state_bytes, entries }
    }

    /// How many versions the largest subject has, with the deleted ones.
    pub fn most_versions(&self) -> usize {
        self.subjects.values().map(Vec::len).max().unwrap_or(0)
    }

    /// Refuses one more entry with these bytes, if the registry is full.
    pub(super) fn check_room(&self, bytes: usize) -> Result<(), Refusal> {
        let size = self.size();
        let why = if size.entries >= REGISTRY_ENTRIES_MAX
            || size.text_bytes + bytes > REGISTRY_BYTES_MAX
        {
            let mib = REGISTRY_BYTES_MAX >> 20;
            format!(
                "it takes {mib} MiB of schemas, and {REGISTRY_ENTRIES_MAX} versions and settings"
            )
        } else if size.state_bytes + bytes > self.memory.state_bytes {
            let mib = self.memory.state_bytes >> 20;
            format!("the smallest node has {mib} MiB of memory for schemas")
        } else {
            return Ok(());
        };
        Err(Code::TooLarge.because(format!(
            "The registry is full, since {why}: delete unused subjects with permanent=true."
        )))
    }
}
