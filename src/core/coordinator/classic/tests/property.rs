//! Tests a property with clients that join, leave, pause and die at random. In no generation does a
//! partition have two owners. Once the group is stable, each partition has one. Committed offsets
//! never go back by themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::super::*;
use crate::coordinator::tests::{Callers, GROUP, Host, committed, joining, member_of, syncing};
use hutong_protocol::model::ids::FirstKey;

const CLIENTS: usize = 4;
const PARTITIONS: u8 = 5;

#[derive(Clone, Debug)]
enum ClassicAction {
    /// The client takes the next step of a consumer.
    Act(usize),
    Leave(usize),
    /// The client forgets everything, like a process that was killed and restarted.
    Die(usize),
    Wait(u64),
    /// The waiting records are applied.
    Apply,
    /// Another leader starts from the applied records.
    Lead,
}

fn step() -> impl Strategy<Value = ClassicAction> {
    prop_oneof![
        12 => (0..CLIENTS).prop_map(ClassicAction::Act),
        1 => (0..CLIENTS).prop_map(ClassicAction::Leave),
        1 => (0..CLIENTS).prop_map(ClassicAction::Die),
        2 => (0..1500u64).prop_map(ClassicAction::Wait),
        6 => Just(ClassicAction::Apply),
        1 => Just(ClassicAction::Lead),
    ]
}

/// A consumer, as the coordinator sees it.
#[derive(Clone, Debug, Default)]
struct ClassicConsumer {
    member_id: String,
    instance_id: Option<String>,
    generation: i32,
    /// The members to assign partitions to, if it leads.
    members: Vec<String>,
    phase: Phase,
    owns: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Out,
    Asked,
    Joined,
    Stable,
}

#[derive(Default)]
struct ClassicWorld {
    host: Host,
    clients: Vec<ClassicConsumer>,
    callers: Callers<usize>,
    /// All assignments that were ever told, by generation and partition.
    owners: BTreeMap<(u64, i32, u8), String>,
    /// How many leaders there have been. A new leader may reuse a generation that was never
    /// recorded.
    leaders: u64,
}

impl ClassicWorld {
    fn new() -> ClassicWorld {
        let mut clients = vec![ClassicConsumer::default(); CLIENTS];
        clients[0].instance_id = Some("static".to_owned());
        ClassicWorld { clients, ..ClassicWorld::default() }
    }

    fn member(&self, client: usize) -> MemberRef {
        let client = &self.clients[client];
        let member = member_of(GROUP, &client.member_id, client.generation);
        MemberRef { instance_id: client.instance_id.clone(), ..member }
    }

    fn step(&mut self, step: ClassicAction) {
        match step {
            ClassicAction::Act(client) => self.act(client),
            ClassicAction::Leave(client) => {
                let id = self.clients[client].member_id.clone();
                let _ =
                    self.host.with(|c, context, _| c.classic().leave(context, GROUP, &id, None));
                self.reset(client);
            }
            ClassicAction::Die(client) => self.reset(client),
            ClassicAction::Wait(ms) => {
                self.host.advance_to(self.host.now + Duration::from_millis(ms))
            }
            ClassicAction::Apply => self.apply(),
            ClassicAction::Lead => {
                self.leaders += 1;
                self.host.fail_over();
                for client in std::mem::take(&mut self.callers.waiting).into_values() {
                    self.clients[client].phase = Phase::Out;
                }
            }
        }
        self.converge();
        let each = self.host.coordinator.classic_groups().map(|(_, group)| group.held_bytes());
        assert_eq!(self.host.coordinator.held_bytes(), each.sum::<usize>());
        // The timer is never too late.
        let deadlines =
            self.host.coordinator.classic_groups().filter_map(|(_, g)| g.next_deadline());
        let next = deadlines.min();
        let timer = self.host.coordinator.next_deadline();
        assert!(next.is_none_or(|next| timer.is_some_and(|timer| timer <= next)));
    }

    fn reset(&mut self, client: usize) {
        self.callers.waiting.retain(|_, waits| *waits != client);
        let instance_id = self.clients[client].instance_id.clone();
        self.clients[client] = ClassicConsumer { instance_id, ..ClassicConsumer::default() };
    }

    fn act(&mut self, client: usize) {
        match self.clients[client].phase {
            Phase::Asked => {}
            Phase::Out => self.join(client),
            Phase::Joined => self.sync(client),
            Phase::Stable => self.work(client),
        }
    }

    fn join(&mut self, client: usize) {
        let caller = self.callers.add(client);
        self.clients[client].phase = Phase::Asked;
        let member = self.member(client);
        let join = Join {
            instance_id: member.instance_id,
            takes_id_first: client.is_multiple_of(2),
            skips_assignment: client < 2,
            new_member_id: format!("{client}-{}", self.callers.count),
            ..joining(caller, &member.member_id, Bytes::new())
        };
        self.host.with(|c, context, _| c.classic().join(context, join));
    }

