//! A member of a consumer group in the classic protocol: joins, sends heartbeats, commits, leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, anyhow, bail};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest,
    SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};

use super::assignor::{ASSIGNORS, Counts, assign};
use crate::cluster::{Cluster, Key, text};
use crate::connection::{check, code_of};
use crate::group::coordinator::{Subject, fetch_offsets, group_id};
use crate::group::member_data::{JoinSubscription, assigned, assignment_bytes, subscription_bytes};
use crate::records::leaders::{REFRESH, TopicIds, id_of};
use crate::records::retry::{RetryTimeout, TICK};
use hutong_protocol::kafka::error_code::ErrorCode;

const PROTOCOL_TYPE: &str = "consumer";
/// The session timeout is the default of Kafka's own clients, so that every cluster accepts it.
const SESSION_TIMEOUT_MS: i32 = 45_000;
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// A rebalance waits for the slowest member, and other clients may take five minutes.
const REBALANCE_WAIT: Duration = Duration::from_secs(310);
/// The pause between requests for committed offsets while a transaction may still change them.
const UNSTABLE_PAUSE: Duration = Duration::from_millis(200);
/// The time between heartbeats, and between commits.
const BEAT: Duration = Duration::from_secs(1);
/// Cooperative members hand over partitions in a second round, after a heartbeat of theirs.
const HANDOVER: Duration = Duration::from_secs(7);
/// The first version of LeaveGroup that names many members.
const MANY_MEMBERS_FROM: i16 = 3;

/// Partitions with their committed offsets.
pub type Assigned = Vec<(Key, Option<i64>)>;
/// An offset for each of some partitions.
pub type Offsets = BTreeMap<Key, i64>;

/// The partition counts from which a group's leader has computed the assignment.
struct SharedOut {
    counts: Counts,
    /// When the topics' partition counts were last compared with the cluster's metadata.
    checked_at: Instant,
}

/// This process as a member of a consumer group.
pub struct GroupConsumer<'a> {
    group: &'a str,
    /// The topics that the member should read. If they differ from `subscribed`, it joins again.
    pub topics: Vec<String>,
    /// The topics with which the member has last joined.
    subscribed: Vec<String>,
    /// The ids of the topics that the caller's offsets belong to. No offset is committed for a
    /// topic that was created again under the same name.
    pub topic_ids: TopicIds,
    must_join: bool,
    retry_timeout: RetryTimeout,
    coordinator: Option<i32>,
    id: StrBytes,
    generation: i32,
    /// When the member got its assignment. `None` while it has none.
    joined: Option<Instant>,
    last_beat: Instant,
    committed: Offsets,
    /// Only set while this member is the leader of its group.
    shared_out: Option<SharedOut>,
}

