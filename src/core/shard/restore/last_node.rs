//! Turns the last node of a cluster into a cluster of its own, after all others are gone for good.
//!
//! Nobody else can say which entries were committed, so all entries in the node's journals count as
//! committed. Each group gets a checkpoint after its last entry, with this node as its only member.
//! The checkpoint of group 0 also has a layout without the other nodes, and `fence` shuts out all
//! earlier producers. The journals don't change, and the next start is like any other.
//!
//! A copy of a node's data directory starts in the same way, since it knows nothing of what other
//! nodes did after it was made. So does the only node of a cluster, if it has lost files.

use std::collections::{BTreeMap, VecDeque};

use crate::coordinator::{CommittedOffset, Record, Store};
use crate::journal::cluster_tag::ClusterTag;
use crate::journal::source::{GroupFiles, SegmentSource};
use crate::metadata::placement::coordinator_of;
use crate::metadata::{Catalog, Command, Layout};
use crate::replica::vote::VOTE_FILE_BYTES;
use crate::replica::{Members, Vote};
use crate::shard::log::checkpoint::{Checkpoint, Owner};
use crate::shard::log::entry::{AppendedEntry, ControlItem, Undecodable};
use crate::shard::log::in_progress::is_in_progress_file;
use crate::shard::log::states::StateKind;
use crate::shard::log::transactions::apply_edges;
use crate::shard::restore::fence::fence;
use crate::shard::restore::moves::{Unusable, arrived_behind, end_moves};
use crate::shard::restore::progress::KeptProgress;
use crate::shard::restore::unmarked::Unmarked;
use crate::shard::start::loss::{Loss, TERMS_LEFT_OUT, loss_of, vote_of};
use crate::shard::start::open::{Replayed, replay_group};
use crate::shard::start::owner;
use crate::transactions::{self, KnownEnds};
use hutong_protocol::model::ids::{CATALOG_GROUP, FirstKey, NodeId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{Chain, LogIndex, Offset, Position, Term};
use hutong_protocol::model::release::FeatureLevel;

/// The settings that were fixed when the data directory was created.
#[derive(Clone, Copy, Debug)]
pub struct LastNode<'a> {
    pub node: NodeId,
    /// The nodes that formed the cluster. `groups` and `formed_level` are its number of groups and
    /// its feature level at that time.
    pub formed: &'a [NodeId],
    pub groups: u32,
    pub formed_level: FeatureLevel,
    pub segment_bytes: u64,
}

/// The new state of the node as a cluster of its own.
#[derive(Debug, Default)]
pub struct Alone {
    /// The new files of each group, in the order in which they must be written. The whole operation
    /// can be repeated until the last group's files are replaced. The last is group 0, or a group
    /// with a loss if the node had no others.
    pub groups: Vec<GroupAlone>,
    /// The other nodes. Their ids are never used again.
    pub gone: Vec<NodeId>,
    /// The groups that have lost files, or parts of them.
    pub losses: BTreeMap<RaftGroupId, Loss>,
    pub topics: usize,
    /// Topics with partitions that this node had no copy of. These partitions are empty now.
    pub emptied: Vec<String>,
    /// The numbers of the emptied partitions, for each topic that also has partitions which weren't
    /// lost.
    pub emptied_in_part: BTreeMap<String, Vec<i32>>,
    /// The topics and numbers of moved partitions whose copy may not have reached this node whole.
    pub partly_moved: Vec<(String, usize)>,
    /// How many Raft groups act as coordinators for consumer groups and transactional ids.
    /// `emptied_coordinators` are those of which this node had no replica.
    pub coordinators: u32,
    pub emptied_coordinators: Vec<RaftGroupId>,
    /// Whether any partition has a record.
    pub has_records: bool,
    /// Whether any partition has records in a bucket.
    pub has_packs: bool,
    pub partitions: usize,
    pub consumer_groups: usize,
    pub users: usize,
}

/// The files with which a group begins in the new cluster.
#[derive(Debug)]
pub struct GroupAlone {
    pub group: RaftGroupId,
    pub vote: Vec<u8>,
    pub checkpoint: Vec<u8>,
    /// Whether this node had no replica of the group. Any leftovers of a journal are then deleted.
    pub is_new: bool,
}

