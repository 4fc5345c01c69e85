//! Remembers the choice between io_uring and epoll, and explains why io_uring is refused.

use std::sync::OnceLock;
use std::{fs, io};

use anyhow::{Result, bail};
use nix::libc;

use super::host::status_field;
use crate::config::Io;

/// The part of a warning that describes a node without io_uring, and the cost of that.
pub const ON_EPOLL: &str = "runs on epoll and disk threads, which is as durable but costs more \
                            CPU and latency for each disk write";

static CHOSEN: OnceLock<Io> = OnceLock::new();

/// Stores the choice of the option `--io`, and returns it. Only the first call has an effect.
pub(super) fn remember(io: Io) -> Io {
    *CHOSEN.get_or_init(|| io)
}

/// The choice between io_uring and epoll for this process. Tools and tests only have `HUTONG_IO`.
///
/// # Errors
/// A message, if the variable has an unknown value.
pub fn chosen_io() -> Result<Io> {
    if let Some(io) = CHOSEN.get() {
        return Ok(*io);
    }
    match &*std::env::var_os("HUTONG_IO").unwrap_or_default().to_string_lossy() {
        "" | "auto" => Ok(Io::Auto),
        "io-uring" | "io_uring" => Ok(Io::IoUring),
        "epoll" => Ok(Io::Epoll),
        other => bail!("HUTONG_IO is {other:?}: set it to auto, io-uring or epoll"),
    }
}

/// The reason for which this process can't use io_uring.
#[derive(Debug)]
pub struct UringRefusal {
    /// The system's error number, if it gave one.
    pub errno: Option<i32>,
    /// The setting or limit that forbids io_uring.
    pub cause: String,
    /// The change that would allow io_uring.
    pub cure: &'static str,
}

impl UringRefusal {
    /// Finds the cause of the error that setting up a ring has returned.
    pub(super) fn explain(error: &io::Error) -> UringRefusal {
        let sysctl = fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
        let is_filtered = status_field("Seccomp").is_some_and(|mode| mode == "2");
        UringRefusal::judge(error, sysctl.trim(), is_filtered)
    }

    fn judge(error: &io::Error, sysctl: &str, is_filtered: bool) -> UringRefusal {
        let errno = error.raw_os_error();
        let other = format!("io_uring can't be set up: {error}");
        let (cause, cure) = match errno {
            Some(libc::EPERM) if sysctl == "2" => (
                "io_uring is switched off on this machine",
                "run 'sysctl kernel.io_uring_disabled=0' as root",
            ),
            Some(libc::EPERM) if sysctl == "1" => (
                "io_uring is reserved for one group on this machine",
                "join the group in kernel.io_uring_group, or run 'sysctl \
                 kernel.io_uring_disabled=0' as root",
            ),
            Some(libc::EPERM | libc::ENOSYS) if is_filtered => (
                "a seccomp filter refuses io_uring",
                "allow io_uring_setup, io_uring_enter and io_uring_register in the container's \
                 profile, or run it with --security-opt seccomp=unconfined",
            ),
            Some(libc::ENOSYS | libc::EINVAL) | None => (
                "this kernel has no io_uring, or too old a one",
                "use Linux 5.11 or later with CONFIG_IO_URING",
            ),
            Some(libc::ENOMEM) => (
                "the kernel has no locked memory left for io_uring",
                "raise the limit (ulimit -l, or LimitMEMLOCK=infinity in a systemd unit)",
            ),
            Some(libc::EMFILE | libc::ENFILE) => {
                (other.as_str(), "raise the limit of open files (ulimit -n)")
            }
            Some(_) => (other.as_str(), "allow it in this host's security policy"),
        };
        UringRefusal { errno, cause: cause.to_owned(), cure }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_causes_of_a_refusal_are_told_apart() {
        for (errno, sysctl, is_filtered, part) in [
            (libc::EPERM, "2", true, "io_uring_disabled"),
            (libc::EPERM, "1", true, "io_uring_group"),
            (libc::EPERM, "0", true, "seccomp"),
            (libc::ENOSYS, "", true, "seccomp"),
            (libc::ENOSYS, "", false, "CONFIG_IO_URING"),
            (libc::EINVAL, "", true, "5.11"),
            (libc::ENOMEM, "0", true, "ulimit -l"),
            (libc::EACCES, "0", false, "policy"),
        ] {
            let refusal =
                UringRefusal::judge(&io::Error::from_raw_os_error(errno), sysctl, is_filtered);
            assert!(refusal.cure.contains(part), "{refusal:?}");
        }
    }
}
