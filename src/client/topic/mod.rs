//! Questions about topics, and changes of them.
//!
//! - `metadata`: their names and replicas
//! - `settings`: the settings that are in effect
//! - `offsets`: where partitions begin and end
//! - `sizes`: how many bytes they have
//! - `change`: creates, grows, trims and deletes them
//! - `trash`: lists deleted topics, brings them back, and purges them
//! - `readers`: the consumer groups and clients that read them now
//! - `moves`: moves their partitions to other Raft groups

pub mod change;
pub mod metadata;
pub mod moves;
pub mod offsets;
pub mod readers;
pub mod settings;
pub mod sizes;
pub mod trash;
