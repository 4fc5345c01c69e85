//! The circumstances of a run, which its seed decides: sizes, speeds, and the kinds and rates of
//! faults.

use crate::base::lasting::Lasting;
use crate::base::random::Random;
use crate::base::tiers::Tiers;
use hutong_protocol::limits::{
    CHECKPOINT_JOURNAL_BYTES, COMPACTION_KEYS_DEFAULT, PRODUCER_EPOCH_MAX, RETENTION_INTERVAL,
    SEGMENT_BYTES_MIN,
};

/// A millisecond in the simulator's unit of time.
pub const MS: u64 = 1_000_000;
/// A second.
pub const SECOND: u64 = 1000 * MS;

/// Smaller than a real node would allow, so that segments are filled and removed. Entries in a run
/// are never larger than a few megabytes.
const SEGMENT_BYTES_SMALL: u64 = 12 << 20;
/// Even smaller, for runs with small batches. A node that is away for seconds then lacks whole
/// segments.
pub const SEGMENT_BYTES_TINY: u64 = 3 << 20;
/// Just enough for a full entry and the reserve for a full disk.
const SEGMENT_BYTES_LEAST: u64 = 3 << 19;
/// The racks of a run that has some.
pub const RACKS: [&str; 3] = ["a", "b", "c"];
/// More than a run writes.
const JOURNAL_BYTES_LARGE: u64 = 1 << 40;

/// The circumstances of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub shards: u16,
    pub groups: u32,
    pub segment_bytes: u64,
    pub journal_cache_bytes: usize,
    /// The number of journal bytes between two checkpoints of a group.
    pub checkpoint_bytes: u64,
    /// How long there are faults.
    pub faults_for: u64,
    /// Whether record batches can be a megabyte or larger, so that segments are filled and
    /// checkpoints are written.
    pub fat: bool,
    /// How many bytes all producers together may send.
    pub produce_bytes_max: u64,
    pub producers: u32,
    pub applications: Applications,
    pub consumers: u32,
    /// Whether consumers name leader epochs, and validate their positions at new leaders.
    pub validates_epochs: bool,
    pub topics: u32,
    /// The percentage of topics that delete old records.
    pub retained_percent: u64,
    /// The number of classic consumer groups with members.
    pub consumer_groups: u32,
    /// The number of consumer groups whose coordinator assigns.
    pub modern_groups: u32,
    /// The number of consumer groups that switch between both protocols, one member after the
    /// other.
    pub mixed_groups: u32,
    /// The time between two such switches.
    pub switch_every: u64,
    /// The session timeout of members whose coordinator assigns.
    pub modern_session: u64,
    /// The mean time between two requests of a producer.
    pub think: u64,
    /// The mean time of a journal write.
    pub write: u64,
    /// The mean time of a journal read.
    pub read: u64,
    /// The mean time between crashes or clean stops.
    pub crash_every: u64,
    /// The percentage of clean stops among these.
    pub clean_percent: u64,
    /// The mean time between hangs of a disk.
    pub stall_every: u64,
    /// The mean time between periods in which a disk is full.
    pub full_every: u64,
    /// The mean time between periods in which a disk's operations fail.
    pub fail_every: u64,
    /// The mean time between bits that flip on a disk.
    pub rot_every: u64,
    /// How many journal bytes a shard reads per second to find such bits. It is 0 for a single
    /// node, which can't ask others for damaged entries.
    pub scrub_bytes_per_second: u64,
    /// The mean time between changes of a wall clock.
    pub step_every: u64,
    /// The mean time between disconnects of clients.
    pub disconnect_every: u64,
    /// The percentage of restarts that change the number of shards.
    pub move_percent: u64,
    /// The number of nodes that form the cluster.
    pub nodes: usize,
    /// The number of nodes that may join it later.
    pub spares: usize,
    /// The mean time between two changes of the cluster's nodes or groups.
    pub change_every: u64,
    /// Whether the cluster adds groups for new shards, and weighs groups by their reported loads.
    pub adds_groups: bool,
    /// Whether the balancer's settings let it act on the little traffic of a run.
    pub moves_leaders: bool,
    /// Whether an operator moves partitions between Raft groups.
    pub moves_partitions: bool,
    /// When a node loses its disk for good, if that happens.
    pub wipe_at: u64,
    /// The mean time that data needs from one node to another.
    pub network: u64,
    /// The mean time between two network faults. `cut_for` is the mean duration of a fault.
    pub cut_every: u64,
    pub cut_for: u64,
    /// The mean time between two pauses of a node. `pause_for` is the mean duration of a pause.
    pub pause_every: u64,
    pub pause_for: u64,
    /// The mean time from the end of a process to its next start.
    pub restart: u64,
    /// The percentage of crashes that hit all nodes at once.
    pub power_percent: u64,
    /// The percentage of votes after which the voter crashes.
    pub vote_crash_percent: u64,
    /// How far the speeds of clocks may differ from normal, in millionths.
    pub drift: u64,
    /// Whether nodes and clients must prove who they are: see `access`.
    pub secured: bool,
    pub settling: Settling,
    /// Set in a run with transactions.
    pub transactions: Option<Load>,
    pub share_groups: usize,
    pub slice_items: usize,
    /// Each node's rack. Empty in a run without racks.
    pub racks: Vec<&'static str>,
    /// The parameters of tiered storage, or `None` in a run without a bucket.
    pub bucket: Option<Tiers>,
    pub lasting: Lasting,
    /// The nanoseconds between two checks of retention. A run with a bucket uses the interval in
    /// [`Tiers`] instead.
    pub retention_interval: u64,
}

