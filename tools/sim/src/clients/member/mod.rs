//! A member of a consumer group.
//!
//! With the classic protocol, it behaves like a normal client. It finds the coordinator, joins, and
//! assigns partitions if it is the leader. Then it looks up the committed offsets, sends heartbeats
//! and commits, and reacts to errors. If the coordinator assigns, heartbeats do most of this.
//!
//! Some groups switch between the protocols. Their members leave one after the other, and come back
//! with the other protocol. Later they switch back.
//!
//! A *solo* member belongs to no group. It only commits offsets and reads them.
//!
//! `requests` has the requests that a member sends.

mod requests;

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{MS, PartitionId, Random, SECOND, ShardAddress};
use crate::checkers::groups::View;
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{fetch_offsets, find_coordinator};
use crate::kafka::{BOTH, Identity, OwnedPartitions, Reply};
use crate::world::{Phase, World};
use hutong_protocol::kafka::error_code::ErrorCode;

/// A member.
#[derive(Debug, Default)]
pub struct Member {
    who: Identity,
    is_solo: bool,
    /// A transactional producer reads and commits the offsets of its partitions.
    transforms: bool,
    number: u32,
    /// How often it has started again.
    lives: u32,
    /// It belongs to a group that switches between the protocols.
    may_switch: bool,
    /// With the classic protocol, it keeps its partitions while it joins again.
    keeps: bool,
    /// The additional state of a member whose coordinator assigns.
    modern: Option<Modern>,
    /// The topics to which it has subscribed.
    subscribed: Vec<String>,
    /// The version of its JoinGroup requests.
    version: i16,
    session: u64,
    rebalance: u64,
    state: State,
    /// Whether a member leads its generation and assigns.
    is_led: bool,
    /// The members of its generation, if it is the leader.
    leads: Option<Vec<OwnedPartitions>>,
    /// It is the leader, but must not assign, because the current assignment stays.
    skips: bool,
    /// The partitions that existed when it last assigned. `None` if it doesn't know.
    assigned: Option<BTreeSet<PartitionId>>,
    owns: Vec<PartitionId>,
    coordinator: Option<ShardAddress>,
    /// When it has sent its last request.
    asked_at: u64,
    next_heartbeat: u64,
    /// It has left, and comes back at this time.
    away_until: u64,
}

/// The additional state of a member whose coordinator assigns.
#[derive(Debug)]
struct Modern {
    /// The version of its ConsumerGroupHeartbeat requests. Since version 1, members choose their
    /// own ids.
    version: i16,
    /// Its partitions have changed, so it must report them.
    says_owned: bool,
    /// It must report everything, because it doesn't know which of its reports have arrived.
    says_all: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Joining,
    Syncing,
    /// It looks up the offsets at which to continue.
    Finding,
    Stable,
    /// It tells the coordinator that it leaves.
    Leaving,
}

/// How long it waits for a response in addition to the time that the request itself allows.
const REQUEST_TIMEOUT: u64 = 5 * SECOND;

impl Member {
    /// A member of a classic group. It may be static.
    pub fn new(group: u32, number: u32, random: &mut Random) -> Member {
        let instance = random.chance(30).then(|| format!("static-{number}"));
        // Before version 9, a static member that comes back may be the leader without being told.
        // Then nobody would notice new topics.
        let versions: &[i16] = if instance.is_some() { &[9] } else { &[2, 5, 9] };
        Member {
            who: Identity { instance, ..Identity::outside(format!("group-{group}")) },
            number,
            version: random.pick(versions),
            session: random.pick(&[6, 8, 10]) * SECOND,
            rebalance: random.pick(&[1, 3, 8]) * SECOND,
            ..Member::default()
        }
    }

    /// A member of a group whose coordinator assigns. It may be static.
    pub fn modern(group: u32, number: u32, random: &mut Random) -> Member {
        let mut member = Member::new(group, number, random);
        member.who.group = format!("modern-{group}");
        member.modern = Some(Modern::new(random));
        member.begin_anew();
        member
    }

    /// A member of a group that switches between the protocols. It may be static. `keeps` must be
    /// the same for all members of the group.
    pub fn mixed(group: u32, number: u32, keeps: bool, random: &mut Random) -> Member {
        let mut member = Member::new(group, number, random);
        member.who.group = format!("{BOTH}{group}");
        member.may_switch = true;
        member.keeps = keeps;
        member.modern = random.chance(50).then(|| Modern::new(random));
        member.begin_anew();
        member
    }

