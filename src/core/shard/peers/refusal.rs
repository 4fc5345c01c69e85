//! Why two nodes refuse to work together, and what follows from that.

use std::collections::BTreeSet;

use crate::shard::peers::hello::Hello;
use crate::shard::peers::link::RemoteShard;
use crate::shard::peers::{ALIVE, PeerEvent, Peers};
use hutong_protocol::limits::NODES_MAX;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::refusal::RefusalCode;
use hutong_protocol::model::release::{FeatureLevel, PEER_PROTOCOL_OLDEST};
use hutong_protocol::model::time::Time;

pub use crate::shard::peers::hello::Refusal;

/// How many reasons for refusals are remembered. The limit is needed because any process that
/// connects may claim any node id.
pub(super) const REFUSED_MAX: usize = 2 * NODES_MAX;

/// Why nodes were refused, or have refused this one, since they were last connected.
pub type Refused = BTreeSet<(NodeId, String)>;

/// The newest version of the peer protocol that both sides speak, if there is one.
pub(crate) fn common_version(own: &Hello, other: &Hello) -> Option<u16> {
    let version = own.version.min(other.version);
    (version >= own.oldest.max(other.oldest)).then_some(version)
}

/// The error message for the node `who`, if its newest protocol version (`speaks`) is too old.
fn too_old(who: &str, speaks: u16) -> Option<String> {
    let previous = FeatureLevel::FLOOR.release();
    (speaks < PEER_PROTOCOL_OLDEST).then(|| {
        format!(
            "{who} runs a release before {previous}: upgrade all nodes to {previous} first, or \
             stop them all and upgrade them together"
        )
    })
}

impl Refusal {
    /// The error message with its remedy, if the refusing node `who` runs a release that is too
    /// old. The reason which that release sends can't say how to upgrade to this one.
    pub fn of_old_release(&self, who: &str) -> Option<String> {
        too_old(who, self.speaks)
    }
}

/// Why a tool is refused. The text is shown to its user.
pub fn refusal_of_admin_client(own: &Hello, hello: &Hello) -> Option<String> {
    if common_version(own, hello).is_none() {
        return Some(format!(
            "this tool speaks version {} of the peer protocol, and node {} version {}: take the \
             one of the node's release",
            hello.version, own.node, own.version
        ));
    }
    let other = !hello.cluster_id.is_empty() && hello.cluster_id != own.cluster_id;
    other.then(|| {
        format!(
            "node {} is of cluster '{}', and not of cluster '{}'",
            own.node, own.cluster_id, hello.cluster_id
        )
    })
}

/// Why two nodes can't work together at all: they share no protocol version, belong to different
/// clusters, or have the same id. Both sides produce the same text.
pub(super) fn incompatible(own: &Hello, hello: &Hello) -> Option<String> {
    if let Some(why) = too_old(&format!("node {}", hello.node), hello.version) {
        return Some(why);
    }
    let (one, other) = in_order(own, hello);
    if common_version(own, hello).is_none() {
        return Some(format!(
            "node {} speaks version {} of the peer protocol, and node {} version {}: run the same \
             release on all nodes, or two that follow each other",
            one.node, one.version, other.node, other.version
        ));
    }
    if one.cluster_id != other.cluster_id {
        return Some(format!(
            "node {} is of cluster '{}', and node {} of cluster '{}': check --cluster-id and \
             --peers",
            one.node, one.cluster_id, other.node, other.cluster_id
        ));
    }
    (one.node == other.node)
        .then(|| format!("two nodes have the id {}: give each its own", one.node))
}

fn in_order<'a>(own: &'a Hello, hello: &'a Hello) -> (&'a Hello, &'a Hello) {
    if own.node <= hello.node { (own, hello) } else { (hello, own) }
}

fn listed(nodes: &[NodeId]) -> String {
    let numbers: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, numbers.join(", "))
}