/// The state of all groups after all entries in a node's journals are applied.
#[derive(Default)]
struct Journals {
    settled: BTreeMap<RaftGroupId, Checkpoint>,
    /// The commands that the catalog doesn't include yet.
    commands: Vec<Command>,
    ends: KnownEnds,
    losses: BTreeMap<RaftGroupId, Loss>,
}

/// A group of a backup whose entries are applied up to the last one whose consumer progress, such
/// as committed offsets, is kept.
struct PartlyApplied {
    group: RaftGroupId,
    checkpoint: Checkpoint,
    unmarked: Unmarked,
    /// The remaining entries, without the consumers' progress.
    later: VecDeque<AppendedEntry>,
}

impl LastNode<'_> {
    /// Reads all groups on the node's disk, and returns the state with which they begin. It doesn't
    /// change any file.
    ///
    /// # Errors
    /// A message, if the node has neither others nor lost files, or if a file can't be trusted.
    pub fn alone(
        &self,
        files: &[GroupFiles],
        source: &mut dyn SegmentSource,
    ) -> Result<Alone, String> {
        self.begin_anew(files, source, &KeptProgress::default(), |layout, has_losses| match layout
            .nodes
            .len()
        {
            1 if has_losses => Ok(Layout { epoch: layout.epoch + 1, ..layout.clone() }),
            _ => layout.with_only(self.node),
        })
        .map_err(|why| why.to_string())
    }

    /// Returns the state with which the groups begin as a cluster of their own, for a copy of a
    /// node's data directory, also if that node had no others. `directory` is the copy's own random
    /// number, by which other nodes tell it from the original.
    ///
    /// # Errors
    /// An error message, if the files can't be trusted.
    pub fn copied(
        &self,
        files: &[GroupFiles],
        source: &mut dyn SegmentSource,
        directory: u128,
    ) -> Result<Alone, String> {
        self.copied_with(files, source, directory, &KeptProgress::default())
    }

    /// Returns the state with which the groups of a copied data directory begin, keeping only this
    /// much of the consumers' progress.
    ///
    /// # Errors
    /// An error message, if the files can't be trusted.
    pub fn copied_with(
        &self,
        files: &[GroupFiles],
        source: &mut dyn SegmentSource,
        directory: u128,
        progress: &KeptProgress,
    ) -> Result<Alone, String> {
        self.begin_anew(files, source, progress, |layout, _| {
            let mut next = match layout.nodes.len() {
                1 => Layout { epoch: layout.epoch + 1, ..layout.clone() },
                _ => layout.with_only(self.node)?,
            };
            let node = next.nodes.get_mut(&self.node);
            let node = node.ok_or_else(|| format!("node {} isn't of its cluster", self.node))?;
            // A copied data directory forgets the address of the original node, since the copy may
            // run anywhere. It gets its address from its command line.
            node.directory = directory;
            node.address = None;
            Ok(next)
        })
        .map_err(|why| why.to_string())
    }

    /// Returns the state with which the groups of a whole cluster's backup begin on one node. This
    /// node holds all its groups.
    ///
    /// # Errors
    /// If the files can't be trusted, or a partition has moved while the backup point was taken.
    pub fn of_cluster(
        &self,
        files: &[GroupFiles],
        source: &mut dyn SegmentSource,
        progress: &KeptProgress,
    ) -> Result<Alone, Unusable> {
        self.begin_anew(files, source, progress, |layout, _| Ok(layout.restored_on(&[self.node])))
    }

    fn begin_anew(
        &self,
        files: &[GroupFiles],
        source: &mut dyn SegmentSource,
        progress: &KeptProgress,
        next_layout: impl FnOnce(&Layout, bool) -> Result<Layout, String>,
    ) -> Result<Alone, Unusable> {
        let Journals { mut settled, commands, ends, losses } =
            self.apply_journals(files, source, progress)?;
        let catalog_group = settled.get_mut(&CATALOG_GROUP);
        let catalog_group = catalog_group
            .ok_or_else(|| "Raft group 0, which has the catalog, isn't here".to_owned())?;
        let found = catalog_group.catalog.take();
        let mut catalog =
            found.unwrap_or_else(|| Catalog::new(self.groups, self.formed, self.formed_level));
        let next_layout = |layout: &Layout| next_layout(layout, !losses.is_empty());
        let gone = leave_alone(&mut catalog, commands, self.node, next_layout)?;
        let term = Term(last_term(files, &settled).0 + catalog.terms_to_skip());
        let all = (0..catalog.groups()).map(RaftGroupId);
        let all: Vec<RaftGroupId> =
            all.filter(|group| !catalog.layout().is_given_up(*group)).collect();
        let new: Vec<RaftGroupId> =
            all.iter().copied().filter(|group| !settled.contains_key(group)).collect();
        let partly_moved =
            arrived_behind(&catalog, |group| Some(settled.get(&group)?.applied.index));
        for group in &new {
            settled.insert(*group, Checkpoint::before_all(Members::formed(vec![self.node])));
        }
        end_moves(&mut settled, &mut catalog, &progress.until)?;
        hold_offsets(&mut settled, &catalog);
        fence(&mut settled, &mut catalog, &ends)?;
        let mut alone = Alone { partly_moved, ..Alone::without(&new, gone, &catalog) };
        for (group, mut checkpoint) in settled.into_iter().filter(|(group, _)| all.contains(group))
        {
            forget_unknown(&mut checkpoint, &catalog);
            alone.consumer_groups += checkpoint.stores.consumer_groups.groups().count();
            alone.has_packs |= checkpoint.has_packs();
            alone.has_records |= checkpoint
                .partitions
                .iter()
                .any(|partition| partition.log_start() < partition.log_end());
            if group == CATALOG_GROUP {
                checkpoint.catalog = Some(catalog.clone());
            }
            let vote = vote_file(files.iter().find(|files| files.group == group), term);
            let checkpoint = checkpoint.encode();
            let is_new = new.contains(&group);
            alone.groups.push(GroupAlone { group, vote, checkpoint, is_new });
        }
        alone.groups.rotate_left(1);
        if alone.gone.is_empty() {
            alone.groups.sort_by_key(|group| losses.contains_key(&group.group));
        }
        Ok(Alone { losses, ..alone })
    }

    /// Applies all entries of all groups, and makes this node their only member.
    fn apply_journals(
        &self,
        files: &[GroupFiles],
        source: &mut dyn SegmentSource,
        progress: &KeptProgress,
    ) -> Result<Journals, String> {
        // A group that was still installing a snapshot has no usable data.
        let is_here = |files: &&GroupFiles| {
            files.group == CATALOG_GROUP
                || !files.checkpoint.as_deref().is_some_and(is_in_progress_file)
        };
        let unknown = |group: RaftGroupId, entry: Undecodable| {
            format!("Raft group {group}: {entry}. Use the release that has written it")
        };
        let mut all = Journals::default();
        let mut begun = Vec::new();
        for files in files.iter().filter(is_here) {
            let Some(found) = self.what_is_left(files, source, &mut all.losses)? else { continue };
            let Replayed { applied, catalog, partitions, stores, members, mut entries, .. } = found;
            let mut checkpoint = Checkpoint { applied, partitions, stores, members, catalog };
            all.ends.note_store(&checkpoint.stores.transactions);
            let mut unmarked = Unmarked::after(&checkpoint);
            let later = progress.split_off(files.group, &mut entries);
            apply_entries(entries, &mut checkpoint, &mut unmarked, &mut all)
                .map_err(|entry| unknown(files.group, entry))?;
            begun.push(PartlyApplied { group: files.group, checkpoint, unmarked, later });
        }
        for PartlyApplied { checkpoint, .. } in &mut begun {
            progress.drop_undecided(&mut checkpoint.stores, &all.ends);
        }
        for PartlyApplied { group, mut checkpoint, mut unmarked, later } in begun {
            apply_entries(later, &mut checkpoint, &mut unmarked, &mut all)
                .map_err(|entry| unknown(group, entry))?;
            unmarked.deleted.into_iter().for_each(|key| checkpoint.partitions.remove(key));
            let version = checkpoint.members.version + 1;
            checkpoint.members = Members { version, ..Members::formed(vec![self.node]) };
            all.settled.insert(group, checkpoint);
        }
        Ok(all)
    }

    /// Reads a group, and notes which of its files are lost. Returns `None` if nothing of the group
    /// is left.
    fn what_is_left(
        &self,
        files: &GroupFiles,
        source: &mut dyn SegmentSource,
        losses: &mut BTreeMap<RaftGroupId, Loss>,
    ) -> Result<Option<Replayed>, String> {
        let group = files.group;
        let refusal = |why| match group {
            CATALOG_GROUP => why,
            _ => format!("{why}. To give the group up, move the folder group-{group} away"),
        };
        let expected = Owner { group, cluster_tag: ClusterTag::NONE };
        owner::check_journal(expected, files, source).map_err(refusal)?;
        let found = replay_group(self.node, self.segment_bytes, files, source).map_err(refusal)?;
        // A change of members in a journal without a checkpoint shows that the checkpoint is lost,
        // since each such change is soon followed by one.
        let mut items = found.entries.iter().flat_map(|entry| &entry.control);
        let had_one =
            !found.has_checkpoint() && items.any(|item| matches!(item, ControlItem::Members(_)));
        let Some(loss) = loss_of(files, &found).or(had_one.then_some(Loss::Checkpoint)) else {
            return Ok(Some(found));
        };
        if loss == Loss::Journal {
            return Err(refusal(format!("Raft group {group}: {loss}")));
        }
        losses.insert(group, loss);
        Ok(Some(found).filter(|found| found.recovered.last.index.0 > 0))
    }
}

