//! The *floor*: the least that a durable, replicated write costs on this machine.
//!
//! It is a bare loop, and no broker. It has no protocol, index or election, and overwrites files
//! that were written before. Each node is a process, and leads one journal.
//!
//! - `node`: receives, checks, writes and replicates
//! - `producers`: the load

pub mod node;
mod producers;

use std::io::Write;
use std::net::TcpStream;

use anyhow::{Context, Result};
use nix::sys::socket::{setsockopt, sockopt};

use super::{Figures, Round};
use crate::bench::rig::Node;

/// The size of an acknowledgement, and of the header of a message between nodes.
const MESSAGE_BYTES: usize = 12;
/// Sockets block, so two nodes that write to each other need room for all that is under way.
const SEND_BUFFER_BYTES: usize = 32 << 20;

/// Runs a round.
pub(super) fn measure(round: Round<'_>) -> Result<Figures> {
    let mut nodes = Vec::new();
    let mut addresses: Vec<String> = Vec::new();
    for _ in 0..round.nodes {
        let node = Node::start(&format!(
            "taskset -c {} ./hutong-compare floor-node {} {} {} {}",
            round.args.broker_cpu,
            round.nodes,
            round.shape.producers,
            round.request_bytes(),
            addresses.join(" ")
        ))?;
        addresses.extend(node.address(" ready: "));
        nodes.push(node);
    }
    let connect = |producer: usize| connect(&addresses[producer % round.nodes], round.nodes);
    let connections = (0..round.shape.producers).map(connect).collect::<Result<Vec<_>>>()?;
    let cpu_seconds = || nodes.iter().map(|node| node.process.cpu_seconds()).sum::<f64>();
    let before = cpu_seconds();
    let mut latencies = producers::run(round, &connections)?;
    let cpu_seconds = cpu_seconds() - before;
    latencies.sort_unstable();
    let p999 = latencies.get(latencies.len() * 999 / 1000).context("the floor never answered")?;
    Ok(Figures {
        requests: latencies.len() as f64,
        seconds: round.seconds(),
        cpu_seconds,
        p999_ms: p999.as_secs_f64() * 1e3,
    })
}

/// Connects to a node. `sender` is the index of another node. Producers give the number of nodes.
fn connect(address: &str, sender: usize) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).context("can't reach a node of the floor")?;
    tune(&stream)?;
    stream.write_all(&[sender as u8])?;
    Ok(stream)
}

fn tune(stream: &TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    setsockopt(stream, sockopt::SndBufForce, &SEND_BUFFER_BYTES).context("the floor needs root")
}
