//! Hutong's nodes for one round, with default options and one shard each.

use anyhow::{Context, Result, ensure};

use super::{DataFolder, Figures, RECORD_BYTES, Round};
use crate::bench::rig::{Node, RATE, SERVE, lasting};
use crate::broker::free_ports;

/// The nodes end, and their data goes, when this is dropped.
pub(super) struct Nodes<'a> {
    round: Round<'a>,
    pub all: Vec<Node>,
    _data: DataFolder,
}

impl<'a> Nodes<'a> {
    /// Starts the nodes with these `variables` in their environment, and creates the topic.
    pub fn start(round: Round<'a>, variables: &str) -> Result<Nodes<'a>> {
        let ports = free_ports(round.nodes)?;
        let peers = (1..).zip(&ports).map(|(id, port)| format!("{id}@127.0.0.1:{port}"));
        let peers = Vec::from_iter(peers).join(",");
        let spawned = (1..).zip(&ports).map(|(id, port)| {
            let place = match round.nodes {
                1 => format!("--listen 127.0.0.1:{port}"),
                _ => format!("--cluster-id quick --peers {peers} --node-id {id}"),
            };
            Node::spawn(&format!(
                "taskset -c {} env {variables} {SERVE} --shards 1 --no-pin --metrics 127.0.0.1:0 \
                 --data-dir {}/{id} {place}",
                round.args.broker_cpu,
                DataFolder::NAME
            ))
        });
        let spawned = spawned.collect::<Result<Vec<_>>>()?;
        let all = spawned.into_iter().map(Node::ready).collect::<Result<_>>()?;
        let nodes = Nodes { round, all, _data: DataFolder };
        let first = &nodes.all[0];
        let create = format!("create load --partitions {} --if-not-exists", round.shape.partitions);
        first.until("make a topic", || Ok(first.topic(&create).is_ok()))?;
        first.until("spread its leaders", || nodes.lead_evenly())?;
        Ok(nodes)
    }

    /// Whether each node leads its share of the Raft groups. Group 0 has no partitions.
    fn lead_evenly(&self) -> Result<bool> {
        let led = self.all.iter().map(|node| node.metric_sum("hutong_group_leader{"));
        let led = led.collect::<Result<Vec<f64>>>()?;
        let fewest = led.iter().copied().reduce(f64::min).context("no node runs")?;
        Ok(fewest > 0.0 && led.iter().all(|groups| *groups <= fewest + 1.0))
    }

    /// Runs the round's load.
    pub fn measure(&self) -> Result<Figures> {
        let Round { args, shape, .. } = self.round;
        let pace = match args.rate {
            Some(rate) => format!("--rate {rate} --spacing even"),
            None => "--in-flight 1".into(),
        };
        let cpu_seconds = || self.all.iter().map(|node| node.process.cpu_seconds()).sum::<f64>();
        let before = cpu_seconds();
        let report = self.all[0].load(&format!(
            "produce --cpus {} --connections {} --partitions {} --batch-records {} \
             --record-bytes {RECORD_BYTES} {pace} {}",
            args.load_cpu,
            shape.producers,
            shape.partitions,
            shape.batch_records,
            lasting(0.0, self.round.seconds())
        ))?;
        let requests = report.get("produced/requests")?;
        let rate = report.get(RATE)?;
        // The latencies would leave out the requests that were never sent.
        ensure!(
            report.0["failures"].as_array().is_some_and(Vec::is_empty),
            "Hutong has only taken {rate:.0} requests a second: give a lower --rate"
        );
        Ok(Figures {
            requests,
            seconds: requests / rate,
            cpu_seconds: cpu_seconds() - before,
            p999_ms: report.get("latency/produce/p99.9_ns")? / 1e6,
        })
    }
}
