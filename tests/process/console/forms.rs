//! What goes in and what comes out: lines, files, JSON, formats, positions and mistakes.

use std::io::{BufRead, BufReader};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;

use nix::libc;

use super::*;
use crate::broker::Broker;
use crate::program::hutong;
use crate::records::read_partition;

/// One broker serves all of these, because its start takes longer than they do.
#[test]
fn records_go_in_and_come_out() {
    let broker = Broker::start(1, &["--default-partitions", "3"]);
    let at = &broker.address();
    produce(at, "orders", "one\ntwo\n");
    assert_eq!(consume(at, "orders --from beginning"), "one\ntwo\n");
    a_typed_line_reaches_a_waiting_consumer(at);
    keys_headers_and_tombstones(at);
    json_comes_back_in_every_codec(at);
    text_as_editors_save_it(at);
    positions(at);
    large_records(at);
    mistakes_name_their_line(at);
    records_dont_control_a_terminal(at);
}

fn a_typed_line_reaches_a_waiting_consumer(at: &str) {
    let mut consumer = Tool::start_into(at, "consume typed --from end", Some(Stdio::piped()));
    wait_until("it waits", PATIENCE, || consumer.said().contains("doesn't exist yet"));
    let mut producer = Tool::start(at, "produce typed -p 1 --print-offsets");
    producer.feed("a\n").wait_for_lines(1);
    let line = BufReader::new(consumer.child.0.stdout.take().unwrap()).lines().next();
    assert_eq!(line.unwrap().unwrap(), "a");
    // Its pipe is closed now, as by `head -1`.
    consumer.ends_with(0);
    assert_eq!(producer.feed("\nb").ends_with(0), "1 1 0\n3 1 1\n");
}

fn keys_headers_and_tombstones(at: &str) {
    run(at, "topic create keys --partitions 7");
    produce(at, r"keys -K \t -Z -H a=1 -H b=x=y", "21\tv\tw\n \n21\t\n");
    // Java's hash of this key is -973932308.
    let line = format!("keys -p {} --null NULL", (-973_932_308 & i32::MAX) % 7);
    let printed = consume(at, &(line + r" -f %t|%o|%k{hex}|%v|%V|%h|%h{b}%%\n"));
    assert_eq!(printed, "keys|0|3231|v\tw|3|a=1,b=x=y|x=y%\nkeys|1|3231|NULL|-1|a=1,b=x=y|x=y%\n");
}

