//! The run of a seed. It handles events in the order of their times until everything was checked.

use std::collections::BTreeMap;

use bytes::Bytes;
use hutong_core::shard::input::Input;
use hutong_core::shard::message::ShardMessage;
use hutong_protocol::model::ids::{ConnectionId, RaftGroupId, ShardId};
use hutong_protocol::model::time::Now;

use crate::access::{self, FIRST_PASSWORD, FIRST_USER};
use crate::checkers::access::Fact;
use crate::checkers::{Checks, groups, liveness};
use crate::clients::auditor::Auditor;
use crate::clients::keyed::{Reader, Writer};
use crate::clients::offset_auditor::OffsetAuditor;
use crate::clients::warden::Warden;
use crate::clients::{Client, Kind};
use crate::connection::{Connection, PartitionId};
use crate::disk::Disk;
use crate::events::{Event, Events};
use crate::host::{Host, Place};
use crate::lie::Lie;
use crate::losses::Losses;
use crate::membership::Operations;
use crate::network::Network;
use crate::node::{holds, node_ids};
use crate::plan::{MS, Plan, SECOND};
use crate::random::Random;
use crate::releases::Releases;
use crate::restore::Backup;
use crate::topics::Topics;
use crate::trace::Trace;
use crate::{Options, Report};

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

/// The whole state of a run.
pub struct World {
    pub plan: Plan,
    pub lie: Lie,
    /// Whether the consumers ask for fetch sessions.
    pub has_fetch_sessions: bool,
    pub random: Random,
    pub now: u64,
    pub events: Events,
    pub hosts: Vec<Host>,
    pub network: Network,
    /// The messages that have gone astray, with their senders.
    pub strays: Vec<(ShardId, ShardMessage)>,
    pub clients: Vec<Option<Client>>,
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
    pub backup: Option<Backup>,
    pub losses: Losses,
}

impl World {
    /// The start of a run.
    pub fn new(options: &Options) -> World {
        let mut random = Random::new(options.seed);
        let mut plan = Plan::new(&mut random, options.nodes);
        plan.secured = access::is_secured(options);
        // Other runs would only cost time in the search for a planted bug of dense files.
        let must_dwell = options.lie != Lie::Honest || options.transactions;
        if options.settles && (must_dwell || random.chance(80)) {
            plan.settles(&mut random, must_dwell);
        }
        if options.transactions {
            plan.transacts(&mut random);
        }
        plan.may_keep(options.seed);
        plan.provoke(options.lie);
        let mut trace = Trace::new(options.print);
        let seed = options.seed;
        trace.event(0, &[seed], || format!("seed {seed}: {plan:?}"));
        let hosts = (0..plan.nodes + plan.spares)
            .map(|node| new_host(&plan, node, options.lie, &mut random))
            .collect();
        let mut world = World {
            lie: options.lie,
            // Lower seeds keep their runs, as some of them once found a bug.
            has_fetch_sessions: seed >= access::SECURED_FROM && seed % 4 < 2,
            random,
            now: 0,
            events: Events::default(),
            hosts,
            network: Network::default(),
            strays: Vec::new(),
            clients: Vec::new(),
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
            backup: Backup::plan(options, &plan),
            losses: Losses::new(options.seed, options.lie),
            plan,
        };
        let nodes = node_ids(&world.plan);
        world.checks.consensus.begin(world.plan.groups, &nodes, world.releases.formed);
        for host in &mut world.hosts {
            host.disk.mark(world.releases.formed);
        }
        world.begin();
        world.begin_settling();
        world.begin_transactions();
        world
    }

