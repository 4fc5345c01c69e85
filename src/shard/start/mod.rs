//! Makes groups from the files on a node's disk.

mod fence;
pub mod last_node;
pub mod loss;
pub mod open;