/// Why one of two nodes can't follow the level of the other one's cluster. Both sides produce the
/// same text.
fn left_behind(own: &Hello, hello: &Hello) -> Option<String> {
    let behind = |one: &Hello, other: &Hello| one.levels.known < other.levels.marked;
    let (node, level) = match (behind(own, hello), behind(hello, own)) {
        (true, _) => (own, hello.levels.marked),
        (_, true) => (hello, own.levels.marked),
        _ => return None,
    };
    Some(format!(
        "the cluster is at level {level}, which node {} can't follow: it runs {}. Start it with \
         release {} or a later one",
        node.node,
        node.program(),
        level.release()
    ))
}

/// Which fixed settings differ between two nodes of the same cluster. Both sides produce the same
/// text.
fn misfits(own: &Hello, hello: &Hello) -> Option<String> {
    let (one, other) = in_order(own, hello);
    let formed = |hello: &Hello| hello.levels.formed;
    if formed(one) != formed(other) {
        return Some(format!(
            "node {} was made for a cluster that begins at level {}, and node {} for one that \
             begins at level {}: start all nodes of a new cluster with the same release and the \
             same --cluster-level, and the wrong one with an empty data directory",
            one.node,
            formed(one),
            other.node,
            formed(other)
        ));
    }
    if one.formed != other.formed {
        return Some(format!(
            "node {} was made for a cluster formed of {}, and node {} for one of {}: give all \
             nodes of a new cluster the same --peers, and the wrong one an empty data directory",
            one.node,
            listed(&one.formed),
            other.node,
            listed(&other.formed)
        ));
    }
    // Only the founders of a cluster must come from the same backup. Nodes that join later get all
    // their groups from the others.
    let have_formed = [one, other].iter().all(|hello| hello.formed.contains(&hello.node));
    if have_formed && one.origin != other.origin {
        return Some(format!(
            "nodes {} and {} weren't restored from the same backup: run the same 'hutong cluster \
             restore' for all nodes in --peers, each into an empty data directory",
            one.node, other.node
        ));
    }
    let fit = one.groups == other.groups && one.segment_bytes == other.segment_bytes;
    (!fit).then(|| {
        format!(
            "node {} was made with {} Raft groups and segments of {} bytes, node {} with {} groups \
             and segments of {} bytes: start all nodes of a new cluster with the same --groups and \
             --segment-bytes, and the wrong one with an empty data directory",
            one.node, one.groups, one.segment_bytes, other.node, other.groups, other.segment_bytes
        )
    })
}

impl Peers {
    /// Why this node refuses another one, if it does.
    pub(super) fn refusal(&self, hello: &Hello, now: Time) -> Option<Refusal> {
        let node = hello.node;
        let own = self.hello.node;
        if let Some(why) = incompatible(&self.hello, hello) {
            return Some(why.into());
        }
        if self.is_founded_again_by(hello) {
            let why = format!(
                "node {own} has a cluster '{}' without node {node}, which was started as a founder \
                 of one with that id. Check --peers of both: a node that has never served waits \
                 to be added after its next start",
                hello.cluster_id
            );
            return Some(Refusal { code: RefusalCode::FoundsAgain, ..why.into() });
        }
        if !self.members.contains(&node) {
            let why = format!(
                "node {node} is not of the cluster that node {own} knows: 'hutong cluster add' \
                 adds one, with an empty data directory and an id that was never used"
            );
            return Some(why.into());
        }
        let is_there_twice = self.is_there_twice(hello, now);
        if self.directories.get(&node).is_some_and(|known| *known != hello.directory) {
            // The operator has chosen the backup, so a restored node must not stop for an old one.
            if hello.origin != 0 && hello.origin != self.hello.origin {
                let why = format!(
                    "node {node} was restored from a backup, and node {own} still has the cluster \
                     from before: stop the nodes of one of the two clusters"
                );
                return Some(why.into());
            }
            let why = match is_there_twice {
                true => format!(
                    "node {node} runs, and another process with another data directory says that \
                     it is node {node} as well: give that one a --node-id of its own"
                ),
                false => format!(
                    "node {node} comes with another data directory than the one the cluster knows, \
                     so what it held and whom it voted for is lost. Start it with its own \
                     directory; if that is gone, 'hutong cluster remove {node}' and add a node \
                     under a new id"
                ),
            };
            return Some(Refusal { code: RefusalCode::OtherDirectory, ..why.into() });
        }
        let twice = || {
            format!(
                "another process is connected as node {node}: give each node its own --node-id and \
                 data directory"
            )
        };
        left_behind(&self.hello, hello)
            .or_else(|| misfits(&self.hello, hello))
            .or_else(|| is_there_twice.then(twice))
            .map(Refusal::from)
    }

