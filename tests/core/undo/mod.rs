//! Tests that a mistake can be undone.

mod audit;
mod losses;
mod trash;
