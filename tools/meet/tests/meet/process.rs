//! Tests of the program from outside: one process, two processes, and its error messages.

use std::io::{BufRead, BufReader, Read};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Output, Stdio};

use nix::libc;
use serde_json::Value;

fn meet(args: &[&str]) -> Output {
    command(args).output().unwrap()
}

fn command(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hutong-meet"));
    command.args(args).stdin(Stdio::null());
    command
}

/// The program must fail with this code, print nothing on standard output, and print one line on
/// standard error.
#[track_caller]
fn assert_sentence(output: &Output, code: i32, parts: &[&str]) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{error}");
    assert!(output.stdout.is_empty());
    assert!(error.starts_with("hutong-meet: ") && error.matches('\n').count() == 1, "{error}");
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

/// Starts Li in a process of his own. Returns the address where he waits.
fn li(args: &[&str]) -> (Child, String) {
    let mut child = command(&[&["--wait"], args].concat())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    // The reader must not buffer anything after the line, because others read that.
    let mut stderr = BufReader::with_capacity(1, child.stderr.take().unwrap());
    stderr.read_line(&mut line).unwrap();
    child.stderr = Some(stderr.into_inner());
    let address = line.trim().strip_prefix("Li waits at ").unwrap_or_else(|| panic!("{line}"));
    (child, address.to_owned())
}

fn json(output: &Output) -> Value {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn one_process_tells_it_in_a_line() {
    let output = meet(&["--meets", "1000"]);
    let line = String::from_utf8(output.stdout).unwrap();
    assert!(line.starts_with("1000 meets in ") && line.matches('\n').count() == 1, "{line}");
    for part in ["meets/s", "messages/s", "B/s", "Zhang on CPU", "Li on CPU"] {
        assert!(line.contains(part), "{line}");
    }
}

#[test]
fn the_dialogue_is_printed() {
    let output = meet(&["--meets", "1", "--print"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let begin = "Zhang asks    #1  吃了没，您吶?\nLi    answers #1  刚吃。\n";
    assert!(text.starts_with(begin), "{text}");
    assert_eq!(text.lines().count(), 7);
    assert!(text.contains("\n1 meets in "), "{text}");
    assert_sentence(&meet(&["--print"]), 2, &["--print", "1000", "--meets"]);
}

#[test]
fn json_is_for_programs() {
    let json = json(&meet(&["--meets", "777", "--in-flight", "5", "--json"]));
    assert_eq!((&json["meets"], &json["in_flight"]), (&777.into(), &5.into()));
    assert_eq!((&json["messages"], &json["bytes"]), (&4662.into(), &138_306.into()));
    assert!(json["elapsed_ns"].as_u64().unwrap() > 0);
    assert!(json["messages_per_second"].as_f64().unwrap() > 0.0);
    let sides = json["sides"].as_array().unwrap();
    assert_eq!((&sides[0]["who"], &sides[1]["who"]), (&"Zhang".into(), &"Li".into()));
}

#[test]
fn two_processes_meet() {
    let (li, address) = li(&["--json"]);
    let zhang = meet(&["--visit", &address, "--meets", "5000", "--json"]);
    let zhang = json(&zhang);
    let li = json(&li.wait_with_output().unwrap());
    for (account, who) in [(zhang, "Zhang"), (li, "Li")] {
        assert_eq!(account["meets"], 5000);
        assert_eq!(account["sides"][0]["who"], who);
        assert_eq!(account["sides"].as_array().unwrap().len(), 1);
    }
}

#[test]
#[cfg(feature = "glommio")]
fn men_on_different_executors_meet() {
    let (li, address) = li(&["--executor", "glommio", "--json"]);
    let zhang = meet(&["--executor", "hutong", "--visit", &address, "--json"]);
    assert_eq!(json(&zhang)["meets"], 100_000);
    assert_eq!(json(&li.wait_with_output().unwrap())["meets"], 100_000);
}

#[test]
fn without_io_uring_only_our_executor_runs() {
    // Each filter stays on this thread, so the call that comes first is refused last.
    for call in [libc::SYS_io_uring_enter, libc::SYS_io_uring_setup] {
        refuse(call);
        assert_eq!(json(&meet(&["--meets", "1000", "--json"]))["meets"], 1000);
        let (code, why) = match cfg!(feature = "glommio") {
            true => (1, "glommio needs io_uring"),
            false => (2, "invalid value 'glommio'"),
        };
        assert_sentence(&meet(&["--executor", "glommio"]), code, &[why]);
    }
}

/// Refuses a system call to this thread and the processes that it starts, as a container does.
fn refuse(call: libc::c_long) {
    let step = |code: u32, jt, k| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let mut filter = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, call as u32),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    nix::sys::prctl::set_no_new_privs().unwrap();
    // SAFETY: the program and its filter outlive the call, which copies them.
    let set = unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) };
    assert_eq!(set, 0, "{}", std::io::Error::last_os_error());
}

