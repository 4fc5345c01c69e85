//! Enforces the clients' quotas across all shards of the node.
//!
//! Each quota is a token bucket that is kept as a single timestamp, as in the generic cell rate
//! algorithm (GCRA). A client's usage is converted to time: 1 MB at 10 MB/s costs 0.1 s. Each
//! bucket, called a *budget*, stores the time until which it is used up. A connection whose budget
//! is used up gets its response at once, and isn't read until then. Shards tell each other what
//! they have spent, so each has the budgets of the whole node.
//!
//! A fetch over its quota gets its records, where Kafka sends an empty response. The response holds
//! at most a quarter of a second of the quota. So nothing is read twice.

use std::collections::BTreeMap;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::Client;
use crate::metadata::access::Access;
use crate::metadata::access::quota::{EntityPart, QuotaKey, canonical_address};
use crate::shard::clients::connections::Connections;
use hutong_protocol::limits::{QUOTA_BUDGETS_MAX, USER_NAME_BYTES_MAX};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Time;
use hutong_protocol::security::secret::Secret;

/// The size of the token bucket: a client may be this far ahead of its rate before it is paused.
const BURST: Duration = Duration::from_secs(1);
/// The longest pause of a connection. Clients give up on a broker that is silent for longer.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How much of its quota, measured in time, a connection may use between two pauses. Otherwise the
/// first connection to wake up would take everything, and leave one request to each of the others
/// that share the quota.
const SHARE: Duration = Duration::from_millis(2);
/// A shard tells the others about its clients' use of quotas after this time, or as soon as one
/// quota's use is worth this much time.
const TELL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the entries of `spent_until` are dropped whose time has passed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause of a new connection. If it had to wait longer, it is closed, as Kafka does.
const CONNECT_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The furthest that a quota can be used up into the future. This cap ensures that a client that
/// has stopped is no longer throttled after some time.
const DEBT_MAX: Duration = Duration::from_secs(600);
/// These bits of a budget's id only depend on the user and the address. When there are too many
/// budgets, new ones with equal bits are merged into one. So a user that keeps inventing client ids
/// gets one shared budget for them.
const OWNER_BITS: u64 = 0xffff;

/// A shard's token buckets (*budgets*) for quotas, and the connections that use them.
#[derive(Debug, Default)]
pub struct Quotas {
    spent_until: FxHashMap<u64, Time>,
    meters: FxHashMap<ConnectionId, Meter>,
    /// The quota that this shard's clients have used since the shard last told the other shards.
    untold: BTreeMap<u64, Duration>,
    tell_at: Option<Time>,
    sweep_at: Time,
    /// How often a client was made to wait.
    pub throttled: u64,
}

/// The quotas that apply to a connection.
#[derive(Debug, Default)]
struct Meter {
    /// The client id and the version of the quotas for which `budgets` were looked up.
    client_id: String,
    version: u64,
    /// In the order of `QuotaKey::ALL`.
    budgets: [Option<QuotaBudget>; 4],
    since_pause: Duration,
    has_fetched: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct QuotaBudget {
    /// A hash of the quota and of the names that share it. It is the same on every shard.
    id: u64,
    rate: f64,
}

impl QuotaBudget {
    fn of(access: &Access, key: QuotaKey, names: [&str; 3]) -> Option<QuotaBudget> {
        let (entity, rate) = access.quota(key, names)?;
        let shared = entity.0.each_ref().map(|name| u8::from(*name == EntityPart::Absent));
        let name = |at: usize| if shared[at] == 1 { &[][..] } else { names[at].as_bytes() };
        // The rate is part of the id, so that a changed quota begins with a fresh bucket.
        let parts = [&[key as u8][..], &rate.0.to_le_bytes(), &shared, name(0), name(1), name(2)];
        let hash = |parts: &[&[u8]]| {
            Secret::default().derive(parts).expose().first_chunk().copied().map(u64::from_le_bytes)
        };
        let id = hash(&parts)? & !OWNER_BITS | hash(&[name(0), name(2)])? & OWNER_BITS;
        Some(QuotaBudget { id, rate: rate.0 })
    }

