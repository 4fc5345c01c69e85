//! The systems that are compared, and how each is started on a new directory.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use anyhow::bail;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::args::Args;
use crate::certificate::Certificate;
use crate::child::{Process, Scratch, go_on, output_of};
use crate::kafka::{self, Kafka};
use crate::nats::Nats;
use crate::tools::Tools;

/// A JVM and a KRaft quorum need a while.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(100);
/// The arguments of [`System::HutongTwoShards`]. Its directory follows.
const TWO_SHARDS: &str = "serve --listen 127.0.0.1:0 --shards 2 --no-pin --no-page --data-dir";

/// Who is compared.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum System {
    /// Every acknowledged record is on disk
    Hutong,
    /// Hutong with two shards on one CPU; each transaction needs both
    HutongTwoShards,
    /// Kafka as it comes: acknowledged records are in memory
    Kafka,
    /// Kafka with log.flush.interval.messages=1: it promises what Hutong does
    KafkaFlush,
    /// NATS JetStream as it comes: acknowledged messages are in memory
    Nats,
    /// NATS JetStream with sync_interval: always: it promises what Hutong does
    NatsAlways,
    /// Hutong with a TLS listener
    HutongTls,
    /// Kafka as it comes, with a TLS listener and the same certificate
    KafkaTls,
}

/// The other systems, once they are installed.
#[derive(Debug, Default)]
pub struct Others {
    pub kafka: Option<Kafka>,
    pub nats: Option<Nats>,
}

impl System {
    /// The systems of `benchmarks.md`.
    pub const DEFAULT: [System; 5] =
        [System::Hutong, System::Kafka, System::KafkaFlush, System::Nats, System::NatsAlways];

    /// The systems of `benchmarks-tls.md`.
    pub const OF_TLS_PAGE: [System; 4] =
        [System::Hutong, System::Kafka, System::HutongTls, System::KafkaTls];

    /// The systems of `benchmarks-transactions.md`.
    pub const OF_TRANSACTIONS_PAGE: [System; 4] =
        [System::Hutong, System::HutongTwoShards, System::Kafka, System::KafkaFlush];

    /// Whether it is Hutong, with whatever settings.
    pub fn is_hutong(self) -> bool {
        matches!(self, System::Hutong | System::HutongTwoShards | System::HutongTls)
    }

    /// Whether its clients come by TLS.
    pub fn has_tls(self) -> bool {
        matches!(self, System::HutongTls | System::KafkaTls)
    }

    /// Its certificate below the directory of a run, if it has one.
    pub fn certificate(self, work: &Path) -> Option<Certificate> {
        self.has_tls().then(|| Certificate::below(work))
    }

    /// Whether it speaks NATS's protocol instead of Kafka's.
    pub fn is_nats(self) -> bool {
        matches!(self, System::Nats | System::NatsAlways)
    }

    /// Its name on the command line and in files.
    pub fn key(self) -> &'static str {
        match self {
            System::Hutong => "hutong",
            System::HutongTwoShards => "hutong-two-shards",
            System::Kafka => "kafka",
            System::KafkaFlush => "kafka-flush",
            System::Nats => "nats",
            System::NatsAlways => "nats-always",
            System::HutongTls => "hutong-tls",
            System::KafkaTls => "kafka-tls",
        }
    }

    /// Its name for people.
    pub fn title(self) -> &'static str {
        match self {
            System::Hutong => "Hutong",
            System::HutongTwoShards => "Hutong, two shards",
            System::Kafka => "Kafka",
            System::KafkaFlush => "Kafka, flushing",
            System::Nats => "NATS",
            System::NatsAlways => "NATS, syncing",
            System::HutongTls => "Hutong with TLS",
            System::KafkaTls => "Kafka with TLS",
        }
    }
}

/// A system that runs. It ends, and its data goes, when this is dropped.
pub struct Broker {
    pub process: Process,
    /// Host and port.
    pub at: String,
    /// The options that a client needs besides the address.
    pub login: Vec<String>,
    // Behind the process: what it writes to must outlive it.
    _data: Scratch,
}

