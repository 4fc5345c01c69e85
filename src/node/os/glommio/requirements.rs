//! Refuses a start where glommio can't run. Each message names the default build, which can.

use std::path::Path;

use anyhow::{Result, anyhow, bail, ensure};
use io_uring::{IoUring, Probe};
use nix::sys::resource::{Resource, getrlimit};

use super::disk_file::OWN_DESCRIPTORS;
use crate::config::Io;
use crate::os::io_choice::{self, UringRefusal};

/// glommio refuses a lower limit of locked memory, even in a process that may exceed its limit.
const LOCKED_BYTES_MIN: u64 = 512 << 10;
const DEFAULT_BUILD: &str = "use the default build of Hutong (without --features glommio)";

/// Stores the choice of the option `--io`. Without this call, `HUTONG_IO` decides.
///
/// # Errors
/// A message, if epoll is asked for or glommio can't run here.
pub fn choose_io(io: Io) -> Result<()> {
    check(io_choice::remember(io))
}

/// The choice of I/O for this process. `auto` means io_uring, since glommio has nothing else.
///
/// # Errors
/// A message, if `HUTONG_IO` has an unknown value.
pub fn chosen_io() -> Result<Io> {
    Ok(match io_choice::chosen_io()? {
        Io::Auto | Io::IoUring => Io::IoUring,
        Io::Epoll => Io::Epoll,
    })
}

/// Tests whether io_uring works here. glommio would panic where it can make a ring but not use it,
/// and would blame the kernel where it may not ask which operations a ring has.
///
/// # Errors
/// The reason for which io_uring is refused, and the cure.
pub fn try_io_uring() -> Result<(), UringRefusal> {
    let entered = IoUring::new(2).and_then(|ring| {
        ring.submit()?;
        ring.submitter().register_probe(&mut Probe::new())
    });
    entered.map_err(|error| UringRefusal::explain(&error))
}

/// Checks that glommio can run in this process, with this choice of I/O.
pub(super) fn check(io: Io) -> Result<()> {
    if io == Io::Epoll {
        bail!(
            "this build runs on glommio, which can't use epoll: leave out --io epoll (HUTONG_IO), \
             or {DEFAULT_BUILD}"
        );
    }
    let (locked_bytes, _) = getrlimit(Resource::RLIMIT_MEMLOCK)?;
    ensure!(
        locked_bytes >= LOCKED_BYTES_MIN,
        "this build runs on glommio, which needs {} KiB of locked memory, and the limit is {} KiB: \
         raise it (ulimit -l, or LimitMEMLOCK=infinity in a systemd unit), or {DEFAULT_BUILD}",
        LOCKED_BYTES_MIN >> 10,
        locked_bytes >> 10,
    );
    ensure!(
        Path::new(OWN_DESCRIPTORS).is_dir(),
        "this build runs on glommio, and opens its files through {OWN_DESCRIPTORS}: mount /proc, \
         or {DEFAULT_BUILD}"
    );
    try_io_uring().map_err(|refusal| unavailable(&refusal))
}

/// The message with which a node ends if it gets no io_uring.
pub(super) fn unavailable(refusal: &UringRefusal) -> anyhow::Error {
    let UringRefusal { cause, cure, .. } = refusal;
    anyhow!(
        "this build runs on glommio, which needs io_uring, but {cause}: {cure}, or {DEFAULT_BUILD}"
    )
}
