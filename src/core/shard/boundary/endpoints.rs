//! Where clients reach a node: an address for each of its listeners.

use hutong_protocol::limits::LISTENERS_MAX;
use hutong_protocol::model::ids::ListenerId;

/// Stands for the shard's number in the host of a listener that has one port for all shards.
pub const SHARD_IN_HOST: &str = "{shard}";

/// The address that the clients of one listener are told for shard 0. Shard s is at `port + s`,
/// unless the host has [`SHARD_IN_HOST`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name. It is empty for a node of release 0.1.0, which has a single listener
    /// and doesn't tell its name.
    pub listener: String,
    pub host: String,
    pub port: u16,
}

/// The endpoints of a node. There is at least one. At the first, other nodes look for it, unless
/// they were told another address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints(Vec<Endpoint>);

impl Endpoints {
    /// `None` if there are none, or too many.
    pub fn new(endpoints: Vec<Endpoint>) -> Option<Endpoints> {
        (1..=LISTENERS_MAX).contains(&endpoints.len()).then_some(Endpoints(endpoints))
    }

    /// The single endpoint of a node that doesn't tell its listener's name.
    pub fn unnamed(host: impl Into<String>, port: u16) -> Endpoints {
        Endpoints(vec![Endpoint { listener: String::new(), host: host.into(), port }])
    }

    /// The endpoints of all listeners.
    pub fn all(&self) -> &[Endpoint] {
        &self.0
    }

    /// The endpoint of the first listener.
    pub fn first(&self) -> &Endpoint {
        &self.0[0]
    }

    /// The name of one of this node's own listeners.
    pub fn name(&self, listener: ListenerId) -> &str {
        self.0.get(usize::from(listener.0)).map_or("", |endpoint| &endpoint.listener)
    }

    /// Where the clients of a listener reach the node. `None` if it has no listener of that name.
    /// If either side doesn't tell a name, the first endpoint is as good as any.
    pub fn of(&self, listener: &str) -> Option<&Endpoint> {
        match listener.is_empty() || self.first().listener.is_empty() {
            true => Some(self.first()),
            false => self.0.iter().find(|endpoint| endpoint.listener == listener),
        }
    }
}
