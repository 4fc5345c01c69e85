//! The simulated bucket with its faults. It also does the work of the nodes' bucket threads: it
//! draws the cluster's random owner id, tells the shards whether the bucket answers, and collects
//! garbage.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;

use crate::base::{BucketStep, Event, Lie, MS, PartitionId, SECOND, ShardAddress, Tiers};
use crate::kafka::{Asked, What};
use crate::machine::Host;
use crate::world::World;
use crate::world::lost_bucket::LostBucket;
use crate::world::shelf::Shelf;
use crate::world::succession::MadeBackup;
use hutong_core::packs::Name;
use hutong_core::packs::claims::{LiveObjects, Objects};
use hutong_core::packs::record::{decode_index, encode_index};
use hutong_core::shard::boundary::bucket::{
    BucketEvent, BucketRequest, BucketState, ObjectFailure,
};
use hutong_core::shard::input::Input;
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_protocol::model::ids::RaftGroupId;

const TICK: u64 = 200 * MS;
/// How long a node may believe that an object is lost after a bad read. An outage may keep it from
/// reading the object again.
const MISLED_FOR: u64 = 30 * SECOND;
/// A little more than the time for which a fetch waits for the bucket.
const FETCH_WAIT: u64 = 600 * MS;
/// A little more than the time for which a search by timestamp waits for the bucket.
const SEARCH_WAIT: u64 = 21 * SECOND;
/// How long a share fetch may wait for the bucket. The queues of a shard read from it one after the
/// other.
const QUEUE_WAIT: u64 = 10 * FETCH_WAIT;

/// A request that a shard has sent to the bucket, and that isn't answered yet.
#[derive(Debug)]
struct InFlight {
    place: ShardAddress,
    /// The number of the node's process that has sent the request. A later one gets no answer.
    life: u64,
    request: BucketRequest,
    fails: bool,
}

/// The requests, outages and claims of the bucket. `checkers/packs` has its objects.
#[derive(Debug, Default)]
pub struct Bucket {
    last_number: u64,
    requests: BTreeMap<u64, InFlight>,
    landing: BTreeMap<u64, (Name, Bytes)>,
    /// When each node's outage ends.
    away_until: BTreeMap<usize, u64>,
    /// When each node last got wrong bytes, or asked for an object that was collected.
    misled_at: BTreeMap<usize, u64>,
    pub(super) shelf: Shelf,
    pub(super) backups: Vec<MadeBackup>,
    pub(super) lost: Option<LostBucket>,
    /// Objects that somebody has removed. They are put back when the faults stop.
    pub(super) removed: BTreeSet<Name>,
}

impl World {
    fn tiers(&self) -> Tiers {
        self.plan.bucket.expect("only a run with a bucket uses one")
    }

    fn is_bucket_away(&self, node: usize) -> bool {
        self.is_loaded() && self.bucket.away_until.get(&node).is_some_and(|until| self.now < *until)
    }

    fn has_bucket_fault(&mut self) -> bool {
        let percent = self.tiers().fault_percent;
        self.is_loaded() && self.random.chance(percent)
    }

    /// Takes a shard's request to the bucket, and schedules its answer. An upload may create its
    /// object even if it is reported as failed, or its sender dies.
    pub fn ask_bucket(
        &mut self,
        place: ShardAddress,
        request: BucketRequest,
    ) -> Result<(), String> {
        let mean = if self.has_bucket_fault() { SECOND } else { self.tiers().request };
        let fails = self.is_bucket_away(place.node) || self.has_bucket_fault();
        let delay = self.random.around(mean);
        let number = self.bucket.last_number + 1;
        self.bucket.last_number = number;
        if let BucketRequest::Put { name, bytes } = &request {
            let token = if self.lie == Lie::NamesWithoutToken { 0 } else { name.token };
            self.checks.packs.sends(Name { token, ..*name })?;
            let bytes = self.bend_upload(place.node, *name, bytes);
            let is_late = self.lie == Lie::ConfirmsPutEarly || fails && self.random.chance(30);
            if is_late || !fails || self.random.chance(50) {
                let at = self.now + self.random.below(if is_late { 20 * SECOND } else { delay });
                self.bucket.landing.insert(number, (*name, bytes));
                self.events.push(at, Event::Bucket(BucketStep::Land { number }));
            }
        }
        let life = self.hosts[place.node].life;
        self.bucket.requests.insert(number, InFlight { place, life, request, fails });
        self.events.push(self.now + delay, Event::Bucket(BucketStep::Answer { number }));
        Ok(())
    }

