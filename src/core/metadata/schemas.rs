//! The catalog's part in the schema registry: the rules that protect the registry's topic, and the
//! count of the cluster's restores.

use std::collections::BTreeMap;

use super::catalog::{Catalog, Topic};
use super::command::{Command, Down};
use super::error::CatalogError;
use super::{Compaction, DecodeError, legacy};
use crate::metadata::settings::topic_config::TopicConfig;
use crate::metadata::settings::topic_settings::{CLEANUP_POLICY, COMPACT, DELETE_RETENTION_MS};
use hutong_protocol::model::codec::Reader;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::schemas::{REGISTRY_MARK, SCHEMAS_TOPIC};

impl Topic {
    /// Whether only the built-in registry writes to this topic.
    pub fn is_registry(&self) -> bool {
        claims_registry(&self.name, &self.config)
            && fits_registry(self.partitions.len(), &self.config)
    }

    /// Refuses an action if this is the schema registry's topic, which must not be deleted or
    /// spoiled. `action` follows the words "so it can't" in the error.
    pub(super) fn check_unprotected(&self, action: &str) -> Result<(), String> {
        if !self.is_registry() {
            return Ok(());
        }
        Err(format!(
            "Topic {SCHEMAS_TOPIC} has the state of the schema registry, so it can't {action}. \
             'hutong topic alter {SCHEMAS_TOPIC} --config {REGISTRY_MARK}=false' takes it from the \
             registry."
        ))
    }

    /// Refuses the new settings `next` if they would take the topic from the registry by accident,
    /// or would give the registry a topic that doesn't keep its records.
    pub(super) fn check_registry_settings(&self, next: &TopicConfig) -> Result<(), CatalogError> {
        // A tool that replaces all settings omits `hutong.registry`. So only an explicit `false`
        // takes the topic from the registry.
        let is_given_up = next.raw.contains_key(REGISTRY_MARK) && !next.schemas.is_marked;
        let stays = next.schemas.is_marked && !next.is_mirror && fits_registry(1, next);
        if !is_given_up && !stays {
            let action = format!("lose {REGISTRY_MARK}, change {CLEANUP_POLICY} or become a copy");
            self.check_unprotected(&action).map_err(CatalogError::InvalidConfig)?;
        }
        check_registry_shape(&self.name, self.partitions.len(), next)
    }
}

fn claims_registry(name: &str, config: &TopicConfig) -> bool {
    config.schemas.is_marked && !config.is_mirror && name == SCHEMAS_TOPIC
}

/// Whether a topic can hold the registry: it has one partition, and is only compacted. The policy
/// must be set on the topic itself, since the cluster's default can change.
fn fits_registry(partitions: usize, config: &TopicConfig) -> bool {
    partitions == 1 && config.is_only_compacted && config.raw.contains_key(CLEANUP_POLICY)
}

/// Refuses to give the registry a topic that doesn't keep its records, or their order.
pub(super) fn check_registry_shape(
    name: &str,
    partitions: usize,
    config: &TopicConfig,
) -> Result<(), CatalogError> {
    if !claims_registry(name, config) || fits_registry(partitions, config) {
        return Ok(());
    }
    Err(CatalogError::InvalidConfig(match partitions {
        1 => format!("{REGISTRY_MARK} needs {CLEANUP_POLICY}={COMPACT}: set both together."),
        _ => format!(
            "{REGISTRY_MARK} needs a topic with one partition, and {SCHEMAS_TOPIC} has \
             {partitions}: delete it, and the registry makes a new one."
        ),
    }))
}

impl Catalog {
    /// The command that makes the registry's topic.
    ///
    /// # Errors
    /// Why the registry can't have a new topic, and what to do about it.
    pub(crate) fn registry_creation(&self, id: TopicId, down: Down) -> Result<Command, String> {
        // A new topic would give out the schema ids of the deleted one again.
        if self.trash.iter().any(|trashed| *trashed.topic.name == *SCHEMAS_TOPIC) {
            return Err(format!(
                "topic {SCHEMAS_TOPIC} is in the trash: bring its schemas back with 'hutong topic \
                 undelete {SCHEMAS_TOPIC}' and 'hutong schema adopt', or begin without any after \
                 'hutong topic purge {SCHEMAS_TOPIC}'"
            ));
        }
        // A node must be able to read the whole topic before a tombstone is removed. So set the
        // tombstones' retention here, since the cluster's default may be too short.
        let tombstones_ms = Compaction::DEFAULT.delete_retention_ms.to_string();
        let settings = [
            (CLEANUP_POLICY, COMPACT),
            (DELETE_RETENTION_MS, &tombstones_ms),
            (REGISTRY_MARK, "true"),
        ];
        let command = Command::CreateTopic {
            name: SCHEMAS_TOPIC.to_owned(),
            id,
            partitions: 1,
            replication_factor: -1,
            config: BTreeMap::from(settings.map(|(name, value)| (name.into(), value.into()))),
            down,
        };
        self.check(&command)
            .map_err(|why| format!("topic {SCHEMAS_TOPIC} can't be created: {why}"))?;
        Ok(command)
    }

    /// How often the cluster has begun anew from a backup, a copy or its last node. Each time it
    /// may have lost schemas whose ids are in use.
    pub fn restores(&self) -> u32 {
        self.restores
    }

    /// Counts one restore of the cluster. Like [`Catalog::pass`], it bypasses the commands.
    pub(crate) fn count_restore(&mut self) {
        if legacy::counts_restores(self.level) {
            self.restores = self.restores.saturating_add(1);
        }
    }

    /// Reads the count of restores. `rest` reads the catalog from the bytes that follow.
    pub(super) fn decode_restores(
        bytes: &[u8],
        rest: fn(&[u8]) -> Result<Catalog, DecodeError>,
    ) -> Result<Catalog, DecodeError> {
        let mut reader = Reader::new(bytes);
        let restores = reader.u32()?;
        let mut catalog = rest(reader.rest)?;
        if restores == 0 || !legacy::counts_restores(catalog.level) {
            let why = "it has a place for restores, but can count none";
            return Err(DecodeError::Inconsistent(why.to_owned()));
        }
        catalog.restores = restores;
        Ok(catalog)
    }
}
