//! The cost of TLS: `tls`.

use anyhow::Result;
use clap::{Args, ValueEnum};
use nix::sys::resource::{Resource, getrlimit};

use super::rig::*;
use super::table::{Table, median};
use crate::args::seconds;
use crate::broker::free_ports;

/// A name, the options, and how many requests each connection has in flight at full load.
type Shape = (&'static str, &'static str, u32);
const SHAPES: [Shape; 3] = [
    ("100 B", "--connections 8", 512),
    ("16 KiB", "--connections 4 --record-bytes 1024 --batch-records 16", 64),
    ("64 KiB", BATCHES, 16),
];
const SIDES: [&str; 2] = ["plain", "tls"];
const EXCHANGES: [&str; 2] = ["X25519MLKEM768", "X25519"];
/// The crowd's start counts in its short runs. This many are asked for, to reach 2,000 a second.
const HANDSHAKE_RATE: f64 = 2250.0;
/// Low enough to leave most of CPU 1 to the clients' side of the handshakes.
const BYSTANDER: &str = "--duration 500ms --connections 8 --rate 1000";
const CERTIFIED: &str = "--shards 1 --cpus 0 --ssl-certificate tls/node.crt --ssl-key tls/node.key";

/// Shows what TLS costs beside plain text. All parts take six minutes
///
/// One shard has a listener with TLS and one without. Each row is measured in pairs of short
/// slices, in random order. So a stall of the disk spoils a few pairs, and not the row. With
/// TMPDIR=/dev/shm, the journal is in memory and no disk takes part.
#[derive(Args)]
pub struct Tls {
    /// The parts to run
    #[arg(default_values = ["produce", "latency", "fetch", "handshakes", "memory"])]
    parts: Vec<Part>,
    /// Seconds for a row of throughput; a row of latency gets 2.5 times as long
    #[arg(long, default_value = "10", value_parser = seconds)]
    seconds: f64,
    /// MB that are written for a Fetch to read, and before the handshakes
    #[arg(long, default_value = "1000")]
    backlog_mb: u32,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// The highest rates of requests of three sizes
    Produce,
    /// The p99 at half load
    Latency,
    /// Reads from the disk and from memory
    Fetch,
    /// Their rate, and the p99 of another client beside them
    Handshakes,
    /// The memory of an idle connection
    Memory,
}

impl Tls {
    pub fn run(&self) -> Result<()> {
        run("./hutong cert create-ca tls")?;
        run("./hutong cert create-node tls --host 127.0.0.1")?;
        let backlog = f64::from(self.backlog_mb) * 1e6;
        let bench = Bench { seconds: self.seconds, backlog, ports: free_ports(3)? };
        self.parts.iter().try_for_each(|part| match part {
            Part::Produce => bench.produce(),
            Part::Latency => bench.latency(),
            Part::Fetch => bench.fetch(),
            Part::Handshakes => bench.handshakes(),
            Part::Memory => bench.memory(),
        })
    }
}

struct Bench {
    seconds: f64,
    backlog: f64,
    /// Plain text, TLS, and TLS of a second broker.
    ports: Vec<u16>,
}

/// Measures each side in turn, in random order, until the time is up.
fn in_pairs<const N: usize>(
    seconds: f64,
    mut sides: [&str; N],
    mut measure: impl FnMut(&str) -> Result<()>,
) -> Result<()> {
    let end = now() + seconds;
    loop {
        fastrand::shuffle(&mut sides);
        sides.into_iter().try_for_each(&mut measure)?;
        if now() >= end {
            return Ok(());
        }
    }
}

/// Notes a rate, and the generator's own part in it.
fn note_rate(table: &mut Table, side: &str, row: &str, report: &Report, field: &str) -> Result<()> {
    let own = format!("{row}: generator's CPU in %");
    let cpu = report.get("generator_cpu")?;
    table.column(side, &[(row, report.get(field)?), (&own, cpu * 100.0)]);
    Ok(())
}

