//! Finds out how far consumer groups lag behind. The shards that coordinate the groups know the
//! committed offsets. The leaders of the partitions, here or on other nodes, know where these begin
//! and end.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::ask;
use crate::mail::{Mailbox, ShardQuestion};
use crate::net::node_connection::NodeConnection;
use hutong_core::shard::boundary::ends::{EndsPart, PartitionEnds};
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_core::shard::report::lag::{OffsetsFrom, OffsetsPart};
use hutong_protocol::limits::METRICS_OFFSETS_MAX;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, shard_of_group};
use hutong_tls::dialer::Dialer;

/// How long the computed lag is reused, since computing it may take many questions to shards and
/// nodes.
pub(super) const PERIOD: Duration = Duration::from_secs(1);
/// The timeout for all questions to this node's shards that one computation of the lag needs.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for questions to other nodes. It is short, since only leaders are asked, which
/// should be running.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// All consumer groups that this node coordinates.
#[derive(Clone, Debug, Default)]
pub struct ConsumerGroups {
    pub groups: Vec<ConsumerGroupLag>,
    /// How many partitions have no separate lines, because there are too many.
    pub omitted: usize,
    /// How many partitions have an unknown end, and so aren't included in any lag.
    pub unknown: usize,
}

/// The size and the lag of one consumer group.
#[derive(Clone, Debug, Default)]
pub struct ConsumerGroupLag {
    pub id: String,
    pub members: usize,
    /// How many partitions it has committed offsets for, or has assigned to a member.
    pub partitions: usize,
    /// How many records it lags behind, in all partitions together.
    pub lag: u64,
    /// The lag in each partition. It is empty if there are too many partitions to report.
    pub each: Vec<PartitionLag>,
}

/// How far a consumer group lags behind in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    pub topic: String,
    pub partition: i32,
    /// How many records lie behind the committed offset. Without one, all records count.
    pub lag: u64,
    /// The consumer group's committed offset, if it has one.
    pub offset: Option<u64>,
}

/// The mailbox of a shard, if the shard answers.
pub(super) type AnsweringShard<'a> = Option<&'a Mailbox>;

/// The beginnings and ends of partitions, as far as they are known.
type LagEnds = HashMap<PartitionKey, PartitionEnds>;

/// The last result for all consumer groups, and when it was made.
#[derive(Debug, Default)]
pub(crate) struct LastSeen {
    dialer: Dialer,
    groups: ConsumerGroups,
    at: Option<Instant>,
}

impl LastSeen {
    /// Makes an empty cache of the consumer groups' lag. Other nodes will be asked through
    /// `dialer`.
    pub fn new(dialer: Dialer) -> LastSeen {
        LastSeen { dialer, ..LastSeen::default() }
    }