/// The circumstances of the producers that follow the rules of real client libraries.
#[derive(Clone, Copy, Debug, Default)]
pub struct Applications {
    pub count: u32,
    /// `producer.id.expiration.ms` in nanoseconds, if it is short enough to pass within a run.
    pub expiry: Option<u64>,
}

/// The circumstances of settling and compaction.
#[derive(Clone, Debug)]
pub struct Settling {
    /// The size of each node's journals. Empty if they are larger than a run can fill.
    pub journal_bytes: Vec<u64>,
    pub compaction_keys: usize,
    /// The number of compacted topics.
    pub topics: u32,
    /// The mean time of a step of a job that isn't urgent.
    pub step: u64,
    /// The percentage of steps and reads that fail although the disk is well otherwise.
    pub fail_percent: u64,
    /// The percentage of new files after which their node crashes.
    pub crash_percent: u64,
    /// The mean time between two damaged files.
    pub damage_every: u64,
    /// Whether the run goes on until compaction has nothing more to do, which takes long.
    pub awaits_compaction: bool,
    /// Whether the run has little other load.
    pub dwells: bool,
    /// Whether producers send runs that are large enough for their segments to be kept.
    pub has_large_runs: bool,
}

impl Settling {
    /// Records are only settled when a disk is full.
    const OFF: Settling = Settling {
        journal_bytes: Vec::new(),
        compaction_keys: COMPACTION_KEYS_DEFAULT,
        topics: 0,
        step: MS,
        fail_percent: 0,
        crash_percent: 0,
        damage_every: RARE,
        awaits_compaction: false,
        dwells: false,
        has_large_runs: false,
    };

    /// Whether journals are small.
    pub fn is_on(&self) -> bool {
        !self.journal_bytes.is_empty()
    }

    /// The size of the journals of each shard of a node.
    pub fn journal_bytes(&self, node: usize) -> u64 {
        self.journal_bytes.get(node).copied().unwrap_or(JOURNAL_BYTES_LARGE)
    }
}

