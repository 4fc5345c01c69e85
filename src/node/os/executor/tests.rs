//! Tests the executor through its tasks, on io_uring and on epoll.

mod disk;
mod waits;

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_lite::future::{or, poll_fn, yield_now};

use super::*;
use crate::os::socket::Stream;
use hutong_testkit::or_skip;

/// Both backends, unless this machine refuses io_uring.
fn backends() -> Vec<Io> {
    static RING: OnceLock<Option<()>> = OnceLock::new();
    let ring =
        RING.get_or_init(|| or_skip("io_uring", try_io_uring().map_err(|refusal| refusal.cause)));
    ring.map(|()| Io::IoUring).into_iter().chain([Io::Epoll]).collect()
}

/// Runs `main` on each backend.
fn run<F: Future<Output = ()> + 'static>(main: impl FnOnce() -> F + Clone + Send + 'static) {
    for io in backends() {
        run_on(io, main.clone());
    }
}

/// Runs `main` on its own executor, and returns its result. A panic names the backend.
fn run_on<M, F>(io: Io, main: M) -> F::Output
where
    M: FnOnce() -> F + Send + 'static,
    F: Future + 'static,
    F::Output: Send + 'static,
{
    start_on(io, &format!("{io:?}"), None, main).unwrap().join().unwrap()
}

#[test]
fn what_it_runs_comes_back() {
    for io in backends() {
        assert_eq!(run_on(io, || async { 7 }), 7);
    }
}

#[test]
fn one_that_can_not_be_made_says_why() {
    let started = start_executor("never", Some(1 << 20), || async {});
    assert!(started.is_err_and(|error| format!("{error:#}").contains("CPU 1048576")));
}

#[test]
fn a_task_runs_up_to_its_first_wait_before_spawning_returns() {
    run(|| async {
        let seen = Rc::new(Cell::new(0));
        let inner = seen.clone();
        let task = spawn_local(async move {
            inner.set(1);
            yield_now().await;
            inner.set(2);
            "done"
        });
        assert_eq!(seen.get(), 1);
        assert_eq!(task.await, "done");
        assert_eq!(seen.get(), 2);
    });
}

#[test]
fn timers_ring_in_order_and_never_early() {
    run(|| async {
        let order = Rc::new(RefCell::new(Vec::new()));
        let tasks: Vec<_> = [30, 10, 20, 10]
            .into_iter()
            .map(|wait| {
                let order = order.clone();
                spawn_local(async move {
                    let began = Instant::now();
                    sleep(Duration::from_millis(wait)).await;
                    assert!(began.elapsed() >= Duration::from_millis(wait));
                    order.borrow_mut().push(wait);
                })
            })
            .collect();
        for task in tasks {
            task.await;
        }
        assert_eq!(*order.borrow(), [10, 10, 20, 30]);
        with_executor(|on| assert_eq!(on.timers.next(), None));
    });
}

