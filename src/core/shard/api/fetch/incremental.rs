//! Fetch requests that open, continue or close a session (KIP-227), and the jobs of sessions.
//!
//! The first request of a session is handled like any later one: it adds partitions, about which
//! the client has been told nothing yet. A partition *sleeps* while the consumer has read it to its
//! end, and *wakes* when it changes. A job begins with the partitions that are awake. A partition
//! that wakes later is added to the job, which then waits for it like any long poll.

use kafka_protocol::messages::FetchRequest;

use crate::shard::api::fetch::job::{Job, Purpose, push_partition};
use crate::shard::api::fetch::session::FetchSession;
use crate::shard::api::fetch::{FetchContext, Fetches};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::read::ids::JobId;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::{
    FETCH_TOPIC_IDS_FROM, FIRST_SESSION_EPOCH, NO_SESSION, NO_SESSION_EPOCH, next_session_epoch,
};
use hutong_protocol::limits::TOPIC_NAME_BYTES_MAX;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::time::Time;

/// The ways in which a request is answered.
#[derive(Clone, Copy, Debug)]
pub enum FetchRoute {
    /// The request's own partitions are read, without a session.
    Alone,
    /// The partitions of this session are read.
    Session(i32),
    /// The request is answered at once with this code, without partitions and without a session.
    Empty(ErrorCode),
}

