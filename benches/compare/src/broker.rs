//! A system that runs, with one node or several, on a disk that is new.

use std::io::{Write, read_to_string};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::signal::Signal;

use crate::certificate::Certificate;
use crate::child::{Process, Scratch, go_on, output_of, pinned};
use crate::disk::{Disk, Kind, files};
use crate::kafka::Node;
use crate::load::{Load, Table};
use crate::run::Workbench;
use crate::secured::Secured;
use crate::system::System;

/// JVMs and a KRaft quorum need a while to start, and to delete thousands of partitions.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(100);

/// All topics go to the bucket, and leave the disk at once.
const TIERING: [&str; 2] =
    ["--set=hutong.remote.storage.enable=true", "--set=log.local.retention.ms=1s"];

/// All that is fixed when a broker starts. Rows with the same setup can share a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setup {
    pub system: System,
    pub disk: Kind,
    pub nodes: usize,
    pub has_one_cpu: bool,
    /// Options of `hutong serve`.
    pub serve: &'static str,
    pub has_bucket: bool,
    pub is_secured: bool,
}

impl Setup {
    /// A topic can ask Kafka to flush, so one warm Kafka serves with and without. But transactions
    /// also write to Kafka's own log.
    pub fn of(load: &Load, system: System) -> Setup {
        let by_topic = system == System::KafkaFlush && load.table != Table::Transactions;
        let system = if by_topic { System::Kafka } else { system };
        let serve = if system.is_hutong() { load.serve } else { "" };
        let Load { disk, nodes, has_one_cpu, has_bucket, is_secured, .. } = *load;
        Setup { system, disk, nodes, has_one_cpu, serve, has_bucket, is_secured }
    }
}

/// Its processes end, and its data goes, when this is dropped.
pub struct Broker {
    pub setup: Setup,
    nodes: Vec<Process>,
    /// The command of each node.
    commands: Vec<Command>,
    /// The options that lead a tool to the broker.
    pub login: Vec<String>,
    /// Hosts and ports.
    pub at: String,
    // The disk is dropped after the processes that write to it.
    pub disk: Disk,
    /// Those of the further nodes, if they don't share the first.
    other_disks: Vec<Disk>,
    bucket: Option<Scratch>,
}

impl Broker {
    /// Returns when topics can be made. A cloud volume has room for `bytes`.
    ///
    /// # Errors
    /// A sentence with its last words.
    pub fn start(place: &Workbench, setup: Setup, bytes: u64) -> anyhow::Result<Broker> {
        let new_disk = |index: usize| {
            let folder = place.work.path().join(format!("broker-{index}"));
            Disk::new(setup.disk, folder, bytes, place.args.broker_cpu)
        };
        let disks = if setup.disk == Kind::Own { 1 } else { setup.nodes };
        let disk = new_disk(0)?;
        let other_disks = (1..disks).map(new_disk).collect::<anyhow::Result<_>>()?;
        let ports = free_ports(setup.nodes)?;
        let at: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let has_tls = setup.system.has_tls() || setup.is_secured;
        let tls = has_tls.then(|| Certificate::below(place.work.path()));
        let secured = setup.is_secured.then(|| Secured::below(place.work.path()));
        let mut login = vec!["--bootstrap".to_owned(), at.join(",")];
        login.extend(tls.iter().flat_map(|tls| ["--ssl-ca".to_owned(), tls.ca()]));
        login.extend(secured.iter().flat_map(Secured::admin_options));
        let bucket = setup.has_bucket.then(|| Scratch::new(place.work.path().join("bucket")));
        let nodes = Vec::new();
        let commands = Vec::new();
        let bucket = bucket.transpose()?;
        let mut broker =
            Broker { setup, nodes, commands, login, at: at.join(","), disk, other_disks, bucket };
        // A new node of Hutong measures its disk.
        broker.limit(true)?;
        let cpus = match setup.nodes == 1 || setup.has_one_cpu {
            true => place.args.broker_cpu.to_string(),
            false => format!("{},{}", place.args.broker_cpu, place.args.load_cpu),
        };
        for index in 0..setup.nodes {
            let disk = broker.disks().nth(index).unwrap_or(&broker.disk);
            let folder = disk.path();
            let tls = tls.as_ref();
            let command = if setup.system.is_hutong() {
                let mut command = hutong(place, setup, &at, index, tls);
                if let Some(secured) = &secured {
                    secured.add_to_hutong(&mut command);
                }
                command.arg("--data-dir").arg(folder.join(format!("hutong-{index}")));
                command.args(setup.serve.split_whitespace());
                if let Some(bucket) = &broker.bucket {
                    command
                        .args(TIERING)
                        .arg(format!("--bucket=file://{}", bucket.path().display()));
                }
                command
            } else if setup.system.is_nats() {
                let nats = place.nats.as_ref().context("NATS wasn't installed")?;
                nats.prepare(folder, ports[index], setup.system == System::NatsAlways)?
            } else {
                let kafka = place.kafka.as_ref().context("Kafka wasn't installed")?;
                let flushes_all = setup.system == System::KafkaFlush;
                kafka.prepare(
                    folder,
                    &Node { index, ports: &ports, flushes_all, tls, is_secured: setup.is_secured },
                )?
            };
            broker.commands.push(pinned(&cpus, &command));
            broker.start_next(place)?;
        }
        broker.wait_until("get ready", |broker| broker.is_ready(place))?;
        if let Some(secured) = secured {
            secured.admit_client(&place.tools, &broker.login)?;
        }
        broker.limit(false)?;
        Ok(broker)
    }

