//! The settings of topics, groups and the cluster: their tables, their values, and their changes.
//!
//! - `setting`: the type of a setting. It checks the values that are set
//! - `topic_settings`, `broker_config`: the tables of all settings of topics and of brokers
//! - `broker_facts`: the broker settings that no command stores, such as the numbers of replicas
//! - `transaction_config`: the settings of transactions
//! - `balance_config`: the settings for balancing by load
//! - `bucket_config`: the settings that concern a bucket
//! - `topic_config`: the settings of one topic, parsed once
//! - `retention_rules`: what the settings of a topic and of the cluster say about retention
//! - `group_config`: the settings of single consumer groups
//! - `share_config`: the settings of share groups
//! - `schema_settings`: the settings by which records are checked against schemas
//! - `without_effect`: Kafka's settings that are accepted but have no effect, and that the first
//!   release didn't know
//! - `asked`: translates clients' changes of settings into commands
//! - `resets`: warns when the old request AlterConfigs resets settings that protect records
//! - `other_names`: suggestions for an unknown setting's name
//! - `first_settings`: the settings of the cluster that a node is started with
//! - `origins`: where the values of broker settings come from
//! - `node_options`: which value counts if nodes were started with a setting
//! - `keeping`: which of two values of a setting deletes less

pub(crate) mod asked;
pub(crate) mod balance_config;
pub mod broker_config;
pub(crate) mod broker_facts;
pub(crate) mod bucket_config;
pub mod first_settings;
pub(crate) mod group_config;
pub(crate) mod keeping;
pub(crate) mod node_options;
pub(crate) mod origins;
pub(crate) mod other_names;
pub(crate) mod resets;
pub(crate) mod retention_rules;
pub mod schema_settings;
pub mod setting;
pub(crate) mod share_config;
pub mod topic_config;
pub(crate) mod topic_settings;
pub(crate) mod transaction_config;
pub(crate) mod without_effect;
