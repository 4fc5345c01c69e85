//! Divides a port's open files between its HTTP connections and its connections to the brokers.

use std::cell::RefCell;
use std::os::fd::RawFd;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::limits::{PORT_BROKER_TIMEOUT, PORT_CLIENTS_MAX};
use super::link::{ConnectionPurpose, Link};
use hutong_node::http::Refusal;
use hutong_node::os::host::descriptors_for_clients;

/// A port gets this part of the files that the node has for clients. Each of its connections to a
/// shard of this node takes another file there.
const PORT_DIVISOR: usize = 4;

/// The connections to brokers that one caller keeps for its next requests.
pub(super) type IdleLinks = RefCell<Vec<Link>>;

/// The open files of one port.
pub struct PortFiles {
    /// The most HTTP connections.
    pub clients: usize,
    /// The first descriptor that is reserved for the node's journals.
    descriptors_max: RawFd,
    /// Long polls have files of their own, so that they never keep a write waiting.
    for_fetches: Arc<Semaphore>,
    for_others: Arc<Semaphore>,
    idle: RefCell<Vec<Weak<IdleLinks>>>,
}

impl PortFiles {
    /// The files of a port on a node with this many shards.
    pub fn new(shards: usize) -> PortFiles {
        let descriptors_max = descriptors_for_clients(shards);
        let files = descriptors_max as usize / PORT_DIVISOR;
        let clients = (files / 2).clamp(2, PORT_CLIENTS_MAX);
        let each = (files.saturating_sub(clients) / 2).max(2);
        let links = || Arc::new(Semaphore::new(each));
        PortFiles {
            clients,
            descriptors_max,
            for_fetches: links(),
            for_others: links(),
            idle: RefCell::default(),
        }
    }

    /// Whether a connection may keep this descriptor. Kafka clients may have all the lower ones.
    pub fn admits(&self, descriptor: RawFd) -> bool {
        descriptor < self.descriptors_max
    }

    /// A new caller's list of idle connections, from which other callers may close some.
    pub(super) fn new_idle_list(&self) -> Rc<IdleLinks> {
        let list = Rc::default();
        let mut all = self.idle.borrow_mut();
        all.retain(|list| list.strong_count() > 0);
        all.push(Rc::downgrade(&list));
        list
    }

    /// Waits for the file of a new connection. Idle connections are closed to make room.
    pub(super) async fn take(
        &self,
        purpose: ConnectionPurpose,
    ) -> Result<OwnedSemaphorePermit, Refusal> {
        let files = self.of(purpose);
        if self.are_used_up(purpose) {
            for list in self.idle.borrow().iter().filter_map(Weak::upgrade) {
                list.borrow_mut().retain(|link| !Arc::ptr_eq(self.of(link.purpose), files));
            }
        }
        let taken = timeout(PORT_BROKER_TIMEOUT, files.clone().acquire_owned()).await;
        taken.ok().and_then(Result::ok).ok_or_else(lacks_files)
    }

    /// Whether no file is free for such a connection, so that other requests may wait for one.
    pub(super) fn are_used_up(&self, purpose: ConnectionPurpose) -> bool {
        self.of(purpose).available_permits() == 0
    }

    fn of(&self, purpose: ConnectionPurpose) -> &Arc<Semaphore> {
        if purpose == ConnectionPurpose::Fetch { &self.for_fetches } else { &self.for_others }
    }
}

/// The refusal of a request that finds no file for its connection to a broker.
pub(super) fn lacks_files() -> Refusal {
    Refusal::new(503, "the node may open no more files for this port: raise its ulimit -n")
}
