//! An operator: adds and removes nodes and groups, and raises the cluster's level. Like `hutong
//! cluster`, it sends each request of the peer protocol on a separate connection.

use hutong_core::shard::peers::visit::{Change, Visit};
use hutong_protocol::duplex::{Kind, Serial, put};
use hutong_protocol::security::names::TlsPeer;

use crate::access::FIRST_LISTENER;
use crate::connection::{Asked, What};
use crate::plan::{MS, SECOND};
use crate::world::World;

/// How long it waits for a response.
const PATIENCE: u64 = 5 * SECOND;
/// The number of the answer to a connection's first request: the request's own number, which is 0,
/// and the bit that marks an answer.
const FIRST_ANSWER: i32 = i32::MIN;

/// The operator.
#[derive(Debug, Default)]
pub struct Operator {
    waiting_since: Option<u64>,
    next_at: u64,
}

impl Operator {
    /// Its connection was closed. It finds out by itself whether the change was made.
    pub fn disconnected(&mut self) {
        self.waiting_since = None;
    }

    /// A response has arrived, so the change was made or refused.
    pub fn told(&mut self, world: &mut World) {
        self.waiting_since = None;
        if world.plan.has_changes() {
            self.next_at = world.now + world.random.around(world.plan.change_every);
        }
    }

    /// Takes the next step, and returns when to call this again. Changes that have begun are
    /// completed even after the faults have stopped.
    ///
    /// # Errors
    /// The broken rule.
    pub fn step(
        &mut self,
        world: &mut World,
        connection: &mut Option<u64>,
        number: usize,
    ) -> Result<Option<u64>, String> {
        world.turn_off_forgotten()?;
        let again = Ok(Some(world.random.around(100 * MS)));
        if self.waiting_since.is_some_and(|since| world.now < since + PATIENCE) {
            return again;
        }
        if let Some(id) = connection.take() {
            world.disconnect(id);
            self.waiting_since = None;
        }
        let (place, visit) = match world.next_rise() {
            Some(rise) => rise,
            None if !world.plan.has_changes() => return again,
            None if world.is_loaded() && world.now < self.next_at => return again,
            None => {
                let Some(change) = world.next_change() else { return again };
                (world.random_place(), Visit::Change(change))
            }
        };
        // A shard that starts doesn't know the rights of users yet. It only trusts a node.
        *connection = match world.running(place).is_some_and(|shard| shard.ready) {
            true => world.connect(number, place),
            false => world.connect_as(number, place, FIRST_LISTENER, TlsPeer::Node),
        };
        let Some(id) = *connection else { return again };
        self.waiting_since = Some(world.now);
        if let Visit::Change(Change::Add { node, .. }) = &visit {
            world.prepare(node.0 as usize);
        }
        world.trace.event(world.now, &[21, id], || format!("{place:?} is asked for {visit:?}"));
        let mut frame = Vec::new();
        put(&mut frame, Kind::Request, Serial::default(), &visit.encode());
        let asked = Asked {
            correlation: FIRST_ANSWER,
            version: 0,
            what: match visit {
                Visit::Change(change) => What::Change(change),
                _ => What::Raise,
            },
            sent_at: world.now,
            timeout: None,
            arrived_at: None,
            answer_by: None,
        };
        world.ask_frame(id, asked, frame.into());
        again
    }
}
