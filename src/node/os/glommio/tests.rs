//! Tests that glommio goes on when its thread is held up, and when the kernel refuses a call for
//! the moment.

use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use glommio_ng::LocalExecutorBuilder;

use super::executor::{let_io_in, sleep, start_executor};
use hutong_testkit::or_skip;

const IS_CHILD: &str = "HUTONG_TEST_UNDER_STRACE";

/// The thread is held up each time that it returns from the kernel with a timer set. The delay is
/// longer than the 100 ms of glommio's default preemption timer.
#[test]
fn tasks_run_although_their_thread_is_held_up_in_every_round() {
    if std::env::var_os(IS_CHILD).is_some() {
        return run_while_held_up();
    }
    pass_under_strace("tasks_run_although_their_thread_is_held_up", "delay_exit=120000");
}

/// With every second or third call refused, each place at which glommio enters a ring is hit.
#[test]
fn tasks_run_although_the_kernel_refuses_calls_for_the_moment() {
    if std::env::var_os(IS_CHILD).is_some() {
        let sleeps = || async {
            for _ in 0..30 {
                let_io_in().await;
                sleep(Duration::from_millis(1)).await;
            }
        };
        return start_executor("refused", None, sleeps).unwrap().join().unwrap();
    }
    for error in ["EAGAIN", "ENOMEM", "EBUSY", "EINTR"] {
        for calls in ["2+2", "2+3", "1..40"] {
            let fault = format!("error={error}:when={calls}");
            pass_under_strace("tasks_run_although_the_kernel_refuses", &fault);
        }
    }
}

/// Runs a test in a child process, with this fault in its calls of `io_uring_enter`.
fn pass_under_strace(test: &str, fault: &str) {
    let mut traced = Command::new("strace");
    traced.args(["-f", "-o", "/dev/null", "-e", "trace=io_uring_enter", "-e"]);
    traced.arg(format!("inject=io_uring_enter:{fault}"));
    traced.arg(std::env::current_exe().unwrap()).arg(test).env(IS_CHILD, "1");
    let Some(ended) = or_skip("faults of io_uring, which need strace", traced.output()) else {
        return;
    };
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success() && said.contains("1 passed"), "{fault}: {ended:?}");
}

fn run_while_held_up() {
    // glommio with its default timer shows that the delays hit the right moment.
    let (tell_plain, plain) = mpsc::channel();
    let (tell_made, made) = mpsc::channel();
    std::thread::spawn(move || {
        let executor = LocalExecutorBuilder::default().io_memory(0).make().unwrap();
        tell_made.send(()).unwrap();
        executor.run(async move { tell_plain.send(()) })
    });
    made.recv().unwrap();

    let (tell_fenced, fenced) = mpsc::channel();
    start_executor("held-up", None, move || async move {
        let_io_in().await;
        sleep(Duration::from_millis(1)).await;
        tell_fenced.send(()).unwrap();
    })
    .unwrap();
    fenced.recv_timeout(Duration::from_secs(60)).expect("the executor sleeps with a task ready");
    assert_eq!(plain.try_recv(), Err(mpsc::TryRecvError::Empty), "glommio needs no fence");
}
