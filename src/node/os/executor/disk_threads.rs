//! The threads that wait for the disk in place of an executor that has no ring.
//!
//! Reads and writes have separate threads, so that consumers of old records never keep a journal
//! write waiting for a thread. Each kind begins with one thread, and gets another whenever all are
//! busy. The executor never makes a disk call itself: without a free thread, a request waits in a
//! queue. The core's limits on reads and writes in flight bound that queue.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::libc;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::unistd::Pid;

use super::backend::{Completion, DiskRequest};
use hutong_protocol::limits::{DISK_READERS_MAX, DISK_THREADS_MAX, DISK_WRITERS_MAX};

/// A disk thread does nothing but system calls.
const STACK_BYTES: usize = 128 << 10;
/// How long a pool doesn't try to grow after the system has refused a thread.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);

/// The number of disk threads of all executors in this process.
static THREADS: AtomicUsize = AtomicUsize::new(0);

/// The disk threads of one executor. They end after this is dropped.
pub(crate) struct DiskThreads {
    readers: ThreadPool,
    writers: ThreadPool,
    outbox: Arc<DiskResults>,
}

/// The results of the disk threads, until the executor takes them.
struct DiskResults {
    completed: Mutex<Vec<Completion>>,
    bell: EventFd,
}

/// Threads that share a queue.
struct ThreadPool {
    name: &'static str,
    queue: flume::Sender<DiskJob>,
    /// The state that each new thread of the pool gets a copy of.
    worker: DiskThread,
    threads: usize,
    threads_max: usize,
    refused_at: Option<Instant>,
}

#[derive(Clone)]
struct DiskThread {
    jobs: flume::Receiver<DiskJob>,
    /// How many jobs of the pool are queued or under way.
    unfinished: Arc<AtomicUsize>,
    outbox: Arc<DiskResults>,
    cpus: Option<CpuSet>,
}

struct DiskJob {
    key: usize,
    request: DiskRequest,
}

// SAFETY: the executor lends the memory of a request to one thread, as it would to the kernel.
unsafe impl Send for DiskJob {}

impl DiskThreads {
    /// Starts the first reader and the first writer. All threads move to `cpus`, since they would
    /// inherit the single CPU of a pinned shard.
    ///
    /// # Errors
    /// If the system refuses a thread or a descriptor.
    pub fn start(cpus: Option<CpuSet>) -> io::Result<DiskThreads> {
        let bell = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        let outbox = Arc::new(DiskResults { completed: Mutex::default(), bell });
        let pool = |name, threads_max| {
            let (queue, jobs) = flume::unbounded();
            let worker =
                DiskThread { jobs, unfinished: Arc::default(), outbox: outbox.clone(), cpus };
            let mut pool =
                ThreadPool { name, queue, worker, threads: 0, threads_max, refused_at: None };
            pool.add_thread().map(|()| pool)
        };
        let readers = pool("disk-read", DISK_READERS_MAX)?;
        let writers = pool("disk-write", DISK_WRITERS_MAX)?;
        Ok(DiskThreads { readers, writers, outbox })
    }

    /// The eventfd that a disk thread signals when there are completions to take.
    pub(crate) fn bell(&self) -> &EventFd {
        &self.outbox.bell
    }

    /// Queues a request.
    ///
    /// # Safety
    /// As for `Backend::begin`.
    pub unsafe fn begin(&mut self, key: usize, request: DiskRequest) {
        let pool = match request {
            DiskRequest::Read { .. } => &mut self.readers,
            // A write may be waiting for the file that is opened.
            _ => &mut self.writers,
        };
        pool.send(DiskJob { key, request });
    }

    /// Adds the results of finished requests to a list.
    pub(crate) fn take_completions(&self, into: &mut Vec<Completion>) {
        into.append(&mut self.outbox.completed.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

impl ThreadPool {
    fn send(&mut self, job: DiskJob) {
        let all_are_busy = self.worker.unfinished.fetch_add(1, Ordering::Relaxed) >= self.threads;
        self.queue.send(job).expect("the pool has a receiver of its own");
        if all_are_busy
            && self.may_grow()
            && let Err(error) = self.add_thread()
            && self.refused_at.replace(Instant::now()).is_none()
        {
            tracing::warn!(
                "can't start another thread for the disk: {error}; the node is slower until you \
                 raise the limit (ulimit -u, or --pids-limit of a container)"
            );
        }
    }

    fn may_grow(&self) -> bool {
        self.threads < self.threads_max
            && THREADS.load(Ordering::Relaxed) < DISK_THREADS_MAX
            && self.refused_at.is_none_or(|at| at.elapsed() >= REFUSAL_PAUSE)
    }

    fn add_thread(&mut self) -> io::Result<()> {
        let worker = self.worker.clone();
        let thread = std::thread::Builder::new().name(self.name.into()).stack_size(STACK_BYTES);
        thread.spawn(move || worker.run())?;
        self.threads += 1;
        THREADS.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        THREADS.fetch_sub(self.threads, Ordering::Relaxed);
    }
}

impl DiskThread {
    fn run(self) {
        if let Some(cpus) = &self.cpus {
            // If the system refuses this call, it hasn't pinned the shard either.
            let _ = sched_setaffinity(Pid::from_raw(0), cpus);
        }
        for job in &self.jobs {
            let result = job.perform();
            self.unfinished.fetch_sub(1, Ordering::Relaxed);
            self.outbox.put(Completion { key: job.key, result });
        }
    }
}

impl DiskResults {
    fn put(&self, completion: Completion) {
        let mut completed = self.completed.lock().unwrap_or_else(PoisonError::into_inner);
        // The executor takes the whole list, so the signal for the first entry serves for all.
        let is_first = completed.is_empty();
        completed.push(completion);
        drop(completed);
        if is_first {
            let _ = self.bell.write(1);
        }
    }
}

impl DiskJob {
    /// Makes the job's system call. Returns its result, or the negated error number.
    fn perform(&self) -> i32 {
        // SAFETY: the memory and the descriptor are valid, as `DiskThreads::begin` demands.
        let result = unsafe {
            match self.request {
                DiskRequest::Open { path, flags } => libc::open(path, flags, 0),
                DiskRequest::Read { fd, into, bytes, at } => {
                    libc::pread(fd, into.cast(), bytes as usize, at as i64) as i32
                }
                DiskRequest::Write { fd, from, bytes, at } => {
                    libc::pwrite(fd, from.cast(), bytes as usize, at as i64) as i32
                }
                DiskRequest::Fdatasync { fd } => libc::fdatasync(fd),
            }
        };
        if result < 0 { -Errno::last_raw() } else { result }
    }
}