    /// A member that commits for a group without members.
    pub fn solo(number: u32, random: &mut Random) -> Member {
        let mut member = Member::new(0, number, random);
        member.who = Identity::outside(format!("solo-{number}"));
        member.is_solo = true;
        member.state = State::Finding;
        member
    }

    /// A member that leaves its offsets to a transactional producer.
    pub fn transforming(number: u32, is_modern: bool, random: &mut Random) -> Member {
        let new = if is_modern { Member::modern } else { Member::new };
        Member { transforms: true, ..new(0, number, random) }
    }

    /// Its identity and its partitions, as far as it knows.
    pub fn assignment(&self) -> Option<(Identity, Vec<PartitionId>)> {
        (self.state == State::Stable).then(|| (self.who.clone(), self.owns.clone()))
    }

    /// A member that got no assignment joins again, like Java's client. A leader doesn't know
    /// whether its assignment has arrived, and its next one may differ from it.
    fn not_synced(&mut self) {
        if self.state == State::Syncing {
            self.state = State::Joining;
        }
    }

    /// What it knows about its group. `None` for a solo member.
    pub fn view(&self) -> Option<View<'_>> {
        let says = self.modern.as_ref().is_some_and(|modern| modern.says_owned);
        let is_stable = self.state == State::Stable && !says;
        (!self.is_solo).then(|| View {
            group: &self.who.group,
            owner: self.who.owner(),
            generation: is_stable.then_some(self.who.generation),
            owns: &self.owns,
        })
    }

    fn hang_up(&mut self, world: &mut World, link: &mut Link) {
        link.hang_up(world);
        self.disconnected();
    }

    /// Sometimes misbehaves: it vanishes, leaves, joins again for no reason, or loses its
    /// connection.
    fn act_up(&mut self, world: &mut World, link: &mut Link) {
        if !world.is_loaded() {
            return;
        }
        match world.random.below(1000) {
            0..3 => {
                self.hang_up(world, link);
                self.away_until = world.now + world.random.around(6 * SECOND);
                self.restart(world);
                self.coordinator = None;
            }
            3..5 if self.state == State::Stable && !self.is_solo => self.state = State::Leaving,
            5..8 if self.state == State::Stable && !self.is_solo => self.state = State::Joining,
            8..14 => self.hang_up(world, link),
            14..44 if self.is_to_switch(world) => {
                // Most members leave properly.
                if self.state == State::Stable && world.random.chance(70) {
                    self.state = State::Leaving;
                    return;
                }
                self.hang_up(world, link);
                self.away_until = world.now + world.random.around(SECOND);
                self.restart(world);
            }
            _ => {}
        }
    }

    /// Whether it should switch to the other protocol now.
    fn is_to_switch(&self, world: &World) -> bool {
        let to_modern = (world.now / world.plan.switch_every) % 2 == 1;
        self.may_switch && self.modern.is_some() != to_modern
    }

    /// Starts a new process, which only knows its configuration. That may have changed.
    fn restart(&mut self, world: &mut World) {
        // Sometimes a member doesn't switch when it should, or switches too early.
        let follows = !self.may_switch || world.random.chance(90);
        if self.may_switch && self.is_to_switch(world) == follows {
            self.modern = match self.modern {
                Some(_) => None,
                None => Some(Modern::new(&mut world.random)),
            };
        }
        self.begin_anew();
    }

    /// It has left its group, and comes back later as a new process.
    fn has_left(&mut self, world: &mut World) {
        self.restart(world);
        self.away_until = world.now + world.random.around(3 * SECOND);
    }

    /// The name of this life of the member, for the checks.
    fn life(&self) -> String {
        format!("{}-{}", self.number, self.lives)
    }

    /// Starts again without being a member.
    fn begin_anew(&mut self) {
        self.lives += 1;
        self.subscribed.clear();
        self.who.id.clear();
        self.who.generation = -1;
        if let Some(modern) = &mut self.modern {
            modern.says_owned = false;
            modern.says_all = true;
            self.who.generation = 0;
            if modern.version > 0 {
                self.who.id = format!("member-{}", self.life());
            }
        }
        self.owns.clear();
        self.leads = None;
        self.state = if self.is_solo { State::Finding } else { State::Joining };
    }

    fn go_on(&mut self, world: &mut World, link: &mut Link) {
        let place = self.coordinator.unwrap_or_else(|| world.random_place());
        if self.coordinator.is_some() && link.place(world).is_some_and(|at| at != place) {
            self.hang_up(world, link);
        }
        let Some(id) = link.connect(world, place) else {
            self.coordinator = None;
            return;
        };
        self.asked_at = world.now;
        if self.coordinator.is_none() {
            return find_coordinator(world, id, &self.who.group);
        }
        match self.state {
            State::Joining | State::Leaving | State::Syncing if self.modern.is_some() => {
                self.beat(world, id);
            }
            State::Joining => {
                self.subscribed = topics(world);
                self.has_only(world, self.keeps);
                self.join(world, id);
            }
            State::Syncing => self.sync(world, id),
            State::Finding if self.transforms => self.state = State::Stable,
            State::Finding => fetch_offsets(world, id, &self.who.group, &self.partitions(world)),
            State::Leaving => {
                self.has_only(world, false);
                self.leave(world, id);
            }
            State::Stable => self.be_a_member(world, id),
        }
    }

    /// A member of the classic protocol joins or leaves. It loses its partitions, unless it keeps
    /// them while it joins again.
    fn has_only(&mut self, world: &mut World, keeps: bool) {
        if !keeps {
            self.owns.clear();
        }
        if self.may_switch {
            world.checks.groups.has_only(&self.who.group, &self.life(), &self.owns);
        }
    }

    fn be_a_member(&mut self, world: &mut World, id: u64) {
        // Real clients look for new topics every few minutes. Here, topics change more often.
        let looks = !world.is_loaded() || world.random.chance(2);
        let wants = looks && self.subscribed != topics(world);
        let lacks = looks && self.leads.is_some() && self.assigned != Some(live_partitions(world));
        if lacks || wants && self.may_switch && self.modern.is_none() {
            self.state = State::Joining;
            return;
        }
        let wants = wants && self.modern.is_some();
        let says = self.modern.as_ref().is_some_and(|modern| modern.says_owned);
        let is_due = world.now >= self.next_heartbeat || wants || says;
        if self.modern.is_some() && is_due {
            return self.beat(world, id);
        }
        if !self.is_solo && is_due {
            self.next_heartbeat = next_heartbeat(world);
            return self.heartbeat(world, id);
        }
        let owns = self.partitions(world);
        if owns.is_empty() || self.transforms || !world.is_loaded() || !world.random.chance(50) {
            if self.is_solo && world.is_loaded() && world.random.chance(20) {
                self.state = State::Finding;
            }
            return;
        }
        let first = world.random.below(owns.len() as u64) as usize;
        let count = world.random.between(1, 3) as usize;
        self.commit(world, id, &owns[first..owns.len().min(first + count)]);
    }

    /// The partitions whose offsets it reads and commits.
    fn partitions(&self, world: &World) -> Vec<PartitionId> {
        if self.is_solo { Vec::from_iter(live_partitions(world)) } else { self.owns.clone() }
    }

    /// A heartbeat was answered, perhaps with the partitions that the member should own.
    fn beaten(
        &mut self,
        world: &mut World,
        member: String,
        epoch: i32,
        owns: Option<Vec<PartitionId>>,
    ) {
        let Some(modern) = &mut self.modern else { return };
        if self.state == State::Leaving {
            return self.has_left(world);
        }
        modern.says_all = false;
        modern.says_owned = false;
        self.who.id = member;
        self.who.generation = epoch;
        if self.state == State::Joining {
            self.state = State::Stable;
        }
        let Some(owns) = owns else { return };
        let has_new = owns.iter().any(|partition| !self.owns.contains(partition));
        modern.says_owned = has_new || owns.len() != self.owns.len();
        self.owns = owns;
        if has_new {
            self.state = State::Finding;
        }
    }

    /// The partitions for each member, if this one is the leader.
    fn assign(&mut self, world: &World) -> BTreeMap<String, Vec<PartitionId>> {
        let mut assignments = BTreeMap::new();
        let Some(members) = &self.leads else { return assignments };
        if self.skips {
            // It doesn't know the current assignment. So it will assign when it joins again.
            self.assigned = None;
            return assignments;
        }
        let partitions = live_partitions(world);
        for (n, partition) in partitions.iter().enumerate() {
            let member = &members[n % members.len()].0;
            let holder = members.iter().find(|(_, has)| self.keeps && has.contains(partition));
            // The partition stays with its owner. It goes to another member only after the owner
            // has joined again without it.
            if holder.is_none_or(|(holder, _)| holder == member) {
                assignments.entry(member.clone()).or_insert_with(Vec::new).push(*partition);
            }
        }
        self.assigned = Some(partitions);
        assignments
    }

    fn synced(&mut self, world: &mut World, owns: Vec<PartitionId>) {
        let loses = self.keeps && self.owns.iter().any(|partition| !owns.contains(partition));
        let has_new = owns.iter().any(|partition| !self.owns.contains(partition));
        self.owns = owns;
        self.next_heartbeat = world.now;
        // The partitions that it has lost go to others when it joins again.
        self.state = match (loses, has_new) {
            (true, _) => State::Joining,
            (false, true) => State::Finding,
            (false, false) => State::Stable,
        };
        if self.keeps {
            self.has_only(world, true);
        }
    }

    fn heed(&mut self, code: ErrorCode) {
        if let Some(modern) = &mut self.modern {
            modern.says_all = true;
        }
        match code {
            ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE => {
                self.coordinator = None;
            }
            ErrorCode::REBALANCE_IN_PROGRESS if !self.is_solo => self.state = State::Joining,
            ErrorCode::ILLEGAL_GENERATION if !self.is_solo => {
                self.who.generation = -1;
                self.owns.clear();
                self.leads = None;
                self.state = State::Joining;
            }
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::FENCED_INSTANCE_ID
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::GROUP_ID_NOT_FOUND => self.begin_anew(),
            ErrorCode::STALE_MEMBER_EPOCH => self.next_heartbeat = 0,
            _ => {}
        }
    }
}

