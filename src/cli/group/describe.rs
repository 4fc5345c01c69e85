//! The `hutong group describe` command.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use clap::Args;
use kafka_protocol::messages::TopicName;
use serde_json::{Value, json};

use super::list::field;
use crate::output::{Column, columns, or_dash, plural, print_each};
use crate::settings;
use hutong_client::cluster::Cluster;
use hutong_client::group::consumer_group::{ConsumerGroup, MemberDescription, group};
use hutong_client::group::coordinator::{Committed, Subject, committed};
use hutong_client::group::reset::topic_names;
use hutong_client::group::settings::settings;
use hutong_client::group::standing::{first_unread, lag};
use hutong_client::queue::describe::{Queues, SHARE, queues, sum};
use hutong_client::topic::offsets::{Offsets, held_back, offsets};
use hutong_client::transaction::partitions::holders;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Show consumer groups or share groups: members, offsets and lag",
    long_about = "Show consumer groups: their members, what each was assigned, how far they have \
                  read, and how far behind they are.\n\n\
                  COMMITTED is the offset that the group reads next, LATEST the one after the last \
                  record, LAG how many records lie between, without those that were deleted and \
                  without the markers of transactions at the end. Where a member has never \
                  committed, all records count, although it may have begun at the end. The first \
                  line has the sum, as the metrics do. Consumers of committed records wait where a \
                  transaction is open, which a line below the table names. Settings that the \
                  group has of its own come last, if you have the right DESCRIBE_CONFIGS.\n\n\
                  A share group has finished all records before START. The others are READY for a \
                  consumer, LOCKED by one, WAITING for a delay or a backoff, or DYING until their \
                  dead letters are written. DEAD counts the jobs that were given up. 'hutong \
                  group jobs' says what happens to each job.\n\n\
                  Examples:\n\n  \
                  hutong group describe billing\n  \
                  hutong group describe billing --json | jq '[.[].partitions[].lag] | add'"
)]
pub struct GroupDescribeArgs {
    /// The groups' ids
    #[arg(required = true, value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Print JSON: an array with an object for each group
    #[arg(long)]
    json: bool,
}

/// A group and everything that is shown of it.
pub struct GroupView {
    coordinator: i32,
    group: ConsumerGroup,
    committed: Committed,
    ends: Offsets,
    /// The first offset of the oldest open transaction, in the partitions that have one.
    held_at: BTreeMap<(TopicName, i32), i64>,
    /// For each partition in which an open transaction holds the group back, the transactional id,
    /// as far as it is known.
    holders: BTreeMap<(TopicName, i32), String>,
    /// The state of each partition's queue, for a share group. Such a group has no committed
    /// offsets, ends or open transactions.
    queues: Queues,
}

/// Shows the groups in the order in which they were asked for. Fails at the end if one of them
/// couldn't be described.
pub fn run(cluster: &mut Cluster, args: &GroupDescribeArgs) -> anyhow::Result<()> {
    let told = args.groups.iter().map(|id| {
        let told = tell(cluster, id).and_then(|told| Ok((told, settings(cluster, id)?)));
        told.with_context(|| format!("can't describe group {}", printable(id)))
    });
    print_each(
        told,
        args.json,
        |(told, set)| {
            let mut json = to_json(told);
            json["configs"] = set.as_deref().map(settings::to_json).into();
            json
        },
        |(told, set)| to_text(told) + &settings::to_text(set.as_deref().unwrap_or_default()),
    )
}

/// Asks for a group's members and offsets, and for the ends of its partitions.
pub fn tell(cluster: &mut Cluster, id: &str) -> anyhow::Result<GroupView> {
    let coordinator = Subject::Group(id).coordinator(cluster)?;
    let group = group(cluster, id)?;
    if group.kind == SHARE {
        return Ok(GroupView {
            coordinator,
            group,
            committed: Committed::new(),
            ends: Offsets::new(),
            held_at: BTreeMap::new(),
            holders: BTreeMap::new(),
            queues: queues(cluster, id)?,
        });
    }
    let committed = committed(cluster, id)?;
    let names = topic_names(committed.keys().chain(group.owners().keys()));
    let topics = if names.is_empty() { Vec::new() } else { cluster.metadata(Some(&names))?.topics };
    let ends = offsets(cluster, &topics);
    let held_at = held_back(cluster, &topics, &ends);
    let holders = holders(cluster, held_at.keys());
    Ok(GroupView { coordinator, group, committed, ends, held_at, holders, queues: Queues::new() })
}