    fn begin(&mut self) {
        for node in 0..self.hosts.len() {
            self.events.push(0, Event::Start { node });
        }
        self.add_client(Kind::admin());
        for number in 0..self.plan.producers {
            let kind = Kind::producer(number, &mut self.random);
            self.add_client(kind);
        }
        for _ in 0..self.plan.consumers {
            let kind = Kind::consumer(&mut self.random);
            self.add_client(kind);
        }
        if self.random.chance(30) {
            self.add_client(Kind::vandal());
        }
        if self.plan.has_changes() || self.releases.may_rise() {
            self.add_client(Kind::operator());
        }
        for group in 0..self.plan.consumer_groups {
            for number in 0..self.random.between(1, 4) as u32 {
                let kind = Kind::member(group, number, &mut self.random);
                self.add_client(kind);
            }
        }
        for group in 0..self.plan.modern_groups {
            for number in 0..self.random.between(1, 4) as u32 {
                let kind = Kind::modern(group, number, &mut self.random);
                self.add_client(kind);
            }
        }
        for group in 0..self.plan.mixed_groups {
            let keeps = self.random.chance(50);
            for number in 0..self.random.between(2, 4) as u32 {
                let kind = Kind::mixed(group, number, keeps, &mut self.random);
                self.add_client(kind);
            }
        }
        if self.plan.consumer_groups > 0 {
            let kind = Kind::solo(0, &mut self.random);
            self.add_client(kind);
        }
        if self.plan.secured {
            self.checks.access.sent(Fact::Password(FIRST_USER), FIRST_PASSWORD);
            self.add_client(Kind::Warden(Warden::default()));
        }
        let plan = self.plan.clone();
        for (every, event) in [
            (plan.crash_every, Event::Crash),
            (plan.stall_every, Event::Stall),
            (plan.full_every, Event::Full),
            (plan.fail_every, Event::Fail),
            (plan.step_every, Event::Step),
            (plan.rot_every, Event::Rot),
            (plan.disconnect_every, Event::Disconnect),
            (plan.cut_every, Event::Cut),
            (plan.pause_every, Event::Pause),
        ] {
            let at = self.random.around(every);
            self.events.push(at, event);
        }
        self.events.push(plan.wipe_at, Event::Wipe);
        self.events.push(self.losses.first_at(), Event::Lose);
        self.events.push(plan.faults_for, Event::Heal);
    }

    fn begin_settling(&mut self) {
        for _ in 0..self.plan.settling.topics {
            let writer = Writer::new(&mut self.random);
            self.add_client(Kind::Writer(writer));
            self.add_client(Kind::Reader(Reader::default()));
        }
        self.events.push(self.plan.settling.damage_every, Event::Damage);
    }

    pub(crate) fn add_client(&mut self, kind: Kind) -> usize {
        let client = self.clients.len();
        self.clients.push(Some(Client { number: client, connection: None, kind }));
        let at = self.now + self.random.below(50 * MS);
        self.events.push(at, Event::Client { client });
        client
    }

    /// Both clocks of a node.
    pub fn clocks(&self, node: usize) -> Now {
        self.hosts[node].clocks(self.now)
    }

    /// Whether there are several nodes.
    pub fn is_cluster(&self) -> bool {
        self.plan.nodes > 1
    }

    /// A random node.
    pub fn random_node(&mut self) -> usize {
        match self.hosts.len() {
            1 => 0,
            nodes => self.random.below(nodes as u64) as usize,
        }
    }

    /// A random shard of a random node.
    pub fn random_place(&mut self) -> Place {
        let node = self.random_node();
        let shard = self.random.below(u64::from(self.hosts[node].shards)) as u16;
        Place { node, shard }
    }

    /// Runs until everything was checked.
    ///
    /// # Errors
    /// The broken rule, as text.
    pub fn run(mut self) -> Result<Report, String> {
        while self.phase != Phase::Done {
            let (at, event) = self.events.pop().ok_or("nothing is to happen any more")?;
            assert!(at >= self.now, "time goes forward");
            self.now = at;
            let seconds = at as f64 / 1e9;
            self.event(event).map_err(|why| format!("at {seconds:.6} s: {why}"))?;
            self.back_up();
        }
        self.restore().map_err(|why| format!("after a restore: {why}"))?;
        self.report.trace_hash = self.trace.hash();
        self.report.simulated = self.now;
        self.report.acknowledged = self.checks.durability.acknowledged;
        self.report.elections = self.checks.consensus.elections();
        self.report.assignments = self.checks.groups.assignments;
        self.report.commits = self.checks.groups.acknowledged;
        self.report.switches = self.checks.groups.switches;
        self.report.transactions = self.checks.transactions.counts;
        Ok(self.report)
    }

    /// Whether this process of a node still runs.
    pub(crate) fn lives(&self, node: usize, life: u64) -> bool {
        self.hosts[node].life == life && self.hosts[node].node.is_some()
    }

