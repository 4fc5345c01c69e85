//! Questions about topics.
//!
//! - `offsets`: where partitions begin and end
//! - `sizes`: how many bytes they have

pub mod offsets;
pub mod sizes;
