//! A member of a share group that reads one topic.

use std::time::{Duration, Instant};

use anyhow::{Error, Result};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use crate::cluster::{Cluster, text, topic};
use crate::connection::check;
use crate::group::coordinator::{Subject, group_id};
use crate::login::random;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::{CLOSING_EPOCH, OPENING_EPOCH};
use hutong_protocol::model::ids::TopicId;

/// The pause after a heartbeat that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A member, which may not have joined yet.
pub struct QueueConsumer<'a> {
    pub group: &'a str,
    pub id: String,
    /// The topic's id, and the partitions that this member should read.
    pub assigned: (TopicId, Vec<i32>),
    topic: &'a str,
    epoch: i32,
    /// The coordinator's broker id, unless it must be looked for.
    coordinator: Option<i32>,
    next_beat: Instant,
}

impl<'a> QueueConsumer<'a> {
    /// A member with a new id.
    pub fn new(group: &'a str, topic: &'a str) -> Result<QueueConsumer<'a>> {
        Ok(QueueConsumer {
            group,
            id: URL_SAFE_NO_PAD.encode(random::<16>().map_err(Error::msg)?),
            assigned: (TopicId([0; 16]), Vec::new()),
            topic,
            epoch: OPENING_EPOCH,
            coordinator: None,
            next_beat: Instant::now(),
        })
    }

    /// Sends a heartbeat if one is due.
    pub fn keep_up(&mut self, cluster: &mut Cluster) -> Result<()> {
        if Instant::now() < self.next_beat {
            return Ok(());
        }
        self.next_beat = Instant::now() + RETRY_PAUSE;
        let answer = self.beat(cluster, self.epoch)?;
        match ErrorCode(answer.error_code) {
            // The share group no longer knows this consumer, which joins again. Its records stay
            // locked, so it can read on meanwhile.
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::GROUP_ID_NOT_FOUND
                if self.epoch != OPENING_EPOCH =>
            {
                self.epoch = OPENING_EPOCH;
                return Ok(());
            }
            ErrorCode(code) => check(code, answer.error_message.as_ref())?,
        }
        let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        self.epoch = answer.member_epoch;
        self.next_beat = Instant::now() + Duration::from_millis(interval);
        if let Some(assignment) = answer.assignment {
            let own = assignment.topic_partitions.into_iter().next().unwrap_or_default();
            self.assigned = (TopicId(*own.topic_id.as_bytes()), own.partitions);
        }
        Ok(())
    }

    /// Lets the next heartbeat come soon, because the assignment is out of date.
    pub fn hurry(&mut self) {
        self.next_beat = self.next_beat.min(Instant::now() + RETRY_PAUSE);
    }

    /// Whether the last heartbeat has failed.
    pub fn is_failing(&self) -> bool {
        self.coordinator.is_none()
    }

    /// Leaves the group. If that fails, the coordinator removes the member a little later.
    pub fn leave(mut self, cluster: &mut Cluster) {
        if self.epoch != OPENING_EPOCH {
            let _ = self.beat(cluster, CLOSING_EPOCH);
        }
    }

    fn beat(&mut self, cluster: &mut Cluster, epoch: i32) -> Result<ShareGroupHeartbeatResponse> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(group_id(self.group))
            .with_member_id(text(&self.id))
            .with_member_epoch(epoch)
            .with_subscribed_topic_names((epoch == OPENING_EPOCH).then(|| vec![topic(self.topic)]));
        let broker = match self.coordinator.take() {
            Some(broker) => broker,
            None => Subject::Group(self.group).coordinator(cluster)?,
        };
        let answer = cluster.broker(broker)?.send(&request)?;
        self.coordinator = (answer.error_code == 0).then_some(broker);
        Ok(answer)
    }
}
