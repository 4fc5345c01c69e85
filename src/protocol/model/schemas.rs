//! The names of the schema registry's topic, and of the topic settings that concern schemas.

/// The topic that has the registry's state.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// The setting that gives [`SCHEMAS_TOPIC`] to the built-in registry.
pub const REGISTRY_MARK: &str = "hutong.registry";

/// The settings that say how much of a record's key and value is checked.
pub const KEY_CHECK: &str = "hutong.schema.key";
pub const VALUE_CHECK: &str = "hutong.schema.value";

/// The settings that name the subjects for these checks.
pub const KEY_SUBJECT: &str = "hutong.schema.key.subject";
pub const VALUE_SUBJECT: &str = "hutong.schema.value.subject";
