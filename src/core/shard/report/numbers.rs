//! A shard's metrics. They are plain values, which are copied between two turns.

use std::time::Duration;

use hdrhistogram::Histogram;

use crate::shard::Shard;
use crate::shard::boundary::limit_use::LimitUse;
use crate::shard::boundary::state::State;
use crate::shard::counters::{AccessMetrics, ApiTraffic, DiskReader, FetchMetrics, Stages};
use crate::shard::log::settled::SettledMetrics;
use crate::shard::peers::PeerMetrics;
use crate::shard::repair::RepairMetrics;
use crate::shard::repair::scrub::Scrub;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::snapshot_transfer::transfers::SnapshotMetrics;
pub use crate::transactions::Numbers as TransactionNumbers;
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::LogIndex;
use hutong_protocol::model::time::Wallclock;

/// All numbers of a shard at one moment. Counters begin at the start of the process.
#[derive(Clone, Debug)]
pub struct ShardNumbers {
    /// Whether the shard accepts requests from clients.
    pub serving: bool,
    /// Whether the node serves no clients because its catalog is out of date.
    pub is_out_of_date: bool,
    /// For how long deletions have waited for a majority to confirm the shard's catalog and clock.
    pub proof_wait: Duration,
    /// How many clients are connected.
    pub connections: usize,
    /// How many clients aren't being read from, because the request queue is full.
    pub held_connections: usize,
    /// The size of the responses that clients haven't read yet.
    pub unsent_bytes: usize,
    /// How many Fetch and ListOffsets requests are in progress, including long polls.
    pub reads_under_way: usize,
    /// How many connections were closed because their clients sent something invalid.
    pub bad_requests: u64,
    pub access: AccessMetrics,
    /// The requests and responses of each API, by its name.
    pub apis: Vec<(&'static str, ApiTraffic)>,
    /// How often each API has answered with each error.
    pub errors: Vec<ErrorCount>,
    pub fetch: FetchMetrics,
    pub cache: CacheNumbers,
    /// How many damaged entries were found, and how many of them were repaired.
    pub repairs: RepairMetrics,
    /// How many rounds the scrub has made through all journals. `scrub_bytes` is how much it has
    /// read.
    pub scrub_rounds: u64,
    pub scrub_bytes: u64,
    /// The other nodes of the cluster, and whether each is connected. Only shard 0 lists them.
    pub others: Vec<(NodeId, bool)>,
    /// How many shards of other nodes this shard is connected to.
    pub peers: usize,
    /// How many requests to shards of other nodes are waiting for a response.
    pub peer_requests: usize,
    /// How many bytes the connections to other nodes have sent and received.
    pub peer_bytes: PeerMetrics,
    /// How many nanoseconds produce batches spent in each stage, for all groups together. The key
    /// is the stage's name.
    pub stages: Vec<(&'static str, Histogram<u64>)>,
    pub groups: Vec<GroupNumbers>,
    /// Each rack, with the number of groups that its loss would stop. Only shard 0 has them.
    pub racks: Vec<(String, usize)>,
    /// How many problems with the bucket the shard knows of.
    pub bucket_problems: usize,
    /// How many leaders this shard's balancer has moved.
    pub leader_moves: u64,
    /// How many partitions this shard's balancer has moved.
    pub partition_moves: u64,
    pub limit_uses: Vec<LimitUse>,
}

/// The size of a shard's journal cache, and the clients whose reads have missed it.
#[derive(Clone, Debug)]
pub struct CacheNumbers {
    /// The size of the recent and the older entries together.
    pub bytes: usize,
    /// How much memory the node gives the shard for them now.
    pub limit_bytes: usize,
    /// How far back the cache reaches: it has all entries that were appended within this time.
    pub covers: Duration,
    pub disk_readers: Vec<DiskReader>,
}

/// How often the responses of an API have had an error. Both are given by their names.
#[derive(Clone, Copy, Debug)]
pub struct ErrorCount {
    pub api: &'static str,
    pub error: &'static str,
    pub count: u64,
}

/// How far a member of a group is behind its leader.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaLag {
    pub node: u32,
    /// The number of the leader's entries that aren't on the member's disk yet.
    pub entries: u64,
    /// The bytes that the member lacks, if the leader knows that.
    pub bytes: Option<u64>,
    pub loses_ground: bool,
    /// Whether producers are throttled until the member catches up fast enough.
    pub slows_producers: bool,
}

/// The numbers of one group.
#[derive(Clone, Debug)]
pub struct GroupNumbers {
    pub group: u32,
    pub leads: bool,
    pub term: u64,
    /// How many elections this node has won since the process began. `lost` is how often it lost
    /// the leadership again.
    pub won: u64,
    pub lost: u64,
    /// Only for the leader: each node of the group, with the number of entries that aren't on its
    /// disk yet.
    pub replica_lags: Vec<ReplicaLag>,
    /// How many bytes were read from the older entries or from disk and sent to members, because
    /// they lacked more than the recent entries.
    pub catch_up_bytes: u64,
    /// The counters of sent and received snapshots. Members need a snapshot if they lack entries
    /// that have been deleted.
    pub snapshots: SnapshotMetrics,
    /// Whether this member is installing a snapshot.
    pub is_installing: bool,
    /// Whether records are refused because the disk is full. For a follower, whether its disk would
    /// make the leader refuse them.
    pub disk_full: bool,
    /// Whether the disk has finished none of its writes for seconds.
    pub disk_hangs: bool,
    /// How many invalid messages other members have sent.
    pub damaged_messages: u64,
    /// Where the oldest segment begins.
    pub start: u64,
    /// The bytes from `start` to `append`, without the unallocated ends of segments that were
    /// closed early.
    pub kept_bytes: u64,
    pub checkpoint: u64,
    pub apply: u64,
    pub commit: u64,
    pub received: u64,
    pub flush: u64,
    pub append: u64,
    /// Where the journal cache begins.
    pub cache_start: u64,
    /// The position that the scrub has reached in its current round.
    pub scrub: u64,
    pub partitions: usize,
    /// How many batches wait to be appended.
    pub queued: usize,
    pub queued_bytes: usize,
    pub writes_in_flight: usize,
    /// How many responses wait for each ack level, by the level's name.
    pub pending: [(&'static str, usize); 4],
    pub expired: u64,
    pub entries: u64,
    pub entry_bytes: u64,
    pub batches: u64,
    pub records: u64,
    pub record_bytes: u64,
    /// How many dense files the group has. `dense_bytes` is their length together.
    pub dense_files: usize,
    pub dense_bytes: u64,
    /// The counters of the jobs on the group's dense files.
    pub settled: SettledMetrics,
    /// How many of the group's objects in the bucket were found missing or damaged.
    pub lost_objects: usize,
}

impl Shard {
    /// Copies all numbers. That takes about as long as reading every group and copying 100 KiB.
    pub fn numbers(&self) -> ShardNumbers {
        let mut stages = Stages::default();
        for group in self.groups.iter() {
            stages.add(&group.log.metrics.stages);
        }
        let traffic = &self.clients.connections.traffic;
        let layout = if self.config.shard.0 == 0 { self.cluster.control.layout() } else { None };
        let real = layout.filter(|layout| layout.has_racks()).map(|planned| {
            let mut real = planned.clone();
            for (group, place) in planned.group_ids().zip(&mut real.groups) {
                if !planned.is_given_up(group) {
                    place.nodes = self.cluster.view.voters(group);
                }
            }
            real
        });
        let racks = real.iter().flat_map(|layout| layout.stopped_by_rack());
        let nodes = layout.into_iter().flat_map(|layout| layout.nodes.keys().copied());
        let others = nodes.filter(|node| *node != self.config.node);
        let state = self.config.bucket;
        let catalog = &self.cluster.control.catalog;
        let bucket = self.apis.admin_requests.bucket_health(state, catalog, &self.groups);
        ShardNumbers {
            limit_uses: self.limit_uses(),
            bucket_problems: bucket.problems.len(),
            leader_moves: self
                .control_plane
                .as_ref()
                .map_or(0, |plane| plane.balancer.leader_count),
            partition_moves: self
                .control_plane
                .as_ref()
                .map_or(0, |plane| plane.balancer.partition_count),
            others: others.map(|node| (node, self.peers.is_up(node))).collect(),
            racks: racks.map(|(rack, groups)| (rack.to_owned(), groups.len())).collect(),
            serving: self.state == State::Serving,
            is_out_of_date: self.is_out_of_date(),
            proof_wait: self.storage.read_barrier.waited(self.clients.connections.now()),
            connections: self.clients.connections.count(),
            held_connections: self.clients.queue_waiters.len(),
            unsent_bytes: self.clients.connections.unsent_bytes(),
            reads_under_way: self.apis.fetches.jobs(),
            bad_requests: self.metrics.bad_requests,
            access: AccessMetrics {
                throttled: self.clients.quotas.throttled,
                authorizer: self.cluster.control.catalog.access().authorizer,
                ..self.metrics.access
            },
            apis: traffic.by_api().collect(),
            errors: traffic
                .errors()
                .map(|(api, error, count)| ErrorCount { api, error: error.name(), count })
                .collect(),
            fetch: self.apis.fetches.metrics(),
            cache: self.cache_numbers(),
            repairs: self.storage.repairs.metrics,
            scrub_rounds: self.storage.repairs.scrub.rounds,
            scrub_bytes: self.storage.repairs.scrub.bytes,
            peers: self.peers.count_up(),
            peer_requests: self.peers.count_unanswered(),
            peer_bytes: self.peers.metrics,
            stages: vec![
                ("queue", stages.queue),
                ("flush", stages.flush),
                ("commit", stages.commit),
                ("order", self.clients.connections.order_stage().clone()),
                ("total", stages.total),
            ],
            groups: self
                .groups
                .iter()
                .map(|group| group.numbers(&self.storage.repairs.scrub))
                .collect(),
        }
    }

    fn cache_numbers(&self) -> CacheNumbers {
        let used = self.cache_use(self.clients.connections.now());
        CacheNumbers {
            bytes: used.recent_bytes + used.older_bytes,
            limit_bytes: self.cluster.hosted_groups.recent_cache_bytes + used.older_bytes_max,
            covers: used.covers,
            disk_readers: self.apis.fetches.disk_readers(),
        }
    }

    /// The numbers of each group's transactions.
    pub fn transaction_numbers(&self, now: Wallclock) -> Vec<(RaftGroupId, TransactionNumbers)> {
        self.groups.iter().map(|group| (group.log.id, group.log.transaction_numbers(now))).collect()
    }
}

impl RaftGroup {
    fn numbers(&self, scrub: &Scrub) -> GroupNumbers {
        let progress = self.log.progress();
        let metrics = &self.log.metrics;
        let leaderships = self.log.replica.leaderships();
        GroupNumbers {
            group: self.log.id.0,
            leads: self.log.replica.is_leader(),
            term: self.log.replica.term().0,
            won: leaderships.won,
            lost: leaderships.lost,
            replica_lags: self.replica_lags(),
            catch_up_bytes: self.catch_ups.bytes,
            snapshots: self.snapshots.metrics,
            is_installing: self.is_installing(),
            disk_full: self.log.suffers_from_full_disk(),
            disk_hangs: self.disk_hangs(),
            damaged_messages: self.following.damaged_messages,
            start: self.log.journal.start().0,
            kept_bytes: self.log.journal.bytes_between(self.log.journal.start(), progress.append),
            checkpoint: self.log.checkpoint.position.0,
            apply: self.log.applied().end.0,
            commit: progress.commit.0,
            received: progress.received.0,
            flush: progress.flush.0,
            append: progress.append.0,
            cache_start: self.log.journal.cache_start().0,
            scrub: scrub.reached(self.log.id).max(self.log.journal.start()).0,
            partitions: self.log.partitions.len(),
            queued: self.log.queue.len(),
            queued_bytes: self.log.queue.bytes(),
            writes_in_flight: self.log.journal.writes_in_flight(),
            pending: AckLevel::WITH_RESPONSE
                .map(|ack_level| (ack_level.name(), self.log.pending.waiting(ack_level))),
            expired: metrics.expired,
            entries: metrics.entries,
            entry_bytes: metrics.entry_bytes,
            batches: metrics.batches,
            records: metrics.records,
            record_bytes: metrics.record_bytes,
            dense_files: self.log.settled.manifest.file_count(),
            dense_bytes: self.log.settled.manifest.file_bytes(),
            settled: self.log.settled.metrics,
            lost_objects: self.log.settled.packed.lost.len(),
        }
    }

    fn replica_lags(&self) -> Vec<ReplicaLag> {
        let last = self.log.replica.last_index().0;
        let members = self.log.replica.members().into_iter();
        let lag =
            |matched: Option<LogIndex>| last.saturating_sub(matched.map_or(0, |index| index.0));
        members
            .map(|member| {
                let node = member.node;
                let behind = self.replica_lag(member.node);
                let of_leader = (node == self.log.replica.node()).then_some(0);
                ReplicaLag {
                    node: node.0,
                    entries: lag(member.matched),
                    bytes: behind.map(|behind| behind.bytes).or(of_leader),
                    loses_ground: behind.is_some_and(|behind| behind.loses_ground()),
                    slows_producers: self.catch_up_rates.slow_producers_for(node),
                }
            })
            .collect()
    }
}
