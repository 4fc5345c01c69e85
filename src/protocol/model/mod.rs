//! Words shared by all: identities, positions, acknowledgement levels and times; and how fields are
//! written as bytes and read back.
//!
//! Plain values without behaviour of their own. Depends on nothing.
//!
//! - `ids`: the ids of nodes, groups, connections and so on
//! - `position`: positions, offsets, and Raft's indexes and terms
//! - `ack_level`: the levels of acknowledgement
//! - `moves`: why a partition moves, why its move waits, and why it was cancelled
//! - `letters`: the names of the settings of topics for dead letters
//! - `restore`: which topic leaves the trash, and which one it replaces
//! - `schemas`: the names of the schema registry's topic, and of the settings about schemas
//! - `time`: times as values
//! - `text`: decodes text files, and makes text from outside safe to print
//! - `json`: reads JSON from outside without overflowing the stack
//! - `units`: durations and sizes as people write them
//! - `words`: what is told about a mistake in such a text
//! - `refusal`: the codes with which a node refuses a hello or an admin call
//! - `release`: what nodes of different releases must know about each other
//! - `codec`, `fields`: write and read the fields of journals and checkpoints

pub mod ack_level;
pub mod codec;
pub mod failure;
pub mod fields;
pub mod ids;
pub mod json;
pub mod letters;
pub mod moves;
pub mod position;
pub mod refusal;
pub mod release;
pub mod restore;
pub mod schemas;
pub mod text;
pub mod time;
pub mod units;
pub mod words;

/// The start of the documentation of each setting that is accepted, but has no effect. Kafka's
/// DescribeConfigs has no field for that fact, so these words carry it and must not change.
pub const WITHOUT_EFFECT: &str = "Accepted for compatibility, without effect";

/// The setting that makes a topic a mirror.
pub const MIRROR_SOURCE: &str = "hutong.mirror.source";

/// The setting in which a mirror notes a high leader epoch of a copy or its source.
pub const MIRROR_EPOCH: &str = "hutong.mirror.leader.epoch";

/// How far the leader epochs may be above [`MIRROR_EPOCH`] before a mirror notes a new
/// one. So the copies of most topics never get that setting.
pub const MIRROR_EPOCH_LAG: i32 = 1000;

/// The settings of retention, each with the topic setting in which a mirror notes the value that
/// the source has inherited. The topic inherits that value in place of its own cluster's.
pub const MIRRORED_DEFAULTS: [(&str, &str); 2] = [
    ("retention.ms", "hutong.mirror.retention.ms"),
    ("retention.bytes", "hutong.mirror.retention.bytes"),
];
