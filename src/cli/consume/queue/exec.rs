//! Runs the command of `--exec` for one record. The record only reaches it as data.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Pid, setsid};

use super::family::{Family, MARK_VARIABLE, new_mark};
use super::guard::Guard;
use super::lease::{LOST, Lease, TIMED_OUT};
use super::task::{Ending, Outcome, Task};
use hutong_client::records::retry::TICK;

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
    /// Or the guard is gone, without which a command could outlive its lock.
    pub fn run(&self, task: &Task, lease: &Lease) -> Result<Outcome> {
        let mut command = Command::new("sh");
        command.args(["-c", self.line]).stdin(Stdio::piped());
        for (name, value) in &task.fields {
            command.env(format!("HUTONG_{}", name.to_uppercase()), value);
        }
        let (guard, left, mark) = (self.guard.clone(), lease.left(), new_mark());
        command.env(MARK_VARIABLE, mark.to_string());
        // SAFETY: these calls are async-signal-safe, and allocate nothing.
        unsafe {
            command.pre_exec(move || {
                // In a mere process group, a command that reads the terminal would stop for ever.
                let session = setsid()?;
                // The worker may be stopped before it could tell the guard.
                guard.send(session, mark, Some(left))?;
                // The guard may be killed with the worker.
                set_pdeathsig(Signal::SIGKILL)?;
                // This process blocks Ctrl-C in all threads but one, which a command inherits.
                Ok(SigSet::empty().thread_set_mask()?)
            });
        }
        let child = command.spawn().context("can't start sh for --exec")?;
        let session = Pid::from_raw(child.id() as i32);
        let mut family = Family::new(session, mark);
        let limit = |time| self.guard.limit(session, mark, time);
        let outcome = limit(Some(lease.left())).and_then(|()| {
            let extend = || limit(Some(lease.left()));
            self.wait(child, &mut family, task.input.clone(), lease, extend)
        });
        let ending = outcome.as_ref().map(|outcome| outcome.ending);
        if !matches!(ending, Ok(Ending::Accepted | Ending::Rejected)) {
            // No part of this delivery may run beside the next one.
            family.kill();
        }
        // If the guard is gone, the main thread finds that out.
        let _ = limit(None);
        outcome
    }

    /// `extend` tells the guard how long the command may still run. It fails if the guard is gone.
    fn wait(
        &self,
        mut child: Child,
        family: &mut Family,
        input: Vec<u8>,
        lease: &Lease,
        extend: impl Fn() -> Result<()>,
    ) -> Result<Outcome> {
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
            extend()?;
            anyhow::Ok(!lease.is_lost() && began.elapsed() < self.timeout.saturating_add(GRACE))
        };
        let status = loop {
            match status.recv_timeout(TICK) {
                Err(RecvTimeoutError::Timeout) => {}
                status => break status?.context("can't wait for the command")?,
            }
            if !may_live()? {
                family.kill();
            } else if began.elapsed() >= self.timeout && !std::mem::replace(&mut is_late, true) {
                family.signal(Some(Signal::SIGTERM));
            }
        };
        // The shell ends at once, while the programs below it may still clean up.
        while is_late && family.signal(None) && may_live()? {
            thread::sleep(TICK);
        }
        let ending = match status.code() {
            _ if is_late => return Ok(Outcome::new(Ending::Failed, TIMED_OUT)),
            None if lease.is_lost() => return Ok(Outcome::new(Ending::Abandoned, LOST)),
            Some(0) => Ending::Accepted,
            Some(WRONG_DATA) => Ending::Rejected,
            Some(code) if NOT_RUN.contains(&code) => bail!(
                "the command of --exec can't be run (exit code {code}): check its name and rights"
            ),
            _ => Ending::Failed,
        };
        Ok(Outcome::new(ending, status.to_string()))
    }
}
