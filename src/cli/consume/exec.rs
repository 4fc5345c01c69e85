//! Runs the command of `--exec` for one record. The record only reaches it as data.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;

use anyhow::{Context, Result, bail};
use nix::sys::signal::SigSet;

use hutong_client::records::retry::TICK;
use hutong_protocol::kafka::share::Verdict;

/// The exit code for input that is wrong, as in `sysexits.h`.
const WRONG_DATA: i32 = 65;
/// The exit codes of a shell for a command that can't be run, and for one that isn't there.
const NOT_RUN: [i32; 2] = [126, 127];

/// Runs a shell command to its end, and calls `meanwhile` every few milliseconds.
pub fn run(
    line: &str,
    input: Vec<u8>,
    variables: [(&str, String); 4],
    mut meanwhile: impl FnMut(),
) -> Result<ExitStatus> {
    let mut command = Command::new("sh");
    command.args(["-c", line]).envs(variables).stdin(Stdio::piped());
    // This process blocks Ctrl-C in all threads but one, and the command would inherit that.
    // SAFETY: setting the signal mask is async-signal-safe, and allocates nothing.
    unsafe {
        command.pre_exec(|| Ok(SigSet::empty().thread_set_mask()?));
    }
    let mut child = command.spawn().context("can't start sh for --exec")?;
    let mut stdin = child.stdin.take().expect("it is a pipe");
    let (ended, status) = channel();
    // A command need not read its input, so writing may fail, or wait for ever.
    thread::Builder::new()
        .spawn(move || stdin.write_all(&input))
        .context("can't start a thread")?;
    thread::Builder::new()
        .spawn(move || ended.send(child.wait()))
        .context("can't start a thread")?;
    loop {
        match status.recv_timeout(TICK) {
            Err(RecvTimeoutError::Timeout) => meanwhile(),
            status => return status?.context("can't wait for the command"),
        }
    }
}

/// What an exit status says about the record.
///
/// # Errors
/// The command can't be run at all. Going on would turn every record into a dead letter.
pub fn verdict_of(status: ExitStatus) -> Result<Verdict> {
    Ok(match status.code() {
        Some(0) => Verdict::Accept,
        Some(WRONG_DATA) => Verdict::Reject,
        Some(code) if NOT_RUN.contains(&code) => {
            bail!(
                "the command of --exec can't be run (exit code {code}): check its name and rights"
            )
        }
        _ => Verdict::Release,
    })
}
