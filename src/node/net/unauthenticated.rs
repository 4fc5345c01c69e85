//! The connections of a shard that are in their TLS handshake or their first login.
//!
//! The number of such connections is limited. If new ones were refused at the limit, a single
//! client could lock all others out. So an old connection is closed instead, from the address that
//! has the most.
//!
//! A machine that opens thousands of connections in a *burst* may be slower than the shard. It
//! would always lose the connection whose login it is about to finish. So while its logins make
//! progress, no new connections are accepted.
//!
//! There is no fixed limit for each address. After a restart, it would refuse the many clients
//! behind one gateway.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use hutong_protocol::limits::UNAUTHENTICATED_MAX;
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Time;

/// During a burst of connections, each completed login holds new connections back for this long.
const BURST_TIMEOUT: Duration = Duration::from_millis(250);

/// The unauthenticated connections of one shard. An older connection has a lower id.
#[derive(Debug, Default)]
pub struct Unauthenticated {
    by_origin: BTreeMap<IpAddr, BTreeSet<ConnectionId>>,
    count: usize,
    burst_until: Option<Time>,
}

impl Unauthenticated {
    /// Adds a connection. If that is one too many, removes and returns the one that must be closed.
    pub fn add(&mut self, address: IpAddr, id: ConnectionId) -> Option<ConnectionId> {
        self.count += usize::from(self.by_origin.entry(origin(address)).or_default().insert(id));
        if self.count <= UNAUTHENTICATED_MAX {
            return None;
        }
        let most =
            self.by_origin.iter().max_by_key(|(_, ids)| (ids.len(), Reverse(ids.first())))?;
        let address = *most.0;
        let oldest = *most.1.first()?;
        self.remove(address, oldest);
        Some(oldest)
    }

    /// Removes a connection, if it is there.
    pub fn remove(&mut self, address: IpAddr, id: ConnectionId) {
        let Some(ids) = self.by_origin.get_mut(&origin(address)) else { return };
        self.count -= usize::from(ids.remove(&id));
        if ids.is_empty() {
            self.by_origin.remove(&origin(address));
        }
    }

    /// Removes a connection that has finished its handshake and its login.
    pub fn admit(&mut self, address: IpAddr, id: ConnectionId, now: Time) {
        // Logins only hold new connections back if they come from the older half of an address's
        // many waiting connections. A client that logs in quickly among many silent connections is
        // one of the newest, and doesn't count.
        if let Some(ids) = self.by_origin.get(&origin(address))
            && ids.len() >= UNAUTHENTICATED_MAX / 4
            && ids.range(..id).count() < ids.len() / 2
        {
            self.burst_until = Some(now + BURST_TIMEOUT);
        }
        self.remove(address, id);
    }

    /// Whether new connections should wait, because many older ones are finishing their logins.
    pub(crate) fn is_in_burst(&self, now: Time) -> bool {
        self.are_many() && self.burst_until.is_some_and(|until| now < until)
    }

    /// Whether the unauthenticated connections have reached half of their limit.
    pub(crate) fn are_many(&self) -> bool {
        self.count >= UNAUTHENTICATED_MAX / 2
    }
}

/// The address under which a client's connections are counted. One machine can have all addresses
/// of an IPv6 network, so such a network counts as one address.
fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_crowd_that_makes_progress_keeps_others_waiting() {
        let mut unauthenticated = Unauthenticated::default();
        let address = IpAddr::from([192, 0, 2, 1]);
        let now = Time(0);
        let newest = UNAUTHENTICATED_MAX as u64;
        for id in 1..=newest {
            unauthenticated.add(address, ConnectionId(id));
        }
        unauthenticated.remove(address, ConnectionId(1));
        unauthenticated.admit(address, ConnectionId(newest), now);
        assert!(!unauthenticated.is_in_burst(now));
        unauthenticated.admit(address, ConnectionId(2), now);
        assert!(
            unauthenticated.is_in_burst(now) && !unauthenticated.is_in_burst(now + BURST_TIMEOUT)
        );
    }

    #[test]
    fn the_oldest_unauthenticated_of_the_busiest_network_goes() {
        let mut unauthenticated = Unauthenticated::default();
        let lone = IpAddr::from([192, 0, 2, 1]);
        let crowd = |id: u64| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, id as u16]);
        assert_eq!(unauthenticated.add(lone, ConnectionId(0)), None);
        for id in 1..UNAUTHENTICATED_MAX as u64 {
            assert_eq!(unauthenticated.add(crowd(id), ConnectionId(id)), None);
        }
        assert_eq!(unauthenticated.add(lone, ConnectionId(5000)), Some(ConnectionId(1)));
        // The end of a connection that had to go makes no more room.
        unauthenticated.remove(crowd(1), ConnectionId(1));
        assert_eq!(unauthenticated.add(lone, ConnectionId(5001)), Some(ConnectionId(2)));
        unauthenticated.remove(crowd(3), ConnectionId(3));
        assert_eq!(unauthenticated.add(lone, ConnectionId(5002)), None);
    }
}
