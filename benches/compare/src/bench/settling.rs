//! The cost of settling and compaction: `settling`.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use nix::sys::signal::Signal;

use super::disks::{Disks, Raw, named, raw_writes, space};
use super::rig::*;
use super::table::{Table, median, say};
use crate::child::Process;
use crate::disk::evict;

const LARGE: &str = "--batch-records 64 --record-bytes 1024 --connections 4 --in-flight 16";
const KEYED: &str = "--topic keyed --keys 100000 --batch-records 512";

/// Shows what settling and compaction cost. Needs kcat, and room for --kept-mib and 15 journals
#[derive(Args)]
pub struct Settling {
    /// The parts to run
    #[arg(default_values = ["produce", "tail", "disk", "partition", "compaction", "start"])]
    parts: Vec<Part>,
    /// Rounds of each part
    #[arg(long, default_value = "3", value_parser = value_parser!(u64).range(1..))]
    rounds: u64,
    /// The journal's size. Loads grow with it; 32, the least, only shows that the parts work
    #[arg(long, default_value = "256", value_parser = value_parser!(u64).range(32..))]
    journal_mib: u64,
    /// The records that the part `start` keeps: at least four journals
    #[arg(long, default_value = "6144")]
    kept_mib: u64,
    /// Limit reads and writes to so many MB/s each, like a cloud's disk. Takes root
    #[arg(long)]
    disk_mb: Option<u64>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// Batches of 64 KiB for ten times the journal's size, to the disk's raw writes
    Produce,
    /// The p99 of producers while the broker settles and compacts, to that without
    Tail,
    /// The space that 1,000 small records a second take
    Disk,
    /// The bytes that are read from the disk for one partition of 10,000
    Partition,
    /// Its speed on one CPU, and its memory
    Compaction,
    /// The time of a start after kill -9, and the memory for what is settled
    Start,
}

/// A node with one group, and the sizes in bytes that it was started with.
struct Broker {
    node: Node,
    journal: f64,
    segment: f64,
}

/// Produces in the background.
fn begin(node: &Node, options: &str) -> Result<Process> {
    node.begin(&format!("produce --cpus 1 --warmup 0s --duration 600m {options}"))
}

impl Broker {
    /// Bytes of a kind that the group has counted.
    fn total(&self, kind: &str) -> Result<f64> {
        self.node.metric(&format!("hutong_group_{kind}_bytes_total"), "")
    }

    fn of_topic(&self, figure: &str, topic: &str) -> Result<f64> {
        self.node.metric(&format!("hutong_topic_{figure}{{topic=\"{topic}\"}}"), "")
    }

    /// The bytes that it has read from the disk, and written.
    fn io(&self) -> Result<(f64, f64)> {
        Ok((self.node.proc("io", "read_bytes")?, self.node.proc("io", "write_bytes")?))
    }

    /// Produces at least so many bytes.
    fn produce(&self, bytes: f64, options: &str) -> Result<()> {
        let goal = self.total("record")? + bytes;
        let load = begin(&self.node, options)?;
        self.node.until("get its records", || Ok(self.total("record")? >= goal))?;
        Report::stop(load).map(drop)
    }

    /// Fills the journal with records that are gone at once.
    fn push(&self, bytes: f64) -> Result<()> {
        self.produce(bytes, &format!("--topic filler {LARGE}"))?;
        self.node.topic("delete filler")
    }

    /// Pushes all records of the only topic out of the journal.
    fn settle(&self, topic: &str) -> Result<()> {
        let bytes = self.total("record")?;
        self.push(self.journal + self.segment)?;
        self.node.until("settle a topic", || Ok(self.of_topic("settled_bytes", topic)? >= bytes))
    }

    /// A segment is settled once a whole journal lies behind it.
    fn catch_up(&self) -> Result<()> {
        let size = || self.node.metric("hutong_group_journal_bytes", "");
        self.node.until("settle its journal", || Ok(size()? <= self.journal + self.segment))
    }

