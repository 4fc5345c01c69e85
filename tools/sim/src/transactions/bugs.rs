//! The planted bugs of transactions. Each changes what reaches a shard or a client.

use hutong_core::shard::message::ShardMessage;
use hutong_core::transactions::{Envelope, Message};
use hutong_protocol::model::ids::RaftGroupId;

use crate::connection::What;
use crate::lie::Lie;
use crate::transactions::replies::{Answer, Gain, Verdict};
use crate::transactions::requests::{Sender, Step};
use crate::world::World;

/// The confirmation that a coordinator gets for an outcome, which then never reaches the group
/// `to`.
pub fn confirm_unwritten(lie: Lie, to: RaftGroupId, messages: &[u8]) -> Option<ShardMessage> {
    if lie != Lie::ConfirmsUnwritten {
        return None;
    }
    let sent = Envelope::decode_all(messages).next()?.ok()?;
    let Message::Outcome { number, .. } = sent.message else { return None };
    let (group, mut messages) = (sent.from, Vec::new());
    Envelope { from: to, message: Message::Confirm { number }, ..sent }.encode(&mut messages);
    Some(ShardMessage::Transactions { group, messages: messages.into() })
}

/// A node crashes with this connection. It has acknowledged the commits that had reached it,
/// durable or not. In version 1 of the protocol, such an answer has no other content.
pub fn answer_early(world: &mut World, connection: u64) -> Result<(), String> {
    let found = world.connections.get(&connection).filter(|_| world.lie == Lie::DecidesEarly);
    for asked in found.map(|connection| connection.awaiting.clone()).unwrap_or_default() {
        if let What::Transaction(question) = &asked.what
            && let (Step::End { commit: true }, Some(grant)) = (&question.step, question.by.grant)
            && asked.arrived_at.is_some()
            && !question.by.is_modern
        {
            let (correlation, gain) = (asked.correlation, Gain::Grant(grant));
            let answer = Answer { correlation, verdict: Verdict::Done, gain };
            world.check_answer(asked.sent_at, question, &answer)?;
        }
    }
    Ok(())
}

/// Whether a batch counts as stored while it is still held up. The marker then overtakes it.
pub fn skips_wait(world: &World, step: &Step) -> bool {
    world.lie == Lie::MarksTooEarly
        && matches!(step, Step::Produce(batches) if batches[0].sent.first.sequence > 8)
}

/// The epoch with which an EndTxn reaches the node.
pub fn epoch_of_end(world: &World, by: &Sender) -> i16 {
    let is_repeated = by.transaction.is_some_and(|it| world.checks.transactions.has_ended(it));
    let is_forgotten = world.lie == Lie::ForgetsPreviousEpoch && by.is_modern && is_repeated;
    if is_forgotten { i16::MAX } else { by.epoch().1 }
}

/// The last stable offset that a consumer is told.
pub fn stable_offset(lie: Lie, stable: i64, high_watermark: i64) -> i64 {
    stable + i64::from(lie == Lie::StableTooHigh && stable < high_watermark)
}
