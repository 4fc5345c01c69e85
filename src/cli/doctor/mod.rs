//! The `hutong doctor` command: what this host offers a broker, measured where that is possible.
//!
//! It changes nothing. The file that it measures with loses its name as soon as it exists, so
//! nothing is left behind even if the command is killed.

mod cpu;
mod device;
mod disk;
mod kernel;
mod loopback;
mod measure;
mod paced;
mod report;
mod scratch;
mod security;
mod storage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;

use super::FoundBad;
use super::output::print_as;
use crate::bucket::StoreArgs;
use hutong_client::command_line::UsageError;
use hutong_node::bucket::link::PROBE_TIMEOUT;
use hutong_node::config::{ByteSize, Config, ContainerLimits, Io};
use hutong_node::data_dir::read_facts;
use hutong_node::os::executor::{RUNTIME, choose_io, chosen_io};
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, ENTRY_BYTES_TARGET};
use hutong_protocol::model::units::seconds;
use paced::WritePace;
use report::{Check, Level};

/// Where `hutong serve` keeps its data by default.
const DIRECTORY_DEFAULT: &str = "hutong-data";
/// The size of a write with O_DIRECT is a multiple of this number of bytes.
const WRITE_UNIT_BYTES: u64 = ENTRY_ALIGN_BYTES as u64;
/// The largest write that `--write-bytes` allows: the size that the broker aims for in one journal
/// entry.
const WRITE_BYTES_MAX: u64 = ENTRY_BYTES_TARGET as u64;

#[derive(Debug, Args)]
#[command(
    about = "Tell what this host gives a broker, and what to do where that is too little",
    long_about = "Tell what this host gives a broker, and what to do where that is too little.\n\n\
                  Looks at the kernel, its limits, the CPUs and the file system, and measures for \
                  about six seconds how fast the disk takes durable writes and how fast the \
                  loopback answers. The disk is measured as the broker uses it: io_uring or \
                  threads, O_DIRECT, over blocks that were written before. Changes nothing and \
                  leaves nothing behind. Warns if the node was open to other machines at its last \
                  start. Exits with 1 if anything is bad.\n\n\
                  Examples:\n\n  \
                  hutong doctor\n  \
                  hutong doctor /var/lib/hutong\n  \
                  hutong doctor /var/lib/hutong --writes 3000 --write-bytes 16KiB\n  \
                  hutong doctor --json | jq '.checks[] | select(.level != \"ok\")'"
)]
pub struct DoctorArgs {
    /// The data directory, or where it will be [default: ./hutong-data]
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Only do durable writes, this many a second, and tell how long they take
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    writes: Option<u32>,
    /// The size of each of these writes, a multiple of 4KiB
    #[arg(long, value_name = "SIZE", requires = "writes", default_value = "4KiB")]
    write_bytes: ByteSize,
    /// How long to write
    #[arg(long, value_name = "SECONDS", requires = "writes", default_value = "10",
          value_parser = seconds::<1, 3600>)]
    seconds: u64,
    /// Check and measure for a node that is started with this --io
    #[arg(long, value_name = "HOW", env = "HUTONG_IO", default_value = "auto")]
    io: Io,
    /// Only try the four requests that a node sends to this bucket
    #[arg(long, value_name = "URL", conflicts_with = "writes")]
    bucket: Option<String>,
    #[command(flatten)]
    store: StoreArgs,
    /// Print JSON: one object, with an array of checks
    #[arg(long)]
    json: bool,
}

