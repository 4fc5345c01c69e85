//! Tests that `hutong consume --queue` gives each job its turn, and runs it once at a time.

use std::io::{Read, read_to_string};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::queues::{NO_BACKOFF, partitions, script};
use super::{Tool, consume, keyed, produce, run, sorted_numbers};
use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::program::{ask, block};
use crate::waiting::{PATIENCE, wait_until};

/// Prints its delivery and the id of a process below the shell, which outlasts any patience.
const LONG_JOB: &str = "sleep 300 & echo $HUTONG_DELIVERY $!; wait";
const SHORT_LOCK: &str = "group alter g --config share.record.lock.duration.ms=3000";

fn worker(at: &str, options: &str, job: &str) -> Tool {
    Tool::start_with(at, &format!("consume t --queue g {options}"), |it| it.args(["--exec", job]))
}

/// The deliveries of `LONG_JOB` that still run.
fn running(worker: &Tool) -> Vec<u32> {
    let runs = |id| std::fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|it| !it.is_empty());
    let printed = worker.printed();
    let begun = printed.lines().filter_map(|line| line.split_once(' '));
    begun.filter(|it| runs(it.1.to_owned())).map(|it| it.0.parse().unwrap()).collect()
}

fn wait_for_running(worker: &Tool, deliveries: &[u32]) {
    wait_until(&format!("just {deliveries:?} run"), PATIENCE, || running(worker) == deliveries);
}

#[test]
fn the_ordered_queue_of_the_manual_works_as_written() {
    let broker = Broker::start(1, &[]);
    let lines = block("docs/use/queues.md", 5);
    assert!(lines.lines().count() <= 10);
    let said = script(&broker.address(), &lines).expect(0, "delivery 1 of offset 1");
    for customer in ["ann ", "bob "] {
        let steps = said.lines().filter_map(|line| line.strip_prefix(customer));
        assert!(steps.eq(["order", "pay", "ship"]), "{said}");
    }
}

#[test]
fn a_command_ends_when_its_worker_is_killed_or_suspended_or_its_broker_hangs() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, SHORT_LOCK);
    run(at, NO_BACKOFF);
    produce(at, "t", "long\n");
    let first = worker(at, "", LONG_JOB);
    wait_for_running(&first, &[1]);
    first.signal(Signal::SIGTERM);
    first.wait_for_words("finishing 1 job");
    assert_eq!(running(&first), [1]);
    first.signal(Signal::SIGKILL);
    wait_for_running(&first, &[]);

    let second = worker(at, "", LONG_JOB);
    wait_for_running(&second, &[2]);
    second.signal(Signal::SIGSTOP);
    wait_for_running(&second, &[]);
    second.signal(Signal::SIGCONT);
    wait_for_running(&second, &[3]);
    broker.signal(Signal::SIGSTOP);
    second.wait_for_words("delivery 3 of offset 0 of partition 0 has failed (it was ended");
    wait_for_running(&second, &[]);
}

#[test]
fn a_worker_whose_guard_is_killed_ends_its_commands_and_fails() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, NO_BACKOFF);
    produce(at, "t", "long\n");
    for (job, left) in [(LONG_JOB, 1), ("echo done", 0)] {
        let mut worker = worker(at, "", job);
        worker.wait_for_lines(1);
        wait_until("it is busy or idle", PATIENCE, || partitions(at, "g")[0]["lag"] == left);
        // The main thread starts the guard, and no command.
        let id = worker.id();
        let guard = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
        script(at, &format!("kill -KILL {guard}")).ok();
        worker.ends_with(1);
        worker.wait_for_words("hutong-guard was killed");
        wait_for_running(&worker, &[]);
    }
}