impl Alone {
    /// Describes the topics and coordinators that are lost if the groups in `new` begin empty. The
    /// caller adds the groups' files.
    fn without(new: &[RaftGroupId], gone: Vec<NodeId>, catalog: &Catalog) -> Alone {
        let mut emptied = Vec::new();
        let mut emptied_in_part = BTreeMap::new();
        for topic in catalog.stored_topics() {
            let lost = (0..)
                .zip(&topic.partitions)
                .filter(|(_, placement)| new.contains(&placement.group));
            let lost: Vec<i32> = lost.map(|(number, _)| number).collect();
            if !lost.is_empty() {
                emptied.push(catalog.name_in_lists(topic));
            }
            if (1..topic.partitions.len()).contains(&lost.len()) {
                emptied_in_part.insert(catalog.name_in_lists(topic), lost);
            }
        }
        let topics = catalog.topic_count();
        let coordinators = catalog.layout().formed_groups;
        let emptied_coordinators =
            new.iter().copied().filter(|group| group.0 < coordinators).collect();
        Alone {
            gone,
            topics,
            emptied,
            emptied_in_part,
            coordinators,
            emptied_coordinators,
            partitions: catalog.partition_count(),
            users: catalog.access().users.len(),
            ..Alone::default()
        }
    }

    /// The topics in `emptied`, as a list for a message to the operator.
    pub fn emptied_in_words(&self) -> String {
        let topics = self.emptied.iter().map(|topic| match self.emptied_in_part.get(topic) {
            None => topic.clone(),
            Some(numbers) => {
                let plural = if numbers.len() == 1 { "" } else { "s" };
                let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
                format!("{topic} (partition{plural} {})", numbers.join(", "))
            }
        });
        topics.collect::<Vec<_>>().join(", ")
    }

