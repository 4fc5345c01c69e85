//! Tests tasks, timers and wake-ups from other threads.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use futures_lite::future::{poll_fn, yield_now};

use super::{backends, run, run_on};
use crate::os::executor::{sleep, spawn_blocking, spawn_local, start_executor, start_on};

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
    struct TaskSignal;
    impl Drop for TaskSignal {
        fn drop(&mut self) {
            DROPPED.fetch_add(1, Ordering::SeqCst);
        }
    }
    run(|| async {
        for _ in 0..10 {
            let held = TaskSignal;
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
fn a_thousand_timers_all_ring_and_none_early() {
    run(|| async {
        let sleeper = |nth: u64| async move {
            let wait = Duration::from_micros(20_000 + 37 * nth);
            let began = Instant::now();
            sleep(wait).await;
            assert!(began.elapsed() >= wait);
        };
        let tasks: Vec<_> = (0..1000).map(|nth| spawn_local(sleeper(nth))).collect();
        for task in tasks {
            task.await;
        }
    });
}
