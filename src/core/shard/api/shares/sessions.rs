//! Share sessions. A session belongs to one member on one shard, and has the partitions that the
//! member reads there. It has no timeout, but ends with the connection that has opened it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use siphasher::sip::SipHasher13;

use super::spot::NamedPartition;
use crate::queues::{Owner, QueueId};
use crate::replicated::Caller;
use hutong_protocol::model::ids::ConnectionId;

#[derive(Debug)]
pub(super) struct ShareSession {
    pub group: Rc<str>,
    member: Rc<str>,
    /// The hash of `member`, by which the member gets back the locks of an earlier session.
    pub claimant: u64,
    pub connection: ConnectionId,
    /// Whether the consumer has ever renewed a lock. Such a consumer keeps its locks for a moment
    /// while it connects again.
    pub renews: bool,
    /// Counts the session's fetches from a random number on, so that its partitions take turns at
    /// being read first.
    pub turn: Option<usize>,
    /// The epoch that the session's next request must have.
    pub epoch: i32,
    pub partitions: BTreeSet<NamedPartition>,
    /// The queues in which the session may have locks, even if it has dropped their partitions.
    pub held: BTreeSet<QueueId>,
    /// The session's latest ShareFetch request.
    pub fetch: Option<Caller>,
}

/// The sessions of a shard.
#[derive(Debug, Default)]
pub(super) struct ShareSessions {
    all: BTreeMap<Owner, ShareSession>,
    /// The sessions by group id and member id.
    by_name: BTreeMap<Rc<str>, BTreeMap<Rc<str>, Owner>>,
    by_connection: BTreeSet<(ConnectionId, Owner)>,
    opened: u64,
}

impl ShareSessions {
    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub fn find(&self, group: &str, member: &str) -> Option<Owner> {
        self.by_name.get(group)?.get(member).copied()
    }

    pub fn get_mut(&mut self, owner: Owner) -> Option<&mut ShareSession> {
        self.all.get_mut(&owner)
    }

    /// Any one of the sessions that a connection has opened.
    pub fn of_connection(&self, connection: ConnectionId) -> Option<Owner> {
        let own = (connection, Owner(0))..=(connection, Owner(u64::MAX));
        self.by_connection.range(own).next().map(|(_, owner)| *owner)
    }

    /// Opens a member's session. If the member already has one, that session moves to this
    /// connection and keeps its locks.
    pub fn open(&mut self, group: &str, member: &str, connection: ConnectionId) -> Owner {
        let owner = self.find(group, member).unwrap_or(Owner(self.opened));
        self.opened += 1;
        let session = self.all.entry(owner).or_insert_with(|| {
            let group = Rc::<str>::from(group);
            let member = Rc::<str>::from(member);
            self.by_name.entry(group.clone()).or_default().insert(member.clone(), owner);
            let claimant = SipHasher13::new().hash(member.as_bytes());
            ShareSession {
                group,
                member,
                claimant,
                renews: false,
                turn: None,
                connection,
                epoch: 0,
                partitions: BTreeSet::new(),
                held: BTreeSet::new(),
                fetch: None,
            }
        });
        self.by_connection.remove(&(session.connection, owner));
        self.by_connection.insert((connection, owner));
        session.connection = connection;
        session.epoch = 0;
        owner
    }

    pub fn remove(&mut self, owner: Owner) -> Option<ShareSession> {
        let session = self.all.remove(&owner)?;
        self.by_connection.remove(&(session.connection, owner));
        let members = self.by_name.get_mut(&session.group)?;
        members.remove(&session.member);
        if members.is_empty() {
            self.by_name.remove(&session.group);
        }
        Some(session)
    }

    /// Removes the queues that no longer exist from each session's `held`.
    pub fn retain_held(&mut self, exists: impl Fn(QueueId) -> bool) {
        self.all.values_mut().for_each(|session| session.held.retain(|id| exists(*id)));
    }
}
