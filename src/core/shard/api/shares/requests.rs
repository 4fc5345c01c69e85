//! The requests ShareFetch and ShareAcknowledge: their sessions, and their acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{GroupId, ShareAcknowledgeRequest, ShareFetchRequest};
use kafka_protocol::protocol::StrBytes;

use super::Sharing;
use super::calls::{Call, Part};
use super::members::check_ids;
use super::spot::{NamedPartition, Spot, Start};
use crate::metadata::PartitionPlacement;
use crate::metadata::access::quota::QuotaKey;
use crate::queues::{AcknowledgementBatch, Owner, QueueRefusal, acknowledgements};
use crate::replicated::Caller;
use crate::shard::api::fetch::place;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::next_session_epoch;
use hutong_protocol::kafka::job_fields::SENT_TAG;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::kafka::share::{CLOSING_EPOCH, Flags, OPENING_EPOCH, Verdict};
use hutong_protocol::limits::{FETCH_WAIT_MS_MAX, SHARE_SESSIONS_MAX};
use hutong_protocol::model::ids::TopicId;

/// The partitions that a share request names, each with its acknowledgement batches.
type Said<'a> = BTreeMap<NamedPartition, Vec<AcknowledgementBatch<'a>>>;

/// Collects the acknowledgements of a ShareFetch or ShareAcknowledge request. It is a macro because
/// the two requests have different types for the same fields.
macro_rules! said {
    ($request:expr) => {{
        let mut said = Said::new();
        for topic in &$request.topics {
            for partition in &topic.partitions {
                let named = (TopicId(*topic.topic_id.as_bytes()), partition.partition_index);
                let batches = partition.acknowledgement_batches.iter();
                let batches = batches.map(|batch| AcknowledgementBatch {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    types: &batch.acknowledge_types,
                });
                said.entry(named).or_default().extend(batches);
            }
        }
        said
    }};
}

const TOO_MANY: QueueRefusal = (
    ErrorCode::SHARE_SESSION_LIMIT_REACHED,
    "This broker has too many share sessions, or too many partitions in them.",
);

