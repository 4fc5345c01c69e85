//! Planted bugs, to test the checkers. The core itself isn't changed. Instead, its inputs or
//! outputs are falsified.

use bytes::Bytes;

use crate::base::ids::PartitionId;
use crate::base::peer_frames::{REJECT_AT, TYPE_AT, frames, request};
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::peers::wire::Request;
use hutong_core::transactions::{Envelope, Message};
use hutong_protocol::duplex;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::ids::RaftGroupId;

/// A promise that is broken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lie {
    /// No promise is broken.
    #[default]
    Honest,
    /// The disk reports journal writes before they are done. So records are acknowledged before
    /// they are flushed.
    AcknowledgesEarly,
    /// After a crash, a journal write that the disk had reported is missing.
    DropsWritten,
    /// After a crash, a journal write that the disk had reported is incomplete.
    TearsWritten,
    /// After a crash, a segment that the disk had reported is missing.
    LosesSegment,
    /// The disk reports new checkpoints, but keeps the old one.
    KeepsOldCheckpoint,
    /// After a crash, the vote file is missing.
    ForgetsVote,
    /// The disk returns a page with a flipped bit.
    ReadsWrong,
    /// Refused votes arrive as granted ones. So a vote counts for two candidates.
    CountsVoteTwice,
    /// Entries that a new leader replaces stay on disk. Writes over complete entries are reported,
    /// but not done.
    SkipsTruncation,
    /// Requests with the level Durable reach the node with the level Flushed. So it answers once
    /// its own disk has the records.
    ReleasesEarly,
    /// Some commits of consumer groups reach the node with the previous offset. So an acknowledged
    /// offset is forgotten.
    ForgetsCommit,
    /// A node that has lost its disk comes back with an empty one under the same identity.
    KeepsPlace,
    /// A node doesn't know which groups it had. So it takes a lost folder for a new one.
    ForgetsGroups,
    /// Some members of consumer groups get the partitions of another member.
    GivesTwice,
    /// While there are faults, members of the classic protocol get no errors for their heartbeats.
    /// So they don't learn that they must join again, or that they were expelled.
    SaysAllIsWell,
    /// A user's new password reaches the node as the first one. So a revoked password still works.
    KeepsOldPassword,
    /// An ACL for one user reaches the node as one for all users.
    GrantsToAll,
    /// Settling leaves out the first records of each partition.
    LeavesRunOut,
    /// After a crash, the newest dense file is missing. So a journal is trimmed before the file is
    /// on disk.
    ForgetsDenseFile,
    /// A block of a kept segment lists the run of another partition.
    KeepsWrongRun,
    /// A kept segment is recycled when it leaves the journal, and is overwritten.
    ReusesKeptSegment,
    /// Erasing a range of a file also overwrites the disk block in front of that range.
    ErasesNeighbour,
    /// Erasing a range of a file leaves out the last disk block of that range.
    ErasesTooLittle,
    /// A journal segment that was kept as a dense file is marked as erased too early, so a restart
    /// forgets to erase the rest of it.
    ErasesHeaderFirst,
    /// A bit flips in the head of a batch, and the checksum of its block doesn't show that.
    SealsWithoutHead,
    /// Compaction doesn't spare the last record of a partition.
    DropsLastRecord,
    /// A node drops tombstones without asking the other members.
    DropsTombstonesAlone,
    /// A node drops tombstones once the running members have compacted that far.
    ForgetsMembersThatAreDown,
    /// The last batch of each block from another node is lost.
    PullsTooLittle,
    /// Dense files are never removed.
    KeepsDeadFiles,
    /// Settling achieves nothing, so journals grow without end.
    NeverSettles,
    /// The shard takes new blocks for much older than they are, so they expire at once.
    BackdatesBlocks,
    /// Segments leave no room for a dense file, so nothing is settled on a full disk.
    KeepsNoReserve,
    /// A compacted block begins with a batch that counts no records.
    KeepsEmptyBatch,
    /// A fetch of an offset that was compacted away brings nothing, instead of the next record.
    StopsAtGap,
    /// A group confirms the outcome of a transaction, and doesn't write it.
    ConfirmsUnwritten,
    /// A commit is acknowledged before it is durable.
    DecidesEarly,
    /// The last stable offset includes the first record of an open transaction.
    StableTooHigh,
    /// A marker overtakes the last batch of its transaction.
    MarksTooEarly,
    /// A repeated EndTxn reaches the coordinator with an epoch that it doesn't know.
    ForgetsPreviousEpoch,
    /// An accept is confirmed, and the record stays in its queue.
    ForgetsAccept,
    /// A record gets a dead letter although it was accepted.
    WritesLetterAlone,
    /// A rejected record leaves its queue without a dead letter.
    WritesNoLetter,
    /// A queue passes over a delayed record, as with a floor that is too high.
    SkipsDelayed,
    /// A queue takes no notice of when records are due.
    DeliversEarly,
    /// Once the faults have stopped, a fetch that must wait is never woken.
    LosesWakeUp,
    /// A queue that has stalled at one of its limits doesn't report that in its metrics.
    HidesBound,
    /// An ordered queue takes no notice of keys.
    IgnoresKeys,
    /// In a queue that is ordered by key, a released record no longer holds back later records with
    /// the same key.
    FreesKeyAtRelease,
    /// The renewal of a record's lock is confirmed, but releases the record.
    DropsRenewed,
    /// A backup includes the consumers' offsets up to the ends of its journals, even if it lacks
    /// records from before those commits.
    CutsOnce,
    /// An upload is confirmed before its object exists.
    ConfirmsPutEarly,
    /// Some packs (the objects of tiered storage) lack their first blocks.
    PacksTooLittle,
    /// The bucket's garbage collector may delete an uploaded object whose journal record isn't
    /// committed yet.
    CollectsUploads,
    /// A file is deleted from the disk as soon as its records are uploaded, before the journal has
    /// committed the upload.
    FreesBeforeAdded,
    /// An index object in the bucket lacks the first pack that it should list.
    IndexesTooLittle,
    /// Retention by size counts each byte twice.
    CountsBytesTwice,
    /// A fetch whose read from the bucket has timed out is told that the partition ends at its
    /// offset.
    EndsAtTimeout,
    /// A search by time finds nothing if the matching record is in the bucket.
    SearchesDiskAlone,
    /// The names of objects have no random token.
    NamesWithoutToken,
    /// A cluster that was restored from a backup keeps the owner id under which the original
    /// cluster writes to the bucket.
    KeepsOwner,
    /// The bucket's garbage collector ignores the objects that a restored copy of the cluster still
    /// needs.
    IgnoresTwin,
    /// The check that a pack is still in the bucket passes without reading the bucket.
    SkipsPackCheck,
    /// `bucket adopt` lets any cluster take over a dead cluster's objects, even one that wasn't
    /// restored from its newest backup.
    AdoptsStranger,
    /// A restore chooses the newest backup by the time in its name, which a wrong clock may have
    /// set.
    DatesBackupsByClock,
    /// A change that turns retention off is confirmed, and the nodes go on with the old one.
    KeepsOldRetention,
    /// A change that turns compaction off is confirmed, and the nodes go on compacting.
    KeepsCompacting,
    /// All nodes believe a clock that is minutes ahead.
    TrustsWrongClock,
    /// The deletion of a topic is confirmed, and its leaders never learn of it.
    MissesDeletion,
    /// A topic that reuses the name of a deleted one gets plain Raft terms as leader epochs, so its
    /// epochs can be lower than the deleted topic's.
    ForgetsEpochBase,
    /// No election is won while a link is down.
    NeedsAllVotes,
    /// The repair of an entry is reported, and not written.
    SkipsRepair,
    /// No records are moved from the journal to dense files while a journal entry is damaged.
    StopsAtDamage,
    /// Damage to a journal entry also loses the intact entry after it.
    LosesNeighbour,
    /// A copied range of a moving partition loses its first batch.
    MovesTooLittle,
    /// The state snapshot of a moving partition has no producers.
    MovesWithoutProducers,
    /// The state snapshot of a moving partition has no queues.
    MovesWithoutQueues,
    /// A copied range of a moving partition loses the markers of aborted transactions.
    MovesWithoutAborts,
    /// A copied range of a moving partition loses its tombstones, as if the source had dropped
    /// them.
    MovesWithoutTombstones,
    /// The source is told of an adoption that the target's journal doesn't have.
    AdoptsEarly,
    /// The source of a move loses its fence, and the others hear that the move has finished.
    LosesSeal,
    /// The source of a move hears that it was cancelled, and the others that it has finished.
    CancelsAtSourceAlone,
    /// A moved partition gets plain Raft terms as leader epochs.
    MovesWithoutEpochBase,
    /// A backup takes no notice of a move that finishes while its journals are cut.
    CutsThroughMoves,
    /// A move's target confirms the outcome of a transaction that has moved along, and doesn't
    /// write its marker.
    LosesInheritedMarker,
    /// The shards' reports of their loads are many seconds old when the balancer gets them.
    ReportsOldLoads,
    /// Metadata lists only the nodes that the layout plans for a group, whoever its voters are.
    ListsPlannedHolders,
    /// Shard 0 takes the planned holders of the other shards' groups for their members, and so
    /// forgets a node too early.
    ForgetsVoter,
    /// The same with a patient operator. A leaving node then loses the catalog too early.
    TakesCatalogFromLeaver,
    /// A deletion skips the trash.
    PurgesAtDeletion,
    /// A topic stays in the trash for a tenth of its time.
    ExpiresEarly,
    /// Some shards drop the partitions of a topic that goes into the trash.
    DropsTrashedPartitions,
    /// The shards without a partition of such a topic forget the topic.
    ForgetsTrashedTopic,
    /// The encoded catalog lacks the trash.
    EncodesNoTrash,
    /// A restored topic keeps its old leader epochs.
    RestoresOldEpochs,
    /// The schema registry's batch is appended wherever the log ends by then.
    AppendsAnywhere,
    /// A batch that has failed the check of its schemas is appended.
    IgnoresVerdict,
    /// A partition that has forgotten a producer refuses its next batch, and acknowledges the
    /// batches behind that one.
    RepeatsStaleRefusal,
    /// The same in a topic that was created again or restored.
    ForgetsUnknownTopic,
    /// A batch that is appended and not committed yet is answered with NOT_LEADER_OR_FOLLOWER.
    DeniesAppended,
    /// A batch with the numbers of a stored one counts as its duplicate, whatever its records are.
    ComparesNumbersOnly,
    /// The answer to a repeated batch lacks its append time.
    ForgetsAppendTime,
    /// A topic that was created again refuses the producers that go on with their sequence numbers.
    RefusesRunningProducer,
    /// A fetch also gets the batch that ends just before its offset.
    ServesEarlierBatch,
    /// A leader epoch is said to end one offset too early.
    EndsEpochEarly,
}

