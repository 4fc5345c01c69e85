//! The statistics of a shard that the web UI of any node shows, and their encoding.

use crate::shard::peers::legacy;
use crate::shard::peers::wire::fields::{NotUnderstood, PeerFields, PeerReads, put_text};
use hutong_protocol::model::time::Wallclock;

/// The stages of a produce request whose durations the web UI shows. "total" spans the other three.
pub const STAGES: [&str; 4] = ["queue", "flush", "commit", "total"];
/// How many histogram buckets a stage has. Bucket n ends at 2^(n/4) µs, so the last one ends at
/// over a minute.
pub(crate) const BUCKETS: usize = 105;
/// How many moves of the balancer a shard remembers.
pub(crate) const BALANCER_MOVES_MAX: usize = 64;

/// A leader or a partition that the balancer has moved, in words for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancerMove {
    pub at: Wallclock,
    pub what: String,
    /// Whether a partition was moved, and no leader. Only then does `what` name a topic.
    pub is_partition: bool,
    /// The source and the destination, such as "from node 1 to node 2".
    pub way: String,
    pub why: String,
}

impl BalancerMove {
    /// The `what` of a partition's move.
    pub(crate) fn of_partition(topic: &str, partition: i32) -> String {
        format!("partition {partition} of topic {topic}")
    }

    /// Removes the topic's name from the description, if a partition was moved.
    pub fn hide_topic(&mut self) {
        if self.is_partition {
            self.what = "a partition".into();
        }
    }
}

/// The statistics of a shard, or the sums of several. Counters begin at the start of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStats {
    pub connections: u64,
    /// The bytes of produce requests.
    pub produced_bytes: u64,
    /// The bytes of records in fetch responses.
    pub fetched_bytes: u64,
    pub groups: u64,
    pub groups_led: u64,
    /// How many groups refuse records because the disk is full.
    pub groups_full: u64,
    /// How many durations fell into each bucket of each stage.
    pub stages: [[u64; BUCKETS]; STAGES.len()],
    pub bucket_problems: u64,
    /// The last moves that this node has decided, the oldest first.
    pub balancer_moves: Vec<BalancerMove>,
    /// A warning for each limit that is nearly reached.
    pub near_limits: Vec<String>,
}

impl ShardStats {
    /// All numbers at zero, to which those of shards can be added.
    pub const ZERO: ShardStats = ShardStats {
        connections: 0,
        produced_bytes: 0,
        fetched_bytes: 0,
        groups: 0,
        groups_led: 0,
        groups_full: 0,
        stages: [[0; BUCKETS]; STAGES.len()],
        bucket_problems: 0,
        balancer_moves: Vec::new(),
        near_limits: Vec::new(),
    };

    /// The index of the histogram bucket for a duration.
    pub fn bucket(nanos: u64) -> usize {
        // The cast turns the negative logarithms of short durations into 0.
        (((nanos as f64 / 1000.0).log2() * 4.0).ceil() as usize).min(BUCKETS - 1)
    }

    /// The numbers that the encoding begins with, in their order there.
    fn numbers(&mut self) -> impl Iterator<Item = &mut u64> {
        let traffic = [&mut self.connections, &mut self.produced_bytes, &mut self.fetched_bytes];
        let groups = [&mut self.groups, &mut self.groups_led, &mut self.groups_full];
        traffic.into_iter().chain(groups).chain(self.stages.as_flattened_mut())
    }

    /// Adds the statistics of another shard.
    pub fn add(&mut self, mut other: ShardStats) {
        for (sum, more) in self.numbers().zip(other.numbers()) {
            *sum = sum.saturating_add(*more);
        }
        self.bucket_problems = self.bucket_problems.saturating_add(other.bucket_problems);
        self.balancer_moves.append(&mut other.balancer_moves);
        self.near_limits.append(&mut other.near_limits);
    }

