//! Tells a command which nodes may still serve clients by rights that it has taken away.

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

use crate::shard::api::admin::Admin;
use hutong_protocol::kafka::silent_nodes::SilentNodes;
use hutong_protocol::model::ids::RaftGroupId;

impl Admin<'_> {
    /// Adds the silent nodes that have a partition's only replica to a response, if the request
    /// asks for them.
    pub(super) fn tell_silent_nodes(
        &self,
        request: &MetadataRequest,
        response: &mut MetadataResponse,
    ) {
        let Some(asked) = SilentNodes::asked_version(request) else { return };
        let catalog = &self.control.catalog;
        let version = asked.min(catalog.version);
        let only_holder = |group: RaftGroupId| {
            let [node] = self.cluster.voters(group)[..] else { return None };
            let is_unheard =
                self.cluster.is_silent(node) || !self.cluster.is_informed(node, version);
            (is_unheard && catalog.topics_in(group).next().is_some()).then_some(node)
        };
        let nodes = catalog.layout().group_ids().filter_map(only_holder).map(|node| node.0);
        SilentNodes { version, nodes: nodes.collect() }.tag(response);
    }
}