    fn has_cluster(&self) -> bool {
        self.epoch > 0 || !self.directories.is_empty()
    }

    /// Whether this node's cluster exists, and the other node wants to found one together with it.
    pub(super) fn is_founded_again_by(&self, hello: &Hello) -> bool {
        let is_alone = self.members.len() == 1;
        let exists = is_alone || self.has_cluster();
        // A node that has become its cluster's only member still lists the former founders in its
        // hello. Those have left, so any other node that comes as a founder is founding it again.
        let is_new_founder = is_alone || !self.hello.formed.contains(&hello.node);
        let names_both =
            [hello.node, self.hello.node].iter().all(|node| hello.formed.contains(node));
        exists && is_new_founder && names_both
    }

    /// The feature level that this node's data directory must be marked for before it talks to the
    /// sender of `hello`, which may send data of that level. `None` if no mark is needed.
    ///
    /// If the directory can't be marked, on a full disk for example, the cluster can't rise to that
    /// level. This node then still talks to nodes that are marked for the level, but have no data
    /// of it yet.
    pub(super) fn must_mark(&self, hello: &Hello) -> Option<FeatureLevel> {
        let own = self.hello.levels.marked;
        let is_needed = hello.levels.current > own || !self.mark_fails;
        Some(hello.levels.marked).filter(|marked| *marked > own && is_needed)
    }

    fn is_there_twice(&self, hello: &Hello, now: Time) -> bool {
        let place = RemoteShard { node: hello.node, shard: hello.shard };
        let mut others = self.links.values().filter_map(|link| Some((link.peer?, link.last_heard)));
        others.any(|(peer, heard)| {
            peer.place == place && peer.incarnation != hello.incarnation && now.since(heard) < ALIVE
        })
    }

    /// Logs why a node was refused, or has refused this one. Refused nodes try again and again, so
    /// each reason is logged once.
    pub(super) fn note_refusal(&mut self, node: NodeId, refusal: &Refusal, line: String) {
        if self.refused.len() >= REFUSED_MAX {
            self.refused.clear();
        }
        if self.refused.insert((node, refusal.why.clone())) {
            self.note(line);
        }
    }

    /// A node that has dialed this one refuses to talk to it.
    pub(super) fn on_refusal(&mut self, from: NodeId, refusal: &Refusal) {
        let line = format!("node {from} refuses this one: {}", refusal.why);
        self.note_refusal(from, refusal, line);
        self.end_if_lost(from, refusal);
    }

    /// Stops this node if a refusal shows that it has lost its data: the node `by` knows it with an
    /// earlier data directory, or has a cluster without it.
    ///
    /// If this node's cluster has never seen `by`, then it is a second cluster, formed by nodes
    /// that have lost their data, and this node must stop. If the cluster has seen `by`, then `by`
    /// is out of date: it was away while this node replaced an earlier one. This node then
    /// continues.
    pub(super) fn end_if_lost(&mut self, by: NodeId, refusal: &Refusal) {
        let reason = format!("node {by} refuses this one: {}", refusal.why);
        let event = match refusal.code {
            // If this node has a cluster, too, then the refusing node may be the new one.
            RefusalCode::FoundsAgain if !self.has_cluster() => PeerEvent::Lost { reason },
            RefusalCode::OtherDirectory if !self.directories.contains_key(&by) => {
                match self.founder {
                    Some(_) => {
                        PeerEvent::SecondCluster { reason: reason + &self.how_to_replace(by) }
                    }
                    None => PeerEvent::Lost { reason },
                }
            }
            _ => return,
        };
        self.events.push(event);
    }
}
