//! Hides the kernel from the rest of the node.
//!
//! - `executor/`: runs the tasks of a shard, on io_uring or else on epoll
//! - `socket`, `direct_file`: sockets and files for tasks
//! - `glommio/`: takes the place of `executor` and `socket` in a build with `--features glommio`
//! - `io_choice`: the choice between io_uring and epoll, and the reason if io_uring is refused
//! - `threads`: starts the thread of an executor, and threads for work that blocks
//! - `aligned`: aligned memory and files for ordinary threads
//! - `channel`: queues without locks between shards and helper threads, which sleep on an eventfd
//! - `clock`: the only code that reads clocks
//! - `logging`, `log_queue`: the log on standard error. A slow reader of the log blocks no shard
//! - `random`: random bytes from the system
//! - `retry`: repeats system calls after EINTR and EAGAIN
//! - `host`, `process`: check the machine at the start, and tell what this process uses
//! - `file_system`: finds the file system of a directory, and names its known risks for records
//! - `program`: the name of this program's release
//! - `systemd`, `static_libc`: tell systemd of the start, and look up hosts in a static program

pub mod aligned;
pub mod channel;
pub mod clock;
pub mod direct_file;
pub mod file_system;
pub mod host;
mod io_choice;
mod log_queue;
pub mod logging;
pub mod process;
pub mod program;
pub(crate) mod random;
pub(crate) mod retry;
pub mod static_libc;
pub mod systemd;
#[cfg(test)]
mod tests;
mod threads;

// The choice of the runtime. No other code depends on the feature.
#[cfg(not(feature = "glommio"))]
pub mod executor;
#[cfg(feature = "glommio")]
mod glommio;
#[cfg(not(feature = "glommio"))]
pub mod socket;
#[cfg(feature = "glommio")]
pub use glommio::{executor, socket};

pub use hutong_memory::disk_memory;
