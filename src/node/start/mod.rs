//! Starts a node, and stops it.
//!
//! - `node`: starts the shards, and stops them
//! - `founding`: decides whether a new node founds a cluster, or joins one
//! - `answer_while_empty`: answers other nodes until that is decided
//! - `join`: lets a new node wait until an administrator has added it to the cluster
//! - `journals_in_use`: decides for a new cluster how many journals take partitions
//! - `successor`: lets a node that has lost its disk take the new id that it was given
//! - `repair_at_start`: lets a shard wait until other nodes have sent the entries without which it
//!   can't start
//! - `answer_at_start`: answers other nodes that need entries while this shard waits itself
//! - `early_port`: serves the peer protocol before a shard does
//! - `last_node`: turns the data directory of a stopped node into a cluster of its own

mod answer_at_start;
mod answer_while_empty;
mod early_port;
mod founding;
pub mod join;
mod journals_in_use;
pub mod last_node;
pub mod node;
pub mod repair_at_start;
mod successor;