    /// Whether only other nodes had the consumer group or the transactional id with this name.
    pub fn lacks_coordinator_of(&self, id: &str) -> bool {
        self.emptied_coordinators.contains(&coordinator_of(id, self.coordinators))
    }
}

/// Moves the catalog in the checkpoint of a backup's group 0 to a new cluster of these nodes, and
/// returns its layout.
///
/// # Errors
/// An error message, if the checkpoint has no catalog that fits.
pub fn restore_catalog(checkpoint: &mut Checkpoint, nodes: &[NodeId]) -> Result<Layout, String> {
    let catalog = checkpoint.catalog.as_mut().ok_or("it has no catalog")?;
    let layout = Box::new(catalog.layout().restored_on(nodes));
    catalog.forget_options();
    catalog.apply(&Command::SetLayout { layout }).map_err(|error| error.to_string())?;
    Ok(catalog.layout().clone())
}

/// Applies the next entries of a group.
fn apply_entries(
    entries: VecDeque<AppendedEntry>,
    checkpoint: &mut Checkpoint,
    unmarked: &mut Unmarked,
    Journals { commands, ends, .. }: &mut Journals,
) -> Result<(), Undecodable> {
    let Checkpoint { applied, partitions, stores, members, .. } = checkpoint;
    for mut entry in entries {
        let undecodable = |why| Undecodable { index: entry.index, why };
        if let Some(why) = entry.undecodable {
            return Err(undecodable(why));
        }
        apply_edges(&entry.edges, partitions);
        for grown in &entry.grown {
            if let Some(partition) = partitions.get_live(grown.partition, grown.key) {
                partition.commit(grown.end);
            }
        }
        let mut ended = Vec::new();
        for item in entry.control {
            match item {
                ControlItem::Command { command, .. } => commands.push(command),
                ControlItem::LogStart { partition, offset, .. } => {
                    if let Some(partition) = partitions.by_key_mut(partition) {
                        partition.trim(offset);
                    }
                }
                ControlItem::State(decided) => {
                    if decided.kind == StateKind::Transactions {
                        ended.extend(note_ends(&decided.batch.records, &stores.transactions, ends));
                    }
                    stores.apply(&decided, partitions).map_err(undecodable)?;
                }
                ControlItem::Members(next) if next.version > members.version => *members = next,
                ControlItem::Members(_) => {}
            }
        }
        entry.edges.retain(|edge| !stores.moves.is_copying(edge.partition));
        unmarked.note_entry(&entry.edges, &ended);
        *applied = Chain { index: entry.index, term: entry.term, crc: entry.crc, end: entry.end };
    }
    Ok(())
}

