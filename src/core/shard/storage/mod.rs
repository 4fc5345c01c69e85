//! The disks of this shard.
//!
//! - `settle/`: plans the jobs on dense files

pub(crate) mod settle;
