//! The range assignor: each subscriber of a topic gets neighbouring partitions.
//!
//! Static members come first, sorted by instance id, and then the others, sorted by member id. The
//! order is the same for all topics. So if topics have the same subscribers and equally many
//! partitions, a member gets the same partition numbers in all of them. Assignments only stay the
//! same because this order does, as in Kafka.

use super::{AssignmentInput, classes};
use crate::coordinator::modern::partitions::{PartitionSet, TopicPartition};

pub(super) fn assign(plan: &AssignmentInput<'_>) -> Vec<PartitionSet> {
    let mut given: Vec<Vec<TopicPartition>> = vec![Vec::new(); plan.members.len()];
    for class in classes(plan) {
        let mut subscribers = class.subscribers;
        // The sort is stable, so members without an instance id stay sorted by member id.
        subscribers.sort_by_key(|member| {
            let instance = plan.members[*member].instance_id;
            (instance.is_none(), instance)
        });
        for (topic, partitions) in class.topics {
            let each = partitions as usize / subscribers.len();
            let extra = partitions as usize % subscribers.len();
            let mut next = 0..partitions;
            for (place, member) in subscribers.iter().enumerate() {
                let quota = each + usize::from(place < extra);
                if quota == 0 {
                    break;
                }
                let range = next.by_ref().take(quota);
                given[*member].extend(range.map(|partition| TopicPartition { topic, partition }));
            }
        }
    }
    given.into_iter().map(PartitionSet::from_iter).collect()
}