    /// Starts the first node that doesn't run.
    ///
    /// # Errors
    /// A sentence: its program can't be run.
    pub fn start_next(&mut self, place: &Workbench) -> anyhow::Result<()> {
        let index = self.nodes.len();
        let title = self.setup.system.title();
        let log = place.work.path().join(format!("node-{index}.log"));
        self.nodes.push(Process::start(title, &mut self.commands[index], &log)?);
        Ok(())
    }

    /// Stops the last node as a deployment does, and waits until it has ended.
    ///
    /// # Errors
    /// A sentence: it doesn't end.
    pub fn stop_last(&mut self) -> anyhow::Result<()> {
        let mut node = self.nodes.pop().context("no node runs")?;
        node.signal(Signal::SIGTERM);
        node.wait(TIMEOUT, |_| {}).map(drop)
    }

    fn disks(&self) -> impl Iterator<Item = &Disk> {
        [&self.disk].into_iter().chain(&self.other_disks)
    }

    /// How many nodes write to `disk`. They share the machine's own disk, but no modelled one.
    pub fn nodes_per_disk(&self) -> usize {
        self.setup.nodes / self.disks().count()
    }

    /// Sets or lifts the limits of all disks.
    ///
    /// # Errors
    /// A cloud volume has ended.
    pub fn limit(&self, is_on: bool) -> anyhow::Result<()> {
        self.disks().try_for_each(|disk| disk.limit(is_on))
    }

    /// A series of the metrics of Hutong's first node, named with its labels or without any.
    ///
    /// # Errors
    /// A sentence: the node doesn't answer, or has no such series.
    pub fn metric(&self, series: &str) -> anyhow::Result<f64> {
        let said = self.nodes[0].said();
        let address =
            said.split_once("metrics at http://").and_then(|(_, url)| url.split('/').next());
        let mut socket = TcpStream::connect(address.context("Hutong serves no metrics")?)
            .context("can't reach Hutong's metrics")?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let page = read_to_string(socket).context("can't read Hutong's metrics")?;
        let lines = page.lines().filter(|line| line.starts_with(series));
        let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        values.reduce(|sum, value| sum + value).with_context(|| format!("Hutong has no {series}"))
    }

    fn is_ready(&self, place: &Workbench) -> bool {
        let (tool, words) = match self.setup.system.is_nats() {
            true => ("hutong-load", "jetstream --in-flight 1 --warmup 0s --duration 50ms".into()),
            false => {
                let create = "topic create ready --partitions 1 --if-not-exists --timeout 5";
                ("hutong", format!("{create} --replication-factor {}", self.setup.nodes))
            }
        };
        output_of(place.tools.command(tool).args(words.split(' ')).args(&self.login)).is_ok()
    }

    /// Looks until something is so. `what` is the verb for the error.
    ///
    /// # Errors
    /// A sentence: a node has ended, or it took too long.
    pub fn wait_until(
        &mut self,
        what: &str,
        is_so: impl Fn(&Broker) -> bool,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while !is_so(self) {
            go_on()?;
            self.check()?;
            if Instant::now() > deadline {
                let title = self.setup.system.title();
                let said = self.nodes[0].last_words();
                bail!("{title} did not {what} within {} s: {said}", TIMEOUT.as_secs());
            }
            sleep(LOOK);
        }
        Ok(())
    }

    /// Checks that all nodes still run.
    ///
    /// # Errors
    /// A sentence with the last words of one that doesn't.
    pub fn check(&mut self) -> anyhow::Result<()> {
        self.nodes.iter_mut().find_map(Process::ended).map_or(Ok(()), |why| bail!(why))
    }

    /// CPU seconds that all nodes have used.
    pub fn cpu_seconds(&self) -> f64 {
        self.nodes.iter().map(Process::cpu_seconds).sum()
    }

