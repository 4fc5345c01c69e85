//! A model of a cloud's plain volume, whose reads and writes share two limits.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};

use crate::child::{Process, go_on, output_of, pinned};
use crate::disk::{put, unmount};

/// The operations a second of Amazon's gp3.
const OPERATIONS: u64 = 3000;
/// The time of an operation beyond its wait. This is an assumption.
const MICROSECONDS: u64 = 700;

/// A file that `rented-disk.c` serves from memory, until this is dropped.
pub struct Volume {
    file: PathBuf,
    process: Process,
}

impl Volume {
    /// Serves it on this CPU, without limits at first. Its limit of bytes is `per_second`.
    ///
    /// # Errors
    /// A sentence on what is missing.
    pub fn start(file: &Path, bytes: u64, per_second: u64, cpu: usize) -> anyhow::Result<Volume> {
        let [source, program, log] = ["c", "run", "log"].map(|it| file.with_extension(it));
        put(&source, include_str!("../rented-disk.c"))?;
        let build = r#"cc -O2 -o "$0" "$1" -lm $(pkg-config --cflags --libs fuse3)"#;
        output_of(Command::new("sh").args(["-c", build]).args([&program, &source]))
            .context("a cloud volume needs a C compiler, pkg-config and libfuse3-dev")?;
        put(file, "")?;
        // A disk doesn't wait for a CPU.
        let mut serve = Command::new("chrt");
        serve.args(["--fifo", "10"]).arg(program).arg(file);
        let numbers = [bytes.next_multiple_of(1 << 20), per_second, OPERATIONS, MICROSECONDS];
        let mut serve = pinned(&cpu.to_string(), serve.args(numbers.map(|it| it.to_string())));
        let mut process = Process::start("the cloud volume", &mut serve, &log)?;
        while fs::metadata(file).is_ok_and(|it| it.len() == 0) {
            if let Some(why) = process.ended() {
                bail!(why);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        let volume = Volume { file: file.to_owned(), process };
        go_on().map(|()| volume)
    }

    /// Sets or lifts the limits.
    ///
    /// # Errors
    /// The program is gone.
    pub fn limit(&self, is_on: bool) -> anyhow::Result<()> {
        kill(self.process.pid(), if is_on { Signal::SIGUSR1 } else { Signal::SIGUSR2 })
            .context("the cloud volume has ended")
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if !unmount(&self.file) {
            eprintln!("hutong-compare: can't unmount {}", self.file.display());
        }
    }
}
