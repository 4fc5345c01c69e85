//! Lets an automatic backup ask the shards of its own process, without a connection or a login.

use std::time::Duration;

use anyhow::{Context, Result};

use crate::backup::source::answer;
use crate::bucket::requests::tell;
use crate::disk::budget::{DiskShare, DiskUser};
use crate::mail::{ShardMail, ShardQuestion};
use crate::metrics::NodeFacts;
use hutong_core::shard::boundary::bucket::BucketEvent;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_core::shard::report::bucket::BucketFacts;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A shard of this process, which other threads ask through its mailbox.
pub(crate) struct OwnShard {
    node: NodeFacts,
    shard: usize,
}

impl OwnShard {
    pub fn of(node: &NodeFacts, shard: usize) -> OwnShard {
        OwnShard { node: node.clone(), shard }
    }

    fn ask<T>(&self, question: impl FnOnce(flume::Sender<T>) -> ShardQuestion) -> Result<T> {
        let (reply, answer) = flume::bounded(1);
        let _ = self.node.shards[self.shard].unbounded_send(ShardMail::Ask(question(reply)));
        answer.recv_timeout(TIMEOUT).with_context(|| format!("shard {} doesn't answer", self.shard))
    }

    pub fn facts(&self) -> Result<BucketFacts> {
        self.ask(ShardQuestion::Bucket)?.context("this node is starting")
    }

    pub fn admin_call(&self, call: &AdminCall) -> Result<Vec<u8>> {
        if let AdminCall::Files { group, question } = *call {
            let share = DiskShare::new(&self.node.disk, DiskUser::Backups);
            return answer(&self.node.data_dir, group, question, share);
        }
        // A backup's request goes to the shard twice: the first message lets the shard act on it,
        // and the second fetches the answer. A shard only answers a question after it has handled
        // the messages that came before it.
        tell(&self.node.shards[self.shard], BucketEvent::AdminCall(call.encode()));
        self.ask(|reply| ShardQuestion::Backup(call.clone(), reply))
    }
}
