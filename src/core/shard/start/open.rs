//! Opens a shard: recovers its groups from their files.

use std::collections::{BTreeSet, VecDeque};

use crate::dense::Manifest;
use crate::journal::cluster_tag::ClusterTag;
use crate::journal::format::{Entry, SEGMENT_HEADER_BYTES};
use crate::journal::recovery::{self, JournalFiles, Later, RecoverError, Recovered};
use crate::journal::salvage::Salvage;
use crate::journal::segments::Segments;
use crate::journal::source::{GroupFiles, SegmentSource};
use crate::journal::tail::{DamagedTail, damaged_tail};
use crate::journal::{Journal, JournalTail};
use crate::metadata::{Catalog, placement};
use crate::replica::vote::VoteFile;
use crate::replica::{Descriptor, Members, Replica, ReplicaStart};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::LogLevel;
use crate::shard::log::LogParts;
use crate::shard::log::checkpoint::{self, Checkpoint, CheckpointState, Owner};
use crate::shard::log::entry::{AppendedEntry, ControlItem};
use crate::shard::log::in_progress::is_in_progress_file;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::replay::replay;
use crate::shard::log::settled::Settled;
use crate::shard::log::states::Stores;
use crate::shard::repair::at_start::{self, Believed, DamageAtStart, Doubt};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::snapshot_transfer::install::SnapshotInstall;
use crate::shard::start::loss::{CURE_ALONE, Loss, loss_of, vote_of};
use crate::shard::start::owner;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{Chain, Position, Term};
use hutong_protocol::model::time::{Time, Wallclock};

/// A group that was recovered.
pub struct Opened {
    pub group: RaftGroup,
    /// For group 0, the catalog in its checkpoint.
    pub catalog: Option<Catalog>,
    /// Lines for the node's log.
    pub notes: Vec<(LogLevel, String)>,
}

/// Recovers one group.
///
/// # Errors
/// A message with the group, segment and position of what can't be trusted.
pub(crate) fn open_group(
    config: &ShardConfig,
    files: &GroupFiles,
    source: &mut dyn SegmentSource,
) -> Result<Opened, String> {
    let group = files.group;
    let expected = owner_in(config, files);
    owner::check_journal(expected, files, source).map_err(|why| refusal(config, group, &why))?;
    let mut opened = open_journal(config, files, source)?;
    let mut foreign = None;
    let manifest = Manifest::open_with(files, source, |directory| {
        foreign = foreign.take().or(owner::check_dense(expected, directory).err());
    });
    if let Some(why) = foreign {
        return Err(refusal(config, group, &why));
    }
    let mut settled = Settled::new(manifest);
    for (file, why) in &settled.manifest.unreadable {
        let line = format!("Raft group {group}: dense file {file} can't be read: {why}");
        opened.notes.push((LogLevel::Info, line));
    }
    if !opened.group.is_installing() {
        settled.adopt(&opened.group.log.partitions, &opened.group.log.stores.packs);
    }
    opened.group.log.settled = settled;
    Ok(opened)
}

/// The Raft group and the cluster to which these files must belong.
fn owner_in(config: &ShardConfig, files: &GroupFiles) -> Owner {
    Owner { group: files.group, cluster_tag: ClusterTag::of(&config.cluster_id) }
}

