//! How long maintenance holds a shard up, with very many partitions, groups, queues or ids.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;

use super::rig::{Node, ONE_SHARD, Report, SERVE, lasting, pause, run};
use super::table::Table;

const PARTITIONS: usize = 100_000;
const MANY: usize = 20_000;
/// Longer than the time between two checks of retention.
const CHECK_SECONDS: f64 = 12.0;
/// ApiVersions in version 0, behind its length.
const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0];

/// Shows the most CPU time that a shard takes between two answers to a bystander. Takes 4 minutes
#[derive(clap::Args)]
pub struct Turns {
    /// What the shard has very many of
    #[arg(long, value_delimiter = ',', default_value = "partitions,compacted,groups,queues,ids")]
    only: Vec<Kind>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Kind {
    Partitions,
    Compacted,
    Groups,
    Queues,
    Ids,
}

/// A node, and its row of the table.
struct Watch<'a> {
    node: &'a Node,
    table: &'a mut Table,
    row: &'static str,
}

impl Turns {
    pub fn run(&self) -> Result<()> {
        let mut table = Table::new("ms|created|listed|under load|idle|expired|deleted");
        for kind in &self.only {
            let small = "--segment-bytes 32MiB --journal-bytes 32MiB";
            let node = &Node::fresh("data", &format!("{SERVE} {ONE_SHARD} {small}"))?;
            let mut watch = Watch { node, table: &mut table, row: "" };
            match kind {
                Kind::Partitions => watch.of("100,000 partitions").partitions("delete"),
                Kind::Compacted => watch.of("100,000 compacted ones").partitions("compact,delete"),
                Kind::Groups => watch.of("20,000 consumer groups").groups(),
                Kind::Queues => watch.of("20,000 queues").queues(),
                Kind::Ids => watch.of("20,000 transactional ids").ids(),
            }?;
        }
        table.show()
    }
}

impl Watch<'_> {
    fn of(&mut self, row: &'static str) -> &mut Self {
        self.row = row;
        self
    }

    fn partitions(&mut self, policy: &str) -> Result<()> {
        let node = self.node;
        let topic = format!("load --partitions {PARTITIONS}");
        self.after(
            "created",
            &format!("topic create {topic} --config cleanup.policy={policy}"),
            0.5,
        )?;
        let load = format!("produce --cpus 1 --keys 500000 --rate 30000 {}", lasting(0.0, 25.0));
        // The client begins by asking for the metadata of all partitions.
        let load =
            self.during("listed", || node.begin(&load).and_then(|it| pause(3.0).map(|()| it)))?;
        self.during("under load", || Report::of(load))?;
        self.during("idle", || pause(CHECK_SECONDS))?;
        self.after("expired", "cluster config set log.retention.ms=1 --execute", CHECK_SECONDS)?;
        node.load(&format!("produce --cpus 1 --keys 500000 --rate 100000 {}", lasting(0.0, 3.0)))?;
        self.after("deleted", "topic delete load", 2.0)
    }

    fn groups(&mut self) -> Result<()> {
        let groups = format!("--groups {MANY} --connections 1 --window 1024");
        run(&format!("./hutong-load commits {groups} --duration 3s {}", self.node.to))?;
        self.beside_a_producer()?;
        let names: String = (0..MANY).map(|number| format!(" load-commits-{number}")).collect();
        self.after("deleted", &format!("group delete{names}"), 0.5)
    }

    fn queues(&mut self) -> Result<()> {
        self.node
            .load(&format!("produce --partitions {MANY} --rate {MANY} {}", lasting(0.0, 2.0)))?;
        self.after("created", "consume load --queue workers --from beginning --until-end", 0.5)?;
        self.beside_a_producer()?;
        self.after("deleted", "group delete workers", CHECK_SECONDS)
    }

    fn ids(&mut self) -> Result<()> {
        let producers = format!("--producers {MANY} --connections 16");
        self.node.load(&format!("transactions {producers} {}", lasting(0.0, 2.0)))?;
        self.beside_a_producer()?;
        self.after("expired", "cluster config set transactional.id.expiration.ms=1000", 3.0)
    }

    /// A producer of another topic causes a checkpoint every few seconds.
    fn beside_a_producer(&mut self) -> Result<()> {
        let node = self.node;
        let seconds = lasting(0.0, CHECK_SECONDS);
        let load =
            format!("produce --cpus 1 --topic flow --rate 300 --record-bytes 65536 {seconds}");
        self.during("under load", || node.load(&load)).map(drop)
    }

    /// Watches a command of `hutong`, and some seconds after it.
    fn after(&mut self, column: &str, command: &str, seconds: f64) -> Result<()> {
        let line = format!("./hutong {command} {}", self.node.to);
        self.during(column, || run(&line).and_then(|_| pause(seconds)))
    }

    fn during<T>(&mut self, column: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.node.process.pid()))?.flatten();
        let shard = threads.map(|it| it.path()).find(|it| {
            fs::read_to_string(it.join("comm")).is_ok_and(|name| name.contains("shard"))
        });
        let file = shard.context("the node has no shard")?.join("schedstat");
        let cpu_ns = || -> Result<u64> {
            Ok(fs::read_to_string(&file)?.split(' ').next().unwrap_or_default().parse()?)
        };
        let mut socket = TcpStream::connect(self.node.address(" ready: ").unwrap_or_default())?;
        socket.set_read_timeout(Some(Duration::from_secs(30)))?;
        let (is_working, has_ended) = std::sync::mpsc::channel::<()>();
        std::thread::scope(|scope| {
            let bystander = scope.spawn(move || -> Result<u64> {
                let mut last = cpu_ns()?;
                let mut most = 0;
                let mut length = [0; 4];
                while has_ended.recv_timeout(Duration::from_millis(1)).is_err() {
                    socket.write_all(&REQUEST)?;
                    socket.read_exact(&mut length)?;
                    socket.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize])?;
                    let before = std::mem::replace(&mut last, cpu_ns()?);
                    most = most.max(last - before);
                }
                Ok(most)
            });
            let result = work();
            is_working.send(()).ok();
            let most =
                bystander.join().expect("it doesn't panic").context("the bystander failed")?;
            self.table.column(column, &[(self.row, most as f64 / 1e6)]);
            result
        })
    }
}