#[test]
fn a_sleep_is_neither_rounded_up_to_a_millisecond_nor_spent_spinning() {
    run(|| async {
        // The executor first sleeps without a timer, so a shorter sleep has to replace that one.
        spawn_blocking("slow", || std::thread::sleep(Duration::from_millis(5))).await.unwrap();
        // Load can make any number of sleeps late, but rounding would make all of them late.
        for _ in 0..20_000 {
            let (began, checks) = (Instant::now(), with_executor(|on| on.checks.get()));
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
fn other_threads_wake_it_however_fast_it_falls_asleep() {
    for io in backends() {
        let (ask, asked) = flume::unbounded::<flume::Sender<u32>>();
        let handle = start_on(io, "test", None, move || async move {
            let mut answered = 0;
            while let Ok(who) = asked.recv_async().await {
                answered += 1;
                who.send(answered).unwrap();
            }
            answered
        })
        .unwrap();
        const ROUNDS: u32 = 20_000;
        for round in 1..=ROUNDS {
            let (tell, told) = flume::bounded(1);
            ask.send(tell).unwrap();
            assert_eq!(told.recv_timeout(Duration::from_secs(20)), Ok(round));
        }
        drop(ask);
        assert_eq!(handle.join().unwrap(), ROUNDS);
    }
}

#[test]
fn a_waker_outlives_the_executor_on_another_thread() {
    for io in backends() {
        let (tell, told) = flume::bounded(1);
        run_on(io, move || async move {
            let mut tell = Some(tell);
            spawn_local(poll_fn(move |context| {
                if let Some(tell) = tell.take() {
                    tell.send(context.waker().clone()).unwrap();
                }
                Poll::<()>::Pending
            }))
            .detach();
        });
        let waker: Waker = told.recv().unwrap();
        waker.wake_by_ref();
        drop(waker);
    }
}

#[test]
fn tasks_that_are_not_done_are_dropped_at_its_end() {
    static DROPPED: AtomicUsize = AtomicUsize::new(0);
    struct Told;
    impl Drop for Told {
        fn drop(&mut self) {
            DROPPED.fetch_add(1, Ordering::SeqCst);
        }
    }
    run(|| async {
        for _ in 0..10 {
            let held = Told;
            spawn_local(async move {
                let _held = held;
                // Each task waits for another one, and all must be dropped.
                spawn_local(sleep(Duration::from_secs(3600))).await;
            })
            .detach();
        }
        yield_now().await;
    });
    assert_eq!(DROPPED.load(Ordering::SeqCst), 10 * backends().len());
}

#[test]
fn who_is_always_ready_keeps_nobody_from_the_kernel() {
    run(|| async {
        let stop = Rc::new(Cell::new(false));
        let until = stop.clone();
        let busy = spawn_local(async move {
            while !until.get() {
                yield_now().await;
            }
        });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let peer = std::thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            peer.write_all(b"hello").unwrap();
        });
        let mut stream = Stream::connect(address, Duration::from_secs(10)).await.unwrap();
        let mut got = [0; 5];
        let read = poll_fn(|context| stream.poll_read(context, &mut got)).await.unwrap();
        assert_eq!(&got[..read], b"hello");
        sleep(Duration::from_millis(1)).await;
        stop.set(true);
        busy.await;
        peer.join().unwrap();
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
fn a_socket_that_nobody_waits_for_any_more_is_closed() {
    run(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let mut stream = Stream::connect(address, Duration::from_secs(10)).await.unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        let waits = spawn_local(async move {
            poll_fn(|context| stream.poll_read(context, &mut [0; 8])).await.unwrap();
        });
        let_io_in().await;
        waits.cancel().await;
        peer.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let read = spawn_blocking("peer", move || peer.read(&mut [0; 8])).await.unwrap();
        assert_eq!(read.unwrap(), 0);
    });
}

#[test]
fn a_socket_carries_more_than_it_takes_at_once() {
    const BYTES: usize = 32 << 20;
    run(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let echo = std::thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            let mut all = vec![0; BYTES];
            peer.read_exact(&mut all).unwrap();
            peer.write_all(&all).unwrap();
        });
        let mut stream = Stream::connect(address, Duration::from_secs(10)).await.unwrap();
        let bytes: Vec<u8> = (0..BYTES).map(|at| (at / 7) as u8).collect();
        let mut sent = 0;
        while sent < BYTES {
            let pieces = [std::io::IoSlice::new(&bytes[sent..])];
            sent += poll_fn(|context| stream.poll_write(context, &pieces)).await.unwrap();
        }
        let mut back = vec![0; BYTES];
        let mut got = 0;
        while got < BYTES {
            got += poll_fn(|context| stream.poll_read(context, &mut back[got..])).await.unwrap();
        }
        assert!(back == bytes);
        echo.join().unwrap();
        assert_eq!(poll_fn(|context| stream.poll_read(context, &mut [0; 1])).await.unwrap(), 0);
    });
}

#[test]
fn to_connect_in_vain_ends_in_an_error() {
    run(|| async {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
        let refused = Stream::connect(free, Duration::from_secs(10)).await.err().unwrap();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        // A listener whose queue is full doesn't answer.
        let full = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        nix::sys::socket::listen(&full, nix::sys::socket::Backlog::new(0).unwrap()).unwrap();
        let address = full.local_addr().unwrap();
        let _first = TcpStream::connect(address).unwrap();
        let late = Stream::connect(address, Duration::from_millis(50)).await.err().unwrap();
        assert_eq!(late.kind(), std::io::ErrorKind::TimedOut);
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
fn what_takes_long_is_done_elsewhere() {
    run(|| async {
        let there = spawn_blocking("elsewhere", || std::thread::current().id()).await.unwrap();
        assert_ne!(there, std::thread::current().id());
        let failed = spawn_blocking("elsewhere", || {
            std::panic::resume_unwind(Box::new("as a test"));
        });
        assert!(failed.await.is_err());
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
