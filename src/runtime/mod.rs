//! THE ONLY I/O: files, sockets, threads and clocks. It carries events to the core and does what
//! the core says. It decides nothing that the simulator would have to know.
//!
//! Read `driver` first, which runs each turn.
//!
//! - `driver`: carries events to the core, and carries out the core's actions
//! - `inbox`: the events that wait for the next turn
//! - `alarm`: the driver's timer
//! - `shard_io`: what all tasks of a shard share: inbox, connections, files and counters
//! - `listener`: accepts clients and other nodes
//! - `connection`: reads frames from a client or another node, and writes the responses
//! - `connection/entrance`, `strangers`: the TLS handshake of an accepted connection, and the limit
//!   on unknown ones
//! - `transport`: a socket with or without TLS
//! - `tls/`: handshakes (`negotiation`), the records behind them (`session`, `records`, `aead`,
//!   `keys`, `control`), and certificates that are reloaded (`pem`, `facts`, `trusted`,
//!   `verifiers`). Only this folder names the types of rustls
//! - `access/`: the threads that compute TLS handshakes, check passwords and tokens, read an
//!   identity provider's keys, write the audit log, and note that a cluster has ACLs
//! - `frames`, `buffers`: cut received bytes into frames, and recycle the buffers for them
//! - `dial`: connects to a shard of another node
//! - `flush_task`, `read_task`: write and read journals, with a short task for each write or read.
//!   Under a memory limit, reads for consumers wait for the sockets
//! - `journal_files`, `journal_page`: the open files of a shard, and the pages that are written to
//!   them
//! - `segment_files`: creates, recycles and replaces files in helper threads
//! - `spares`: keeps the files of removed segments, for new segments and for dense files
//! - `removed`: frees the space of removed files bit by bit
//! - `spare_time`: the one rule by which background work gives way to the journals
//! - `zeros`: fills new segments with zeros while that pays
//! - `dense_worker`, `dense_files/`: the thread that does the jobs on dense files, and its access
//!   to the disk
//! - `disk_room`: decides whether the disk has room for another segment
//! - `channel`: queues without locks between shards and helper threads, which sleep on an eventfd
//! - `mesh`: the mailbox through which other threads reach a shard, and its limits
//! - `node`: starts the shards of a node, and stops them
//! - `systemd`, `static_libc`, `ephemeral`: tell systemd of the start, look up hosts in a static
//!   program, and delete the data of `--ephemeral`
//! - `host`, `sync_probe`: check the machine at the start, and measure which way to write is faster
//!   on its disk
//! - `data_dir`: the data directory: which files it has, which groups it had, and which process
//!   owns it
//! - `group_dirs`: creates and removes the directories of groups while a node runs
//! - `known_nodes`: the nodes of the cluster, as this node last knew them
//! - `join`: lets a new node wait until an administrator has added it to the cluster
//! - `mend_at_start`: lets a shard wait until other nodes have sent the entries without which it
//!   can't start
//! - `answer_at_start`: answers other nodes that need entries while this shard waits itself
//! - `last_node`: turns the data directory of a stopped node into a cluster of its own
//! - `backup/`: copies the data directory of a running node
//! - `segment_source`: reads segment files for recovery and the offline tools
//! - `node_connection`: connects to a node from outside its cluster, and asks it one question at a
//!   time
//! - `journal_client`: asks a running node about its journals
//! - `metrics/`: reports metrics over HTTP. `families` lists all metrics, and `ready` answers the
//!   readiness probe. The page uses `http/` too, and `pulses` for the latencies of all nodes
//! - `counters`, `clock`, `logging`: the runtime's own metrics, the only code that reads clocks,
//!   and the log on standard error
//! - `solo`: runs a core without files, for tools
//! - `executor/`: runs the tasks of a shard. `operations` has what the kernel works on, `timers`
//!   the timers, and `remote` lets other threads wake a task
//! - `executor/backend`, `executor/choice`: the seam to the kernel: `ring` for io_uring, or else
//!   `poller` for epoll with `disk_threads`
//! - `socket`, `direct_file`: sockets and files for tasks
//! - `disk_memory`: the buffers for disk reads and writes. They lie in huge pages if the system has
//!   them
//! - `aligned`: aligned memory and files for ordinary threads

pub mod access;
pub mod alarm;
pub mod aligned;
pub mod answer_at_start;
pub mod backup;
pub mod buffers;
pub mod channel;
pub mod clock;
pub mod connection;
pub mod counters;
pub mod data_dir;
pub mod dense_files;
pub mod dense_worker;
pub mod dial;
pub mod direct_file;
pub mod disk_memory;
pub mod disk_room;
pub mod driver;
pub mod ephemeral;
pub mod executor;
pub mod flush_task;
pub mod frames;
pub mod group_dirs;
pub mod host;
pub mod inbox;
pub mod join;
pub mod journal_client;
pub mod journal_files;
pub mod journal_page;
pub mod known_nodes;
pub mod last_node;
pub mod listener;
pub mod logging;
#[cfg(test)]
mod measure;
pub mod mend_at_start;
pub mod mesh;
pub mod metrics;
pub mod node;
pub mod node_connection;
pub mod read_task;
mod removed;
pub mod segment_files;
pub mod segment_source;
pub mod shard_io;
pub mod socket;
pub mod solo;
mod spare_time;
mod spares;
pub mod static_libc;
pub mod strangers;
pub mod sync_probe;
pub mod systemd;
#[cfg(test)]
mod test_core;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod transport;
mod zeros;
