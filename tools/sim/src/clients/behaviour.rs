//! What all clients have in common: the calls that they get, and their connection.

use std::any::Any;
use std::fmt::Debug;

use crate::base::{PartitionId, ShardAddress};
use crate::kafka::{Connection, Reply};
use crate::world::World;

/// The time until a client's next step. `None` if it takes no more steps.
pub type Next = Result<Option<u64>, String>;

/// What a kind of client does.
pub trait Behaviour: Any + Debug {
    /// Takes the next step.
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next;

    /// A response has arrived.
    fn told(&mut self, _: &mut World, _: Reply) {}

    /// Its connection was closed from outside, so the missing responses won't arrive.
    fn disconnected(&mut self) {}

    /// Whether no audit has to wait for it.
    fn is_done(&self) -> bool {
        true
    }
}

/// A client's end of its connection. It has one at a time.
#[derive(Debug)]
pub struct Link {
    pub client: usize,
    pub connection: Option<u64>,
}

impl Link {
    fn open<'a>(&self, world: &'a World) -> Option<&'a Connection> {
        world.connections.get(&self.connection?)
    }

    /// The shard that it is connected to.
    pub fn place(&self, world: &World) -> Option<ShardAddress> {
        self.open(world).map(|connection| connection.place)
    }

    /// Whether a response is still to come.
    pub fn is_waiting(&self, world: &World) -> bool {
        self.open(world).is_some_and(Connection::is_waiting)
    }

    /// Whether the client is still waiting for a response. Once `deadline` has passed, it hangs up
    /// instead.
    pub fn waits_until(&mut self, world: &mut World, deadline: u64) -> bool {
        if world.now > deadline && self.is_waiting(world) {
            self.hang_up(world);
        }
        self.is_waiting(world)
    }

    /// Closes the connection, if there is one.
    pub fn hang_up(&mut self, world: &mut World) {
        if let Some(id) = self.connection.take() {
            world.disconnect(id);
        }
    }

    /// Returns the connection. Without one, it tries to connect to this shard.
    pub fn connect(&mut self, world: &mut World, place: ShardAddress) -> Option<u64> {
        self.connection = self.connection.or_else(|| world.connect(self.client, place));
        self.connection
    }

    /// Returns a connection to this shard and no other, if it accepts one.
    pub fn follow(&mut self, world: &mut World, place: ShardAddress) -> Option<u64> {
        if self.place(world) != Some(place) {
            self.hang_up(world);
        }
        self.connect(world, place)
    }

    /// Returns a connection to a partition's leader, if that is known and accepts one.
    pub fn follow_leader(&mut self, world: &mut World, partition: &PartitionId) -> Option<u64> {
        let leader = world.topics.leader(partition)?;
        self.follow(world, leader)
    }

    /// Returns a connection to any shard. With a probability of `percent`, it is a new one.
    pub fn roam(&mut self, world: &mut World, percent: u64) -> Option<u64> {
        if world.random.chance(percent) {
            self.hang_up(world);
        }
        let place = self.place(world).unwrap_or_else(|| world.random_place());
        self.connect(world, place)
    }
}