fn open_journal(
    config: &ShardConfig,
    files: &GroupFiles,
    source: &mut dyn SegmentSource,
) -> Result<Opened, String> {
    let group = files.group;
    if files.checkpoint.as_deref().is_some_and(is_in_progress_file) {
        let why = "what this node had of it was given up";
        return Ok(open_installing(config, files, LogLevel::Info, why));
    }
    if files.wants_snapshot {
        let why = "the other nodes have let go of what is damaged here";
        return Ok(open_installing(config, files, LogLevel::Info, why));
    }
    let found = match replay_group(config.node, config.segment_bytes, files, source) {
        Ok(found) => found,
        // Without the vote file, the leftovers of truncated entries look like damage. So the group
        // waits for a snapshot.
        Err(_) if vote_of(files).is_err() && !config.is_alone() => {
            return Ok(open_installing(config, files, LogLevel::Error, &Loss::Vote.to_string()));
        }
        Err(_)
            if files.checkpoint.is_some()
                && checkpoint_of(files).is_err()
                && !config.is_alone() =>
        {
            let why = Loss::Checkpoint.to_string();
            return Ok(open_installing(config, files, LogLevel::Error, &why));
        }
        Err(why) => return Err(refusal(config, group, &why)),
    };
    if let Some(Doubt { tail: DamagedTail { position, sign, .. }, .. }) =
        doubt(config, files, &found)
    {
        let why = format!("Raft group {group}: damaged entry at position {position}: {sign}");
        return Err(refusal(config, group, &why));
    }
    let members = members_at_start(config, group, &found);
    let mut notes = notes(group, &found);
    let lacks_members = lacks_members(config, group, &found, &members);
    match loss_of(files, &found).or(lacks_members.then_some(Loss::Checkpoint)) {
        None => {}
        Some(loss) if !lacks_members && is_harmless(config, loss, &members) => {
            notes
                .push((LogLevel::Error, format!("Raft group {group}: {loss}; it goes on without")));
        }
        Some(loss) if config.is_alone() => {
            return Err(refusal(config, group, &format!("Raft group {group}: {loss}")));
        }
        Some(loss) => {
            return Ok(open_installing(config, files, LogLevel::Error, &loss.to_string()));
        }
    }
    Ok(open_replayed(config, files, found, members, notes))
}

fn open_replayed(
    config: &ShardConfig,
    files: &GroupFiles,
    found: Replayed,
    members: Members,
    notes: Vec<(LogLevel, String)>,
) -> Opened {
    let group = files.group;
    let vote_file = vote_of(files).unwrap_or_else(|known| known);
    let Replayed { applied, recovered, .. } = found;
    let mut journal = Journal::new(
        group,
        config.node,
        recovered.segments.with_parts(&files.parts, &recovered.ends),
        recovered.tail,
        config.journal_cache_bytes,
    );
    journal.cluster_tag = ClusterTag::to_write(&config.cluster_id, config.marked_level);
    journal.set_sizes(config.first_journal_sizes());
    journal.prepare_segments();
    let mut replica = start_replica(config, group, &vote_file, members, applied, found.raft);
    if replica.is_alone() {
        replica.campaign();
    }
    let mut group = RaftGroup::new(LogParts {
        memory: config.memory,
        id: group,
        journal,
        replica,
        partitions: found.partitions,
        stores: found.stores,
        vote_file,
        applied,
        checkpoint: CheckpointState::new(applied.end).every(config.checkpoint_bytes),
        entries: found.entries,
    });
    group.log.replayed_date = found.latest_date;
    Opened { group, catalog: found.catalog, notes }
}

/// Adds the folder's path, and advice for the operator, to the reason why a group can't be opened.
fn refusal(config: &ShardConfig, group: RaftGroupId, why: &str) -> String {
    let cure = match config.is_alone() {
        true => CURE_ALONE,
        false => "If other nodes have the group, move the folder away, and they fill a new one",
    };
    format!("{why}. The folder is {}/group-{group}. {cure}", config.data_directory)
}

/// Whether a group should continue although it has lost files, instead of waiting for a snapshot.
fn is_harmless(config: &ShardConfig, loss: Loss, members: &Members) -> bool {
    match loss {
        // A lost vote does no harm if this node is the only voter, which can't elect two leaders.
        Loss::Vote => members.voters == [config.node],
        // A replica that has lost its last entries goes on without a snapshot if the group has up
        // to two voters, since no leader could be elected without it to send one. That is safe: the
        // other voter has all committed entries, and gives no vote to a shorter journal.
        Loss::Tail { .. } => !config.is_alone() && members.voters.len() <= 2,
        Loss::Folder | Loss::Journal | Loss::Checkpoint => false,
    }
}

