//! Requests of Kafka clients, and their responses.

pub mod access;
pub mod admin;
pub mod connections;
pub mod consumer_groups;
pub mod fetch;
pub mod produce;
pub mod producer_ids;
pub mod random;
pub mod transactions;
