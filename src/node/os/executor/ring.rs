//! Carries out operations with an io_uring.
//!
//! All operations that are requested in a round are submitted in one system call. If the thread has
//! nothing else to do, it sleeps in the same call.

use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

use io_uring::squeue::Entry;
use io_uring::types::{Fd, FsyncFlags, SubmitArgs, Timespec};
use io_uring::{IoUring, opcode};
use nix::errno::Errno;
use nix::libc::AT_FDCWD;

use super::backend::{Completion, DiskRequest};

/// How many operations one system call can submit. More need another call.
const SUBMISSIONS: u32 = 1024;
/// How many completions fit in the ring. The kernel keeps any further ones, which costs another
/// call.
const COMPLETIONS: u32 = 4096;
/// How much kernel memory the ring takes: 64 bytes and an index of 4 bytes for each submission, 16
/// bytes for each completion, and one page. From Linux 6.14 on, this counts as locked memory.
pub const RING_BYTES: u64 = SUBMISSIONS as u64 * (64 + 4) + COMPLETIONS as u64 * 16 + 4096;
/// Marks operations whose completion is ignored.
const UNHEARD: u64 = u64::MAX;

/// The ring of one executor.
pub struct Ring {
    uring: IoUring,
    /// Completions that were taken from the kernel, but not passed on yet.
    completed: Vec<Completion>,
}

impl Ring {
    /// A ring for the calling thread.
    ///
    /// # Errors
    /// The system's error.
    pub fn new() -> io::Result<Ring> {
        Ok(Ring { uring: build(SUBMISSIONS, COMPLETIONS)?, completed: Vec::new() })
    }

    /// Makes a ring and closes it. It is tiny, since the kernel frees locked memory only later.
    ///
    /// # Errors
    /// The system's error.
    pub(crate) fn probe() -> io::Result<()> {
        build(2, 4).map(drop)
    }

    /// Requests a disk operation.
    ///
    /// # Safety
    /// As for `Backend::begin`.
    #[inline]
    pub unsafe fn begin(&mut self, key: usize, request: DiskRequest) {
        let entry = match request {
            DiskRequest::Open { path, flags } => {
                opcode::OpenAt::new(Fd(AT_FDCWD), path).flags(flags).build()
            }
            DiskRequest::Read { fd, into, bytes, at } => {
                opcode::Read::new(Fd(fd), into, bytes).offset(at).build()
            }
            DiskRequest::Write { fd, from, bytes, at } => {
                opcode::Write::new(Fd(fd), from, bytes).offset(at).build()
            }
            DiskRequest::Fdatasync { fd } => {
                opcode::Fsync::new(Fd(fd)).flags(FsyncFlags::DATASYNC).build()
            }
        };
        self.push(&entry.user_data(key as u64));
    }

    /// Requests a wait for a descriptor.
    pub fn watch(&mut self, key: usize, fd: RawFd, events: i16) {
        self.push(&opcode::PollAdd::new(Fd(fd), events as u32).build().user_data(key as u64));
    }

    /// Requests the end of a wait.
    pub(crate) fn cancel(&mut self, key: usize) {
        self.push(&opcode::AsyncCancel::new(key as u64).build().user_data(UNHEARD));
    }

    fn push(&mut self, entry: &Entry) {
        // SAFETY: the caller of `begin` keeps the entry's memory valid until its completion.
        while unsafe { self.uring.submission().push(entry) }.is_err() {
            // The queue is full. Submit its operations. The kernel may first need room for
            // completions.
            let _ = self.uring.submit();
            self.collect();
        }
    }

    /// Whether there is anything to submit to the kernel, or to receive from it.
    fn has_to_enter(&mut self) -> bool {
        let submission = self.uring.submission();
        !submission.is_empty() || submission.taskrun() || submission.cq_overflow()
    }

    /// Submits the requested operations. With `timeout`, also waits until an operation completes,
    /// but no longer than that.
    pub fn enter(&mut self, timeout: Option<Duration>) {
        // If completions were already taken, their tasks must not wait for another one.
        let entered = match timeout.filter(|_| self.completed.is_empty()) {
            None if !self.has_to_enter() => return,
            None => self.uring.submitter().submit(),
            Some(timeout) => {
                let timeout = Timespec::from(timeout);
                self.uring.submitter().submit_with_args(1, &SubmitArgs::new().timespec(&timeout))
            }
        };
        match entered.map_err(|error| Errno::from_raw(error.raw_os_error().unwrap_or(0))) {
            // The next round tries again after these errors. The time was up, a signal arrived, the
            // kernel was short of memory, or it has completions that must be taken first.
            Ok(_)
            | Err(Errno::ETIME | Errno::EINTR | Errno::EAGAIN | Errno::ENOMEM | Errno::EBUSY) => {}
            Err(error) => panic!("io_uring_enter: {error}"),
        }
    }

    /// The completions that were not passed on yet.
    pub fn collect(&mut self) -> &mut Vec<Completion> {
        let heard = self.uring.completion().filter(|done| done.user_data() != UNHEARD);
        self.completed.extend(
            heard.map(|done| Completion { key: done.user_data() as usize, result: done.result() }),
        );
        &mut self.completed
    }
}

/// Makes a ring with the flags that reduce the cost for a single thread, as far as this kernel
/// knows them.
fn build(submissions: u32, completions: u32) -> io::Result<IoUring> {
    let mut from_6_1 = IoUring::builder();
    from_6_1.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag();
    let mut from_5_19 = IoUring::builder();
    from_5_19.setup_coop_taskrun().setup_taskrun_flag();
    for mut builder in [from_6_1, from_5_19, IoUring::builder()] {
        match builder.setup_cqsize(completions).build(submissions) {
            Ok(uring) if !uring.params().is_feature_ext_arg() => {
                return Err(io::Error::other("it can't wait with a time-out: use Linux 5.11"));
            }
            // This is an older kernel that doesn't know the flags.
            Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => {}
            Err(error) => return Err(error),
            // A seccomp filter may allow a ring, and refuse the call that uses it.
            Ok(uring) => return uring.submit().map(|_| uring),
        }
    }
    Err(Errno::EINVAL.into())
}