/// Whether the group's members are unknown because its checkpoint is lost. Only the checkpoint has
/// the first members of a group that was added after the cluster was formed, and the members of a
/// node that was made a cluster of its own.
fn lacks_members(
    config: &ShardConfig,
    group: RaftGroupId,
    found: &Replayed,
    known: &Members,
) -> bool {
    !found.has_checkpoint()
        && match config.is_alone() {
            true => known.voters != [config.node] && found.recovered.last.index.0 > 0,
            false => group.0 >= config.groups,
        }
}

/// The damaged tail of a group, if other voters must be asked for it before the group is opened.
/// A replica that has lost other files waits for a snapshot instead.
fn doubt(config: &ShardConfig, files: &GroupFiles, found: &Replayed) -> Option<Doubt> {
    let tail = found.damaged_tail?;
    let members = members_at_start(config, files.group, found);
    let has_lost = loss_of(files, found).is_some_and(|loss| !matches!(loss, Loss::Tail { .. }))
        || lacks_members(config, files.group, found, &members);
    if config.is_alone() || has_lost {
        return None;
    }
    // The voters of the newest change of members are asked, too, since that change may have been
    // committed.
    let newest = member_changes(found).pop().unwrap_or_default();
    let voters = members.voters.into_iter().chain(newest.voters);
    Doubt::new(tail, voters.filter(|voter| *voter != config.node).collect())
}

fn members_at_start(config: &ShardConfig, group: RaftGroupId, found: &Replayed) -> Members {
    let checkpointed = known_members(config, group, found.members.clone());
    checkpointed.at_start(member_changes(found), config.node)
}

fn member_changes(found: &Replayed) -> Vec<Members> {
    let control = found.entries.iter().flat_map(|entry| &entry.control);
    let changes = control.filter_map(|item| match item {
        ControlItem::Members(members) => Some(members.clone()),
        _ => None,
    });
    changes.collect()
}

/// A group's members in its checkpoint. If it has none, they are the ones that it was formed with.
fn known_members(config: &ShardConfig, group: RaftGroupId, members: Members) -> Members {
    match members.voters.is_empty() {
        true => Members::formed(placement::replicas(group, &config.formed)),
        false => members,
    }
}

fn start_replica(
    config: &ShardConfig,
    group: RaftGroupId,
    vote_file: &VoteFile,
    members: Members,
    applied: Chain,
    entries: Vec<(Term, Descriptor)>,
) -> Replica {
    Replica::new(ReplicaStart {
        node: config.node,
        members,
        vote: vote_file.vote,
        held_by_all: vote_file.held_by_all,
        applied,
        entries,
        may_be_lost: config.knows_no_directory(),
        seed: config.seed ^ u64::from(group.0),
    })
}

/// Opens a group that must install a snapshot. Either the node stopped during an installation,
/// which an in-progress file shows, or the group's files are damaged or lost. Only the group's vote
/// is kept, unless that is lost, too.
fn open_installing(config: &ShardConfig, files: &GroupFiles, level: LogLevel, why: &str) -> Opened {
    let in_progress_file = files.checkpoint.as_deref().filter(|file| is_in_progress_file(file));
    let vote_file = vote_of(files).unwrap_or_else(VoteFile::forgotten);
    let id = files.group;
    let cache_bytes = config.journal_cache_bytes;
    let segments = Segments::new(config.segment_bytes, SegmentId(0), SegmentId(0));
    let tail = JournalTail { append: Position(0), last_crc: 0 };
    let nothing = Chain { end: Position(SEGMENT_HEADER_BYTES), ..Chain::default() };
    let members = known_members(config, id, Members::default());
    let mut group = RaftGroup::new(LogParts {
        memory: config.memory,
        id,
        journal: Journal::new(id, config.node, segments, tail, cache_bytes),
        replica: start_replica(config, id, &vote_file, members, nothing, Vec::new()),
        partitions: Partitions::default(),
        stores: Stores::default(),
        vote_file,
        applied: nothing,
        checkpoint: CheckpointState::new(nothing.end),
        entries: VecDeque::new(),
    });
    group.log.journal.cluster_tag = ClusterTag::to_write(&config.cluster_id, config.marked_level);
    group.log.journal.set_sizes(config.first_journal_sizes());
    group.install = Some(Box::new(SnapshotInstall::found(&files.segments, in_progress_file)));
    let note =
        format!("Raft group {id}: {why}: it takes no part in the group until it has a snapshot");
    Opened { group, catalog: None, notes: vec![(level, note)] }
}