impl<'a> GroupConsumer<'a> {
    /// A member that hasn't joined yet.
    pub fn new(group: &'a str, retry_timeout: RetryTimeout) -> GroupConsumer<'a> {
        GroupConsumer {
            group,
            topics: Vec::new(),
            subscribed: Vec::new(),
            topic_ids: TopicIds::new(),
            must_join: false,
            retry_timeout,
            coordinator: None,
            id: StrBytes::default(),
            generation: -1,
            joined: None,
            last_beat: Instant::now(),
            committed: Offsets::new(),
            shared_out: None,
        }
    }

    /// Whether other members may still be handing partitions over to this one.
    pub fn is_new(&self) -> bool {
        self.joined.is_none_or(|joined| joined.elapsed() < HANDOVER)
    }

    /// Makes the member join its group again, so that it learns its partitions and their offsets
    /// anew.
    pub fn join_again(&mut self) {
        self.must_join = true;
    }

    /// Sends the commit, the heartbeat or the join that is due. In a rebalance the member releases
    /// all partitions, and the new ones are returned.
    ///
    /// `offsets` returns the caller's current offsets. `release` stops the caller's reading, and
    /// returns its final offsets.
    pub fn keep_up(
        &mut self,
        cluster: &mut Cluster,
        offsets: impl Fn() -> Offsets,
        release: impl FnOnce() -> Offsets,
    ) -> Result<Assigned> {
        let group = self.group;
        if self.joined.is_some() {
            let stays = self.last_beat.elapsed() < BEAT
                || self
                    .retry(|member| member.beat(cluster, &offsets()))
                    .with_context(|| format!("can't stay in consumer group {group}"))?;
            if stays && !self.must_join && self.topics == self.subscribed {
                return Ok(Assigned::new());
            }
            if let Err(error) = self.commit_last(cluster, &release()) {
                self.retry_timeout.warn(&format!("{error:#}"));
            }
            self.joined = None;
        }
        // An error with a Kafka code may end the retries. So an error that only asks the consumer
        // to join its group again is stripped of its code.
        let passing = |error| if asks_to_join(&error) { anyhow!("{error:#}") } else { error };
        self.retry(|member| member.join(cluster).map_err(passing))
            .with_context(|| format!("can't join consumer group {group}"))
    }

    /// Commits these offsets and leaves, so that the others needn't wait for the session's end.
    pub fn leave(mut self, cluster: &mut Cluster, offsets: &Offsets) -> Result<()> {
        let committed = self.commit_last(cluster, offsets);
        if !self.id.is_empty() {
            // If LeaveGroup fails, the member's session times out, which has the same effect.
            let _ = self.send_leave(cluster);
        }
        committed
    }

    fn send_leave(&mut self, cluster: &mut Cluster) -> Result<()> {
        let broker = self.coordinator(cluster)?;
        let connection = cluster.broker(broker)?;
        let mut request = LeaveGroupRequest::default().with_group_id(group_id(self.group));
        if connection.version::<LeaveGroupRequest>()? < MANY_MEMBERS_FROM {
            request.member_id = self.id.clone();
        } else {
            request.members = vec![MemberIdentity::default().with_member_id(self.id.clone())];
        }
        check(connection.send(&request)?.error_code, None)
    }

    /// Commits and sends a heartbeat. False if the member must join again.
    fn beat(&mut self, cluster: &mut Cluster, offsets: &Offsets) -> Result<bool> {
        self.last_beat = Instant::now();
        let beaten = self.commit(cluster, offsets).and_then(|()| self.send_heartbeat(cluster));
        match beaten {
            Err(error) if asks_to_join(&error) => return Ok(false),
            outcome => outcome?,
        }
        // The group's leader must notice new partitions, and start a rebalance for them.
        let Some(SharedOut { counts, checked_at }) = self
            .shared_out
            .as_mut()
            .filter(|shared_out| shared_out.checked_at.elapsed() >= REFRESH)
        else {
            return Ok(true);
        };
        *checked_at = Instant::now();
        Ok(count_partitions(cluster, counts.keys().cloned().collect())? == *counts)
    }

    fn send_heartbeat(&mut self, cluster: &mut Cluster) -> Result<()> {
        let request = HeartbeatRequest::default()
            .with_group_id(group_id(self.group))
            .with_generation_id(self.generation)
            .with_member_id(self.id.clone());
        check(self.send(cluster, &request)?.error_code, None)
    }

    /// Commits before the partitions go to others.
    fn commit_last(&mut self, cluster: &mut Cluster, offsets: &Offsets) -> Result<()> {
        self.retry(|member| member.commit(cluster, offsets)).map_err(|error| {
            anyhow!(
                "the commit failed, so consumer group {} gets some records again: {error:#}",
                self.group
            )
        })
    }

    fn commit(&mut self, cluster: &mut Cluster, offsets: &Offsets) -> Result<()> {
        let moved = offsets.iter().filter(|(key, offset)| self.committed.get(key) != Some(offset));
        let mut moved = Vec::from_iter(moved);
        let replaced = self.replaced(cluster, moved.iter().map(|((topic, _), _)| topic))?;
        moved.retain(|((topic, _), _)| !replaced.contains(topic));
        let topics = moved.chunk_by(|((left, _), _), ((right, _), _)| left == right).map(|own| {
            let partitions = own.iter().map(|((_, partition), offset)| {
                let asked =
                    OffsetCommitRequestPartition::default().with_partition_index(*partition);
                asked.with_committed_offset(**offset)
            });
            let ((name, _), _) = own[0];
            let topic = OffsetCommitRequestTopic::default().with_name(name.clone());
            topic.with_partitions(partitions.collect())
        });
        if moved.is_empty() {
            self.committed.clone_from(offsets);
            return Ok(());
        }
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id(self.group))
            .with_generation_id_or_member_epoch(self.generation)
            .with_member_id(self.id.clone())
            .with_topics(topics.collect());
        for answer in
            self.send(cluster, &request)?.topics.iter().flat_map(|topic| &topic.partitions)
        {
            check(answer.error_code, None)?;
        }
        self.committed.clone_from(offsets);
        Ok(())
    }