impl Plan {
    /// The circumstances for a seed and a number of nodes.
    pub fn new(random: &mut Random, nodes: usize) -> Plan {
        let fat = random.chance(15);
        let groups = random.between(1, 3) as u32;
        let crash_every = or_rare(random, 90, 2, 25);
        let stall_every = or_rare(random, 60, 3, 20);
        let full_every = or_rare(random, 40, 4, 20);
        let disconnect_every = or_rare(random, 60, 1, 10);
        let fail_every = or_rare(random, 25, 5, 30);
        let rot_every = or_rare(random, 15, 5, 20);
        let step_every = or_rare(random, 30, 2, 20);
        let mut plan = Plan {
            shards: random.between(1, 3) as u16,
            groups,
            segment_bytes: random.pick(&[SEGMENT_BYTES_SMALL, SEGMENT_BYTES_MIN]),
            checkpoint_bytes: random.pick(&[2 << 20, 10 << 20, CHECKPOINT_JOURNAL_BYTES]),
            journal_cache_bytes: random.pick(&[64 << 10, 1 << 20, 8 << 20]),
            faults_for: random.between(20, 60) * SECOND,
            fat,
            produce_bytes_max: if fat { random.between(60, 400) << 20 } else { 64 << 20 },
            producers: random.between(1, 6) as u32,
            applications: Applications::default(),
            consumers: random.between(1, 4) as u32,
            validates_epochs: false,
            topics: random.between(1, 4) as u32,
            retained_percent: 30,
            consumer_groups: random.pick(&[0, 1, 2]),
            modern_groups: random.pick(&[0, 0, 1, 2]),
            mixed_groups: random.pick(&[0, 0, 1, 2]),
            switch_every: random.pick(&[4, 8, 15]) * SECOND,
            modern_session: random.pick(&[3, 6, 10]) * SECOND,
            think: random.pick(&[1, 5, 20, 50]) * MS,
            write: random.pick(&[MS / 10, MS, 5 * MS, 30 * MS]),
            read: random.pick(&[MS / 10, 2 * MS, 40 * MS]),
            crash_every,
            clean_percent: random.pick(&[0, 20, 50, 100]),
            stall_every,
            full_every,
            fail_every,
            rot_every,
            scrub_bytes_per_second: 0,
            step_every,
            disconnect_every,
            move_percent: random.pick(&[0, 30, 100]),
            nodes,
            spares: 0,
            change_every: RARE,
            adds_groups: false,
            moves_leaders: false,
            moves_partitions: false,
            wipe_at: RARE,
            network: MS / 10,
            cut_every: RARE,
            cut_for: 0,
            pause_every: RARE,
            pause_for: 0,
            restart: 500 * MS,
            power_percent: 0,
            vote_crash_percent: 0,
            drift: 0,
            secured: false,
            settling: Settling::OFF,
            transactions: None,
            share_groups: 0,
            slice_items: hutong_protocol::limits::SLICE_ITEMS,
            racks: Vec::new(),
            bucket: None,
            lasting: Lasting::default(),
            retention_interval: RETENTION_INTERVAL.as_nanos() as u64,
        };
        if nodes > 1 {
            plan.becomes_cluster(random);
        }
        plan
    }

    /// Makes journals small, and adds compacted topics and the faults of dense files. With
    /// `must_dwell`, the run has little other load.
    pub fn settles(&mut self, random: &mut Random, must_dwell: bool) {
        self.fat &= !must_dwell;
        self.segment_bytes = if self.fat { SEGMENT_BYTES_SMALL } else { SEGMENT_BYTES_TINY };
        self.retained_percent = random.pick(&[0, 30, 70]);
        let sizes = [0, 0, 0, 0, 3 * self.segment_bytes, JOURNAL_BYTES_LARGE];
        let is_cluster = self.is_cluster();
        self.settling = Settling {
            journal_bytes: (0..self.nodes + self.spares).map(|_| random.pick(&sizes)).collect(),
            compaction_keys: random.pick(&[14, 56, 56, COMPACTION_KEYS_DEFAULT]),
            topics: random.pick(&[0, 1, 1, 2]),
            step: random.pick(&[MS, 20 * MS, 200 * MS]),
            fail_percent: random.pick(&[0, 0, 0, 5]),
            crash_percent: random.pick(&[0, 0, 2, 10]),
            damage_every: or_rare(random, if is_cluster { 50 } else { 20 }, 1, 6),
            awaits_compaction: random.chance(25),
            dwells: false,
            has_large_runs: false,
        };
        if must_dwell || !self.fat && random.chance(60) {
            self.dwells_on_settling(random);
        }
        if is_cluster && self.settling.damage_every < RARE {
            self.scrub_bytes_per_second = self.scrub_bytes_per_second.max(8 << 20);
        }
    }

