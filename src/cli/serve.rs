//! The `hutong serve` command: runs a node until a signal stops it.

use crate::page;
use hutong_node::config::{Config, ServeArgs};
use hutong_node::data_dir::ephemeral;
use hutong_node::os::logging;
use hutong_node::start::node;

/// Runs a node.
///
/// # Errors
/// The error contains a [`crate::config::ConfigError`] if the settings are wrong (exit code 2). Any
/// other error is what went wrong while the node started or ran.
pub fn run(args: ServeArgs) -> anyhow::Result<()> {
    let config = Config::from_args(&args)?;
    logging::start(config.log_format, config.log_level);
    if config.io_memory_given {
        tracing::warn!(
            "--io-memory has no effect: disk buffers take what they need. Remove the option"
        );
    }
    ephemeral::around(config, |config| node::run(config, |node| page::start(config, node)))
}
