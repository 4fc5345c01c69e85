//! Tests of what workers and pipes count as done, and what they show.

use std::fs::{self, File};
use std::io::{Read, read_to_string};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::broker::{Broker, Scratch, free_ports};
use crate::console::queues::{partitions, script};
use crate::console::web_workers::App;
use crate::console::{Tool, consume, produce, run, sorted_numbers};
use crate::program::{ask, hutong};
use crate::waiting::{PATIENCE, wait_until};

const RECORDS: usize = 300;
const LINE_BYTES: usize = 4;

/// A broker whose topic `t` has the numbers below `RECORDS`, in lines of one length.
fn filled_broker() -> Broker {
    let broker = Broker::start(1, &["--group-initial-rebalance-delay-ms", "0"]);
    let lines = String::from_iter((0..RECORDS).map(|number| format!("{number:03}\n")));
    produce(&broker.address(), "t -p 0", lines);
    broker
}

/// The options for a new consumer group and for a new share group.
fn both_kinds(at: &str, name: &str) -> [String; 2] {
    run(at, &format!("group alter queue-{name} --config hutong.backoff.ms=0"));
    [format!("t --group group-{name}"), format!("t --queue queue-{name}")]
}

/// Starts a consumer with a pipe, and reads exactly so many records from it.
fn read_from(at: &str, line: &str, records: usize) -> (Tool, File) {
    let (reader, writer) = std::io::pipe().unwrap();
    let consumer = Tool::start_into(at, &format!("consume {line}"), Some(writer.into()));
    let mut reader = File::from(OwnedFd::from(reader));
    reader.read_exact(&mut vec![0; records * LINE_BYTES]).unwrap();
    (consumer, reader)
}

#[track_caller]
fn assert_left(at: &str, line: &str, first: usize) {
    assert_eq!(sorted_numbers(&consume(at, line)), Vec::from_iter(first..RECORDS), "{line}");
}

#[test]
fn records_in_the_pipe_of_a_dead_reader_stay_and_the_command_fails() {
    let broker = filled_broker();
    let at = &broker.address();
    for (name, end, read) in [("a", "", 0), ("b", "", 150), ("c", "-e", 150), ("d", "-n 200", 150)]
    {
        for line in both_kinds(at, name) {
            let (mut consumer, mut reader) = read_from(at, &format!("{line} {end}"), read);
            // A record that is read in part isn't read.
            reader.read_exact(&mut [0]).unwrap();
            drop(reader);
            consumer.ends_with(1);
            consumer.wait_for_words("keeps the records that it hasn't read");
            assert_left(at, &line, read);
        }
    }
}

#[test]
fn head_takes_only_its_own_records_and_ends_a_consumer_without_a_group_quietly() {
    let broker = filled_broker();
    let at = &broker.address();
    for line in both_kinds(at, "a") {
        script(at, &format!("hutong consume {line} | head -1")).expect(1, "use --count");
        assert_eq!(script(at, &format!("hutong consume {line} -n 9 | head -9")).ok().len(), 36);
        let rest = script(at, &format!("hutong consume {line} -e | head -290")).ok();
        assert!(sorted_numbers(&rest).into_iter().eq(10..RECORDS), "{line}: {rest}");
        assert_left(at, &line, RECORDS);
    }
    script(at, "hutong consume t | head -1").expect_line(0, "000");
}

#[test]
fn the_end_waits_for_a_slow_reader_and_a_signal_leaves_what_is_unread() {
    let broker = filled_broker();
    let at = &broker.address();
    for line in both_kinds(at, "slow") {
        let (mut consumer, reader) = read_from(at, &format!("{line} -e"), 150);
        thread::sleep(Duration::from_secs(3));
        assert_eq!(read_to_string(reader).unwrap().lines().count(), RECORDS - 150);
        consumer.ends_with(0);
        assert_left(at, &line, RECORDS);
    }
    for line in both_kinds(at, "stopped") {
        let (mut consumer, _reader) = read_from(at, &line, 150);
        consumer.signal(Signal::SIGTERM);
        consumer.ends_with(0);
        consumer.wait_for_words("records are still in the pipe");
        assert_left(at, &line, 150);
    }
}

#[test]
fn a_rebalance_does_not_repeat_the_records_in_a_pipe() {
    let broker = filled_broker();
    let at = &broker.address();
    run(at, "topic create other");
    let (mut consumer, reader) = read_from(at, "t --group g -e", 150);
    // This member only gets its record after a rebalance.
    produce(at, "other", "a\n");
    assert_eq!(run(at, "consume other --group g -n 1"), "a\n");
    assert!(sorted_numbers(&read_to_string(reader).unwrap()).into_iter().eq(150..RECORDS));
    consumer.ends_with(0);
}

#[test]
fn a_socket_counts_as_a_pipe() {
    let broker = filled_broker();
    let at = &broker.address();
    for line in both_kinds(at, "a") {
        let start = || {
            let (reader, writer) = UnixStream::pair().unwrap();
            let output = Some(OwnedFd::from(writer).into());
            (Tool::start_into(at, &format!("consume {line} -e"), output), reader)
        };
        let (mut failing, mut reader) = start();
        reader.read_exact(&mut [0]).unwrap();
        drop(reader);
        failing.ends_with(1);
        let (mut working, reader) = start();
        assert!(sorted_numbers(&read_to_string(reader).unwrap()).into_iter().eq(0..RECORDS));
        working.ends_with(0);
    }
}