    fn idle(&self) -> Result<()> {
        self.node.until("stop reading", || Ok(self.io()? == pause(0.5).and_then(|()| self.io())?))
    }

    /// Ends it, and starts it with none of its files in the kernel's cache. Returns the seconds
    /// until it is ready.
    fn restart(&mut self, signal: Signal) -> Result<f64> {
        self.node.stop(signal)?;
        evict("data".as_ref())?;
        let began = now();
        self.node = Node::start(&self.node.line)?;
        Ok(now() - began)
    }

    /// The p99 in ms of small requests, and the MB that jobs read meanwhile. The broker only runs
    /// for this time, and under load: it would hurry its jobs while nobody writes.
    fn slice(&mut self, rate: u64, seconds: f64) -> Result<(f64, f64)> {
        let keyed = begin(&self.node, &format!("{KEYED} --rate {}", self.journal / MIB))?;
        pause(0.1)?;
        self.node.process.signal(Signal::SIGCONT);
        pause(0.1)?;
        let words = format!("--cpus 1 --connections 8 --rate {rate} {}", lasting(0.1, seconds));
        let before = self.io()?.0;
        let report = self.node.load(&format!("produce {words}"))?;
        let read = self.io()?.0 - before;
        Report::stop(keyed)?;
        self.node.process.signal(Signal::SIGSTOP);
        Ok((report.get("latency/produce/p99_ns")? / 1e6, read / 1e6))
    }
}

impl Settling {
    pub fn run(&self) -> Result<()> {
        ensure!(self.kept_mib >= 4 * self.journal_mib, "--kept-mib must be at least four journals");
        run("kcat -V").context("kcat must be installed")?;
        let limited = |mb| Disks::new().and_then(|it| it.limit_speed(".", mb).map(|()| it));
        let _disks = self.disk_mb.map(limited).transpose()?;
        // Segments have their default size if two of them fit in the journal.
        let segment = if self.journal_mib >= 256 { 128 } else { 32 };
        let usual = || self.start("data", self.journal_mib, segment);
        self.parts.iter().try_for_each(|part| match part {
            Part::Produce => self.produce(&usual()?),
            Part::Tail => self.tail(),
            // The smallest journal, because this load takes 8 s for each 32 MiB.
            Part::Disk => self.disk(&self.start("data", 32, 32)?),
            Part::Partition => self.partition(&usual()?),
            Part::Compaction => self.compaction(segment),
            Part::Start => self.restarts(usual()?),
        })
    }

    fn start(&self, folder: &str, journal: u64, segment: u64) -> Result<Broker> {
        // The scrub would count as reads, and a large cache would hide those of dense files. The
        // default journal gives compaction its default memory.
        let line = format!(
            "{SERVE} {ONE_SHARD} --scrub-per-second 0 --journal-bytes {journal}MiB \
             --journal-cache 48MiB --segment-bytes {segment}MiB --compaction-memory {}MiB",
            self.journal_mib / 4
        );
        let node = Node::fresh(folder, &line)?;
        Ok(Broker { node, journal: journal as f64 * MIB, segment: segment as f64 * MIB })
    }

