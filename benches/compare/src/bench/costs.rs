//! The memory, system calls and CPU time of a node: `footprint`, `futex` and `heartbeats`.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::num::NonZeroU32;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::signal::Signal;
use nix::sys::socket::{Backlog, listen};
use nix::unistd::Pid;

use super::disks::{named, space};
use super::rig::*;
use super::table::{Table, say};
use crate::args::seconds;

const UNPINNED: &str = "--listen 127.0.0.1:0 --shards 1 --no-pin --default-partitions 4";

pub fn footprint() -> Result<()> {
    let mut table = Table::new("node|ready after, ms|disk, MB|most memory, MB");
    let dev = ("30,000 records of 1 kB", "e2e --partitions 10 --batch-records 10 --rate 1500");
    let few = ("400 records", "produce --partitions 16 --rate 200");
    for (name, start, folder, options, load) in [
        ("dev", "first", "dev", "--dev", Some(dev)),
        ("16 shards", "first", "data", "--shards 16 --no-pin", Some(few)),
        ("16 shards", "second", "data", "--shards 16 --no-pin", None),
    ] {
        let ports = "--listen 127.0.0.1:0 --page 127.0.0.1:0";
        let began = now();
        let mut node =
            Node::start(&format!("./hutong serve --data-dir {folder} {ports} {options}"))?;
        let row = format!("{name}, {start} start");
        table.row(&row, &[(now() - began) * 1e3]);
        let mut weigh = |row: &str| {
            // The broker gets a moment to make what it makes ahead.
            pause(1.0)?;
            table.column("disk, MB", &[(row, space(folder, "") / 1e6)]);
            table.column("most memory, MB", &[(row, node.proc("status", "VmHWM")? * 1024e-6)]);
            anyhow::Ok(())
        };
        weigh(&row)?;
        if let Some((title, words)) = load {
            node.load(&format!("{words} --record-bytes 1000 {}", lasting(0.0, 2.0)))?;
            weigh(&format!("{name}, {title}"))?;
        }
        node.stop(Signal::SIGTERM)?;
    }
    table.show()
}

/// Counts the futex calls of a shard on io_uring, and fails if it makes one of its own. Needs
/// strace, and the right to trace
///
/// Meanwhile a client produces, another reads, and segments are made, kept and deleted. Calls of
/// glibc's allocator are counted apart: it locks an arena, into which a helper thread may free
/// memory at the same moment.
#[derive(Args)]
pub struct Futex {
    /// Seconds of tracing
    #[arg(long, default_value = "20", value_parser = seconds)]
    seconds: f64,
}

impl Futex {
    pub fn run(&self) -> Result<()> {
        run("strace -V").context("strace must be installed")?;
        // On epoll, a shard wakes a thread for each disk operation.
        let options = "--io io-uring --segment-bytes 32MiB --journal-bytes 32MiB";
        let node = Node::fresh("data", &format!("{SERVE} {UNPINNED} {options}"))?;
        node.topic(&format!("create load --partitions 4 --config retention.bytes={}", 64 << 20))?;
        let words = "--consumers 2 --partitions 4 --rate 800 --warmup 0s --duration 2h";
        let mut load = node.begin(&format!("e2e {BATCHES} {words}"))?;
        // The load is steady once the first segment was kept.
        let began = now();
        node.until("keep a segment", || Ok(!kept_segments().is_empty() || now() > began + 20.0))?;
        let before = kept_segments();
        let shard = shard_thread(&node)?;
        // Our children begin with SIGINT blocked.
        let trace = "env --default-signal=INT strace -qq -k -e trace=futex -o calls";
        let mut strace = spawn(&format!("{trace} -p {shard}"))?;
        pause(self.seconds)?;
        strace.ended().or(load.ended()).map_or(Ok(()), |why| bail!(why))?;
        strace.signal(Signal::SIGINT);
        strace.wait(std::time::Duration::from_secs(60), |_| {})?;
        let after = kept_segments();
        let calls = fs::read_to_string("calls")?;
        // Each call is followed by its stack. Only glibc itself has locks of this kind.
        let locks = ["__lll_lock_wait_private", "__lll_lock_wake_private"];
        let of_glibc: usize = locks.iter().map(|lock| calls.matches(lock).count()).sum();
        let own =
            calls.lines().filter(|it| it.starts_with("futex")).count().saturating_sub(of_glibc);
        say(&format!("shard-0 made {own} futex calls under load, and its allocator {of_glibc}"))?;
        ensure!(
            after.iter().any(|it| !before.contains(it))
                && before.iter().any(|it| !after.contains(it)),
            "no segment was kept, or none deleted, which proves nothing: give it more --seconds"
        );
        ensure!(own == 0, "the shard has made futex calls of its own:\n{calls}");
        Ok(())
    }
}

