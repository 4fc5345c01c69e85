//! What a bucket costs in requests and bytes: `bucket`.

use std::fs;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum, value_parser};

use super::disks::named;
use super::rig::*;
use super::table::Table;
use crate::broker::free_ports;

const GIB: f64 = 1024.0 * MIB;
const JOURNAL_BYTES: f64 = 256.0 * MIB;
const SEGMENT_BYTES: f64 = 128.0 * MIB;
/// Batches of 16 KiB, which is the default of Kafka's producer.
const LOAD: &str = "--batch-records 16 --record-bytes 1000 --connections 4";

/// Counts the requests to a bucket, which is a directory here, and the bytes that it costs and
/// saves. Needs room for six times --gib
#[derive(Args)]
pub struct Bucket {
    /// The parts to run
    #[arg(default_values = ["packs", "new-node", "backups"])]
    parts: Vec<Part>,
    /// GiB that `packs` writes. `new-node` takes half and twice as much, and `backups` half
    #[arg(long, default_value = "2", value_parser = value_parser!(u8).range(2..))]
    gib: u8,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// Three nodes pack 16 or 1,000 partitions and keep 128 MiB, and a consumer reads them all
    Packs,
    /// The bytes that a new node copies
    NewNode,
    /// The automatic backups of a node that has packed its records
    Backups,
}

/// The command of a node that knows these ports, for the nodes 1 and up.
fn line(id: usize, ports: &[u16], has_bucket: bool) -> Result<String> {
    let peers = (1..).zip(ports).map(|(id, port)| format!("{id}@127.0.0.1:{port}"));
    let bucket = format!("--bucket file://{}", fs::canonicalize("bucket")?.display());
    // The scrub would count as reads. A large cache would serve the records that are in the bucket.
    Ok(format!(
        "{SERVE} --shards 1 --no-pin --metrics 127.0.0.1:0 --cluster-id bench --groups 1 --node-id \
         {id} --peers {} --data-dir nodes/{id} --journal-bytes 256MiB --scrub-per-second 0 --set \
         hutong.backup.enable=false --journal-cache 48MiB {}",
        Vec::from_iter(peers).join(","),
        if has_bucket { &bucket } else { "" }
    ))
}

/// Starts nodes on an empty bucket, with the topic `load`. The leader comes first.
fn start(ports: &[u16], has_bucket: bool, topic: &str) -> Result<Vec<Node>> {
    for folder in ["nodes", "bucket"] {
        let _ = fs::remove_dir_all(folder);
        fs::create_dir(folder)?;
    }
    let nodes = (1..=ports.len()).map(|id| Node::spawn(&line(id, ports, has_bucket)?));
    let nodes = Vec::from_iter(nodes).into_iter().map(|node| node?.ready());
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    nodes[0].until("lead", || Ok(nodes[0].metric("hutong_group_leader", "")? == 1.0))?;
    if has_bucket {
        nodes[0]
            .until("use its bucket", || Ok(nodes[0].metric("hutong_bucket_ready", "")? > 0.0))?;
    }
    nodes[0].topic(&format!("create load --config remote.storage.enable=true {topic}"))?;
    Ok(nodes)
}

/// The requests of a kind so far, and their bytes.
fn requests(node: &Node, kind: &str) -> Result<(f64, f64)> {
    let total = |what| node.metric(&format!("hutong_bucket_{what}_total"), kind);
    Ok((total("requests")?, total("bytes")?))
}

/// The bytes that a node has read from its disk, and those that it has written there.
fn disk_bytes(node: &Node) -> Result<(f64, f64)> {
    let uploaded = requests(node, "put")?.1.max(0.0);
    Ok((node.proc("io", "read_bytes")?, node.proc("io", "write_bytes")? - uploaded))
}

/// Writes at least so many bytes, and waits until the nodes have nothing left to do. Returns the
/// bytes of the batches.
fn fill(nodes: &[Node], bytes: f64) -> Result<f64> {
    let written = || nodes[0].metric("hutong_group_record_bytes_total", "");
    // At full speed, the journal would outgrow its size, which is another state.
    let load = nodes[0].begin(&format!("produce {LOAD} --rate 2500 --warmup 0s --duration 10h"))?;
    nodes[0].until("get its records", || Ok(written()? >= bytes))?;
    Report::stop(load)?;
    for node in nodes {
        let journal = || node.metric("hutong_group_journal_bytes", "");
        node.until("settle its journal", || Ok(journal()? <= JOURNAL_BYTES + SEGMENT_BYTES))?;
    }
    // Packed records leave the disk with the next checkpoint and the next check of retention.
    let state = || nodes.iter().map(disk_bytes).collect::<Result<Vec<_>>>();
    while state()? != pause(15.0).and_then(|()| state())? {}
    written()
}

impl Bucket {
    pub fn run(&self) -> Result<()> {
        let bytes = f64::from(self.gib) * GIB;
        self.parts.iter().try_for_each(|part| match part {
            Part::Packs => packs(bytes),
            Part::NewNode => new_node(bytes),
            Part::Backups => backups(bytes / 2.0),
        })
    }
}