    /// Encodes the numbers for another node.
    pub fn encode(mut self) -> Vec<u8> {
        let mut out = Vec::from_iter(self.numbers().flat_map(|number| number.to_le_bytes()));
        out.extend(self.bucket_problems.to_le_bytes());
        out.push(self.balancer_moves.len() as u8);
        for BalancerMove { at, what, way, why, .. } in &self.balancer_moves {
            out.extend(at.0.to_le_bytes());
            [what, way, why].into_iter().for_each(|text| put_text(text, &mut out));
        }
        out.extend(self.balancer_moves.iter().map(|moved| u8::from(moved.is_partition)));
        out.push(self.near_limits.len() as u8);
        self.near_limits.iter().for_each(|warning| put_text(warning, &mut out));
        out
    }

    /// Decodes a shard's statistics. A later release may send more numbers, which are skipped.
    ///
    /// # Errors
    /// If there are too few bytes.
    pub fn decode(bytes: &[u8]) -> Result<ShardStats, NotUnderstood> {
        let mut reader = PeerFields::new(bytes);
        let mut stats = ShardStats::ZERO;
        for number in stats.numbers() {
            *number = reader.u64()?;
        }
        stats.bucket_problems = reader.u64()?;
        for _ in 0..reader.u8()? {
            let at = Wallclock(reader.u64()? as i64);
            let what = reader.text()?;
            stats.balancer_moves.push(BalancerMove {
                at,
                is_partition: legacy::is_partition_move(&what),
                what,
                way: reader.text()?,
                why: reader.text()?,
            });
        }
        // Release 0.6.0 sends nothing more.
        for moved in &mut stats.balancer_moves {
            moved.is_partition = reader.u8().map_or(moved.is_partition, |flag| flag != 0);
        }
        for _ in 0..reader.u8().unwrap_or(0) {
            stats.near_limits.push(reader.text()?);
        }
        Ok(stats)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_end() {
        let nanos = [0, 1000, 1001, 2000, 1_024_000, u64::MAX];
        assert_eq!(nanos.map(ShardStats::bucket), [0, 0, 1, 4, 40, BUCKETS - 1]);
    }

    #[test]
    fn a_move_can_be_told_without_its_topic() {
        let hidden = |what: String, is_partition| {
            let (way, why) = Default::default();
            let mut moved = BalancerMove { at: Wallclock(7), what, is_partition, way, why };
            moved.hide_topic();
            moved.what
        };
        assert_eq!(hidden(BalancerMove::of_partition("salaries", 3), true), "a partition");
        assert_eq!(hidden("the leader of group 2".into(), false), "the leader of group 2");
    }

    #[test]
    fn the_moves_of_release_0_6_0_are_told_apart_without_flags() {
        let moved = |what: &str, is_partition| {
            let (way, why) = Default::default();
            BalancerMove { at: Wallclock(7), what: what.into(), is_partition, way, why }
        };
        let balancer_moves =
            vec![moved("partition 3 of topic t", true), moved("the leader of Raft group 2", false)];
        let stats = ShardStats { balancer_moves, ..ShardStats::ZERO };
        let bytes = stats.clone().encode();
        assert_eq!(ShardStats::decode(&bytes[..bytes.len() - 2]), Ok(stats));
    }

    #[test]
    fn stats_come_back_as_they_were_and_a_cut_is_an_error() {
        let mut stats = ShardStats::ZERO;
        stats.numbers().zip(1..).for_each(|(number, value)| *number = value);
        let [what, way, why] = ["leader", "away", "load"].map(String::from);
        let moved = BalancerMove { at: Wallclock(7), what, is_partition: true, way, why };
        let stats = ShardStats { bucket_problems: 2, balancer_moves: vec![moved], ..stats };
        // Release 0.6.0 ends before the move's flag and the number of warnings.
        let older_end = stats.clone().encode().len() - 2;
        let stats = ShardStats { near_limits: vec!["nearly full".to_owned()], ..stats };
        let bytes = stats.clone().encode();
        assert_eq!(ShardStats::decode(&bytes), Ok(stats));
        assert!(ShardStats::decode(&bytes[..older_end]).is_ok());
        for len in (0..older_end).chain(older_end + 2..bytes.len()) {
            assert_eq!(ShardStats::decode(&bytes[..len]), Err(NotUnderstood), "{len}");
        }
    }
}
