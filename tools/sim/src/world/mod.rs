//! The state that the network, the faults and the clients share, and what they can do to it.
//!
//! `inputs` gets inputs and turns to the shards. `connections` carries the clients' requests, and
//! `replies` reads and checks the responses. `storage` does the driver's work on disks, and `jobs`
//! that on dense files, into which `job_bugs` plants bugs. `repair` mends journals before a start.
//! `membership` follows the cluster's nodes and groups, `racks` where they are, and `releases` its
//! level. `bucket` answers the requests to the bucket, and `shelf` shows it to the collector.
//! `lost_bucket` replaces it, and `succession` tries restores and adoptions in it.
//! `circumstances` notes how things stand when a read arrives. `trash` follows the topics that
//! are purged. `schemas` stands in for the threads that check records.

mod bucket;
mod circumstances;
mod connections;
mod inputs;
mod job_bugs;
mod jobs;
mod lost_bucket;
mod membership;
mod racks;
mod releases;
mod repair;
mod replies;
mod schemas;
mod shelf;
mod storage;
mod succession;
mod trash;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::base::{
    Event, Events, Lie, Options, PartitionId, Plan, Random, Report, SECOND, ShardAddress,
    ShardEvent, Trace,
};
use crate::checkers::{Checker, Checks, liveness};
use crate::disk::Disk;
use crate::kafka::{Connection, Topics};
use crate::machine::{Host, access, holds, node_ids, true_wallclock};
use crate::world::bucket::Bucket;
use crate::world::membership::Operations;
use crate::world::releases::Releases;
use hutong_core::shard::message::ShardMessage;
use hutong_protocol::model::ids::{RaftGroupId, ShardId};
use hutong_protocol::model::time::Now;

/// The phases of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// There are faults.
    Faults,
    /// The only faults left are full disks, which must get emptier.
    Emptying,
    /// The faults have stopped, and everything in progress must finish.
    Calming,
    /// The work on dense files must finish, which may take longer.
    Tidying,
    /// Everything is fetched and checked. The first round uses the processes that wrote the data.
    /// The second one follows a crash of all nodes. In a cluster, a third one has one node down.
    Auditing {
        round: u32,
        since: u64,
    },
    Done,
}

/// The state of a run, apart from its clients and the network between its nodes.
pub struct World {
    pub plan: Plan,
    pub lie: Lie,
    /// Whether the consumers ask for fetch sessions.
    pub has_fetch_sessions: bool,
    pub random: Random,
    pub now: u64,
    pub events: Events,
    pub hosts: Vec<Host>,
    /// The messages that have gone astray, with their senders.
    pub strays: Vec<(ShardId, ShardMessage)>,
    pub connections: BTreeMap<u64, Connection>,
    pub next_connection: u64,
    pub next_correlation: i32,
    pub topics: Topics,
    pub checks: Checks,
    pub report: Report,
    pub trace: Trace,
    pub phase: Phase,
    /// When the faults stopped.
    pub healed_at: u64,
    pub produced_bytes: u64,
    /// The last assignment that any member of a consumer group got. A planted bug uses it.
    pub last_assignment: Bytes,
    pub last_owned: Vec<PartitionId>,
    /// Whether the settings of consumer groups were changed.
    pub configured: bool,
    /// The operator's changes of nodes and groups.
    pub operations: Operations,
    /// The releases of the nodes, and the cluster's level.
    pub releases: Releases,
    /// The replica that has lost files, and hasn't installed a snapshot yet.
    pub lost: Option<(usize, RaftGroupId)>,
    bucket: Bucket,
    pub schemas: schemas::SchemaThreads,
}

impl World {
    /// The start of a run.
    pub fn new(options: &Options) -> World {
        let mut random = Random::new(options.seed);
        let plan = new_plan(options, &mut random);
        let mut trace = Trace::new(options.print);
        let seed = options.seed;
        trace.event(0, &[seed], || format!("seed {seed}: {plan:?}"));
        let hosts = (0..plan.nodes + plan.spares)
            .map(|node| new_host(&plan, node, options.lie, &mut random))
            .collect();
        let mut world = World {
            lie: options.lie,
            has_fetch_sessions: seed >= access::SECURED_FROM && seed % 4 < 2,
            random,
            now: 0,
            events: Events::default(),
            hosts,
            strays: Vec::new(),
            connections: BTreeMap::new(),
            next_connection: 1,
            next_correlation: 1,
            topics: Topics::default(),
            checks: Checks::default(),
            report: Report::default(),
            trace,
            phase: Phase::Faults,
            healed_at: 0,
            produced_bytes: 0,
            last_assignment: Bytes::new(),
            last_owned: Vec::new(),
            configured: false,
            operations: Operations::default(),
            releases: Releases::new(options.seed, &plan),
            lost: None,
            bucket: Bucket::default(),
            schemas: Default::default(),
            plan,
        };
        let nodes = node_ids(&world.plan);
        world.checks.consensus.begin(world.plan.groups, &nodes, world.releases.formed);
        for host in &mut world.hosts {
            host.disk.mark(world.releases.formed);
        }
        world
    }

