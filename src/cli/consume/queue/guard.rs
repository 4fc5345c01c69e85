//! The *guard*: a second process that kills a worker's `--exec` commands when the worker is killed
//! or suspended. The records' locks then expire, and other workers get the records, so the commands
//! must not go on.

use std::collections::BTreeMap;
use std::io::{self, PipeWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::SigSet;
use nix::unistd::{Pid, read};

use super::post::url::PASSWORD_VARIABLE;
use super::process_tree::ProcessTree;

/// The `hutong` program runs as the guard process if its first argument, `argv[0]`, is this name.
pub const NAME: &str = "hutong-guard";

/// The worker's end of the pipe to its guard, the process that kills the `--exec` commands of a
/// dead or suspended worker. Each message has three numbers: a command's Unix session id, the
/// unique number in its environment, and the milliseconds for which it may still run. Zero
/// milliseconds tell the guard to forget the command.
#[derive(Clone)]
pub struct Guard(Arc<PipeWriter>);

impl Guard {
    pub fn start() -> Result<Guard> {
        let (messages, pipe) = io::pipe().context("can't make a pipe")?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).process_group(0);
        command.env_remove(PASSWORD_VARIABLE).env_remove("HUTONG_PASSWORD");
        command.env_remove(crate::registry::PASSWORD_VARIABLE);
        command.stdin(messages).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().context("can't start the guard of --exec, which needs /proc")?;
        Ok(Guard(Arc::new(pipe)))
    }

    /// Tells the guard process to kill a command after `time`, or when the worker ends. `None`
    /// cancels that.
    pub fn limit(&self, session: Pid, mark: u64, time: Option<Duration>) -> Result<()> {
        self.send(session, mark, time).with_context(killed)
    }

    /// Fails if the guard process has ended.
    pub fn check(&self) -> Result<()> {
        // `poll` reports an error on a pipe without a reader, even if no event is asked for.
        let mut pipe = [PollFd::new(self.0.as_fd(), PollFlags::empty())];
        ensure!(poll(&mut pipe, PollTimeout::ZERO) != Ok(1), killed());
        Ok(())
    }

    /// Sends the message of [`Guard::limit`] with a single write and no allocation, so that a
    /// forked child can call it before `exec`.
    pub fn send(&self, session: Pid, mark: u64, time: Option<Duration>) -> io::Result<()> {
        let ms = time.map_or(0, |time| (time.as_millis() + 1).min(i32::MAX as u128) as u64);
        let message = [session.as_raw() as u64, mark, ms].map(u64::to_ne_bytes);
        (&*self.0).write_all(message.as_flattened())
    }
}

fn killed() -> String {
    format!("the process {NAME} was killed: start the worker again")
}

/// A command that the guard process watches.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct WatchedCommand {
    session: u64,
    mark: u64,
}

impl WatchedCommand {
    fn kill(&self) {
        ProcessTree::new(Pid::from_raw(self.session as i32), self.mark).kill();
    }
}

/// The main function of the guard process. It kills each command whose time is up, and all commands
/// when the worker's pipe closes.
pub fn run() -> ExitCode {
    // A supervisor may send its stop signal to all processes of the service, but the guard must
    // outlive the worker.
    let _ = SigSet::all().thread_block();
    let pipe = io::stdin();
    let mut deadlines = BTreeMap::<WatchedCommand, Instant>::new();
    loop {
        let left =
            deadlines.values().min().map(|end| end.saturating_duration_since(Instant::now()));
        let left = left.and_then(|left| left.try_into().ok()).unwrap_or(PollTimeout::NONE);
        if poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)], left) != Ok(1) {
            for (command, _) in deadlines.extract_if(.., |_, end| *end <= Instant::now()) {
                command.kill();
            }
            continue;
        }
        let mut message = [[0; 8]; 3];
        if read(&pipe, message.as_flattened_mut()) != Ok(size_of_val(&message)) {
            break;
        }
        let [session, mark, ms] = message.map(u64::from_ne_bytes);
        let command = WatchedCommand { session, mark };
        if ms == 0 {
            deadlines.remove(&command);
        } else if session > 1 {
            deadlines.insert(command, Instant::now() + Duration::from_millis(ms));
        } else {
            break;
        }
    }
    deadlines.keys().for_each(WatchedCommand::kill);
    ExitCode::SUCCESS
}