/// Adds the outcomes in these records about transactions to `ends`. The records must not be applied
/// to `store` yet. Returns the producer ids whose transactions they end.
fn note_ends(
    records: &[u8],
    store: &transactions::TransactionStore,
    ends: &mut KnownEnds,
) -> Vec<i64> {
    let mut ended = Vec::new();
    for record in transactions::TransactionRecord::decode_all(records).flatten() {
        ends.note_record(&record, store);
        if let transactions::TransactionRecord::Ended { producer_id, .. } = record {
            ended.push(producer_id);
        }
    }
    ended
}

/// Applies the remaining commands to the catalog, and removes all other nodes. Returns these nodes.
fn leave_alone(
    catalog: &mut Catalog,
    commands: Vec<Command>,
    node: NodeId,
    next_layout: impl FnOnce(&Layout) -> Result<Layout, String>,
) -> Result<Vec<NodeId>, String> {
    for command in commands {
        // A command that is refused here was also refused when it was first applied.
        let _ = catalog.apply(&command);
    }
    let nodes = catalog.layout().nodes.keys();
    let gone: Vec<NodeId> = nodes.copied().filter(|other| *other != node).collect();
    let layout = Box::new(next_layout(catalog.layout())?);
    catalog.apply(&Command::SetLayout { layout }).map_err(|error| error.to_string())?;
    Ok(gone)
}

/// Moves committed offsets back that lie past the ends of their partitions. The journals of two
/// groups can end at different moments, so one may have the offset of a record that the other one
/// lacks. The consumer has read all records there are, and continues with the next new one.
fn hold_offsets(settled: &mut BTreeMap<RaftGroupId, Checkpoint>, catalog: &Catalog) {
    let partitions = settled.values().flat_map(|group| group.partitions.iter());
    let ends: BTreeMap<PartitionKey, Offset> =
        partitions.map(|partition| (partition.key, partition.log_end())).collect();
    let end_of = |key: FirstKey| {
        let key = catalog.present_key(key);
        // Offsets of deleted topics are removed elsewhere.
        catalog.stored_partition(key).map(|_| ends.get(&key).copied().unwrap_or(Offset(0)))
    };
    for group in settled.values_mut() {
        let store = &mut group.stores.consumer_groups;
        // Committing an offset drops the offsets that open transactions have staged before it. So
        // all staged offsets are staged again afterwards.
        let records = [offsets_past(store, end_of), staged_within(store, end_of)];
        records.into_iter().flatten().for_each(|record| store.apply(record));
    }
}

/// The records that change each offset past the end of its partition to that end.
fn offsets_past(store: &Store, end_of: impl Fn(FirstKey) -> Option<Offset>) -> Vec<Record> {
    let past = store.groups().map(|(id, group)| {
        let offsets = group.offsets.iter().filter_map(|(key, committed)| {
            let end = end_of(*key).filter(|end| committed.offset > end.0)?;
            let held = CommittedOffset { offset: end.0, leader_epoch: -1, ..committed.clone() };
            Some((*key, held))
        });
        Record::OffsetsCommitted { group: id.to_string(), offsets: offsets.collect() }
    });
    let is_needed = |record: &Record| match record {
        Record::OffsetsCommitted { offsets, .. } => !offsets.is_empty(),
        _ => false,
    };
    past.filter(is_needed).collect()
}