    /// The journal is full before and after, so that as much has to leave it as is produced.
    fn produce(&self, broker: &Broker) -> Result<()> {
        let sides =
            [("retention of a quarter of the journal", broker.journal / 16.0), ("all kept", -1.0)];
        let mut table = Table::new(&format!("produce|{}|{}", sides[1].0, sides[0].0));
        // The file is as large as a journal gets here: a disk's cache would absorb writes that come
        // back to the same few megabytes.
        let raw = |way| raw_writes(4 * self.journal_mib, way);
        let copied = || anyhow::Ok(broker.total("settled")? - broker.total("kept")?);
        for (side, retention) in (0..self.rounds).flat_map(|_| sides) {
            // Expired records need no work, though their segments stay until the next checkpoint.
            let catch_up = || if retention < 0.0 { broker.catch_up() } else { Ok(()) };
            let config = format!("--config retention.bytes={retention}");
            broker.node.topic(&format!("create load --partitions 4 {config}"))?;
            // Enough to write each segment of the ring once.
            broker.produce(broker.journal + 4.0 * broker.segment, LARGE)?;
            catch_up()?;
            broker.idle()?;
            let new = raw(Raw::New)?;
            let again = raw(Raw::Again)?;
            let bytes = broker.total("record")?;
            let copies = copied()?;
            let io = broker.io()?;
            let began = now();
            broker.produce(10.0 * broker.journal, LARGE)?;
            let answered = now();
            let bytes = broker.total("record")? - bytes;
            catch_up()?;
            let speed = bytes / 1e6 / (now() - began);
            let (read, written) = broker.io()?;
            let copies = copied()? - copies;
            broker.node.topic("delete load")?;
            broker.idle()?;
            // A virtual disk needs CPU time, too. So a broker that only answers gets the requests.
            let sink = Node::start(SINK)?;
            let load = begin(&sink, &format!("{BATCHES} --rate {}", speed * 1e6 / 65536.0))?;
            let durable = pause(0.1).and_then(|()| raw(Raw::Durable))?;
            Report::stop(load)?;
            let rows = [
                ("MB/s until settling has caught up", speed),
                ("MB/s until the last answer", bytes / 1e6 / (answered - began)),
                ("share of the bytes that were copied", copies / bytes),
                ("bytes written for a byte of batches", (written - io.1) / bytes),
                ("bytes read for a byte of batches", (read - io.0) / bytes),
                ("MB/s of raw writes to a new file", new),
                ("the broker, to writes to a new file", speed / new),
                ("MB/s of raw writes over written blocks", again),
                ("the broker, to writes over written blocks", speed / again),
                ("MB/s of durable writes over them, beside the same requests", durable),
                ("the broker, to durable writes", speed / durable),
            ];
            table.column(side, &rows);
        }
        table.show()
    }

    /// Two brokers get the same load in turn. One keeps all records. The other one's expire in its
    /// journal, so it has no jobs. Slices are short, so that both find the machine in one state.
    fn tail(&self) -> Result<()> {
        let mib = self.journal_mib;
        let mut sides = Vec::new();
        for (side, folder, retention) in [("without", "other", 4096), ("with", "data", -1)] {
            // Small segments, so that many are settled.
            let mut broker = self.start(folder, mib, 32)?;
            // Neither side should meet new segments.
            broker.push(2.0 * broker.journal)?;
            let config = format!("--config retention.bytes={retention}");
            broker.node.topic(&format!("create load {config}"))?;
            broker
                .node
                .topic(&format!("create keyed {config} --config cleanup.policy=compact,delete"))?;
            if side == "with" {
                broker
                    .produce(broker.journal + broker.segment, &format!("{KEYED} --in-flight 4"))?;
            }
            broker.idle()?;
            broker.node.process.signal(Signal::SIGSTOP);
            // Settling begins at a pace that may be too gentle. The one that keeps up counts.
            broker.slice(mib * 4, 20.0)?;
            sides.push((side, broker));
        }
        let title = format!("beside {} records/s with keys", mib * 512);
        let mut table = Table::new(&format!("{title}|without|with|with to without"));
        // The higher rate keeps both CPUs awake. A virtual machine may be paused for that, which
        // hides much (kernel-notes/013).
        for rate in [mib * 4, mib * 20] {
            let rows = ["p99 in ms", "MB that jobs read in a slice"];
            let rows = rows.map(|row| format!("{rate} small requests/s: {row}"));
            for _ in 0..10 * self.rounds {
                sides.reverse();
                for (side, broker) in &mut sides {
                    let (p99, read) = broker.slice(rate, 1.0)?;
                    table.column(side, &[(&rows[0], p99), (&rows[1], read)]);
                }
            }
        }
        for (side, mut broker) in sides {
            broker.node.process.signal(Signal::SIGCONT);
            let settled = broker.total("settled")?;
            let compacted = broker.total("compacted")?;
            table.column(side, &[("MB settled", settled / 1e6), ("MB compacted", compacted / 1e6)]);
            if side == "with" && compacted == 0.0 {
                say("Nothing was compacted, so no ratio counts. The journal may be too small.")?;
            }
        }
        fs::remove_dir_all("other")?;
        table.show()
    }

