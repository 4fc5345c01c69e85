//! The part `nodes`: three nodes with capped disks become six.

use std::num::NonZeroU64;

use anyhow::{Result, ensure};
use clap::Args;

use super::judge;
use super::nodes::{Nodes, megabytes};
use crate::args::seconds;
use crate::bench::disks::{Disks, written};
use crate::bench::rig::*;
use crate::bench::table::Table;

const FOLDERS: [&str; 6] = ["1", "2", "3", "4", "5", "6"];
/// The smallest segments, so that the journals fit on disks in memory.
const JOURNALS: &str = "--segment-bytes 32MiB";
/// A disk that writes a smaller part of its cap isn't what limits the load.
const CAPPED: f64 = 0.8;
const ROW: &str = "MB/s of the old topic";

/// Shows how much more an old topic takes when three nodes become six. Takes root, ext4, 13 GiB of
/// memory and five minutes
///
/// Each node has a capped disk in memory. A topic of 48 partitions gets all the load that it takes,
/// before the nodes are added and after `hutong cluster balance`.
#[derive(Args)]
pub struct Growth {
    /// MB/s that each disk reads and writes. The CPUs must have room for six times that
    #[arg(long, default_value = "10")]
    disk_mb: NonZeroU64,
    /// Seconds of each load, and of its warm-up
    #[arg(long, default_value = "20", value_parser = seconds)]
    seconds: f64,
}

impl Growth {
    pub fn run(&self) -> Result<()> {
        // Room for empty segments, for both loads with their warm-ups, and for the copies.
        let gib = 1.0 + 5.0 * self.seconds * self.disk_mb.get() as f64 / 1e3;
        let disks = Disks::in_memory(&FOLDERS, gib)?;
        let mut nodes = Nodes::start(3, JOURNALS)?;
        // Leaders are evened out when all nodes are there.
        pause(5.0)?;
        FOLDERS.iter().try_for_each(|folder| disks.limit_speed(folder, self.disk_mb.get()))?;
        nodes.tell("topic create load --partitions 48")?;
        let mut table = Table::new("capped disks|three nodes|six nodes|six nodes to three nodes");
        self.measure(&mut nodes, &mut table, "three nodes")?;
        let began = now();
        nodes.grow(3)?;
        let added = now();
        nodes.tell("cluster balance")?;
        let balanced = now();
        self.measure(&mut nodes, &mut table, "six nodes")?;
        table.column("six nodes", &[("seconds of the three `cluster add`", added - began)]);
        table.column("six nodes", &[("seconds of `cluster balance`", balanced - added)]);
        table.show()?;
        let ratio = table.rounds(ROW, "six nodes")[0] / table.rounds(ROW, "three nodes")[0];
        judge("the old topic takes at least 1.7 times the traffic", ratio >= 1.7)
    }

    fn measure(&self, nodes: &mut Nodes, table: &mut Table, column: &str) -> Result<()> {
        // Unlike `produce`, this feeds every partition, however the leaders change meanwhile.
        let mut load = nodes.begin(
            "verify --topic load --idempotent --producers 1 --consumers 0 --record-bytes 1024 \
             --batch-records 32 --in-flight 2 --duration 24h",
        )?;
        let folders = &FOLDERS[..nodes.all.len()];
        let look_later = || {
            pause(self.seconds)?;
            let bytes = folders.iter().map(|folder| written(folder)).collect::<Result<Vec<_>>>()?;
            anyhow::Ok((bytes, now(), nodes.look()?))
        };
        let (bytes_then, then, first) = look_later()?;
        let (bytes, at, last) = look_later()?;
        nodes.check([&mut load])?;
        drop(load);
        let mut speeds =
            Vec::from_iter(bytes.iter().zip(bytes_then).map(|(a, b)| (a - b) / 1e6 / (at - then)));
        speeds.sort_by(f64::total_cmp);
        let idlest = speeds[0];
        let busiest = speeds[speeds.len() - 1];
        let cap = self.disk_mb.get();
        ensure!(
            busiest >= CAPPED * cap as f64,
            "the disks didn't limit {column}, since none wrote over {busiest:.1} of {cap} MB/s: \
             lower --disk-mb"
        );
        ensure!(
            busiest <= cap as f64 / CAPPED,
            "the cap of {cap} MB/s doesn't hold, since a disk wrote {busiest:.1} MB/s"
        );
        let rates = last.rates(&first);
        let slowest = rates.iter().copied().fold(f64::INFINITY, f64::min);
        ensure!(slowest > 0.0, "a partition got no record with {column}: raise --seconds");
        let rows = [
            (ROW, megabytes(rates.iter().sum())),
            ("if all partitions were as slow as the slowest", megabytes(slowest * 48.0)),
            ("nodes that lead it", last.rates_by_leader(&first).len() as f64),
            ("MB/s that the busiest disk wrote", busiest),
            ("the idlest disk", idlest),
        ];
        table.column(column, &rows);
        Ok(())
    }
}
