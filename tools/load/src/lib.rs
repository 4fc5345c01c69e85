//! A load generator for brokers that speak the Kafka protocol.
//!
//! A workload runs on several threads. Each has its own event loop for its share of the
//! connections, and measures. One more thread adds up the results and prints them.

mod args;
mod clock;
mod commands;
mod consume;
mod cpus;
mod e2e;
mod groups;
mod handshakes;
mod jetstream;
mod leaders;
mod login;
mod mixed;
mod net;
mod offsets;
mod pace;
mod payload;
mod process;
mod produce;
mod queue;
mod report;
mod routes;
mod run;
mod sink;
mod topic;
mod transactional;
mod transactions;
pub mod verify;
mod worker;

use std::io::{Write, stdout};
use std::process::ExitCode;

use hutong_client::command_line::bootstrap;

use commands::{Cli, Command};
use queue::deliveries::deliveries;
use report::Summary;

/// The exit code for wrong usage, as clap has it.
const EXIT_USAGE: u8 = 2;

/// Runs the command that the arguments of this process name.
pub fn main() -> ExitCode {
    let cli: Cli = bootstrap::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let result = match &cli.command {
        Command::Produce(args) => {
            produce::produce(args).map(|summary| show(&summary, args.report.output.json))
        }
        Command::Consume(args) => {
            consume::consume(args).map(|summary| show(&summary, args.report.output.json))
        }
        Command::E2e(args) => e2e::e2e(args).map(|summary| show(&summary, args.report.output.json)),
        Command::Jetstream(args) => {
            jetstream::jetstream(args).map(|summary| show(&summary, args.report.output.json))
        }
        Command::Mixed(args) => mixed::mixed(args).map(|summary| show(&summary, args.output.json)),
        Command::Transactions(args) => {
            transactions::transactions(args).map(|summary| show(&summary, args.report.output.json))
        }
        Command::Queue(args) => queue::queue(args).map(|()| ExitCode::SUCCESS),
        Command::Deliveries(args) => deliveries(args).map(|()| ExitCode::SUCCESS),
        Command::Commits(args) => groups::commits(args).map(|()| ExitCode::SUCCESS),
        Command::Heartbeats(args) => groups::heartbeats(args).map(|()| ExitCode::SUCCESS),
        Command::Handshakes(args) => handshakes::handshakes(args).map(|()| ExitCode::SUCCESS),
        Command::Sink(args) => sink::run(args).map(|()| ExitCode::SUCCESS),
        Command::Verify(args) => verify::run(args),
    };
    result.unwrap_or_else(|error| {
        eprintln!("hutong-load: {error:#}");
        let usage = error.is::<args::UsageError>();
        if usage { ExitCode::from(EXIT_USAGE) } else { ExitCode::FAILURE }
    })
}

/// Prints the result. A fatal error means failure, whatever was measured before it.
fn show(summary: &Summary, json: bool) -> ExitCode {
    let text = if json {
        // This can't fail, because the summary has only numbers, strings, and maps with strings as
        // keys.
        serde_json::to_string_pretty(summary).expect("can be written as JSON") + "\n"
    } else {
        summary.to_string()
    };
    let mut failures = summary.failures.clone();
    if let Err(error) = stdout().write_all(text.as_bytes()).and_then(|()| stdout().flush()) {
        failures.push(format!("can't write the result: {error}"));
    }
    for failure in &failures {
        eprintln!("hutong-load: {failure}");
    }
    if failures.is_empty() && !summary.succeeded() {
        eprintln!("hutong-load: nothing came back: no request was answered, no record was read");
    }
    if failures.is_empty() && summary.succeeded() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
