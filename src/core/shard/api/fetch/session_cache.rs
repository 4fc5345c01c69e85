//! The fetch sessions of a shard, their bounds, and Kafka's rules for eviction.
//!
//! If a session finds no room, the one that was unused for the longest time is evicted, once that
//! time is over two minutes. Otherwise the smallest one is, if it is older than two minutes and has
//! fewer partitions. Otherwise the client fetches without a session. Kafka also prefers the
//! sessions of followers, but Hutong's nodes don't fetch.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use crate::shard::api::fetch::session::{FetchSession, Sleepers};
use crate::shard::api::random::Random;
use crate::shard::read::ids::JobId;
use hutong_protocol::limits::FETCH_SESSION_EVICTION_AGE;
use hutong_protocol::model::time::Time;

/// All fetch sessions of a shard.
#[derive(Debug)]
pub(crate) struct SessionCache {
    sessions: FxHashMap<i32, FetchSession>,
    pub sleepers: Sleepers,
    by_use: BTreeSet<(Time, i32)>,
    /// The sessions that may be evicted for a larger one, by size and id. Only those are listed
    /// that were older than `FETCH_SESSION_EVICTION_AGE` at their last use.
    by_size: BTreeSet<(usize, i32)>,
    /// How many partitions all sessions have together.
    partitions: usize,
    partitions_max: usize,
    /// Fetches whose session has ended, or has got a newer request. They must not wait any longer.
    pub detached: Vec<JobId>,
    /// How many sessions were evicted.
    pub evictions: u64,
    random: Random,
}

impl SessionCache {
    /// Starts without sessions. `seed` seeds their random ids.
    pub fn new(partitions_max: usize, seed: u64) -> SessionCache {
        SessionCache {
            sessions: FxHashMap::default(),
            sleepers: Sleepers::new(),
            by_use: BTreeSet::new(),
            by_size: BTreeSet::new(),
            partitions: 0,
            partitions_max,
            detached: Vec::new(),
            evictions: 0,
            random: Random::new(seed),
        }
    }

    /// How many sessions there are, and how many partitions they have together.
    pub fn size(&self) -> (usize, usize) {
        (self.sessions.len(), self.partitions)
    }

    /// An id for a new session. It is random, so that a client's id from before a restart matches
    /// no other session.
    pub(crate) fn new_id(&mut self) -> i32 {
        loop {
            let id = (self.random.next_u64() >> 33) as i32;
            if id != 0 && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }

    /// A session, and the table of idle partitions that must be updated with it. The caller must
    /// not change the session's number of partitions.
    pub fn get_mut(&mut self, id: i32) -> Option<(&mut FetchSession, &mut Sleepers)> {
        Some((self.sessions.get_mut(&id)?, &mut self.sleepers))
    }

    /// Removes a session from the cache, and marks its waiting fetch as `detached`. The caller must
    /// pass the session to `put` or to `end`.
    pub fn take(&mut self, id: i32) -> FetchSession {
        let mut session = self.sessions.remove(&id).expect("the session was just found");
        self.by_use.remove(&(session.used, id));
        self.by_size.remove(&(session.size(), id));
        self.partitions -= session.size();
        self.detached.extend(session.job.take());
        session
    }

    /// Keeps a session that is used now. `make_room` must have found room for it.
    pub fn put(&mut self, mut session: FetchSession, now: Time) {
        session.used = now;
        self.by_use.insert((now, session.id));
        if now.since(session.created) > FETCH_SESSION_EVICTION_AGE {
            self.by_size.insert((session.size(), session.id));
        }
        self.partitions += session.size();
        self.sessions.insert(session.id, session);
    }

    /// Drops a session that was taken out.
    pub fn end(&mut self, mut session: FetchSession) {
        session.wake_all(&mut self.sleepers);
    }

    /// Ends a session that is in the cache.
    pub fn close(&mut self, id: i32) {
        let session = self.take(id);
        self.end(session);
    }

    /// Evicts sessions until one more with `size` partitions fits. Returns whether it does.
    pub fn make_room(&mut self, size: usize, slots: usize, now: Time) -> bool {
        if size > self.partitions_max {
            return false;
        }
        while self.sessions.len() >= slots || self.partitions + size > self.partitions_max {
            let is_stale = |used: Time| now.since(used) > FETCH_SESSION_EVICTION_AGE;
            let stale = self.by_use.first().filter(|(used, _)| is_stale(*used));
            let smaller = self.by_size.first().filter(|(other, _)| *other < size);
            let Some(id) = stale.map(|(_, id)| *id).or(smaller.map(|(_, id)| *id)) else {
                return false;
            };
            self.close(id);
            self.evictions += 1;
        }
        true
    }
}