#[test]
fn a_job_goes_on_through_a_rolling_restart_and_its_success_counts() {
    let mut nodes = Nodes::start(3, &[]);
    let at = &nodes.bootstrap();
    produce(at, "t", "long\n");
    let mut worker = worker(at, "--jobs 2 --until-end", LONG_JOB);
    wait_for_running(&worker, &[1]);
    for node in &mut nodes.all {
        node.stop_and_restart();
        let is_locked = || ask(at, "group describe g --json").out.contains(r#""locked": 1"#);
        wait_until("the record is locked again", PATIENCE, is_locked);
    }
    script(at, &format!("kill {}", &worker.printed()[2..])).ok();
    assert_eq!(worker.ends_with(0).lines().count(), 1, "{}", worker.said());
}

#[test]
fn a_job_outlasts_the_idle_timeout_also_in_a_group_without_renewals() {
    let broker = Broker::start(1, &["--connections-max-idle-ms", "2000"]);
    let at = &broker.address();
    run(at, "group alter g --config share.renew.acknowledge.enable=false");
    produce(at, "t", "a\nb\n");
    let printed = worker(at, "--jobs 2 --until-end", "sleep 5; echo $HUTONG_DELIVERY").ends_with(0);
    assert_eq!(printed, "1\n1\n");
}

#[test]
fn a_timeout_ends_all_processes_of_a_job_and_releases_it() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, "group alter g --config share.delivery.count.limit=2");
    run(at, NO_BACKOFF);
    produce(at, "t", "long\n");
    let job = format!("[ $HUTONG_DELIVERY = 1 ] || trap '' TERM; {LONG_JOB}");
    let mut worker = worker(at, "--job-timeout 1s --until-end", &job);
    assert_eq!(worker.ends_with(0).lines().count(), 2);
    assert_eq!(worker.said().matches("longer than --job-timeout").count(), 2);
    wait_for_running(&worker, &[]);
}

#[test]
fn an_ended_command_leaves_no_process_in_any_group_or_session() {
    // A group of its own, an orphan in its own session, and such a child without an environment.
    let job = "export say='echo $HUTONG_DELIVERY $$; exec sleep 300'
        timeout 300 sh -c \"$say\" & (setsid sh -c \"$say\" &)
        env -i HUTONG_DELIVERY=$HUTONG_DELIVERY PATH=\"$PATH\" setsid sh -c \"$say\" & wait";
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, NO_BACKOFF);
    produce(at, "t", "long\n");
    let mut timed = worker(at, "--job-timeout 2s --count 1", job);
    timed.ends_with(0);
    assert_eq!(running(&timed), [0; 0]);

    // The last child is only known by its parent, which ends with the worker.
    let killed = worker(at, "", &job.replace("env -i", "env"));
    wait_for_running(&killed, &[2; 3]);
    killed.signal(Signal::SIGKILL);
    wait_for_running(&killed, &[]);
}

#[test]
fn a_command_that_fails_for_all_jobs_costs_none_of_them() {
    let broker = Broker::start(1, &[]);
    let dir = Scratch::new();
    let at = &broker.address();
    let mended = dir.path.join("mended");
    run(at, "group alter g --config hutong.backoff.ms=10 --config share.delivery.count.limit=10");
    produce(at, "t -K :", keyed(0..40));
    let job = format!("[ -e {} ] && echo $(cat)", mended.display());
    let mut bounded = worker(at, "--jobs 2 --until-end --outage-timeout 1s", &job);
    bounded.ends_with(1);
    bounded.wait_for_words("(--outage-timeout)");
    assert_eq!(partitions(at, "g")[0]["lag"], 40);

    let mut patient = worker(at, "--jobs 2 --until-end", &job);
    patient.wait_for_words("none succeeds (exit status: 1); the worker stops fetching");
    std::fs::write(mended, "").unwrap();
    assert!(sorted_numbers(&patient.ends_with(0)).into_iter().eq(0..40));
    patient.wait_for_words("the worker fetches again");
}

