//! Hutong, Apache Kafka and NATS JetStream under the same load, on the same CPUs and disk.
//!
//! `cargo run --release -p hutong-compare` gets Kafka with Maven and NATS with Go, and starts them
//! and Hutong in turn. It saves its results in `benches/results/`, and writes from them the tables
//! of the page in that folder, the headlines and plots of `docs/performance.md`, and the figures of
//! the README. `docs/performance.md` has the method.
//!
//! Read `load` first, then `run` and `measure`. `behind`, `newest` and `disk_alone` measure what
//! has no even rounds. `claims` says what the results allow, and `page` and `plot` show them. A
//! load that fails for a system is written down with its reason. Processes, disks and data end with
//! the run, also after an error or Ctrl-C.
//!
//! `quick` compares Hutong with a bare loop instead, and saves nothing.
//!
//! `bench` is the program `hutong-bench`, which makes other measurements with the same parts.

mod args;
mod behind;
pub mod bench;
mod broker;
mod certificate;
mod child;
mod claims;
mod client;
mod disk;
mod disk_alone;
mod host;
mod kafka;
mod load;
mod measure;
mod nats;
mod newest;
mod page;
mod plot;
mod quick;
mod results;
mod run;
mod secured;
mod system;
mod tools;
mod volume;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Parser;

use args::{Args, Helper};
use results::Results;

/// As a shell has it for a run that Ctrl-C ended.
const EXIT_INTERRUPTED: u8 = 130;

/// The other pages of the project that have figures.
const OTHER_PAGES: [&str; 2] = ["README.md", "benches/results/README.md"];

/// Runs `hutong-compare` with the arguments of this process.
pub fn main() -> ExitCode {
    match compare(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hutong-compare: {error:#}");
            let interrupted = error.is::<child::Interrupted>();
            if interrupted { ExitCode::from(EXIT_INTERRUPTED) } else { ExitCode::FAILURE }
        }
    }
}

fn compare(args: &Args) -> anyhow::Result<()> {
    if let Some(Helper::FloorNode(node)) = &args.helper {
        return quick::floor::node::serve(node);
    }
    if args.quick {
        let this_program = std::env::current_exe().context("can't tell where this program is")?;
        return bench::rig::within(|| quick::run(args, &this_program));
    }
    let (docs, saved, others) = match &args.out {
        Some(out) if out != Path::new("docs") => (out.clone(), out.join("benchmarks"), Vec::new()),
        _ => ("docs".into(), "benches/results".into(), OTHER_PAGES.map(PathBuf::from).into()),
    };
    let mut results = Results::read(&saved)?;
    if args.render {
        ensure!(!results.rows.is_empty(), "there are no results in {}", saved.display());
    } else {
        run::run(args, &mut results, |it| write(&saved.join(results::FILE), &it.to_json()))?;
    }
    let page = docs.join("performance.md");
    for file in others.iter().filter(|file| file.exists()).chain([&page]) {
        let text = match fs::read_to_string(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => page::bare(),
            text => text.with_context(|| format!("can't read {}", file.display()))?,
        };
        write(file, &page::fill(&text, &results).context(file.display().to_string())?)?;
    }
    let plots = [plot::draw(&results), plot::replay(&results), plot::pause(&results)];
    for (name, svg) in ["latency", "replay", "pause"].into_iter().zip(plots) {
        svg.map_or(Ok(()), |svg| write(&docs.join(format!("images/{name}.svg")), &svg))?;
    }
    eprintln!("{} is written", page.display());
    Ok(())
}

/// Replaces the file at once, so that a full disk or a kill leaves the old one.
fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).with_context(|| format!("can't make {}", folder.display()))?;
    }
    let new = path.with_extension("tmp");
    let written = fs::write(&new, text).and_then(|()| fs::rename(&new, path));
    written.with_context(|| format!("can't write {}", path.display()))
}