impl Lie {
    /// Whether shards tell each other the planned holders of groups as their members.
    pub fn takes_plan_for_members(self) -> bool {
        matches!(self, Lie::ForgetsVoter | Lie::TakesCatalogFromLeaver)
    }
}

/// Raft's type for the answer to a candidate.
const VOTE_RESPONSE: u8 = 6;

/// Falsifies frames that arrive from another node.
pub fn on_the_way(lie: Lie, has_links_down: bool, received: Bytes) -> Bytes {
    let refuses = lie == Lie::NeedsAllVotes && has_links_down;
    if lie != Lie::CountsVoteTwice && !refuses {
        return received;
    }
    let mut bent = Vec::with_capacity(received.len());
    for frame in frames(&received) {
        let mut payload = frame.payload.to_vec();
        if let Some(Request::Raft { message, .. }) = request(&frame)
            && message[TYPE_AT] == VOTE_RESPONSE
        {
            let message_at = payload.len() - message.len();
            payload[message_at + REJECT_AT] = u8::from(refuses);
        }
        duplex::put(&mut bent, frame.kind, frame.serial, &payload);
    }
    bent.into()
}

/// The `acks` with which a producer's request reaches the node.
pub fn acks(lie: Lie, acks: i16) -> i16 {
    let durable =
        AckLevel::from_acks(acks, AckLevel::Durable, AckLevel::Durable) == Some(AckLevel::Durable);
    if lie == Lie::ReleasesEarly && durable { 3 } else { acks }
}

