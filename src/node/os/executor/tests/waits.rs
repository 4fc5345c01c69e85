//! Tests waits for descriptors in the cases where epoll differs from a ring.

use std::os::fd::OwnedFd;

use futures_lite::future::poll_once;
use nix::libc::{EBADF, POLLHUP, POLLIN, POLLOUT};

use super::*;

#[test]
fn the_two_directions_of_a_socket_wait_independently() {
    run(|| async {
        let (socket, mut peer) = UnixStream::pair().unwrap();
        let mut reading = ready(socket.as_raw_fd(), POLLIN);
        drop(ready(socket.as_raw_fd(), POLLOUT));
        let_io_in().await;
        ready(socket.as_raw_fd(), POLLOUT).await.0.unwrap();
        assert!(poll_once(&mut reading).await.is_none());
        peer.write_all(&[1]).unwrap();
        assert_ne!(reading.await.0.unwrap() & POLLIN as u32, 0);
    });
}

#[test]
fn a_descriptor_gets_no_event_of_an_earlier_one_with_its_number() {
    run(|| async {
        let (old, mut old_peer) = UnixStream::pair().unwrap();
        let (new, mut new_peer) = UnixStream::pair().unwrap();
        let mut number = OwnedFd::from(old.try_clone().unwrap());
        drop(ready(number.as_raw_fd(), POLLIN));
        nix::unistd::dup2(&new, &mut number).unwrap();
        let mut waiting = ready(number.as_raw_fd(), POLLIN);
        old_peer.write_all(&[1]).unwrap();
        let_io_in().await;
        assert!(poll_once(&mut waiting).await.is_none());
        new_peer.write_all(&[1]).unwrap();
        waiting.await.0.unwrap();
    });
}

#[test]
fn a_hang_up_or_a_bad_descriptor_ends_a_wait() {
    run(|| async {
        let (reader, writer) = std::io::pipe().unwrap();
        let waiting = ready(reader.as_raw_fd(), POLLIN);
        drop(writer);
        assert_ne!(waiting.await.0.unwrap() & POLLHUP as u32, 0);
        assert_eq!(ready(i32::MAX, POLLIN).await.0.unwrap_err().raw_os_error(), Some(EBADF));
    });
}