/// Resumes a group that has installed a snapshot. It begins after the snapshot's checkpoint, where
/// there are no entries yet. Returns the checkpoint's catalog.
pub fn go_on_from(
    config: &ShardConfig,
    group: &mut RaftGroup,
    checkpoint: Checkpoint,
) -> Option<Catalog> {
    let Checkpoint { applied, partitions, stores, members, catalog } = checkpoint;
    let members = known_members(config, group.log.id, members);
    let vote_file = group.log.vote_file();
    group.log.replica =
        start_replica(config, group.log.id, &vote_file, members, applied, Vec::new());
    group.log.go_on_from(applied, partitions, stores);
    catalog
}

/// The content of a group's checkpoint and journal.
pub struct Replayed {
    /// The last entry that the checkpoint covers.
    pub applied: Chain,
    /// For group 0, the catalog in the checkpoint.
    pub catalog: Option<Catalog>,
    /// The partitions with the records of all entries. Their log starts are those of the
    /// checkpoint.
    pub partitions: Partitions,
    /// The stores in the checkpoint.
    pub stores: Stores,
    /// The group's members in the checkpoint. They are empty if there is no checkpoint.
    pub members: Members,
    /// The entries after the checkpoint.
    pub entries: VecDeque<AppendedEntry>,
    raft: Vec<(Term, Descriptor)>,
    /// The latest date of the entries after the checkpoint.
    latest_date: Wallclock,
    /// Where the journal ends.
    pub recovered: Recovered,
    /// The entry after the journal's last intact one, if it is damaged and not just unfinished.
    pub damaged_tail: Option<DamagedTail>,
    /// The blocks that the disk couldn't read.
    unreadable: BTreeSet<Position>,
}

impl Replayed {
    /// Whether a checkpoint was read. Every checkpoint has the group's members.
    pub(crate) fn has_checkpoint(&self) -> bool {
        self.applied.index.0 > 0 || !self.members.voters.is_empty()
    }
}

/// Reads a group's checkpoint and all later entries of its journal. It doesn't change any file.
///
/// # Errors
/// A message with the group, segment and position of what can't be trusted.
pub fn replay_group(
    node: NodeId,
    segment_bytes: u64,
    files: &GroupFiles,
    source: &mut dyn SegmentSource,
) -> Result<Replayed, String> {
    let Checkpoint { applied, mut partitions, stores, members, catalog } = checkpoint_of(files)?;
    let mut entries = VecDeque::new();
    let mut raft = Vec::new();
    let mut latest_date = Wallclock(0);
    let visit = |entry: &Entry<'_>| {
        latest_date = latest_date.max(entry.header.appended_at);
        let position = entry.header.position;
        let bytes = (entry.end().0 - position.0) as u32;
        raft.push((entry.header.term, Descriptor { position, bytes, crc: entry.crc }));
        entries.push_back(replay_from_disk(entry, &mut partitions));
    };
    let mut source = Salvage::new(source, segment_bytes);
    let recovered = recover(node, segment_bytes, files, applied, &mut source, visit);
    let (recovered, damaged_tail) = recovered.map_err(|error| error.to_string())?;
    Ok(Replayed {
        applied,
        catalog,
        partitions,
        stores,
        members,
        entries,
        raft,
        latest_date,
        recovered,
        damaged_tail,
        unreadable: source.unreadable,
    })
}

