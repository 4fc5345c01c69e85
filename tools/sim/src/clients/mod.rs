//! The load: clients that send requests, wait for responses, and reconnect when they lose their
//! connection.
//!
//! `behaviour` has what they have in common, and `requests` the requests that several of them send.
//! Each other file or folder is a kind of client: `admin`, `operator`, `warden`, `producer`,
//! `application`, `consumer`, `member`, `keyed`, `transactions`, `shares`, `mirror`, `vandal`,
//! `auditor`, `offset_auditor`, `grower`, `mover`, `prober`, `steward`, `tenant`, `undoer` and
//! `swapper`.

mod admin;
mod application;
mod auditor;
pub mod behaviour;
mod consumer;
mod grower;
mod keyed;
pub mod member;
mod mirror;
mod mover;
mod offset_auditor;
pub mod operator;
mod prober;
mod producer;
mod registrar;
mod requests;
mod shares;
mod steward;
mod swapper;
mod tenant;
pub mod transactions;
mod undoer;
mod vandal;
mod warden;

use std::any::Any;

use crate::base::{Event, Fault, MS};
use crate::checkers::access::Fact;
use crate::clients::admin::Admin;
use crate::clients::application::Application;
use crate::clients::auditor::Auditor;
use crate::clients::behaviour::{Behaviour, Link};
use crate::clients::consumer::Consumer;
use crate::clients::grower::Grower;
use crate::clients::keyed::{Reader, Writer};
use crate::clients::member::Member;
use crate::clients::mirror::{Mirror, Owner};
use crate::clients::mover::Mover;
use crate::clients::offset_auditor::OffsetAuditor;
use crate::clients::operator::Operator;
use crate::clients::prober::Prober;
use crate::clients::producer::Producer;
use crate::clients::registrar::Registrar;
use crate::clients::shares::{Subscriber, Worker};
use crate::clients::steward::Steward;
use crate::clients::swapper::Swapper;
use crate::clients::tenant::Tenant;
use crate::clients::transactions::{Job, Transactor};
use crate::clients::undoer::Undoer;
use crate::clients::vandal::Vandal;
use crate::clients::warden::Warden;
use crate::kafka::shares::ShareGroup;
use crate::machine::access::{FIRST_PASSWORD, FIRST_USER};
use crate::world::World;
use hutong_core::shard::input::Input;
use hutong_protocol::model::ids::ConnectionId;

/// A client.
#[derive(Debug)]
pub struct Client {
    pub link: Link,
    pub behaviour: Box<dyn Behaviour>,
}

impl Client {
    /// The client, if it is of this kind.
    pub fn as_kind<T: Behaviour>(&self) -> Option<&T> {
        (&*self.behaviour as &dyn Any).downcast_ref()
    }
}

/// All clients, by their numbers. One that is taken out hears nothing until it is put back.
#[derive(Debug, Default)]
pub struct Clients(Vec<Option<Client>>);

impl Clients {
    /// Adds the clients that most runs have.
    pub fn begin(&mut self, world: &mut World) {
        self.add(Admin::default(), world);
        for number in 0..world.plan.producers {
            self.add(Producer::new(number, world), world);
        }
        for number in 0..world.plan.applications.count {
            self.add(Application::new(number, &mut world.random), world);
        }
        for _ in 0..world.plan.consumers {
            self.add(Consumer::new(false, world), world);
        }
        if world.random.chance(30) {
            self.add(Vandal, world);
        }
        // A pin may keep a group's replicas in one rack, until it ends and an operator balances.
        let may_crowd_racks = world.plan.moves_partitions && !world.plan.racks.is_empty();
        if world.plan.has_changes() || world.releases.may_rise() || may_crowd_racks {
            self.add(Operator::default(), world);
        }
        for group in 0..world.plan.consumer_groups {
            for number in 0..world.random.between(1, 4) as u32 {
                self.add(Member::new(group, number, &mut world.random), world);
            }
        }
        for group in 0..world.plan.modern_groups {
            for number in 0..world.random.between(1, 4) as u32 {
                self.add(Member::modern(group, number, &mut world.random), world);
            }
        }
        for group in 0..world.plan.mixed_groups {
            let keeps = world.random.chance(50);
            for number in 0..world.random.between(2, 4) as u32 {
                self.add(Member::mixed(group, number, keeps, &mut world.random), world);
            }
        }
        if world.plan.consumer_groups > 0 {
            self.add(Member::solo(0, &mut world.random), world);
            self.add(Grower::default(), world);
        }
        if world.plan.secured {
            world.checks.access.sent(Fact::Password(FIRST_USER), FIRST_PASSWORD);
            self.add(Warden::default(), world);
        }
    }

    /// Adds the clients of compacted topics.
    pub fn begin_settling(&mut self, world: &mut World) {
        for _ in 0..world.plan.settling.topics {
            self.add(Writer::new(&mut world.random), world);
            self.add(Reader::default(), world);
        }
    }

    /// Adds the clients of a run with transactions.
    pub fn begin_transactions(&mut self, world: &mut World) {
        let Some(load) = world.plan.transactions else { return };
        let is_modern = world.random.chance(50);
        // Two producers with the same id fence each other.
        let rival = world.random.chance(60).then_some(0);
        for (number, id) in (0..).zip((0..load.ids).chain(rival)) {
            let member = load.has_members.then_some(self.0.len());
            if load.has_members {
                self.add(Member::transforming(number, is_modern, &mut world.random), world);
            }
            self.add(Transactor::new(world, self.0.len(), id, Job::Load { member }), world);
        }
        self.add(Consumer::new(true, world), world);
        self.add(Reader::committed(), world);
    }

