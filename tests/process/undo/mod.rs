//! Tests that a mistake can be undone.

mod confirmations;
mod from_backup;
mod trash;
