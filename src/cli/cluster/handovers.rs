//! Finds the Raft groups that aren't led by the nodes that the layout plans for them, and waits for
//! their handovers. After a restart or an election, a leader hands over within seconds.

use std::time::{Duration, Instant};

use anyhow::anyhow;

use super::change::{Cluster, PAUSE, WaitArgs};
use super::found::{ClusterState, list};
use crate::complain;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

/// How long `hutong cluster add` waits for the leaders. The node is added in any case.
const AFTER_ADD_MAX: Duration = Duration::from_secs(30);

const CAUSES: &str =
    "a node only takes over once it has caught up, and while its disk and its links work";

/// A Raft group that another node should lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Handover {
    group: RaftGroupId,
    to: NodeId,
    /// Whether the group has a leader, and the planned one runs.
    is_possible: bool,
}

/// The handovers that the layout asks for. There are none if no node tells the layout.
pub(super) fn due(found: &ClusterState) -> Vec<Handover> {
    let Some(layout) = &found.layout else { return Vec::new() };
    let handover = |group: RaftGroupId| {
        let to = layout.first(group)?;
        let led = found.groups.get(group.0 as usize).and_then(|group| group.led.as_ref());
        let runs = found.nodes.iter().any(|node| node.id == to.0 as i32 && node.problem.is_none());
        let is_done = led.is_some_and(|led| led.node == to.0 as i32);
        (!is_done).then_some(Handover { group, to, is_possible: led.is_some() && runs })
    };
    layout.group_ids().filter_map(handover).collect()
}

/// A sentence that names the groups and their planned leaders, unless there are none.
pub(super) fn sentence(handovers: &[Handover]) -> Option<String> {
    let named = handovers.iter().map(|due| format!("Raft group {} (node {})", due.group, due.to));
    let named = list(&Vec::from_iter(named));
    (!handovers.is_empty()).then(|| format!("not led by the planned node yet: {named}"))
}

impl Cluster<'_> {
    /// Waits until each group is led by its planned node. The error names those that aren't.
    pub(super) fn wait_for_handovers(&self, args: &WaitArgs) -> anyhow::Result<()> {
        let mut left = None;
        let outcome = self.wait(args, "each Raft group has its planned leader", |found| {
            left = sentence(&due(found));
            found.layout.is_some() && left.is_none()
        });
        outcome.map_err(|error| match left {
            Some(left) => anyhow!("{error:#}; {left}; {CAUSES}"),
            None => error,
        })
    }

    /// Waits for the handovers that an added node has caused, so that all shards lead the next
    /// topic from its start. It only warns if they take long.
    pub(super) fn wait_for_handovers_after_add(&self) {
        let until = Instant::now() + AFTER_ADD_MAX;
        loop {
            let problem = match self.query_state() {
                Ok(found) => {
                    let mut possible = due(&found);
                    possible.retain(|handover| handover.is_possible);
                    let Some(left) = sentence(&possible) else { return };
                    format!("{left}; {CAUSES}")
                }
                Err(error) => format!("can't tell which nodes lead the Raft groups: {error:#}"),
            };
            if Instant::now() >= until {
                return complain(&problem);
            }
            std::thread::sleep(PAUSE);
        }
    }
}
