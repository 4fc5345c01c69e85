//! Sends requests about the registry's topic to the shards, which pass them on to the leaders.

use std::time::{Duration, Instant};

use super::{Failure, SchemaMail};
use crate::mail::{Mailbox, ShardMail};
use hutong_core::shard::boundary::schemas::{LogAnswer, LogRequest, RegistryTopic};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, shard_of_group};
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;

/// The time between two attempts of a request.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The mailboxes of the node's shards.
#[derive(Debug)]
pub(super) struct ShardMailboxes {
    shards: Vec<Mailbox>,
}

impl ShardMailboxes {
    pub fn new(shards: Vec<Mailbox>) -> ShardMailboxes {
        ShardMailboxes { shards }
    }

    pub fn shard_count(&self) -> usize {
        self.shards.len()
    }

    pub fn tell_first_shard(&self, mail: ShardMail) {
        // A shard that no longer receives messages has stopped.
        let _ = self.shards[0].unbounded_send(mail);
    }

    /// Makes one attempt of a request to the leader of a group.
    pub fn ask(&self, group: RaftGroupId, request: LogRequest, until: Instant) -> LogAnswer {
        let shard = shard_of_group(group, self.shards.len() as u16);
        let (reply, answer) = flume::bounded(1);
        let mail = ShardMail::Schemas(Box::new(SchemaMail::Ask { group, request, reply }));
        let _ = self.shards[usize::from(shard.0)].unbounded_send(mail);
        let late = |_| LogAnswer::Retry(format!("the leader of Raft group {group} doesn't answer"));
        answer.recv_deadline(until).unwrap_or_else(late)
    }

    /// The topic as the leader of the catalog knows it. With `create`, a missing one is made.
    pub fn find(&self, create: bool, until: Instant) -> Result<Option<RegistryTopic>, Failure> {
        loop {
            match self.ask(CATALOG_GROUP, LogRequest::Find { create }, until) {
                LogAnswer::Found(topic) => return Ok(topic),
                answer => pause_after(answer, until)?,
            }
        }
    }

    /// Waits after an attempt that has failed with `answer`, and looks whether the topic has moved
    /// or is gone. If the catalog has no leader, the topic is taken to be where it was.
    pub fn find_again(
        &self,
        topic: RegistryTopic,
        answer: LogAnswer,
        until: Instant,
    ) -> Result<Option<RegistryTopic>, Failure> {
        pause_after(answer, until)?;
        Ok(match self.ask(CATALOG_GROUP, LogRequest::Find { create: false }, until) {
            LogAnswer::Found(found) => found,
            _ => Some(topic),
        })
    }
}

/// Waits for the next attempt of a request that has got an unwanted answer.
///
/// # Errors
/// If that answer is final, or no time is left.
pub(super) fn pause_after(answer: LogAnswer, until: Instant) -> Result<(), Failure> {
    let why = match answer {
        LogAnswer::Refused(why) => return Err(Failure::Refused(why)),
        LogAnswer::NoSpace => {
            return Err(Failure::NoSpace(format!(
                "topic {SCHEMAS_TOPIC} can't be written, since a node's disk is full: free some \
                 space. 'hutong cluster status' names the node"
            )));
        }
        LogAnswer::Retry(why) => why,
        _ => "its leader makes no progress".into(),
    };
    if until <= Instant::now() + RETRY_PAUSE {
        return Err(unavailable(&why));
    }
    std::thread::sleep(RETRY_PAUSE);
    Ok(())
}

/// The failure of a request that nobody has answered, for this reason.
pub(super) fn unavailable(why: &str) -> Failure {
    Failure::Unavailable(format!(
        "topic {SCHEMAS_TOPIC} isn't available, since {why}: try again, and see 'hutong cluster \
         status'"
    ))
}
