//! Repairs a shard whose journals are damaged in the part that its start must read. The shard
//! fetches the damaged entries from other nodes before it is opened, and so before it votes or
//! serves. Meanwhile it answers other nodes that are repairing themselves (`answer_at_start`), and
//! gives running nodes the entries that they lack.

use std::convert::Infallible;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use flume::RecvTimeoutError;

use super::answer_at_start::answer_at_start;
use crate::data_dir::{group_dir, segment_path};
use crate::disk::segment_source::DirSource;
use crate::net::journal_client::JournalClient;
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::replica::vote::VOTE_FILE_BYTES;
use hutong_core::shard::peers::wire::repair::{JournalPlace, NotHeld};
use hutong_core::shard::repair::at_start::{
    BEHIND_ALL, DamageAtStart, OtherNode, Repaired, RepairedFile, RunningNode, Write, give_held,
    rewrite_headers,
};
use hutong_core::shard::start::open::damage_at_start;
use hutong_core::shard::{NodeAddress, ShardConfig};
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::{Position, Term};
use hutong_tls::NodeTls;

/// The pause before the other nodes are asked again for a damaged entry.
const PAUSE: Duration = Duration::from_secs(1);

/// The result of a repair at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtStart {
    /// Nothing was repaired: there was no damage, or there are no other nodes.
    AsItWas,
    /// Something was repaired, so the shard should try again to open its Raft groups.
    Repaired,
    /// The node must stop.
    Stopping,
}

/// Repairs all damage that keeps groups from being opened, with the help of other nodes. Waits
/// until one of them has the entries or can give a snapshot instead. Ends early when the sender of
/// `running` is dropped. `sockets` are those on which the shard listens.
pub fn repair_at_start(
    config: &ShardConfig,
    tls: &NodeTls,
    groups: &mut [GroupFiles],
    dir: &Path,
    sockets: &[Vec<OwnedFd>],
    running: &flume::Receiver<Infallible>,
) -> AtStart {
    let addresses = config.nodes.iter().chain(&config.elsewhere);
    let others = Vec::from_iter(addresses.filter(|address| address.node != config.node));
    let mut source = DirSource::new(dir);
    if groups.iter().any(|files| repair_headers(config, files, dir, &mut source)) {
        return AtStart::Repaired;
    }
    if others.is_empty() {
        return AtStart::AsItWas;
    }
    let mut outcome = AtStart::AsItWas;
    let ids: Vec<RaftGroupId> = groups.iter().map(|files| files.group).collect();
    // From the first damage until this function returns, threads answer other nodes' questions.
    let mut answers = None;
    for files in groups.iter_mut() {
        let mut logged_position = None;
        let mut repaired_position = None;
        while !files.wants_snapshot
            && let Some(mut damage) = damage_at_start(config, files, &mut source)
        {
            let group = damage.group;
            let position = damage.position();
            let is_first = logged_position.replace(position) != Some(position);
            if is_first {
                tracing::error!(
                    "Raft group {group}: damaged entry at position {position}, behind the last \
                     checkpoint: this node takes part in nothing before another one has given it \
                     what is damaged"
                );
            }
            answers.get_or_insert_with(|| answer_at_start(config, tls, dir, sockets));
            let write = &mut |target, at, bytes: &[u8]| {
                write_to(dir, group, target, at, bytes)?;
                if target == RepairedFile::Vote {
                    files.vote.resize(VOTE_FILE_BYTES, 0);
                    files.vote[at as usize..][..bytes.len()].copy_from_slice(bytes);
                }
                // Each write of a fetched entry counts as a repair, since the node that sends the
                // entries may fail after the last one that was needed.
                outcome = AtStart::Repaired;
                Ok(())
            };
            match repair(config, tls, &others, write, &mut damage, &mut source, is_first) {
                Repaired::Entries(_) | Repaired::Truncated
                    if repaired_position.replace(position) != Some(position) => {}
                Repaired::Trimmed => {
                    // A snapshot will replace this journal, which may have the last intact copy of
                    // an entry that is damaged on the leader. So such entries are handed over
                    // first.
                    give(config, tls, &others, &ids, &mut source);
                    files.wants_snapshot = true;
                    outcome = AtStart::Repaired;
                }
                // No other node had an intact copy of the damaged entry, or writing it didn't help.
                // Wait before the next attempt.
                Repaired::Entries(_) | Repaired::Truncated | Repaired::Nothing => {
                    give(config, tls, &others, &ids, &mut source);
                    if running.recv_timeout(PAUSE) == Err(RecvTimeoutError::Disconnected) {
                        return AtStart::Stopping;
                    }
                }
            }
        }
    }
    outcome
}

/// Writes a group's unreadable segment headers again. Returns whether that has healed any.
fn repair_headers(
    config: &ShardConfig,
    files: &GroupFiles,
    dir: &Path,
    source: &mut DirSource,
) -> bool {
    let group = files.group;
    let write = &mut |target, at, bytes: &[u8]| write_to(dir, group, target, at, bytes);
    let rewritten = rewrite_headers(config, files, source, write);
    let mut healed = rewritten.inspect_err(|why| tracing::error!("{why}")).unwrap_or_default();
    healed.retain(|segment| source.read(group, *segment, 0, &mut [0; ENTRY_ALIGN_BYTES]).is_ok());
    for segment in &healed {
        tracing::warn!(
            "Raft group {group}: the disk couldn't read the header of segment {segment}, so it was \
             written again. Check the disk"
        );
    }
    !healed.is_empty()
}

