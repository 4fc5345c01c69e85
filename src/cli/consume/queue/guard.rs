//! A second process that kills the commands of a worker which can't do so itself, because it was
//! killed or is stopped. Their records go to other workers then.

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

use super::family::Family;

/// The program is a guard if it is called by this name.
pub const NAME: &str = "hutong-guard";

/// The worker's end of the pipe to its guard. A message has a command's session and mark, and the
/// milliseconds for which the command may still run. Zero takes it off the list.
#[derive(Clone)]
pub struct Guard(Arc<PipeWriter>);

impl Guard {
    pub fn start() -> Result<Guard> {
        let (messages, pipe) = io::pipe().context("can't make a pipe")?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).process_group(0);
        command.stdin(messages).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().context("can't start the guard of --exec, which needs /proc")?;
        Ok(Guard(Arc::new(pipe)))
    }

    /// Has a command killed after this time, or at the worker's end. `None` takes that back.
    pub fn limit(&self, session: Pid, mark: u64, time: Option<Duration>) -> Result<()> {
        self.send(session, mark, time).with_context(killed)
    }

    /// Fails if the guard is gone.
    pub fn check(&self) -> Result<()> {
        // A pipe without a reader reports an error without being asked for it.
        let mut pipe = [PollFd::new(self.0.as_fd(), PollFlags::empty())];
        ensure!(poll(&mut pipe, PollTimeout::ZERO) != Ok(1), killed());
        Ok(())
    }

    /// The same with nothing but a write, so that a new process can do it before its `exec`.
    pub fn send(&self, session: Pid, mark: u64, time: Option<Duration>) -> io::Result<()> {
        let ms = time.map_or(0, |time| (time.as_millis() + 1).min(i32::MAX as u128) as u64);
        let message = [session.as_raw() as u64, mark, ms].map(u64::to_ne_bytes);
        (&*self.0).write_all(message.as_flattened())
    }
}

fn killed() -> String {
    format!("the process {NAME} was killed: start the worker again")
}

/// The guard's whole life.
pub fn run() -> ExitCode {
    // A supervisor may send its signal to all processes of the service.
    let _ = SigSet::all().thread_block();
    let (pipe, mut ends) = (io::stdin(), BTreeMap::<(u64, u64), Instant>::new());
    let kill = |((session, mark), _)| Family::new(Pid::from_raw(session as i32), mark).kill();
    loop {
        let left = ends.values().min().map(|end| end.saturating_duration_since(Instant::now()));
        let left = left.and_then(|left| left.try_into().ok()).unwrap_or(PollTimeout::NONE);
        if poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)], left) != Ok(1) {
            ends.extract_if(.., |_, end| *end <= Instant::now()).for_each(kill);
            continue;
        }
        let mut message = [[0; 8]; 3];
        match (read(&pipe, message.as_flattened_mut()), message.map(u64::from_ne_bytes)) {
            (Ok(24), [session, mark, 0]) => ends.remove(&(session, mark)),
            (Ok(24), [session, mark, ms]) if session > 1 => {
                ends.insert((session, mark), Instant::now() + Duration::from_millis(ms))
            }
            _ => break,
        };
    }
    ends.into_iter().for_each(kill);
    ExitCode::SUCCESS
}