    /// The checks, with all that they look at.
    pub fn checker(&mut self) -> Checker<'_> {
        let World { checks, hosts, topics, plan, report, trace, .. } = self;
        Checker { checks, hosts, topics, plan, report, trace, lie: self.lie, now: self.now }
    }

    /// Lets an event happen after about this time.
    pub fn after(&mut self, mean: u64, event: Event) {
        self.events.push(self.now + self.random.around(mean), event);
    }

    /// Lets something happen to a shard, unless its process ends before.
    pub fn schedule(&mut self, at: u64, place: ShardAddress, event: ShardEvent) {
        self.events.push(at, Event::Shard { place, life: self.hosts[place.node].life, event });
    }

    /// Kills a node's present process at this time.
    pub fn crash_at(&mut self, at: u64, node: usize) {
        self.events.push(at, Event::CrashOf { node, life: self.hosts[node].life });
    }

    /// Gives a node no CPU time for about this long.
    pub fn pause(&mut self, node: usize, mean: u64) {
        let until = self.now + self.random.around(mean);
        let until = until.max(self.hosts[node].paused_until);
        self.hosts[node].paused_until = until;
        if self.may_seem_full() {
            self.hosts[node].reads_reports_at = Some(until);
        }
        self.trace.event(self.now, &[57, node as u64, until], || {
            format!("node {node} is paused until {:.6}", until as f64 / 1e9)
        });
    }

    /// Both clocks of a node.
    pub fn clocks(&self, node: usize) -> Now {
        self.hosts[node].clocks(self.now)
    }

    /// The wall clock time of a client on this node's machine. It follows the small steps of the
    /// node's clock, but not a lasting fault.
    pub fn timestamp(&self, node: usize) -> i64 {
        true_wallclock(self.now) + self.hosts[node].wallclock_ahead
    }

    /// Records that the faults change, or that a brief fault lasts until the given time. The checks
    /// of progress count their deadlines from then.
    pub fn upset(&mut self, until: u64) {
        self.checks.upset_until = self.checks.upset_until.max(until);
    }

    /// Whether any link is down for long.
    pub fn has_links_down(&self) -> bool {
        self.hosts.iter().any(|host| !host.unheard.is_empty())
    }

    /// Whether there are several nodes.
    pub fn is_cluster(&self) -> bool {
        self.plan.is_cluster()
    }

    /// A random node.
    pub fn random_node(&mut self) -> usize {
        match self.hosts.len() {
            1 => 0,
            nodes => self.random.below(nodes as u64) as usize,
        }
    }

    /// A random shard of a random node.
    pub fn random_place(&mut self) -> ShardAddress {
        let node = self.random_node();
        let shard = self.random.below(u64::from(self.hosts[node].shards)) as u16;
        ShardAddress { node, shard }
    }

    /// Whether this process of a node still runs.
    pub fn lives(&self, node: usize, life: u64) -> bool {
        self.hosts[node].life == life && self.hosts[node].node.is_some()
    }

    /// Whether clients should continue to create load.
    pub fn is_loaded(&self) -> bool {
        self.phase == Phase::Faults
    }

    /// Whether every node must know everything that was true at this time, because the faults had
    /// stopped long before.
    pub fn is_calm_since(&self, at: u64) -> bool {
        let has_faults = matches!(self.phase, Phase::Faults | Phase::Emptying);
        !self.is_cluster() || !has_faults && at > self.healed_at + liveness::CALM
    }
}

fn new_plan(options: &Options, random: &mut Random) -> Plan {
    let mut plan = Plan::new(random, options.nodes);
    plan.secured = access::is_secured(options);
    // Other runs would only cost time in the search for a planted bug of dense files.
    let must_dwell =
        options.lie != Lie::Honest || options.transactions || options.queues || options.mirror;
    let must_dwell = must_dwell || options.lasting.is_on() || options.bucket && random.chance(85);
    if options.settles && (must_dwell || options.bucket || random.chance(80)) {
        plan.settles(random, must_dwell);
    }
    if options.transactions {
        plan.transacts(random);
    }
    if options.queues {
        plan.queues(random);
    }
    if options.racks {
        plan.in_racks(random);
    }
    if options.small_steps {
        plan.slice_items = random.pick(&[1, 1, 3]);
    }
    plan.may_keep(options.seed);
    if options.bucket {
        plan.with_bucket(random);
    }
    if options.lasting.is_on() {
        plan.with_lasting(options.lasting, random);
    }
    if options.lie == Lie::Honest {
        plan.with_applications(options.seed);
    }
    plan.provoke(options.lie);
    // More groups would only cost time in the search for a planted bug. And the backup of a single
    // node in a run with transactions only copies the first groups.
    plan.adds_groups = options.lie == Lie::Honest
        && (plan.has_changes() || !plan.is_cluster() && !options.transactions);
    plan.moves_partitions = options.moves;
    plan.moves_leaders = options.lie == Lie::Honest
        && (plan.is_cluster() || options.moves)
        && !options.seed.is_multiple_of(3)
        || options.lie == Lie::ReportsOldLoads;
    plan
}

fn new_host(plan: &Plan, node: usize, lie: Lie, random: &mut Random) -> Host {
    let groups = (0..plan.groups).filter(|group| holds(plan, node, RaftGroupId(*group)));
    let mut disk = Disk::new(plan.segment_bytes, groups, lie);
    disk.remembers_replaced = plan.lasting.writes;
    if plan.nodes == 1 {
        return Host::new(disk, plan.shards, 0, 1_000_000);
    }
    // This bug only deceives shard 0 about the groups of other shards.
    let shards = if lie == Lie::TakesCatalogFromLeaver { 3 } else { random.between(1, 3) as u16 };
    let clock_start = random.below(1000 * SECOND);
    let clock_rate = 1_000_000 - plan.drift + random.below(2 * plan.drift + 1);
    let mut host = Host::new(disk, shards, clock_start, clock_rate);
    // A node that may join the cluster waits until then.
    host.is_gone = node >= plan.nodes;
    host
}