    /// Merges and tombstones take many rounds. With less other load, a run can be long enough for
    /// them at the same cost.
    fn dwells_on_settling(&mut self, random: &mut Random) {
        self.consumer_groups = 0;
        self.modern_groups = 0;
        self.mixed_groups = 0;
        self.producers = 1;
        self.consumers = 1;
        self.think = 50 * MS;
        self.groups = random.pick(&[1, 1, 2]);
        self.segment_bytes = SEGMENT_BYTES_LEAST;
        self.faults_for *= 2;
        self.settling.topics = self.settling.topics.max(1);
        self.settling.dwells = true;
        if self.is_cluster() {
            self.settling.damage_every = or_rare(random, 65, 1, 2);
            self.vote_crash_percent = self.vote_crash_percent.min(10);
        }
    }

    /// Makes the runs large in some of the plans that dwell on settling.
    pub fn may_keep(&mut self, seed: u64) {
        let mut random = Random::new(seed ^ 0x6b65_6570);
        if self.settling.dwells && random.chance(40) {
            self.settling.has_large_runs = true;
            // The runs must outweigh the padding of transactions.
            self.think = if self.transactions.is_some() { 40 * MS } else { 150 * MS };
            if random.chance(70) {
                self.think = self.think.min(80 * MS);
            } else {
                self.settling.topics = 0;
            }
        }
    }

    /// Adds the clients that follow the rules of real libraries.
    pub fn with_applications(&mut self, seed: u64) {
        let mut random = Random::new(seed ^ 0x6170_7073);
        // Each record of a queue costs several requests.
        let count = if self.share_groups > 0 { 1 } else { random.between(2, 4) as u32 };
        let expiry = random.pick(&[300 * MS, SECOND]);
        // A transactional producer's late batch is only recognised while the producer is known.
        let expires = random.chance(40) && self.transactions.is_none();
        self.applications = Applications { count, expiry: expires.then_some(expiry) };
        if expires {
            // Producers expire at the checks of retention.
            self.retention_interval = SECOND / 2;
        }
        self.validates_epochs = random.chance(60);
    }

    /// Adds transactions over several groups, and takes most other load away.
    pub fn transacts(&mut self, random: &mut Random) {
        self.transactions = Some(Load::new(random));
        self.consumer_groups = 0;
        self.modern_groups = 0;
        self.mixed_groups = 0;
        self.producers = 1;
        self.consumers = 1;
        self.think = 300 * MS;
        self.fat = false;
        self.groups = random.pick(&[1, 2, 2, 3, 3, 4]);
        self.topics = self.topics.min(2);
        self.settling.topics = self.settling.topics.min(1);
        self.checkpoint_bytes = random.pick(&[128 << 10, 1 << 20]);
        self.faults_for = random.between(20, 40) * SECOND;
        if self.is_brief() {
            self.faults_for /= 4;
            self.restart = self.restart.min(SECOND);
            self.cut_for = self.cut_for.min(SECOND);
            // These take minutes to come to an end.
            self.settling.awaits_compaction = false;
            self.settling.damage_every = RARE;
        }
        if self.wipe_at < RARE {
            self.wipe_at %= self.faults_for;
        }
    }