    /// Returns the topics among these that were deleted and created again. A commit only names a
    /// topic, so the broker would take an old offset for the new topic.
    fn replaced<'t>(
        &self,
        cluster: &mut Cluster,
        topics: impl Iterator<Item = &'t TopicName>,
    ) -> Result<Vec<TopicName>> {
        let known = BTreeSet::from_iter(topics.filter(|name| self.topic_ids.contains_key(*name)));
        if known.is_empty() {
            return Ok(Vec::new());
        }
        let names = Vec::from_iter(known.iter().map(|name| name.to_string()));
        let mut replaced = Vec::new();
        for found in cluster.metadata(Some(&names))?.topics {
            if let (Some(id), Some(name)) = (id_of(&found), found.name)
                && self.topic_ids.get(&name).is_some_and(|own| *own != id)
            {
                let topic = name.as_str();
                self.retry_timeout
                    .warn(&format!("topic {topic} was made anew, so no old offset is committed"));
                replaced.push(name);
            }
        }
        Ok(replaced)
    }

    fn join(&mut self, cluster: &mut Cluster) -> Result<Assigned> {
        let joined = self.send_join(cluster)?;
        self.generation = joined.generation_id;
        self.shared_out = None;
        let shares =
            if joined.leader == self.id { self.share_out(cluster, &joined)? } else { Vec::new() };
        let request = SyncGroupRequest::default()
            .with_group_id(group_id(self.group))
            .with_generation_id(self.generation)
            .with_member_id(self.id.clone())
            .with_protocol_type(Some(text(PROTOCOL_TYPE)))
            .with_protocol_name(joined.protocol_name)
            .with_assignments(shares);
        let synced = self.send_and_wait(cluster, request)?;
        check(synced.error_code, None)?;
        let is_wanted =
            |(name, _): &Key| self.subscribed.iter().any(|topic| topic == name.as_str());
        let own = assigned(&synced.assignment).into_iter().filter(is_wanted);
        let own = self.stable_offsets(cluster, own.collect())?;
        self.committed =
            own.iter().filter_map(|(key, offset)| Some((key.clone(), (*offset)?))).collect();
        self.joined = Some(Instant::now());
        self.must_join = false;
        Ok(own)
    }

    /// The group's offsets in these partitions. If a former member has left offsets in an open
    /// transaction, this waits for its end. Otherwise the group would get those records twice.
    fn stable_offsets(&mut self, cluster: &mut Cluster, own: BTreeSet<Key>) -> Result<Assigned> {
        let group = self.group;
        let mut has_waited = false;
        loop {
            let (offsets, unstable) = fetch_offsets(cluster, group, true)?;
            if !unstable.iter().any(|key| own.contains(key)) {
                return Ok(own
                    .iter()
                    .map(|key| (key.clone(), offsets.get(key).copied()))
                    .collect());
            }
            if !std::mem::replace(&mut has_waited, true) {
                self.retry_timeout.warn(&format!(
                    "an open transaction has offsets of consumer group {group}; waiting"
                ));
            }
            std::thread::sleep(UNSTABLE_PAUSE);
            self.retry_timeout.check_stop()?;
            self.send_heartbeat(cluster)?;
        }
    }

    fn send_join(&mut self, cluster: &mut Cluster) -> Result<JoinGroupResponse> {
        self.subscribed.clone_from(&self.topics);
        let offer =
            JoinGroupRequestProtocol::default().with_metadata(subscription_bytes(&self.topics)?);
        let request = JoinGroupRequest::default()
            .with_group_id(group_id(self.group))
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_member_id(self.id.clone())
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(ASSIGNORS.map(|name| offer.clone().with_name(text(name))).into());
        let mut answer = self.send_and_wait(cluster, request.clone())?;
        if ErrorCode(answer.error_code) == ErrorCode::MEMBER_ID_REQUIRED {
            self.id = answer.member_id.clone();
            answer = self.send_and_wait(cluster, request.with_member_id(answer.member_id))?;
        }
        let mut outcome = check(answer.error_code, None);
        match ErrorCode(answer.error_code) {
            ErrorCode::NONE => self.id = answer.member_id.clone(),
            ErrorCode::UNKNOWN_MEMBER_ID => self.id = StrBytes::default(),
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL => {
                let ours = ASSIGNORS.join(", ");
                outcome = outcome.context(format!("its members must offer one of {ours}"));
            }
            _ => {}
        }
        outcome.map(|()| answer)
    }

    /// Assigns the partitions of all members' topics, as the leader of a group must.
    fn share_out(
        &mut self,
        cluster: &mut Cluster,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>> {
        let mut members: Vec<_> = joined.members.iter().collect();
        members.sort_by_key(|member| (&member.group_instance_id, &member.member_id));
        let wishes: Vec<_> =
            members.iter().map(|member| JoinSubscription::read(&member.metadata)).collect();
        let topics = wishes.iter().flat_map(|wish| wish.topics.iter().cloned());
        let counts = count_partitions(cluster, topics.collect())?;
        let shares = assign(joined.protocol_name.as_deref().unwrap_or_default(), &wishes, &counts);
        self.shared_out = Some(SharedOut { counts, checked_at: Instant::now() });
        let shares = members.iter().zip(shares).map(|(member, share)| {
            Ok(SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(assignment_bytes(share)?))
        });
        shares.collect()
    }

    /// Tries until it works, and looks for the coordinator again after each failure.
    fn retry<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<T>) -> Result<T> {
        self.retry_timeout.clone().retry(|| attempt(self).inspect_err(|_| self.coordinator = None))
    }

    fn coordinator(&mut self, cluster: &mut Cluster) -> Result<i32> {
        let broker =
            self.coordinator.map_or_else(|| Subject::Group(self.group).coordinator(cluster), Ok)?;
        Ok(*self.coordinator.insert(broker))
    }

    fn send<R: Request>(&mut self, cluster: &mut Cluster, request: &R) -> Result<R::Response> {
        let broker = self.coordinator(cluster)?;
        Ok(cluster.broker(broker)?.send(request)?)
    }

    /// Sends a request whose response waits for the other members. It has a thread and a connection
    /// of its own, so that Ctrl-C can leave the group meanwhile.
    fn send_and_wait<R>(&mut self, cluster: &mut Cluster, request: R) -> Result<R::Response>
    where
        R: Request<Response: Send> + Send + 'static,
    {
        let broker = self.coordinator(cluster)?;
        let mut connection = cluster.dialer(broker)?.open()?.with_timeout(REBALANCE_WAIT);
        let (done, answer) = sync_channel(1);
        std::thread::Builder::new().spawn(move || _ = done.send(connection.send(&request)))?;
        loop {
            match answer.recv_timeout(TICK) {
                Ok(answer) => return Ok(answer?),
                Err(RecvTimeoutError::Timeout) => self.retry_timeout.check_stop()?,
                Err(RecvTimeoutError::Disconnected) => bail!("the coordinator's answer was lost"),
            }
        }
    }
}

fn asks_to_join(error: &Error) -> bool {
    matches!(
        code_of(error),
        Some(
            ErrorCode::REBALANCE_IN_PROGRESS
                | ErrorCode::ILLEGAL_GENERATION
                | ErrorCode::UNKNOWN_MEMBER_ID
        )
    )
}

/// Requests the number of partitions of each topic. A topic that doesn't exist has none.
fn count_partitions(cluster: &mut Cluster, mut topics: Vec<String>) -> Result<Counts> {
    topics.sort_unstable();
    topics.dedup();
    let found = cluster.metadata(Some(&topics))?.topics.into_iter();
    Ok(found.filter_map(|topic| Some((topic.name?.to_string(), topic.partitions.len()))).collect())
}
