//! Runs several nodes as processes, each with a data directory of its own.

use std::path::Path;
use std::time::Duration;

use crate::broker::{Broker, PORT_TRIES, free_ports};
use crate::raw::RawClient;
use crate::waiting::{LONG_PATIENCE, wait_until};

/// The nodes of a cluster, with one shard each, and with as many groups unless a flag says
/// otherwise. The node at index i has the id i + 1.
pub struct Nodes {
    pub all: Vec<Broker>,
}

impl Nodes {
    /// Starts the nodes and waits until all are ready.
    pub fn start(count: usize, flags: &[&str]) -> Nodes {
        Nodes::start_on(count, flags, |_, _| {})
    }

    /// Like `start`, but calls `fill` first, which may put something into each node's data
    /// directory.
    pub fn start_on(count: usize, flags: &[&str], fill: impl Fn(usize, &Path)) -> Nodes {
        let groups = format!("--groups={count}");
        let flags = &if flags.contains(&"--groups") {
            flags.to_vec()
        } else {
            [flags, &[&groups]].concat()
        };
        for _ in 0..PORT_TRIES {
            // Each node must know all ports from the start. So they are chosen before any node
            // runs, and another process may take one meanwhile.
            let ports: Vec<u16> = (0..count).map(|_| free_ports(1)).collect();
            let nodes = (0..count).map(|number| Broker::member(number, &ports).with_flags(flags));
            let mut all: Vec<Broker> = nodes.collect();
            all.iter().enumerate().for_each(|(number, node)| fill(number, &node.data_dir()));
            all.iter_mut().for_each(Broker::spawn);
            let mut taken = false;
            wait_until("all nodes serve", LONG_PATIENCE, || {
                let said = all.iter().map(Broker::said);
                let said: Vec<String> = said.collect();
                taken = said.iter().any(|said| said.contains("the port is in use"));
                taken || said.iter().all(|said| said.contains("hutong ready:"))
            });
            if !taken {
                return Nodes { all };
            }
        }
        panic!("found no free ports");
    }

    /// The addresses of the nodes that run, separated by commas.
    pub fn bootstrap(&self) -> String {
        bootstrap_of(&self.all)
    }

    /// Repeats `act` on each node that runs, until it succeeds on the one that leads.
    pub fn at_leader(&self, timeout: Duration, mut act: impl FnMut(&mut RawClient) -> bool) {
        wait_until("the leader answers", timeout, || {
            self.all.iter().filter(|node| node.runs()).any(|node| act(&mut node.client()))
        });
    }
}

/// The addresses of those of the nodes that run, separated by commas.
pub fn bootstrap_of(nodes: &[Broker]) -> String {
    let running = nodes.iter().filter(|node| node.runs());
    running.map(Broker::address).collect::<Vec<_>>().join(",")
}