#[test]
fn a_worker_gets_the_first_jobs_of_a_topic_that_was_made_anew() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, "group alter g --config share.heartbeat.interval.ms=200");
    produce(at, "t", "old\n");
    let worker = worker(at, "", "cat; echo");
    wait_until("the job is done", PATIENCE, || worker.printed() == "old\n");
    wait_until("it is accepted", PATIENCE, || partitions(at, "g")[0]["lag"] == 0);
    worker.signal(Signal::SIGSTOP);
    run(at, "topic delete t");
    produce(at, "t", "first\nsecond\n");
    worker.signal(Signal::SIGCONT);
    worker.wait_for_lines(3);
    assert_eq!(worker.printed(), "old\nfirst\nsecond\n");
    worker.wait_for_words("the topic was made anew");
}

#[test]
fn a_new_worker_gets_all_jobs_of_a_new_topic_while_a_killed_one_is_still_a_member() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    produce(at, "t", "old\n");
    let killed = worker(at, "", "cat; echo");
    killed.wait_for_lines(1);
    killed.signal(Signal::SIGKILL);
    run(at, "topic delete t");
    produce(at, "t", "first\nsecond\n");
    assert_eq!(consume(at, "t --queue g"), "first\nsecond\n");
    produce(at, "u", "first\nsecond\n");
    assert_eq!(consume(at, "u --queue g --from 1"), "second\n");
}

#[test]
fn a_job_ends_with_its_topic_and_needs_no_heartbeat_for_that() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, "group alter g --config share.record.lock.duration.ms=300000");
    produce(at, "t", "old\n");
    let worker = worker(at, "", LONG_JOB);
    wait_for_running(&worker, &[1]);
    // No assignment can tell of this: the name has no new topic yet.
    run(at, "topic delete t");
    wait_for_running(&worker, &[]);
    produce(at, "t", "new\n");
    wait_for_running(&worker, &[1]);
    worker.wait_for_words("the topic was made anew");
}

/// Carries the connections of a listener to a broker. Returns their ends at the listener.
fn forward(listener: TcpListener, broker: String) -> Arc<Mutex<Vec<TcpStream>>> {
    let sockets = Arc::<Mutex<Vec<TcpStream>>>::default();
    let shared = Arc::clone(&sockets);
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(&broker) else { return };
            for ends in [[&near, &far], [&far, &near]] {
                let [mut from, mut to] = ends.map(|end| end.try_clone().unwrap());
                thread::spawn(move || {
                    let _ = std::io::copy(&mut from, &mut to);
                    let _ = to.shutdown(Shutdown::Both);
                });
            }
            shared.lock().unwrap().push(near);
        }
    });
    sockets
}

#[test]
fn lost_connections_cost_a_running_job_no_delivery() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let dir = Scratch::new();
    let at = &listener.local_addr().unwrap().to_string();
    let broker = Broker::start(1, &["--advertise", at]);
    let sockets = forward(listener, broker.address());
    let go = dir.path.join("go");
    run(at, "group alter g --config hutong.order=key --config share.delivery.count.limit=2");
    produce(at, "t -K :", "ann:pay\nann:ship\n");
    let job = format!("cat; echo; until [ -e {} ]; do sleep 0.1; done", go.display());
    let mut worker = worker(at, "--jobs 4 --until-end", &job);
    worker.wait_for_lines(1);
    for _ in 0..4 {
        let cut = std::mem::take(&mut *sockets.lock().unwrap());
        cut.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        // The worker connects again meanwhile.
        thread::sleep(Duration::from_millis(400));
        wait_until("the record is locked", PATIENCE, || partitions(at, "g")[0]["locked"] == 1);
    }
    assert_eq!(worker.printed(), "pay\n");
    std::fs::write(go, "").unwrap();
    assert_eq!(worker.ends_with(0), "pay\nship\n");
    assert_eq!(partitions(at, "g")[0]["dead"], 0);
}