    fn bend_upload(&mut self, node: usize, name: Name, bytes: &Bytes) -> Bytes {
        if self.lie == Lie::FreesBeforeAdded {
            self.hosts[node].disk.dense.files.retain(|(group, _), _| *group != name.group);
            self.hosts[node].unchecked.insert(name.group);
        }
        if self.lie == Lie::IndexesTooLittle
            && let Some(packs) = decode_index(name, bytes)
        {
            return encode_index(name, &packs[1..]).into();
        }
        bytes.clone()
    }

    /// Handles an event of the simulated bucket.
    pub fn step_bucket(&mut self, step: BucketStep) -> Result<(), String> {
        match step {
            BucketStep::Land { number } => {
                self.checks.packs.objects.extend(self.bucket.landing.remove(&number));
            }
            BucketStep::Answer { number } => self.answer_from_bucket(number),
            BucketStep::Outage if self.is_loaded() => {
                self.after(self.tiers().outage_every, Event::Bucket(step));
                let node = self.random_node();
                let until = self.now + self.random.around(2 * SECOND);
                let hit = if self.random.chance(50) { node..node + 1 } else { 0..self.hosts.len() };
                self.bucket.away_until.extend(hit.map(|node| (node, until)));
                let objects = &self.checks.packs.objects;
                let lost = objects.keys().nth(self.random.below(1 + objects.len() as u64) as usize);
                if let Some(name) =
                    lost.filter(|_| self.plan.bucket.is_some_and(|tiers| tiers.spoils))
                {
                    self.report.bucket.removed += u64::from(self.bucket.removed.insert(*name));
                }
            }
            BucketStep::Outage => {}
            BucketStep::Tick => {
                self.after(TICK, Event::Bucket(step));
                let may_be_lost =
                    self.tiers().spoils && self.is_loaded() && self.bucket.lost.is_none();
                if may_be_lost && self.checks.packs.has_any() && self.random.chance(1) {
                    self.replace_bucket();
                }
                self.check_last_copies()?;
                (0..self.hosts.len()).try_for_each(|node| self.maintain_bucket(node))?;
            }
        }
        Ok(())
    }

    fn answer_from_bucket(&mut self, number: u64) {
        let InFlight { place, life, request, fails } =
            self.bucket.requests.remove(&number).expect("each request has one answer");
        if !self.lives(place.node, life) {
            return;
        }
        self.report.bucket.failed += u64::from(fails);
        let result = if fails { Err(ObjectFailure::Away("timed out".into())) } else { Ok(()) };
        let (verb, name, event) = match request {
            BucketRequest::Put { name, .. } => ("put", name, BucketEvent::Put { name, result }),
            BucketRequest::Get { name } => {
                self.report.bucket.gets += u64::from(!fails);
                let result = result.and_then(|()| self.download(place.node, name, [0, u64::MAX]));
                ("got", name, BucketEvent::Got { name, result })
            }
            BucketRequest::Check { name, .. } if self.lie == Lie::SkipsPackCheck => {
                ("checked", name, BucketEvent::Checked { name, result })
            }
            BucketRequest::Check { name, length, .. } => {
                let result =
                    result.and_then(|()| self.download(place.node, name, [length - 1, length]));
                ("checked", name, BucketEvent::Checked { name, result: result.map(drop) })
            }
            BucketRequest::Read { name, range, read } => {
                self.report.bucket.reads += u64::from(!fails);
                let bounds = [range.start, range.end];
                let result = result.and_then(|()| self.download(place.node, name, bounds));
                ("read", name, BucketEvent::Read { read, result })
            }
        };
        self.trace.event(self.now, &[80, number, u64::from(fails)], || {
            format!("bucket: {place:?} has {verb} {name}{}", if fails { " in vain" } else { "" })
        });
        self.input(place, Input::Bucket(Box::new(event)));
    }

    fn download(&mut self, node: usize, name: Name, at: [u64; 2]) -> Result<Bytes, ObjectFailure> {
        let is_spoiled = self.tiers().spoils && self.has_bucket_fault();
        let is_removed = self.is_loaded() && self.bucket.removed.contains(&name);
        let object = self.checks.packs.objects.get(&name).filter(|_| !is_removed);
        if is_spoiled || object.is_none() {
            self.bucket.misled_at.insert(node, self.now);
            self.trace.event(self.now, &[81], || format!("bucket: {name} is spoiled or gone"));
        }
        let object = object.ok_or(ObjectFailure::Missing)?;
        let [start, end] = at.map(|at| at.min(object.len() as u64) as usize);
        let mut bytes = object[start..end].to_vec();
        if is_spoiled && start < end {
            let at = self.random.below(bytes.len() as u64) as usize;
            match self.random.chance(50) {
                true => bytes.truncate(at),
                false => bytes[at] ^= 1 << self.random.below(8),
            }
        }
        Ok(bytes.into())
    }

