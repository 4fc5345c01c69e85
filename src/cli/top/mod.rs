//! The `hutong top` command: what a broker does right now, in the terminal or for scripts.
//!
//! It reads the broker's metrics endpoint at intervals and shows what happened in between.
//! [`snapshot`] reads the response, [`rates`] computes the differences, and [`view`] draws them.

mod cache;
mod consumers;
mod disk;
mod rates;
mod screen;
mod snapshot;
mod transactions;
mod view;

use std::io::IsTerminal;
use std::net::TcpStream;
use std::time::Duration;

use clap::Args;

use super::output::{print, print_json};
use hutong_client::command_line::UsageError;
use hutong_client::connection::Endpoint;
use hutong_node::config::WEB_UI_PORT_DEFAULT;
use hutong_protocol::model::units::duration;
use rates::Rates;
use snapshot::Snapshot;

/// The port that the manual gives to `--metrics`.
const METRICS_PORT: u16 = 9644;

/// The arguments of `hutong top`.
#[derive(Debug, Args)]
#[command(
    about = "Show what a broker does right now: rates, queues, and the time of each stage",
    long_about = "Show what a broker does right now: rates, queues, journals, and how long produce \
                  requests take in each stage, from the queue to the socket.\n\n\
                  It asks the broker's address of --metrics, or its web UI if that needs no login. \
                  Each report covers the interval before it. When standard output is not a \
                  terminal, reports follow one another as plain text.\n\n\
                  Examples:\n\n  \
                  hutong top\n  \
                  hutong top --once\n  \
                  hutong top --once --json --interval 5"
)]
pub struct TopArgs {
    /// The address of the broker's metrics or of its web UI [default: 127.0.0.1:9644, or else
    /// 127.0.0.1:9088]
    #[arg(value_name = "HOST:PORT")]
    at: Option<Endpoint>,

    /// Seconds between two reports, 0.1 to 3600
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = interval)]
    interval: f64,

    /// Print one report and end
    #[arg(long)]
    once: bool,

    /// Print JSON, one object for each report
    #[arg(long)]
    json: bool,
}

fn interval(text: &str) -> Result<f64, String> {
    text.parse().or_else(|_| duration(text).map(|interval| interval.as_secs_f64()))
}

/// Shows one report, or one report after the other until the command is interrupted.
///
/// # Errors
/// Fails if the broker can't be reached or goes away, or if the address isn't that of a broker.
pub fn run(args: &TopArgs) -> anyhow::Result<()> {
    if !(0.1..=3600.0).contains(&args.interval) {
        let why = format!("--interval is {}; it must be from 0.1 to 3600 seconds", args.interval);
        return Err(UsageError(why).into());
    }
    let interval = Duration::from_secs_f64(args.interval);
    let live = std::io::stdout().is_terminal() && !args.once && !args.json;
    let usual = |port| Endpoint { host: "127.0.0.1".into(), port };
    let at = args.at.clone().unwrap_or_else(|| {
        let has_metrics = TcpStream::connect(("127.0.0.1", METRICS_PORT)).is_ok();
        usual(if has_metrics { METRICS_PORT } else { WEB_UI_PORT_DEFAULT })
    });
    let mut before = Snapshot::ask(&at)?;
    loop {
        std::thread::sleep(interval.saturating_sub(before.taken.elapsed()));
        let now = Snapshot::ask(&at)?;
        let rates = Rates::between(&before, &now);
        if args.json && args.once {
            print_json(&view::json(&rates))?;
        } else if args.json {
            print(&format!("{}\n", view::json(&rates)))?;
        } else {
            let text = view::text(&rates, &at.to_string());
            print(&if live { screen::frame(&text) } else { text })?;
        }
        if args.once {
            return Ok(());
        }
        before = now;
    }
}
