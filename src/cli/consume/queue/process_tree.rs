//! Finds and ends all processes of an `--exec` command: its process tree.
//!
//! A process group isn't enough: `timeout` and shells with job control make their own, and a daemon
//! even has its own session. So each command gets a *mark*, a unique number in its environment. A
//! process belongs to a command if it is in the command's session, has the command's mark, or
//! descends from a process that belongs to the command.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{fs, thread};

use nix::sys::signal::{Signal, kill, killpg};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;

/// The environment variable whose value identifies the processes of one command.
pub const MARK_VARIABLE: &str = "HUTONG_COMMAND_ID";
/// The unit of the start times of processes in `/proc`, in nanoseconds.
const TICK_NS: u64 = 10_000_000;
/// How long the worker waits for killed processes to end. A process that takes longer hangs in the
/// kernel, and will run no more of its own code.
const KILL_WAIT: Duration = Duration::from_secs(5);
const KILL_PAUSE: Duration = Duration::from_millis(5);

/// A number that identifies a command which begins now: the nanoseconds since the machine started.
/// The number also tells which processes are too old to belong to the command.
pub fn new_mark() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has this clock");
    Duration::from(now).as_nanos() as u64
}

struct Process {
    id: i32,
    parent: i32,
    session: i32,
    started: u64,
}

/// Identifies a process. The start time tells it from a later process that gets the same id.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ProcessIdentity {
    id: i32,
    started: u64,
}

impl Process {
    fn identity(&self) -> ProcessIdentity {
        ProcessIdentity { id: self.id, started: self.started }
    }

    /// Reads a process from `/proc`. `None` if the process has ended.
    fn read(id: i32) -> Option<Process> {
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        // In `/proc/PID/stat`, the program's name stands in brackets and may hold any bytes, so the
        // fields are read from after the last closing bracket.
        let behind_name = stat.rsplit(|byte| *byte == b')').next()?;
        let fields = Vec::from_iter(str::from_utf8(behind_name).ok()?.split_whitespace());
        let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
        // A process whose first thread has ended shows as a zombie while its other threads run. So
        // the number of threads is checked too.
        let has_ended = matches!(*fields.first()?, "Z" | "X") && number(17)? <= 1;
        let parent = number(1)? as i32;
        let session = number(3)? as i32;
        (!has_ended).then_some(Process { id, parent, session, started: number(19)? })
    }
}

/// The processes of one command.
pub struct ProcessTree {
    session: Pid,
    mark: u64,
    /// The processes that the last search of `/proc` has found for the command. They still count as
    /// the command's when their parents end.
    known: BTreeSet<ProcessIdentity>,
}

impl ProcessTree {
    /// The processes of one `--exec` command. Its shell leads the Unix session `session`, and
    /// `mark` is the unique number in its environment.
    pub fn new(session: Pid, mark: u64) -> ProcessTree {
        ProcessTree { session, mark, known: BTreeSet::new() }
    }

    /// Sends a signal to all processes of the command, and returns whether any has got it. With
    /// `None`, it only tests whether any is alive.
    pub fn signal(&mut self, signal: Option<Signal>) -> bool {
        self.search();
        let mut is_delivered = false;
        for process in &self.known {
            is_delivered |= kill(Pid::from_raw(process.id), signal).is_ok();
        }
        is_delivered
    }

    /// Kills all processes of the command, and waits for their end.
    pub fn kill(&mut self) {
        let until = Instant::now() + KILL_WAIT;
        self.search();
        // Killing the process group also catches a process that is just being forked, and needs no
        // free file descriptor, unlike the search in `/proc`.
        let _ = killpg(self.session, Signal::SIGKILL);
        while !self.known.is_empty() && self.signal(Some(Signal::SIGKILL)) && Instant::now() < until
        {
            thread::sleep(KILL_PAUSE);
        }
    }

    fn search(&mut self) {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let (mut own, mut others): (Vec<_>, Vec<_>) =
            ids.filter_map(Process::read).partition(|found| {
                found.session == self.session.as_raw()
                    || self.known.contains(&found.identity())
                    || self.has_mark(found)
            });
        let mut next = 0;
        while let Some(parent) = own.get(next).map(|process| process.id) {
            own.extend(others.extract_if(.., |other| other.parent == parent));
            next += 1;
        }
        self.known = own.iter().map(Process::identity).collect();
    }

    fn has_mark(&self, process: &Process) -> bool {
        process.started >= self.mark / TICK_NS
            && fs::read(format!("/proc/{}/environ", process.id)).is_ok_and(|all| {
                let wanted = format!("{MARK_VARIABLE}={}", self.mark);
                all.split(|byte| *byte == 0).any(|variable| variable == wanted.as_bytes())
            })
    }
}
