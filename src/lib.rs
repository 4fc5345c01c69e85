//! Hutong, a message broker for Linux.
//!
//! This crate has the commands and the page. The broker is in the crates beside them, whose modules
//! are offered here, too. `docs/ARCHITECTURE.md` is the map.

pub mod cli;
mod page;

pub use hutong_core::{
    coordinator, dense, journal, metadata, partition, queues, replica, shard, transactions,
};
pub use hutong_node::config;
pub use hutong_protocol::{duplex, kafka, model, security};

/// The limits of the broker, the commands and the page.
pub mod limits {
    pub use crate::cli::limits::*;
    pub use crate::page::limits::*;
    pub use hutong_protocol::limits::*;
}

/// The modules of a node, side by side.
pub mod runtime {
    pub use hutong_node::data_dir::{ephemeral, group_dirs, known_nodes};
    pub use hutong_node::disk::*;
    pub use hutong_node::driver::{alarm, flush_task, inbox, read_task, shard_io, solo};
    pub use hutong_node::net::*;
    pub use hutong_node::os::*;
    pub use hutong_node::start::*;
    pub use hutong_node::{access, backup, counters, data_dir, driver, mail as mesh};
    #[doc(hidden)]
    pub use hutong_node::{
        net::unauthenticated as strangers, start::repair_at_start as mend_at_start,
    };
    pub use hutong_tls as tls;

    #[doc(hidden)]
    pub mod journal_page {
        pub use hutong_core::journal::page::Page as JournalPage;
    }

    /// The metrics, with their server.
    pub mod metrics {
        pub use hutong_node::http;
        pub use hutong_node::metrics::*;
        pub use hutong_node::os::process;
    }
}
