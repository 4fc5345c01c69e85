//! Tests that a mistake can be undone.

mod audit;
mod trash;