/// A kept segment is a dense file that begins like a segment.
fn kept_segments() -> Vec<PathBuf> {
    let mut magic = [0; 4];
    let mut files = named("data", "dense-", ".records");
    files.retain(|path| {
        File::open(path).and_then(|mut it| it.read_exact(&mut magic)).is_ok() && &magic == b"HTJS"
    });
    files
}

/// The threads that a shard starts for calls that block are named like it, and have higher ids.
fn shard_thread(node: &Node) -> Result<u32> {
    let threads = fs::read_dir(format!("/proc/{}/task", node.process.pid()))?.flatten();
    let name = |thread: &fs::DirEntry| fs::read_to_string(thread.path().join("comm"));
    let shards = threads.filter(|it| name(it).is_ok_and(|name| name.starts_with("shard-0")));
    let first = shards.filter_map(|it| it.file_name().to_str()?.parse().ok()).min();
    first.context("the broker has no thread named shard-0")
}

/// Shows the CPU time that many consumer groups of one member cost. A round takes a minute
///
/// The broker has CPU 1, and the clients CPU 0. Then as many connections go to a program that only
/// sends back what it receives, which costs next to nothing but the kernel's part.
#[derive(Args)]
pub struct Heartbeats {
    /// How often both take their turn
    #[arg(long, default_value = "3")]
    rounds: NonZeroU32,
    /// Seconds of heartbeats, of which each member sends one in 5 seconds
    #[arg(long, default_value = "20")]
    seconds: NonZeroU32,
    /// Consumer groups
    #[arg(long, default_value = "10000", value_parser = clap::value_parser!(u32).range(200..))]
    groups: u32,
}

impl Heartbeats {
    pub fn run(&self) -> Result<()> {
        link(&std::env::current_exe()?, "hutong-bench")?;
        let mut cpu = CpuSet::new();
        cpu.set(0)?;
        sched_setaffinity(Pid::from_raw(0), &cpu).context("can't run on CPU 0")?;
        for _ in 0..self.rounds.get() {
            let node = Node::fresh("data", &format!("taskset -c 1 {SERVE} {UNPINNED}"))?;
            let groups = self.groups;
            let seconds = self.seconds;
            let pid = node.process.pid();
            let words =
                format!("--groups {groups} --interval 5s --duration {seconds}s --pid {pid}");
            let said = run(&format!("./hutong-load heartbeats {words} {}", node.to))?;
            say(said.lines().last().unwrap_or_default())?;
            drop(node);
            self.echoes().context("can't talk to the program that sends back")?;
        }
        Ok(())
    }

    fn echoes(&self) -> Result<()> {
        let echo = Node::start("taskset -c 1 ./hutong-bench echo")?;
        let address = echo.address(" ready: ").unwrap_or_default();
        let clients = (0..self.groups).map(|_| TcpStream::connect(&address));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        let client = |number: u32| &clients[(number % self.groups) as usize];
        let rate = self.groups / 5;
        let before = echo.process.cpu_seconds();
        let began = now();
        for number in 0..rate * self.seconds.get() {
            pause((began + f64::from(number) / f64::from(rate) - now()).max(0.0))?;
            // As long as what a member says and is told.
            client(number).write_all(&[b'x'; 80])?;
            if number >= 100 {
                client(number - 100).read_exact(&mut [0; 80])?;
            }
        }
        let used = 100.0 * (echo.process.cpu_seconds() - before) / (now() - began);
        say(&format!("a program that sends {rate} a second back used {used:.1} % of a core"))
    }
}

/// Sends back what it receives, until it is killed.
pub fn echo() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let epoll = Epoll::new(EpollCreateFlags::empty())?;
    listen(&listener, Backlog::MAXCONN)?;
    epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, u64::MAX))?;
    say(&format!("echo ready: {}", listener.local_addr()?))?;
    let mut events = [EpollEvent::empty(); 64];
    let mut bytes = [0; 4096];
    let mut clients = Vec::<TcpStream>::new();
    loop {
        let ready = epoll.wait(&mut events, EpollTimeout::NONE)?;
        for event in &events[..ready] {
            if let Some(client) = clients.get_mut(event.data() as usize) {
                let received = client.read(&mut bytes)?;
                ensure!(received > 0, "a client has left");
                client.write_all(&bytes[..received])?;
            } else {
                let (client, _) = listener.accept()?;
                epoll.add(&client, EpollEvent::new(EpollFlags::EPOLLIN, clients.len() as u64))?;
                clients.push(client);
            }
        }
    }
}