impl Broker {
    /// Starts it on a directory of its own, and returns when topics can be made.
    ///
    /// # Errors
    /// A sentence with its last words.
    pub fn start(
        system: System,
        args: &Args,
        tools: &Tools,
        others: &Others,
        work: &Path,
    ) -> anyhow::Result<Broker> {
        let data = Scratch::new(work.join(system.key()))?;
        let tls = system.certificate(work);
        let tls = tls.as_ref();
        let (mut command, port) = match system {
            System::HutongTwoShards => {
                let mut command = tools.command("hutong");
                command.args(TWO_SHARDS.split(' ')).arg(data.path().join("hutong"));
                (pinned(args.broker_cpu, &command), None)
            }
            System::Hutong | System::HutongTls => {
                (hutong(args, tools, &data.path().join("hutong"), tls), None)
            }
            System::Kafka | System::KafkaFlush | System::KafkaTls => {
                let kafka = others.kafka.as_ref().context("Kafka wasn't installed")?;
                let (java, port) = kafka.prepare(data.path(), system == System::KafkaFlush, tls)?;
                (pinned(args.broker_cpu, &java), Some(port))
            }
            System::Nats | System::NatsAlways => {
                let nats = others.nats.as_ref().context("NATS wasn't installed")?;
                let (server, port) = nats.prepare(data.path(), system == System::NatsAlways)?;
                (pinned(args.broker_cpu, &server), Some(port))
            }
        };
        let process = Process::start(&mut command, &data.path().join("log"))?;
        let login = tls.map_or(Vec::new(), |tls| vec!["--ssl-ca".into(), tls.ca()]);
        let mut broker = Broker { process, at: String::new(), login, _data: data };
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            broker.at = match port {
                Some(port) => format!("127.0.0.1:{port}"),
                None => told(&broker.process.said()).unwrap_or_default(),
            };
            if !broker.at.is_empty() && broker.is_ready(system, tools) {
                return Ok(broker);
            }
            go_on()?;
            if let Some(ended) = broker.process.ended() {
                bail!("{} did not start: {ended}", system.title());
            }
            if Instant::now() > deadline {
                let said = broker.process.last_words();
                let seconds = READY_TIMEOUT.as_secs();
                bail!("{} did not get ready within {seconds} s: {said}", system.title());
            }
            std::thread::sleep(LOOK);
        }
    }

    fn is_ready(&self, system: System, tools: &Tools) -> bool {
        if system.is_nats() {
            let mut publish = tools.command("hutong-load");
            publish.args(["jetstream", "--topic", "ready", "--in-flight", "1", "--warmup", "0s"]);
            return output_of(publish.args(["--duration", "50ms", "--bootstrap", &self.at]))
                .is_ok();
        }
        let mut create = tools.command("hutong");
        create.args(["topic", "create", "ready", "--partitions", "1", "--if-not-exists"]);
        output_of(create.args(["--timeout", "5", "--bootstrap", &self.at]).args(&self.login))
            .is_ok()
    }
}

/// How a system is started, for the page. `DIR` and `PORT` stand for what differs each time.
pub fn command_line(system: System, args: &Args) -> String {
    let (cpu, dir) = (args.broker_cpu, Path::new("DIR"));
    match system {
        System::HutongTwoShards => format!("taskset -c {cpu} hutong {TWO_SHARDS} DIR"),
        System::Hutong | System::HutongTls => {
            format!("hutong {}", serve(cpu, dir, system.certificate(dir).as_ref()).join(" "))
        }
        System::Kafka | System::KafkaFlush | System::KafkaTls => format!(
            "taskset -c {cpu} java {} -cp LIBS kafka.Kafka server.properties",
            kafka::jvm_options()
        ),
        System::Nats | System::NatsAlways => {
            format!("taskset -c {cpu} nats-server --config nats.conf")
        }
    }
}

fn serve(cpu: usize, data: &Path, tls: Option<&Certificate>) -> Vec<String> {
    let (cpu, data) = (cpu.to_string(), data.display().to_string());
    let (listen, at) = match tls {
        Some(_) => ("--listeners", "SSL://127.0.0.1:0"),
        None => ("--listen", "127.0.0.1:0"),
    };
    let words = ["serve", "--data-dir", &data, listen, at, "--shards", "1", "--cpus", &cpu];
    let mut words = words.map(str::to_owned).to_vec();
    words.push("--no-page".into());
    if let Some(tls) = tls {
        words.extend(["--ssl-certificate".into(), tls.chain(), "--ssl-key".into(), tls.key()]);
    }
    words
}

fn hutong(args: &Args, tools: &Tools, data: &Path, tls: Option<&Certificate>) -> Command {
    let mut command = tools.command("hutong");
    command.args(serve(args.broker_cpu, data, tls));
    command
}

/// The same command on one CPU: taskset becomes what it starts.
fn pinned(cpu: usize, command: &Command) -> Command {
    let mut pinned = Command::new("taskset");
    pinned.args(["-c", &cpu.to_string()]).arg(command.get_program()).args(command.get_args());
    pinned
}

/// Where Hutong says that it listens.
fn told(said: &str) -> Option<String> {
    let line = said.lines().find(|line| line.contains("hutong ready:"))?;
    let at = line.split([' ', '/']).find(|word| word.starts_with("127.0.0.1:"))?;
    // Several shards have a range of ports.
    at.split([',', '-']).next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hutong_tells_where_it_listens() {
        let said = "INFO journal: O_DSYNC\nhutong ready: node 0, 1 shard at 127.0.0.1:4711, data";
        assert_eq!(told(said).as_deref(), Some("127.0.0.1:4711"));
        assert_eq!(
            told("hutong ready: 2 shards at 127.0.0.1:7-8,").as_deref(),
            Some("127.0.0.1:7")
        );
        assert_eq!(told("INFO journal: 127.0.0.1:1"), None);
    }
}