    fn maintain_bucket(&mut self, node: usize) -> Result<(), String> {
        let host = &self.hosts[node];
        let is_away = self.is_bucket_away(node);
        let first = host.running().next().filter(|_| host.paused_until <= self.now);
        let Some(facts) = first.and_then(|running| running.shard.bucket_facts()) else {
            return Ok(());
        };
        let states = Vec::from_iter(host.running().map(|running| running.shard.config().bucket));
        let percent = if host.full_until > self.now { 10 } else { self.tiers().short_percent };
        let is_short = self.is_loaded() && self.random.chance(percent);
        let has_claim = self.bucket.lost.as_ref().is_none_or(|lost| lost.adopted_at <= self.now);
        // A node notices only some of the outages.
        let state = match (states[0], facts.owner) {
            (BucketState::None, _) => BucketState::Unproven,
            _ if !is_away && !has_claim => BucketState::Unproven,
            (_, Some(owner)) if !is_away => BucketState::Ready { owner },
            (BucketState::Ready { .. }, Some(_)) if self.random.chance(10) => BucketState::Away,
            (before, _) => before,
        };
        for (shard, before) in (0..).zip(states) {
            let draws = shard == 0 && facts.is_controller && facts.owner.is_none() && !is_away;
            let events = [
                (before != state).then_some(BucketEvent::State(state)),
                is_short.then_some(BucketEvent::DiskIsShort),
                draws.then(|| BucketEvent::NewOwner(self.random.next())),
            ];
            for event in events.into_iter().flatten() {
                self.trace.event(self.now, &[82], || format!("bucket: node {node}: {event:?}"));
                self.input(ShardAddress { node, shard }, Input::Bucket(Box::new(event)));
            }
        }
        if facts.is_controller
            && !is_away
            && has_claim
            && let Some(owner) = facts.owner
            && self.random.chance(20)
        {
            return self.collect(owner);
        }
        Ok(())
    }

    pub(super) fn listed_packs(&self) -> Objects {
        let objects = self.checks.packs.objects.iter();
        objects.map(|(name, bytes)| (name.to_string(), bytes.len() as u64)).collect()
    }

    /// Writes the cluster's claim, which lists the objects that it needs, and runs the garbage
    /// collector. The list for a Raft group may come from a deposed leader.
    fn collect(&mut self, owner: u64) -> Result<(), String> {
        let told = self
            .hosts
            .iter()
            .flat_map(Host::running)
            .flat_map(|running| running.shard.group_packs());
        let told = BTreeMap::from_iter(told.map(|packs| (packs.group, packs)));
        let spans =
            told.values().flat_map(|packs| packs.spans.iter().map(|span| (packs.group, *span)));
        let next = told.values().map(|packs| (packs.group, packs.next)).collect();
        let next = (self.lie != Lie::CollectsUploads).then_some(next);
        let own = LiveObjects { spans: spans.collect(), next, ..LiveObjects::default() };
        let is_loaded = self.is_loaded();
        let grace = self.tiers().grace;
        let objects = self.listed_packs();
        let packs = &mut self.checks.packs;
        let shelf = &mut self.bucket.shelf;
        if !is_loaded {
            packs.of_twins.clear();
        }
        // All clusters restored from backups are simulated as one owner. Their retention releases
        // objects, and they run a garbage collector too.
        if !packs.of_twins.is_empty() && self.random.chance(10) {
            packs.of_twins.pop_first();
        }
        let held = packs.of_twins.iter().filter(|_| self.lie != Lie::IgnoresTwin);
        let spans = held.map(|name| (name.group, name.span())).collect();
        shelf.round(
            !owner,
            LiveObjects { spans, ..LiveObjects::default() },
            &objects,
            self.now,
            0,
        )?;
        shelf.round(owner, own, &objects, self.now, grace)?;
        let doomed = &mut shelf.doomed;
        let garbage = doomed.extract_if(.., |_| !is_loaded || self.random.chance(50));
        Vec::from_iter(garbage).into_iter().try_for_each(|name| {
            self.report.bucket.collected += 1;
            packs.delete(name)
        })
    }