    fn disk(&self, broker: &Broker) -> Result<()> {
        let mut table = Table::new("1,000 small records/s|measured");
        let load = begin(&broker.node, "--rate 1000 --spacing even")?;
        for round in 1..=self.rounds {
            let before = broker.total("settled")?;
            broker.node.until("settle a segment", || Ok(broker.total("settled")? > before))?;
            broker.catch_up()?;
            let rest = space("data", "") - space("data", "dense-");
            table.row(&format!("MiB of all but dense files, {round} settled"), &[rest / MIB]);
        }
        Report::stop(load)?;
        // The sizes of topics may be a second old.
        pause(1.5)?;
        let dense = space("data", "dense-");
        let kept = broker.of_topic("settled_bytes", "load")?;
        table.row("bytes of dense files", &[dense]);
        table.row("bytes of their batches", &[kept]);
        table.row("dense files, to their batches", &[dense / kept]);
        table.show()
    }

    fn partition(&self, broker: &Broker) -> Result<()> {
        let mut table = Table::new("one partition of 10,000|measured");
        // Too few files for a merge, which would make the blocks larger.
        broker
            .produce(3.0 * broker.segment, "--partitions 10000 --connections 8 --in-flight 2048")?;
        let each =
            broker.total("record")? / broker.node.metric("hutong_group_records_total", "")?;
        broker.settle("load")?;
        broker.idle()?;
        let kcat = format!("kcat {} -C -t load -e -q", broker.node.to.replace("--bootstrap", "-b"));
        for round in 1..=self.rounds {
            let before = broker.io()?.0;
            let partition = round * 9999 / self.rounds;
            let records =
                run(&format!("{kcat} -p {partition} -o beginning -f \\n"))?.lines().count();
            let bytes = records as f64 * each;
            table.row("bytes read from the disk, to its own", &[(broker.io()?.0 - before) / bytes]);
            table.row(&format!("its own bytes, in batches of {each:.0}"), &[bytes]);
        }
        table.row("MiB of a segment", &[broker.segment / MIB]);
        table.show()
    }

    /// Settles records with values of 100 bytes in a plain topic, and then changes its policy. The
    /// keys of the second row don't fit in the memory of compaction.
    fn compaction(&self, segment: u64) -> Result<()> {
        let columns = "MB|MB left|MB in rounds|MB/s|MB a CPU second|MiB more memory";
        let mut table = Table::new(&format!("compaction|{columns}"));
        let records = self.journal_mib * 16000;
        for keys in [records / 4, records] {
            let mut broker = self.start("data", segment, segment)?;
            broker.node.topic("create keyed")?;
            // hutong-load repeats a few batches, which have too few keys. A key's records lie far
            // apart, and most batches lose only some.
            let mut file = BufWriter::new(File::create("records")?);
            for at in 0..records {
                let key = if at < keys { at } else { fastrand::u64(..keys) };
                writeln!(file, "key-{key:09}:{at:0100}").context("can't write the records")?;
            }
            file.into_inner()?;
            let to = broker.node.to.replace("--bootstrap", "-b");
            run(&format!(
                "kcat {to} -P -t keyed -K : -X batch.size=65536 -X linger.ms=50 -l records"
            ))?;
            fs::remove_file("records")?;
            let mb = broker.total("record")? / 1e6;
            broker.settle("keyed")?;
            // A broker that has worked would use memory again that it has already.
            broker.node.line.insert_str(0, "taskset -c 0 ");
            broker.restart(Signal::SIGTERM)?;
            broker.idle()?;
            let node = &broker.node;
            // This resets the peak.
            fs::write(format!("/proc/{}/clear_refs", node.process.pid()), "5")?;
            let memory = node.proc("status", "VmRSS")?;
            let cpu = node.process.cpu_seconds();
            let before = broker.io()?.0;
            node.topic(
                "alter keyed --config cleanup.policy=compact --config min.cleanable.dirty.ratio=0",
            )?;
            // The wait until the work is planned doesn't count.
            node.until("begin to compact", || Ok(broker.io()?.0 > before + MIB))?;
            let began = now() - 0.1;
            let mut ended = 0.0;
            let mut compacted = 0.0;
            // The dirty ratio may be a second old, so the end is when the last round was counted.
            node.until("compact", || {
                let dirty = broker.of_topic("dirty_ratio", "keyed")?;
                let total = broker.total("compacted")?;
                if total > compacted {
                    (compacted, ended) = (total, now());
                }
                Ok(dirty == 0.0 && compacted > 0.0)
            })?;
            let left = broker.of_topic("bytes", "keyed")?;
            let cpu = node.process.cpu_seconds() - cpu;
            let more = (node.proc("status", "VmHWM")? - memory) / 1024.0;
            let figures = [mb, left / 1e6, compacted / 1e6, mb / (ended - began), mb / cpu, more];
            table.row(&format!("{records} records, {keys} keys"), &figures);
        }
        table.show()
    }

