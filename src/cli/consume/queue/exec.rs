//! Runs the command of `--exec` for one record. The record only reaches it as data.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, setsid};

use super::guard::Guard;
use super::lease::{LOST, Lease, TIMED_OUT};
use super::task::{Outcome, Task};
use hutong_client::records::retry::TICK;
use hutong_protocol::kafka::share::Verdict;

/// The exit code for input that is wrong, as in `sysexits.h`.
const WRONG_DATA: i32 = 65;
/// The exit codes of a shell for a command that can't be run, and for one that isn't there.
const NOT_RUN: [i32; 2] = [126, 127];
/// The time from SIGTERM to SIGKILL for a command that takes too long.
const GRACE: Duration = Duration::from_secs(5);

pub struct Exec<'a> {
    pub line: &'a str,
    pub timeout: Duration,
    pub guard: Guard,
}

impl Exec<'_> {
    /// Runs the command to its end.
    ///
    /// # Errors
    /// The command can't be run at all. Going on would turn every record into a dead letter.
    pub fn run(&self, task: Task, lease: &Lease) -> Result<Outcome> {
        let mut command = Command::new("sh");
        command.args(["-c", self.line]).stdin(Stdio::piped());
        for (name, value) in task.fields {
            command.env(format!("HUTONG_{}", name.to_uppercase()), value);
        }
        let (guard, left) = (self.guard.clone(), lease.left());
        // SAFETY: these calls are async-signal-safe, and allocate nothing.
        unsafe {
            command.pre_exec(move || {
                // In a mere process group, a command that reads the terminal would stop for ever.
                let group = setsid()?;
                // The worker may be stopped before it could tell the guard.
                guard.send(group, Some(left))?;
                // The guard may be killed with the worker.
                set_pdeathsig(Signal::SIGKILL)?;
                // This process blocks Ctrl-C in all threads but one, which a command inherits.
                Ok(SigSet::empty().thread_set_mask()?)
            });
        }
        let child = command.spawn().context("can't start sh for --exec")?;
        let group = Pid::from_raw(child.id() as i32);
        let outcome = self.wait(child, group, task.input, lease);
        if !matches!(outcome, Ok((Verdict::Accept | Verdict::Reject, _))) {
            // No part of this delivery may run beside the next one.
            let _ = killpg(group, Signal::SIGKILL);
        }
        // If the guard is gone, the next job finds that out.
        let _ = self.guard.limit(group, None);
        outcome
    }

    fn wait(&self, mut child: Child, group: Pid, input: Vec<u8>, lease: &Lease) -> Result<Outcome> {
        self.guard.limit(group, Some(lease.left()))?;
        let mut stdin = child.stdin.take().expect("it is a pipe");
        // A command need not read its input, so writing may fail, or wait for ever.
        thread::Builder::new()
            .spawn(move || stdin.write_all(&input))
            .context("can't start a thread")?;
        let (ended, status) = channel();
        thread::Builder::new()
            .spawn(move || ended.send(child.wait()))
            .context("can't start a thread")?;
        let (began, mut is_late) = (Instant::now(), false);
        let may_live = || {
            let _ = self.guard.limit(group, Some(lease.left()));
            !lease.is_lost() && began.elapsed() < self.timeout.saturating_add(GRACE)
        };
        let status = loop {
            match status.recv_timeout(TICK) {
                Err(RecvTimeoutError::Timeout) => {}
                status => break status?.context("can't wait for the command")?,
            }
            if !may_live() {
                let _ = killpg(group, Signal::SIGKILL);
            } else if began.elapsed() >= self.timeout && !std::mem::replace(&mut is_late, true) {
                let _ = killpg(group, Signal::SIGTERM);
            }
        };
        // The shell ends at once, while the programs below it may still clean up.
        while is_late && killpg(group, None).is_ok() && may_live() {
            thread::sleep(TICK);
        }
        let verdict = match status.code() {
            _ if is_late => return Ok((Verdict::Release, TIMED_OUT.into())),
            None if lease.is_lost() => return Ok((Verdict::Release, LOST.into())),
            Some(0) => Verdict::Accept,
            Some(WRONG_DATA) => Verdict::Reject,
            Some(code) if NOT_RUN.contains(&code) => bail!(
                "the command of --exec can't be run (exit code {code}): check its name and rights"
            ),
            _ => Verdict::Release,
        };
        Ok((verdict, status.to_string()))
    }
}
