//! The Produce requests of a mirror, whose batches keep their offsets.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use super::{Produce, Taken};
use crate::metadata::Topic;
use crate::shard::boundary::request_ids::RequestId;
use crate::shard::log::outcome::ProduceOutcome::{self, Refused};
use hutong_protocol::kafka::decode_error::DecodeError;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::mirror;
use hutong_protocol::kafka::produce::ProduceRequest;
use hutong_protocol::model::time::Now;

/// The error for an ordinary producer that writes to a mirrored topic.
pub(super) const IS_MIRROR: ProduceOutcome = Refused(
    ErrorCode::POLICY_VIOLATION,
    "this topic is a mirror, or is being restored: 'hutong mirror promote' opens a mirror to \
     producers, and 'hutong topic restore' finishes a restore",
);
/// The error for a mirror that writes to a topic that isn't mirrored.
pub(super) const IS_OPEN: ProduceOutcome =
    Refused(ErrorCode::INVALID_REQUIRED_ACKS, "this topic is no mirror, so acks must be -1 to 5");

impl Produce<'_> {
    /// Queues or refuses each copied range of batches in a mirror's request.
    #[cold]
    #[inline(never)]
    pub(super) fn on_mirror(
        &mut self,
        now: Now,
        id: RequestId,
        header: RequestHeader,
        frame: &Bytes,
    ) -> Result<Taken, DecodeError> {
        let request = ProduceRequest::decode(&header, frame)?;
        match request.by_id {
            true => self.multi::<false, true, true>(now, id, header, &request, frame, None)?,
            false => self.multi::<false, false, true>(now, id, header, &request, frame, None)?,
        }
        Ok(Taken::Done)
    }

    /// Checks a copied range of batches for a mirrored topic. The client's right to write was
    /// checked already.
    pub(super) fn check_mirrored(
        &self,
        topic: &Topic,
        copied_range: &[u8],
    ) -> Result<(), ProduceOutcome> {
        // A mirror bypasses the topic's rules for records, so it needs the right to change these
        // rules.
        let rights = self.sessions.rights_of_writer(self.catalog).for_api(ApiKey::AlterConfigs);
        let denied = |code| Refused(code, "a mirror needs ALTER_CONFIGS on the topic");
        rights.topic(&topic.name).map_err(denied)?;
        mirror::check(copied_range).map_err(|why| Refused(ErrorCode::INVALID_RECORD, why))
    }
}