    fn event(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Turn { node, life, shard } if self.lives(node, life) => {
                return self.turn(Place { node, shard });
            }
            Event::Wake { node, life, shard, at } if self.lives(node, life) => {
                self.wake(Place { node, shard }, at);
            }
            Event::Mesh { node, life, from, to } if self.lives(node, life) => {
                self.deliver_message(node, from, to);
            }
            Event::CrashOf { node, life } if self.lives(node, life) => {
                if self.phase == Phase::Faults {
                    return self.crash(node);
                }
            }
            Event::StopTimeout { node, life } if self.lives(node, life) => return self.crash(node),
            Event::HangUp { node, life, shard, connection } if self.lives(node, life) => {
                let connection = ConnectionId(connection);
                self.input(Place { node, shard }, Input::ConnectionClosed { connection });
            }
            Event::Work { node, life, shard, number } if self.lives(node, life) => {
                return self.work(Place { node, shard }, number);
            }
            Event::Stray { node, life, shard, number } if self.lives(node, life) => {
                self.deliver_stray(Place { node, shard }, number);
            }
            Event::Turn { .. }
            | Event::Stray { .. }
            | Event::Work { .. }
            | Event::HangUp { .. }
            | Event::Wake { .. }
            | Event::Mesh { .. }
            | Event::CrashOf { .. }
            | Event::StopTimeout { .. } => {}
            Event::Disk { node, operation } => self.disk_done(node, operation),
            Event::Dial { link, since } => self.dialed(link, since),
            Event::Parcel { link, to } => self.parcel(link, to),
            Event::Request { connection } => self.deliver_request(connection),
            Event::Response { connection } => return self.deliver_response(connection),
            Event::Client { client } => return self.step_client(client),
            Event::Crash => return self.crash_or_stop(),
            Event::Start { node } => return self.start(node),
            Event::Stall => self.stall(),
            Event::Full => self.fill_disk(),
            Event::Fail => self.fail_disk(),
            Event::Rot => self.rot(),
            Event::Damage => self.damage_dense(),
            Event::Wipe => return self.wipe(),
            Event::Lose => return self.lose_files(),
            Event::Step => self.set_clock(),
            Event::Pause => self.pause_node(),
            Event::Cut => self.cut(),
            Event::Disconnect => self.disconnect_someone(),
            Event::Heal => self.heal(),
            Event::Check => return self.check(),
        }
        Ok(())
    }

    fn heal(&mut self) {
        self.trace.event(self.now, &[99], || "faults stop".into());
        self.phase = Phase::Emptying;
        self.healed_at = self.now;
        for node in 0..self.hosts.len() {
            let was_paused = self.hosts[node].paused_until > self.now;
            self.hosts[node].heal(self.now);
            let (life, shards) = (self.hosts[node].life, self.hosts[node].shards);
            if self.hosts[node].node.is_none() {
                self.events.push(self.now, Event::Start { node });
            }
            for shard in (0..shards).filter(|_| was_paused) {
                self.events.push(self.now, Event::Turn { node, life, shard });
            }
        }
        self.heal_network();
        if self.keep_disks_full() {
            // By then, the nodes that were down have found out that their disks are full.
            self.events.push(self.now + 5 * SECOND, Event::Check);
        } else {
            self.make_room();
        }
    }

    /// Ends the last fault.
    fn make_room(&mut self) {
        (self.phase, self.healed_at) = (Phase::Calming, self.now);
        for host in &mut self.hosts {
            (host.full_until, host.full_last) = (0, host.full_last.min(self.now));
        }
        let rest = if self.plan.is_brief() { SECOND } else { liveness::CALM };
        self.events.push(self.now + rest, Event::Check);
    }

    fn check(&mut self) -> Result<(), String> {
        match self.phase {
            Phase::Emptying => match self.waste_on_full_disks() {
                Some(why) => return self.check_again("freeing space", self.healed_at, &why),
                None => self.make_room(),
            },
            // A brief run that doesn't come to rest is judged like a long one.
            Phase::Calming
                if self.plan.is_brief() && self.now < self.healed_at + liveness::CALM =>
            {
                if self.is_brief_run_at_rest() {
                    self.probe_transactions();
                    self.phase = Phase::Tidying;
                }
                self.events.push(self.now + self.check_every(), Event::Check);
            }
            Phase::Calming => {
                if let Err(why) = self.members_at_rest() {
                    return self.check_again("a change's coming into force", self.healed_at, &why);
                }
                liveness::serving(&self.hosts, |node| self.belongs(node))?;
                liveness::all_answered(&self.connections, self.now)?;
                if let Err(why) = self.groups_at_rest() {
                    return self.check_again("a group's coming to rest", self.healed_at, &why);
                }
                self.transactions_at_rest()?;
                self.probe_transactions();
                self.phase = Phase::Tidying;
                return self.tidy();
            }
            Phase::Tidying => return self.tidy(),
            Phase::Auditing { round, since } => {
                let audit = format!("audit {round}");
                let done = self.clients.iter().flatten().all(|client| match &client.kind {
                    Kind::Auditor(auditor) => auditor.is_done(),
                    Kind::OffsetAuditor(auditor) => auditor.is_done(),
                    Kind::Warden(warden) => warden.is_done(),
                    Kind::Reader(reader) => reader.is_done(),
                    Kind::Transactor(transactor) => transactor.is_done(),
                    _ => true,
                });
                if !done {
                    return self.check_again(&audit, since, "it goes on");
                }
                // The processes that were started for this audit also check their journals.
                if round > 1
                    && let Err(why) = self.all_repaired()
                {
                    return self.check_again(&audit, since, &why);
                }
                // A new leader repeats the outcomes whose confirmations weren't recorded.
                if let Err(why) = self.transactions_at_rest() {
                    return self.check_again(&audit, since, &why);
                }
                self.checks.consensus.at_rest(&mut self.hosts)?;
                self.audit_manifests()?;
                self.after_audit(round)?;
            }
            Phase::Faults | Phase::Done => {}
        }
        Ok(())
    }

    /// Begins the audits once the last transactions and the work on dense files are done.
    fn tidy(&mut self) -> Result<(), String> {
        self.check_all_manifests();
        let manifests = self.manifests_unfinished().filter(|_| !self.plan.is_brief());
        match self.probes_unfinished().or(manifests) {
            None => self.audit(1),
            Some(why) if self.now > self.healed_at + liveness::DENSE_PATIENCE => {
                return Err(format!("liveness: {why}; {}", liveness::state(&self.hosts)));
            }
            Some(_) => {
                let pause = self.random.around(self.check_every());
                self.events.push(self.now + pause, Event::Check);
            }
        }
        Ok(())
    }

    fn check_every(&self) -> u64 {
        if self.plan.is_brief() { 200 * MS } else { SECOND }
    }

    /// Something hasn't finished yet. It is checked again later, unless it has taken too long.
    fn check_again(&mut self, what: &str, since: u64, why: &str) -> Result<(), String> {
        liveness::patience(what, since, self.now)
            .map_err(|late| format!("{late}: {why}; {}", liveness::state(&self.hosts)))?;
        self.events.push(self.now + self.check_every(), Event::Check);
        Ok(())
    }

    /// Checks that every partition has one owner in each consumer group.
    fn groups_at_rest(&self) -> Result<(), String> {
        let partitions = self.topics.partitions().map(|(_, partition, _)| partition).collect();
        let members = self.clients.iter().flatten().filter_map(|client| match &client.kind {
            Kind::Member(member) => member.view(),
            _ => None,
        });
        groups::stable(&members.collect::<Vec<_>>(), &partitions)
    }

    fn after_audit(&mut self, round: u32) -> Result<(), String> {
        match round {
            1 => {
                for node in 0..self.hosts.len() {
                    self.crash(node)?;
                }
                self.audit(2);
            }
            // Any single node may fail.
            2 if self.plan.nodes > 2 && !self.plan.is_brief() => {
                let Some(node) = self.dispensable_node() else {
                    self.phase = Phase::Done;
                    return Ok(());
                };
                self.hosts[node].is_gone = true;
                self.crash(node)?;
                self.audit(3);
            }
            _ => self.phase = Phase::Done,
        }
        Ok(())
    }

    fn audit(&mut self, round: u32) {
        self.trace.event(self.now, &[98, u64::from(round)], || format!("audit {round}"));
        self.phase = Phase::Auditing { round, since: self.now };
        self.add_client(Kind::Auditor(Auditor::new(round)));
        let committed = self.checks.groups.places();
        self.add_client(Kind::OffsetAuditor(OffsetAuditor::new(committed)));
        if self.plan.settling.topics > 0 {
            self.add_client(Kind::Reader(Reader::default().auditing(self)));
        }
        self.audit_transactions();
        if self.plan.secured {
            self.add_client(Kind::Warden(Warden::auditing(self)));
        }
        self.events.push(self.now + self.check_every(), Event::Check);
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

fn new_host(plan: &Plan, node: usize, lie: Lie, random: &mut Random) -> Host {
    let groups = (0..plan.groups).filter(|group| holds(plan, node, RaftGroupId(*group)));
    let disk = Disk::new(plan.segment_bytes, groups, lie);
    if plan.nodes == 1 {
        return Host::new(disk, plan.shards, 0, 1_000_000);
    }
    let shards = random.between(1, 3) as u16;
    let clock_start = random.below(1000 * SECOND);
    let clock_rate = 1_000_000 - plan.drift + random.below(2 * plan.drift + 1);
    let mut host = Host::new(disk, shards, clock_start, clock_rate);
    // A node that may join the cluster waits until then.
    host.is_gone = node >= plan.nodes;
    host
}