    /// The most MiB of memory that any node has had since its start.
    pub fn most_memory(&self) -> Option<f64> {
        let kib = self.nodes.iter().filter_map(|node| node.proc("status", "VmHWM"));
        kib.reduce(f64::max).map(|kib| kib / 1024.0)
    }

    /// The bytes in its bucket.
    pub fn uploaded(&self) -> f64 {
        let objects = self.bucket.iter().flat_map(|bucket| files(bucket.path()));
        objects.flat_map(std::fs::metadata).map(|it| it.len() as f64).sum()
    }

    /// Makes the topic of a load. The client makes a stream of NATS by itself.
    ///
    /// # Errors
    /// The broker refuses.
    pub fn create(
        &mut self,
        place: &Workbench,
        topic: &str,
        load: &Load,
        system: System,
    ) -> anyhow::Result<()> {
        if system.is_nats() {
            return Ok(());
        }
        let mut create = place.tools.command("hutong");
        create.args(["topic", "create", topic, "--partitions", &load.partitions.to_string()]);
        create.args(["--replication-factor", &self.setup.nodes.to_string(), "--timeout", "60"]);
        if system == System::KafkaFlush {
            create.args(["--config", "flush.messages=1"]);
        }
        output_of(create.args(&self.login))?;
        if let Some(lag) = load.deadline {
            let line = format!(
                "topic create {topic}_state --partitions 12 --config cleanup.policy=compact \
                 --config max.compaction.lag.ms={lag}"
            );
            output_of(place.tools.command("hutong").args(line.split(' ')).args(&self.login))?;
        }
        // Kafka answers before its partitions have their leaders.
        self.wait_until("lead a new topic", |broker| {
            let mut read = place.tools.command("hutong");
            output_of(read.args(["consume", topic, "--until-end"]).args(&broker.login)).is_ok()
        })
    }

    /// Deletes a topic of Kafka, and waits until its files are gone.
    ///
    /// # Errors
    /// The broker refuses, or keeps the files.
    pub fn delete(&mut self, place: &Workbench, topic: &str) -> anyhow::Result<()> {
        let mut delete = place.tools.command("hutong");
        output_of(delete.args(["topic", "delete", topic, "--timeout", "60"]).args(&self.login))?;
        self.wait_until("delete a topic", |broker| !broker.disk.has(&format!("{topic}-")))
    }

    /// Flushes the disk, and waits until the broker has left disk and CPU alone for `seconds`.
    /// Returns whether that happened within twenty times as long.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn rest(&self, seconds: f64) -> anyhow::Result<bool> {
        let used = || (self.disk.bytes().unwrap_or_default()[1], self.cpu_seconds());
        for _ in 0..20 {
            self.disks().try_for_each(Disk::sync)?;
            let before = used();
            sleep(Duration::from_secs_f64(seconds));
            go_on()?;
            let (bytes, cpu) = used();
            let cpus = 0.2 * self.setup.nodes as f64;
            if bytes - before.0 < 2e6 * seconds && cpu - before.1 < cpus * seconds {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The command of a node of Hutong, without its directory.
fn hutong(
    place: &Workbench,
    Setup { system, is_secured, .. }: Setup,
    at: &[String],
    index: usize,
    tls: Option<&Certificate>,
) -> Command {
    let mut command = place.tools.command("hutong");
    let shards = if system == System::HutongTwoShards { "2" } else { "1" };
    command.args(["serve", "--no-page", "--metrics", "127.0.0.1:0", "--shards", shards]);
    if at.len() > 1 || system == System::HutongTwoShards {
        command.arg("--no-pin");
    }
    if at.len() > 1 {
        let peers: Vec<String> = (1..).zip(at).map(|(id, at)| format!("{id}@{at}")).collect();
        command.args(["--cluster-id", "compare", "--peers", &peers.join(",")]);
        command.args(["--node-id", &(index + 1).to_string()]);
    }
    if let Some(tls) = tls {
        let protocol = if is_secured { "SASL_SSL" } else { "SSL" };
        command.args(["--listeners", &format!("{protocol}://{}", at[index])]);
        command.args(["--ssl-certificate", &tls.chain(), "--ssl-key", &tls.key()]);
    } else if at.len() == 1 {
        command.args(["--listen", &at[index]]);
    }
    command
}

/// Ports that are free, each with the next one. They are below those that Linux gives to clients.
pub fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let pairs = (24_000..25_000).step_by(2).filter(|&port| is_free(port) && is_free(port + 1));
    let ports: Vec<u16> = pairs.take(count).collect();
    if ports.len() < count { bail!("no ports from 24000 to 24999 are free") } else { Ok(ports) }
}
