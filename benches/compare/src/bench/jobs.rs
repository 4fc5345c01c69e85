//! The parts of `queues` about jobs: order by key, many workers, and reminders.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;

use super::rig::*;
use super::table::Table;

const JOB_TIME: Duration = Duration::from_millis(10);
const VALUE_BYTES: usize = 100;
/// How many records one `hutong produce` gets.
const CHUNK: usize = 100_000;

/// The records for each second, and for each second of the broker's CPU.
pub fn consume(node: &Node, options: &str, seconds: f64) -> Result<(f64, f64)> {
    let pid = node.process.pid();
    let ms = seconds * 1e3;
    let words =
        format!("queue {options} --duration {ms:.0}ms --broker-pid {pid} {} --json", node.to);
    let report = Report::of(spawn(&format!("taskset -c 1 ./hutong-load {words}"))?)?;
    let records = report.get("records")?;
    Ok((records / report.get("seconds")?, records / report.get("broker_cpu_seconds")?))
}

/// Compares groups with and without order on the same records.
pub fn order(rounds: u32, seconds: f64, backlog: usize) -> Result<()> {
    let node = Node::fresh("data", &format!("{SERVE} {ONE_SHARD}"))?;
    let mut table = Table::new("records a CPU second|unordered|ordered|ordered to unordered");
    for (title, keys) in [("1,000 keys", 1000), ("10,000 keys", 10_000), ("100,000 keys", 100_000)]
    {
        let topic = fill(&node, keys, backlog)?;
        let of = |option| consume(&node, &format!("--topic {topic} {option}"), seconds);
        for _ in 0..rounds {
            table.row(title, &[of("")?.1, of("--ordered")?.1]);
        }
    }
    table.show()
}

/// Compares 64 workers on one partition with one.
pub fn workers(rounds: u32, seconds: f64) -> Result<()> {
    let node = Node::fresh("data", &format!("{SERVE} {ONE_SHARD}"))?;
    let most = 64.0 * (seconds + 2.0) / JOB_TIME.as_secs_f64();
    let topic = fill(&node, 10_000, most as usize)?;
    let url = endpoint()?;
    let mut table = Table::new("jobs of 10 ms a second|one|64|64 to one");
    for _ in 0..rounds {
        for (title, is_ordered) in [("", false), (", with order", true)] {
            let order = if is_ordered { "--ordered" } else { "" };
            let options =
                format!("--topic {topic} --fetch-records 1 --job-time {JOB_TIME:?} {order}");
            let of = |count| consume(&node, &format!("{options} --consumers {count}"), seconds);
            table.row(&format!("consumers{title}"), &[of(1)?.0, of(64)?.0]);
            let of = |count| {
                post(&node, &format!("{topic} --post {url} --jobs {count}"), is_ordered, seconds)
            };
            table.row(&format!("--post --jobs{title}"), &[of(1)?, of(64)?]);
        }
    }
    table.show()
}

/// Makes a topic whose records have random keys, and returns its name.
fn fill(node: &Node, keys: u32, records: usize) -> Result<String> {
    let topic = format!("keys-{keys}");
    let value = "x".repeat(VALUE_BYTES);
    // The producer fits its batches to this: they have about 100 records, as in the other parts.
    node.topic(&format!("create {topic} --partitions 1 --config max.message.bytes=16384"))?;
    produce(node, &format!("{topic} -K :"), records, |_| {
        format!("{}:{value}", fastrand::u32(..keys))
    })?;
    Ok(topic)
}

fn produce(node: &Node, words: &str, records: usize, line: impl Fn(usize) -> String) -> Result<()> {
    for first in (0..records).step_by(CHUNK) {
        let lines = (first..records.min(first + CHUNK)).map(|number| line(number) + "\n");
        fs::write("lines", String::from_iter(lines))?;
        run(&format!("taskset -c 1 ./hutong produce {words} lines {}", node.to))?;
    }
    Ok(())
}

/// The jobs that a new group finishes in a second, by the lag that the broker has stored.
fn post(node: &Node, words: &str, is_ordered: bool, seconds: f64) -> Result<f64> {
    let group = format!("post-{:x}", fastrand::u64(..));
    let to = &node.to;
    if is_ordered {
        run(&format!("./hutong group alter {group} --config hutong.order=key {to}"))?;
    }
    let mut worker = spawn(&format!("taskset -c 1 ./hutong consume {words} --queue {group} {to}"))?;
    let mut look_after = |seconds| {
        pause(seconds)?;
        worker.ended().map_or(Ok(()), |why| bail!(why))?;
        let told =
            serde_json::from_str(&run(&format!("./hutong group describe {group} --json {to}"))?)?;
        anyhow::Ok((Report(told).get("0/partitions/0/lag")?, now()))
    };
    let before = look_after(1.0)?;
    let after = look_after(seconds)?;
    worker.signal(Signal::SIGTERM);
    worker.wait(Duration::from_secs(30), |_| {})?;
    Ok((before.0 - after.0) / (after.1 - before.1))
}

/// Starts a web application in this process, and returns its URL.
fn endpoint() -> Result<String> {
    fn answer(mut socket: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(socket);
        let mut line = String::new();
        while reader.read_line(&mut line)? > 0 {
            if std::mem::take(&mut line) == "\r\n" {
                io::Read::read_exact(&mut reader, &mut [0; VALUE_BYTES])?;
                thread::sleep(JOB_TIME);
                socket.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
            }
        }
        Ok(())
    }
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/job", listener.local_addr()?);
    let serve = |socket| drop(thread::spawn(move || answer(&socket)));
    thread::spawn(move || listener.incoming().flatten().for_each(serve));
    Ok(url)
}

/// Shows the cost of reminders that are due in an hour to a month. After each ten of them comes a
/// job that is due within five seconds, and a worker must get all of those.
pub fn reminders(count: usize) -> Result<()> {
    let mut table = Table::new("reminders between short delays|CPU seconds|memory, MiB");
    for (count, are_delayed) in [(count / 10, true), (count, true), (count, false)] {
        let node = Node::fresh("data", &format!("{SERVE} {ONE_SHARD}"))?;
        node.topic("create jobs --partitions 1 --config hutong.delay.max.ms=31d")?;
        let records = count + count / 10;
        let due = if are_delayed { count / 10 } else { records };
        let work = format!("consume jobs --queue workers --format %k --count {due} {}", node.to);
        let mut worker = spawn(&format!("taskset -c 1 ./hutong {work}"))?;
        produce(&node, "jobs --json", records, |number| {
            let delay = match number % 11 {
                _ if !are_delayed => 0.0,
                10 => 5.0 * fastrand::f64(),
                _ => 3600.0 * 720_f64.powf(fastrand::f64()),
            };
            let at = ((now() + delay) * 1e3) as u64;
            format!(r#"{{"value":"job","headers":[{{"key":"hutong.deliver.at","value":"{at}"}}]}}"#)
        })?;
        let status = worker.wait(Duration::from_secs(600), |_| {}).context("the queue is stuck")?;
        ensure!(status.success(), worker.ended().unwrap_or_default());
        let title = format!("{count}{}", if are_delayed { "" } else { ", all due at once" });
        table.row(
            &title,
            &[node.process.cpu_seconds(), node.proc("status", "VmRSS")? * 1024.0 / MIB],
        );
    }
    table.show()
}
