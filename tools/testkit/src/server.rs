//! The one way in which a test starts a broker, or another program that listens.

use std::ffi::{OsStr, OsString};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::signal::Signal;

/// Only a program that hangs takes this long, however busy the machine is.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The program under test. `HUTONG_BIN` names another than the one that was `built`.
pub fn program(built: impl AsRef<OsStr>) -> OsString {
    let other = std::env::var_os("HUTONG_BIN").filter(|name| !name.is_empty());
    other.unwrap_or_else(|| built.as_ref().into())
}

/// The command `hutong serve` of that program.
pub fn serve(built: impl AsRef<OsStr>, data_dir: &Path) -> Command {
    let mut command = Command::new(program(built));
    command.arg("serve").arg("--data-dir").arg(data_dir);
    kill_with_test(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()));
    command
}

/// Makes the kernel kill the process when the thread that started it ends. So none is left behind
/// when the tests are interrupted.
pub fn kill_with_test(command: &mut Command) {
    // SAFETY: between fork and exec only one system call is made.
    unsafe {
        command.pre_exec(|| Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?));
    }
}

/// The standard error of a server. It can go on through several starts.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    pub fn all(&self) -> String {
        self.0.lock().unwrap().join("\n")
    }

    pub fn last_words(&self) -> String {
        let lines = self.0.lock().unwrap();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

/// A process that says when it is ready. It is killed when this is dropped.
pub struct Server {
    pub child: Child,
    log: Log,
    /// The mutex lets threads of a test share the server.
    ready: Mutex<mpsc::Receiver<String>>,
    reader: Option<JoinHandle<()>>,
}

impl Server {
    /// Starts the process without waiting until it is ready: it may need other nodes for that.
    pub fn spawn(command: &mut Command, log: &Log) -> Server {
        kill_with_test(command.stdout(Stdio::null()).stderr(Stdio::piped()));
        let mut child = command.spawn().unwrap();
        let stderr = child.stderr.take().unwrap();
        let lines = log.0.clone();
        let (tell, ready) = mpsc::channel();
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                lines.lock().unwrap().push(line.clone());
                if let Some(("hutong" | "hutong-load sink", rest)) = line.split_once(" ready: ") {
                    let _ = tell.send(rest.to_owned());
                }
            }
        });
        Server { child, log: log.clone(), ready: Mutex::new(ready), reader: Some(reader) }
    }

    /// Waits until it is ready. Returns the first address that it has named, or its last words.
    pub fn ready(&self) -> Result<String, String> {
        let said = self.ready.lock().unwrap().recv_timeout(START_TIMEOUT);
        let said = said.map_err(|_| self.log.last_words())?;
        let at = said.split(" at ").nth(1).unwrap_or(&said);
        Ok(at.split([',', ' ', '-']).next().unwrap_or(at).to_owned())
    }

    /// Waits until it has ended, and its log is complete.
    pub fn wait(&mut self) -> ExitStatus {
        let status = self.child.wait().unwrap();
        let _ = self.reader.take().map(JoinHandle::join);
        status
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        self.wait();
    }
}
