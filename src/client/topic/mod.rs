//! Questions about topics.
//!
//! - `metadata`: their names and replicas
//! - `settings`: the settings that somebody has set
//! - `offsets`: where partitions begin and end
//! - `sizes`: how many bytes they have

pub mod metadata;
pub mod offsets;
pub mod settings;
pub mod sizes;
