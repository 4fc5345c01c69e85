//! Tests the threads that do disk operations without a ring.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;

use futures_lite::future::poll_once;
use nix::libc;
use nix::sys::stat::Mode;

use super::*;
use crate::os::direct_file::DirectFile;
use crate::os::tests::{Scratch, run_on};
use hutong_protocol::limits::DISK_WRITERS_MAX;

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
        let early = poll_once(&mut queued).await;
        let held = Rc::strong_count(&name) - 1;

        let _writer = std::fs::OpenOptions::new().write(true).open(&fifo).unwrap();
        assert!(early.is_none(), "the pool has grown beyond its limit");
        assert_eq!(held, DISK_WRITERS_MAX);
        queued.await.unwrap();
        while Rc::strong_count(&name) > 1 {
            sleep(Duration::from_millis(1)).await;
        }
    });
}
