//! Reads the committed offsets of every consumer group, after all commits have ended.

use std::collections::{BTreeMap, VecDeque};

use crate::base::{MS, PartitionId, ShardAddress};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{fetch_offsets, find_coordinator};
use crate::kafka::Reply;
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;

/// An auditor of offsets.
#[derive(Debug)]
pub struct OffsetAuditor {
    todo: VecDeque<(String, Vec<PartitionId>)>,
    coordinator: Option<ShardAddress>,
}

impl OffsetAuditor {
    /// An auditor for these partitions, by group.
    pub fn new(committed: BTreeMap<String, Vec<PartitionId>>) -> OffsetAuditor {
        OffsetAuditor { todo: committed.into_iter().collect(), coordinator: None }
    }
}

impl Behaviour for OffsetAuditor {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let again = Ok(Some(20 * MS));
        if link.is_waiting(world) {
            return again;
        }
        let Some((group, partitions)) = self.todo.front() else { return Ok(None) };
        let place = self.coordinator.unwrap_or_else(|| world.random_place());
        let Some(id) = link.follow(world, place) else {
            self.coordinator = None;
            return again;
        };
        match self.coordinator {
            None => find_coordinator(world, id, group),
            Some(_) => fetch_offsets(world, id, group, partitions),
        }
        again
    }

    /// The offsets are checked where the response is decoded.
    fn told(&mut self, _: &mut World, reply: Reply) {
        match reply {
            Reply::Coordinator(place) => self.coordinator = place,
            Reply::Told { code: ErrorCode::NONE } => {
                self.todo.pop_front();
                self.coordinator = None;
            }
            _ => self.coordinator = None,
        }
    }

    fn disconnected(&mut self) {
        self.coordinator = None;
    }

    fn is_done(&self) -> bool {
        self.todo.is_empty()
    }
}