    /// Adds share groups, and takes most other load away.
    pub fn queues(&mut self, random: &mut Random) {
        self.share_groups = random.between(1, 2) as usize;
        self.consumer_groups = 0;
        self.modern_groups = 0;
        self.mixed_groups = 0;
        self.producers = 1;
        self.consumers = 1;
        self.fat = false;
        self.think = self.think.max(200 * MS);
        self.topics = self.topics.min(2);
        self.settling.topics = 1;
        // An entry may have a full batch of dead letters besides its other records.
        self.segment_bytes = self.segment_bytes.max(SEGMENT_BYTES_TINY);
        self.checkpoint_bytes = random.pick(&[128 << 10, 1 << 20]);
        self.faults_for = self.faults_for.min(40 * SECOND);
        if !self.is_cluster() {
            // A queue can't get past records that nobody can repair.
            self.rot_every = RARE;
            self.settling.damage_every = RARE;
        }
    }

    /// Adds lasting faults to the plan. Most such runs get few other faults, because progress is
    /// only checked in the quiet time after a brief fault.
    pub fn with_lasting(&mut self, lasting: Lasting, random: &mut Random) {
        self.lasting = lasting;
        self.faults_for = random.between(50, 80) * SECOND;
        self.retention_interval = random.pick(&[1, 3, 10]) * SECOND;
        self.groups = random.pick(&[2, 2, 3]);
        self.topics = self.topics.max(2);
        if random.chance(70) {
            self.without_brief_faults();
            self.rot_every = RARE;
            self.settling.damage_every = RARE;
        }
        if lasting.cuts_links() || lasting.clocks {
            self.retained_percent = 70;
            self.think = self.think.max(100 * MS);
        }
        if lasting.removals && self.nodes > 2 {
            self.change_every = random.between(1, 4) * SECOND;
            self.spares = random.between(2, 3) as usize;
            if !self.racks.is_empty() {
                self.racks.resize_with(self.nodes + self.spares, || random.pick(&RACKS));
            }
            // A single replica doesn't survive the loss of its disk.
            self.wipe_at = RARE;
        }
        if lasting.clocks {
            self.consumer_groups = random.pick(&[0, 0, 1]);
            // A record that a wrong clock has dated ahead may not be compacted for days, so the run
            // doesn't wait for compaction.
            self.settling.awaits_compaction = false;
        }
        if lasting.sectors {
            self.rot_every = random.between(2, 10) * SECOND;
            self.settling.damage_every = or_rare(random, 40, 4, 15);
        }
        if lasting.sectors || lasting.writes {
            self.journal_cache_bytes = 64 << 10;
            self.consumers = 2;
        }
        if (lasting.sectors || lasting.writes) && self.is_cluster() {
            self.scrub_bytes_per_second = 8 << 20;
            // Network cuts and crashes make followers catch up and new leaders replace entries, so
            // that damaged entries get read.
            if !lasting.cuts_links() {
                self.cut_every = 3 * SECOND;
                self.cut_for = SECOND;
                self.crash_every = self.crash_every.min(25 * SECOND);
            }
        }
    }

    /// Leaves out the faults of nodes, disks and the network that pass by themselves.
    pub fn without_brief_faults(&mut self) {
        self.spares = 0;
        self.vote_crash_percent = 0;
        self.scrub_bytes_per_second = 0;
        self.crash_every = RARE;
        self.stall_every = RARE;
        self.full_every = RARE;
        self.fail_every = RARE;
        self.step_every = RARE;
        self.cut_every = RARE;
        self.pause_every = RARE;
        self.change_every = RARE;
        self.wipe_at = RARE;
        self.settling.fail_percent = 0;
        self.settling.crash_percent = 0;
    }

    /// Puts the first nodes into racks so that neighbours share one, and the others into any.
    pub fn in_racks(&mut self, random: &mut Random) {
        self.racks = (0..self.nodes).map(|node| RACKS[node * RACKS.len() / self.nodes]).collect();
        self.racks.extend((0..self.spares).map(|_| random.pick(&RACKS)));
        self.consumers += 2;
    }