/// Passes each valid entry after a checkpoint to `visit`.
fn recover(
    node: NodeId,
    segment_bytes: u64,
    files: &GroupFiles,
    from: Chain,
    source: &mut Salvage<'_>,
    visit: impl FnMut(&Entry<'_>),
) -> Result<(Recovered, Option<DamagedTail>), RecoverError> {
    let vote_file = VoteFile::decode(&files.vote).unwrap_or_default();
    let journal_files = JournalFiles {
        group: files.group,
        node,
        segment_bytes,
        segments: &files.segments,
        truncation: vote_file.truncation,
        flushed: vote_file.flushed,
    };
    let Chain { index, term, crc, end } = from;
    let chain = recovery::Chain { index, term, crc };
    let recovered = recovery::recover(&journal_files, end, Some(chain), source, visit)?;
    let tail = damaged_tail(&journal_files, &recovered, source)?;
    Ok((recovered, tail))
}

/// Looks for damage that keeps a group from being opened but that other nodes may be able to
/// repair. That is damage in the entries after the checkpoint. It doesn't change any file.
pub fn damage_at_start(
    config: &ShardConfig,
    files: &GroupFiles,
    source: &mut dyn SegmentSource,
) -> Option<DamageAtStart> {
    // Files of another group or cluster aren't repaired. The operator must move them back, so they
    // must not be overwritten.
    owner::check_journal(owner_in(config, files), files, source).ok()?;
    let applied = checkpoint_of(files).ok()?.applied;
    let mut believed = vec![Believed { end: applied.end, term: applied.term, crc: applied.crc }];
    let segment_bytes = config.segment_bytes;
    let visit = |entry: &Entry<'_>| believed.push(at_start::believed(entry));
    let salvage = &mut Salvage::new(source, segment_bytes);
    let (later, doubt) = match recover(config.node, segment_bytes, files, applied, salvage, visit) {
        Err(RecoverError::Damaged { later, later_index, later_term, .. }) => {
            (Some(Later { position: later, index: later_index, term: later_term }), None)
        }
        Ok((recovered, Some(_))) => {
            let found = replay_group(config.node, segment_bytes, files, source).ok()?;
            (recovered.cut.and_then(|cut| cut.first_intact), Some(doubt(config, files, &found)?))
        }
        _ => return None,
    };
    let group = files.group;
    let segments = files.segments.clone();
    let vote_file = vote_of(files).ok()?;
    // The newest term that this node knows may be that of the intact entry after the damage, since
    // an entry may reach the disk before the vote file has its term.
    let term = vote_file.vote.term.max(later.map_or(Term(0), |later| later.term));
    Some(DamageAtStart {
        group,
        segments,
        segment_bytes,
        believed,
        later,
        doubt,
        term,
        vote_file,
        gathered: Default::default(),
    })
}

/// The state where replay begins: the checkpoint, or that of a new group.
fn checkpoint_of(files: &GroupFiles) -> Result<Checkpoint, String> {
    let problem = match &files.checkpoint {
        Some(bytes) if is_in_progress_file(bytes) => {
            let why = checkpoint::decode(bytes).err().unwrap_or_default();
            return Err(format!("Raft group {}: {why}", files.group));
        }
        Some(bytes) => match checkpoint::decode(bytes) {
            Ok(checkpoint) => return Ok(checkpoint),
            Err(problem) => problem,
        },
        None => "there is none".to_string(),
    };
    if let Some(first) = files.segments.first().copied().filter(|first| first.0 > 0) {
        let error = RecoverError::Checkpoint { group: files.group, first, problem };
        return Err(error.to_string());
    }
    Ok(Checkpoint::before_all(Members::default()))
}

fn notes(group: RaftGroupId, found: &Replayed) -> Vec<(LogLevel, String)> {
    let mut notes = Vec::new();
    let mut note = |level, line: String| notes.push((level, format!("Raft group {group}: {line}")));
    let replayed = found.raft.len();
    let blocks = found.unreadable.len();
    if replayed > 0 {
        note(LogLevel::Info, format!("replayed the last {replayed} entries of its journal"));
    }
    if let Some(first) = found.unreadable.first() {
        let line = format!(
            "the disk can't read {blocks} blocks of the journal, the first at position {first}. \
             New entries will be written over them. Check the disk"
        );
        note(LogLevel::Warn, line);
    }
    if let Some(DamagedTail { position, sign, .. }) = found.damaged_tail {
        let line = format!(
            "cut off a damaged entry at position {position}, and all behind it: {sign}. Their \
             records may have been acknowledged. Check the disk"
        );
        note(LogLevel::Warn, line);
    } else if let Some(cut) = found.recovered.cut {
        let line = format!(
            "cut a torn tail of {} entries, {} bytes, at position {}: it looks like writes that a \
             crash left unfinished",
            cut.entries, cut.bytes, cut.position
        );
        note(LogLevel::Info, line);
    }
    notes
}

/// Adds an entry of the journal to the partitions it belongs to.
fn replay_from_disk(entry: &Entry<'_>, partitions: &mut Partitions) -> AppendedEntry {
    // No partition is skipped as deleted, since that is only known once the shard has the catalog.
    let mut appended = replay(entry, partitions, Time(0), |_| false);
    appended.flushed_at = Some(Time(0));
    for grown in &appended.grown {
        // None of these records are in the cache.
        if let Some(partition) = partitions.get_mut(grown.partition) {
            partition.index.evict_before(entry.end());
        }
    }
    appended
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::source::NothingWritten;
    use crate::replica::Vote;
    use crate::shard::boundary::config::tests::config;
    use crate::shard::boundary::request_ids::ReplyTo;
    use crate::shard::log::in_progress::in_progress_file;
    use crate::shard::peers::wire::snapshot::{Offer, ReplicaStatus};
    use crate::shard::replication::snapshot_transfer::install::InstallWork;
    use hutong_protocol::duplex::Serial;
    use hutong_protocol::model::ids::ConnectionId;
    use hutong_protocol::model::position::LogIndex;

    /// A member that has discarded its journal, and knows of this term.
    fn emptied(term: Term) -> RaftGroup {
        let formed = vec![NodeId(0), NodeId(1), NodeId(2)];
        let config = ShardConfig { node: NodeId(1), formed, ..config() };
        let (_, slot) = VoteFile::default().next(Vote { term, voted_for: None });
        let mut vote = vec![0; slot.len()];
        vote.extend(slot);
        let group = RaftGroupId(0);
        let checkpoint = Some(in_progress_file(RaftGroupId(0), None));
        let files = GroupFiles { vote, checkpoint, ..GroupFiles::new(group) };
        open_group(&config, &files, &mut NothingWritten).expect("it opens").group
    }

    #[test]
    fn a_member_without_a_journal_takes_no_offer_of_who_led_before() {
        let mut group = emptied(Term(9));
        let empty = ReplicaStatus::Empty { term: Term(9), discarded: None };
        assert_eq!(group.status(), empty);
        let start = Position(SEGMENT_HEADER_BYTES);
        let until = Chain { index: LogIndex(20), term: Term(5), crc: 1, end: Position(20 << 12) };
        let offer = |term| Offer { start, until, checkpoint_bytes: 10, term: Term(term) };
        let connection = ConnectionId(1);
        let serial = Serial::default();
        let reply = ReplyTo { connection, serial, at_once: true };
        // This leader may lack entries that were acknowledged here in term 9.
        let work = group.on_offer(NodeId(0), offer(8), reply, Time(0));
        let refused = |work: &InstallWork| match work {
            InstallWork::Answer { to, status } => *to == reply && *status == empty,
            _ => false,
        };
        assert!(matches!(&work[..], [work] if refused(work)), "{work:?}");
        let work = group.on_offer(NodeId(2), offer(9), reply, Time(0));
        assert!(work.is_empty(), "{work:?}");
        let work = group.advance_install(Time(0));
        let taken = |work: &InstallWork| match work {
            InstallWork::Answer { status: ReplicaStatus::Installing(progress), .. } => {
                progress.offer == offer(9)
            }
            _ => false,
        };
        assert!(matches!(&work[..], [InstallWork::Cleared, work] if taken(work)), "{work:?}");
    }
}
