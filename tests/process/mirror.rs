//! Tests `hutong mirror` between real nodes. `tests/interop/mirror` has Kafka as the source.

mod promotion;
mod retention;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::broker::{Broker, Scratch, free_ports};
use crate::console::{Tool, consume, produce, run};
use crate::disk::copy;
use crate::full_disk::SmallDisk;
use crate::program::{Ran, ask, hutong};
use crate::raw::RawClient;
use crate::waiting::{LONG_PATIENCE, wait_until};

pub struct Sites {
    pub source: Broker,
    pub target: Broker,
}

impl Sites {
    /// The source has these topics, each with the numbers up to 9.
    pub fn with(topics: &[&str]) -> Sites {
        Sites::with_flags(topics, &[])
    }

    pub fn with_flags(topics: &[&str], flags: &[&str]) -> Sites {
        let sites = Sites { source: Broker::small(1, flags), target: Broker::small(2, flags) };
        for topic in topics {
            sites.source.with_topic(topic, 1, &[]);
            write(&sites.source, topic, 0..10);
        }
        sites
    }

    pub fn start(&self, options: &str) -> Tool {
        let line = format!("mirror run --from {} {options}", self.source.address());
        Tool::start(&self.target.address(), &line)
    }

    pub fn ask(&self, line: &str) -> Ran {
        ask(&self.target.address(), &format!("mirror {line} --from {}", self.source.address()))
    }

    pub fn wait_until_equal(&self, topic: &str) {
        let original = all(&self.source, topic).ok();
        wait_until("the copy is equal", LONG_PATIENCE, || {
            let copy = all(&self.target, topic);
            copy.is_ok() && copy.out == original
        });
    }
}