#[test]
fn a_command_gets_the_value_byte_for_byte_unless_a_format_is_given() {
    let broker = Broker::start(1, &[]);
    let lines = r"printf '\0\377\r\n\1' >job; hutong produce t --whole job
        hutong consume t --queue a -e --exec 'cat >got'; cmp job got
        hutong consume t --queue b -e --exec 'cat >got' --format '%v\n'; echo >>job; cmp job got";
    script(&broker.address(), lines).ok();
}

#[test]
fn the_password_of_an_endpoint_has_three_sources_and_ps_shows_none() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let dir = Scratch::new();
    let at = &broker.address();
    let file = dir.path.join("password");
    fs::write(&file, "open/sesame\n").unwrap();
    produce(at, "t", "a\n");
    let of_file = format!("--post-password-file {}", file.display());
    for (group, login, option, variable) in [
        ("url", "shop:open%2Fsesame", "", "wrong"),
        ("file", "shop", &*of_file, "wrong"),
        ("variable", "shop", "", "open/sesame"),
    ] {
        let url = format!("http://{login}@127.0.0.1:{}/job?key=sesame", app.port());
        let line = format!("consume t --queue {group} --post {url} {option} -e");
        let mut worker = Tool::start_with(at, &line, |it| it.env("HUTONG_POST_PASSWORD", variable));
        let request = app.next();
        assert_eq!(request.header("authorization"), Some("Basic c2hvcDpvcGVuL3Nlc2FtZQ=="));
        let shown = fs::read_to_string(format!("/proc/{}/cmdline", worker.id())).unwrap();
        assert!(shown.contains("@127.0.0.1:") && !shown.contains("sesame"), "{shown}");
        request.answer(200);
        worker.ends_with(0);
    }
    let line = "HUTONG_POST_PASSWORD=sesame hutong consume t --queue g -e --exec env";
    assert!(!script(at, line).expect(0, "HUTONG_OFFSET").contains("sesame"));
}

#[test]
fn no_error_repeats_the_password_in_a_url() {
    let at = &format!("127.0.0.1:{}", free_ports(1));
    for (line, words) in [
        ("consume t --queue g --post http://shop:open/sesame@localhost/", "write a URL"),
        ("consume t --queue g --post shop:sesame@localhost/", "write a URL"),
        ("consume t --queue g --exec true --jobs http://shop:sesame@localhost/", "://***@"),
        ("topic list http://shop:sesame@localhost/", "://***@"),
    ] {
        assert!(!ask(at, line).expect(2, words).contains("sesame"), "{line}");
    }
    let said = hutong(&["bucket", "status", "s3://key:sesame@name/prefix"]).expect(2, "keys");
    assert!(!said.contains("sesame"), "{said}");
}

#[test]
fn ps_does_not_show_the_password_of_a_schema_registry() {
    let registry = format!("http://page:sesame@127.0.0.1:{}", free_ports(1));
    let broker = Broker::start(1, &["--page", "127.0.0.1:0", "--page-schema-registry", &registry]);
    let shown = fs::read_to_string(format!("/proc/{}/cmdline", broker.pid())).unwrap();
    assert!(shown.contains("*@127.0.0.1") && !(shown + &broker.said()).contains("sesame"));
}

#[test]
fn an_outage_of_ten_seconds_makes_no_dead_letter() {
    let broker = Broker::start(1, &[]);
    let dir = Scratch::new();
    let at = &broker.address();
    let mended = dir.path.join("mended");
    let app = App::at(0);
    let command = format!("test -e {}", mended.display());
    let url = format!("http://127.0.0.1:{}", app.port());
    let mut workers = Vec::new();
    for (topic, jobs) in [("one", 1), ("few", 4), ("many", 40)] {
        produce(at, topic, "job\n".repeat(jobs));
        for (option, value) in [("exec", &command), ("post", &url)] {
            let group = format!("{topic}-{option}");
            let line = format!("consume {topic} --queue {group} --jobs 3 -e");
            let worker = Tool::start_with(at, &line, |it| it.arg(format!("--{option}={value}")));
            workers.push((group, worker));
        }
    }
    let _app = app.serve({
        let mended = mended.clone();
        move || if mended.exists() { 200 } else { 500 }
    });
    let has_failed = |(_, worker): &(_, Tool)| worker.said().contains("has failed");
    wait_until("all workers meet the outage", PATIENCE, || workers.iter().all(has_failed));
    thread::sleep(Duration::from_secs(10));
    fs::write(mended, "").unwrap();
    for (group, mut worker) in workers {
        worker.ends_with(0);
        assert_eq!(partitions(at, &group)[0]["dead"], 0, "{group}");
        assert!(!worker.said().contains("given up") && !worker.said().contains("drop"));
    }
}