    /// A node's rack. It is empty if the node has none.
    pub fn rack_of(&self, node: usize) -> &'static str {
        self.racks.get(node).copied().unwrap_or_default()
    }

    /// Whether there are several nodes.
    pub fn is_cluster(&self) -> bool {
        self.nodes > 1
    }

    /// Whether the run is short, and is audited as soon as its transactions have ended.
    pub fn is_brief(&self) -> bool {
        self.transactions.is_some_and(|load| load.is_brief)
    }

    /// Whether nodes and groups are added and removed.
    pub fn has_changes(&self) -> bool {
        self.change_every < RARE
    }

    /// Whether segments are likely to be removed.
    pub fn trims(&self) -> bool {
        self.fat || self.segment_bytes < SEGMENT_BYTES_MIN || self.settling.is_on()
    }

    fn becomes_cluster(&mut self, random: &mut Random) {
        self.groups = random.between(1, 5) as u32;
        if !self.fat && random.chance(50) {
            self.segment_bytes = SEGMENT_BYTES_TINY;
            self.checkpoint_bytes = 1 << 20;
            self.retained_percent = 100;
        }
        self.rot_every = or_rare(random, 40, 1, 8);
        if self.rot_every < RARE {
            self.scrub_bytes_per_second = random.pick(&[8 << 20, 64 << 20]);
        }
        self.produce_bytes_max = if self.fat { random.between(24, 80) << 20 } else { 24 << 20 };
        self.network = random.pick(&[MS / 10, MS / 2, 3 * MS]);
        self.cut_every = or_rare(random, 70, 1, 10);
        self.cut_for = random.pick(&[200 * MS, SECOND, 5 * SECOND]);
        self.pause_every = or_rare(random, 50, 2, 10);
        self.pause_for = random.pick(&[50 * MS, 500 * MS, 3 * SECOND]);
        self.restart = random.pick(&[5 * MS, 100 * MS, 500 * MS, 5 * SECOND]);
        self.power_percent = random.pick(&[0, 10, 50]);
        self.vote_crash_percent = random.pick(&[0, 0, 10, 40]);
        self.drift = random.pick(&[0, 100, 5000]);
        if self.nodes > 2 {
            self.change_every = or_rare(random, 35, 1, 6);
        }
        if self.has_changes() {
            self.spares = random.between(1, 3) as usize;
            if random.chance(50) {
                self.wipe_at = random.between(1, self.faults_for);
            }
        }
    }
}

/// A time that no run reaches.
pub const RARE: u64 = 1_000_000 * SECOND;

/// With this probability, a number of seconds between `low` and `high`. Otherwise never.
fn or_rare(random: &mut Random, percent: u64, low: u64, high: u64) -> u64 {
    let every = random.between(low, high) * SECOND;
    if random.chance(percent) { every } else { RARE }
}

/// The circumstances of transactions in a run.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of transactional ids.
    pub ids: u32,
    /// A transactional id gets another producer id at this epoch.
    pub epoch_max: i16,
    /// The mean length of a producer's pause between two transactions.
    pub think: u64,
    /// The percentage of requests that are held up on their way, and sent again meanwhile.
    pub late_percent: u64,
    /// The percentage of messages between shards that are delayed or repeated.
    pub stray_percent: u64,
    /// After how many of 1,000 requests a node crashes.
    pub crash_permille: u64,
    /// Whether the producers are members of a consumer group.
    pub has_members: bool,
    /// Most of a long run's cost is the heartbeats of idle nodes. Only compaction needs that time.
    pub is_brief: bool,
}

impl Load {
    /// Random circumstances.
    pub fn new(random: &mut Random) -> Load {
        Load {
            ids: random.between(2, 4) as u32,
            epoch_max: random.pick(&[4, 10, 10, PRODUCER_EPOCH_MAX]),
            think: random.pick(&[100, 200, 500]) * MS,
            late_percent: random.pick(&[0, 3, 15]),
            stray_percent: random.pick(&[0, 5, 20]),
            crash_permille: random.pick(&[0, 0, 3, 10]),
            has_members: random.chance(50),
            is_brief: random.chance(92),
        }
    }
}
