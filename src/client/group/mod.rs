//! Questions about consumer groups.
//!
//! - `coordinator`: finds a group's coordinator, and asks it for committed offsets
//! - `consumer_group`: a group's state and members, in either protocol
//! - `member_data`: the subscriptions and assignments of the classic protocol

pub mod consumer_group;
pub mod coordinator;
pub mod member_data;
