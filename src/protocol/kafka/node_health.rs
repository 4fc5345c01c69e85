//! The tagged field in which DescribeLogDirs tells what is wrong with a node, in the notation of
//! `model::codec`. Kafka's clients skip tags that they don't know.

use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;

use crate::limits::NODES_MAX;
use crate::model::codec::{Reader, put_bytes, put_list, read_list};

/// The tag of a node's health in DescribeLogDirs. It follows the tag in `bucket_fields`.
const TAG: i32 = 10_001;

/// The problems of a node, as one of its shards sees them. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeHealth {
    /// Whether the node's disk has finished no write for seconds.
    pub disk_hangs: bool,
    /// Whether the node serves no clients, because it lacks changes of the catalog.
    pub is_out_of_date: bool,
    /// Whether the node's deletions have long been waiting for a majority to confirm its settings
    /// and its clock.
    pub lacks_barrier_proof: bool,
    /// The running nodes to which this node has no link.
    pub unreached: Vec<u32>,
    /// For how many more milliseconds retention by age spares restored records. It is no problem.
    pub spared_ms: u64,
    /// A warning for each limit that is nearly reached. It is no problem yet.
    pub near_limits: Vec<String>,
}

impl NodeHealth {
    /// Whether the node has no problem.
    pub fn is_good(&self) -> bool {
        !(self.disk_hangs || self.is_out_of_date || self.lacks_barrier_proof)
            && self.unreached.is_empty()
    }

    /// Adds the problems that another shard of the node sees.
    pub fn add(&mut self, other: NodeHealth) {
        self.disk_hangs |= other.disk_hangs;
        self.is_out_of_date |= other.is_out_of_date;
        self.lacks_barrier_proof |= other.lacks_barrier_proof;
        self.spared_ms = self.spared_ms.max(other.spared_ms);
        self.unreached.extend(other.unreached);
        self.unreached.sort_unstable();
        self.unreached.dedup();
        self.near_limits.extend(other.near_limits);
    }

    /// Adds the node's problems to the description of a directory as a tagged field, unless there
    /// is nothing to tell.
    pub fn tag(&self, directory: DescribeLogDirsResult) -> DescribeLogDirsResult {
        if *self == NodeHealth::default() {
            return directory;
        }
        let flags = [self.disk_hangs, self.is_out_of_date, self.lacks_barrier_proof];
        let mut out = flags.map(u8::from).to_vec();
        put_list(&mut out, &self.unreached, |out, node| out.extend(node.to_le_bytes()));
        out.extend(self.spared_ms.to_le_bytes());
        put_list(&mut out, &self.near_limits, |out, warning| put_bytes(out, warning.as_bytes()));
        directory.with_unknown_tagged_field(TAG, out.into())
    }

    /// Reads a node's problems from the tagged field that Hutong adds to a DescribeLogDirs result.
    /// `None` if the result has no such field.
    pub fn of(directory: &DescribeLogDirsResult) -> Option<NodeHealth> {
        let (flags, rest) = directory.unknown_tagged_fields.get(&TAG)?.split_first_chunk()?;
        let [disk_hangs, is_out_of_date, lacks_barrier_proof] = flags.map(|flag| flag != 0);
        let reader = &mut Reader::new(rest);
        let unreached = read_list(reader, NODES_MAX, Reader::u32).ok()?;
        let spared_ms = reader.u64().ok()?;
        // Release 0.6.0 sends no warnings.
        let warning = |reader: &mut Reader<'_>| reader.text(usize::MAX).map(str::to_owned);
        let near_limits = read_list(reader, rest.len(), warning).unwrap_or_default();
        Some(NodeHealth {
            disk_hangs,
            is_out_of_date,
            lacks_barrier_proof,
            unreached,
            spared_ms,
            near_limits,
        })
    }
}
