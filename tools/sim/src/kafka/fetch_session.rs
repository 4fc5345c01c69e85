//! A consumer's side of a fetch session (KIP-227).
//!
//! The partitions that a response leaves out are filled in with the offsets that were told last. So
//! all checks of a full response also find changes that the node has kept back.

use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use uuid::Uuid;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::{FIRST_SESSION_EPOCH, NO_SESSION, next_session_epoch};

/// A consumer's view of its session, which outlasts lost connections and restarts of nodes.
#[derive(Clone, Debug, Default)]
pub struct FetchSession {
    id: i32,
    epoch: i32,
    /// The connection of the last response.
    answered_on: u64,
    /// The connection of the request that waits.
    asked_on: u64,
    partitions: Vec<Known>,
}

#[derive(Clone, Debug)]
struct Known {
    name: (TopicName, Uuid, i32),
    offset: i64,
    leader_epoch: i32,
    told: Option<PartitionData>,
}

impl FetchSession {
    /// Leaves only the changes in a full request. Returns the session that its response belongs to.
    pub fn shorten(&self, connection: u64, request: &mut FetchRequest) -> FetchSession {
        let mut partitions = Vec::new();
        let mut old = self.partitions.clone();
        for topic in &mut request.topics {
            topic.partitions.retain(|asked| {
                let name = (topic.topic.clone(), topic.topic_id, asked.partition);
                let known =
                    old.iter().position(|known| known.name == name).map(|at| old.remove(at));
                let offset = asked.fetch_offset;
                let leader_epoch = asked.current_leader_epoch;
                let is_changed = known.as_ref().is_none_or(|known| {
                    known.offset != offset || known.leader_epoch != leader_epoch
                });
                let told = known.and_then(|known| known.told);
                partitions.push(Known { name, offset, leader_epoch, told });
                is_changed
            });
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
        let forget = |Known { name: (topic, id, partition), .. }| {
            let forgotten = ForgottenTopic::default().with_topic(topic).with_topic_id(id);
            forgotten.with_partitions(vec![partition])
        };
        request.forgotten_topics_data = old.into_iter().map(forget).collect();
        request.session_id = self.id;
        request.session_epoch = self.epoch;
        FetchSession { asked_on: connection, partitions, ..*self }
    }

    /// Whether its request continues a session.
    pub fn is_incremental(&self) -> bool {
        self.epoch != FIRST_SESSION_EPOCH
    }

    /// Returns the session for the next request, and the response that the full request would have
    /// got. There is no response if the session is lost.
    ///
    /// # Errors
    /// If the session is lost without a cause, or the response has too few or too many partitions.
    pub fn complete(
        &self,
        response: &FetchResponse,
    ) -> Result<(FetchSession, Option<FetchResponse>), String> {
        let code = ErrorCode(response.error_code);
        let lost = [ErrorCode::FETCH_SESSION_ID_NOT_FOUND, ErrorCode::INVALID_FETCH_SESSION_EPOCH];
        if lost.contains(&code) && self.is_incremental() && self.asked_on != self.answered_on {
            return Ok((FetchSession { id: self.id, ..FetchSession::default() }, None));
        }
        let id = response.session_id;
        if !code.is_none() || id == NO_SESSION || self.is_incremental() && id != self.id {
            return Err(format!("sessions: {} and id {id} in answer to {self:?}", code.name()));
        }
        let mut changes: Vec<_> = (response.responses.iter())
            .flat_map(|topic| topic.partitions.iter().map(move |part| (topic, part)))
            .map(|(topic, part)| {
                ((topic.topic.clone(), topic.topic_id, part.partition_index), part)
            })
            .collect();
        let epoch = next_session_epoch(self.epoch);
        let mut next = FetchSession { id, epoch, answered_on: self.asked_on, ..self.clone() };
        let mut all = Vec::new();
        for known in &mut next.partitions {
            let new = changes
                .iter()
                .position(|(name, _)| *name == known.name)
                .map(|at| changes.remove(at).1);
            let Some(part) = new.cloned().or(known.told.take()) else {
                return Err(format!("sessions: nothing is told of {:?}", known.name));
            };
            let offsets = part.clone().with_records(None).with_aborted_transactions(None);
            known.told = ErrorCode(part.error_code).is_none().then_some(offsets);
            all.push(part);
        }
        if let Some((name, _)) = changes.first() {
            return Err(format!("sessions: {name:?} is told twice, or isn't in {self:?}"));
        }
        let topic = FetchableTopicResponse::default().with_partitions(all);
        Ok((next, Some(FetchResponse::default().with_responses(vec![topic]))))
    }
}