    fn sync(&mut self, client: usize) {
        let caller = self.callers.add(client);
        self.clients[client].phase = Phase::Asked;
        let members = self.clients[client].members.clone();
        let mut assignments: Vec<(String, Vec<u8>)> =
            members.into_iter().map(|member| (member, Vec::new())).collect();
        let count = assignments.len();
        for partition in 0..PARTITIONS {
            if count > 0 {
                assignments[usize::from(partition) % count].1.push(partition);
            }
        }
        let assignments = assignments.into_iter().map(|(id, bytes)| (id, bytes.into())).collect();
        let sync = syncing(caller, self.member(client), assignments);
        self.host.with(|c, context, _| c.classic().sync(context, sync));
    }

    /// Commits the next offset of a partition that the client owns, and sends a heartbeat.
    fn work(&mut self, client: usize) {
        let member = self.member(client);
        if let Some(partition) = self.clients[client].owns.first().copied()
            && self.host.unapplied.is_empty()
            && self.host.with(|c, context, _| c.may_commit(context, &member, 8)).is_ok()
        {
            let key = FirstKey(partition.into());
            let offsets = self.host.store.group(GROUP).map(|stored| &stored.offsets);
            let known = offsets.and_then(|offsets| offsets.get(&key)).map_or(0, |o| o.offset);
            let offsets = vec![(key, committed(known + 1))];
            let caller = Caller(u64::MAX);
            self.host
                .with(|c, context, _| c.commit(context, caller, GROUP.to_owned(), offsets))
                .expect("there is room");
        }
        if self.host.with(|c, context, env| c.heartbeat(context, env, &member)).is_err() {
            self.clients[client].phase = Phase::Out;
        }
    }

    fn converge(&mut self) {
        self.host.take_batches();
        for (caller, answer) in self.host.coordinator.take_answers() {
            let Some(client) = self.callers.waiting.remove(&caller) else { continue };
            self.told(client, answer);
        }
    }

    fn apply(&mut self) {
        for batch in std::mem::take(&mut self.host.unapplied) {
            let offsets = |store: &Store| {
                store.group(GROUP).map(|stored| stored.offsets.clone()).unwrap_or_default()
            };
            let before = offsets(&self.host.store);
            self.host.apply(&batch);
            let after = offsets(&self.host.store);
            for (key, offset) in before {
                assert!(after[&key].offset >= offset.offset, "an offset went back");
            }
        }
    }

    fn told(&mut self, number: usize, answer: Answer) {
        let client = &mut self.clients[number];
        match answer {
            Answer::Done => {}
            Answer::Heartbeat(_) | Answer::Left(_) => {
                unreachable!("nobody asked that")
            }
            Answer::Join(joined) => match joined.fault {
                None => {
                    client.member_id = joined.member_id;
                    client.generation = joined.generation;
                    let leads = !joined.skip_assignment;
                    let members = joined.members.into_iter().filter(|_| leads);
                    client.members = members.map(|member| member.id).collect();
                    client.phase = Phase::Joined;
                }
                Some(Fault::MemberIdRequired) => {
                    client.member_id = joined.member_id;
                    client.phase = Phase::Out;
                }
                Some(_) => self.reset(number),
            },
            Answer::Sync(Ok(synced)) => {
                client.owns = synced.assignment.to_vec();
                client.phase = Phase::Stable;
                let generation = client.generation;
                let name = format!("client {number}");
                for partition in &self.clients[number].owns {
                    let key = (self.leaders, generation, *partition);
                    let owner = self.owners.entry(key).or_insert_with(|| name.clone());
                    assert_eq!(*owner, name, "partition {partition} of generation {generation}");
                }
            }
            Answer::Sync(Err(fault)) => {
                self.clients[number].phase = Phase::Out;
                if matches!(fault, Fault::UnknownMember | Fault::FencedInstance) {
                    self.reset(number);
                }
            }
        }
    }

    /// Lets all clients work undisturbed until nothing changes any more.
    fn calm_down(&mut self) {
        for _ in 0..40 {
            for client in 0..CLIENTS {
                self.step(ClassicAction::Act(client));
                self.step(ClassicAction::Apply);
                self.converge();
            }
            self.step(ClassicAction::Wait(1000));
            self.step(ClassicAction::Apply);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn no_partition_has_two_owners_and_no_offset_goes_back(
        steps in prop::collection::vec(step(), 1..120),
    ) {
        let mut world = ClassicWorld::new();
        for step in steps {
            world.step(step);
        }
        world.calm_down();
        let phases: Vec<Phase> = world.clients.iter().map(|client| client.phase).collect();
        prop_assert_eq!(phases, vec![Phase::Stable; CLIENTS]);
        let mut owned: Vec<u8> =
            world.clients.iter().flat_map(|client| client.owns.iter().copied()).collect();
        owned.sort_unstable();
        prop_assert_eq!(owned, (0..PARTITIONS).collect::<Vec<u8>>());
        let group = world.host.coordinator.groups.classic(GROUP).expect("it has members");
        prop_assert_eq!(group.members().len(), CLIENTS);
        let held_bytes = world.host.coordinator.held_bytes();
        world.host.fail_over();
        prop_assert_eq!(world.host.coordinator.held_bytes(), held_bytes, "counted anew");
    }
}
