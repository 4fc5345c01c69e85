//! The order of changes. No state on the way deletes a record, or grants or refuses a right, unless
//! the first state or the last one does so too. So a run may stop anywhere.
//!
//! - `settings`: those of the cluster and of its topics
//! - `rights`: users, ACLs, and the settings that make ACLs count

pub mod rights;
pub mod settings;
#[cfg(test)]
mod tests;
