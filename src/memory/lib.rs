//! The memory that a disk reads and writes. It is a crate of its own because it needs `unsafe`,
//! which the core forbids.
//!
//! The broker, the tests and the simulator all use these buffers. If the core had a type parameter
//! for its buffers, each crate that drives a shard would compile half of the core again.
//!
//! - `aligned`: zeroed memory that is aligned for O_DIRECT
//! - `disk_memory`: each thread's pool of recycled buffers, in huge pages if the system has them
//! - `units`: which parts of one arena of that pool are in use
//! - `borrowed`: lets another thread read a thread's buffers

pub mod aligned;
pub mod borrowed;
pub mod disk_memory;
mod units;