    fn cost(self, amount: usize) -> Duration {
        Duration::from_nanos((amount as f64 * 1e9 / self.rate) as u64)
    }
}

impl Meter {
    fn look_up(&mut self, access: &Access, client: &Client) {
        let names = [client.user(), &self.client_id, ""];
        self.budgets = QuotaKey::ALL.map(|key| QuotaBudget::of(access, key, names));
        self.version = access.version;
    }
}

impl Quotas {
    /// Finds the quotas for a connection's next request.
    pub(crate) fn meter(
        &mut self,
        connection: ConnectionId,
        client: &Client,
        id: &str,
        access: &Access,
    ) {
        let id = &id[..id.floor_char_boundary(USER_NAME_BYTES_MAX)];
        let meter = self.meters.entry(connection).or_default();
        if meter.version != access.version || meter.client_id != id {
            id.clone_into(&mut meter.client_id);
            meter.look_up(access, client);
        }
    }

    /// Looks up a connection's quotas again. Returns whether they have changed.
    pub(crate) fn has_changed(
        &mut self,
        id: ConnectionId,
        client: &Client,
        access: &Access,
    ) -> bool {
        self.meters.get_mut(&id).is_some_and(|meter| {
            let before = meter.budgets;
            meter.look_up(access, client);
            before != meter.budgets
        })
    }

    /// Forgets a closed connection.
    pub fn closed(&mut self, connection: ConnectionId) {
        self.meters.remove(&connection);
    }

    /// Forgets all connections and budgets, because there are no quotas.
    pub fn clear(&mut self) {
        *self = Quotas { throttled: self.throttled, ..Quotas::default() };
    }

    /// The most bytes that a Fetch response should have: a quarter of a second's worth of the
    /// quota. Smaller responses keep the pauses short.
    pub(crate) fn fetch_bytes_max(&self, connection: ConnectionId) -> usize {
        let budget = self.budget(connection, QuotaKey::FetchedBytes);
        budget.map_or(usize::MAX, |budget| (budget.rate / 4.0).ceil() as usize)
    }

    /// Whether this is a connection's first fetch, and its quota is used up. It must then wait
    /// before it gets records, or a client could avoid its pauses by opening new connections.
    pub(crate) fn must_wait_to_fetch(&mut self, connection: ConnectionId, now: Time) -> bool {
        let meter = self.meters.get_mut(&connection);
        meter.is_some_and(|meter| !std::mem::replace(&mut meter.has_fetched, true))
            && !self.debt(connection, QuotaKey::FetchedBytes, now).is_zero()
    }

    /// How long a connection would have to wait until this quota allows it more.
    pub(crate) fn debt(&self, connection: ConnectionId, key: QuotaKey, now: Time) -> Duration {
        self.budget(connection, key).map_or(Duration::ZERO, |budget| self.debt_of(budget, now))
    }

    /// Charges `amount` to one of a connection's quotas. Returns whether the connection has used up
    /// its `SHARE` since its last pause, so that the caller must call `throttle`.
    pub(crate) fn spend(
        &mut self,
        id: ConnectionId,
        key: QuotaKey,
        amount: usize,
        now: Time,
    ) -> bool {
        let Some(meter) = self.meters.get_mut(&id).filter(|_| amount > 0) else { return false };
        let Some(budget) = meter.budgets[key as usize] else { return false };
        let cost = budget.cost(amount);
        meter.since_pause += cost;
        let has_had_share = meter.since_pause >= SHARE;
        if has_had_share {
            meter.since_pause = Duration::ZERO;
        }
        self.spend_here(budget, cost, now);
        has_had_share
    }

    /// Pauses a connection for as long as this quota is used up.
    pub(crate) fn throttle(
        &mut self,
        connection: ConnectionId,
        key: QuotaKey,
        now: Time,
        connections: &mut Connections,
    ) {
        let debt = self.debt(connection, key, now);
        if !debt.is_zero() {
            self.throttled += 1;
            connections.throttle(connection, now + debt);
        }
    }

