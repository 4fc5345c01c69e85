//! Carries requests, checks and their results between a shard and the threads for schemas.

use slab::Slab;

use super::Schemas;
use super::checkers::VerdictReceiver;
use crate::mail::Mailbox;
use hutong_core::shard::boundary::schemas::{
    LogAnswer, LogRequest, SchemaInput, SchemaOutput, SchemaVerdict, UncheckedBatch,
};
use hutong_core::shard::input::Input;
use hutong_protocol::model::ids::RaftGroupId;

/// A message about schemas for a shard.
#[derive(Debug)]
pub enum SchemaMail {
    /// Start the thread that follows the registry's topic.
    Follow,
    /// Check a batch for a caller. The shard only starts the threads for that.
    Try {
        batch: UncheckedBatch,
        reply: flume::Sender<Vec<SchemaVerdict>>,
    },
    /// A request for the leader of a group.
    Ask {
        group: RaftGroupId,
        request: LogRequest,
        reply: flume::Sender<LogAnswer>,
    },
    Checked {
        number: u64,
        verdicts: Vec<SchemaVerdict>,
    },
}

/// A shard's end of the node's schemas.
#[derive(Debug)]
pub(crate) struct ShardSchemas {
    schemas: Schemas,
    /// Where the answers go, by the numbers of their requests.
    replies: Slab<flume::Sender<LogAnswer>>,
}

impl ShardSchemas {
    pub fn new(schemas: Schemas) -> ShardSchemas {
        ShardSchemas { schemas, replies: Slab::new() }
    }

    /// The input for the core that a message stands for, if there is one.
    pub fn receive(&mut self, mail: SchemaMail) -> Option<Input> {
        let input = match mail {
            SchemaMail::Follow => {
                self.schemas.spawn_follower();
                return None;
            }
            SchemaMail::Try { batch, reply } => {
                self.schemas.check(vec![batch], VerdictReceiver::Trial(reply));
                return None;
            }
            // The asker has given up, so an append would come as a surprise.
            SchemaMail::Ask { reply, .. } if reply.is_disconnected() => return None,
            SchemaMail::Ask { group, request, reply } => {
                SchemaInput::Ask { number: self.replies.insert(reply) as u64, group, request }
            }
            SchemaMail::Checked { number, verdicts } => SchemaInput::Checked { number, verdicts },
        };
        Some(Input::Schemas(Box::new(input)))
    }

    /// Carries out an output of the core. `mailbox` is that of its shard.
    pub fn perform(&mut self, output: SchemaOutput, mailbox: Mailbox) {
        match output {
            SchemaOutput::Answer { number, answer } => {
                _ = self.replies.remove(number as usize).try_send(answer);
            }
            SchemaOutput::Check { number, batches } => {
                self.schemas.check(batches, VerdictReceiver::Shard { number, mailbox })
            }
        }
    }
}