pub fn lines(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

pub fn write(broker: &Broker, topic: &str, numbers: Range<usize>) {
    produce(&broker.address(), &format!("{topic} -H h=1 -z zstd"), lines(numbers));
}

fn all(broker: &Broker, topic: &str) -> Ran {
    ask(&broker.address(), &format!("consume {topic} --from beginning --until-end --json"))
}

fn wait_for_words(mirror: &Tool, words: &str) {
    wait_until(words, LONG_PATIENCE, || mirror.said().contains(words));
}

#[test]
fn the_page_on_a_standby_works_as_it_is_written() {
    let mut sites = Sites::with(&["orders", "jobs"]);
    let east = sites.source.address();
    let west = sites.target.address();
    let page = include_str!("../../docs/operate/mirror.md");
    let page = page.replace("east:9092", &east).replace("west:9092", &west);
    let commands = page.lines().filter_map(|it| it.strip_prefix("hutong "));
    let commands = commands.filter(|it| it.starts_with("mirror "));
    let mut commands = commands.map(|it| it.split_once(" --bootstrap ").unwrap());
    let mut next = || commands.next().map(|(line, at)| Tool::start(at, line)).unwrap();
    run(&east, "topic trim orders --before 2 --execute");
    run(&east, "consume orders --group billing --from beginning --count 4");
    run(&east, "group alter workers --config share.auto.offset.reset=earliest");
    run(&east, "consume jobs --queue workers --count 3");
    assert!(next().ends_with(0).contains("to copy: 2 topics"));
    let mirror = next();
    let has = |group| ask(&west, &format!("group describe {group}")).is_ok();
    wait_until("the groups are copied", LONG_PATIENCE, || has("billing") && has("workers"));
    sites.wait_until_equal("orders");
    assert!(next().ends_with(0).contains("orders  mirrored  1           0    0 s"));
    assert!(run(&west, "topic list").contains("mirror"));
    drop(mirror);
    write(&sites.source, "orders", 100..105);
    sites.ask("status --json").expect(0, "\"lag\": 5");
    sites.ask("promote orders --wait 0").expect_line(1, "copied up to offset 10 of 15");
    sites.source.kill();
    sites.ask("promote orders").expect_line(1, "only --force");
    assert!(next().ends_with(0).contains("orders  0          10   unknown"));
    write(&sites.target, "orders", 10..12);
    assert_eq!(consume(&west, "orders --group billing"), lines(6..12));
    assert!(run(&west, "group describe workers").contains("earliest"));
    assert_eq!(run(&west, "consume jobs --queue workers --count 7"), lines(3..10));

    sites.source.lose_disk(Scratch::new());
    sites.source.restart();
    let sites = Sites { source: sites.target, target: sites.source };
    let mut mirror = next();
    ["orders", "jobs"].into_iter().for_each(|topic| sites.wait_until_equal(topic));
    assert!(next().ends_with(0).contains("promoted 2 topics"));
    assert_eq!(mirror.ends_with(0), "all topics are promoted\n");
    write(&sites.target, "orders", 12..13);
    assert_eq!(consume(&east, "orders --group billing"), lines(12..13));
    assert_eq!(commands.next(), None);
}

#[test]
fn a_source_that_has_lost_records_stops_only_their_partitions() {
    let causes = [
        ("short", "has gone back to offset 10"),
        ("other", "other records than the copy at offset 19"),
        ("remade", "was made anew"),
        ("gone", "no such topic any more"),
    ];
    let mut sites = Sites::with(&causes.map(|it| it.0));
    let older = Scratch::new();
    let east = sites.source.address();
    write(&sites.source, "good -p 0", 0..1);
    sites.source.stop_cleanly();
    copy(&sites.source.data_dir(), &older.path.join("data"));
    sites.source.restart();
    let port = free_ports(1);
    let mut mirror = sites.start(&format!("--metrics 127.0.0.1:{port}"));
    for (topic, _) in causes {
        write(&sites.source, topic, 10..20);
        sites.wait_until_equal(topic);
    }
    mirror.signal(nix::sys::signal::SIGSTOP);
    sites.source.kill();
    copy(&older.path.join("data"), &sites.source.data_dir());
    sites.source.restart();
    run(&east, "topic delete remade gone");
    for topic in ["other", "remade", "good"] {
        write(&sites.source, &format!("{topic} -p 0"), 50..90);
    }
    mirror.signal(nix::sys::signal::SIGCONT);
    sites.wait_until_equal("good");
    for (topic, words) in causes {
        wait_for_words(&mirror, words);
        sites.ask(&format!("status --topics {topic}")).expect(1, words);
        sites.ask(&format!("promote {topic}")).expect_line(1, words);
        let copy = consume(&sites.target.address(), &format!("{topic} --from beginning"));
        assert_eq!(copy, lines(0..20));
    }
    wait_until("the metrics show it", LONG_PATIENCE, || {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let mut page = String::new();
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        socket.read_to_string(&mut page).unwrap();
        let names = page.lines().filter_map(|it| it.strip_prefix("# TYPE ")?.split(' ').next());
        names.for_each(|it| assert!(include_str!("../../docs/reference/backups.md").contains(it)));
        page.contains("hutong_mirror_stopped_partitions{topic=\"other\"} 1\n")
    });
    run(&sites.target.address(), "topic delete other");
    sites.wait_until_equal("other");
    mirror.signal(nix::sys::signal::SIGTERM);
    mirror.ends_with(1);
}

#[test]
fn deleted_records_are_only_skipped_on_request_and_the_gap_survives_a_restore() {
    let mut sites = Sites::with(&["t", "app-repartition"]);
    let mirror = sites.start("");
    let topics = ["t", "app-repartition"];
    topics.into_iter().for_each(|topic| sites.wait_until_equal(topic));
    drop(mirror);
    for topic in topics {
        write(&sites.source, topic, 10..20);
        write(&sites.source, topic, 20..30);
        run(&sites.source.address(), &format!("topic trim {topic} --before 25 --execute"));
    }
    let strict = sites.start("");
    let lost = "has deleted the offsets 10 to 24";
    wait_for_words(&strict, lost);
    sites.ask("status").expect(1, lost);
    sites.ask("promote t --wait 0").expect_line(1, "'hutong mirror status'");
    sites.wait_until_equal("app-repartition");
    assert_eq!(consume(&sites.target.address(), "t --from beginning"), lines(0..10));
    let mirror = sites.start("--skip-lost");
    wait_for_words(&mirror, lost);
    sites.wait_until_equal("t");

    let scratch = Scratch::new();
    let data = sites.target.data_dir();
    let backup = scratch.path.join("copy");
    hutong(&["backup", data.to_str().unwrap(), backup.to_str().unwrap()]).ok();
    write(&sites.source, "t", 30..40);
    sites.wait_until_equal("t");
    sites.target.stop_cleanly();
    hutong(&["journal", "verify", data.to_str().unwrap()]).ok();
    copy(&backup, &data);
    sites.target.restart();
    // No new record shows the mirror that the copy has gone back.
    sites.wait_until_equal("t");
}

#[test]
fn a_topics_delay_holds_the_consumers_of_a_copy_and_not_its_mirror() {
    let sites = Sites::with(&["late", "t"]);
    let east = sites.source.address();
    let west = sites.target.address();
    run(&east, "topic alter late -c hutong.delay.ms=1d");
    run(&east, "consume t --group billing --from beginning --count 4");
    let _mirror = sites.start("");
    wait_until("the group is copied", LONG_PATIENCE, || {
        ask(&west, "group describe billing").is_ok()
    });
    write(&sites.source, "late", 10..20);
    sites.ask("promote --all").expect(0, "promoted 2 topics");
    assert!(run(&west, "topic describe late").contains("86400000"));
    let fetches = [0, 1]
        .map(|shard| RawClient::connect(&sites.target.shard_address(shard)).fetch("late", 0, 0));
    let (.., records) = fetches.iter().find(|it| it.0 == 0).expect("one shard leads it");
    assert!(records.is_empty(), "a consumer gets nothing while the delay lasts");
    run(&west, "topic alter late --delete-config hutong.delay.ms");
    assert_eq!(consume(&west, "late --from beginning"), lines(0..20));
}

#[test]
fn a_mirror_waits_for_a_source_that_is_away_at_its_start() {
    let mut sites = Sites::with(&["t"]);
    sites.source.kill();
    let mirror = sites.start("");
    wait_for_words(&mirror, "; trying again\n");
    sites.source.restart();
    sites.wait_until_equal("t");
}

#[test]
fn a_mirror_waits_for_a_full_target() {
    let Some(disk) = SmallDisk::mount() else { return };
    let ballast = disk.path().join("ballast");
    std::fs::write(&ballast, vec![1; 180 << 20]).unwrap();
    let flags = ["--no-pin", "--segment-bytes", "32MiB"];
    let target = Broker::start_in(Scratch::below(disk.path()), 1, &flags);
    let sites = Sites { source: Broker::small(1, &[]), target };
    sites.source.with_topic("t", 1, &[]).append("t", 0..220, 512 << 10);
    let mirror = sites.start("");
    wait_for_words(&mirror, "the broker's disk is full");
    std::fs::remove_file(ballast).unwrap();
    sites.ask("promote t").ok();
    assert_eq!(
        consume(&sites.target.address(), r"t --from beginning --format %o\n"),
        lines(0..220)
    );
}

/// Passes responses on. While `left` isn't 0, it spoils every seventh in another way.
fn spoil(mut from: TcpStream, mut to: TcpStream, left: &AtomicUsize) {
    let mut length = [0; 4];
    while from.read_exact(&mut length).is_ok() {
        let mut frame = length.to_vec();
        let _ = (&from).take(u32::from_be_bytes(length).into()).read_to_end(&mut frame);
        let nth = left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |it| it.checked_sub(1));
        let end = frame.len();
        match nth.unwrap_or(1) % 28 {
            0 => frame[..4].fill(0x7f),
            7 => frame[9..].fill(0xff),
            14 => frame[(end / 2).max(9)..].fill(0xfe),
            21 => frame.truncate(end / 2),
            _ => {}
        }
        if to.write_all(&frame).is_err() || frame.len() < end {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

#[test]
fn malformed_and_huge_responses_only_make_a_mirror_wait() {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let front = proxy.local_addr().unwrap().to_string();
    let source = Broker::small(1, &["--advertise", &front]);
    let behind = source.address();
    let left = Arc::new(AtomicUsize::new(0));
    let shared = left.clone();
    std::thread::spawn(move || {
        for mut client in proxy.incoming().flatten() {
            let Ok(mut broker) = TcpStream::connect(&behind) else { return };
            let from = broker.try_clone();
            let to = client.try_clone();
            let left = shared.clone();
            std::thread::spawn(move || spoil(from.unwrap(), to.unwrap(), &left));
            std::thread::spawn(move || std::io::copy(&mut client, &mut broker));
        }
    });
    let sites = Sites { source, target: Broker::small(1, &[]) };
    let mut client = sites.source.with_topic("t", 1, &[]);
    let mut mirror = Tool::start(&sites.target.address(), &format!("mirror run --from {front}"));
    sites.wait_until_equal("t");
    left.store(60, Ordering::Relaxed);
    let mut offsets = 0..;
    wait_until("all are spoiled", LONG_PATIENCE, || {
        offsets.next().into_iter().for_each(|at| client.append("t", at..at + 1, 100));
        left.load(Ordering::Relaxed) == 0
    });
    sites.wait_until_equal("t");
    mirror.interrupt();
}

#[test]
fn mistakes_get_a_sentence() {
    let sites = Sites::with(&["taken"]);
    sites.target.with_topic("taken", 1, &[]);
    sites.ask("check").expect(1, "topic taken: the target has it already");
    for (line, code, words) in [
        ("check --topics tken", 1, "the source has no topic tken"),
        ("run --topics *", 2, "the pattern can't be read"),
        ("run --per-second 50", 2, "write it with a unit"),
        ("run --from-config /nowhere", 2, "/nowhere"),
        ("promote tken", 1, "taken"),
        ("promote --all --topics tken", 1, "no topic tken; did you mean taken?"),
        ("promote --all --force --topics taken,x.*", 1, "no topic x.*"),
        ("promote taken --topics other", 1, "--topics leaves out topic taken"),
        ("promote taken", 1, "ends at offset 0 of 10"),
        ("promote --all --exclude taken", 0, "no copy is left"),
        ("move-group nobody", 1, "the source has no consumer group nobody"),
    ] {
        sites.ask(line).expect_line(code, words);
    }
    ask(&sites.target.address(), "mirror run").expect_line(2, "no source is named");
}
