//! The option that says how long `produce` and `consume` keep trying.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::Args;

use hutong_client::records::retry::RetryTimeout;
use hutong_protocol::model::units::seconds;

// The option `--retry-for`. This is no doc comment, because clap would show it instead of the
// command's own description.
#[derive(Debug, Args)]
pub struct RetryArgs {
    /// How long to keep trying when a broker fails or a leader changes
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    #[arg(value_parser = seconds::<0, { u32::MAX as u64 }>)]
    retry_for: u64,
}

impl RetryArgs {
    /// The retry policy that keeps trying for the time of `--retry-for`, or until `stop` is set.
    pub fn retry_timeout(&self, stop: Arc<AtomicBool>) -> RetryTimeout {
        let limit = Duration::from_secs(self.retry_for);
        RetryTimeout::new(limit, stop, super::complain).set_by("--retry-for")
    }
}
