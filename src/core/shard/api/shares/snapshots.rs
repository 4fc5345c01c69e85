//! Exports snapshots of the state of queues to a mirror, and imports them from one. The mirror
//! sends its requests to the leaders of the partitions.

use std::collections::BTreeSet;

use kafka_protocol::messages::ApiKey;

use super::Sharing;
use super::calls::Call;
use super::spot::{NamedPartition, Spot, Start};
use crate::queues::{Queue, QueueRefusal};
use crate::replicated::Caller;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::{
    Import, MIRROR_TAG, Snapshots, StateSnapshot, WantedQueues,
};
use hutong_protocol::limits::QUEUE_STATE_SNAPSHOT_BYTES_MAX;

const NOT_YET: QueueRefusal =
    (ErrorCode::LEADER_NOT_AVAILABLE, "The queue isn't ready: try again.");
const INVALID: QueueRefusal = (ErrorCode::INVALID_REQUEST, "The queue doesn't fit its partition.");

impl Sharing<'_> {
    /// Answers a mirror's DescribeShareGroupOffsets request with snapshots of the queues that it
    /// names. A malformed request gets none.
    pub(super) fn tell_state_snapshots(&mut self, request_context: RequestContext, field: &[u8]) {
        let mut state_snapshots = Snapshots::default();
        let mut bytes = 0;
        if let Ok(WantedQueues { group, partitions }) = WantedQueues::decode(field) {
            for named in partitions {
                let found = self.rights().group(&group);
                let found = found.and_then(|()| self.state_snapshot(&self.spot(&group, named)?));
                if let Ok(Some(state_snapshot)) = &found {
                    // A queue's state that is too large to send still counts as the largest allowed
                    // size, because encoding it has cost as much time.
                    let was_too_large = state_snapshot.levels.is_empty()
                        && state_snapshot.seen > state_snapshot.start;
                    bytes += if was_too_large {
                        QUEUE_STATE_SNAPSHOT_BYTES_MAX
                    } else {
                        state_snapshot.levels.len()
                    };
                }
                state_snapshots.0.push(found);
                if bytes >= QUEUE_STATE_SNAPSHOT_BYTES_MAX {
                    break;
                }
            }
        }
        self.answer_with_field(request_context, MIRROR_TAG, &state_snapshots.encode());
    }

    fn spot<'s>(&'s self, group: &'s str, named: NamedPartition) -> Result<Spot<'s>, ErrorCode> {
        let spot = Spot::find(self.catalog, group, named).ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
        self.rights().topic(&spot.topic.name).map(|()| spot)
    }

    fn state_snapshot(&self, spot: &Spot<'_>) -> Result<Option<StateSnapshot>, ErrorCode> {
        let elsewhere = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        let log = &self.groups.get(spot.place.group).ok_or(elsewhere)?.log;
        let leader = log.leaders.queues.leader.as_ref().ok_or(elsewhere)?;
        let stored = log.stores.queues.get(spot.id);
        let (state_snapshot, has_begun) =
            match (spot.start(log, self.now).ok_or(elsewhere)?, stored) {
                (Start::Begun, Some(queue)) if !leader.is_beginning(spot.id) => {
                    (queue.state_snapshot(), true)
                }
                (Start::Begun | Start::Ahead, _) => return Err(ErrorCode::LEADER_NOT_AVAILABLE),
                (Start::At(offset), _) if spot.altered().is_some() || spot.is_added() => {
                    (StateSnapshot::at(offset), false)
                }
                _ => return Ok(None),
            };
        let copied = stored.and_then(|queue| queue.copied);
        Ok(Some(StateSnapshot {
            copied: copied.map(|copied| copied.print),
            has_run: copied.map_or(has_begun, |copied| copied.has_run),
            is_reset: copied.is_some_and(|copied| copied.number < spot.number()),
            ..state_snapshot
        }))
    }

    /// Handles a mirror's ShareAcknowledge request, which carries snapshots of queues to import.
    pub(super) fn import_all(&mut self, caller: Caller, mut call: Box<Call>, field: &[u8]) {
        let allowed = self.rights().group(&call.group);
        let allowed = allowed.map_err(|code| (code, "This needs Read on the group."));
        let mut all = match allowed.and_then(|()| Import::decode_all(field).or(Err(INVALID))) {
            Ok(all) => all,
            Err(refusal) => return self.refuse(caller, call, refusal, false),
        };
        all.sort_by_key(|import| import.partition);
        all.dedup_by_key(|import| import.partition);
        let mut recorded = BTreeSet::new();
        for import in &all {
            let mut part = self.part_of(import.partition);
            let result = match part.error {
                ErrorCode::NONE => self.import(&call.group, import),
                code => Err((code, "")),
            };
            if result.is_ok() {
                recorded.extend(part.raft_group);
            }
            part.acknowledged = Some(result);
            call.parts.push(part);
        }
        recorded.into_iter().for_each(|raft_group| self.confirm(caller, &mut call, raft_group));
        self.start(caller, call);
    }

    fn import(&mut self, group: &str, import: &Import) -> Result<(), QueueRefusal> {
        let spot = Spot::find(self.catalog, group, import.partition).ok_or(NOT_YET)?;
        let allowed = self.rights().for_api(ApiKey::AlterConfigs).topic(&spot.topic.name);
        allowed.map_err(|code| (code, "A mirror needs ALTER_CONFIGS on the topic."))?;
        if !spot.topic.config.is_mirror {
            return Err((ErrorCode::POLICY_VIOLATION, "Only a mirrored copy takes a queue."));
        }
        let print =
            self.state_snapshot(&spot).or(Err(NOT_YET))?.map(|state_snapshot| state_snapshot.print);
        if print != import.replaces || self.state.lines.get_mut(spot.named(), group).is_some() {
            return Err((ErrorCode::INVALID_RECORD_STATE, "Somebody else works on the queue."));
        }
        let log = &mut self.groups.get_mut(spot.place.group).ok_or(NOT_YET)?.log;
        if log.refuses_records(import.state_snapshot.levels.len()) {
            return Err((ErrorCode::KAFKA_STORAGE_ERROR, "The disk is full: free some space."));
        }
        let end = log.partitions.by_key(spot.place.key).ok_or(NOT_YET)?.high_watermark().0;
        let priorities = spot.topic.config.priorities;
        let queue =
            Queue::of_state_snapshot(&import.state_snapshot, spot.number(), priorities, end);
        let leader = log.leaders.queues.leader.as_mut().filter(|leader| !leader.is_far_ahead());
        if !leader.ok_or(NOT_YET)?.import(&log.stores.queues, spot.id, &queue.ok_or(INVALID)?) {
            let why = "The Raft group has too many queues or unfinished records.";
            return Err((ErrorCode::POLICY_VIOLATION, why));
        }
        Ok(())
    }
}