/// A partition that has a committed offset, or that a member reads.
struct PartitionRow<'a> {
    topic: &'a TopicName,
    partition: i32,
    committed: Option<i64>,
    latest: Option<i64>,
    lag: Option<i64>,
    first_unread: Option<i64>,
    held_at: Option<i64>,
    holder: Option<&'a str>,
    member: Option<&'a str>,
}

impl PartitionRow<'_> {
    /// Whether the group has read up to an open transaction, and no further.
    fn is_held(&self) -> bool {
        self.held_at.is_some() && self.first_unread == self.held_at
    }

    fn transaction(&self) -> String {
        self.holder.map_or("a transaction".into(), |id| format!("transaction {}", printable(id)))
    }
}

fn rows(told: &GroupView) -> Vec<PartitionRow<'_>> {
    let owners = told.group.owners();
    // The partitions are taken from the group's description, `told`, and not from the local map
    // `owners`, since the returned rows borrow their topic names.
    let known: BTreeSet<_> = told.committed.keys().chain(told.ends.keys()).collect();
    let is_read =
        |key: &&(TopicName, i32)| told.committed.contains_key(*key) || owners.contains_key(*key);
    let rows = known.into_iter().filter(is_read).map(|key| {
        let committed = told.committed.get(key).copied();
        let ends = told.ends.get(key).and_then(|ends| ends.as_ref().ok());
        let (topic, partition) = key;
        PartitionRow {
            topic,
            partition: *partition,
            committed,
            latest: ends.map(|ends| ends.latest),
            lag: ends.map(|ends| lag(*ends, committed)),
            first_unread: ends.map(|ends| first_unread(*ends, committed)),
            held_at: told.held_at.get(key).copied(),
            holder: told.holders.get(key).map(String::as_str),
            member: owners.get(key).map(|member| member.id.as_str()),
        }
    });
    rows.collect()
}

fn to_text(told: &GroupView) -> String {
    let group = &told.group;
    let rows = rows(told);
    // A sum that lacks a partition would look like progress.
    let lag = match rows.is_empty() {
        true => sum(told.queues.values()).map(|state| state.lag),
        false => rows.iter().map(|row| row.lag).sum::<Option<i64>>(),
    };
    let is_silent = |row: &&PartitionRow<'_>| {
        row.member.is_some() && row.committed.is_none() && row.latest != Some(0)
    };
    let silent = match rows.iter().filter(is_silent).count() {
        0 => String::new(),
        count => format!(", {} never committed", plural(count, "partition")),
    };
    let mut waiting = rows.iter().filter(|row| row.is_held()).map(|row| row.transaction());
    let held = waiting.next().map_or(String::new(), |holder| format!(", held back by {holder}"));
    let epoch = group.epoch.map_or(String::new(), |epoch| format!("  epoch {epoch}"));
    let mut text = format!(
        "{}  {}  {} {}{epoch}  {}  coordinator {}  lag {}{silent}{held}\n",
        printable(&group.id),
        field(&group.state),
        field(&group.protocol_type),
        field(&group.assignor),
        plural(group.members.len(), "member"),
        told.coordinator,
        or_dash(lag),
    );
    let members: &[Column<MemberDescription>] = &[
        ("MEMBER", |member| printable(&member.id)),
        ("INSTANCE", |member| field(member.instance.as_deref().unwrap_or_default())),
        ("CLIENT", |member| field(&member.client)),
        ("HOST", |member| field(&member.host)),
        ("PROTOCOL", |member| member.kind.to_owned()),
        ("PARTITIONS", |member| member.partitions.len().to_string()),
    ];
    let partitions: &[Column<PartitionRow<'_>>] = &[
        ("TOPIC", |row| printable(row.topic)),
        ("PARTITION", |row| row.partition.to_string()),
        ("COMMITTED", |row| or_dash(row.committed)),
        ("LATEST", |row| or_dash(row.latest)),
        ("LAG", |row| or_dash(row.lag)),
        ("MEMBER", |row| field(row.member.unwrap_or_default())),
    ];
    if !group.members.is_empty() {
        text += &columns(2, &group.members, members);
    }
    if !rows.is_empty() {
        text += &columns(2, &rows, partitions);
    }
    text + &super::queues::to_text(&told.queues) + &open_transactions(&rows)
}