/// Notes a p99, and the generator's own part in it.
fn note_p99(table: &mut Table, side: &str, row: &str, report: &Report) -> Result<()> {
    let own = format!("{row}: generator's delay");
    let lag = report.get("generator_lag/p99_ns")?;
    table.column(side, &[(row, report.get("latency/produce/p99_ns")? / 1e3), (&own, lag / 1e3)]);
    Ok(())
}

impl Bench {
    fn start(&self, options: &str) -> Result<Node> {
        let plain = self.ports[0];
        let tls = self.ports[1];
        let listeners = format!("PLAINTEXT://127.0.0.1:{plain},SSL://127.0.0.1:{tls}");
        let node =
            Node::fresh("data", &format!("{SERVE} {CERTIFIED} --listeners {listeners} {options}"))?;
        Ok(Node { to: self.to("plain"), ..node })
    }

    fn to(&self, side: &str) -> String {
        let (port, ca) = match side {
            "plain" | "plain at TLS's load" => (0, ""),
            "elsewhere" => (2, "--ssl-ca tls/ca.crt"),
            _ => (1, "--ssl-ca tls/ca.crt"),
        };
        format!("--bootstrap 127.0.0.1:{} {ca}", self.ports[port])
    }

    fn load(&self, side: &str, words: &str) -> Result<Report> {
        Report::of(spawn(&format!("taskset -c 1 ./hutong-load {words} {} --json", self.to(side)))?)
    }

    /// Produces, and deletes the records.
    fn slice(&self, side: &str, words: &str) -> Result<Report> {
        let report = self.load(side, &format!("produce --warmup 100ms {words}"))?;
        run(&format!("./hutong topic delete load --purge {}", self.to("plain"))).map(|_| report)
    }

    fn full_load(&self, side: &str, (_, options, in_flight): Shape) -> Result<Report> {
        self.slice(side, &format!("{options} --in-flight {in_flight} --duration 500ms"))
    }

    fn produce(&self) -> Result<()> {
        let _node = self.start("")?;
        let mut table = Table::new("requests/s|plain|tls|tls to plain");
        for shape in SHAPES {
            in_pairs(self.seconds, SIDES, |side| {
                note_rate(&mut table, side, shape.0, &self.full_load(side, shape)?, RATE)
            })?;
        }
        table.show()
    }

    /// The highest rate changes with a shared machine's other work. So it is the median of the last
    /// three measurements, of which one is made before every sixth pair.
    fn latency(&self) -> Result<()> {
        let _node = self.start("")?;
        let sides = ["plain", "tls", "plain at TLS's load"];
        let ratios = "tls to plain|tls to plain at TLS's load";
        let mut table = Table::new(&format!("p99 in us at half load|{}|{ratios}", sides.join("|")));
        for shape @ (name, options, _) in SHAPES.into_iter().take(2) {
            let full = format!("{name}: full load in requests/s");
            let mut slices = 0;
            let find_full = |table: &mut Table| {
                in_pairs(0.0, SIDES, |side| {
                    self.full_load(side, shape)?
                        .get(RATE)
                        .map(|it| table.column(side, &[(&full, it)]))
                })
            };
            find_full(&mut table)?;
            find_full(&mut table)?;
            in_pairs(self.seconds * 2.5, sides, |side| {
                if slices % (6 * sides.len()) == 0 {
                    find_full(&mut table)?;
                }
                slices += 1;
                let rates = table.rounds(&full, if side == "plain" { side } else { "tls" });
                let half = (median(&rates[rates.len() - 3..]) / 2.0).round();
                let report =
                    self.slice(side, &format!("{options} --rate {half} --duration 200ms"))?;
                note_p99(&mut table, side, name, &report)
            })?;
        }
        table.show()
    }

