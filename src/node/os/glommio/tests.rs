//! Tests that a thread that is held up doesn't make glommio sleep while a task has work to do.

use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use glommio_ng::LocalExecutorBuilder;

use super::executor::{let_io_in, sleep, start_executor};
use hutong_testkit::or_skip;

const IS_CHILD: &str = "HUTONG_TEST_HELD_UP";
/// Holds a thread up each time that it returns from the kernel with a timer set. The delay is
/// longer than the 100 ms of glommio's default preemption timer.
const HOLD_UP: &str =
    "-f -o /dev/null -e trace=io_uring_enter -e inject=io_uring_enter:delay_exit=120000";

#[test]
fn tasks_run_although_their_thread_is_held_up_in_every_round() {
    if std::env::var_os(IS_CHILD).is_some() {
        return run_while_held_up();
    }
    let mut traced = Command::new("strace");
    traced.args(HOLD_UP.split(' ')).arg(std::env::current_exe().unwrap());
    traced.arg("tasks_run_although_their_thread_is_held_up").env(IS_CHILD, "1");
    let Some(ended) = or_skip("a held-up thread, which needs strace", traced.output()) else {
        return;
    };
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success() && said.contains("1 passed"), "{ended:?}");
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
