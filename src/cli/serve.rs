//! The `hutong serve` command: runs a node until a signal stops it.

use std::path::Path;
use std::time::{Duration, Instant};

use hutong_node::config::{Config, ServeArgs};
use hutong_node::data_dir::{ephemeral, mount_note};
use hutong_node::os::logging;
use hutong_node::start::node;

/// How long `--wait-for-config` waits.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a node.
///
/// # Errors
/// The error contains a [`hutong_node::config::ConfigError`] if the settings are wrong (exit
/// code 2). Any other error is what went wrong while the node started or ran.
pub fn run(args: ServeArgs) -> anyhow::Result<()> {
    if args.wait_for_config
        && let Some(file) = &args.config
    {
        wait_for(file)?;
    }
    let config = Config::from_args(&args)?;
    logging::start(config.log_format, config.log_level);
    if let Some(service_dir) = &config.service_dir {
        mount_note::check_and_renew(&config.data_dir, service_dir)?;
    }
    let ended = ephemeral::around(config, |config| {
        node::run(config, |node| hutong_http::serve(config, node))
    });
    logging::close();
    ended
}

fn wait_for(file: &Path) -> anyhow::Result<()> {
    let began = Instant::now();
    let name = file.display();
    super::complain(&format!("waits for {name}"));
    while !std::fs::metadata(file).is_ok_and(|metadata| metadata.len() > 0) {
        anyhow::ensure!(
            began.elapsed() < CONFIG_TIMEOUT,
            "{name} is still missing or empty after a minute: write it after the start"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}
