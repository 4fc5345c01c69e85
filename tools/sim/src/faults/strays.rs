//! Loses, repeats and delays the messages between coordinators and participants, and those of
//! moves. The network does that, too, but seldom at the moments that matter.

use crate::base::lie::Lie;
use crate::base::move_lies::{self, Receiver};
use crate::base::{MS, SECOND, ShardAddress, ShardEvent, lie, trash_lies};
use crate::machine::replicas;
use crate::world::World;
use hutong_core::moves;
use hutong_core::replica::Members;
use hutong_core::shard::boundary::gossip::MembersTold;
use hutong_core::shard::input::Input;
use hutong_core::shard::message::ShardMessage;
use hutong_core::transactions::Envelope;
use hutong_protocol::model::ids::ShardId;

/// How many of the messages about moves go astray.
const MOVE_STRAY_PERCENT: u64 = 10;
/// How late a planted bug delivers the reports of loads.
const OLD_LOADS_AGE: u64 = 15 * SECOND;

impl World {
    /// A shard sends a message to another one. Returns whether it fails to arrive in its order.
    pub fn goes_astray(
        &mut self,
        place: ShardAddress,
        to: ShardId,
        message: &ShardMessage,
    ) -> bool {
        let (group, messages) = match message {
            ShardMessage::Transactions { group, messages } => (group, messages),
            ShardMessage::Move { group, message: bytes } => {
                self.trace.event(self.now, &[27], || {
                    format!(
                        "  for group {group}: {:.200}",
                        format!("{:?}", moves::Envelope::decode(bytes))
                    )
                });
                if let Some(message) = move_lies::early_adoption(self.lie, *group, bytes) {
                    self.input(place, Input::FromShard { from: to, message });
                    return true;
                }
                return self.is_delayed(place, to, message, MOVE_STRAY_PERCENT);
            }
            ShardMessage::Report(_) if self.lie == Lie::ReportsOldLoads => {
                self.deliver_after(OLD_LOADS_AGE, place, to, message);
                return true;
            }
            _ => return false,
        };
        self.trace.event(self.now, &[26], || {
            format!("  for group {group}: {:?}", Envelope::decode_all(messages).collect::<Vec<_>>())
        });
        let is_unwritten = self.lie == Lie::ConfirmsUnwritten
            || self.lie == Lie::LosesInheritedMarker
                && replicas(&self.hosts).any(|(_, held)| {
                    held.log.id == *group && move_lies::is_about_inherited(&held.log, messages)
                });
        if is_unwritten && let Some(message) = lie::confirm_unwritten(*group, messages) {
            self.input(place, Input::FromShard { from: to, message });
            return true;
        }
        let percent = self.plan.transactions.map_or(0, |load| load.stray_percent);
        self.is_delayed(place, to, message, percent)
    }

    /// The message as a planted bug lets it reach the shard `to`.
    pub fn falsified(&self, node: usize, to: ShardId, message: ShardMessage) -> ShardMessage {
        let Some(process) = self.hosts[node].node.as_ref().filter(|_| self.lie != Lie::Honest)
        else {
            return message;
        };
        if let ShardMessage::Members { group, told } = &message
            && self.lie.takes_plan_for_members()
        {
            let planned = Members::formed(self.layout().holders(*group).to_vec());
            let members = Members { version: told.members.version, ..planned };
            return ShardMessage::Members { group: *group, told: MembersTold { members, ..*told } };
        }
        let shards = process.shards.len() as u16;
        let catalog = process.shards[usize::from(to.0)].shard.catalog();
        let to = Receiver { shard: to, shards, catalog };
        move_lies::falsified(self.lie, &message, &to)
            .or_else(|| trash_lies::falsified(self.lie, &message, &to))
            .unwrap_or(message)
    }

    /// Delivers a message much later, with a probability of `percent`. Returns whether that is its
    /// only delivery.
    fn is_delayed(
        &mut self,
        place: ShardAddress,
        to: ShardId,
        message: &ShardMessage,
        percent: u64,
    ) -> bool {
        if !self.is_loaded() || !self.random.chance(percent) {
            return false;
        }
        let mean = self.random.pick(&[5 * MS, 100 * MS, SECOND]);
        let delay = self.random.around(mean);
        self.deliver_after(delay, place, to, message);
        self.random.chance(50)
    }

    fn deliver_after(
        &mut self,
        delay: u64,
        place: ShardAddress,
        to: ShardId,
        message: &ShardMessage,
    ) {
        let at = self.now + delay;
        let number = self.strays.len();
        self.strays.push((ShardId(place.shard), message.clone()));
        self.schedule(at, ShardAddress { shard: to.0, ..place }, ShardEvent::Stray { number });
    }

    /// Such a message arrives after all.
    pub fn deliver_stray(&mut self, place: ShardAddress, number: usize) {
        let (from, message) = self.strays[number].clone();
        self.input(place, Input::FromShard { from, message });
    }
}
