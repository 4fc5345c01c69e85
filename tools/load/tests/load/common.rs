//! Processes that tests start and stop.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use hutong_testkit::server::{self, Log};

pub const LOAD: &str = env!("CARGO_BIN_EXE_hutong-load");

/// A directory that is deleted when this value is dropped.
#[derive(Default)]
pub struct Scratch(pub hutong_testkit::TempDir);

impl Scratch {
    pub fn file(&self, name: &str) -> String {
        self.0.join(name).to_str().unwrap().to_owned()
    }
}

/// A process that listens on an address. It is killed when this value is dropped.
pub struct Server {
    pub process: server::Server,
    pub address: String,
}

impl Server {
    /// Starts a sink.
    pub fn sink(flags: &[&str]) -> Server {
        Server::start(Command::new(LOAD).args(["sink", "--listen", "127.0.0.1:0"]).args(flags))
    }

    /// Starts a broker, if its binary exists.
    pub fn broker(dir: &Scratch, shards: u16) -> Option<Server> {
        Server::broker_with(dir, &format!("--listen 127.0.0.1:0 --shards {shards}"))
    }

    /// The same with flags that say where it listens. They may name files in `dir`.
    pub fn broker_with(dir: &Scratch, flags: &str) -> Option<Server> {
        let mut command = server::serve(broker_binary()?, &dir.0.join("data"));
        command.args(["--no-pin", "--no-page", "--segment-bytes", "32MiB"]);
        Some(Server::start(command.args(flags.split_whitespace()).current_dir(&*dir.0)))
    }

    fn start(command: &mut Command) -> Server {
        let process = server::Server::spawn(command, &Log::default());
        Server { address: process.ready().unwrap(), process }
    }
}

/// The broker's binary, if it exists. Cargo only builds it for tests of the whole workspace.
pub fn broker_binary() -> Option<PathBuf> {
    let binary = Path::new(LOAD).with_file_name("hutong");
    let why = format!("{} isn't built: run 'cargo test --workspace'", binary.display());
    hutong_testkit::or_skip("load on a broker", binary.exists().then_some(binary).ok_or(why))
}

/// Runs the load generator until it ends.
pub fn load(args: &[&str]) -> Output {
    Command::new(LOAD).args(args).output().unwrap()
}

/// The JSON that it printed.
pub fn json(output: &Output) -> serde_json::Value {
    let said = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {said}"))
}

/// The lines that it printed on standard error.
pub fn complaints(output: &Output) -> Vec<String> {
    String::from_utf8_lossy(&output.stderr).lines().map(str::to_owned).collect()
}
