//! Tests direct files: their flags, their errors, and writes for which no task waits.

use std::rc::Rc;

use nix::libc;

use super::{Scratch, backends, run, run_on};
use crate::os::direct_file::faults::{InjectedFault, plan};
use crate::os::direct_file::{DirectFile, STALLS_MAX};
use crate::os::disk_memory::DiskBuffer;
use crate::os::executor::{let_io_in, spawn_local};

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
                let file = file.clone();
                let buffer = Rc::new(buffer);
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
            let [interrupted, busy] = [libc::EINTR, libc::EAGAIN].map(InjectedFault::Error);
            plan(&[interrupted, busy]);
            let file = DirectFile::open(&path, 0).await.unwrap();
            let content: Vec<u8> = (1..=251).cycle().take(BYTES).collect();
            let mut buffer = DiskBuffer::take(BYTES);
            buffer.bytes_mut().copy_from_slice(&content);
            plan(&[
                interrupted,
                InjectedFault::Short(8192),
                busy,
                InjectedFault::Short(0),
                InjectedFault::Short(5000),
            ]);
            assert_eq!(file.write_at(Rc::new(buffer), 4096).await.unwrap(), BYTES);
            plan(&[interrupted, busy]);
            file.fdatasync().await.unwrap();
            plan(&[interrupted, InjectedFault::Short(4096), busy]);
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
        plan(&[InjectedFault::Short(4096), InjectedFault::Error(libc::EIO)]);
        assert_eq!(write().await.unwrap_err().raw_os_error(), Some(libc::EIO));
        plan(&[InjectedFault::Error(libc::EINTR), InjectedFault::Error(libc::EIO)]);
        assert_eq!(file.fdatasync().await.unwrap_err().raw_os_error(), Some(libc::EIO));
        plan(&[InjectedFault::Short(0); STALLS_MAX]);
        assert_eq!(write().await.unwrap(), 0);
    });
}

#[test]
fn a_file_is_open_with_o_dsync_and_o_direct() {
    let scratch = Scratch::new("executor-flags", 4096);
    let path = scratch.path.clone();
    run(move || async move {
        let _file = DirectFile::open(&path, libc::O_DSYNC).await.unwrap();
        // A runtime may close a second descriptor of the file with its next system call.
        let_io_in().await;
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let flags: Vec<i32> = descriptors
            .filter(|entry| std::fs::read_link(entry.path()).is_ok_and(|target| target == path))
            .map(|entry| entry.file_name().to_str().unwrap().parse::<i32>().unwrap())
            // SAFETY: F_GETFL takes no memory.
            .map(|descriptor| unsafe { libc::fcntl(descriptor, libc::F_GETFL) })
            .map(|flags| flags & (libc::O_DSYNC | libc::O_DIRECT))
            .collect();
        assert_eq!(flags, [libc::O_DSYNC | libc::O_DIRECT]);
    });
}

#[test]
fn a_file_that_is_deleted_while_it_is_opened_causes_no_panic() {
    for io in backends() {
        for rounds_before_deletion in 0..6 {
            let scratch = Scratch::new("executor-deleted", 4096);
            run_on(io, move || async move {
                let path = scratch.path.clone();
                let opening = spawn_local(async move { DirectFile::open(&path, 0).await });
                for _ in 0..rounds_before_deletion {
                    let_io_in().await;
                }
                drop(scratch);
                match opening.await {
                    Ok(file) => assert_eq!(file.read_at(0, 4096).await.unwrap().bytes(), [0; 4096]),
                    Err(error) => assert_eq!(error.raw_os_error(), Some(libc::ENOENT)),
                }
            });
        }
    }
}