impl Behaviour for Member {
    /// It continues after the faults have stopped, until all groups are stable.
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if matches!(world.phase, Phase::Auditing { .. } | Phase::Done) {
            return Ok(None);
        }
        let again = match world.is_loaded() {
            true => world.random.around(60 * MS),
            // No member is late any more.
            false => world.random.between(50 * MS, 300 * MS),
        };
        if world.is_loaded() && self.away_until > world.now {
            return Ok(Some(self.away_until.min(world.plan.faults_for) - world.now + 1));
        }
        if link.is_waiting(world) {
            if world.now > self.asked_at + REQUEST_TIMEOUT + self.rebalance {
                self.hang_up(world, link);
                self.coordinator = None;
            }
            return Ok(Some(again));
        }
        self.act_up(world, link);
        if self.away_until <= world.now || !world.is_loaded() {
            self.go_on(world, link);
        }
        Ok(Some(again))
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        match reply {
            Reply::Coordinator(place) => self.coordinator = place,
            Reply::Joined { code: ErrorCode::NONE, member, generation, is_led, members, skips } => {
                self.who.id = member;
                self.who.generation = generation;
                self.is_led = is_led;
                self.leads = members;
                self.skips = skips;
                self.state = State::Syncing;
            }
            Reply::Joined { code: ErrorCode::MEMBER_ID_REQUIRED, member, .. } => {
                self.who.id = member
            }
            Reply::Joined { code, .. } | Reply::Told { code } if !code.is_none() => self.heed(code),
            Reply::Synced { code: ErrorCode::NONE, owns } => self.synced(world, owns),
            Reply::Synced { code, .. } => {
                self.not_synced();
                self.heed(code);
            }
            Reply::Beaten { code: ErrorCode::NONE, member, epoch, owns } => {
                self.beaten(world, member, epoch, owns);
            }
            Reply::Beaten { code, .. } => self.heed(code),
            Reply::Told { .. } if self.state == State::Leaving => {
                self.has_left(world);
            }
            Reply::Told { .. } if self.state == State::Finding => self.state = State::Stable,
            _ => {}
        }
    }

    fn disconnected(&mut self) {
        self.not_synced();
        if let Some(modern) = &mut self.modern {
            modern.says_all = true;
        }
    }
}

impl Modern {
    fn new(random: &mut Random) -> Modern {
        Modern { version: random.pick(&[0, 1]), says_owned: false, says_all: true }
    }
}

/// The time of the next heartbeat. While there are faults, some members are late and get expelled.
/// Without faults, nobody is late. Otherwise, large groups would never be completely stable.
fn next_heartbeat(world: &mut World) -> u64 {
    let pause = match world.is_loaded() {
        true => world.random.around(SECOND),
        false => world.random.between(300 * MS, SECOND),
    };
    world.now + pause
}

fn topics(world: &World) -> Vec<String> {
    world.topics.live().map(|topic| topic.name.clone()).collect()
}

fn live_partitions(world: &World) -> BTreeSet<PartitionId> {
    world.topics.partitions().collect()
}