/// The records that stage the offsets of open transactions, none past the end of its partition.
fn staged_within(store: &Store, end_of: impl Fn(FirstKey) -> Option<Offset>) -> Vec<Record> {
    let mut records = Vec::new();
    for (id, group) in store.groups() {
        for (key, staged) in &group.staged {
            records.extend(staged.iter().cloned().map(|(producer_id, mut offset)| {
                if let Some(end) = end_of(*key).filter(|end| offset.offset > end.0) {
                    offset.offset = end.0;
                    offset.leader_epoch = -1;
                }
                let offsets = vec![(*key, offset)];
                Record::OffsetsStaged { group: id.to_owned(), producer_id, number: 0, offsets }
            }));
        }
    }
    records
}

/// Removes partitions that aren't in the catalog. Their topics were deleted, or only the other
/// nodes knew them.
fn forget_unknown(checkpoint: &mut Checkpoint, catalog: &Catalog) {
    let keys = checkpoint.partitions.iter().map(|partition| partition.key);
    let unknown: Vec<PartitionKey> =
        keys.filter(|key| catalog.stored_partition(*key).is_none()).collect();
    unknown.into_iter().for_each(|key| checkpoint.partitions.remove(key));
}

/// The latest term in any group that this node knows of.
fn last_term(files: &[GroupFiles], settled: &BTreeMap<RaftGroupId, Checkpoint>) -> Term {
    let votes = files.iter().map(|files| vote_of(files).unwrap_or_else(|known| known));
    let entries = settled.values().map(|settled| settled.applied.term);
    votes.map(|file| file.vote.term).chain(entries).max().unwrap_or_default()
}

/// A group's vote file with a later term, in which the node hasn't voted yet. Its earlier votes
/// don't matter any more, even if they can't be read.
fn vote_file(files: Option<&GroupFiles>, last: Term) -> Vec<u8> {
    let mut file = files.map_or_else(Vec::new, |files| files.vote.clone());
    file.resize(VOTE_FILE_BYTES, 0);
    let mut state =
        files.map(|files| vote_of(files).unwrap_or_else(|known| known)).unwrap_or_default();
    state.flushed = Position(0);
    state.held_by_all = LogIndex(0);
    let vote = Vote { term: Term(last.0 + TERMS_LEFT_OUT), voted_for: None };
    let (at, slot) = state.next(vote);
    file[at as usize..at as usize + slot.len()].copy_from_slice(&slot);
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    fn committed(offset: i64) -> CommittedOffset {
        let metadata = "kept".into();
        CommittedOffset {
            offset,
            leader_epoch: 3,
            metadata,
            committed_at: 9,
            expires_at: None,
            copied: None,
        }
    }

    #[test]
    fn offsets_behind_the_ends_of_partitions_are_brought_back_to_them() {
        let mut store = Store::default();
        let offsets = (0..4).map(|key| (FirstKey(key), committed(10))).collect();
        store.apply(Record::OffsetsCommitted { group: "ahead".into(), offsets });
        let offsets = vec![(FirstKey(1), committed(4))];
        store.apply(Record::OffsetsCommitted { group: "behind".into(), offsets });
        let end_of = |key: FirstKey| [Some(Offset(10)), Some(Offset(7)), None][key.0 as usize % 3];
        let past = offsets_past(&store, end_of);
        assert_eq!(past.len(), 1, "who is not ahead stays");
        past.into_iter().for_each(|record| store.apply(record));
        let read = |group: &str| -> Vec<i64> {
            store.group(group).unwrap().offsets.values().map(|committed| committed.offset).collect()
        };
        assert_eq!((read("ahead"), read("behind")), (vec![10, 7, 10, 10], vec![4]));
        let held = &store.group("ahead").unwrap().offsets[&FirstKey(1)];
        assert_eq!((held.metadata.as_str(), held.leader_epoch), ("kept", -1));
    }

    #[test]
    fn a_staged_offset_past_the_end_commits_as_the_end() {
        let key = FirstKey(1);
        let mut store = Store::default();
        let group = "g".to_owned();
        let offsets = vec![(key, committed(9))];
        store.apply(Record::OffsetsStaged { group, producer_id: 7, number: 1, offsets });
        staged_within(&store, |_| Some(Offset(4)))
            .into_iter()
            .for_each(|record| store.apply(record));
        store.end_transaction(7, true);
        assert_eq!(store.group("g").map(|group| group.offsets[&key].offset), Some(4));
    }
}