/// Checks everything and prints the results. Fails if a result is bad.
pub fn run(args: &DoctorArgs) -> anyhow::Result<()> {
    let DataDirectory { directory, there } = find_directory(args.directory.as_deref())?;
    let runtime = match choose_io(args.io) {
        Ok(()) => Check::ok("program.runtime", RUNTIME),
        Err(refusal) => Check::bad("program.runtime", RUNTIME, refusal.to_string()),
    };
    let checks = match (args.pace()?, &args.bucket) {
        (_, Some(address)) => vec![match args.store.open(address)?.probe(PROBE_TIMEOUT) {
            Ok(()) => Check::ok("bucket.requests", "PUT, GET, LIST and DELETE work"),
            Err(why) => Check::bad("bucket.requests", "a request has failed", why.to_string()),
        }],
        (Some(pace), None) => disk::paced_checks(&there, cpu::allowed().first().copied(), pace),
        (None, None) => {
            examine(&there, runtime)?.into_iter().chain(security::checks(&directory)).collect()
        }
    };
    let json = || report::to_json(&directory, &checks);
    print_as(args.json, json, || report::to_text(&directory, &checks))?;
    match report::worst(&checks) {
        Level::Bad => Err(FoundBad.into()),
        Level::Ok | Level::Warn => Ok(()),
    }
}

impl DoctorArgs {
    /// The rate, size and duration of the writes that `--writes` asks for. `None` without that
    /// option.
    fn pace(&self) -> anyhow::Result<Option<WritePace>> {
        let Some(per_second) = self.writes else { return Ok(None) };
        let ByteSize(bytes) = self.write_bytes;
        if bytes == 0 || !bytes.is_multiple_of(WRITE_UNIT_BYTES) || bytes > WRITE_BYTES_MAX {
            let unit = ByteSize(WRITE_UNIT_BYTES);
            let max = ByteSize(WRITE_BYTES_MAX);
            let why = format!("--write-bytes must be a multiple of {unit}, up to {max}");
            return Err(UsageError(why).into());
        }
        let time = Duration::from_secs(self.seconds);
        Ok(Some(WritePace { per_second, block_bytes: bytes as usize, time }))
    }
}

/// The data directory that `hutong doctor` examines, which need not exist yet.
struct DataDirectory {
    directory: PathBuf,
    /// The directory itself, or the existing one in which it will be created.
    there: PathBuf,
}

fn find_directory(named: Option<&Path>) -> anyhow::Result<DataDirectory> {
    let wanted = named.unwrap_or(Path::new(DIRECTORY_DEFAULT));
    let find =
        |path: &Path| path.canonicalize().with_context(|| format!("can't find {}", path.display()));
    if wanted.is_dir() {
        let there = find(wanted)?;
        return Ok(DataDirectory { directory: there.clone(), there });
    }
    let parent = match wanted.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => wanted,
    };
    match wanted.file_name() {
        Some(name) if !wanted.exists() && parent.is_dir() => {
            let there = find(parent)?;
            Ok(DataDirectory { directory: there.join(name), there })
        }
        _ => {
            let why = format!("{} is no directory, nor is it in one", wanted.display());
            Err(UsageError(format!("{why}: make it first")).into())
        }
    }
}

fn examine(directory: &Path, runtime: Check) -> anyhow::Result<Vec<Check>> {
    let io = chosen_io()?;
    let cpus = cpu::allowed();
    let shards = Config::default_shards(cpus.len(), ContainerLimits::of_process())?;
    let mut checks = vec![kernel::version(), runtime];
    checks.push(kernel::io_uring(io));
    checks.push(kernel::memlock(shards.into(), io));
    checks.push(kernel::memory());
    checks.push(kernel::open_files());
    checks.extend(cpu::checks(&cpus));
    checks.extend(match read_facts(directory) {
        Ok(Some(facts)) => storage::checks(directory, shards.min(facts.groups as u16)),
        _ => storage::checks(directory, shards),
    });
    // The disk measurement is skipped if a check that it depends on has failed, since it would fail
    // for the same reason.
    let needed =
        ["program.runtime", "kernel.io_uring", "limit.memlock", "disk.direct_io", "disk.fallocate"];
    let missing = |check: &Check| check.level == Level::Bad && needed.contains(&&*check.name);
    if !checks.iter().any(missing) {
        checks.extend(disk::checks(directory, cpus.first().copied()));
    }
    checks.push(loopback::check());
    checks.push(loopback::check_stream());
    Ok(checks)
}