/// The batches that a consumer gets for a fetch from this offset.
pub fn served(lie: Lie, from: i64, batches: &[u8]) -> &[u8] {
    let is_gap = || BatchHeader::read(batches).is_some_and(|first| first.base_offset > from);
    if lie == Lie::StopsAtGap && is_gap() { &[] } else { batches }
}

/// The offset with which a fetch reaches the node.
pub fn fetch_offset(lie: Lie, offset: i64) -> i64 {
    offset - i64::from(lie == Lie::ServesEarlierBatch && offset > 0)
}

/// The end of a leader epoch that a consumer is told.
pub fn end_of_epoch(lie: Lie, end: i64) -> i64 {
    end - i64::from(lie == Lie::EndsEpochEarly)
}

/// The `retention.bytes` that the node is sent for a new topic. A planted bug halves it.
pub fn retained(lie: Lie, bytes: u64) -> u64 {
    if lie == Lie::CountsBytesTwice { bytes / 2 } else { bytes }
}

/// The offset with which a consumer group's commit reaches the node.
pub fn committed(lie: Lie, offset: i64) -> i64 {
    if lie == Lie::ForgetsCommit && offset % 8 == 0 { offset - 1 } else { offset }
}

/// The assignment that a member gets. `last` is the previous assignment of any member.
pub fn assignment(lie: Lie, last: &mut Bytes, assignment: &Bytes) -> Bytes {
    let before = std::mem::replace(last, assignment.clone());
    let twice = lie == Lie::GivesTwice && before.len().is_multiple_of(3);
    if twice { before } else { assignment.clone() }
}

