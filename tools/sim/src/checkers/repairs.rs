//! Checks that damaged journals are repaired once the faults have stopped.

use crate::machine::Host;
use hutong_core::journal::format::Entry;

/// Faults stopped long ago, and every journal was checked since then. Checks that no entry is
/// damaged that another node still has, and that no node waits for a snapshot. Then any node
/// may fail.
///
/// # Errors
/// What isn't repaired yet.
pub fn all_repaired(hosts: &[Host]) -> Result<(), String> {
    for (node, host) in hosts.iter().enumerate() {
        if let Some(group) = host.replicas().find(|group| group.is_installing()) {
            let id = group.log.id;
            return Err(format!("liveness: node {node} still waits for a snapshot of group {id}"));
        }
        if !host.rotten.is_empty() && host.node.is_none() && !host.is_gone {
            return Err(format!("liveness: node {node} isn't mended, and can't start"));
        }
        for &(group, position) in &host.rotten {
            // Stale bytes on the disk may form a valid entry, so the checksums of the replicas'
            // entries are compared.
            let crc =
                |host: &Host| Some(Entry::read(&host.disk.entry(group, position)?, position)?.crc);
            let has_better = |other: &Host| {
                other.reach(group).is_some_and(|reach| reach.contains(&position))
                    && crc(other).is_some_and(|theirs| Some(theirs) != crc(host))
            };
            let needs_it = host.reach(group).is_some_and(|reach| position >= reach.start);
            if needs_it && hosts.iter().any(has_better) {
                return Err(format!(
                    "liveness: the entry of group {group} at {position} is damaged on node {node}, \
                     and nobody mends it"
                ));
            }
        }
    }
    Ok(())
}
