//! An operator: adds and removes nodes and groups, and raises the cluster's level. Like `hutong
//! cluster`, it sends each request of the peer protocol on a separate connection.

use crate::base::{MS, SECOND};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::kafka::{Reply, What};
use crate::machine::access::FIRST_LISTENER;
use crate::world::World;
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::admin_call::{AdminCall, Change};
use hutong_protocol::duplex::{FrameKind, Serial, put};
use hutong_protocol::security::names::TlsPeer;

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
    /// The request that follows once the hello on this connection is answered.
    unsent: Option<(u64, AdminCall)>,
}

impl Behaviour for Operator {
    /// Changes that have begun are completed even after the faults have stopped.
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let again = Ok(Some(world.random.around(100 * MS)));
        if self.waiting_since.is_some_and(|since| world.now < since + PATIENCE) {
            return again;
        }
        link.hang_up(world);
        (self.waiting_since, self.unsent) = (None, None);
        let (place, call) = match world.next_rise() {
            Some(rise) => rise,
            None if !world.plan.has_changes() && world.is_loaded() => return again,
            None if world.is_loaded() && world.now < self.next_at => return again,
            None => {
                let Some(change) = world.next_change() else { return again };
                (world.random_place(), AdminCall::Change(change))
            }
        };
        // A shard that starts doesn't know the rights of users yet. It only trusts a node.
        link.connection = match world.running(place).is_some_and(|shard| shard.ready) {
            true => world.connect(link.client, place),
            false => world.connect_as(link.client, place, FIRST_LISTENER, TlsPeer::Node),
        };
        let Some(id) = link.connection else { return again };
        self.waiting_since = Some(world.now);
        if let AdminCall::Change(Change::Add { node, .. }) = &call {
            world.prepare(node.0 as usize);
        }
        world.trace.event(world.now, &[21, id], || format!("{place:?} is asked for {call:?}"));
        let mut hello = Vec::new();
        Request::Hello(Hello::of_admin_client("")).encode(&mut hello);
        ask(world, id, 0, What::Hello, &hello);
        self.unsent = Some((id, call));
        again
    }

    /// The change was made or refused.
    fn told(&mut self, world: &mut World, reply: Reply) {
        // Only the answer to the hello comes as a frame.
        if matches!(reply, Reply::Frame(_)) {
            if let Some((id, call)) = self.unsent.take() {
                let asked = call.encode();
                let what = match call {
                    AdminCall::Change(change) => What::Change(change),
                    _ => What::Raise,
                };
                ask(world, id, 1, what, &asked);
            }
            return;
        }
        self.waiting_since = None;
        if world.plan.has_changes() {
            self.next_at = world.now + world.random.around(world.plan.change_every);
        }
    }

    /// It finds out by itself whether the change was made.
    fn disconnected(&mut self) {
        (self.waiting_since, self.unsent) = (None, None);
    }
}

/// Sends the request with this number on a connection.
fn ask(world: &mut World, connection: u64, serial: u32, what: What, payload: &[u8]) {
    let mut frame = Vec::new();
    put(&mut frame, FrameKind::Request, Serial::new(serial), payload);
    world.ask_frame(connection, FIRST_ANSWER + serial as i32, 0, what, None, frame.into());
}
