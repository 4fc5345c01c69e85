//! Runs the command of `--exec` for one record. The record reaches the command through standard
//! input and environment variables, and never as part of the shell's command line.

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

use super::guard::Guard;
use super::lease::{LOST, Lease, TIMED_OUT};
use super::post::url::PASSWORD_VARIABLE;
use super::process_tree::{MARK_VARIABLE, ProcessTree, new_mark};
use super::task::{Ending, JobOutcome, Task};
use hutong_client::records::retry::TICK;

/// The exit code with which a command rejects its record: `EX_DATAERR` of `sysexits.h`.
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
    /// Fails if the shell can't run the command at all, since going on would turn every record into
    /// a dead letter. Also fails if the guard process is gone, without which a command could
    /// outlive its record's lock.
    pub fn run(&self, task: &Task, lease: &Lease) -> Result<JobOutcome> {
        let mut command = Command::new("sh");
        command.args(["-c", self.line]).stdin(Stdio::piped()).env_remove(PASSWORD_VARIABLE);
        for (name, value) in &task.fields {
            command.env(format!("HUTONG_{}", name.to_uppercase()), value);
        }
        let guard = self.guard.clone();
        let left = lease.left();
        let mark = new_mark();
        command.env(MARK_VARIABLE, mark.to_string());
        // SAFETY: the calls between fork and exec are async-signal-safe, and allocate nothing.
        unsafe {
            command.pre_exec(move || {
                // The command gets a session of its own. With only a process group, a command that
                // reads the terminal would be stopped for ever.
                let session = setsid()?;
                // The forked child itself registers with the guard, the process that kills the
                // commands of a dead or suspended worker. The worker may be suspended before it
                // could register the child.
                guard.send(session, mark, Some(left))?;
                // The kernel kills the command's shell when the worker dies. The guard process
                // normally does that, but it may be killed together with the worker.
                set_pdeathsig(Signal::SIGKILL)?;
                // The worker's threads block Ctrl-C, and the command must not inherit that signal
                // mask.
                Ok(SigSet::empty().thread_set_mask()?)
            });
        }
        let child = command.spawn().context("can't start sh for --exec")?;
        let session = Pid::from_raw(child.id() as i32);
        let mut tree = ProcessTree::new(session, mark);
        let limit = |time| self.guard.limit(session, mark, time);
        let outcome = limit(Some(lease.left())).and_then(|()| {
            let extend = || limit(Some(lease.left()));
            self.wait(child, &mut tree, task.input.clone(), lease, extend)
        });
        let ending = outcome.as_ref().map(|outcome| outcome.ending);
        if !matches!(ending, Ok(Ending::Accepted | Ending::Rejected)) {
            // No process of a failed try may still run when the record is tried again.
            tree.kill();
        }
        // An error in cancelling the command's time limit is ignored. It means that the guard
        // process, which enforces the limit, is gone, and the main thread detects that itself.
        let _ = limit(None);
        outcome
    }

    /// Feeds the command its input, and waits for its end. `extend` tells the guard process how
    /// long the command may still run, and fails if that process is gone.
    fn wait(
        &self,
        mut child: Child,
        tree: &mut ProcessTree,
        input: Vec<u8>,
        lease: &Lease,
        extend: impl Fn() -> Result<()>,
    ) -> Result<JobOutcome> {
        let mut stdin = child.stdin.take().expect("it is a pipe");
        // The input is written on a thread of its own. A command need not read its input, so the
        // write may fail, or block for ever.
        thread::Builder::new()
            .spawn(move || stdin.write_all(&input))
            .context("can't start a thread")?;
        let (ended, status) = channel();
        thread::Builder::new()
            .spawn(move || ended.send(child.wait()))
            .context("can't start a thread")?;
        let began = Instant::now();
        let mut is_late = false;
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
                tree.kill();
            } else if !is_late && began.elapsed() >= self.timeout {
                is_late = true;
                tree.signal(Some(Signal::SIGTERM));
            }
        };
        // After SIGTERM the shell ends at once, while its child processes may still clean up.
        while is_late && tree.signal(None) && may_live()? {
            thread::sleep(TICK);
        }
        let ending = match status.code() {
            _ if is_late => return Ok(JobOutcome::new(Ending::Failed, TIMED_OUT)),
            None if lease.is_lost() => return Ok(JobOutcome::new(Ending::Abandoned, LOST)),
            Some(0) => Ending::Accepted,
            Some(WRONG_DATA) => Ending::Rejected,
            Some(code) if NOT_RUN.contains(&code) => bail!(
                "the command of --exec can't be run (exit code {code}): check its name and rights"
            ),
            _ => Ending::Failed,
        };
        Ok(JobOutcome::new(ending, status.to_string()))
    }
}