#[test]
fn both_hear_why_they_do_not_meet() {
    let (waiting, address) = li(&["--meets", "7"]);
    let zhang = meet(&["--visit", &address, "--meets", "8"]);
    assert_sentence(&zhang, 1, &["refused", "wants 8 meetings", "waits for 7"]);
    let waiting = waiting.wait_with_output().unwrap();
    assert_sentence(&waiting, 1, &["turned the visitor away", "wants 8 meetings", "waits for 7"]);

    let (waiting, address) = li(&["--print"]);
    let zhang = meet(&["--visit", &address, "--meets", "1001"]);
    assert_sentence(&zhang, 1, &["1001", "1000"]);
    assert_sentence(&waiting.wait_with_output().unwrap(), 1, &["1001", "1000"]);
}

#[test]
fn who_loses_the_other_says_so() {
    let (waiting, address) = li(&[]);
    let mut zhang = command(&["--visit", &address, "--meets", "1000000000000"]).spawn().unwrap();
    // This talk would take days. Once the process has used its CPU for a tenth of a second, they
    // are talking.
    let stat = format!("/proc/{}/stat", zhang.id());
    let ticks = || -> u32 {
        let stat = std::fs::read_to_string(&stat).unwrap();
        stat.split(' ').nth(13).unwrap().parse().unwrap()
    };
    while ticks() < 10 {
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    zhang.kill().unwrap();
    zhang.wait().unwrap();
    let waiting = waiting.wait_with_output().unwrap();
    assert_sentence(&waiting, 1, &["Zhang went away", "of 1000000000000 meetings"]);
}

#[test]
fn addresses_that_do_not_work_are_told() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    assert_sentence(&meet(&["--wait", &address]), 1, &["can't wait", &address, "in use"]);
    // Nobody listens on the visitor's own port, and nobody else gets it while the visitor has it.
    let visitor = TcpStream::connect(taken.local_addr().unwrap()).unwrap();
    let address = visitor.local_addr().unwrap().to_string();
    assert_sentence(&meet(&["--visit", &address]), 1, &["can't reach", &address, "--wait"]);
    assert_sentence(&meet(&["--visit", "here"]), 2, &["--visit here", "127.0.0.1:7001"]);
    assert_sentence(&meet(&["--wait", "127.0.0.1:99999"]), 2, &["--wait 127.0.0.1:99999"]);
}

#[test]
fn bad_usage_is_a_sentence_and_code_2() {
    assert_sentence(&meet(&["--meets", "0"]), 2, &["--meets", "0"]);
    assert_sentence(&meet(&["--in-flight", "0"]), 2, &["--in-flight"]);
    assert_sentence(&meet(&["--in-flight", "65537"]), 2, &["65536"]);
    assert_sentence(&meet(&["--in-flight", "2", "--wait"]), 2, &["--in-flight", "--wait"]);
    assert_sentence(&meet(&["--wait", "--visit", "x:1"]), 2, &["--wait", "--visit"]);
    assert_sentence(&meet(&["--print", "--json"]), 2, &["--print", "--json"]);
    assert_sentence(&meet(&["--pin", "0"]), 2, &["two CPUs"]);
    assert_sentence(&meet(&["--pin", "0,1", "--wait"]), 2, &["one CPU"]);
    assert_sentence(&meet(&["--pin", "0,x"]), 2, &["--pin"]);
    let allowed = std::fs::read_to_string("/proc/self/status").unwrap();
    let allowed = allowed.lines().find(|line| line.starts_with("Cpus_allowed_list")).unwrap();
    let first = allowed.split(['\t', ',', '-']).nth(1).unwrap();
    let pin = format!("{first},1023");
    assert_sentence(&meet(&["--pin", &pin]), 2, &["CPU 1023", "allowed are", first]);
}

#[test]
fn help_has_examples_and_output_may_be_cut_off() {
    let help = String::from_utf8(meet(&["--help"]).stdout).unwrap();
    assert!(help.contains("hutong-meet --visit 127.0.0.1:7001"), "{help}");
    let mut child = command(&["--help"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut first = [0; 1];
    child.stdout.take().unwrap().read_exact(&mut first).unwrap();
    assert!(child.wait().unwrap().success());
}
