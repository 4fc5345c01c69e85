//! `hutong-compare --quick`: the CPU time of Hutong, as a multiple of that of a bare loop.
//!
//! All nodes share one CPU and one disk, and the producers have the other CPU. Each round starts
//! new nodes, first the bare loop's and then Hutong's.
//!
//! - `floor`: the bare loop
//! - `nodes`: Hutong's nodes and their load
//! - `iggy`: Apache Iggy, if the user brings its programs
//! - `counts`: counts what Hutong's nodes do for each entry and each request

mod counts;
pub mod floor;
mod iggy;
mod nodes;

use std::path::Path;

use anyhow::Result;

use crate::args::Args;
use crate::bench::rig::link;
use crate::bench::table::Table;
use counts::Counter;
use nodes::Nodes;

/// The default length of a round. It is short, since a run has three rounds for each of six loads.
const SECONDS_DEFAULT: f64 = 3.0;
const RECORD_BYTES: usize = 1000;
/// Iggy gets this part of the requests that Hutong has taken, so that its round isn't much longer.
const IGGY_SHARE: f64 = 0.33;

/// The producers of a load. Each has its own connection.
#[derive(Clone, Copy)]
struct Shape {
    name: &'static str,
    producers: usize,
    batch_records: usize,
    partitions: usize,
}

const LARGE: Shape = Shape { name: "large", producers: 8, batch_records: 250, partitions: 12 };
const USUAL: Shape = Shape { name: "usual", producers: 32, batch_records: 16, partitions: 100 };
const SMALL: Shape = Shape { name: "small", producers: 64, batch_records: 1, partitions: 12 };

/// One round of a load, for either system.
#[derive(Clone, Copy)]
struct Round<'a> {
    args: &'a Args,
    shape: Shape,
    nodes: usize,
}

/// The figures of one system in one round.
struct Figures {
    requests: f64,
    seconds: f64,
    /// Of all nodes together.
    cpu_seconds: f64,
    p999_ms: f64,
}

/// The data of one round. It goes when this is dropped.
struct DataFolder;

impl DataFolder {
    const NAME: &str = "data";
}

impl Drop for DataFolder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(DataFolder::NAME);
        // The disk would otherwise discard the freed blocks during the next round.
        nix::unistd::sync();
    }
}

impl Round<'_> {
    fn seconds(&self) -> f64 {
        self.args.seconds.unwrap_or(SECONDS_DEFAULT)
    }

    fn request_bytes(&self) -> usize {
        self.shape.batch_records * RECORD_BYTES
    }

    fn title(&self) -> String {
        let nodes = if self.nodes == 1 { "one node" } else { "three nodes" };
        format!("{}, {nodes}", self.shape.name)
    }
}

/// Runs the loads, and prints the tables. It must be called in a directory of its own.
pub fn run(args: &Args, this_program: &Path) -> Result<()> {
    link(this_program, "hutong-compare")?;
    let counter = args.rate.is_none().then(Counter::build).transpose()?;
    args.iggy.as_deref().map(iggy::link_programs).transpose()?;
    let columns = match args.iggy {
        Some(_) => "floor|Hutong|Iggy|Hutong to floor|Hutong to Iggy",
        None => "floor|Hutong|Hutong to floor",
    };
    let table = |title: &str| Table::new(&format!("{title}|{columns}"));
    let mut costs = table("CPU seconds for a GB");
    let mut rates = table("MB/s");
    let mut tails = table("p99.9 in ms");
    let mut counts = Table::new(counts::HEAD);
    let shapes: &[Shape] = if args.rate.is_some() { &[SMALL] } else { &[LARGE, USUAL, SMALL] };
    for nodes in [1, 3] {
        for &shape in shapes {
            let round = Round { args, shape, nodes };
            let title = round.title();
            eprintln!("{title}");
            for _ in 0..args.rounds {
                let mut all = vec![floor::measure(round)?, Nodes::start(round, "")?.measure()?];
                if args.iggy.is_some() {
                    all.push(iggy::measure(round, IGGY_SHARE * all[1].requests)?);
                }
                let row = |figure: &dyn Fn(&Figures) -> f64| Vec::from_iter(all.iter().map(figure));
                let bytes = |of: &Figures| of.requests * round.request_bytes() as f64;
                costs.row(&title, &row(&|of| of.cpu_seconds / bytes(of) * 1e9));
                rates.row(&title, &row(&|of| bytes(of) / of.seconds / 1e6));
                tails.row(&title, &row(&|of| of.p999_ms));
            }
            if let Some(counter) = &counter {
                counter.count(round, &mut counts)?;
            }
        }
    }
    costs.show()?;
    rates.show()?;
    if args.rate.is_some() { tails.show() } else { counts.show() }
}
