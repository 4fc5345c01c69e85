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

use std::collections::{BTreeMap, BTreeSet};

use hutong_protocol::kafka::error_code::ErrorCode;

use crate::checkers::groups::View;
use crate::clients::group_requests::{self, Beat, Identity};
use crate::connection::{Claim, PartitionId, Reply};
use crate::host::Place;
use crate::plan::{MS, SECOND};
use crate::random::Random;
use crate::world::{Phase, World};

/// A member.
#[derive(Debug)]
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
    leads: Option<Vec<Claim>>,
    /// It is the leader, but must not assign, because the current assignment stays.
    skips: bool,
    /// The partitions that existed when it last assigned. `None` if it doesn't know.
    assigned: Option<BTreeSet<PartitionId>>,
    owns: Vec<PartitionId>,
    coordinator: Option<Place>,
    connected_to: Option<Place>,
    waiting_since: Option<u64>,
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Joining,
    Syncing,
    /// It looks up the offsets at which to continue.
    Finding,
    Stable,
    /// It tells the coordinator that it leaves.
    Leaving,
}

/// The prefix of the names of groups that use both protocols.
pub const BOTH: &str = "both-";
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
            who: Identity {
                group: format!("group-{group}"),
                id: String::new(),
                instance,
                generation: -1,
            },
            is_solo: false,
            transforms: false,
            number,
            lives: 0,
            may_switch: false,
            keeps: false,
            modern: None,
            subscribed: Vec::new(),
            version: random.pick(versions),
            session: random.pick(&[6, 8, 10]) * SECOND,
            rebalance: random.pick(&[1, 3, 8]) * SECOND,
            state: State::Joining,
            is_led: false,
            leads: None,
            skips: false,
            assigned: None,
            owns: Vec::new(),
            coordinator: None,
            connected_to: None,
            waiting_since: None,
            next_heartbeat: 0,
            away_until: 0,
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
        (member.may_switch, member.keeps) = (true, keeps);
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

    /// Its connection was closed.
    pub fn disconnected(&mut self) {
        self.waiting_since = None;
        self.connected_to = None;
        self.not_synced();
        if let Some(modern) = &mut self.modern {
            modern.says_all = true;
        }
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

    /// Takes the next step, and returns when to call this again. It continues after the faults have
    /// stopped, until all groups are stable.
    pub fn step(
        &mut self,
        world: &mut World,
        connection: &mut Option<u64>,
        number: usize,
    ) -> Option<u64> {
        if matches!(world.phase, Phase::Auditing { .. } | Phase::Done) {
            return None;
        }
        let again = match world.is_loaded() {
            true => world.random.around(60 * MS),
            // No member is late any more.
            false => world.random.between(50 * MS, 300 * MS),
        };
        if world.is_loaded() && self.away_until > world.now {
            return Some(self.away_until.min(world.plan.faults_for) - world.now + 1);
        }
        if let Some(since) = self.waiting_since {
            let patience = REQUEST_TIMEOUT + self.rebalance;
            if world.now > since + patience {
                self.hang_up(world, connection);
                self.coordinator = None;
            }
            return Some(again);
        }
        self.act_up(world, connection);
        if self.away_until <= world.now || !world.is_loaded() {
            self.go_on(world, connection, number);
        }
        Some(again)
    }

    fn hang_up(&mut self, world: &mut World, connection: &mut Option<u64>) {
        if let Some(id) = connection.take() {
            world.disconnect(id);
        }
        self.disconnected();
    }

    /// Sometimes misbehaves: it vanishes, leaves, joins again for no reason, or loses its
    /// connection.
    fn act_up(&mut self, world: &mut World, connection: &mut Option<u64>) {
        if !world.is_loaded() {
            return;
        }
        match world.random.below(1000) {
            0..3 => {
                self.hang_up(world, connection);
                self.away_until = world.now + world.random.around(6 * SECOND);
                self.restart(world);
                self.coordinator = None;
            }
            3..5 if self.state == State::Stable && !self.is_solo => self.state = State::Leaving,
            5..8 if self.state == State::Stable && !self.is_solo => self.state = State::Joining,
            8..14 => self.hang_up(world, connection),
            14..44 if self.is_to_switch(world) => {
                // Most members leave properly.
                if self.state == State::Stable && world.random.chance(70) {
                    self.state = State::Leaving;
                    return;
                }
                self.hang_up(world, connection);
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
            (modern.says_owned, modern.says_all) = (false, true);
            self.who.generation = 0;
            if modern.version > 0 {
                self.who.id = format!("member-{}", self.life());
            }
        }
        self.owns.clear();
        self.leads = None;
        self.state = if self.is_solo { State::Finding } else { State::Joining };
    }

    fn go_on(&mut self, world: &mut World, connection: &mut Option<u64>, number: usize) {
        let place = self.coordinator.unwrap_or_else(|| world.random_place());
        if connection.is_some() && self.connected_to != Some(place) && self.coordinator.is_some() {
            self.hang_up(world, connection);
        }
        if connection.is_none() {
            *connection = world.connect(number, place);
            self.connected_to = connection.map(|_| place);
        }
        let Some(id) = *connection else {
            self.coordinator = None;
            return;
        };
        self.waiting_since = Some(world.now);
        if self.coordinator.is_none() {
            return group_requests::find(world, id, &self.who.group);
        }
        match self.state {
            State::Joining | State::Leaving | State::Syncing if self.modern.is_some() => {
                self.beat(world, id);
            }
            State::Joining => {
                let times = (self.session, self.rebalance);
                self.subscribed = topics(world);
                self.has_only(world, self.keeps);
                let keeps = self.keeps.then_some(&self.owns[..]);
                group_requests::join(world, id, &self.who, self.version, times, keeps);
            }
            State::Syncing => {
                let assignments = self.assign(world);
                let says = (&self.life()[..], self.keeps, self.is_led);
                group_requests::sync(world, id, &self.who, says, &assignments);
            }
            State::Finding if self.transforms => {
                (self.state, self.waiting_since) = (State::Stable, None)
            }
            State::Finding => {
                let wanted = if self.is_solo { all_partitions(world) } else { self.owns.clone() };
                group_requests::fetch_offsets(world, id, &self.who.group, &wanted);
            }
            State::Leaving => {
                self.has_only(world, false);
                group_requests::leave(world, id, &self.who);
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
            self.waiting_since = None;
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
            return group_requests::heartbeat(world, id, &self.who, &self.life());
        }
        let owns = if self.is_solo { all_partitions(world) } else { self.owns.clone() };
        if owns.is_empty() || self.transforms || !world.is_loaded() || !world.random.chance(50) {
            if self.is_solo && world.is_loaded() && world.random.chance(20) {
                self.state = State::Finding;
            }
            self.waiting_since = None;
            return;
        }
        let first = world.random.below(owns.len() as u64) as usize;
        let count = world.random.between(1, 3) as usize;
        let some: Vec<_> = owns[first..].iter().take(count).copied().collect();
        let version = if self.modern.is_some() { 9 } else { 8 };
        group_requests::commit(world, id, &self.who, version, &some);
    }

    /// Sends a heartbeat to a coordinator that assigns. It can also mean that the member joins or
    /// leaves.
    fn beat(&mut self, world: &mut World, id: u64) {
        let life = self.life();
        let Some(modern) = &mut self.modern else { return };
        let mut who = self.who.clone();
        match self.state {
            State::Joining => {
                who.generation = 0;
                self.owns.clear();
            }
            State::Leaving if who.instance.is_some() => who.generation = -2,
            State::Leaving => who.generation = -1,
            _ => {}
        }
        let wants = topics(world);
        let says_all = modern.says_all || self.state == State::Joining;
        let says_topics = says_all || self.subscribed != wants;
        let says_owned = says_all || modern.says_owned;
        self.subscribed = wants;
        let beat = Beat {
            version: modern.version,
            life,
            rebalance: says_all.then_some(self.rebalance),
            topics: says_topics.then_some(&self.subscribed),
            owns: says_owned.then_some(&self.owns),
        };
        self.next_heartbeat = next_heartbeat(world);
        group_requests::beat(world, id, &who, &beat);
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
            self.restart(world);
            self.away_until = world.now + world.random.around(3 * SECOND);
            return;
        }
        (modern.says_all, modern.says_owned) = (false, false);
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

    /// A response has arrived.
    pub fn told(&mut self, world: &mut World, reply: Reply) {
        self.waiting_since = None;
        match reply {
            Reply::Coordinator(place) => self.coordinator = place,
            Reply::Joined { code: 0, member, generation, is_led, members, skips } => {
                self.who.id = member;
                self.who.generation = generation;
                self.is_led = is_led;
                self.leads = members;
                self.skips = skips;
                self.state = State::Syncing;
            }
            Reply::Joined { code, member, .. }
                if ErrorCode(code) == ErrorCode::MEMBER_ID_REQUIRED =>
            {
                self.who.id = member;
            }
            Reply::Joined { code, .. } | Reply::Told { code } if code != 0 => self.heed(code),
            Reply::Synced { code: 0, owns } => self.synced(world, owns),
            Reply::Synced { code, .. } => {
                self.not_synced();
                self.heed(code);
            }
            Reply::Beaten { code: 0, member, epoch, owns } => {
                self.beaten(world, member, epoch, owns);
            }
            Reply::Beaten { code, .. } => self.heed(code),
            Reply::Told { .. } if self.state == State::Leaving => {
                self.restart(world);
                self.away_until = world.now + world.random.around(3 * SECOND);
            }
            Reply::Told { .. } if self.state == State::Finding => self.state = State::Stable,
            _ => {}
        }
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

    fn heed(&mut self, code: i16) {
        if let Some(modern) = &mut self.modern {
            modern.says_all = true;
        }
        match ErrorCode(code) {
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
    world.topics.partitions().map(|(_, partition, _)| partition).collect()
}

fn all_partitions(world: &World) -> Vec<PartitionId> {
    live_partitions(world).into_iter().collect()
}
