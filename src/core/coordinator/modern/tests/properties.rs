//! Tests a property with members that join, leave, pause, die and lose answers at random. No
//! partition is used by two members. Once it is quiet, every partition has an owner and shares are
//! equal.
//!
//! Clients behave like Kafka's. They use the partitions that they were told to use. They first
//! release those that they no longer have, and then state what they own.

use proptest::prelude::*;

use super::*;

/// A consumer.
#[derive(Clone, Debug, Default)]
struct ModernConsumer {
    /// The number of the process. Each start gets another member id.
    life: usize,
    alive: bool,
    instance: Option<String>,
    wants_all: bool,
    /// The member epoch, or 0 if the client must join.
    epoch: i32,
    /// The partitions that it uses now.
    owned: PartitionSet,
    /// The partitions that it was told to use.
    told: PartitionSet,
    /// Whether the consumer's last heartbeat got no answer, so that the next one must have all
    /// fields.
    unsure: bool,
}

#[derive(Clone, Debug)]
enum ModernAction {
    /// Sends a heartbeat, whose answer may be lost.
    Beat {
        client: usize,
        lost: bool,
    },
    /// Releases partitions and begins to use new ones, as it was told.
    Obey(usize),
    /// Starts the client or, if it runs, changes its subscription.
    Start(usize),
    Leave {
        client: usize,
        for_a_while: bool,
    },
    Die(usize),
    /// Lets this many seconds pass.
    Wait(u64),
    Grow,
    DeleteOrMake,
    FailOver,
}

const CLIENTS: usize = 5;

fn step() -> impl Strategy<Value = ModernAction> {
    let client = || 0..CLIENTS;
    prop_oneof![
        12 => (client(), prop::bool::weighted(0.2))
            .prop_map(|(client, lost)| ModernAction::Beat { client, lost }),
        8 => client().prop_map(ModernAction::Obey),
        4 => client().prop_map(ModernAction::Start),
        1 => (client(), any::<bool>())
            .prop_map(|(client, for_a_while)| ModernAction::Leave { client, for_a_while }),
        1 => client().prop_map(ModernAction::Die),
        2 => (1..25u64).prop_map(ModernAction::Wait),
        1 => Just(ModernAction::Grow),
        1 => Just(ModernAction::DeleteOrMake),
        1 => Just(ModernAction::FailOver),
    ]
}

struct ModernWorld {
    rig: ModernRig,
    clients: Vec<ModernConsumer>,
    partitions: i32,
    has_b: bool,
    topic_id: u8,
}

impl ModernWorld {
    fn new() -> ModernWorld {
        let rig = ModernRig::new(&[("a", 3), ("b", 4)]);
        let client = |number: usize| ModernConsumer {
            instance: (number >= 3).then(|| format!("instance-{number}")),
            ..ModernConsumer::default()
        };
        let clients = (0..CLIENTS).map(client).collect();
        ModernWorld { rig, clients, partitions: 3, has_b: true, topic_id: 2 }
    }

    fn id(&self, client: usize) -> String {
        format!("client-{client}-{}", self.clients[client].life)
    }

    fn take(&mut self, step: &ModernAction) {
        match *step {
            ModernAction::Beat { client, lost } => self.beat(client, lost),
            ModernAction::Obey(client) => {
                let client = &mut self.clients[client];
                client.owned = client.told.clone();
            }
            ModernAction::Start(client) => self.start(client),
            ModernAction::Leave { client, for_a_while } => self.leave(client, for_a_while),
            // A dead process uses no partitions.
            ModernAction::Die(client) => self.stop(client),
            ModernAction::Wait(seconds) => {
                self.rig.after(seconds);
            }
            ModernAction::Grow => {
                self.partitions += 1;
                self.rig.catalog.set("a", 1, self.partitions);
            }
            ModernAction::DeleteOrMake if self.has_b => {
                self.has_b = false;
                self.rig.catalog.delete("b");
            }
            ModernAction::DeleteOrMake => {
                (self.has_b, self.topic_id) = (true, self.topic_id + 1);
                self.rig.catalog.set("b", self.topic_id, 4);
            }
            ModernAction::FailOver => self.rig.fail_over(),
        }
        self.check();
    }

    fn start(&mut self, client: usize) {
        let client = &mut self.clients[client];
        if client.alive {
            client.wants_all = !client.wants_all;
            client.unsure = true;
            return;
        }
        let instance = client.instance.take();
        *client = ModernConsumer {
            life: client.life + 1,
            alive: true,
            instance,
            ..ModernConsumer::default()
        };
    }

    fn stop(&mut self, client: usize) {
        let client = &mut self.clients[client];
        (client.owned, client.told) = Default::default();
        (client.alive, client.epoch) = (false, 0);
    }

