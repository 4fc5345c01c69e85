//! Finds and ends all processes of a command.
//!
//! A process group isn't enough: `timeout` and shells with job control make their own, and a daemon
//! even has its own session. So a process belongs to a command if it is in the command's session,
//! has the command's mark in its environment, or descends from one that belongs to it.

use std::collections::BTreeSet;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill, killpg};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;

/// The variable of the environment that has the mark.
pub const MARK_VARIABLE: &str = "HUTONG_COMMAND_ID";
/// The unit of the start times in `/proc`.
const TICK_NS: u64 = 10_000_000;
/// How long killed processes are waited for. One that hangs in the kernel runs no more anyway.
const KILL_WAIT: Duration = Duration::from_secs(5);
const KILL_PAUSE: Duration = Duration::from_millis(5);

/// The mark of a command that begins now: the nanoseconds since the machine started. So it also
/// tells which processes are too old to be the command's.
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

impl Process {
    /// `None` if it has ended.
    fn read(id: i32) -> Option<Process> {
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        // The program's name comes in brackets, and may hold any bytes.
        let behind_name = stat.rsplit(|byte| *byte == b')').next()?;
        let fields = Vec::from_iter(str::from_utf8(behind_name).ok()?.split_whitespace());
        let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
        // A process whose first thread has ended shows as a zombie, too.
        let has_ended = matches!(*fields.first()?, "Z" | "X") && number(17)? <= 1;
        let (parent, session) = (number(1)? as i32, number(3)? as i32);
        (!has_ended).then_some(Process { id, parent, session, started: number(19)? })
    }
}

/// The processes of one command.
pub struct Family {
    session: Pid,
    mark: u64,
    /// The ids and start times of the last search. A process stays known when its parent ends.
    known: BTreeSet<(i32, u64)>,
}

impl Family {
    /// The command's shell leads `session`.
    pub fn new(session: Pid, mark: u64) -> Family {
        Family { session, mark, known: BTreeSet::new() }
    }

    /// Sends a signal to all its processes. Returns whether any of them has got it.
    pub fn signal(&mut self, signal: Option<Signal>) -> bool {
        self.search();
        self.known.iter().filter(|(id, _)| kill(Pid::from_raw(*id), signal).is_ok()).count() > 0
    }

    /// Kills all its processes, and waits for their end.
    pub fn kill(&mut self) {
        let until = Instant::now() + KILL_WAIT;
        self.search();
        // No fork escapes this, and it works without a free file descriptor.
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
                    || self.known.contains(&(found.id, found.started))
                    || self.has_mark(found)
            });
        let mut next = 0;
        while let Some(parent) = own.get(next).map(|process| process.id) {
            own.extend(others.extract_if(.., |other| other.parent == parent));
            next += 1;
        }
        self.known = own.iter().map(|process| (process.id, process.started)).collect();
    }

    fn has_mark(&self, process: &Process) -> bool {
        process.started >= self.mark / TICK_NS
            && fs::read(format!("/proc/{}/environ", process.id)).is_ok_and(|all| {
                let wanted = format!("{MARK_VARIABLE}={}", self.mark);
                all.split(|byte| *byte == 0).any(|variable| variable == wanted.as_bytes())
            })
    }
}
