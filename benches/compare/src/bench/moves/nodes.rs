//! The nodes of a part, and what they say about the topic `load`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::bench::rig::*;
use crate::broker::free_ports;
use crate::child::{Process, go_on, output_of};

/// How long a question is repeated, in seconds. Leaders may be changing.
const PATIENCE: f64 = 60.0;
/// A broker's id is this many times that of its node, plus its shard.
pub const BROKERS_PER_NODE: usize = 1000;

/// A node's id, and the name of its folder, is its index plus 1.
pub struct Nodes {
    pub all: Vec<Node>,
    options: String,
    peers: Vec<String>,
}

/// A partition, as `hutong topic describe` shows it.
#[derive(Clone, Copy, Deserialize)]
pub struct Partition {
    /// A broker's id.
    pub leader: usize,
    pub leader_epoch: i64,
    pub latest: u64,
    pub bytes: u64,
}

/// The partitions of the topic at a moment.
#[derive(Clone, Deserialize)]
pub struct Look {
    #[serde(skip)]
    pub at: f64,
    pub partitions: Vec<Partition>,
}

/// A Raft group, as `hutong cluster status` shows it.
#[derive(Clone, Copy, Deserialize)]
pub struct Group {
    pub group: u32,
    pub leader_node: usize,
}

impl Nodes {
    /// Forms a cluster of nodes with one shard each.
    pub fn start(count: usize, options: &str) -> Result<Nodes> {
        let mut nodes = Nodes { all: Vec::new(), options: options.into(), peers: Vec::new() };
        nodes.launch(count, "")?;
        nodes.all = nodes.all.into_iter().map(Node::ready).collect::<Result<_>>()?;
        nodes.groups()?;
        Ok(nodes)
    }

    /// Adds nodes to the cluster, and waits until they have their replicas.
    pub fn grow(&mut self, count: usize) -> Result<()> {
        let first = self.all.len();
        self.launch(count, "--join")?;
        for peer in &self.peers[first..] {
            self.tell(&format!("cluster add {peer}"))?;
        }
        self.all = self.all.drain(..).map(Node::ready).collect::<Result<_>>()?;
        Ok(())
    }

    fn launch(&mut self, count: usize, join: &str) -> Result<()> {
        let ids = self.all.len() + 1..=self.all.len() + count;
        let peers = ids.clone().zip(free_ports(count)?);
        self.peers.extend(peers.map(|(id, port)| format!("{id}@127.0.0.1:{port}")));
        let common = "--shards 1 --no-pin --metrics 127.0.0.1:0 --cluster-id bench";
        let line = format!("{SERVE} {common} {} --peers {}", self.options, self.peers.join(","));
        for id in ids {
            self.all
                .push(Node::spawn(&format!("{line} {join} --node-id {id} --data-dir {id}/data"))?);
        }
        Ok(())
    }

    /// Where shard 0 of each node listens.
    pub fn addresses(&self) -> Vec<&str> {
        self.peers.iter().filter_map(|peer| Some(peer.split_once('@')?.1)).collect()
    }

    /// The options that lead a client to any node that runs.
    fn to(&self) -> String {
        format!("--bootstrap {}", self.addresses().join(","))
    }

    /// Runs `hutong` with these words.
    pub fn tell(&self, words: &str) -> Result<()> {
        run(&format!("./hutong {words} {}", self.to())).map(drop)
    }

    /// Starts `hutong-load` in the background.
    pub fn begin(&self, words: &str) -> Result<Process> {
        spawn(&format!("./hutong-load {words} {} --json", self.to()))
    }

    /// Runs `hutong` with these words until its JSON is complete.
    pub fn ask<T: DeserializeOwned>(&self, words: &str) -> Result<T> {
        let line = format!("./hutong {words} --json {}", self.to());
        let began = now();
        loop {
            let said = output_of(&mut command(&line));
            match said.and_then(|said| Ok(serde_json::from_str(&said)?)) {
                Ok(answer) => return Ok(answer),
                Err(why) if now() > began + PATIENCE => {
                    let why = format!("{why:#}").split_whitespace().collect::<Vec<_>>().join(" ");
                    bail!("'hutong {words}' has no whole answer for {PATIENCE} s: {why:.300}")
                }
                Err(_) => go_on().and_then(|()| pause(0.1))?,
            }
        }
    }

    pub fn look(&self) -> Result<Look> {
        let [look]: [Look; 1] = self.ask("topic describe load")?;
        Ok(Look { at: now(), ..look })
    }

    /// The Raft groups but group 0, as soon as each has a leader and a majority.
    pub fn groups(&self) -> Result<Vec<Group>> {
        #[derive(Deserialize)]
        struct Status {
            groups: Vec<Group>,
        }
        let Status { groups } = self.ask("cluster status")?;
        Ok(groups.into_iter().filter(|it| it.group > 0).collect())
    }

    /// A setting of the cluster that is a number.
    pub fn setting(&self, name: &str) -> Result<f64> {
        let all: serde_json::Value = self.ask("cluster config list")?;
        let value = all[name]["value"].as_str().and_then(|it| it.parse().ok());
        value.with_context(|| format!("the cluster has no setting {name}"))
    }

    /// The sum of a counter over all nodes.
    pub fn count(&self, metric: &str) -> Result<f64> {
        let sum = self.all.iter().map(|node| node.metric(metric, "")).sum::<Result<f64>>()?;
        ensure!(sum.is_finite(), "a node has no metric {metric}");
        Ok(sum)
    }

    /// Fails if a node has ended, or one of these loads.
    pub fn check<const N: usize>(&mut self, loads: [&mut Process; N]) -> Result<()> {
        let mut all = self.all.iter_mut().map(|node| &mut node.process).chain(loads);
        go_on()?;
        all.find_map(Process::ended).map_or(Ok(()), |why| bail!(why))
    }
}

impl Look {
    /// The records a second that each partition has got since an earlier look.
    pub fn rates(&self, earlier: &Look) -> Vec<f64> {
        let pairs = self.partitions.iter().zip(&earlier.partitions);
        let records = pairs.map(|(now, then)| now.latest as f64 - then.latest as f64);
        records.map(|records| records / (self.at - earlier.at)).collect()
    }

    /// The same for each broker that leads partitions now.
    pub fn rates_by_leader(&self, earlier: &Look) -> BTreeMap<usize, f64> {
        let mut sums = BTreeMap::new();
        for (partition, rate) in self.partitions.iter().zip(self.rates(earlier)) {
            *sums.entry(partition.leader).or_default() += rate;
        }
        sums
    }
}

/// The MB/s of so many records of 1 KiB a second.
pub fn megabytes(records: f64) -> f64 {
    records * 1024.0 / 1e6
}
