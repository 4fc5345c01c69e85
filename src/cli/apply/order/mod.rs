//! Orders the changes of `hutong apply`, so that a run may stop after any request. No intermediate
//! state deletes a record, or grants or refuses a right, unless the old or the new state does so
//! too.
//!
//! - `settings`: orders the settings of the cluster and of its topics
//! - `rights`: orders users, ACLs, and the settings that turn ACLs on

pub mod rights;
pub mod settings;
#[cfg(test)]
mod tests;
