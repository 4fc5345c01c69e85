//! Tests how requests end when their caller hangs up, when the node stops, and when it is short of
//! files.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use nix::libc;

use super::caller::{Caller, reply_to, values};
use super::start;
use crate::raw::one_record;
use crate::scrape::{exchange, get, metrics_address};
use crate::waiting::{PATIENCE, wait_until};

/// Begins a long poll at the end of the topic `t`.
fn begin_poll(caller: &Caller, cursor: &str) -> TcpStream {
    let mut stream = TcpStream::connect(&caller.address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let line = format!("GET /topics/t/records?cursor={cursor}&wait=30s");
    stream.write_all(&caller.request(&line, b"")).unwrap();
    stream
}

fn end_of(caller: &Caller) -> String {
    caller.get("t/records?from=end").ok()["next"].as_str().unwrap().to_owned()
}

#[test]
fn a_long_poll_ends_when_its_caller_hangs_up() {
    let (_broker, caller, mut client) = start(1, "");
    client.create_topic("t", 1, &[]);
    let cursor = end_of(&caller);
    let mut poll = begin_poll(&caller, &cursor);
    // This caller still reads, so the test can see that the poll ends before its 30 s.
    poll.shutdown(Shutdown::Write).unwrap();
    poll.set_read_timeout(Some(Duration::from_secs(28))).unwrap();
    let mut answer = String::new();
    poll.read_to_string(&mut answer).unwrap();
    assert_eq!(reply_to("GET /topics/t/records", &answer).ok()["next"], cursor);
}

#[test]
fn a_node_that_stops_answers_its_writes_and_its_long_polls() {
    let (mut broker, caller, mut client) = start(1, "");
    client.create_topic("t", 1, &[]);
    client.create_topic("written", 1, &[]);
    let mut poll = begin_poll(&caller, &end_of(&caller));
    let mut idle = TcpStream::connect(&caller.address).unwrap();
    let sent = AtomicUsize::new(0);
    let write = || {
        let mut answers = Vec::new();
        while let Ok(mut stream) = TcpStream::connect(&caller.address) {
            let value = sent.fetch_add(1, Ordering::Relaxed).to_string();
            let request = caller.with("Connection: close");
            let _ = stream
                .write_all(&request.request("POST /topics/written/records", value.as_bytes()));
            let mut answer = String::new();
            let was_reset = stream
                .read_to_string(&mut answer)
                .is_err_and(|it| it.kind() == ErrorKind::ConnectionReset);
            // Only a connection that comes while the port closes gets no answer.
            assert!(!answer.is_empty() || was_reset, "{value} has no answer");
            answers.push((value, answer.get(9..12).unwrap_or_default().to_owned()));
        }
        answers
    };
    let answers = std::thread::scope(|scope| {
        let writers = [(); 8].map(|()| scope.spawn(write));
        wait_until("the writes begin", PATIENCE, || sent.load(Ordering::Relaxed) > 200);
        broker.stop_cleanly();
        Vec::from_iter(writers.into_iter().flat_map(|writer| writer.join().unwrap()))
    });
    let mut answer = String::new();
    poll.read_to_string(&mut answer).unwrap();
    assert_eq!(reply_to("GET /topics/t/records", &answer).ok()["records"], serde_json::json!([]));
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);

    broker.restart();
    let stored = Caller::at(&broker).read_all("written", "").0;
    let stored = BTreeSet::from_iter(values(&stored));
    for (value, status) in &answers {
        assert!(status == "504" || stored.contains(&value[..]) == (status == "200"), "{value}");
    }
}

#[test]
fn idle_connections_leave_the_journal_its_files() {
    let (broker, caller, mut client) = start(1, "--registry 127.0.0.1:0 --metrics 127.0.0.1:0");
    client.create_topic("t", 1, &[]);
    // A port divides its files when its first client comes.
    let limit = libc::rlimit { rlim_cur: 400, rlim_max: 400 };
    // SAFETY: `prlimit` only reads the limit.
    let result = unsafe {
        libc::prlimit(
            broker.pid() as i32,
            libc::RLIMIT_NOFILE,
            &raw const limit,
            std::ptr::null_mut(),
        )
    };
    assert_eq!(result, 0);
    let said = broker.said();
    let registry = said.rsplit_once("registry at http://").unwrap().1.split('/').next().unwrap();
    let connect = |address| (0..220).map(move |_| TcpStream::connect(address).unwrap());
    let _idle = Vec::from_iter(connect(&caller.address[..]).chain(connect(registry)));
    caller.post("t/records", "beside them").ok();
    assert!(exchange(registry, b"GET /subjects HTTP/1.1\r\n\r\n").contains("200 OK"));
    assert!(broker.open_files() < 200, "{}", broker.open_files());
    // These fill more than a segment.
    (0..100).for_each(|_| assert_eq!(client.produce("t", 0, one_record(500_000)).0, 0));
    get(&metrics_address(&broker), "/ready");
}
