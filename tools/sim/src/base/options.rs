//! The options of a run: all that is chosen for it beside what its seed decides.

use crate::base::lasting::Lasting;
use crate::base::lie::Lie;

/// The options of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub seed: u64,
    pub nodes: usize,
    /// The planted bug.
    pub lie: Lie,
    /// Whether the seed may choose small journals and compacted topics.
    pub settles: bool,
    /// Whether the load consists of transactions, and little else.
    pub transactions: bool,
    /// Whether share groups consume all topics.
    pub queues: bool,
    /// Whether the nodes are in three racks, which fail as a whole, and consumers name racks.
    pub racks: bool,
    /// Whether checkpoints, retention and the results of jobs are spread over many turns of a
    /// shard, as they are with very many partitions.
    pub small_steps: bool,
    /// Whether mirrors copy a made-up log. It doesn't go with `transactions`.
    pub mirror: bool,
    /// Whether partitions move between Raft groups. It goes with all other options.
    pub moves: bool,
    /// Whether topics go into the trash and come back. It goes with all other options.
    pub trash: bool,
    /// Whether schema registries append, and topics check their records. It doesn't go with
    /// `trash`.
    pub schemas: bool,
    /// Whether tiered storage moves old records to a simulated bucket. It requires `settles`.
    pub bucket: bool,
    /// The kinds of lasting faults to inject, such as links that stay down.
    pub lasting: Lasting,
    /// Whether to print all events to standard error.
    pub print: bool,
}

impl Options {
    /// The options for a cluster of `nodes` nodes without a planted bug.
    pub fn new(seed: u64, nodes: usize) -> Options {
        let [transactions, queues, racks, small_steps, mirror, moves, print] = [false; 7];
        Options {
            seed,
            nodes,
            lie: Lie::Honest,
            settles: true,
            transactions,
            queues,
            racks,
            small_steps,
            mirror,
            moves,
            trash: false,
            schemas: false,
            bucket: false,
            lasting: Lasting::default(),
            print,
        }
    }

    /// Says that the run has failed, and how to replay it.
    pub fn failure(&self, why: &str) -> String {
        let Options { seed, nodes, .. } = self;
        let journals = if self.settles { "" } else { " --large-journals" };
        let lasting = format!(" --lasting {}", self.lasting);
        let loads = [
            (self.transactions, " --transactions"),
            (self.queues, " --queues"),
            (self.racks, " --racks"),
            (self.small_steps, " --small-steps"),
            (self.mirror, " --mirror"),
            (self.moves, " --moves"),
            (self.trash, " --trash"),
            (self.schemas, " --schemas"),
            (self.bucket, " --bucket"),
            (self.lasting.is_on(), lasting.as_str()),
        ];
        let load =
            String::from_iter(loads.iter().filter(|(is_on, _)| *is_on).map(|(_, flag)| *flag));
        format!(
            "seed {seed} failed: {why}\n\
             replay it with: hutong-sim --nodes {nodes} --seed {seed} --trace{journals}{load}"
        )
    }
}