impl Sharing<'_> {
    /// Handles a ShareFetch request.
    pub(crate) fn share_fetch(
        &mut self,
        request_context: RequestContext,
        flags: Flags,
        request: &ShareFetchRequest,
    ) {
        let said = said!(request);
        let epoch = request.share_session_epoch;
        let (caller, mut call) = self.begin_call(request_context, &request.group_id);
        let wait_ms = request.max_wait_ms.clamp(0, FETCH_WAIT_MS_MAX) as u32;
        call.deadline = self.now.time.after_ms(wait_ms);
        let session = self
            .check_names(&request.group_id, &request.member_id)
            .and_then(|names| check_fetch(request, flags, &said).map(|()| names))
            .and_then(|names| self.session_for(request_context, names, epoch));
        let owner = match session {
            Ok(owner) => owner,
            Err(refusal) => return self.refuse(caller, call, refusal, refusal == TOO_MANY),
        };
        call.owner = owner;
        let session = self.state.sessions.get_mut(owner).expect("it was just found");
        if let Some(earlier) = session.fetch.replace(caller) {
            self.end_gathering(earlier);
        }
        if epoch != CLOSING_EPOCH && !self.change_partitions(owner, request, &said) {
            self.close_session(owner, false);
            return self.refuse(caller, call, TOO_MANY, true);
        }
        self.acknowledge_all(caller, &mut call, &said, flags);
        if epoch == CLOSING_EPOCH {
            self.close_session(owner, false);
        } else if !flags.is_renewal {
            self.add_reading(&mut call, request);
        }
        self.start(caller, call);
    }

    /// Handles a ShareAcknowledge request.
    pub(crate) fn share_acknowledge(
        &mut self,
        request_context: RequestContext,
        flags: Flags,
        request: &ShareAcknowledgeRequest,
    ) {
        let (caller, mut call) = self.begin_call(request_context, &request.group_id);
        if let Some(field) = request.unknown_tagged_fields.get(&MIRROR_TAG) {
            return self.import_all(caller, call, field);
        } else if let Some(field) = request.unknown_tagged_fields.get(&SENT_TAG) {
            return self.note_sent(caller, call, field);
        }
        let session =
            self.check_names(&request.group_id, &request.member_id).and_then(|names| match request
                .share_session_epoch
            {
                OPENING_EPOCH => Err((
                    ErrorCode::INVALID_SHARE_SESSION_EPOCH,
                    "Only ShareFetch opens a session.",
                )),
                epoch => self.session_for(request_context, names, epoch),
            });
        match session {
            Ok(owner) => call.owner = owner,
            Err(refusal) => return self.refuse(caller, call, refusal, false),
        }
        self.acknowledge_all(caller, &mut call, &said!(request), flags);
        if request.share_session_epoch == CLOSING_EPOCH {
            self.close_session(call.owner, false);
        }
        self.start(caller, call);
    }

    fn check_names<'r>(
        &self,
        group: &'r Option<GroupId>,
        member: &'r Option<StrBytes>,
    ) -> Result<(&'r str, &'r str), QueueRefusal> {
        let group = group.as_ref().map_or("", |id| id);
        let member = member.as_deref().unwrap_or("");
        self.rights().group(group).map_err(|code| (code, "This needs Read on the group."))?;
        check_ids(group, member).map(|()| (group, member))
    }

    /// Opens or finds a request's share session, checks its epoch, and increments it.
    fn session_for(
        &mut self,
        request_context: RequestContext,
        (group, member): (&str, &str),
        epoch: i32,
    ) -> Result<Owner, QueueRefusal> {
        let sessions = &mut self.state.sessions;
        let owner = match (sessions.find(group, member), epoch) {
            (None, OPENING_EPOCH) if sessions.count() >= SHARE_SESSIONS_MAX => {
                return Err(TOO_MANY);
            }
            (_, OPENING_EPOCH) => sessions.open(group, member, request_context.connection()),
            (Some(owner), _) => owner,
            (None, _) => {
                let why = "The member has no share session here: open one with epoch 0.";
                return Err((ErrorCode::SHARE_SESSION_NOT_FOUND, why));
            }
        };
        let session = sessions.get_mut(owner).expect("it was just found");
        if epoch != session.epoch && epoch != CLOSING_EPOCH {
            let why = "The share session expects another epoch: open it again with epoch 0.";
            return Err((ErrorCode::INVALID_SHARE_SESSION_EPOCH, why));
        }
        session.epoch = next_session_epoch(session.epoch);
        Ok(owner)
    }

    /// Adds and removes a session's partitions. Returns false if there is no room for them.
    fn change_partitions(
        &mut self,
        owner: Owner,
        request: &ShareFetchRequest,
        said: &Said<'_>,
    ) -> bool {
        let session = self.state.sessions.get_mut(owner).expect("it was just found");
        let lines = &mut self.state.lines;
        let own = &mut session.partitions;
        if request.share_session_epoch == OPENING_EPOCH {
            std::mem::take(own).into_iter().for_each(|named| lines.leave(named, &session.group));
        }
        let added = said.keys().filter(|named| !own.contains(named)).count();
        if lines.places() + added > self.config.memory.fetch_session_partitions {
            return false;
        }
        for named in said.keys().filter(|named| own.insert(**named)) {
            lines.enter(*named, &session.group);
        }
        for topic in &request.forgotten_topics_data {
            for partition in &topic.partitions {
                let named = (TopicId(*topic.topic_id.as_bytes()), *partition);
                if own.remove(&named) {
                    lines.leave(named, &session.group);
                }
            }
        }
        true
    }

    /// Ends a share session, and releases the records that it still holds. If its connection
    /// `is_lost`, the member may get the locks back when it reconnects. They stay reserved for it
    /// for a moment if the session has ever renewed a lock.
    pub(super) fn close_session(&mut self, owner: Owner, is_lost: bool) {
        let Some(session) = self.state.sessions.remove(owner) else { return };
        if let Some(caller) = session.fetch {
            self.end_gathering(caller);
        }
        session.partitions.iter().for_each(|named| self.state.lines.leave(*named, &session.group));
        let member = is_lost.then_some(session.claimant);
        for spot in session.held.iter().filter_map(|id| Spot::of_stored_queue(self.catalog, *id)) {
            spot.unlock(self.groups, self.now, |live, env| match member {
                Some(member) if session.renews => live.keep_for(env, owner, member),
                _ => live.release_all(env, owner, member),
            });
            self.state.lines.wake(spot.named(), spot.group);
        }
    }

    /// One partition of a share request, with the reason why this shard can't serve it, if there is
    /// one.
    pub(super) fn part_of(&mut self, named: NamedPartition) -> Part {
        let (topic_id, partition) = named;
        let topic = self.catalog.topic_by_id(&topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID);
        let found = topic.and_then(|topic| {
            self.rights().topic(&topic.name)?;
            place(topic, partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        });
        let is_open = |place: &PartitionPlacement| {
            let log = self.groups.get(place.group).map(|group| &group.log);
            let led = log.filter(|log| log.leaders.queues.leader.is_some());
            led.is_some_and(|log| log.is_open(place, self.catalog.version))
        };
        let error = match found {
            Ok(place) if !is_open(&place) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            _ => found.err().unwrap_or_default(),
        };
        Part::new(named, found.ok().map(|place| place.group), error)
    }

    fn acknowledge_all(&mut self, caller: Caller, call: &mut Call, said: &Said<'_>, flags: Flags) {
        let mut recorded = BTreeSet::new();
        let is_fetch = call.is_fetch();
        for (named, batches) in said.iter().filter(|(_, batches)| !is_fetch || !batches.is_empty())
        {
            let mut part = self.part_of(*named);
            let result = match part.error {
                ErrorCode::NONE => self.acknowledge(call, *named, batches, flags),
                code => Err((code, "")),
            };
            if result == Ok(true) {
                recorded.extend(part.raft_group);
            }
            part.acknowledged = Some(result.map(drop));
            call.parts.push(part);
        }
        recorded.into_iter().for_each(|raft_group| self.confirm(caller, call, raft_group));
    }

    /// Carries out a request's acknowledgements for one partition. Returns whether the response
    /// must wait until they are committed.
    fn acknowledge(
        &mut self,
        call: &Call,
        named: NamedPartition,
        batches: &[AcknowledgementBatch<'_>],
        flags: Flags,
    ) -> Result<bool, QueueRefusal> {
        let all = acknowledgements(batches.iter().copied(), flags.is_renewal)?;
        if all.is_empty() {
            return Ok(false);
        }
        let unknown = (ErrorCode::INVALID_RECORD_STATE, "The share group has got no such records.");
        let spot = Spot::find(self.catalog, &call.group, named).ok_or(unknown)?;
        let log = &self.groups.get(spot.place.group).ok_or(unknown)?.log;
        if spot.start(log, self.now) != Some(Start::Begun) {
            return Err(unknown);
        }
        // A renewal writes nothing, so it is allowed on a full disk. Running jobs then keep their
        // locks.
        if log.refuses_records(0) && all.iter().any(|(_, verdict)| *verdict != Verdict::Renew) {
            return Err((ErrorCode::KAFKA_STORAGE_ERROR, "The disk is full: free some space."));
        }
        let stored = log.stores.queues.get(spot.id).filter(|queue| queue.number >= spot.number());
        let session = self.state.sessions.get_mut(call.owner).ok_or(unknown)?;
        // A renewal may take back a lock of the member's earlier session, so this session may hold
        // locks in the queue from now on.
        if flags.is_renewal {
            session.held.insert(spot.id);
        }
        session.renews |= flags.is_renewal;
        let start = stored.map_or(0, |queue| queue.start());
        let owner = call.owner;
        let member = session.claimant;
        self.state.lines.wake(named, &call.group);
        spot.with(self.groups, self.now, |live, env| {
            live.acknowledge(env, owner, member, start, &all)
        })
        .ok_or(unknown)?
    }

    /// Adds the partitions of its session to a ShareFetch, and sets its limits.
    fn add_reading(&mut self, call: &mut Call, request: &ShareFetchRequest) {
        let session = self.state.sessions.get_mut(call.owner).expect("it was just found");
        let acknowledged = call.parts.len();
        for named in Vec::from_iter(session.partitions.iter().copied()) {
            let known = call.parts[..acknowledged].binary_search_by_key(&named, |part| part.named);
            match known {
                Ok(at) => call.parts[at].is_read = true,
                Err(_) => call.parts.push(Part { is_read: true, ..self.part_of(named) }),
            }
        }
        call.parts.sort_by_key(|part| part.named);
        let connection = call.request_context.connection();
        let now = self.now.time;
        if self.quotas.must_wait_to_fetch(connection, now) {
            return self.quotas.throttle(connection, QuotaKey::FetchedBytes, now, self.connections);
        }
        // The partitions are read in round-robin order. Otherwise a busy one could fill each
        // response.
        let session = self.state.sessions.get_mut(call.owner).expect("it was just found");
        let turn = session.turn.get_or_insert_with(|| self.random.next_u64() as u32 as usize);
        *turn += usize::from(request.max_records > 0);
        call.first = *turn % call.parts.len().max(1);
        call.records_left = usize::try_from(request.max_records).unwrap_or(0);
        let (_, context) = self.fetching();
        call.bytes_left = context.response_bytes(connection, request.max_bytes);
    }
}

fn check_fetch(
    request: &ShareFetchRequest,
    flags: Flags,
    said: &Said<'_>,
) -> Result<(), QueueRefusal> {
    let wants = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    let why = if flags.acquire_mode > 1 {
        "ShareAcquireMode must be 0 or 1."
    } else if flags.is_renewal && wants != [0; 4] {
        "A ShareFetch that renews locks can't wait, or ask for bytes or records."
    } else if request.share_session_epoch == OPENING_EPOCH
        && said.values().any(|batches| !batches.is_empty())
    {
        "A ShareFetch that opens a session can't acknowledge records."
    } else {
        return Ok(());
    };
    Err((ErrorCode::INVALID_REQUEST, why))
}
