//! Tests the inner workings of this executor, on io_uring and on epoll. `os/tests` has the promises
//! that every runtime keeps.

mod disk;
mod waits;

use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

use futures_lite::future::or;

use super::*;
use crate::os::tests::run;

#[test]
fn a_sleep_is_neither_rounded_up_to_a_millisecond_nor_spent_spinning() {
    run(|| async {
        // The executor first sleeps without a timer, so a shorter sleep has to replace that one.
        spawn_blocking("slow", || std::thread::sleep(Duration::from_millis(5))).await.unwrap();
        // Load can make any number of sleeps late, but rounding would make all of them late.
        for _ in 0..20_000 {
            let began = Instant::now();
            let checks = with_executor(|on| on.checks.get());
            sleep(Duration::from_micros(300)).await;
            let checks = with_executor(|on| on.checks.get()) - checks;
            if began.elapsed() < Duration::from_millis(1) && (1..=3).contains(&checks) {
                return;
            }
        }
        panic!("no sleep was short");
    });
}

#[test]
fn a_timer_that_is_dropped_keeps_nobody() {
    run(|| async {
        or(sleep(Duration::from_millis(1)), sleep(Duration::from_secs(3600))).await;
        with_executor(|on| assert_eq!(on.timers.next(), None));
    });
}

#[test]
fn who_lets_io_in_finds_what_was_done_meanwhile() {
    run(|| async {
        let (reader, mut writer) = std::os::unix::net::UnixStream::pair().unwrap();
        let seen = Rc::new(Cell::new(false));
        let sees = seen.clone();
        let fd = reader.as_raw_fd();
        spawn_local(async move {
            ready(fd, nix::libc::POLLIN).await.0.unwrap();
            sees.set(true);
        })
        .detach();
        let_io_in().await;
        assert!(!seen.get());
        writer.write_all(&[1]).unwrap();
        let_io_in().await;
        assert!(seen.get(), "woken by the check, and so before who waited for it");
    });
}

#[test]
fn more_may_be_asked_for_than_a_ring_holds() {
    run(|| async {
        let pairs: Vec<_> =
            (0..3000).map(|_| std::os::unix::net::UnixStream::pair().unwrap()).collect();
        let waits: Vec<_> = pairs
            .iter()
            .map(|(reader, _)| {
                let fd = reader.as_raw_fd();
                spawn_local(async move { ready(fd, nix::libc::POLLIN).await.0.unwrap() })
            })
            .collect();
        let_io_in().await;
        for (_, writer) in &pairs {
            (&*writer).write_all(&[1]).unwrap();
        }
        for wait in waits {
            assert_ne!(wait.await & nix::libc::POLLIN as u32, 0);
        }
    });
}

#[test]
fn what_was_done_while_more_was_asked_for_is_told_at_once() {
    run(|| async {
        let (ready_at_once, writer) = std::os::unix::net::UnixStream::pair().unwrap();
        (&writer).write_all(&[1]).unwrap();
        let_io_in().await;
        // As many operations as the ring holds, and one more that never completes.
        let waits: Vec<_> =
            (0..1024).map(|_| super::ready(ready_at_once.as_raw_fd(), nix::libc::POLLIN)).collect();
        let never = super::ready(writer.as_raw_fd(), nix::libc::POLLIN);
        let told = async {
            for wait in waits {
                wait.await.0.unwrap();
            }
            true
        };
        let too_late = async {
            sleep(Duration::from_secs(10)).await;
            false
        };
        let began = Instant::now();
        assert!(or(told, too_late).await);
        assert!(began.elapsed() < Duration::from_secs(10));
        drop(never);
    });
}

#[test]
fn waits_that_were_dropped_do_not_hold_up_its_end() {
    // Nothing ever arrives here. An executor ends only once the kernel has finished all operations,
    // so this test would hang if a wait weren't cancelled.
    let (_writer, reader) = UnixStream::pair().unwrap();
    let fd = reader.as_raw_fd();
    run(move || async move {
        let submitted = ready(fd, nix::libc::POLLIN);
        let_io_in().await;
        drop(submitted);
        let not_submitted_yet = ready(fd, nix::libc::POLLIN);
        drop(not_submitted_yet);
    });
}
