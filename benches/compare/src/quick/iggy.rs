//! Apache Iggy under its own load generator, with every write persisted on a quorum.
//!
//! The user brings the programs. Their options and their output are those of Iggy 0.10.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use toml::{Table, Value, toml};

use super::{DataFolder, Figures, RECORD_BYTES, Round};
use crate::bench::rig::{link, now, pause, run, spawn};
use crate::broker::free_ports;
use crate::child::Process;

/// Iggy's own default configuration.
const DEFAULTS: &str = "config.toml";
const READY_SECONDS_MAX: f64 = 30.0;
/// How long the nodes get to elect their leaders.
const ELECTION_SECONDS: f64 = 4.0;

/// Lets commands use the programs and the configuration in `folder`.
pub(super) fn link_programs(folder: &Path) -> Result<()> {
    for name in ["iggy-server", "iggy-bench", DEFAULTS] {
        link(&folder.join(name), name).with_context(|| {
            format!("--iggy needs a folder with iggy-server, iggy-bench and Iggy's {DEFAULTS}")
        })?;
    }
    Ok(())
}

/// Runs a round of about this many requests. Iggy's generator can't run for a given time.
pub(super) fn measure(round: Round<'_>, requests: f64) -> Result<Figures> {
    let _data = DataFolder;
    let ports = free_ports(2 * round.nodes)?;
    let nodes = (0..round.nodes).map(|index| start(round, index, &ports));
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    pause(ELECTION_SECONDS)?;
    let produce = |requests_each: usize| {
        let cpu_seconds = || nodes.iter().map(Process::cpu_seconds).sum::<f64>();
        let before = cpu_seconds();
        let said = run(&load_command(round, requests_each, ports[0]))?;
        anyhow::Ok((cpu_seconds() - before, said))
    };
    // Logins and a new topic cost Iggy much CPU time. A run of next to no records shows how much.
    let (setup_seconds, _) = produce(1)?;
    let requests_each = (requests / round.shape.producers as f64).ceil() as usize;
    let (cpu_seconds, said) = produce(requests_each + 1)?;
    ensure!(
        cpu_seconds > setup_seconds,
        "Iggy's round was too short to measure: give more --seconds"
    );
    let requests = (requests_each * round.shape.producers) as f64;
    let rate = number_behind(&said, " MB/s, ")? / round.shape.batch_records as f64;
    Ok(Figures {
        requests,
        seconds: requests / rate,
        cpu_seconds: cpu_seconds - setup_seconds,
        p999_ms: number_behind(&said, "p999 latency: ")?,
    })
}

/// Starts a node. The first half of `ports` is for clients, and the second half for replicas.
fn start(round: Round<'_>, index: usize, ports: &[u16]) -> Result<Process> {
    let defaults = fs::read_to_string(DEFAULTS)?;
    let config = configure(&defaults, index, ports).context("can't use Iggy's configuration")?;
    let file = format!("iggy-{index}.toml");
    fs::write(&file, config.to_string())?;
    let replica = if round.nodes > 1 { format!("--replica-id {index}") } else { String::new() };
    let mut node = spawn(&format!(
        "taskset -c {} env IGGY_CONFIG_PATH={file} IGGY_ROOT_USERNAME=iggy \
         IGGY_ROOT_PASSWORD=iggy ./iggy-server {replica}",
        round.args.broker_cpu
    ))?;
    // A cluster's node may only listen once the others run.
    if index + 1 == round.nodes {
        let began = now();
        while TcpStream::connect(("127.0.0.1", ports[index])).is_err() {
            if node.ended().is_some() || now() > began + READY_SECONDS_MAX {
                bail!("a node of Iggy did not get ready: {}", node.last_words());
            }
            pause(0.05)?;
        }
    }
    Ok(node)
}

/// Iggy's defaults, with one shard and only the TCP port.
fn configure(defaults: &str, index: usize, ports: &[u16]) -> Result<Table> {
    let (for_clients, for_replicas) = ports.split_at(ports.len() / 2);
    let members = for_clients.iter().zip(for_replicas).zip(0..).map(|((&tcp, &replica), id)| {
        toml! {
            name = (format!("node-{id}"))
            ip = "127.0.0.1"
            replica_id = id
            ports = { tcp = tcp, tcp_replica = replica }
        }
    });
    let mut config: Table = defaults.parse()?;
    config.insert("path".into(), format!("{}/{index}", DataFolder::NAME).into());
    for (section, key, value) in [
        ("tcp", "address", Value::from(format!("127.0.0.1:{}", for_clients[index]))),
        ("http", "enabled", false.into()),
        ("quic", "enabled", false.into()),
        ("websocket", "enabled", false.into()),
        ("sharding", "cpu_allocation", 1.into()),
        ("cluster", "enabled", (for_clients.len() > 1).into()),
        ("cluster", "nodes", Vec::from_iter(members).into()),
    ] {
        let table = config.get_mut(section).and_then(Value::as_table_mut);
        table.with_context(|| format!("it has no [{section}]"))?.insert(key.into(), value);
    }
    Ok(config)
}

fn load_command(round: Round<'_>, requests_each: usize, port: u16) -> String {
    let Round { args, shape, .. } = round;
    format!(
        "taskset -c {} ./iggy-bench -m {RECORD_BYTES} -P {} -T {}B --durability persisted \
         --consumer-offset-durability persisted bp --partitions {} --producers {} tcp \
         --server-address 127.0.0.1:{port}",
        args.load_cpu,
        shape.batch_records,
        requests_each * shape.producers * round.request_bytes(),
        shape.partitions,
        shape.producers,
    )
}

/// The number that follows these words in the line with the producers' results.
fn number_behind(said: &str, words: &str) -> Result<f64> {
    let results = said.split_once("Results: Total throughput: ").map(|(_, results)| results);
    let number = results.and_then(|results| results.split_once(words)?.1.split(' ').next());
    number.and_then(|number| number.parse().ok()).context("iggy-bench has printed no result")
}
