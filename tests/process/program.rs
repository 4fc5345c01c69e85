//! Runs commands to their end, and checks what they print.

use std::path::Path;
use std::process::{Child, Command};

use crate::broker::Scratch;

/// The program that the tests are built with.
pub const HUTONG: &str = env!("CARGO_BIN_EXE_hutong");

/// A command that has ended.
#[derive(Debug)]
pub struct Ran {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl Ran {
    /// Runs a command. No signal may end it.
    #[track_caller]
    pub fn of(command: &mut Command) -> Ran {
        let output = command.output().unwrap();
        let Some(code) = output.status.code() else { panic!("{command:?}: {output:?}") };
        let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        Ran { code, out, err }
    }

    pub fn is_ok(&self) -> bool {
        self.code == 0
    }

    /// All that it has printed.
    pub fn said(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    /// It must have succeeded. Returns its standard output.
    #[track_caller]
    pub fn ok(self) -> String {
        assert!(self.is_ok(), "{self:?}");
        self.out
    }

    /// It must have ended with this code and printed these words. Returns all that it has printed.
    #[track_caller]
    pub fn expect(&self, code: i32, words: &str) -> String {
        assert!(self.code == code && self.said().contains(words), "not {code}, {words}: {self:?}");
        self.said()
    }

    /// The same for a command that must have printed a single line.
    #[track_caller]
    pub fn expect_line(&self, code: i32, words: &str) {
        assert_eq!(self.expect(code, words).lines().count(), 1, "{self:?}");
    }
}

/// Runs `hutong`.
#[track_caller]
pub fn hutong(args: &[&str]) -> Ran {
    Ran::of(Command::new(HUTONG).args(args))
}

/// Runs `hutong` against a cluster. `line` is split at spaces.
#[track_caller]
pub fn ask(bootstrap: &str, line: &str) -> Ran {
    Ran::of(Command::new(HUTONG).args(line.split_whitespace()).args(["--bootstrap", bootstrap]))
}

/// Runs a program of the system, which may be missing or lack the right.
pub fn system(program: &str, args: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(args).output();
    let output = output.map_err(|error| format!("{program} can't be run: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    output.status.success().then_some(()).ok_or(format!("{program} {args:?}: {}", said.trim()))
}

/// A process that is killed when this is dropped.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The first block of shell commands on a page of the manual.
pub fn first_block(page: &str) -> String {
    block(page, 1)
}

/// The same for any block. They count from 1.
pub fn block(page: &str, number: usize) -> String {
    let page = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).unwrap();
    page.split("```sh\n").nth(number).unwrap().split("```").next().unwrap().into()
}

/// A shell that finds `hutong`, and stops at the first command that fails.
pub fn shell(script: &str, dir: &Scratch) -> Command {
    let program = std::path::absolute(hutong_testkit::server::program(HUTONG)).unwrap();
    let programs = program.parent().unwrap().display();
    // `timeout` ends the whole process group, also if the tests are interrupted.
    let mut shell = Command::new("timeout");
    shell.args(["360", "bash", "-e", "-o", "pipefail", "-c", script]).current_dir(&dir.path);
    shell.env_clear().env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
    shell
}
