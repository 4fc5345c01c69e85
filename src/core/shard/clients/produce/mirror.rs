//! The Produce requests of a mirror, whose batches keep their offsets.

use kafka_protocol::messages::ApiKey;

use super::Produce;
use crate::journal::page::Page;
use crate::metadata::Topic;
use crate::shard::log::outcome::ProduceOutcome::{self, Refused};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::{self, MIRROR_ACKS};

impl<P: Page> Produce<'_, P> {
    /// Checks what a client that may write has sent to a mirror topic.
    #[cold]
    pub(super) fn check_mirrored(
        &self,
        topic: &Topic,
        acks: i16,
        excerpt: &[u8],
    ) -> Result<(), ProduceOutcome> {
        if acks != MIRROR_ACKS {
            let why = "this topic is a mirror: 'hutong mirror promote' opens it to producers";
            return Err(Refused(ErrorCode::POLICY_VIOLATION, why));
        }
        // A mirror goes past the topic's rules, so it needs the right to change them.
        let rights = self.sessions.rights_of_writer(self.catalog).for_api(ApiKey::AlterConfigs);
        let denied = |code| Refused(code, "a mirror needs ALTER_CONFIGS on the topic");
        rights.topic(&topic.name).map_err(denied)?;
        mirror::check(excerpt).map_err(|why| Refused(ErrorCode::INVALID_RECORD, why))
    }
}
