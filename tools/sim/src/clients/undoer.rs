//! Deletes the topics of the other clients into the trash, and restores or purges them. Once the
//! faults have stopped, it restores all that are left, so that the audits read them.
//!
//! It looks at the cluster's catalog for what has come of its requests.

use crate::base::{Lie, MS, SECOND};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{TOPIC, alter, delete_by_id, restore};
use crate::kafka::{Topic, What};
use crate::world::World;
use hutong_protocol::kafka::trash_fields::{Deletion, Restore};
use hutong_protocol::model::ids::TopicId;

const TIMEOUT_MS: i32 = 1000;
/// How long the client waits for a response, in nanoseconds.
const RESPONSE_TIMEOUT: u64 = 2 * SECOND;
/// The `hutong.trash.ms` of the topics that may expire within a run.
const SHORT_MS: u64 = 4000;

/// The client that makes mistakes, and undoes them.
#[derive(Debug, Default)]
pub struct Undoer {
    sent_at: u64,
}

/// The ids of the topics that clients use: those that are live, and those in the trash.
fn topics(world: &World) -> (Vec<[u8; 16]>, Vec<[u8; 16]>) {
    let Some(catalog) = world.checks.consensus.placement.catalog() else {
        return Default::default();
    };
    let is_used = |topic: &&Topic| topic.is_usable();
    let used = world.topics.by_name.values().filter(is_used).filter_map(|topic| topic.id);
    used.partition(|id| catalog.trash().get(&TopicId(*id)).is_none())
}

fn delete(world: &mut World, connection: u64, id: [u8; 16]) {
    let is_short = world.random.chance(if world.lie == Lie::ExpiresEarly { 50 } else { 20 });
    let topic = world.topics.by_id_mut(&id).expect("it was chosen among them");
    if is_short {
        topic.trash_ms = Some(SHORT_MS);
        let ms = if world.lie == Lie::ExpiresEarly { SHORT_MS / 10 } else { SHORT_MS };
        let request = alter(TOPIC, &topic.name, &[("hutong.trash.ms", &ms.to_string())]);
        return world.ask(connection, 1, What::Reuse, None, &request);
    }
    topic.trashed_at.get_or_insert(world.now);
    let deletion =
        if world.lie == Lie::PurgesAtDeletion { Deletion::Final } else { Deletion::Usual };
    world.ask(connection, 6, What::Reuse, None, &delete_by_id(id, deletion, TIMEOUT_MS));
}

impl Behaviour for Undoer {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let is_quick = world.plan.is_brief() || !world.is_loaded();
        let again = Ok(Some(world.random.around(if is_quick { 300 * MS } else { SECOND })));
        let (live, trashed) = topics(world);
        if link.waits_until(world, self.sent_at + RESPONSE_TIMEOUT)
            || trashed.is_empty() && !world.is_loaded()
        {
            return again;
        }
        let Some(connection) = link.roam(world, 50) else {
            return again;
        };
        self.sent_at = world.now;
        match if world.is_loaded() { world.random.below(100) } else { 0 } {
            0..40 if !trashed.is_empty() => {
                let id = world.random.pick(&trashed);
                let may_expire = world.topics.by_id(&id).is_some_and(|it| it.trash_ms.is_some());
                if may_expire && world.is_loaded() && world.random.chance(80) {
                    return again;
                }
                let asked = Restore { id: TopicId(id), replaces: None };
                let request = restore(&asked, world.topics.name(&(id, 0)), TIMEOUT_MS);
                world.ask(connection, 7, What::Reuse, None, &request);
            }
            40..43 if !trashed.is_empty() => {
                let id = world.random.pick(&trashed);
                // The other clients can't do without a topic with keys.
                if world.topics.by_id(&id).is_some_and(|topic| topic.keyed.is_none()) {
                    world.give_up_topic(&id);
                    let request = delete_by_id(id, Deletion::Purge, TIMEOUT_MS);
                    world.ask(connection, 6, What::Reuse, None, &request);
                }
            }
            70.. if !live.is_empty() && trashed.len() < 2 => {
                let id = world.random.pick(&live);
                delete(world, connection, id);
            }
            _ => {}
        }
        again
    }
}
