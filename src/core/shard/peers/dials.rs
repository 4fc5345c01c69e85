//! Decides which shards of other nodes this shard dials, and when. Failed dials are retried with
//! exponential backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shard::peers::link::RemoteShard;
use hutong_protocol::model::ids::{ConnectionId, NodeId};
use hutong_protocol::model::time::Time;

/// The first pause before a lost connection is dialed again. It doubles with each failure.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause before a lost connection is dialed again.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The shards of other nodes that this shard connects to.
#[derive(Debug, Default)]
pub(crate) struct Dials {
    places: BTreeMap<RemoteShard, Dial>,
}

#[derive(Debug)]
struct Dial {
    state: DialState,
    failures: u32,
    /// The shard is dialed only once for each call of `want_once`, and not again after a failure.
    is_once: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum DialState {
    Waiting(Time),
    Dialing(ConnectionId),
    Connected,
    /// The shard isn't dialed until `want_once` asks for it.
    Resting,
}

impl Dials {
    /// Keeps connections to exactly these shards of a node. Existing connections stay open.
    pub fn want(&mut self, node: NodeId, places: &[RemoteShard], now: Time) {
        let unwanted = |place: &RemoteShard, dial: &Dial| {
            place.node == node && !places.contains(place) && dial.state != DialState::Connected
        };
        self.places.retain(|place, dial| !unwanted(place, dial));
        for place in places {
            let state = DialState::Waiting(now);
            self.places.entry(*place).or_insert(Dial { state, failures: 0, is_once: false });
        }
    }

    /// Dials a shard once, unless it is already being dialed or kept connected.
    pub(crate) fn want_once(&mut self, place: RemoteShard, now: Time) {
        let resting = Dial { state: DialState::Resting, failures: 0, is_once: true };
        let dial = self.places.entry(place).or_insert(resting);
        if dial.state == DialState::Resting {
            dial.state = DialState::Waiting(now);
        }
    }

    /// Stops dialing all nodes except these.
    pub(crate) fn forget_all_but(&mut self, nodes: &[NodeId]) {
        self.places.retain(|place, _| nodes.contains(&place.node));
    }

    /// A shard that must be dialed now.
    pub fn due(&self, now: Time) -> Option<RemoteShard> {
        let is_due = |dial: &Dial| matches!(dial.state, DialState::Waiting(at) if at <= now);
        self.places.iter().find(|(_, dial)| is_due(dial)).map(|(place, _)| *place)
    }

    /// When the next shard must be dialed.
    pub fn next(&self) -> Option<Time> {
        let times = self.places.values().filter_map(|dial| match dial.state {
            DialState::Waiting(at) => Some(at),
            _ => None,
        });
        times.min()
    }

    /// Records that a shard is being dialed.
    pub fn began(&mut self, place: RemoteShard, connection: ConnectionId) {
        if let Some(dial) = self.places.get_mut(&place) {
            dial.state = DialState::Dialing(connection);
        }
    }

    /// A dialed connection is open. Returns the shard that it leads to.
    pub fn opened(&mut self, connection: ConnectionId) -> Option<RemoteShard> {
        let (place, dial) = self.find(connection)?;
        dial.state = DialState::Connected;
        Some(place)
    }

    /// A dial has failed. Returns the shard that couldn't be reached.
    pub fn failed(&mut self, connection: ConnectionId, now: Time) -> Option<RemoteShard> {
        let (place, _) = self.find(connection)?;
        self.lost(place, now);
        Some(place)
    }

    /// A connection was lost or refused.
    pub fn lost(&mut self, place: RemoteShard, now: Time) {
        if let Some(dial) = self.places.get_mut(&place) {
            let pause = PAUSE_MIN.saturating_mul(1 << dial.failures.min(10)).min(PAUSE_MAX);
            dial.failures += 1;
            dial.state =
                if dial.is_once { DialState::Resting } else { DialState::Waiting(now + pause) };
        }
    }

    /// The handshake succeeded: the other side is the expected shard.
    pub fn agreed(&mut self, place: RemoteShard) {
        if let Some(dial) = self.places.get_mut(&place) {
            dial.failures = 0;
        }
    }

    /// The number of failures since the last successful handshake with a shard.
    pub fn failures(&self, place: RemoteShard) -> u32 {
        self.places.get(&place).map_or(0, |dial| dial.failures)
    }

    fn find(&mut self, connection: ConnectionId) -> Option<(RemoteShard, &mut Dial)> {
        let mut dials = self.places.iter_mut();
        let found = dials.find(|(_, dial)| dial.state == DialState::Dialing(connection))?;
        Some((*found.0, found.1))
    }
}
