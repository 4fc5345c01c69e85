//! Processes that tests start and stop.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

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
    pub child: Child,
    pub address: String,
}

impl Server {
    /// Starts a sink.
    pub fn sink(flags: &[&str]) -> Server {
        let mut command = Command::new(LOAD);
        command.args(["sink", "--listen", "127.0.0.1:0"]).args(flags);
        Server::start(command, |line| {
            line.strip_prefix("hutong-load sink ready: ").map(str::to_owned)
        })
    }

    /// Starts a broker, if its binary exists.
    pub fn broker(data: &Path) -> Option<Server> {
        let mut command = Command::new(broker_binary()?);
        command.args(["serve", "--listen", "127.0.0.1:0", "--shards", "1", "--no-pin"]);
        command.args(["--segment-bytes", "32MiB", "--data-dir"]).arg(data);
        Some(Server::serve(command))
    }

    /// Runs a command line of `hutong serve`.
    pub fn serve(command: Command) -> Server {
        Server::start(command, |line| {
            let at = line.strip_prefix("hutong ready:")?.split(" at ").nth(1)?;
            Some(at.split([',', ' ', '-']).next()?.to_owned())
        })
    }

    fn start(mut command: Command, address: impl Fn(&str) -> Option<String>) -> Server {
        let mut child =
            command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it can be run");
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let found = lines.by_ref().map_while(Result::ok).find_map(|line| address(&line));
        let Some(address) = found else {
            let _ = child.kill();
            let _ = child.wait();
            panic!("it did not start");
        };
        // The output must be read, because a full pipe would stop the process.
        std::thread::spawn(move || lines.count());
        Server { child, address }
    }

    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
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