    /// Charges a new connection to its address's quota for connections. Returns how long the
    /// connection must wait, or `None` if it must be closed.
    pub fn connect(&mut self, host: &str, access: &Access, now: Time) -> Option<Duration> {
        let of = |ip: String| QuotaBudget::of(access, QuotaKey::Connections, ["", "", &ip]);
        let Some(budget) = canonical_address(host).and_then(of) else {
            return Some(Duration::ZERO);
        };
        let debt = Some(self.debt_of(budget, now)).filter(|debt| *debt <= CONNECT_PAUSE_MAX)?;
        self.spend_here(budget, budget.cost(1), now);
        self.throttled += u64::from(!debt.is_zero());
        Some(debt)
    }

    /// Charges `cost` to the token bucket with the id `budget`. The cost may come from this shard
    /// or from another.
    pub(crate) fn note_spent(&mut self, budget: u64, cost: Duration, now: Time) {
        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP_INTERVAL;
            self.spent_until.retain(|_, until| *until > now);
        }
        let until = self.spent_until.entry(self.kept_as(budget)).or_default();
        *until = (now.max(*until) + cost).min(now + DEBT_MAX);
    }

    /// Takes the use of quotas that the other shards haven't been told of, if it is time to tell
    /// them.
    pub(crate) fn take_untold(&mut self, now: Time) -> Option<Vec<(u64, Duration)>> {
        self.tell_at.take_if(|at| *at <= now)?;
        Some(std::mem::take(&mut self.untold).into_iter().collect())
    }

    /// When the other shards must next be told of this shard's use of quotas.
    pub fn next_deadline(&self) -> Option<Time> {
        self.tell_at
    }

    fn spend_here(&mut self, budget: QuotaBudget, cost: Duration, now: Time) {
        self.note_spent(budget.id, cost, now);
        let untold = self.untold.entry(self.kept_as(budget.id)).or_default();
        *untold = untold.saturating_add(cost);
        let tell_at = self.tell_at.get_or_insert(now + TELL_INTERVAL);
        if *untold >= TELL_INTERVAL {
            *tell_at = now;
        }
    }

    fn debt_of(&self, budget: QuotaBudget, now: Time) -> Duration {
        let until = self.spent_until.get(&self.kept_as(budget.id)).copied().unwrap_or_default();
        until.since(now + BURST).min(PAUSE_MAX)
    }

    fn kept_as(&self, budget: u64) -> u64 {
        let has_room = self.spent_until.len() < QUOTA_BUDGETS_MAX;
        if has_room || self.spent_until.contains_key(&budget) {
            budget
        } else {
            budget & OWNER_BITS
        }
    }

    fn budget(&self, connection: ConnectionId, key: QuotaKey) -> Option<QuotaBudget> {
        self.meters.get(&connection)?.budgets[key as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::access::quota::{Entity, Rate};

    #[test]
    fn beyond_the_limit_of_budgets_all_client_ids_of_a_user_share_one() {
        let mut access = Access::default();
        let key = QuotaKey::ProducedBytes;
        let each_client = Entity([EntityPart::Default, EntityPart::Default, EntityPart::Absent]);
        access.quotas.insert(each_client, [(key, Rate(1.0))].into());
        // Spends three seconds, and returns the seconds of debt. One second is free.
        let spend = |quotas: &mut Quotas, user, client_id, now| {
            let budget = QuotaBudget::of(&access, key, [user, client_id, ""]).unwrap();
            quotas.spend_here(budget, budget.cost(3), now);
            quotas.debt_of(budget, now).as_secs()
        };
        let quotas = &mut Quotas::default();
        let now = Time(0);
        assert_eq!(spend(quotas, "eve", "early", now), 2);
        for other in 1..QUOTA_BUDGETS_MAX as u64 {
            quotas.note_spent(other * (OWNER_BITS + 1), BURST, now);
        }
        assert_eq!(["a", "b", "c"].map(|id| spend(quotas, "eve", id, now)), [2, 5, 8]);
        assert_eq!(spend(quotas, "ann", "a", now), 2, "another user doesn't pay for them");
        assert_eq!(spend(quotas, "eve", "early", now), 5, "an older budget stays apart");
        assert_eq!(quotas.spent_until.len(), QUOTA_BUDGETS_MAX + 2);
        assert_eq!(quotas.take_untold(now).unwrap().len(), 3);

        let later = now + PAUSE_MAX;
        assert_eq!(["a", "b"].map(|id| spend(quotas, "eve", id, later)), [2, 2]);
        assert_eq!(quotas.spent_until.len(), 2);
    }
}
