//! Loses, repeats and delays the messages between coordinators and participants. The network does
//! that, too, but seldom at the moments that matter.

use hutong_core::shard::input::Input;
use hutong_core::shard::message::ShardMessage;
use hutong_core::transactions::Envelope;
use hutong_protocol::model::ids::ShardId;

use crate::events::Event;
use crate::host::Place;
use crate::plan::{MS, SECOND};
use crate::transactions::bugs;
use crate::world::World;

impl World {
    /// A shard sends a message to another one. Returns whether it fails to arrive in its order.
    pub(crate) fn goes_astray(
        &mut self,
        place: Place,
        to: ShardId,
        message: &ShardMessage,
    ) -> bool {
        let ShardMessage::Transactions { group, messages } = message else { return false };
        self.trace.event(self.now, &[26], || {
            format!("  for group {group}: {:?}", Envelope::decode_all(messages).collect::<Vec<_>>())
        });
        if let Some(message) = bugs::confirm_unwritten(self.lie, *group, messages) {
            self.input(place, Input::FromShard { from: to, message });
            return true;
        }
        let percent = self.plan.transactions.map_or(0, |load| load.stray_percent);
        if !self.is_loaded() || !self.random.chance(percent) {
            return false;
        }
        let (node, mean) = (place.node, self.random.pick(&[5 * MS, 100 * MS, SECOND]));
        let event = Event::Stray {
            node,
            life: self.hosts[node].life,
            shard: to.0,
            number: self.strays.len(),
        };
        self.strays.push((ShardId(place.shard), message.clone()));
        self.events.push(self.now + self.random.around(mean), event);
        self.random.chance(50)
    }

    /// Such a message arrives after all.
    pub(crate) fn deliver_stray(&mut self, place: Place, number: usize) {
        let (from, message) = self.strays[number].clone();
        self.input(place, Input::FromShard { from, message });
    }
}