    fn fetch(&self) -> Result<()> {
        let mut table = Table::new("MB/s of Fetch, 1 MiB each|plain|tls|tls to plain");
        for (row, options) in
            [("from disk", "--journal-cache 48MiB"), ("from memory", "--journal-cache 2GiB")]
        {
            let node = self.start(options)?;
            node.fill(self.backlog, "--partitions 4")?;
            in_pairs(self.seconds, SIDES, |side| {
                let report = self.load(side, "consume --until-end --connections 4")?;
                note_rate(&mut table, side, row, &report, "consumed/megabytes_per_second")
            })?;
        }
        table.show()
    }

    fn handshakes(&self) -> Result<()> {
        let node = self.start("")?;
        let mut crowds = Vec::new();
        let mut table = Table::new("full handshakes|a second|us of the broker's CPU each");
        for exchange in EXCHANGES {
            let words = format!("handshakes --key-exchange {exchange}");
            let time = format!("--duration {:.0}ms", self.seconds * 300.0);
            let report =
                self.load("tls", &format!("{words} {time} --pid {}", node.process.pid()))?;
            let rate = report.get("connections_per_second")?;
            let algorithms = report.0["algorithms"].as_str().unwrap_or(exchange);
            table.row(algorithms, &[rate, report.get("broker_cpu_ns_each")? / 1e3]);
            // If CPU 1 is too little for both generators, the crowd also gets the rest of CPU 0.
            let cpus = if rate >= HANDSHAKE_RATE * 2.0 { "1" } else { "0,1" };
            // In the idle class, it gives up a CPU as soon as the shard or the bystander wants it.
            let crowd = format!("chrt --idle 0 taskset -c {cpus} ./hutong-load {words}");
            crowds.push((format!("{exchange} from CPU {cpus}"), crowd));
        }
        table.show()?;
        // A young journal writes zeros, which would lengthen the tail of both sides.
        node.fill(self.backlog, "")?;
        node.topic("delete load")?;
        // Elsewhere, the same handshakes go to a second broker that only gets idle time. So the
        // machine is as busy as beside them, and the difference is what the shard adds
        // (kernel-notes/013).
        let listener = format!("--listeners SSL://127.0.0.1:{}", self.ports[2]);
        let _other =
            Node::fresh("other", &format!("chrt --idle 0 {SERVE} {CERTIFIED} {listener}"))?;
        for control in ["alone", "elsewhere"] {
            let title = "p99 in us of 1,000 requests/s, by the handshakes beside them";
            let mut table = Table::new(&format!("{title}|{control}|beside|beside to {control}"));
            for (row, crowd) in &crowds {
                in_pairs(self.seconds * 2.5, [control, "beside"], |side| {
                    if side == "alone" {
                        return note_p99(&mut table, side, row, &self.slice("tls", BYSTANDER)?);
                    }
                    let words = format!("--rate {HANDSHAKE_RATE} --duration 60s --json");
                    let crowd = spawn(&format!("{crowd} {words} {}", self.to(side)))?;
                    // Its start takes much CPU time, and isn't what is measured.
                    pause(0.1)?;
                    note_p99(&mut table, side, row, &self.slice("tls", BYSTANDER)?)?;
                    // On a busy machine, the idle class may get no time for a single handshake.
                    let rate = Report::stop(crowd).and_then(|it| it.get("connections_per_second"));
                    table.column(side, &[(&format!("{row}: handshakes/s"), rate.unwrap_or(0.0))]);
                    Ok(())
                })?;
            }
            table.show()?;
        }
        Ok(())
    }

    fn memory(&self) -> Result<()> {
        let idle = getrlimit(Resource::RLIMIT_NOFILE)?.0.saturating_sub(200).min(5000);
        let mut table = Table::new(&format!("{idle} idle connections|plain|tls"));
        for side in SIDES {
            // A broker that has worked would use memory again that it has already.
            let node = self.start("")?;
            let words =
                format!("handshakes --hold {idle} --duration 1s --pid {}", node.process.pid());
            let bytes = self.load(side, &words)?.get("broker_bytes_each")?;
            table.column(side, &[("KiB for each", bytes / 1024.0)]);
        }
        table.show()
    }
}
