//! Makes the system calls of io_uring for the build on glommio, and repeats an `io_uring_enter`
//! that the kernel has refused for the moment.
//!
//! glommio panics at most of these refusals, and offers no way to handle them. But the crate
//! `io-uring` below it can make its three calls through a crate named `sc`. The workspace's
//! `Cargo.toml` puts this crate in that place. Each function returns the result of its call, or the
//! negated number of the error.

use std::time::Duration;

use nix::errno::Errno;
use nix::libc::{self, c_long};

/// The pause before a call is repeated for which the kernel had no memory.
const PAUSE: Duration = Duration::from_millis(1);
/// How often a call is repeated after EBUSY. If that error lasts, the ring's completions must be
/// taken first, which only glommio can do.
const BUSY_REPEATS_MAX: u32 = 1000;

/// Makes the call `io_uring_setup`.
///
/// # Safety
/// The arguments must be valid for the system call with this number.
pub unsafe fn syscall2(number: usize, entries: usize, parameters: usize) -> usize {
    // SAFETY: the caller vouches for the arguments.
    returned(unsafe { call(number, [entries, parameters, 0, 0, 0, 0]) })
}

/// Makes the call `io_uring_register`.
///
/// # Safety
/// The arguments must be valid for the system call with this number.
pub unsafe fn syscall4(
    number: usize,
    ring: usize,
    opcode: usize,
    items: usize,
    count: usize,
) -> usize {
    // SAFETY: the caller vouches for the arguments.
    returned(unsafe { call(number, [ring, opcode, items, count, 0, 0]) })
}

/// Makes the call `io_uring_enter`, and repeats it after the errors that pass. A call that fails
/// has submitted nothing, so no operation is carried out twice.
///
/// # Safety
/// The arguments must be valid for the system call with this number.
pub unsafe fn syscall6(
    number: usize,
    ring: usize,
    submissions: usize,
    completions: usize,
    flags: usize,
    extra: usize,
    extra_bytes: usize,
) -> usize {
    let mut busy_repeats = 0;
    loop {
        // SAFETY: the caller vouches for the arguments.
        match unsafe { call(number, [ring, submissions, completions, flags, extra, extra_bytes]) } {
            Err(Errno::EINTR) => {}
            Err(Errno::EAGAIN | Errno::ENOMEM) => std::thread::sleep(PAUSE),
            Err(Errno::EBUSY) if busy_repeats < BUSY_REPEATS_MAX => busy_repeats += 1,
            result => return returned(result),
        }
    }
}

unsafe fn call(number: usize, arguments: [usize; 6]) -> Result<c_long, Errno> {
    let [first, second, third, fourth, fifth, sixth] = arguments;
    // SAFETY: the caller vouches for the arguments. The kernel ignores those that a call lacks.
    Errno::result(unsafe {
        libc::syscall(number as c_long, first, second, third, fourth, fifth, sixth)
    })
}

fn returned(result: Result<c_long, Errno>) -> usize {
    result.unwrap_or_else(|error| -(error as c_long)) as usize
}