    fn leave(&mut self, client: usize, for_a_while: bool) {
        let id = self.id(client);
        let is_in = self.clients[client].epoch > 0;
        let instance = self.clients[client].instance.clone();
        self.stop(client);
        let epoch = if for_a_while && instance.is_some() { -2 } else { -1 };
        if is_in {
            let request = Heartbeat { instance_id: instance.as_deref(), ..staying(&id, epoch) };
            // The request to leave is refused if the member was removed meanwhile.
            let _ = self.rig.beat(request);
        }
    }

    fn beat(&mut self, client: usize, lost: bool) {
        let id = self.id(client);
        let state = self.clients[client].clone();
        if !state.alive {
            return;
        }
        let names = if state.wants_all { vec!["a", "b"] } else { vec!["a"] };
        let full = state.epoch == 0 || state.unsure;
        let request = Heartbeat {
            member_epoch: state.epoch,
            instance_id: state.instance.as_deref(),
            owned: (full || state.owned == state.told).then(|| state.owned.clone()),
            rebalance_timeout_ms: full.then_some(20_000),
            subscribed_topic_names: full.then_some(names),
            ..staying(&id, 0)
        };
        let answer = self.rig.beat(request);
        let client = &mut self.clients[client];
        client.unsure = lost || (client.unsure && answer.is_err());
        match answer {
            _ if lost => {}
            Ok(answer) => {
                client.epoch = answer.member_epoch;
                if let Some(assignment) = answer.assignment {
                    client.told = assignment;
                    // The client may use new partitions only after it has released the others.
                    if client.owned.is_subset(&client.told) {
                        client.owned = client.told.clone();
                    }
                }
            }
            // When the client hears that it was removed, it stops at once and joins again.
            Err(_) => {
                (client.owned, client.told) = Default::default();
                client.epoch = 0;
            }
        }
    }

    /// Checks that no two members use the same partition. A client that was removed but hasn't
    /// heard so doesn't count as a member.
    fn check(&self) {
        let mut users: BTreeMap<TopicPartition, String> = BTreeMap::new();
        for number in 0..CLIENTS {
            let id = self.id(number);
            let Some(member) = self.rig.group.state().members().get(&*id) else { continue };
            let client = &self.clients[number];
            for partition in client.owned.plus(&client.told).iter() {
                if let Some(other) = users.insert(*partition, id.clone()) {
                    panic!("{partition:?} is used by {other} and {id}: {member:?}");
                }
            }
            for partition in client.owned.iter() {
                let owner = self.rig.group.state().owner(partition);
                assert_eq!(owner, Some(&*id), "it was told to use {partition:?}");
            }
        }
    }

    /// Lets all running clients continue undisturbed until nothing changes any more.
    fn converge(&mut self) {
        // Enough time passes to notice dead clients. The others send heartbeats all the time.
        for round in 0..40 {
            for client in 0..CLIENTS {
                self.take(&ModernAction::Beat { client, lost: false });
                self.take(&ModernAction::Obey(client));
            }
            self.take(&ModernAction::Wait(if round < 20 { 5 } else { 1 }));
        }
    }

    fn check_converged(&self) {
        let running: Vec<usize> = (0..CLIENTS).filter(|n| self.clients[*n].alive).collect();
        let group = &self.rig.group;
        let anew = super::records::from_snapshot(group.state());
        assert_eq!(group.state().held_bytes(), anew.held_bytes(), "counted anew");
        assert_eq!(group.state().members().len(), running.len());
        if running.is_empty() {
            return;
        }
        assert_eq!(self.rig.state(), GroupState::Stable);
        let b_wanted = self.has_b && running.iter().any(|n| self.clients[*n].wants_all);
        let total = self.partitions as usize + if b_wanted { 4 } else { 0 };
        let shares: Vec<usize> = running.iter().map(|n| self.clients[*n].owned.len()).collect();
        assert_eq!(shares.iter().sum::<usize>(), total, "everything has an owner");
        let alike = running.iter().all(|n| self.clients[*n].wants_all)
            || running.iter().all(|n| !self.clients[*n].wants_all)
            || !b_wanted;
        let least = shares.iter().min().unwrap();
        let most = shares.iter().max().unwrap();
        assert!(!alike || most - least <= 1, "shares are equal: {shares:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 192,
        failure_persistence: None,
        ..Default::default()
    })]

    #[test]
    fn no_partition_has_two_users(steps in prop::collection::vec(step(), 1..120)) {
        let mut world = ModernWorld::new();
        for step in &steps {
            world.take(step);
        }
        world.converge();
        world.check_converged();
    }
}
