//! The temporary node that serves the chosen topics of a backup.
//!
//! It is a second process, which has a pipe from the command as its standard input. When the
//! command ends in any way, the pipe closes, and the process removes all temporary files and ends.
//! So it is started before the first file is written, and becomes a node later.
//!
//! The files are in a private folder. The node listens on a loopback port, and takes only the login
//! of one user, whose random password never leaves the command's memory.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use nix::sys::signal::SigSet;
use serde_json::{Value, json};

use hutong_client::cluster::Cluster;
use hutong_client::connection::Endpoint;
use hutong_client::login::Login;
use hutong_node::backup::extract::{Extracted, HASH, USER};
use hutong_node::backup::scratch::Scratch;
use hutong_node::config::{ByteSize, Config, RawConfig, allowed_cpus};
use hutong_node::data_dir::random;
use hutong_node::os::logging;
use hutong_node::start::node::{self, Started};
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::secret::Secret;

/// The `hutong` program runs as the temporary node if its first argument, `argv[0]`, is this name.
pub const NAME: &str = "hutong-restore";

const PROGRAM: &str = "/proc/self/exe";
const HOST: &str = "127.0.0.1";
const LOG: &str = "log";
const DATA: &str = "data";
/// How long the node may take for an answer. A search by time may wait for the bucket.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The time in which a supervisor sends its stop signal to all processes.
const SIGNAL_SPREAD: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

/// The command's handle of the temporary node and its files. Both are gone once it is dropped.
pub struct TemporaryNode {
    pub password: Secret,
    process: Child,
    scratch: Scratch,
}

impl TemporaryNode {
    /// Makes the folder, and starts the process that will remove it.
    pub fn new() -> Result<TemporaryNode> {
        let password = Secret::new(format!("{:032x}", u128::from_ne_bytes(random()?)));
        let scratch = Scratch::new()?;
        let log = fs::create_dir(scratch.files())
            .and_then(|()| File::create(scratch.files().join(LOG)))
            .with_context(|| format!("can't write to {}", scratch.path().display()))?;
        let mut command = command(scratch.path());
        // Ctrl-C goes to the command's process group, and the node must outlive that.
        command.process_group(0).env_remove("HUTONG_PASSWORD");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let process = command.spawn().context("can't start a temporary node, which needs /proc")?;
        Ok(TemporaryNode { password, process, scratch })
    }

    /// The folder for all temporary files.
    pub fn files(&self) -> PathBuf {
        self.scratch.files()
    }

    /// The node's data directory, which the caller must make.
    pub fn data_dir(&self) -> PathBuf {
        self.files().join(DATA)
    }

    /// Starts the node on its data directory, and logs in. `bucket` has the options for its bucket.
    pub fn start(
        &mut self,
        extracted: &Extracted,
        bucket: Option<Value>,
        patience: Duration,
    ) -> Result<Cluster> {
        let mut options = bucket.unwrap_or_else(|| json!({}));
        options["node-id"] = json!(extracted.node.0);
        options["groups"] = json!(extracted.groups);
        let mut port = String::new();
        let Child { stdin: Some(input), stdout: Some(output), .. } = &mut self.process else {
            unreachable!("both are pipes");
        };
        // A node that has failed closes both pipes, and its log says why.
        let _ = writeln!(input, "{options}")
            .and_then(|()| BufReader::new(output).read_line(&mut port).map(drop));
        let port = port.trim().parse().map_err(|_| self.last_words())?;
        let at = [Endpoint { host: HOST.to_owned(), port }];
        let login = Login::of(Mechanism::Scram(HASH), USER, self.password.clone());
        let began = Instant::now();
        loop {
            let connected = Cluster::connect_as(&at, TIMEOUT, &login)
                .and_then(|mut cluster| cluster.metadata(Some(&[])).map(|_| cluster));
            self.check()?;
            if connected.is_ok() || began.elapsed() > patience.max(TIMEOUT) {
                return connected.context("the temporary node for the backup doesn't start");
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Fails if the node has ended.
    pub fn check(&mut self) -> Result<()> {
        match self.process.try_wait() {
            Ok(Some(_)) => Err(self.last_words()),
            _ => Ok(()),
        }
    }

    fn last_words(&self) -> anyhow::Error {
        let log = fs::read_to_string(self.files().join(LOG)).unwrap_or_default();
        let why = log.lines().last().unwrap_or("it was killed");
        anyhow!("the temporary node for the backup has ended: {why}")
    }
}

impl Drop for TemporaryNode {
    fn drop(&mut self) {
        // This closes the node's standard input first.
        let _ = self.process.wait();
    }
}

fn command(folder: &Path) -> Command {
    let mut command = Command::new(PROGRAM);
    command.arg0(NAME).arg(folder);
    command
}

/// The main function of the node's process. Its argument is the temporary folder. The first line of
/// its input has the node's options, and it prints the node's port.
pub fn run() -> ExitCode {
    // A supervisor may send its stop signal to all processes, but this one has to tidy up.
    let _ = SigSet::all().thread_block();
    let Some(folder) = std::env::args_os().nth(1).map(PathBuf::from) else {
        return ExitCode::FAILURE;
    };
    let mut options = String::new();
    if io::stdin().read_line(&mut options).is_err() || !options.ends_with('\n') {
        Scratch::remove(&folder);
        return ExitCode::SUCCESS;
    }
    let data_dir = Scratch::files_in(&folder).join(DATA);
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        // This ends the node's threads, which could make new files. The new program finds its input
        // closed, and removes the folder.
        let _ = command(&folder).exec();
        Scratch::remove(&folder);
        std::process::exit(1);
    });
    let ended = serve(&options, data_dir);
    logging::close();
    match ended {
        Err(why) => logging::say(&format!("{why:#}")),
        // The signal that has stopped the node may be about to end the command, too.
        Ok(()) => std::thread::sleep(SIGNAL_SPREAD),
    }
    logging::flush();
    ExitCode::FAILURE
}

fn serve(options: &str, data_dir: PathBuf) -> Result<()> {
    let raw = RawConfig {
        dev: Some(true),
        data_dir: Some(data_dir),
        listeners: Some(format!("SASL_PLAINTEXT://{HOST}:0")),
        no_page: Some(true),
        no_auto_create_topics: Some(true),
        // Records that leave the journals would be copied, and need room for that.
        journal_bytes: Some(ByteSize(1 << 50)),
        scrub_per_second: Some(ByteSize(0)),
        ..serde_json::from_str(options)?
    };
    let config = Config { is_frozen: true, ..Config::new(raw, &allowed_cpus()?)? };
    logging::start(config.log_format, config.log_level);
    node::run(&config, |Started { bound, .. }| {
        let _ = writeln!(io::stdout(), "{}", bound[0][0].port());
    })
}
