//! THE ONLY I/O: files, sockets, threads and clocks. It carries events to the core and does what
//! the core says. It decides nothing that the simulator would have to know.
//!
//! Read [`driver`] first, which runs each turn. Around it are [`inbox`] (the events),
//! [`connection`] with [`frames`] (clients), [`dial`] (other nodes), [`flush_task`] and
//! [`read_task`] (the journal), [`mesh`] (other threads), [`metrics`] (what is reported about all
//! this), and [`node`] (start and stop). Below all of them is [`executor`], with [`socket`] and
//! [`direct_file`], for which tasks wait, and [`disk_memory`]. [`tls`] encrypts connections, and
//! [`access`] has the threads that check logins and write the audit log. [`dense_worker`] is the
//! thread that settles and compacts.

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
