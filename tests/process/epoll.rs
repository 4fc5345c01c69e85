//! Tests the broker under seccomp filters that refuse io_uring, as those of containers do.

use std::fs;

use nix::libc::{self, SYS_io_uring_enter, SYS_io_uring_setup, SYS_sched_setaffinity};
use nix::sched::sched_getaffinity;
use nix::unistd::Pid;

use crate::broker::{Broker, Scratch, free_ports, serve};
use crate::program::hutong;
use crate::raw::batch_of;
use crate::records::read_partition;
use crate::stops_and_refusals::refusal;
use crate::waiting::{PATIENCE, wait_until};
use hutong_node::config::allowed_cpus;

const ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
pub const EPERM: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;

#[test]
#[cfg_attr(feature = "glommio", ignore = "glommio doesn't run without io_uring")]
fn without_io_uring_a_node_says_so_once_and_keeps_its_records_through_kills() {
    under_filter(SYS_io_uring_setup, ENOSYS, || {
        let flags = ["--io", "auto", "--segment-bytes", "32MiB", "--journal-sync", "dsync"];
        let mut broker = Broker::start(2, &[&flags[..], &["--groups", "1"]].concat());
        let said = broker.said();
        let lines: Vec<&str> = said.lines().filter(|line| line.contains("on epoll")).collect();
        assert_eq!(lines.len(), 1, "{said}");
        for part in ["a seccomp filter", "costs more", "allow io_uring_setup"] {
            assert!(lines[0].contains(part), "{said}");
        }
        broker.with_topic("kept", 1, &[]);
        let mut acknowledged = Vec::new();
        for _ in 0..2 {
            let mut client = broker.client();
            for number in 0..50 {
                let value = format!("{} ", acknowledged.len()).repeat(1 + number * 100);
                let (error, offset) = client.produce("kept", 0, batch_of(value.as_bytes()));
                assert_eq!(error, 0);
                acknowledged.push((offset, value));
            }
            broker.kill();
            broker.set_flag("--journal-sync", "fdatasync");
            broker.restart();
        }
        assert!(read_partition(&broker.address(), "kept", 0) == acknowledged);
        broker.stop_cleanly();
    });
}

#[test]
#[cfg_attr(feature = "glommio", ignore = "glommio doesn't run without io_uring")]
fn a_node_serves_where_it_may_neither_enter_a_ring_nor_pin_a_shard() {
    under_filter(SYS_io_uring_enter, EPERM, || {
        under_filter(SYS_sched_setaffinity, EPERM, || {
            let said = serve_pinned("auto").said();
            assert!(said.contains("on epoll") && said.contains("can't be pinned"), "{said}");
        });
    });
}

#[test]
#[cfg_attr(feature = "glommio", ignore = "glommio can't use epoll")]
fn asked_for_epoll_a_node_tries_no_ring_and_leaves_its_disk_threads_unpinned() {
    under_filter(SYS_io_uring_setup, libc::SECCOMP_RET_KILL_PROCESS, || {
        let broker = serve_pinned("epoll");
        let all = sched_getaffinity(Pid::from_raw(0));
        wait_until("disk threads on all CPUs", PATIENCE, || {
            let threads = disk_threads(&broker);
            threads.len() >= 2 && threads.iter().all(|thread| sched_getaffinity(*thread) == all)
        });
    });
}

#[test]
#[cfg_attr(feature = "glommio", ignore = "the cure is the default build, and not --io auto")]
fn a_node_that_must_use_io_uring_says_what_to_allow_and_makes_no_directory() {
    under_filter(SYS_io_uring_setup, ENOSYS, || {
        let scratch = Scratch::new();
        let dir = scratch.path.join("data");
        let said = refusal(serve(&dir, free_ports(1), 1).env("HUTONG_IO", "io-uring"), 1);
        assert!(said.contains("allow io_uring_setup") && said.contains("--io auto"), "{said}");
        assert!(!dir.exists());
    });
}

#[test]
#[cfg_attr(not(feature = "glommio"), ignore = "takes six seconds of the disk")]
#[cfg_attr(feature = "glommio", ignore = "glommio doesn't run without io_uring")]
fn without_io_uring_the_doctor_warns_and_still_measures() {
    under_filter(SYS_io_uring_setup, EPERM, || {
        let scratch = Scratch::new();
        let ran = hutong(&["doctor", "--json", "--io", "auto", scratch.path.to_str().unwrap()]);
        let report: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
        let checks = report["checks"].as_array().unwrap();
        let find = |name: &str| checks.iter().find(|check| check["name"] == name).expect(name);
        assert_eq!(find("kernel.io_uring")["level"], "warn");
        assert!(find("kernel.io_uring")["advice"].as_str().unwrap().contains("on epoll"));
        for name in ["disk.write_4k_dsync_x32", "disk.read_128k_x4"] {
            assert!(find(name)["data"]["operations"].as_u64().unwrap() > 0);
        }
    });
}

/// Starts a broker with one pinned shard, and has it store a record.
pub fn serve_pinned(io: &str) -> Broker {
    let cpu = allowed_cpus().unwrap()[0].to_string();
    let flags = ["--io", io, "--cpus", &cpu, "--segment-bytes", "32MiB", "--groups", "1"];
    let broker = Broker::start_placed(1, &flags);
    let mut client = broker.with_topic("served", 1, &[]);
    assert_eq!(client.produce("served", 0, batch_of(b"one")), (0, 0));
    broker
}

fn disk_threads(broker: &Broker) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten();
    let is_for_disk = |name: String| ["disk-read", "disk-write"].contains(&name.trim());
    threads
        .filter(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(is_for_disk))
        .map(|thread| Pid::from_raw(thread.file_name().to_str().unwrap().parse().unwrap()))
        .collect()
}

/// Runs a test on a thread for which seccomp gives this answer to a system call. The processes that
/// the thread starts inherit the filter, and other tests don't.
pub fn under_filter(call: libc::c_long, answer: u32, test: impl FnOnce() + Send + 'static) {
    const LOAD_NUMBER: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
    const JUMP_IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
    const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
    let step = |code, jt, k| libc::sock_filter { code, jt, jf: 0, k };
    let mut filter = [
        step(LOAD_NUMBER, 0, 0),
        step(JUMP_IF_EQUAL, 1, call as u32),
        step(RETURN, 0, libc::SECCOMP_RET_ALLOW),
        step(RETURN, 0, answer),
    ];
    let filtered = std::thread::spawn(move || {
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        nix::sys::prctl::set_no_new_privs().unwrap();
        // SAFETY: the program and its filter outlive the call, which copies them.
        let set = unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) };
        assert_eq!(set, 0, "{}", std::io::Error::last_os_error());
        test();
    });
    filtered.join().unwrap();
}