    fn restarts(&self, mut broker: Broker) -> Result<()> {
        let mut table = Table::new("start|measured");
        let rows = ["kill -9", "a clean stop", "a clean stop, without the dense files"];
        let rows = rows.map(|row| format!("seconds until ready after {row}"));
        broker.produce(self.kept_mib as f64 * MIB, &format!("--partitions 4 {LARGE}"))?;
        broker.catch_up()?;
        for round in 1..=self.rounds {
            // The kills come at different distances from the last checkpoint.
            broker.produce(broker.journal * round as f64 / self.rounds as f64, LARGE)?;
            table.row(&rows[0], &[broker.restart(Signal::SIGKILL)?]);
        }
        broker.catch_up()?;
        broker.node.stop(Signal::SIGTERM)?;
        let dense = space("data", "dense-");
        let blocks = blocks().context("can't read a dense file")?;
        // The same directory without its dense files shows what they add. The probe of the disk
        // would drown that.
        broker.node.line += " --journal-sync dsync";
        for row in &rows[1..] {
            for _ in 1..2 * self.rounds {
                table.row(row, &[broker.restart(Signal::SIGTERM)?]);
            }
            broker.node.stop(Signal::SIGTERM)?;
            named("data", "dense-", "").iter().try_for_each(fs::remove_file)?;
        }
        table.row("GiB settled", &[dense / 1024.0 / MIB]);
        // So little memory doesn't show in the size of a process. A block takes 40 bytes, and its
        // list keeps room for an eighth more at most.
        let memory = blocks as f64 * 45.0 / MIB * 1e12 / dense;
        table.row(&format!("MiB of memory for each TB, computed from {blocks} blocks"), &[memory]);
        // With less, the difference is noise.
        if self.kept_mib >= 4096 {
            let [killed, whole, bare] = rows.map(|row| median(&table.rounds(&row, "measured")));
            let more = (whole - bare) * (50.0 * 1024.0 * MIB / dense - 1.0);
            table.row("seconds after kill -9 with 50 GiB, extrapolated", &[killed + more]);
        }
        table.show()
    }
}

/// How many blocks the directories of the dense files list. docs/dev/formats.md draws them.
fn blocks() -> Result<u64> {
    let mut count = 0;
    for path in named("data", "dense-", ".records") {
        let file = File::open(path)?;
        let number = |at, bytes| {
            let mut number = [0; 8];
            file.read_exact_at(&mut number[..bytes], at).map(|()| u64::from_le_bytes(number))
        };
        let last_page = file.metadata()?.len().saturating_sub(4096);
        let directory = last_page.saturating_sub(4096 + number(last_page + 24, 8)?);
        // The directory of a kept segment begins with the place of its lists.
        count += number(directory + if number(last_page + 9, 1)? > 3 { 8 } else { 0 }, 4)?;
    }
    Ok(count)
}
