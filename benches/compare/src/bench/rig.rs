//! The one way to run a command, a node and a load.
//!
//! A bench runs in a directory of its own, which has links to the programs. So a command is a line
//! of words, and no word is a path of this machine.

use std::fs;
use std::io::{Write, read_to_string};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::child::{Process, Scratch, go_on, stop_on_signal};
use crate::client::json_in;
use crate::tools::{LOGIN, Tools};

pub const SERVE: &str = "./hutong serve --no-page";
pub const ONE_SHARD: &str = "--listen 127.0.0.1:0 --shards 1 --cpus 0";
/// A broker that only answers.
pub const SINK: &str = "./hutong-load sink --listen 127.0.0.1:0 --cpu 0";
/// Requests of 64 KiB.
pub const BATCHES: &str = "--batch-records 64 --record-bytes 1024 --connections 4";
/// The field of a report with the requests in a second.
pub const RATE: &str = "produced/requests_per_second";
pub const MIB: f64 = 1024.0 * 1024.0;

/// Runs a bench in a new directory, and removes that.
pub fn within(bench: impl FnOnce() -> Result<()>) -> Result<()> {
    let tools = Tools::build()?;
    stop_on_signal()?;
    let name = std::path::absolute(std::env::temp_dir().join("hutong-bench-XXXXXX"))?;
    let made = nix::unistd::mkdtemp(&name);
    let work = Scratch::new(made.with_context(|| format!("can't make {}", name.display()))?)?;
    std::env::set_current_dir(work.path())?;
    for name in ["hutong", "hutong-load"] {
        link(&tools.folder().join(name), name)?;
    }
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    bench()
}

/// Lets commands call a program `./NAME`.
pub fn link(program: &Path, name: &str) -> Result<()> {
    ensure!(program.is_file(), "there is no program {}", program.display());
    Ok(std::os::unix::fs::symlink(program, name)?)
}

pub fn command(line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    for variable in LOGIN {
        command.env_remove(variable);
    }
    command.args(words);
    command
}

/// Starts a command in the background.
pub fn spawn(line: &str) -> Result<Process> {
    let log = format!("{:x}.log", fastrand::u64(..));
    Process::start(&format!("'{line}'"), &mut command(line), Path::new(&log))
}

/// Runs a command to its end, and returns its output.
pub fn run(line: &str) -> Result<String> {
    finish(spawn(line)?)
}

/// Waits for a command. A load that missed its rate has a result all the same.
fn finish(mut process: Process) -> Result<String> {
    let status = process.wait(Duration::from_secs(86_400), |_| {})?;
    let said = process.said();
    match said.lines().rfind(|line| line.contains("the rate was not held")) {
        Some(warning) => eprintln!("{warning}"),
        None => ensure!(status.success(), process.ended().unwrap_or_default()),
    }
    Ok(said)
}

/// Sleeps, unless somebody wants us to end.
pub fn pause(seconds: f64) -> Result<()> {
    let end = Instant::now() + Duration::from_secs_f64(seconds);
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        std::thread::sleep(left.min(Duration::from_millis(100)));
        go_on()?;
    }
    Ok(())
}

/// Seconds since 1970, as an interval log has them.
pub fn now() -> f64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}

/// The options for a load of so many seconds. Its warm-up is never the longer part.
pub fn lasting(warmup: f64, seconds: f64) -> String {
    format!("--warmup {:.0}ms --duration {:.0}ms", warmup.min(seconds) * 1e3, seconds * 1e3)
}

/// The JSON that `hutong-load` or `hutong doctor` has printed.
pub struct Report(pub Value);

impl Report {
    /// Waits for a load to end.
    pub fn of(load: Process) -> Result<Report> {
        json_in(&finish(load)?).map(Report).context("hutong-load printed no result")
    }

    /// Ends a load.
    pub fn stop(mut load: Process) -> Result<Report> {
        load.signal(Signal::SIGTERM);
        Report::of(load)
    }

    /// Runs the doctor, whose exit code only says whether it likes the machine.
    pub fn of_doctor(line: &str) -> Result<Report> {
        let mut doctor = spawn(line)?;
        doctor.wait(Duration::from_secs(7200), |_| {})?;
        json_in(&doctor.said()).map(Report).with_context(|| doctor.ended().unwrap_or_default())
    }

    /// The number at a path such as `latency/produce/p99_ns`.
    pub fn get(&self, path: &str) -> Result<f64> {
        let found = self.0.pointer(&format!("/{path}")).and_then(Value::as_f64);
        found.with_context(|| format!("a result has no number {path}"))
    }
}