fn json_comes_back_in_every_codec(at: &str) {
    let now = crate::raw::now_ms();
    let records = [
        r#""key":null,"value":"胡同\n\"","headers":[]"#,
        r#""key_base64":"/wA=","value":null,"headers":[{"key":"h","value":null}]"#,
        r#""key":"","value_base64":"AAE=","headers":[{"key":"h","value_base64":"gA=="}]"#,
    ];
    for (number, codec) in (0..).zip(["none", "gzip", "snappy", "lz4", "zstd"]) {
        let line = |(offset, rest)| {
            let place = format!(r#""topic":"{codec}","partition":2,"offset":{offset}"#);
            format!("{{{place},\"timestamp\":{},{rest}}}\n", now - offset)
        };
        let lines: String = (0i64..).zip(records).map(line).collect();
        produce(at, &format!("{codec} -z {codec} --json --keep-partitions"), &lines);
        assert_eq!(consume(at, &format!("{codec} --json")), lines);
        assert_eq!(crate::raw::RawClient::connect(at).fetch(codec, 2, 0).3[22], number);
        produce(at, &format!("codecs -p 0 -z {codec}"), codec);
    }
    let by_librdkafka = read_partition(at, "codecs", 0).into_iter().map(|(_, value)| value);
    assert!(by_librdkafka.eq(["none", "gzip", "snappy", "lz4", "zstd"]));
}

fn text_as_editors_save_it(at: &str) {
    let dir = Scratch::new();
    let text = "\u{feff}é上\r\n\r\n🏮";
    let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<_>>();
    let file = dir.path.join("windows.txt");
    std::fs::write(&file, utf16(u16::to_le_bytes)).unwrap();
    produce(at, &format!("text -p 0 {} -", file.display()), utf16(u16::to_be_bytes));
    produce(at, "text -p 0 --keep-empty", text);
    produce(at, "text -p 0 --whole", text);
    produce(at, r"text -p 0 -D ;\0", "a\0\r\n;\0b;");
    assert_eq!(consume(at, "text -f %v|"), format!("é上|🏮|é上|🏮|é上||🏮|{text}|a\0\r\n|b;|"));
}

fn positions(at: &str) {
    run(at, "topic create days --partitions 1 --config retention.ms=-1");
    let day = |day| format!("{{\"value\":\"{day}\",\"timestamp\":{}}}\n", day * 86_400_000);
    produce(at, "days --json", (0..5).map(day).collect::<String>() + r#"{"value":"5"}"#);
    for (options, expected) in [
        ("--from 2 -n 2", "23"),
        ("--from -2 -e", "45"),
        ("--from end -e", ""),
        ("--from 99 -e", ""),
        ("--from 2h -e", "5"),
        ("--from 9999-01-01 -e", ""),
        ("--from @1 --until 3", "12"),
        ("--from 1970-01-03 --until 1970-01-05T08:00+08:00", "23"),
    ] {
        assert_eq!(run(at, &format!("consume days -f %v {options}")), expected, "{options}");
    }
    assert_eq!(consume(at, "days --from 1 -n 1 -f %d"), "1970-01-02T00:00:00.000Z");
}

fn large_records(at: &str) {
    run(at, "topic create large --partitions 1 --config max.message.bytes=2000");
    let small = keyed(0..500);
    let large = "x".repeat(10_000_000) + "\n";
    let mut refused = Tool::start(at, "produce large");
    refused.feed(&small).feed(&large).ends_with(1);
    let said = refused.said();
    assert!(said.contains("500 records acknowledged") && said.contains("line 501"), "{said}");
    run(at, said.split("'hutong").nth(1).unwrap().split('\'').next().unwrap());
    produce(at, "large", &large);
    assert!(consume(at, "large") == small + &large);
}

fn mistakes_name_their_line(at: &str) {
    run(at, "topic create table --partitions 1 --config cleanup.policy=compact");
    let keyless = "{\"key\":\"k\",\"value\":\"\"}\n".repeat(5) + r#"{"value":""}"#;
    let cases: [(&str, &[u8], i32, &str); 12] = [
        ("produce bad", b"a\rb\r", 1, "end in CR alone"),
        ("produce bad -K :", b"a:b\nc\n", 1, "1 record acknowledged: line 2 of standard input"),
        ("produce bad", b"a\0\n\0", 1, "save text as UTF-8"),
        ("produce bad", b"\xff\xfea\0\n\0b", 1, "line 2 of standard input: its UTF-16"),
        ("produce bad --json", br#"{"id":1}"#, 1, "unknown field `id`"),
        ("produce bad --json", br#"{"key":"k"}"#, 1, "has no value"),
        ("produce bad /dev/zero", b"", 1, "more than 16 MiB"),
        ("produce table --json", keyless.as_bytes(), 1, "line 6 of standard input: INVALID_RECORD"),
        ("consume bad -p 3", b"", 1, "last partition is 2"),
        ("consume missing -e", b"", 1, "doesn't exist"),
        ("consume bad -f %x", b"", 2, "the fields are"),
        ("consume bad --from soon", b"", 2, "an age like"),
    ];
    for (line, input, code, words) in cases {
        let mut tool = Tool::start(at, line);
        tool.feed(input).ends_with(code);
        assert!(tool.said().contains(words), "{line}: {}", tool.said());
    }
}

fn records_dont_control_a_terminal(at: &str) {
    produce(at, "wild -k \x1b\u{9b}", b"\x1b[2J\r\xff\xc3\xa9\n");
    for (options, shown) in
        [(r"-f %k%v\n", r"\x1b\xc2\x9b\x1b[2J\r\xffé"), ("--json", r"\u001b\u009b")]
    {
        let (screen, terminal) = terminal();
        Tool::start_into(at, &format!("consume wild -e {options}"), Some(terminal.into()))
            .ends_with(0);
        let line = BufReader::new(screen).lines().next().unwrap().unwrap();
        assert!(line.contains(shown), "{line:?}");
    }
}

/// The two ends of a new pseudo-terminal.
fn terminal() -> (File, File) {
    let open = |path: &str| {
        File::options().read(true).write(true).custom_flags(libc::O_NOCTTY).open(path).unwrap()
    };
    let screen = open("/dev/ptmx");
    let mut number = 0u32;
    // SAFETY: the descriptor is open, and TIOCGPTN writes one `u32`.
    unsafe {
        assert_eq!(libc::unlockpt(screen.as_raw_fd()), 0);
        assert_eq!(libc::ioctl(screen.as_raw_fd(), libc::TIOCGPTN, &raw mut number), 0);
    }
    (screen, open(&format!("/dev/pts/{number}")))
}

#[test]
fn each_command_gets_a_man_page() {
    let scratch = Scratch::new();
    let dir = scratch.path.join("man1");
    hutong(&["man", dir.to_str().unwrap()]).ok();
    let page = |name| std::fs::read_to_string(dir.join(name)).unwrap();
    assert!(page("hutong.1").contains(r"hutong\-consume(1)"));
    assert!(page("hutong-topic-create.1").contains(r"\-\-bootstrap"));
}