    /// Simulates a *twin*: a backup that is restored beside the running cluster, and shares its
    /// bucket. The twin claims its objects until the faults stop.
    pub fn start_twin(&mut self, groups: &BTreeMap<RaftGroupId, Checkpoint>) -> Result<(), String> {
        let packs = &mut self.checks.packs;
        let doomed = &self.bucket.shelf.doomed;
        let original = packs.objects.keys().next().filter(|_| self.lie == Lie::KeepsOwner);
        for (group, state) in groups {
            if let Some(owner) = state.stores.packs.owner.or(original.map(|name| name.owner)) {
                return Err(format!("packs: a twin keeps the owner {owner:016x}"));
            }
            // Objects that are already garbage are left out. A real backup prevents that case by
            // claiming its objects before it begins.
            let names = state.stores.packs.spans().flat_map(|span| span.names(*group));
            packs.of_twins.extend(names.filter(|name| !doomed.contains(name)));
        }
        self.try_succession(groups)
    }

    /// Whether a line of the log is about an object that somebody has removed.
    pub fn names_removed_object(&self, line: &str) -> bool {
        self.bucket.removed.iter().any(|name| line.contains(&name.to_string()))
    }

    /// The high watermark that a consumer is told.
    pub(super) fn end_told(&self, partition: &PartitionId, from: i64, part: &PartitionData) -> i64 {
        let has_none = || part.records.as_ref().is_none_or(Bytes::is_empty);
        let ends = self.lie == Lie::EndsAtTimeout && has_none() && self.is_packed(partition, from);
        if ends { from } else { part.high_watermark }
    }

    /// The offset before which a search by timestamp claims that no record matches. If the search
    /// has found nothing, that is the end of the records that its leader had moved to the bucket
    /// before the request.
    pub(super) fn passed_over(
        &self,
        asked: &Asked,
        partition: &PartitionId,
        found: i64,
        stops_at_transactions: bool,
    ) -> i64 {
        let has_none = found < 0 || self.lie == Lie::SearchesDiskAlone;
        let knows_all = self.has_led_since(asked.place.node, partition, asked.sent_at);
        match self.checks.consensus.placement.keys.get(partition) {
            Some(key) if has_none && knows_all && !stops_at_transactions => {
                self.checks.packs.end_before(*key, asked.sent_at).0
            }
            _ => found,
        }
    }

    /// Whether a node may have to read the bucket for this offset.
    pub(super) fn is_packed(&self, partition: &PartitionId, offset: i64) -> bool {
        let key = self.checks.consensus.placement.keys.get(partition);
        key.is_some_and(|key| offset.max(0) < self.checks.packs.end(*key).0)
    }

    /// Whether a node has a reason to report this offset of the bucket as lost: it has recently got
    /// a bad read from the bucket, or it may meet a damaged block on its disk, which isn't repaired
    /// once the bucket has its records.
    pub(super) fn seems_lost(&self, node: usize, partition: &PartitionId, offset: i64) -> bool {
        let is_misled =
            self.bucket.misled_at.get(&node).is_some_and(|at| self.now < at + MISLED_FOR);
        let group = self.checks.consensus.group_of(partition).map(RaftGroupId);
        let was_hurt =
            group.is_some_and(|group| self.checks.compaction.repaired.contains(&(node, group)));
        (is_misled || was_hurt) && self.is_packed(partition, offset)
    }

    /// Whether a fetch or a search by timestamp reads records that are in the bucket.
    pub(super) fn reads_packed(&self, asked: &Asked) -> bool {
        match &asked.what {
            What::Fetch { wanted, .. } => wanted.iter().any(|(id, from)| self.is_packed(id, *from)),
            What::ListOffsets { wanted, timestamp: 0.., .. } => {
                wanted.iter().any(|id| self.is_packed(id, 0))
            }
            _ => false,
        }
    }

    /// Whether a request may have had to read from the bucket, and its response is no later than
    /// that wait explains.
    pub(super) fn may_await_bucket(&self, asked: &Asked) -> bool {
        // A partition that has moved during the wait has left its packs behind.
        let is_packed = || asked.at_arrival.is_packed || self.reads_packed(asked);
        let (may_need, wait) = match &asked.what {
            _ if !self.checks.packs.has_any() => return false,
            What::Fetch { .. } => (is_packed(), FETCH_WAIT),
            What::ListOffsets { .. } => (is_packed(), SEARCH_WAIT),
            what => (matches!(what, What::Share(_)), QUEUE_WAIT),
        };
        may_need && asked.answer_by.is_none_or(|at| self.now <= at + wait)
    }
}
