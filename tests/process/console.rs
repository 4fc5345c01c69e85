//! Tests `hutong produce` and `hutong consume` against real nodes. This file runs the commands.

mod daily;
pub mod faults;
mod forms;
mod groups;
mod many;
pub mod queues;
mod unruly_endpoint;
pub mod web_workers;
mod workers;

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::broker::Scratch;
use crate::group_members::PATIENCE;
use crate::program::{HUTONG, Process};
use crate::waiting::wait_until;
use hutong_testkit::server::kill_with_test;

/// A command that runs, with its output in files.
pub struct Tool {
    child: Process,
    dir: Scratch,
}

impl Tool {
    /// `line` is split at spaces.
    pub fn start(bootstrap: &str, line: &str) -> Tool {
        Tool::start_into(bootstrap, line, None)
    }

    pub fn start_into(bootstrap: &str, line: &str, output: Option<Stdio>) -> Tool {
        Tool::start_with(bootstrap, line, |command| {
            output.into_iter().fold(command, Command::stdout)
        })
    }

    pub fn start_with(
        bootstrap: &str,
        line: &str,
        change: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Tool {
        let dir = Scratch::new();
        let file = |name| File::create(dir.path.join(name)).unwrap();
        let mut command = Command::new(HUTONG);
        command.args(line.split_whitespace()).args(["--bootstrap", bootstrap]);
        command.stdin(Stdio::piped()).stdout(file("out"));
        kill_with_test(change(command.stderr(file("err"))));
        Tool { child: Process(command.spawn().unwrap()), dir }
    }

    fn feed(&mut self, input: impl AsRef<[u8]>) -> &mut Tool {
        // A command that refuses its input doesn't read the rest.
        let _ = self.child.0.stdin.as_mut().unwrap().write_all(input.as_ref());
        self
    }

    pub fn printed(&self) -> String {
        std::fs::read_to_string(self.dir.path.join("out")).unwrap()
    }

    pub fn said(&self) -> String {
        std::fs::read_to_string(self.dir.path.join("err")).unwrap()
    }

    /// Waits for whole lines, since a line's text and its end may come in two writes.
    pub fn wait_for_lines(&self, count: usize) {
        let whole_lines = || self.printed().matches('\n').count();
        wait_until("the lines are printed", PATIENCE, || whole_lines() >= count);
    }

    pub fn wait_for_words(&self, words: &str) {
        wait_until(words, PATIENCE, || self.said().contains(words));
    }

    /// Ends the input, expects this exit code, and returns the output.
    pub fn ends_with(&mut self, code: i32) -> String {
        drop(self.child.0.stdin.take());
        wait_until("the command ends", PATIENCE, || self.child.0.try_wait().unwrap().is_some());
        assert_eq!(self.child.0.wait().unwrap().code(), Some(code), "{}", self.said());
        self.printed()
    }

    pub fn id(&self) -> u32 {
        self.child.0.id()
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.id() as i32), signal).unwrap();
    }

    pub fn interrupt(&mut self) -> String {
        self.signal(Signal::SIGINT);
        self.ends_with(0)
    }
}

/// The output of a command that must succeed.
pub fn run(bootstrap: &str, line: &str) -> String {
    Tool::start(bootstrap, line).ends_with(0)
}

pub fn produce(bootstrap: &str, line: &str, input: impl AsRef<[u8]>) -> String {
    Tool::start(bootstrap, &format!("produce {line}")).feed(input).ends_with(0)
}

pub fn consume(bootstrap: &str, line: &str) -> String {
    run(bootstrap, &format!("consume {line} --until-end"))
}

/// Lines such as `7:7`, which `-K :` spreads over the partitions.
fn keyed(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{number}:{number}\n")).collect()
}

pub fn sorted_numbers(lines: &str) -> Vec<usize> {
    let mut numbers: Vec<_> = lines.lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}