/// A line for each partition in which the group may wait for a transaction.
fn open_transactions(rows: &[PartitionRow<'_>]) -> String {
    let lines = rows.iter().filter_map(|row| {
        let at = row.held_at?;
        let topic = printable(row.topic);
        let partition = row.partition;
        let transaction = row.transaction();
        Some(format!("  {topic}-{partition}: {transaction} is open from offset {at} on\n"))
    });
    lines.collect()
}

/// A group as `--json` shows it.
pub fn to_json(told: &GroupView) -> Value {
    let group = &told.group;
    let members = group.members.iter().map(|member| {
        json!({
            "member": member.id,
            "instance": member.instance,
            "client": member.client,
            "host": member.host,
            "protocol": member.kind,
            "epoch": member.epoch,
            "partitions": member.partitions.iter().map(|(topic, partition)| {
                json!({ "topic": topic.0.to_string(), "partition": partition })
            }).collect::<Vec<_>>(),
        })
    });
    let partitions = rows(told).into_iter().map(|row| {
        json!({
            "topic": row.topic.0.to_string(),
            "partition": row.partition,
            "committed": row.committed,
            "latest": row.latest,
            "lag": row.lag,
            "open_transaction_at": row.held_at,
            "open_transaction": row.holder,
            "member": row.member,
        })
    });
    json!({
        "group": group.id,
        "state": group.state,
        "type": group.kind,
        "protocol_type": group.protocol_type,
        "protocol": group.assignor,
        "epoch": group.epoch,
        "coordinator": told.coordinator,
        "members": members.collect::<Vec<_>>(),
        "partitions": partitions.chain(super::queues::to_json(&told.queues)).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_client::cluster::topic;
    use hutong_client::topic::offsets::Ends;

    #[test]
    fn what_is_behind_counts_from_what_is_committed() {
        let member = MemberDescription {
            id: "m".into(),
            instance: None,
            client: "c".into(),
            host: "/127.0.0.1".into(),
            epoch: None,
            kind: "classic",
            partitions: vec![(topic("t"), 0), (topic("t"), 1), (topic("t"), 2)],
        };
        let group = ConsumerGroup {
            id: "g".into(),
            state: "Stable".into(),
            kind: "classic",
            protocol_type: "consumer".into(),
            assignor: "range".into(),
            epoch: None,
            members: vec![member],
        };
        let ends = |latest| Ok(Ends { earliest: 5, latest, records_end: latest });
        let ends = (0..4).map(|number| ((topic("t"), number), ends(10 * i64::from(number) + 10)));
        let mut told = GroupView {
            coordinator: 0,
            group,
            committed: Committed::new(),
            ends: ends.collect(),
            held_at: BTreeMap::new(),
            holders: BTreeMap::new(),
            queues: Queues::new(),
        };
        assert!(to_text(&told).starts_with(
            "g  Stable  consumer range  1 member  coordinator 0  lag 45, 3 partitions never \
                     committed\n"
        ));

        // Partition 0 lags behind, and partition 1 doesn't. Partition 2 has no committed offset
        // yet, and nobody reads partition 3.
        told.committed =
            [(0, 3), (1, 20), (3, 30)].map(|(number, at)| ((topic("t"), number), at)).into();
        let lags: Vec<_> = rows(&told).iter().map(|row| (row.member, row.lag)).collect();
        let m = Some("m");
        // Records 3 and 4 of partition 0 are deleted, so they are not part of the lag.
        assert_eq!(lags, [(m, Some(5)), (m, Some(0)), (m, Some(25)), (None, Some(10))]);
        assert!(to_text(&told).contains("  lag 40, 1 partition never committed\n"));

        told.held_at.insert((topic("t"), 2), 5);
        told.holders.insert((topic("t"), 2), "pay-1".into());
        assert!(to_text(&told).contains("never committed, held back by transaction pay-1\n"));
    }
}