impl Fetches {
    /// Opens, continues or closes the fetch session that a request names. A throttled request opens
    /// none, as in Kafka.
    pub(super) fn route(
        &mut self,
        now: Time,
        request_context: RequestContext,
        request: &FetchRequest,
        is_throttled: bool,
        context: &FetchContext<'_>,
    ) -> FetchRoute {
        let id = request.session_id;
        let epoch = request.session_epoch;
        if (id, epoch) == (NO_SESSION, NO_SESSION_EPOCH) {
            return FetchRoute::Alone;
        }
        let client = context.sessions.client(request_context.connection());
        let owner = client.map_or("", |client| &client.principal);
        let by_id = request_context.version() >= FETCH_TOPIC_IDS_FROM;
        let slots = context.catalog.broker_config().fetch_session_slots();
        // A request with a name that no topic can have gets no session, since the session would
        // have to keep that long name in memory.
        let has_names =
            request.topics.iter().all(|topic| topic.topic.len() <= TOPIC_NAME_BYTES_MAX);
        let cache = &mut self.session_cache;
        let found = cache.get_mut(id).filter(|(session, _)| session.owner == owner);
        let found = found.map(|(session, _)| (session.epoch, session.by_id));
        let mut session = if epoch == FIRST_SESSION_EPOCH || epoch == NO_SESSION_EPOCH {
            if found.is_some() {
                cache.close(id);
            }
            let size: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
            if size == 0 && id != NO_SESSION {
                // The request only closes its session. It is answered at once, because Java's
                // consumer waits for this response when it shuts down.
                return FetchRoute::Empty(ErrorCode::NONE);
            }
            let opens = epoch == FIRST_SESSION_EPOCH && size > 0 && has_names && !is_throttled;
            if !opens || !cache.make_room(size, slots, now) {
                return FetchRoute::Alone;
            }
            FetchSession::new(cache.new_id(), owner, by_id, now)
        } else {
            match found {
                None => return FetchRoute::Empty(ErrorCode::FETCH_SESSION_ID_NOT_FOUND),
                Some((expected, _)) if expected != epoch => {
                    return FetchRoute::Empty(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
                }
                Some((_, had_ids)) if had_ids != by_id => {
                    return FetchRoute::Empty(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
                }
                Some(_) => self.metrics.incremental += 1,
            }
            cache.take(id)
        };
        session.update(request, &mut cache.sleepers);
        if session.size() == 0 {
            cache.end(session);
            return FetchRoute::Empty(ErrorCode::NONE);
        }
        if !has_names || !cache.make_room(session.size(), slots, now) {
            cache.end(session);
            cache.evictions += 1;
            return FetchRoute::Empty(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        session.epoch = next_session_epoch(epoch);
        session.check_again(request_context.connection(), request, context, &mut cache.sleepers);
        let id = session.id;
        cache.put(session, now);
        FetchRoute::Session(id)
    }

    /// Ends the long polls that have lost their fetch sessions. They would otherwise miss new
    /// records, since only a session adds its idle partitions to a waiting fetch.
    pub(super) fn end_detached(&mut self, now: Time) {
        while let Some(id) = self.session_cache.detached.pop() {
            if self.jobs[id].parked {
                self.end_by(id, now);
            } else if let Purpose::Fetch(fetch) = &mut self.jobs[id].purpose {
                fetch.deadline = now;
            }
        }
    }

    /// Gives a new job those partitions of its fetch session that aren't idle.
    pub(super) fn attach(
        &mut self,
        id: JobId,
        session_id: i32,
        request: &FetchRequest,
        context: &FetchContext<'_>,
    ) {
        let (session, _) = self.session_cache.get_mut(session_id).expect("it was just put");
        session.job = Some(id);
        let job = &mut self.jobs[id];
        let awake: Vec<_> = session.awake().collect();
        for of_topic in awake.chunk_by(|((topic, _), _), ((next, _), _)| topic == next) {
            let ((named, _), _) = of_topic[0];
            let partitions = of_topic.iter().map(|((_, partition), wanted)| (*partition, *wanted));
            job.add_topic(named.clone(), partitions, request, context);
        }
        if let Purpose::Fetch(fetch) = &mut job.purpose {
            fetch.session_id = session_id;
            fetch.opens_session = request.session_epoch == FIRST_SESSION_EPOCH;
        }
    }

    /// Wakes a partition that has changed in all fetch sessions in which it is idle, and adds it to
    /// the waiting fetches of these sessions.
    #[inline]
    pub(super) fn rouse(&mut self, key: PartitionKey) {
        // This runs for every commit, so a shard without idle partitions in fetch sessions must
        // only pay for this comparison.
        if !self.session_cache.sleepers.is_empty() {
            self.rouse_sleepers(key);
        }
    }

    #[inline(never)]
    fn rouse_sleepers(&mut self, key: PartitionKey) {
        while let Some((&(_, session_id), (name, group_id))) =
            self.session_cache.sleepers.range((key, 0)..).next().filter(|((of, _), _)| *of == key)
        {
            let name = name.clone();
            let place = (key, *group_id);
            let (session, sleepers) = self.session_cache.get_mut(session_id).expect("a session");
            let part = session.rouse(&name, place, sleepers);
            let Some(id) = session.job else { continue };
            let job = &mut self.jobs[id];
            if let Purpose::Fetch(fetch) = &mut job.purpose {
                let (topic, _) = &name;
                push_partition(&mut fetch.topics, topic);
                job.progress.parts.push(part);
                self.park_last_part(id);
            }
        }
    }

    /// Wakes the idle partitions of a Raft group in all fetch sessions.
    pub(super) fn rouse_group(&mut self, group_id: RaftGroupId) {
        let sleepers = self.session_cache.sleepers.iter().filter(|(_, (_, of))| *of == group_id);
        let keys: Vec<PartitionKey> = sleepers.map(|((key, _), _)| *key).collect();
        keys.into_iter().for_each(|key| self.rouse(key));
    }

    /// Removes the partitions from a finished fetch about which its fetch session has nothing new
    /// to tell.
    ///
    /// # Errors
    /// The code for the response, if the session has ended or has gone on with a later request.
    pub(super) fn keep_changed(
        &mut self,
        id: JobId,
        job: &mut Job,
        context: &FetchContext<'_>,
    ) -> Result<(), ErrorCode> {
        let Purpose::Fetch(fetch) = &mut job.purpose else { return Ok(()) };
        if fetch.session_id == NO_SESSION {
            return Ok(());
        }
        match self.session_cache.get_mut(fetch.session_id) {
            Some((session, sleepers)) if session.job == Some(id) => {
                session.job = None;
                session.keep_changed(&mut fetch.topics, &mut job.progress.parts, context, sleepers);
            }
            Some(_) => return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH),
            // The first fetch of a fetch session has all its partitions, so it can be answered even
            // if the session has ended.
            None if fetch.opens_session => fetch.session_id = NO_SESSION,
            None => return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND),
        }
        Ok(())
    }

    /// Notes that a job gets no response, because its client is gone. The session stays for the
    /// client's next connection, unless the client has never learnt its id.
    pub(super) fn abandon(&mut self, id: JobId, job: &Job) {
        if let Purpose::Fetch(fetch) = &job.purpose
            && let Some((session, _)) = self.session_cache.get_mut(fetch.session_id)
            && session.job.take_if(|own| *own == id).is_some()
            && fetch.opens_session
        {
            self.session_cache.close(fetch.session_id);
        }
    }
}
