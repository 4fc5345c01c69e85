//! Tests disk operations, and the threads that do them without a ring.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;

use futures_lite::future::poll_once;
use nix::libc;
use nix::sys::stat::Mode;

use super::*;
use crate::os::direct_file::faults::{Fault, plan};
use crate::os::direct_file::{DirectFile, STALLS_MAX};
use crate::os::disk_memory::DiskBuffer;
use hutong_protocol::limits::DISK_WRITERS_MAX;

/// A file of zeros that is deleted when this is dropped.
struct Scratch {
    path: std::path::PathBuf,
}

impl Scratch {
    fn new(name: &str, bytes: usize) -> Scratch {
        let path = std::env::current_dir().unwrap().join(format!(".{name}-{}", std::process::id()));
        std::fs::write(&path, vec![0; bytes]).unwrap();
        Scratch { path }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

#[test]
fn files_keep_what_is_written() {
    for io in backends() {
        let scratch = Scratch::new("executor-file", 8 << 20);
        let path = scratch.path.clone();
        run_on(io, move || async move {
            let file = DirectFile::open(&path, nix::libc::O_DSYNC).await.unwrap();
            for (nth, bytes) in [4096, 2 << 20].into_iter().enumerate() {
                let mut buffer = DiskBuffer::take(bytes);
                buffer.bytes_mut().fill(nth as u8 + 1);
                let written = file.write_at(Rc::new(buffer), (nth as u64) << 22).await.unwrap();
                assert_eq!(written, bytes);
                file.fdatasync().await.unwrap();
                let read = file.read_at((nth as u64) << 22, bytes).await.unwrap();
                assert!(read.bytes().iter().all(|byte| *byte == nth as u8 + 1));
            }
            let past_the_end = file.read_at((8 << 20) - 4096, 8192).await.unwrap();
            assert_eq!(past_the_end.bytes().len(), 4096);
            let missing = DirectFile::open(&path.join("none"), 0).await.err().unwrap();
            assert_eq!(missing.raw_os_error(), Some(nix::libc::ENOTDIR));
        });
    }
}

#[test]
fn a_write_goes_on_though_nobody_waits_for_it() {
    for io in backends() {
        let scratch = Scratch::new("executor-left", 1 << 20);
        let path = scratch.path.clone();
        run_on(io, move || async move {
            let file = DirectFile::open(&path, 0).await.unwrap();
            for nth in 0..64u64 {
                let mut buffer = DiskBuffer::take(4096);
                buffer.bytes_mut().fill(nth as u8 + 1);
                let (file, buffer) = (file.clone(), Rc::new(buffer));
                drop(spawn_local(async move { file.write_at(buffer, nth * 4096).await }));
            }
            // The last writes are still under way when the executor ends.
        });
        let bytes = std::fs::read(&scratch.path).unwrap();
        for (nth, block) in bytes.chunks(4096).take(64).enumerate() {
            assert!(block.iter().all(|byte| *byte == nth as u8 + 1), "block {nth}");
        }
    }
}

#[test]
fn a_failed_write_or_sync_returns_the_error() {
    run(|| async {
        let full = DirectFile::open("/dev/full".as_ref(), 0).await.unwrap();
        let written = full.write_at(Rc::new(DiskBuffer::take(4096)), 0).await;
        assert_eq!(written.unwrap_err().raw_os_error(), Some(libc::ENOSPC));
        assert_eq!(full.fdatasync().await.unwrap_err().raw_os_error(), Some(libc::EINVAL));
    });
}

#[test]
fn requests_go_on_after_interruptions_and_parts() {
    const BYTES: usize = 5 * 4096;
    for io in backends() {
        let scratch = Scratch::new("executor-again", 4096 + BYTES);
        let path = scratch.path.clone();
        run_on(io, move || async move {
            let [interrupted, busy] = [libc::EINTR, libc::EAGAIN].map(Fault::Error);
            plan(&[interrupted, busy]);
            let file = DirectFile::open(&path, 0).await.unwrap();
            let content: Vec<u8> = (1..=251).cycle().take(BYTES).collect();
            let mut buffer = DiskBuffer::take(BYTES);
            buffer.bytes_mut().copy_from_slice(&content);
            plan(&[interrupted, Fault::Short(8192), busy, Fault::Short(0), Fault::Short(5000)]);
            assert_eq!(file.write_at(Rc::new(buffer), 4096).await.unwrap(), BYTES);
            plan(&[interrupted, busy]);
            file.fdatasync().await.unwrap();
            plan(&[interrupted, Fault::Short(4096), busy]);
            assert!(file.read_at(4096, BYTES).await.unwrap().bytes() == content);
        });
    }
}

#[test]
fn a_real_failure_is_not_tried_again() {
    let scratch = Scratch::new("executor-final", 8192);
    let path = scratch.path.clone();
    run(move || async move {
        let file = DirectFile::open(&path, 0).await.unwrap();
        let write = || file.write_at(Rc::new(DiskBuffer::take(8192)), 0);
        plan(&[Fault::Short(4096), Fault::Error(libc::EIO)]);
        assert_eq!(write().await.unwrap_err().raw_os_error(), Some(libc::EIO));
        plan(&[Fault::Error(libc::EINTR), Fault::Error(libc::EIO)]);
        assert_eq!(file.fdatasync().await.unwrap_err().raw_os_error(), Some(libc::EIO));
        plan(&[Fault::Short(0); STALLS_MAX]);
        assert_eq!(write().await.unwrap(), 0);
    });
}

#[test]
fn calls_that_hang_keep_their_memory_and_hold_up_neither_sockets_nor_reads() {
    let scratches = [Scratch::new("executor-hang", 4096), Scratch::new("executor-fifo", 0)];
    let [path, fifo] = scratches.each_ref().map(|scratch| scratch.path.clone());
    std::fs::remove_file(&fifo).unwrap();
    nix::unistd::mkfifo(&fifo, Mode::S_IRWXU).unwrap();
    run_on(Io::Epoll, move || async move {
        let file = DirectFile::open(&path, 0).await.unwrap();
        // To open a FIFO for reading hangs until it has a writer.
        let name = Rc::new(CString::new(fifo.as_os_str().as_bytes()).unwrap());
        let request = DiskRequest::Open { path: name.as_ptr(), flags: libc::O_CLOEXEC };
        for _ in 0..DISK_WRITERS_MAX {
            // The pool grows, so the calls that hang so far are not in the way.
            file.fdatasync().await.unwrap();
            // SAFETY: the name is held.
            drop(unsafe { begin(request, name.clone()) });
        }
        let mut queued = std::pin::pin!(file.fdatasync());
        assert!(poll_once(&mut queued).await.is_none());

        let (socket, _peer) = UnixStream::pair().unwrap();
        ready(socket.as_raw_fd(), libc::POLLOUT).await.0.unwrap();
        file.read_at(0, 4096).await.unwrap();
        sleep(Duration::from_millis(20)).await;
        let (early, held) = (poll_once(&mut queued).await, Rc::strong_count(&name) - 1);

        let _writer = std::fs::OpenOptions::new().write(true).open(&fifo).unwrap();
        assert!(early.is_none(), "the pool has grown beyond its limit");
        assert_eq!(held, DISK_WRITERS_MAX);
        queued.await.unwrap();
        while Rc::strong_count(&name) > 1 {
            sleep(Duration::from_millis(1)).await;
        }
    });
}
