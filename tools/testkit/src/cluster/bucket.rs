//! The cluster's bucket, and the part of the nodes' threads that look after it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Cluster, MILLISECOND};
use hutong_core::packs::Name;
use hutong_core::packs::claims::Held;
use hutong_core::shard::boundary::bucket::{
    BucketEvent, BucketRequest, BucketState, ObjectFailure,
};
use hutong_core::shard::input::Input;

/// Objects, and the requests for them so far.
#[derive(Debug, Default)]
pub struct Bucket {
    pub objects: BTreeMap<Name, Bytes>,
    /// The objects in which a thorough check finds damage.
    pub rotten: BTreeSet<Name>,
    /// Whether all requests fail.
    pub is_away: bool,
    /// How long an answer takes. A PUT has its effect at once.
    pub delay_ms: u64,
    pub puts: Vec<Name>,
    /// The node of each GET, with the bytes that it got.
    pub gets: Vec<(usize, usize)>,
    pub checks: usize,
}

impl Bucket {
    fn get(&mut self, node: usize, name: Name, at: [u64; 2]) -> Result<Bytes, ObjectFailure> {
        let found = self.answers().and(self.objects.get(&name).ok_or(ObjectFailure::Missing));
        let found = found.map(|all| {
            let [start, end] = at.map(|at| at.min(all.len() as u64) as usize);
            all.slice(start..end)
        });
        self.gets.push((node, found.as_ref().map_or(0, Bytes::len)));
        found
    }

    fn answers(&self) -> Result<(), ObjectFailure> {
        if self.is_away { Err(ObjectFailure::Away("503".into())) } else { Ok(()) }
    }
}

impl Cluster {
    /// Gives the cluster this owner, and tells all nodes that the bucket has its claim.
    pub fn claim_bucket(&mut self, owner: u64) {
        self.tell_of_bucket(self.leader(), BucketEvent::NewOwner(owner));
        (0..self.node_count()).for_each(|it| self.set_bucket(it, BucketState::Ready { owner }));
        self.run_ms(10);
    }

    /// Tells a node how its bucket is. That also holds for its next start.
    pub fn set_bucket(&mut self, node: usize, state: BucketState) {
        self.nodes[node].config.bucket = state;
        self.tell_of_bucket(node, BucketEvent::State(state));
    }

    pub fn tell_of_bucket(&mut self, node: usize, event: BucketEvent) {
        self.tell(node, Input::Bucket(Box::new(event)));
    }

    /// Deletes the objects that the leaders neither have nor may still add. Returns how many.
    pub fn collect_garbage(&mut self, owner: u64) -> usize {
        let told = Vec::from_iter(self.shards().flat_map(|(_, shard)| shard.group_packs()));
        let mut held = Held::default();
        let before = self.bucket.objects.len();
        told.iter().for_each(|it| it.spans.iter().for_each(|span| held.add(it.group, *span)));
        held.add_future(owner, &told.iter().map(|it| (it.group, it.next)).collect());
        self.bucket.objects.retain(|name, _| name.owner != owner || held.has(*name));
        before - self.bucket.objects.len()
    }

    pub(super) fn ask_bucket(&mut self, node: usize, request: BucketRequest) {
        let bucket = &mut self.bucket;
        let event = match request {
            BucketRequest::Put { name, bytes } => {
                assert!(!bucket.puts.contains(&name), "{name} is sent twice");
                bucket.puts.push(name);
                let result = bucket.answers().map(|()| _ = bucket.objects.insert(name, bytes));
                BucketEvent::Put { name, result }
            }
            BucketRequest::Check { name, length, is_thorough } => {
                bucket.checks += 1;
                let finds_rot = is_thorough && bucket.rotten.contains(&name);
                let found = bucket.objects.get(&name);
                let found = found.filter(|object| object.len() as u64 >= length && !finds_rot);
                BucketEvent::Checked {
                    name,
                    result: bucket.answers().and(found.map(drop).ok_or(ObjectFailure::Missing)),
                }
            }
            BucketRequest::Get { name } => {
                BucketEvent::Got { name, result: bucket.get(node, name, [0, u64::MAX]) }
            }
            BucketRequest::Read { name, range, read } => {
                BucketEvent::Read { read, result: bucket.get(node, name, [range.start, range.end]) }
            }
        };
        let due = self.now + bucket.delay_ms * MILLISECOND;
        let reads = &mut self.nodes[node].reads;
        let place = reads.partition_point(|(other, _)| *other <= due);
        reads.insert(place, (due, Input::Bucket(Box::new(event))));
    }
}