fn write_to(
    dir: &Path,
    group: RaftGroupId,
    target: RepairedFile,
    at: u64,
    bytes: &[u8],
) -> Result<(), String> {
    let path = match target {
        RepairedFile::Segment(segment) => segment_path(dir, group, segment),
        RepairedFile::Vote => group_dir(dir, group).join("vote"),
    };
    let written = File::options().write(true).open(&path).and_then(|file| {
        file.write_all_at(bytes, at)?;
        file.sync_data()
    });
    written.map_err(|error| format!("can't write {}: {error}", path.display()))
}

/// Asks the nodes in turn until one has the damaged entry.
fn repair(
    config: &ShardConfig,
    tls: &NodeTls,
    others: &[&NodeAddress],
    write: &mut Write<'_>,
    damage: &mut DamageAtStart,
    source: &mut DirSource,
    should_log: bool,
) -> Repaired {
    let group = damage.group;
    let position = damage.position();
    let mut outcome = Repaired::Nothing;
    for address in others {
        let node = address.node;
        let client = connect(config, tls, address);
        let repaired = client
            .map_err(|error| format!("{error:#}"))
            .and_then(|client| damage.repair(source, &mut AskedNode { client, node }, write));
        match repaired {
            Ok(Repaired::Nothing) if should_log => {
                tracing::warn!("Raft group {group}: node {node} doesn't have it yet");
            }
            Ok(Repaired::Nothing) => {}
            Ok(Repaired::Trimmed) => {
                tracing::warn!(
                    "Raft group {group}: node {node}, which leads it, has let go of what is damaged"
                );
                outcome = Repaired::Trimmed;
            }
            Ok(Repaired::Entries(entries)) => {
                tracing::warn!(
                    "Raft group {group}: {entries} damaged entries from position {position} on are \
                     whole again: node {node} had them"
                );
                return Repaired::Entries(entries);
            }
            Ok(Repaired::Truncated) => {
                tracing::warn!(
                    "Raft group {group}: cut off a damaged entry at position {position}, and all \
                     behind it: no voter has an intact copy. Their records may have been \
                     acknowledged. Check the disk"
                );
                return Repaired::Truncated;
            }
            Err(why) if should_log => tracing::warn!("Raft group {group}: from node {node}: {why}"),
            Err(_) => {}
        }
    }
    if outcome == Repaired::Nothing && damage.has_got_further() {
        return repair(config, tls, others, write, damage, source, should_log);
    }
    if should_log
        && outcome == Repaired::Nothing
        && let Some(doubt) = &damage.doubt
    {
        let nodes: Vec<String> = doubt.unheard.iter().map(NodeId::to_string).collect();
        tracing::warn!(
            "Raft group {group}: the entry is no torn tail: {}. Start the nodes that may have it: \
             {}",
            doubt.tail.sign,
            nodes.join(", ")
        );
    }
    outcome
}

/// Sends running nodes the entries that are damaged in their journals. A node that can't be reached
/// is skipped until the next call.
fn give(
    config: &ShardConfig,
    tls: &NodeTls,
    others: &[&NodeAddress],
    groups: &[RaftGroupId],
    source: &mut DirSource,
) {
    for address in others {
        let client = connect(config, tls, address);
        let Ok(client) = client else { continue };
        let mut other = GivenTo { client, by: config.node };
        for group in groups {
            if give_held(source, config.segment_bytes, *group, &mut other).is_err() {
                break;
            }
        }
    }
}

fn connect(config: &ShardConfig, tls: &NodeTls, to: &NodeAddress) -> anyhow::Result<JournalClient> {
    JournalClient::connect_by(&tls.dialer(), &to.host, to.port, &config.cluster_id)
}

/// A node that is asked for entries.
struct AskedNode {
    client: JournalClient,
    node: NodeId,
}

impl OtherNode for AskedNode {
    fn node(&self) -> NodeId {
        self.node
    }

    fn journal_start(&mut self, group: RaftGroupId) -> Result<Position, String> {
        let sums = self.client.sums(JournalPlace { group, at: BEHIND_ALL, previous_crc: None });
        Ok(sums.map_err(|error| format!("{error:#}"))?.map_or(Position(0), |sums| sums.start))
    }

    fn led(&mut self, place: JournalPlace, term: Term) -> Result<Option<Vec<u8>>, String> {
        self.client.led(place, term).map_err(|error| format!("{error:#}"))
    }

    fn held(&mut self, place: JournalPlace) -> Result<Result<Vec<u8>, NotHeld>, String> {
        self.client.held(place).map_err(|error| format!("{error:#}"))
    }
}

/// A running node that gets entries from this one.
struct GivenTo {
    client: JournalClient,
    by: NodeId,
}

impl RunningNode for GivenTo {
    fn damaged(&mut self, group: RaftGroupId) -> Result<Vec<JournalPlace>, String> {
        self.client.damaged(group).map_err(|error| format!("{error:#}"))
    }

    fn give(&mut self, place: JournalPlace, entry: &[u8]) -> Result<(), String> {
        self.client.give(self.by, place, entry).map_err(|error| format!("{error:#}"))
    }
}
