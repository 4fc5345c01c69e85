//! The `hutong topic move` command.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use clap::Args;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;

use crate::moves::{MoveWatch, all_accepted};
use crate::output::{plural, print};
use hutong_client::cluster::{Cluster, topic};
use hutong_client::records::leaders::{Leaders, TopicIds};
use hutong_client::topic::moves::{self, PartitionPlace};
use hutong_protocol::kafka::move_fields::{ListedMove, Listing, MoveGoal};
use hutong_protocol::limits::{MOVES_MAX, NODE_ID_MAX};
use hutong_protocol::model::ids::{
    BROKERS_PER_NODE, NodeId, RaftGroupId, ShardId, broker_id, node_and_shard_of,
};
use hutong_protocol::model::units::seconds;

/// No node has this shard, so a list of brokers with it leaves the shard to the cluster.
const ANY_SHARD: ShardId = ShardId(BROKERS_PER_NODE as u16 - 1);

#[derive(Debug, Args)]
#[command(
    about = "Move partitions to other Raft groups, or change their replication factor",
    long_about = "Move partitions to other Raft groups, or change their replication factor. This \
                  needs a Hutong cluster.\n\n\
                  Each partition is copied while its clients go on. They then see a change of \
                  leader. Offsets stay the same. 'hutong cluster balance' chooses the moves by \
                  itself, and 'hutong topic moves' shows them. A partition that is moved to a \
                  named group or to named nodes is pinned: no balancing moves it again.\n\n\
                  Examples:\n\n  \
                  hutong topic move orders -p 3 --to-group 7\n  \
                  hutong topic move orders -p 0,1 --to-nodes 4,5,6\n  \
                  hutong topic move orders --replication-factor 3\n  \
                  hutong topic move orders --cancel"
)]
pub struct MoveArgs {
    /// The topic's name
    pub name: String,
    /// Move only these partitions
    #[arg(short, long = "partition", value_name = "NUMBER,...", value_delimiter = ',')]
    partitions: Vec<i32>,
    #[command(flatten)]
    to: To,
    /// How long to wait until the partitions have moved; 0 to return when the moves have begun
    #[arg(long, value_name = "SECONDS", default_value_t = 600,
          value_parser = seconds::<0, 604_800>)]
    wait: u64,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct To {
    /// Move the partitions to this Raft group, of those that 'hutong cluster status' shows. In a
    /// cluster, group 0 takes none
    #[arg(long, value_name = "GROUP")]
    to_group: Option<u32>,
    /// Move the partitions to Raft groups on just these nodes. The first node leads the first
    /// partition, the second the next, and so on
    #[arg(long, value_name = "NODE,...", value_delimiter = ',',
          value_parser = clap::value_parser!(u32).range(..=i64::from(NODE_ID_MAX)))]
    to_nodes: Vec<u32>,
    /// Move the partitions to Raft groups with exactly this many replicas
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Cancel the partitions' moves. They stay where they are, and their copies are deleted
    #[arg(long)]
    cancel: bool,
    /// Leave the partitions where they are, and let balancing move them again
    #[arg(long)]
    unpin: bool,
}

impl To {
    /// The part of the request for the `nth` of the chosen partitions.
    fn of(&self, nth: usize, number: i32) -> ReassignablePartition {
        let asked = ReassignablePartition::default().with_partition_index(number);
        match (self.to_group, self.replication_factor) {
            (Some(group), _) => MoveGoal::Group(RaftGroupId(group)).for_partition(number),
            (_, Some(count)) => MoveGoal::Replicas(count).for_partition(number),
            _ if self.cancel => asked.with_replicas(None),
            _ if self.unpin => MoveGoal::Unpinned.for_partition(number),
            _ => {
                let count = self.to_nodes.len();
                let nodes = self.to_nodes.iter().cycle().skip(nth % count).take(count);
                let brokers = nodes.map(|node| BrokerId(broker_id(NodeId(*node), ANY_SHARD)));
                asked.with_replicas(Some(brokers.collect()))
            }
        }
    }

    /// Whether a partition is where it was asked to be.
    fn is_reached(&self, PartitionPlace { group, replicas, .. }: &PartitionPlace) -> bool {
        let nodes =
            replicas.iter().filter_map(|broker| node_and_shard_of(*broker)).map(|(node, _)| node.0);
        match (self.to_group, self.replication_factor) {
            (Some(asked), _) => group.0 == asked,
            (_, Some(count)) => replicas.len() == count as usize,
            _ => BTreeSet::from_iter(nodes) == BTreeSet::from_iter(self.to_nodes.iter().copied()),
        }
    }
}

/// Begins or cancels the moves, and waits for those that it has begun.
pub fn run(cluster: &mut Cluster, args: &MoveArgs) -> Result<()> {
    let name = &args.name;
    let verb = match args.to {
        To { cancel: true, .. } => "cancel the moves of",
        To { unpin: true, .. } => "unpin",
        _ => "move",
    };
    let (chosen, ids) = ask(cluster, args).with_context(|| format!("can't {verb} topic {name}"))?;
    let count = plural(chosen.len(), "partition");
    if args.to.cancel {
        return print(&format!("cancelled {} of topic {name}\n", plural(chosen.len(), "move")));
    }
    if args.to.unpin {
        return print(&format!("unpinned {count} of topic {name}\n"));
    }
    let partitions = chosen.into_iter().map(|number| (name.clone(), number)).collect();
    let watch = MoveWatch::begin(cluster, &partitions, ids, |_, place| args.to.is_reached(place))?;
    if args.wait == 0 && watch.count() > 0 {
        let moving = plural(watch.count(), "partition");
        return print(&format!("moving {moving} of topic {name}: see 'hutong topic moves'\n"));
    }
    watch.wait(cluster, args.wait)?;
    print(&format!("done: {count} of topic {name} in place\n"))
}

/// Sends the request, and returns the numbers of its partitions and the id of their topic.
fn ask(cluster: &mut Cluster, args: &MoveArgs) -> Result<(BTreeSet<i32>, TopicIds)> {
    let name = &args.name;
    let named = &args.partitions;
    let leaders = Leaders::find(cluster, name, false)?.context("it doesn't exist")?;
    named.iter().try_for_each(|partition| leaders.check_partition(*partition))?;
    let chosen = (0..leaders.count()).filter(|number| named.is_empty() || named.contains(number));
    let mut chosen = BTreeSet::from_iter(chosen);
    if args.to.cancel && named.is_empty() {
        let listed = moves::list(cluster, Listing::WithCancelled)?;
        let state = |number: i32| listed.get(&(name.clone(), number));
        chosen.retain(|number| matches!(state(*number), Some(ListedMove::Moving { .. })));
        ensure!(!chosen.is_empty(), "none of its partitions is moving");
    }
    ensure!(chosen.len() <= MOVES_MAX, "choose up to {MOVES_MAX} partitions at a time with -p");
    let asked = chosen.iter().enumerate().map(|(nth, number)| args.to.of(nth, *number));
    all_accepted(name, moves::alter(cluster, name, asked.collect())?)?;
    Ok((chosen, leaders.id.map(|id| (topic(name), id)).into_iter().collect()))
}
