//! Reads the records that wait for a dead letter, the *dying* ones, and has their letters written.

use super::Sharing;
use super::spot::Spot;
use crate::metadata::Command;
use crate::queues::{Letters, Origin, QueueId};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::clients::fetch::{Found, Read, ReadFor};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::ENTRY_BYTES_TARGET;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};

/// How many batches of letters a Raft group makes in one turn.
const LETTER_BATCHES_PER_TURN: usize = 4;

impl Sharing<'_> {
    /// The partition for a queue's dead letters. It is in the queue's own Raft group, so that a
    /// letter and the end of its record are one entry. A topic that has none there gets one.
    ///
    /// # Errors
    /// The step that an operator must take, or `None` if none is needed.
    pub(super) fn letter_partition(
        &mut self,
        spot: &Spot<'_>,
    ) -> Result<PartitionKey, Option<String>> {
        let (name, group) = (spot.letter_topic().ok_or(None)?, spot.place.group);
        let enable = "errors.deadletterqueue.group.enable=true";
        let topic = match self.catalog.topic(name.as_bytes()) {
            None => return Err(Some(format!("create topic {name} with {enable}"))),
            Some(topic) if !topic.config.takes_letters => {
                return Err(Some(format!("set {enable} for topic {name}")));
            }
            Some(topic) if topic.config.is_mirror => {
                return Err(Some(format!("run 'hutong mirror promote {name}' with --from")));
            }
            Some(topic) if topic.config.compaction.is_some() => {
                return Err(Some(format!("set cleanup.policy=delete for topic {name}")));
            }
            Some(topic) => topic,
        };
        let mut beside = topic.partitions.iter().filter(|placement| placement.group == group);
        let count = beside.clone().count();
        if let Some(place) = beside.nth(spot.partition as usize % count.max(1)) {
            let log = &self.groups.get(group).ok_or(None)?.log;
            return if log.is_open(place, self.catalog.version) {
                Ok(place.key)
            } else {
                Err(None)
            };
        }
        let command = Command::AddPartitionIn { id: topic.id, group };
        self.catalog.check(&command).map_err(|why| format!("topic {name} can't grow. {why}"))?;
        if self.state.upkeep.proposed.insert((topic.id, group)) {
            self.state.proposals.push(command);
            let line = format!(
                "topic {name} gets a partition in Raft group {group}, for the dead letters of \
                 partition {} of topic {}",
                spot.partition, spot.topic.name
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
        }
        Err(None)
    }

    /// Writes some of the dead letters that are due. Returns whether more could follow at once.
    pub(super) fn write_letters(&mut self, raft_group: RaftGroupId) -> bool {
        for _ in 0..LETTER_BATCHES_PER_TURN {
            let log = &mut self.groups.get_mut(raft_group).expect("it has a leader").log;
            let upkeep = &mut self.state.upkeep;
            let leader = log.leaders.queues.leader.as_deref().expect("it has a leader");
            if !leader.has_dying()
                || leader.is_far_ahead()
                || log.refuses_records(0)
                || upkeep.reading.contains(&raft_group)
            {
                return false;
            }
            let leader = log.leaders.queues.leader.as_mut().expect("it has a leader");
            upkeep.last_written = leader.take_dying(upkeep.last_written);
            let id = upkeep.last_written.expect("it has one");
            match self.read_dying(id) {
                Some(Some(found)) => self.on_dying_found(raft_group, id, found),
                Some(None) => drop(self.state.upkeep.reading.insert(raft_group)),
                None => self.leader(raft_group).expect("it has a leader").block(id),
            }
        }
        true
    }

    /// Reads a queue's next dying records. `None` if no letters can be written for it now, and
    /// `Some(None)` if the result comes later.
    fn read_dying(&mut self, id: QueueId) -> Option<Option<Result<Found, ErrorCode>>> {
        let spot = Spot::of_queue(self.catalog, id)?;
        let (offsets, log_start) = spot.with(self.groups, self.now, |live, env| {
            if !env.rules.has_letters {
                live.bury();
            }
            Some((live.next_dying()?, env.log_start))
        })??;
        if let Err(cure) = self.letter_partition(&spot) {
            self.warn(&spot, &format!("has records that wait for their dead letters: {}", cure?));
            return None;
        }
        if spot.config.letters_copy != Some(true) {
            return Some(Some(Ok(Found::nothing(offsets))));
        } else if offsets.start < log_start {
            return Some(Some(Ok(Found::nothing(offsets.start..offsets.end.min(log_start)))));
        }
        let (place, bytes_max, now) = (spot.place, Some(ENTRY_BYTES_TARGET), self.now.time);
        let read = Read { place, offsets, bytes_max, committed_only: false, since: None };
        let (fetches, mut context) = self.fetching();
        Some(fetches.read_for_broker(now, ReadFor::Letters(place.group, id), read, &mut context))
    }

    /// Writes the dead letters of records that have just been read.
    pub(super) fn on_dying_found(
        &mut self,
        raft_group: RaftGroupId,
        id: QueueId,
        found: Result<Found, ErrorCode>,
    ) {
        self.state.upkeep.reading.remove(&raft_group);
        // The bucket is slow, and its read goes on. A blocked queue would come back when the block
        // has left the cache again, so it only lets the other queues go first.
        if matches!(found, Err(ErrorCode::REQUEST_TIMED_OUT)) {
            return self.leader(raft_group).into_iter().for_each(|leader| leader.try_again(id));
        }
        let written = Spot::of_queue(self.catalog, id).zip(found.ok()).and_then(|(spot, found)| {
            let partition = self.letter_partition(&spot).ok()?;
            // No letter is larger than what was read for it, unless that was compressed.
            let bytes = found.pieces.iter().map(|piece| piece.end - piece.start).sum();
            self.groups.get(raft_group).filter(|group| !group.log.refuses_records(bytes))?;
            let (topic, group) = (&spot.topic.name, spot.group);
            let source = &format!("{}/{}", self.cluster.id(), spot.topic.id);
            let origin = Origin { topic, partition: spot.partition, group, source };
            self.state.lines.wake(spot.named(), group);
            spot.with_letters(self.groups, self.now, |live, env| {
                let covered = found.covered.clone();
                let batch =
                    live.write_letters(origin, covered, found.batches(), env.now.wallclock.0);
                (batch.is_some(), batch.map(|batch| Letters { partition, batch }))
            })
        });
        if written != Some(true) {
            self.leader(raft_group).into_iter().for_each(|leader| leader.block(id));
        }
    }
}
