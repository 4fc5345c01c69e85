//! Tests of classic groups: scripts for single cases, and a property.

mod failover;
mod offsets;
mod property;
mod rebalances;
mod room;
mod script;
mod static_members;
mod timeouts;
