//! Where clients reach a node: an address for each of its listeners.

use hutong_protocol::limits::LISTENERS_MAX;
use hutong_protocol::model::ids::ListenerId;

/// Stands for the shard's number in the host of a listener that has one port for all shards.
pub const SHARD_IN_HOST: &str = "{shard}";

/// The address that the clients of one listener are told for shard 0. Shard s is at `port + s`,
/// unless the host has [`SHARD_IN_HOST`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub listener: String,
    pub host: String,
    pub port: u16,
}

/// The endpoints of a node, one for each listener. There is at least one. Other nodes connect to
/// the first, unless they were given another address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints(Vec<Endpoint>);

impl Endpoints {
    /// `None` if there are none, or too many.
    pub fn new(endpoints: Vec<Endpoint>) -> Option<Endpoints> {
        (1..=LISTENERS_MAX).contains(&endpoints.len()).then_some(Endpoints(endpoints))
    }

    /// The single endpoint of a tool or a test, whose listener needs no name.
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
    pub fn of(&self, listener: &str) -> Option<&Endpoint> {
        self.0.iter().find(|endpoint| endpoint.listener == listener)
    }
}
