//! Gives the registry its memory, and tells shard 0 how near the registry is to its limits.

use std::time::{Duration, Instant};

use super::Schemas;
use crate::mail::{ShardMail, ShardQuestion};
use hutong_core::shard::boundary::limit_use::{FilledLimit, LimitUse};
use hutong_schema::registry::limits::{
    REGISTRY_BYTES_MAX, REGISTRY_ENTRIES_MAX, REGISTRY_SUBJECT_VERSIONS_MAX,
};
use hutong_schema::registry::{Registry, RegistryMemory};

/// How long a check is good for.
const CHECK_PERIOD: Duration = Duration::from_secs(5);
/// How long shard 0 may take to tell the budget.
const SHARD_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of the follower's checks.
#[derive(Debug, Default)]
pub(super) struct RoomChecks {
    last: Option<Instant>,
    /// The smallest node's memory for schemas, as shard 0 has last told it.
    budget: Option<usize>,
}

impl RoomChecks {
    /// Checks a registry, unless that was done a moment ago. One that `is_new` is always checked.
    pub fn check(&mut self, schemas: &Schemas, registry: &Registry, is_new: bool) {
        if !is_new && self.last.is_some_and(|last| last.elapsed() < CHECK_PERIOD) {
            return;
        }
        self.last = Some(Instant::now());
        let link = &schemas.0.link;
        let (reply, answer) = flume::bounded(1);
        link.tell_first_shard(ShardMail::Ask(ShardQuestion::Surroundings(reply)));
        let told = answer.recv_timeout(SHARD_TIMEOUT).ok().flatten();
        self.budget = told.map(|told| told.schema_budget).or(self.budget);
        let state_bytes = self.budget.unwrap_or(usize::MAX);
        registry.limit_memory(RegistryMemory { state_bytes, parsed_bytes: schemas.0.parsed_bytes });

        let state = registry.state();
        let size = state.size();
        let texts = LimitUse::fixed(FilledLimit::SchemaMemory, size.text_bytes, REGISTRY_BYTES_MAX);
        let whole = LimitUse::by_memory(texts.limit, size.state_bytes, state_bytes, usize::MAX);
        let versions = state.most_versions();
        link.tell_first_shard(ShardMail::LimitUses(vec![
            std::cmp::max_by_key(whole, texts, LimitUse::percent),
            LimitUse::fixed(FilledLimit::SchemaEntries, size.entries, REGISTRY_ENTRIES_MAX),
            LimitUse::fixed(FilledLimit::SubjectVersions, versions, REGISTRY_SUBJECT_VERSIONS_MAX),
        ]));
    }
}