/// The result of a member's heartbeat.
pub fn heard(lie: Lie, code: ErrorCode) -> ErrorCode {
    let asks_more = [
        ErrorCode::REBALANCE_IN_PROGRESS,
        ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorCode::FENCED_INSTANCE_ID,
    ];
    if lie == Lie::SaysAllIsWell && asks_more.contains(&code) { ErrorCode::NONE } else { code }
}

/// The partitions that a member gets from a coordinator that assigns. `last` has the previous
/// partitions that any member got.
pub fn owned(lie: Lie, last: &mut Vec<PartitionId>, owns: Vec<PartitionId>) -> Vec<PartitionId> {
    let before = std::mem::replace(last, owns.clone());
    if lie == Lie::GivesTwice && before.len() > 1 { before } else { owns }
}

/// The confirmation that a coordinator gets for an outcome, which then never reaches the group
/// `to`.
pub fn confirm_unwritten(to: RaftGroupId, messages: &[u8]) -> Option<ShardMessage> {
    let sent = Envelope::decode_all(messages).next()?.ok()?;
    let Message::Outcome { number, .. } = sent.message else { return None };
    let group = sent.from;
    let mut messages = Vec::new();
    Envelope { from: to, message: Message::Confirm { number }, ..sent }.encode(&mut messages);
    Some(ShardMessage::Transactions { group, messages: messages.into() })
}

/// The last stable offset that a consumer is told.
pub fn stable_offset(lie: Lie, stable: i64, high_watermark: i64) -> i64 {
    stable + i64::from(lie == Lie::StableTooHigh && stable < high_watermark)
}

/// The verdict with which a consumer's acknowledgement reaches the node.
pub fn verdict(lie: Lie, verdict: Verdict) -> Verdict {
    match (lie, verdict) {
        (Lie::ForgetsAccept, Verdict::Accept) => Verdict::Release,
        (Lie::WritesLetterAlone, Verdict::Accept) => Verdict::Reject,
        (Lie::WritesNoLetter, Verdict::Reject) => Verdict::Accept,
        (Lie::FreesKeyAtRelease, Verdict::Release) => Verdict::Accept,
        (Lie::DropsRenewed, Verdict::Renew) => Verdict::Release,
        _ => verdict,
    }
}