fn packs(bytes: f64) -> Result<()> {
    let sides = [("16, no bucket", 16), ("16", 16), ("1,000", 1000)];
    let mut table = Table::new(&format!("partitions|{}", sides.map(|it| it.0).join("|")));
    for (nth, (side, partitions)) in sides.into_iter().enumerate() {
        let local = (128 << 20) / partitions;
        let topic = format!("--partitions {partitions} --config local.retention.bytes={local}");
        let nodes = start(&free_ports(3)?, nth > 0, &topic)?;
        let leader = &nodes[0];
        let before = requests(&nodes[0], "put")?;
        let written = fill(&nodes, bytes)?;
        let dense = nodes.iter().map(|it| it.metric("hutong_group_dense_bytes", ""));
        let dense = dense.collect::<Result<Vec<_>>>()?.into_iter().fold(0.0, f64::max);
        let own = disk_bytes(leader)?;
        let follower = disk_bytes(&nodes[1])?;
        let rows = [
            ("bytes that the leader writes for a byte", own.1 / written),
            ("bytes that it reads", own.0 / written),
            ("bytes that a follower reads", follower.0 / written),
            ("MiB of dense files, on the fullest disk", dense / MIB),
        ];
        table.column(side, &rows);
        if nth == 0 {
            continue;
        }
        let packed = leader.metric("hutong_topic_bucket_bytes", "load")?;
        let puts = requests(leader, "put")?;
        let gets = requests(leader, "get")?;
        let on_disk = leader.metric("hutong_topic_bytes", "load")?;
        let read = run(&format!("./hutong consume load --until-end --format \\n {}", leader.to))?;
        let records = leader.metric("hutong_group_records_total", "")?;
        ensure!(read.lines().count() as f64 == records, "a consumer hasn't got all records");
        let after = requests(leader, "get")?;
        let cold = written - on_disk;
        let rows = [
            ("PUTs for a GiB of packs", (puts.0 - before.0) / packed * GIB),
            ("bytes uploaded for a packed byte", (puts.1 - before.1) / packed),
            ("bytes that the leader reads for a packed byte", own.0 / packed),
            ("GETs for a GiB that a consumer reads", (after.0 - gets.0) / cold * GIB),
            ("bytes downloaded for a byte of that", (after.1 - gets.1) / cold),
        ];
        table.column(side, &rows);
    }
    table.show()
}

fn new_node(bytes: f64) -> Result<()> {
    let sides = [bytes / 2.0, 2.0 * bytes].map(|it| (format!("{} GiB", it / GIB), it));
    let mut table = Table::new(&format!("history|{}|{}", sides[0].0, sides[1].0));
    for (side, bytes) in sides {
        let ports = free_ports(2)?;
        let first = start(&ports[..1], true, "--partitions 16 --config local.retention.ms=1s")?;
        fill(&first, bytes)?;
        let journal = first[0].metric("hutong_group_journal_bytes", "")?;
        let new = Node::spawn(&format!("{} --join", line(2, &ports, true)?))?;
        let began = now();
        // It returns when the node votes.
        run(&format!("./hutong cluster add 2@127.0.0.1:{} {}", ports[1], first[0].to))?;
        let took = now() - began;
        let new = new.ready()?;
        let received = new.metric("hutong_peer_received_bytes_total", "")?;
        let packs = requests(&new, "get")?.0 - PROBE_GETS;
        let rows = [
            ("MiB of the journal", journal / MIB),
            ("MiB that a new node gets", received / MIB),
            ("its GETs of packs and indexes", packs),
            ("seconds until it votes", took),
        ];
        table.column(&side, &rows);
    }
    table.show()
}

/// A node tries its bucket when it makes its data directory, and when it has started.
const PROBE_GETS: f64 = 2.0;

fn backups(bytes: f64) -> Result<()> {
    const IDLE: usize = 5;
    let mut table = Table::new("automatic backups|measured");
    let nodes = start(&free_ports(1)?, true, "--partitions 16 --config local.retention.ms=1s")?;
    let node = &nodes[0];
    fill(&nodes, bytes + JOURNAL_BYTES + SEGMENT_BYTES)?;
    let before = requests(node, "put")?;
    let settings = "hutong.backup.enable=true hutong.backup.interval.ms=3s";
    run(&format!("./hutong cluster config set {settings} {}", node.to))?;
    let after = |count| {
        let claims = || named("bucket/claims", "", "");
        let made = || claims().iter().filter(|it| it.to_string_lossy().contains("-auto")).count();
        node.until("back itself up", || Ok(made() >= count)).and_then(|()| requests(node, "put"))
    };
    // The second one may follow a long first one at once.
    let first = after(3)?;
    let idle = after(3 + IDLE)?;
    table.row("MiB in packs", &[node.metric("hutong_topic_bucket_bytes", "load")? / MIB]);
    table.row("MiB of the journal", &[node.metric("hutong_group_journal_bytes", "")? / MIB]);
    table.row("MiB that the first backup uploads", &[(first.1 - before.1) / MIB]);
    table.row("PUTs for a backup of the idle node", &[(idle.0 - first.0) / IDLE as f64]);
    table.show()
}
