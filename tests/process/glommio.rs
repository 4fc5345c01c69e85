//! Tests the build with `--features glommio`: where it refuses to start, and that it shares data
//! and clusters with the default build. `HUTONG_DEFAULT_BIN` names the program of that build.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use nix::libc::{
    SYS_io_uring_enter, SYS_io_uring_register, SYS_io_uring_setup, SYS_sched_setaffinity,
};
use nix::sched::sched_getaffinity;
use nix::sys::resource::{Resource, setrlimit};
use nix::unistd::Pid;

use crate::broker::{Broker, Scratch, free_ports, serve};
use crate::disk::has_equal_journals;
use crate::epoll::{EPERM, serve_pinned, under_filter};
use crate::nodes::Nodes;
use crate::program::hutong;
use crate::progress::{PERSISTENT, finish_whole, start_load, wait_for_records};
use crate::raw::batch_of;
use crate::records::read_partition;
use crate::stops_and_refusals::refusal;
use crate::waiting::{LONG_PATIENCE, wait_until};
use hutong_node::config::allowed_cpus;
use hutong_testkit::or_skip;

const ON_GLOMMIO: &str = ", on glommio";
const ON_DEFAULT_RUNTIME: &str = ", on the default runtime";
const DEFAULT_BUILD: &str = "use the default build of Hutong";

fn default_program() -> Option<PathBuf> {
    let named =
        std::env::var("HUTONG_DEFAULT_BIN").map_err(|why| format!("HUTONG_DEFAULT_BIN: {why}"));
    or_skip("the default build", named).map(PathBuf::from)
}

/// Asserts that a start ends with one sentence that has these words and names the default build.
#[track_caller]
fn assert_refused(words: &str, change: impl FnOnce(&mut Command) -> &mut Command) {
    let scratch = Scratch::new();
    let dir = scratch.path.join("data");
    let said = refusal(change(&mut serve(&dir, free_ports(1), 1)), 1);
    assert!(said.contains(words) && said.contains(DEFAULT_BUILD), "{said}");
    assert!(!dir.exists());
}

#[test]
fn where_io_uring_is_refused_a_node_names_the_default_build() {
    for call in [SYS_io_uring_setup, SYS_io_uring_enter, SYS_io_uring_register] {
        under_filter(call, EPERM, || assert_refused("a seccomp filter", |command| command));
    }
}

#[test]
fn asked_for_epoll_a_node_names_the_default_build() {
    assert_refused("can't use epoll", |command| command.env("HUTONG_IO", "epoll"));
    assert_refused("can't use epoll", |command| command.args(["--io", "epoll"]));
}

#[test]
fn with_little_locked_memory_a_node_names_the_default_build() {
    let limit = || Ok(setrlimit(Resource::RLIMIT_MEMLOCK, 64 << 10, 64 << 10)?);
    // SAFETY: between fork and exec only one system call is made.
    assert_refused("the limit is 64 KiB", |command| unsafe { command.pre_exec(limit) });
}

#[test]
fn without_io_uring_the_doctor_names_the_runtime_and_the_default_build() {
    under_filter(SYS_io_uring_setup, EPERM, || {
        let scratch = Scratch::new();
        let ran = hutong(&["doctor", "--json", scratch.path.to_str().unwrap()]);
        assert!(ran.code == 1 && !ran.out.contains("on epoll"), "{ran:?}");
        let report: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
        let checks = report["checks"].as_array().unwrap();
        let runtime = checks.iter().find(|check| check["name"] == "program.runtime").unwrap();
        assert_eq!(runtime["value"], "glommio");
        assert!(runtime["advice"].as_str().unwrap().contains(DEFAULT_BUILD));
    });
}

#[test]
fn a_shard_is_pinned_unless_the_system_forbids_it() {
    let broker = serve_pinned("auto");
    assert!(broker.said().lines().next().unwrap().ends_with(ON_GLOMMIO), "{}", broker.said());
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten();
    let is_shard = |name: String| name.trim() == "shard-0";
    let shard = threads
        .filter(|thread| std::fs::read_to_string(thread.path().join("comm")).is_ok_and(is_shard))
        .filter_map(|thread| thread.file_name().to_str()?.parse().ok())
        .min();
    let affinity = sched_getaffinity(Pid::from_raw(shard.unwrap())).unwrap();
    let allowed = allowed_cpus().unwrap();
    assert!(allowed.iter().all(|cpu| affinity.is_set(*cpu) == Ok(*cpu == allowed[0])));

    under_filter(SYS_sched_setaffinity, EPERM, || {
        assert!(serve_pinned("auto").said().contains("can't be pinned"));
    });
}

#[test]
fn each_build_opens_what_the_other_has_acknowledged_before_a_kill() {
    let Some(default_program) = default_program() else { return };
    let mut broker = Broker::small(2, &["--groups", "1", "--journal-sync", "dsync"]);
    broker.with_topic("kept", 1, &[]);
    let mut acknowledged = Vec::new();
    for next_sync in ["dsync", "fdatasync", "fdatasync", "dsync"] {
        let mut client = broker.client();
        for number in 0..50 {
            let value = format!("{} ", acknowledged.len()).repeat(1 + number * 500);
            let (error, offset) = client.produce("kept", 0, batch_of(value.as_bytes()));
            assert_eq!(error, 0);
            acknowledged.push((offset, value));
        }
        broker.set_flag("--journal-sync", next_sync);
        change_build(&mut broker, &default_program);
        broker.restart();
        assert!(read_partition(&broker.address(), "kept", 0) == acknowledged);
    }
    broker.stop_cleanly();
    assert_eq!(broker.said().matches(ON_GLOMMIO).count(), 3);
    assert_eq!(broker.said().matches(ON_DEFAULT_RUNTIME).count(), 2);
}

#[test]
fn three_nodes_that_change_their_builds_at_each_kill_under_load_lose_nothing() {
    let Some(default_program) = default_program() else { return };
    let mut nodes = Nodes::start(3, &[]);
    let running =
        start_load(&nodes.bootstrap(), &format!("--partitions 6 --rate 3000 {PERSISTENT}"));
    wait_for_records(&running, 1000);
    // The cluster passes through both mixtures of the builds twice, and ends with a mixture.
    for number in [0, 1, 2, 0, 1] {
        let node = &mut nodes.all[number];
        change_build(node, &default_program);
        wait_for_records(&running, 1000);
        let starts = node.said().matches("hutong ready:").count();
        node.spawn();
        let is_ready = || node.said().matches("hutong ready:").count() > starts;
        wait_until("the node is back", LONG_PATIENCE, is_ready);
        wait_for_records(&running, 2000);
    }
    finish_whole(running);
    for group in 0..3 {
        wait_until("the journals are equal", LONG_PATIENCE, || {
            has_equal_journals(&nodes.all, group)
        });
    }
    for said in nodes.all.iter().map(Broker::said) {
        assert!(said.contains(ON_GLOMMIO) && said.contains(ON_DEFAULT_RUNTIME), "{said}");
    }
}

/// Kills a node, and chooses the other build for its next start.
fn change_build(node: &mut Broker, default_program: &std::path::Path) {
    node.kill();
    node.program = match node.program {
        Some(_) => None,
        None => Some(default_program.to_owned()),
    };
}