/// A process that says "ready" and an address: a node, or a stand-in for one.
pub struct Node {
    pub process: Process,
    /// The command that starts it.
    pub line: String,
    /// The options that lead a client to it.
    pub to: String,
}

impl Node {
    /// Starts `hutong serve` with metrics, on an empty directory.
    pub fn fresh(folder: &str, line: &str) -> Result<Node> {
        let _ = fs::remove_dir_all(folder);
        Node::start(&format!("{line} --data-dir {folder} --metrics 127.0.0.1:0"))
    }

    pub fn start(line: &str) -> Result<Node> {
        Node::spawn(line)?.ready()
    }

    pub fn spawn(line: &str) -> Result<Node> {
        Ok(Node { process: spawn(line)?, line: line.into(), to: String::new() })
    }

    /// Waits until it is ready. It looks often, so that the start can be timed.
    pub fn ready(mut self) -> Result<Node> {
        let began = now();
        while now() < began + 60.0 {
            if let Some(address) = self.address(" ready: ") {
                return Ok(Node { to: format!("--bootstrap {address}"), ..self });
            }
            self.process.ended().map_or(Ok(()), |why| bail!(why))?;
            pause(0.002)?;
        }
        bail!("a node did not get ready: {}", self.process.last_words())
    }

    /// The first address behind these words in a whole line of its log.
    pub fn address(&self, words: &str) -> Option<String> {
        let said = self.process.said();
        let (_, port) = said.split_once(words)?.1.split_once('\n')?.0.split_once("127.0.0.1:")?;
        Some(format!("127.0.0.1:{}", port.split(|it: char| !it.is_ascii_digit()).next()?))
    }

    /// Ends it with this signal, and waits for that.
    pub fn stop(&mut self, signal: Signal) -> Result<()> {
        self.process.signal(signal);
        self.process.wait(Duration::from_secs(10), |_| {}).map(drop)
    }

    pub fn topic(&self, words: &str) -> Result<()> {
        run(&format!("./hutong topic {words} {}", self.to)).map(drop)
    }

    /// Starts `hutong-load` in the background.
    pub fn begin(&self, words: &str) -> Result<Process> {
        spawn(&format!("./hutong-load {words} {} --json", self.to))
    }

    pub fn load(&self, words: &str) -> Result<Report> {
        Report::of(self.begin(words)?)
    }

    /// Writes at least so many bytes for consumers to read.
    pub fn fill(&self, mut bytes: f64, options: &str) -> Result<()> {
        let burst = format!("produce {BATCHES} --in-flight 16 {} {options}", lasting(0.0, 0.3));
        while bytes > 0.0 {
            bytes -= self.load(&burst)?.get("produced/bytes")?;
        }
        Ok(())
    }

    /// The first series of a metric that has this label, or NaN.
    pub fn metric(&self, name: &str, label: &str) -> Result<f64> {
        Ok(self.series(name, label)?.first().copied().unwrap_or(f64::NAN))
    }

    /// The sum of all series of a metric.
    pub fn metric_sum(&self, name: &str) -> Result<f64> {
        Ok(self.series(name, "")?.iter().sum())
    }

    fn series(&self, name: &str, label: &str) -> Result<Vec<f64>> {
        let address = self.address("metrics at").context("a node serves no metrics")?;
        let mut socket = TcpStream::connect(address).with_context(|| self.how_it_ended())?;
        socket.set_read_timeout(Some(Duration::from_secs(30)))?;
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let page = read_to_string(socket).context("can't read the metrics of a node")?;
        let lines = page.lines().filter(|line| line.starts_with(name) && line.contains(label));
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect())
    }

    /// The journal's writes so far, and their bytes.
    pub fn journal_writes(&self) -> Result<(f64, f64)> {
        let total = |of| self.metric(&format!("hutong_journal_write_size_bytes_{of}"), "");
        Ok((total("count")?, total("sum")?))
    }

    /// A field of one of its files in `/proc`.
    pub fn proc(&self, file: &str, field: &str) -> Result<f64> {
        self.process.proc(file, field).with_context(|| self.how_it_ended())
    }

    /// Waits until something is so. It gives up if the node ends, or writes nothing for 20 s.
    pub fn until(&self, what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
        let mut since = now();
        let mut seen = 0.0;
        while !is_so()? {
            // A process that has ended has no memory.
            self.proc("status", "VmRSS")?;
            if now() > since + 20.0 {
                let written = self.proc("io", "write_bytes")?;
                ensure!(written > seen, "a node writes nothing, and doesn't {what}");
                (since, seen) = (now(), written);
            }
            pause(0.1)?;
        }
        Ok(())
    }

    fn how_it_ended(&self) -> String {
        format!("a node has ended; its last words: {}", self.process.last_words())
    }
}