    /// The state of the consumer groups now, or a moment ago.
    pub fn now(&mut self, shards: &[AnsweringShard<'_>]) -> &ConsumerGroups {
        if self.at.is_none_or(|at| at.elapsed() >= PERIOD) {
            let by = Instant::now() + TIMEOUT;
            let committed = committed(shards, by);
            let ends = ends(&self.dialer, shards, &committed, by);
            self.groups = ConsumerGroups::of(&committed, &ends);
            self.at = Some(Instant::now());
        }
        &self.groups
    }
}

fn committed(shards: &[AnsweringShard<'_>], by: Instant) -> Vec<OffsetsPart> {
    let mut parts = Vec::new();
    for shard in shards.iter().flatten() {
        let mut from = Some(OffsetsFrom::START);
        while let Some(place) = from.take() {
            let question = |reply| ShardQuestion::Offsets(place, reply);
            let Some(part) = ask(shard, question).and_then(|answer| answer.recv_deadline(by).ok())
            else {
                break;
            };
            from = part.next.clone();
            parts.push(part);
        }
    }
    parts
}

/// Asks for the ends of all partitions in groups that have committed partitions.
fn ends(
    dialer: &Dialer,
    shards: &[AnsweringShard<'_>],
    committed: &[OffsetsPart],
    by: Instant,
) -> LagEnds {
    let consumer_groups = committed.iter().flat_map(|part| &part.consumer_groups);
    let offsets = consumer_groups.flat_map(|group| &group.offsets);
    let groups: BTreeSet<RaftGroupId> = offsets.map(|offset| offset.group).collect();
    let mut ends = LagEnds::new();
    let mut elsewhere: BTreeMap<(String, u16), Vec<RaftGroupId>> = BTreeMap::new();
    for group in groups {
        let shard = shards[usize::from(shard_of_group(group, shards.len() as u16).0)];
        let Some(shard) = shard else { continue };
        let mut from = Some(0);
        while let Some(slot) = from.take() {
            let question = |reply| ShardQuestion::Ends(group, slot, reply);
            let answer = ask(shard, question).and_then(|answer| answer.recv_deadline(by).ok());
            match answer {
                Some(Ok(part)) => {
                    ends.extend(part.ends);
                    from = part.next;
                }
                Some(Err(Some(leader))) => elsewhere.entry(leader).or_default().push(group),
                Some(Err(None)) | None => {}
            }
        }
    }
    ends.extend(ends_elsewhere(dialer, elsewhere));
    ends
}

/// Asks all other nodes at the same time, so that a dead one doesn't delay the rest.
fn ends_elsewhere(
    dialer: &Dialer,
    leaders: BTreeMap<(String, u16), Vec<RaftGroupId>>,
) -> Vec<(PartitionKey, PartitionEnds)> {
    let (tell, told) = flume::unbounded();
    for ((host, port), groups) in leaders {
        let dialer = dialer.clone();
        let tell = tell.clone();
        let ask = move || {
            if let Err(error) = ask_node(&dialer, &host, port, &groups, &tell) {
                tracing::debug!("can't say how far consumer groups are behind: {error:#}");
            }
        };
        // If there is no thread, it is as if the node hadn't answered.
        let _ = std::thread::Builder::new().name("lag".to_owned()).spawn(ask);
    }
    drop(tell);
    let by = Instant::now() + NODE_TIMEOUT;
    std::iter::from_fn(|| told.recv_deadline(by).ok()).flatten().collect()
}

/// Asks a shard of another node for the ends of the partitions in these groups.
fn ask_node(
    dialer: &Dialer,
    host: &str,
    port: u16,
    groups: &[RaftGroupId],
    tell: &flume::Sender<Vec<(PartitionKey, PartitionEnds)>>,
) -> Result<()> {
    let mut connection = NodeConnection::open_by(dialer, host, port, "", NODE_TIMEOUT)?;
    for group in groups {
        let mut from = Some(0);
        while let Some(slot) = from {
            let question = AdminCall::Ends { group: *group, from: slot };
            let part = EndsPart::decode(&connection.admin_call(question)??)?;
            from = part.next;
            // The caller may already have given up.
            tell.send(part.ends)?;
        }
    }
    Ok(())
}

impl ConsumerGroups {
    fn of(committed: &[OffsetsPart], ends: &LagEnds) -> ConsumerGroups {
        let mut groups: BTreeMap<&str, ConsumerGroupLag> = BTreeMap::new();
        let mut unknown = 0;
        let parts = || {
            let all = committed.iter().map(|part| (&part.topics, &part.consumer_groups));
            all.flat_map(|(topics, groups)| groups.iter().map(move |group| (topics, group)))
        };
        let lag = |key: &PartitionKey, committed: Option<i64>| {
            let ends = ends.get(key)?;
            let committed = committed.unwrap_or(0);
            // Deleted records don't count, since nobody can read them.
            let behind = ends.high_watermark.saturating_sub(committed.max(ends.log_start));
            Some(u64::try_from(behind).unwrap_or(0))
        };
        for (_, part) in parts() {
            let group = groups.entry(&part.id).or_default();
            group.id = part.id.clone();
            group.members = part.members;
            group.partitions += part.offsets.len();
            for offset in &part.offsets {
                match lag(&offset.key, offset.offset) {
                    Some(lag) => group.lag += lag,
                    None => unknown += 1,
                }
            }
        }
        let omitted = omit(&groups);
        for (topics, part) in parts().filter(|(_, part)| !omitted.contains(&part.id)) {
            let each = part.offsets.iter().filter_map(|offset| {
                let lag = lag(&offset.key, offset.offset)?;
                Some(PartitionLag {
                    topic: topics[offset.topic].clone(),
                    partition: offset.partition,
                    lag,
                    offset: offset.offset.map(|offset| offset.max(0) as u64),
                })
            });
            groups.entry(&part.id).or_default().each.extend(each);
        }
        let omitted = omitted.iter().map(|id| groups[id.as_str()].partitions).sum();
        ConsumerGroups { groups: groups.into_values().collect(), omitted, unknown }
    }
}

/// The consumer groups whose partitions get no separate lines. These are the groups that don't fit
/// besides those before them. Groups with members come first, since only they can be stuck. All
/// other groups are reported completely, so that their sums are right.
fn omit(groups: &BTreeMap<&str, ConsumerGroupLag>) -> BTreeSet<String> {
    let mut room = METRICS_OFFSETS_MAX;
    let mut omitted = BTreeSet::new();
    let with = |has_members| groups.iter().filter(move |(_, it)| (it.members > 0) == has_members);
    for (id, group) in with(true).chain(with(false)) {
        match room.checked_sub(group.partitions) {
            Some(left) => room = left,
            None => {
                omitted.insert((*id).to_owned());
            }
        }
    }
    omitted
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_core::shard::report::lag::{CommittedAt, ConsumerGroupOffsets};

    /// A group with one member that has read 7 records of each of these partitions.
    fn reader(id: &str, partitions: std::ops::Range<u32>) -> ConsumerGroupOffsets {
        let offsets = partitions.map(|number| CommittedAt {
            key: PartitionKey(number),
            group: RaftGroupId(0),
            topic: 0,
            partition: number as i32,
            offset: Some(7),
        });
        ConsumerGroupOffsets { id: id.to_owned(), members: 1, offsets: offsets.collect() }
    }

    fn part(consumer_groups: Vec<ConsumerGroupOffsets>) -> OffsetsPart {
        OffsetsPart { consumer_groups, topics: vec!["t".to_owned()], next: None }
    }

    fn ends(log_start: i64, high_watermark: i64) -> PartitionEnds {
        PartitionEnds { log_start, high_watermark }
    }

    #[test]
    fn a_wide_group_hides_neither_itself_nor_others() {
        let most = METRICS_OFFSETS_MAX as u32;
        let ends: LagEnds = (0..=most).map(|key| (PartitionKey(key), ends(0, 10))).collect();
        let narrow = |id| reader(id, 0..2);
        let committed = [
            part(vec![narrow("a"), reader("wide", 0..5)]),
            part(vec![reader("wide", 5..most + 1), narrow("z")]),
        ];
        let told = ConsumerGroups::of(&committed, &ends);
        let short = |group: &ConsumerGroupLag| {
            (group.id.clone(), group.members, group.partitions, group.lag, group.each.len())
        };
        let wide = METRICS_OFFSETS_MAX + 1;
        assert_eq!(
            told.groups.iter().map(short).collect::<Vec<_>>(),
            [
                ("a".to_owned(), 1, 2, 6, 2),
                ("wide".to_owned(), 1, wide, 3 * wide as u64, 0),
                ("z".to_owned(), 1, 2, 6, 2),
            ]
        );
        assert_eq!((told.omitted, told.unknown), (wide, 0));
    }

    #[test]
    fn groups_without_members_take_no_series_from_a_running_one() {
        let most = METRICS_OFFSETS_MAX as u32;
        let ends: LagEnds = (0..most).map(|key| (PartitionKey(key), ends(0, 10))).collect();
        let dead = ConsumerGroupOffsets { members: 0, ..reader("dead", 0..most) };
        let told = ConsumerGroups::of(&[part(vec![dead, reader("running", 0..2)])], &ends);
        assert_eq!(Vec::from_iter(told.groups.iter().map(|group| group.each.len())), [0, 2]);
    }

    #[test]
    fn a_partition_without_an_end_is_counted_and_in_no_sum() {
        let ends = LagEnds::from([(PartitionKey(0), ends(0, 10)), (PartitionKey(2), ends(0, 3))]);
        let told = ConsumerGroups::of(&[part(vec![reader("g", 0..3)])], &ends);
        let group = &told.groups[0];
        assert_eq!((told.unknown, group.partitions, group.lag), (1, 3, 3));
        let at_7 = |partition, lag| PartitionLag {
            topic: "t".to_owned(),
            partition,
            lag,
            offset: Some(7),
        };
        // The offset of partition 2 was committed after its end was read, so it isn't behind.
        assert_eq!(group.each, [at_7(0, 3), at_7(2, 0)]);
    }

    #[test]
    fn nobody_is_behind_by_what_was_deleted() {
        // Of the unread records, some are left in the first partition, all in the second, and none
        // in the third.
        let ends = [(0, ends(9, 10)), (1, ends(5, 10)), (2, ends(10, 10))];
        let ends: LagEnds = ends.map(|(key, ends)| (PartitionKey(key), ends)).into();
        let told = ConsumerGroups::of(&[part(vec![reader("g", 0..3)])], &ends);
        let each: Vec<u64> = told.groups[0].each.iter().map(|partition| partition.lag).collect();
        assert_eq!((each, told.groups[0].lag), (vec![1, 3, 0], 4));
    }
}