#[test]
fn records_stay_locked_while_standard_output_is_blocked() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    let lines = format!("{}\n", "x".repeat(9999)).repeat(30);
    run(at, SHORT_LOCK);
    produce(at, "t", &lines);
    let (mut reader, writer) = std::io::pipe().unwrap();
    let mut worker = Tool::start_into(at, "consume t --queue g --until-end", Some(writer.into()));
    reader.read_exact(&mut [0]).unwrap();
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(4) {
        thread::sleep(Duration::from_millis(500));
        assert_eq!(partitions(at, "g")[0]["locked"], 30);
    }
    assert_eq!(read_to_string(reader).unwrap().len() + 1, lines.len());
    worker.ends_with(0);
}

#[test]
fn a_worker_locks_only_what_it_runs_and_serves_all_partitions_in_turn() {
    let broker = Broker::start(2, &[]);
    let at = &broker.address();
    run(at, "topic create t --partitions 4");
    produce(at, "t -K :", keyed(0..400));
    let busy = worker(at, "--jobs 3", LONG_JOB);
    wait_for_running(&busy, &[1; 3]);
    let printed = worker(at, "--count 150", "echo $HUTONG_PARTITION").ends_with(0);
    assert!(printed.lines().count() == 150 && "0123".chars().all(|it| printed.contains(it)));
    run(at, "consume t --queue g --count 247");
    assert_eq!(running(&busy), [1; 3]);
}

#[test]
fn a_command_that_is_missing_costs_one_delivery_and_then_the_backoff_holds() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, "group alter g --config hutong.backoff.ms=10m");
    produce(at, "t", "a\n");
    worker(at, "", "./none").ends_with(1);
    assert_eq!(partitions(at, "g")[0]["waiting"], 1);
}

#[test]
fn the_backlog_of_a_second_topic_is_never_skipped() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    ["t", "second"].into_iter().for_each(|topic| drop(produce(at, topic, "a\n")));
    let first = worker(at, "", "cat; echo");
    first.wait_for_lines(1);
    run(at, "topic create empty");
    assert_eq!(consume(at, "empty --queue g"), "");
    assert_eq!(consume(at, "second --queue g"), "a\n");
}

/// Rejects all records of topic `t`.
fn make_letters(at: &str, has_copies: bool) {
    run(at, "topic create dlq.t --config errors.deadletterqueue.group.enable=true");
    let set = "--config errors.deadletterqueue";
    run(at, &format!("group alter g {set}.topic.name=dlq.t {set}.copy.record.enable={has_copies}"));
    worker(at, "--until-end", "exit 65").ends_with(0);
}

#[test]
fn a_large_letter_neither_holds_up_nor_doubles_the_others() {
    for has_copies in [true, false] {
        let broker = Broker::start(1, &[]);
        let at = &broker.address();
        let noise = String::from_iter((0..30_000).map(|_| fastrand::alphanumeric()));
        produce(at, "t", format!("a\n{}\nbb\n{noise}\nccc\n", "x".repeat(40_000)));
        make_letters(at, has_copies);
        run(at, "topic alter t --config max.message.bytes=10000");
        let said =
            ask(at, "group resend-dead g").expect(1, "4 dead letters of share group g sent back");
        ask(at, "group resend-dead g").expect(0, "0 dead letters");
        run(at, "topic alter t --config max.message.bytes=100000");
        let place = said.split("--only ").nth(1).unwrap().split(' ').next().unwrap();
        run(at, &format!("group resend-dead g --only {place}"));
        assert_eq!(consume(at, "t --from 5 --format %V,"), "1,40000,2,3,30000,");
    }
}

#[test]
fn a_letter_does_not_send_the_record_of_a_topic_that_was_made_anew() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    produce(at, "t", "dead\n");
    make_letters(at, false);
    for record in [r#"{"value":"a"}"#, r#"{"value":"a","timestamp":1}"#] {
        run(at, "topic delete t");
        run(at, "topic create t --config retention.ms=-1");
        produce(at, "t --json", record);
        consume(at, "t --queue g");
        ask(at, "group resend-dead g").expect(1, "may not be the record that died");
        assert_eq!(consume(at, "t"), "a\n");
        run(at, "group delete g.resent");
    }
}