    /// Adds the clients of share groups.
    pub fn begin_queues(&mut self, world: &mut World) {
        for number in 0..world.plan.share_groups {
            let group = ShareGroup::new(number, &mut world.random);
            world.checks.shares.groups.push(group);
            world.checks.consensus.ledger.has_letters = true;
            self.add(Subscriber::new(group), world);
            for _ in 0..world.random.between(2, 5) {
                self.add(Worker::new(group), world);
            }
        }
    }

    /// Adds the clients of a run with faults that last.
    pub fn begin_lasting(&mut self, world: &mut World) {
        self.add(Prober::default(), world);
        self.add(Steward::default(), world);
        self.add(Tenant::default(), world);
    }

    /// Adds the clients of a mirror topic.
    pub fn begin_mirror(&mut self, world: &mut World) {
        world.checks.consensus.ledger.has_gaps = true;
        self.add(Owner::default(), world);
        self.add(Reader::default(), world);
        for _ in 0..world.random.between(1, 2) {
            self.add(Mirror::default(), world);
        }
    }

    /// Adds the operator who moves partitions.
    pub fn begin_moves(&mut self, world: &mut World) {
        self.add(Mover::new(&mut world.random), world);
    }

    /// Adds the clients that delete topics into the trash, and bring them back.
    pub fn begin_trash(&mut self, world: &mut World) {
        world.checks.trash.is_on = true;
        self.add(Undoer::default(), world);
        self.add(Swapper::default(), world);
    }

    /// Adds the schema registries, and lets the administrator ask for checks.
    pub fn begin_schemas(&mut self, world: &mut World) {
        world.checks.schemas.is_on = true;
        for _ in 0..3 {
            self.add(Registrar::default(), world);
        }
    }

    /// The faults have stopped. Each transactional id must be able to commit again.
    pub fn probe_transactions(&mut self, world: &mut World) {
        for id in 0..world.plan.transactions.map_or(0, |load| load.ids) {
            self.add(Transactor::new(world, self.0.len(), id, Job::Probe), world);
        }
    }

    /// Adds clients that read all records, offsets and rights.
    pub fn audit(&mut self, world: &mut World, round: u32) {
        self.add(Auditor::new(round), world);
        self.add(OffsetAuditor::new(world.checks.groups.places()), world);
        if world.plan.settling.topics > 0 || world.checks.mirror.partition.is_some() {
            self.add(Reader::default().auditing(world), world);
        }
        if world.plan.transactions.is_some() {
            self.add(Reader::committed().auditing(world), world);
            self.add(Transactor::new(world, self.0.len(), 0, Job::Audit), world);
        }
        if world.plan.secured {
            self.add(Warden::auditing(world), world);
        }
    }

    fn add(&mut self, behaviour: impl Behaviour, world: &mut World) {
        let client = self.0.len();
        let link = Link { client, connection: None };
        self.0.push(Some(Client { link, behaviour: Box::new(behaviour) }));
        world.events.push(world.now + world.random.below(50 * MS), Event::Client { client });
    }

    /// All clients of a kind.
    pub fn all<T: Behaviour>(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flatten().filter_map(Client::as_kind)
    }

    /// Whether no audit has to wait for any of them.
    pub fn are_done(&self) -> bool {
        self.0.iter().flatten().all(|client| client.behaviour.is_done())
    }

    /// Takes a client out for one call. A transactional producer learns what its member owns.
    pub fn take(&mut self, number: usize) -> Option<Client> {
        let mut client = self.0[number].take()?;
        let behaviour: &mut dyn Any = &mut *client.behaviour;
        if let Some(transactor) = behaviour.downcast_mut::<Transactor>() {
            let member = transactor.member().and_then(|member| self.0[member].as_ref());
            transactor.assigned = member.and_then(Client::as_kind).and_then(Member::assignment);
        }
        Some(client)
    }

    /// Puts a client back after its call.
    pub fn put_back(&mut self, client: Client) {
        let number = client.link.client;
        self.0[number] = Some(client);
    }

    /// Data that was sent together reaches the client.
    pub fn deliver_response(&mut self, world: &mut World, id: u64) {
        self.hand_over(world, id);
        if world
            .connections
            .get(&id)
            .is_some_and(|connection| connection.closing && connection.to_client.is_empty())
        {
            self.disconnect(world, id);
        }
    }

    /// Tells a client the replies in the next data that its node has sent.
    pub fn hand_over(&mut self, world: &mut World, id: u64) {
        while let Some(connection) = world.connections.get_mut(&id)
            && let Some((reply, bytes)) = connection.to_client.pop_front()
        {
            let number = connection.client;
            let place = connection.place;
            let Some(reply) = reply else {
                return world.input(place, Input::Sent { connection: ConnectionId(id), bytes });
            };
            if let Some(mut client) = self.take(number) {
                client.behaviour.told(world, reply);
                self.put_back(client);
            }
        }
    }

    /// Closes a random connection, as a fault.
    pub fn disconnect_someone(&mut self, world: &mut World) {
        world.after(world.plan.disconnect_every, Event::Fault(Fault::Disconnect));
        let ids: Vec<u64> = world.connections.keys().copied().collect();
        if !ids.is_empty() {
            let id = world.random.pick(&ids);
            self.disconnect(world, id);
        }
    }

    fn disconnect(&mut self, world: &mut World, id: u64) {
        self.disconnected(world.connections[&id].client, id);
        world.disconnect(id);
    }

    /// Tells a client that this connection is closed.
    pub fn disconnected(&mut self, number: usize, id: u64) {
        if let Some(client) =
            self.0[number].as_mut().filter(|client| client.link.connection == Some(id))
        {
            client.link.connection = None;
            client.behaviour.disconnected();
        }
    }
}
