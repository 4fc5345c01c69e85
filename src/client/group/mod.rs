//! Questions about consumer groups, and a member of one.
//!
//! - `list`: the groups of all brokers
//! - `coordinator`: finds a group's coordinator, and asks it for committed offsets
//! - `consumer_group`: a group's state and members, in either protocol
//! - `member_data`: the subscriptions and assignments of the classic protocol
//! - `member`: joins a group, sends heartbeats, commits and leaves
//! - `assignor`: shares out partitions when the member leads its group
//! - `standing`: how far many groups have come, asked for all together
//! - `reset`: sets the offsets of a group without members
//! - `settings`: the settings that a group has of its own

mod assignor;
pub mod consumer_group;
pub mod coordinator;
pub mod list;
pub mod member;
pub mod member_data;
pub mod reset;
pub mod settings;
pub mod standing;
