//! Decodes the node's responses, checks them, and makes the replies for the clients.
//!
//! `groups`, `shares` and `transactions` read the responses of these parts of the protocol.
//! `deliveries` reads the answers to applications, and `replicas` the replicas in Metadata
//! responses.

mod deliveries;
mod groups;
mod replicas;
mod shares;
mod transactions;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    CreateTopicsResponse, DeleteRecordsResponse, DeleteTopicsResponse, FetchResponse,
    IncrementalAlterConfigsResponse, InitProducerIdResponse, ListOffsetsResponse, MetadataResponse,
    OffsetForLeaderEpochResponse, ProduceResponse,
};

use crate::base::{MS, PartitionId, SECOND, ShardAddress, lie, name};
use crate::checkers::durability::Acknowledged;
use crate::checkers::transactions::isolation;
use crate::checkers::{deadlines, responses, truncation};
use crate::kafka::{
    Asked, EARLIEST, FetchedPart, LATEST, LastRead, Reply, SentBatch, What, response, wire,
};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::MIRROR_ACKS;
use hutong_protocol::model::ack_level::AckLevel;

/// How long records may still be refused after a disk was full, because the core must first ask for
/// space again.
const FULL_AFTERMATH: u64 = 3 * SECOND;
/// The same for another node's full disk. That node must first ask for space again, and then report
/// that it has some.
const FULL_AFTERMATH_ELSEWHERE: u64 = 9 * SECOND;
/// How long a node acts on another node's report of a full disk after it has read that report.
const REPORT_AFTERMATH: u64 = 5 * SECOND;

/// How long a fetch may wait for a read index check, with an allowance for a slow clock.
const READ_INDEX_CHECK_WAIT: u64 = 1100 * MS;
/// The same for the announcement that a coordinator has guessed offset 0.
const ANNOUNCEMENT_WAIT: u64 = 1100 * MS;

impl World {
    /// The node has sent a complete response. Returns the request that it belongs to.
    pub fn answered(&mut self, id: u64, frame: &Bytes) -> Result<Option<Asked>, String> {
        let Some(connection) = self.connections.get_mut(&id) else { return Ok(None) };
        let asked = responses::given_out(connection, frame)?;
        deadlines::given_out(&asked, self.now, self.plan.drift, self.is_excused(id, &asked))?;
        self.trace.event(self.now, &[9, id, asked.correlation as u64], || {
            format!("  connection {id} is answered: {:.120?}", asked.what)
        });
        if matches!(asked.what, What::Metadata) {
            self.check_replicas(&asked, response(asked.version, frame)?)?;
        }
        Ok(Some(asked))
    }

    /// Whether a request may be late, because the node hasn't handled it yet, or must read the disk
    /// or ask a majority for it.
    fn is_excused(&self, id: u64, asked: &Asked) -> bool {
        let Some(connection) = self.connections.get(&id) else { return true };
        let host = &self.hosts[connection.place.node];
        let Some(process) = &host.node else { return true };
        let arrived = asked.arrived_at.unwrap_or(self.now);
        let shard = &process.shards[usize::from(connection.place.shard)];
        let reads =
            matches!(asked.what, What::Fetch { .. } | What::ListOffsets { .. } | What::Share(_));
        process.stopping
            || !shard.ready
            || shard.ready_at >= arrived
            || host.paused_until >= arrived && host.paused_until > 0
            || connection.paused
            || connection.closing
            || connection.paused_at >= arrived
            || reads && (shard.reads > 0 || shard.last_read_at >= arrived)
            || reads && (!host.rotten.is_empty() || host.repaired_at >= arrived)
            || self.may_await_bucket(asked)
            || asked.at_arrival.is_beyond_end && self.now <= arrived + READ_INDEX_CHECK_WAIT
            || asked.at_arrival.may_be_guess && self.now <= arrived + ANNOUNCEMENT_WAIT
    }

    /// Checks that a connection's oldest request doesn't wait for too long.
    pub fn check_waiting(&self, id: u64) -> Result<(), String> {
        let oldest = self.connections.get(&id).and_then(|connection| connection.awaiting.front());
        let Some(asked) = oldest.filter(|asked| !self.is_excused(id, asked)) else { return Ok(()) };
        isolation::check_long_poll(&self.hosts, &self.checks.consensus.placement, asked)?;
        deadlines::given_out(asked, self.now, self.plan.drift, false)
    }

    /// Reads and checks a response. It `is_awaited` if a transactional producer still waits for it.
    pub fn read_reply(
        &mut self,
        asked: &Asked,
        frame: &Bytes,
        is_awaited: bool,
    ) -> Result<Reply, String> {
        let version = asked.version;
        match &asked.what {
            What::Produce { acks, batches, .. } => {
                self.produced(asked, *acks, batches, &response(version, frame)?)
            }
            What::Deliver { topic, attempts } => {
                self.read_outcomes(asked, topic, attempts, &response(version, frame)?)
            }
            What::Validate { partition, read } => {
                self.validated(asked, partition, *read, &response(version, frame)?)
            }
            What::Mirror { partition, acks } => {
                self.mirrored(asked, partition, *acks, &response(version, frame)?)
            }
            What::Fetch { .. } => self.read_fetch(asked, &response(version, frame)?),
            What::ListOffsets { wanted, timestamp, committed } => {
                self.listed(asked, wanted, *timestamp, *committed, &response(version, frame)?)
            }
            What::InitProducerId => {
                let given: InitProducerIdResponse = response(version, frame)?;
                Ok(Reply::ProducerId(ErrorCode(given.error_code), given.producer_id.0))
            }
            What::Metadata => self.described(asked, &response(version, frame)?),
            What::CreateTopic { name } => {
                let created: CreateTopicsResponse = response(version, frame)?;
                let is_made =
                    self.is_made(asked, created.topics.first().map(|topic| topic.error_code), &[])?;
                self.topics.named(name).created_at = is_made.then_some(self.now);
                self.topics.stale = true;
                Ok(Reply::Done)
            }
            What::DeleteTopic { name } => {
                let deleted: DeleteTopicsResponse = response(version, frame)?;
                let code = deleted.responses.first().map(|topic| topic.error_code);
                if self.is_made(asked, code, &[ErrorCode::UNKNOWN_TOPIC_OR_PARTITION])? {
                    self.topics.named(name).deleted_at = Some(self.now);
                }
                Ok(Reply::Done)
            }
            What::Configure | What::Promote | What::ChangePolicy { .. } => {
                self.altered(asked, &response(version, frame)?)
            }
            What::Change(change) => self.changed(asked.place.node, change, frame),
            What::Hello | What::Access | What::Subscribe | What::Reuse => {
                Ok(Reply::Frame(frame.clone()))
            }
            What::Reassign => Ok(Reply::Done),
            What::Share(ask) => self.read_share_reply(asked, ask, frame),
            What::Transaction(question) => {
                self.read_transaction_reply(asked, question, frame, is_awaited)
            }
            What::Raise => self.raised(frame),
            What::DeleteRecords { partition, offset } => {
                let deleted = response(version, frame)?;
                self.records_deleted(asked, *partition, *offset, &deleted).map(|()| Reply::Done)
            }
            _ => self.read_group_reply(asked, frame),
        }
    }

    fn altered(
        &mut self,
        asked: &Asked,
        response: &IncrementalAlterConfigsResponse,
    ) -> Result<Reply, String> {
        let code = response.responses.first().map(|resource| resource.error_code);
        if matches!(asked.what, What::Configure) {
            self.configured |= self.is_made(asked, code, &[])?;
        } else {
            // The shard's catalog may not have the topic yet.
            if self.is_made(asked, code, &[ErrorCode::UNKNOWN_TOPIC_OR_PARTITION])?
                && let What::ChangePolicy { name, number } = &asked.what
            {
                self.topics.named(name).policies.confirm(*number, asked.sent_at, self.now);
                self.report.lasting.policies += 1;
                return Ok(Reply::Told { code: ErrorCode::NONE });
            }
        }
        Ok(Reply::Done)
    }

    /// Checks that an error about a topic is possible at this moment.
    fn allowed(&mut self, asked: &Asked, id: &[u8; 16], code: ErrorCode) -> Result<(), String> {
        // Another node's catalog may be behind.
        let lags = !self.is_calm_since(asked.sent_at);
        let is_hidden = self.checks.trash.was_hidden(id, asked.sent_at);
        let missing = is_hidden
            || self.topics.by_id(id).is_none_or(|topic| {
                lags || topic.doomed
                    || topic.created_at.is_none_or(|created| created > asked.sent_at)
            });
        let unknown = [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::UNKNOWN_TOPIC_ID];
        let unknown: &[ErrorCode] = if missing { &unknown } else { &[] };
        self.topics.stale |= code == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        asked.allow(code, &[&[ErrorCode::NOT_LEADER_OR_FOLLOWER], unknown])
    }

    fn lacks_space(&self, node: usize) -> bool {
        let host = &self.hosts[node];
        let has_report = self.hosts.iter().any(|other| other.disk.has_refused);
        host.full_since_start && self.now < host.awaits_space_until() + FULL_AFTERMATH
            || self.may_seem_full()
            || has_report
                && host.reads_reports_at.is_some_and(|at| self.now < at + REPORT_AFTERMATH)
    }

    /// Whether the running nodes of a cluster may take the disk of one of them for full.
    pub(super) fn may_seem_full(&self) -> bool {
        let elsewhere = self.hosts.iter().map(|host| match host.full_last {
            0 => 0,
            _ => host.awaits_space_until() + FULL_AFTERMATH_ELSEWHERE,
        });
        self.is_cluster() && elsewhere.max().is_some_and(|until| self.now < until)
    }

    /// Whether a disk operation has failed since the request was sent, or whether the disk may have
    /// damaged data, or the bucket seems to have.
    fn may_lack(&self, asked: &Asked, partition: &PartitionId, offset: i64) -> bool {
        let host = &self.hosts[asked.place.node];
        host.failed_at.is_some_and(|at| at >= asked.sent_at)
            || host.is_damaged()
            || host.dense_repaired_at >= asked.sent_at
            || self.seems_lost(asked.place.node, partition, offset)
    }

    /// Whether a change of the catalog was made. Checks that it has no errors but possible ones.
    fn is_made(
        &self,
        asked: &Asked,
        code: Option<i16>,
        also: &[ErrorCode],
    ) -> Result<bool, String> {
        let code = code.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, ErrorCode);
        // With a full disk, no partitions can be created either.
        let may_refuse = self.is_cluster() || self.lacks_space(0);
        let refusal = may_refuse.then_some(ErrorCode::NOT_CONTROLLER);
        asked.allow(code, &[&[ErrorCode::REQUEST_TIMED_OUT], refusal.as_slice(), also])?;
        Ok(code.is_none())
    }

    fn produced(
        &mut self,
        asked: &Asked,
        acks: i16,
        batches: &[SentBatch],
        response: &ProduceResponse,
    ) -> Result<Reply, String> {
        let parts: usize =
            response.responses.iter().map(|topic| topic.partition_responses.len()).sum();
        if parts != batches.len() {
            return Err(format!("responses: {parts} parts for {asked:?}"));
        }
        let level = AckLevel::from_acks(acks, AckLevel::Durable, AckLevel::Durable);
        let mut outcomes = Vec::new();
        let is_clock_behind = self.hosts[asked.place.node].clock_behind_until > asked.sent_at;
        let is_idempotent = matches!(asked.what, What::Produce { is_idempotent: true, .. });
        for batch in batches {
            let (code, offset) =
                self.stored(asked, batch, level.unwrap_or(AckLevel::Durable), response)?;
            let lacks_keys =
                self.checks.compaction.keyless.contains(&(batch.partition, batch.first));
            let is_checked = self.topics.by_id(&batch.partition.0).is_some_and(|to| to.is_checked);
            match code {
                ErrorCode::NONE | ErrorCode::REQUEST_TIMED_OUT => {}
                // The batch leaves a gap. An earlier one was refused, or was lost after a weak
                // acknowledgement.
                ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::NOT_ENOUGH_REPLICAS
                    if is_idempotent => {}
                ErrorCode::INVALID_RECORD if lacks_keys => {}
                ErrorCode::INVALID_RECORD | ErrorCode::NOT_ENOUGH_REPLICAS if is_checked => {}
                ErrorCode::INVALID_TIMESTAMP if is_clock_behind => {}
                ErrorCode::KAFKA_STORAGE_ERROR if self.lacks_space(asked.place.node) => {}
                _ => self.allowed(asked, &batch.partition.0, code)?,
            }
            outcomes.push((batch.clone(), code, offset));
        }
        Ok(Reply::Produce(outcomes))
    }

    fn mirrored(
        &mut self,
        asked: &Asked,
        partition: &PartitionId,
        acks: i16,
        response: &ProduceResponse,
    ) -> Result<Reply, String> {
        let part = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
        let code = ErrorCode(part.ok_or("responses: a partition is missing")?.error_code);
        match (code, acks == MIRROR_ACKS) {
            (ErrorCode::NONE | ErrorCode::REQUEST_TIMED_OUT, _) => {}
            (ErrorCode::KAFKA_STORAGE_ERROR, _) if self.lacks_space(asked.place.node) => {}
            (ErrorCode::INVALID_REQUIRED_ACKS, true) if self.checks.mirror.may_be_promoted => {}
            (ErrorCode::OFFSET_OUT_OF_RANGE, true) => self.report.mirror.misfits += 1,
            (ErrorCode::POLICY_VIOLATION, false) => self.report.mirror.refused += 1,
            _ => self.allowed(asked, &partition.0, code)?,
        }
        Ok(Reply::Told { code })
    }

    /// Returns the error code and the offset of a batch, and notes its acknowledgement.
    fn stored(
        &mut self,
        asked: &Asked,
        batch: &SentBatch,
        level: AckLevel,
        response: &ProduceResponse,
    ) -> Result<(ErrorCode, i64), String> {
        let mut parts = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let part = parts.find(|part| part.index == batch.partition.1);
        let part = part.ok_or("responses: a partition is missing")?;
        let code = ErrorCode(part.error_code);
        if code.is_none() && self.topics.is_live(&batch.partition.0) {
            let consensus = &self.checks.consensus;
            let node = asked.place.node;
            let since = asked.sent_at;
            let group = consensus.group_of(&batch.partition);
            let still_leads = group.is_some_and(|group| consensus.led_since(node, group, since));
            let group = group.unwrap_or_default();
            let by = Acknowledged { node, group, level, since, still_leads };
            self.checks.durability.acknowledged(batch, part.base_offset, by)?;
        }
        Ok((code, part.base_offset))
    }

    fn read_fetch(&mut self, asked: &Asked, response: &FetchResponse) -> Result<Reply, String> {
        let What::Fetch { session: Some(session), .. } = &asked.what else {
            return self.fetched(asked, response);
        };
        let (next, full) = session.complete(response)?;
        self.report.incremental_fetches += u64::from(session.is_incremental() && full.is_some());
        let reply = match full {
            Some(full) => self.fetched(asked, &full)?,
            None => Reply::Done,
        };
        Ok(Reply::InSession(next, Box::new(reply)))
    }

    fn fetched(&mut self, asked: &Asked, response: &FetchResponse) -> Result<Reply, String> {
        let &What::Fetch { ref wanted, wait, committed, rack, has_epochs, .. } = &asked.what else {
            unreachable!("it is the answer to a fetch")
        };
        let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
        let mut next = Vec::new();
        let mut fetched = Vec::new();
        let mut quiet = true;
        for ((partition, from), part) in wanted.iter().zip(parts) {
            if part.partition_index != partition.1 {
                return Err(format!("responses: partitions out of order in answer to {asked:?}"));
            }
            if !self.topics.is_live(&partition.0) {
                next.push((*partition, ErrorCode::UNKNOWN_TOPIC_ID, 0));
                quiet = false;
                continue;
            }
            let batches = lie::served(self.lie, *from, part.records.as_deref().unwrap_or_default());
            let is_keyed =
                self.topics.by_id(&partition.0).is_some_and(|topic| topic.keyed.is_some());
            let has_gaps = is_keyed || committed;
            let high_watermark = self.end_told(partition, *from, part);
            let checked = FetchedPart {
                partition: *partition,
                from: *from,
                high_watermark,
                committed,
                end: if committed { part.last_stable_offset } else { high_watermark },
                log_start: part.log_start_offset,
                // The checks of these records allow no gaps.
                records: if has_gaps { Vec::new() } else { wire::records(batches)? },
                last_read: LastRead::of(batches),
            };
            let code = self.fetch_error(asked, partition, rack, part)?;
            quiet &= code.is_none() && batches.is_empty();
            let next_offset = match code {
                ErrorCode::NONE => {
                    let follows = !rack.is_empty() && self.follows(asked.place.node, partition);
                    self.report.racks.read += u64::from(follows && !batches.is_empty());
                    self.checks.fetched((!follows).then_some(asked.place.node), &checked)?;
                    self.report.counts.fetched += checked.records.len() as u64;
                    let end = self.checker().check_served(asked, &checked, batches)?;
                    self.checker().check_isolation(&checked, part)?;
                    let is_stuck =
                        end == *from && end < checked.end && !self.is_packed(partition, end);
                    let is_stuck = is_stuck && !self.checker().may_be_outdated(partition, end);
                    if has_gaps && wanted.len() == 1 && is_stuck {
                        return Err(format!("dense: no record below the end in {checked:?}"));
                    }
                    fetched.push(checked);
                    end
                }
                ErrorCode::KAFKA_STORAGE_ERROR if self.may_lack(asked, partition, *from) => *from,
                ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::KAFKA_STORAGE_ERROR
                    if *from < checked.log_start =>
                {
                    self.checks.visibility.fetched(Some(asked.place.node), &checked)?;
                    checked.log_start
                }
                ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::UNKNOWN_LEADER_EPOCH if has_epochs => {
                    self.topics.stale = true;
                    *from
                }
                _ => {
                    self.allowed(asked, &partition.0, code)
                        .map_err(|why| format!("{why}; {} {checked:?}", name(partition)))?;
                    *from
                }
            };
            next.push((*partition, code, next_offset));
        }
        if quiet {
            self.check_empty_answer(asked, wait)?;
        }
        Ok(Reply::Fetch(next, fetched))
    }

    /// Returns the error code of a partition in a Fetch response. A response that sends the
    /// consumer to another replica is checked, and treated like an error too.
    fn fetch_error(
        &mut self,
        asked: &Asked,
        partition: &PartitionId,
        rack: &str,
        part: &PartitionData,
    ) -> Result<ErrorCode, String> {
        if part.preferred_read_replica.0 < 0 {
            return Ok(ErrorCode(part.error_code));
        }
        // A leader names a follower in the consumer's rack. A follower names its leader.
        // So does another shard of the leader's node.
        let place @ ShardAddress { node: to, .. } =
            ShardAddress::of_broker(part.preferred_read_replica.0);
        let has_records = part.records.as_ref().is_some_and(|records| !records.is_empty());
        let from = asked.place.node;
        let is_astray = match to == from {
            true => place == asked.place,
            false if self.plan.rack_of(to) == rack => false,
            false => {
                // A shard that hasn't heard of a move yet names the leader of its source.
                // It may hear of the move between making the response and sending it.
                let present = self.checks.consensus.group_of(partition);
                let known = self.group_known_at(asked.place, partition);
                let earlier = asked.at_arrival.groups.iter().filter(|(id, _)| id == partition);
                earlier.map(|(_, group)| Some(*group)).chain([known.or(present)]).all(|group| {
                    group == present && self.has_led_since(from, partition, asked.sent_at)
                        || !self.checks.consensus.has_ever_led(to, group)
                })
            }
        };
        if rack.is_empty() || is_astray || has_records || part.error_code != 0 {
            return Err(format!("racks: a consumer in '{rack}' is told {part:?}"));
        }
        self.report.racks.sent += u64::from(self.plan.rack_of(to) == rack);
        Ok(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }

    fn validated(
        &mut self,
        asked: &Asked,
        partition: &PartitionId,
        read: LastRead,
        response: &OffsetForLeaderEpochResponse,
    ) -> Result<Reply, String> {
        let part = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let part = part.ok_or("responses: no partition in OffsetForLeaderEpoch")?;
        match ErrorCode(part.error_code) {
            ErrorCode::NONE => {
                let end = lie::end_of_epoch(self.lie, part.end_offset);
                truncation::told(partition, read, part.leader_epoch, end)?;
                self.report.deliveries.validated += 1;
                return Ok(Reply::Validated(*partition));
            }
            ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::UNKNOWN_LEADER_EPOCH => {
                self.topics.stale = true;
            }
            code => self.allowed(asked, &partition.0, code)?,
        }
        Ok(Reply::Done)
    }

    fn check_empty_answer(&self, asked: &Asked, wait: u64) -> Result<(), String> {
        // The timeout follows the node's own clock.
        let slack = MS + wait * self.plan.drift / 400_000;
        let early = asked.arrived_at.is_some_and(|arrived| self.now + slack < arrived + wait);
        let stopping = !self.hosts[asked.place.node].is_up();
        if early && !stopping {
            return Err(format!("deadlines: an empty answer before its time to {asked:?}"));
        }
        Ok(())
    }

    fn listed(
        &mut self,
        asked: &Asked,
        wanted: &[PartitionId],
        timestamp: i64,
        committed: bool,
        response: &ListOffsetsResponse,
    ) -> Result<Reply, String> {
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut listed = Vec::new();
        for (partition, part) in wanted.iter().zip(parts) {
            let code = ErrorCode(part.error_code);
            let node = asked.place.node;
            let offset = part.offset;
            listed.push((*partition, code, offset));
            if !self.topics.is_live(&partition.0) {
                continue;
            }
            let visibility = &mut self.checks.visibility;
            match (code, timestamp) {
                (ErrorCode::NONE, LATEST) if committed => {
                    self.checker().check_stable_end(partition, offset)?
                }
                (ErrorCode::NONE, LATEST) => {
                    visibility.told(node, *partition, None, Some(offset))?
                }
                (ErrorCode::NONE, EARLIEST) => {
                    visibility.told(node, *partition, Some(offset), None)?
                }
                (ErrorCode::NONE, _) => {
                    let passed = self.passed_over(asked, partition, offset, committed);
                    self.checker().check_search(partition, timestamp, passed)?
                }
                (ErrorCode::KAFKA_STORAGE_ERROR, _) if self.may_lack(asked, partition, 0) => {}
                (ErrorCode::REQUEST_TIMED_OUT, 0..) if self.is_packed(partition, 0) => {}
                _ => self.allowed(asked, &partition.0, code)?,
            }
        }
        Ok(Reply::ListOffsets(listed, timestamp))
    }

    fn records_deleted(
        &mut self,
        asked: &Asked,
        partition: PartitionId,
        offset: i64,
        response: &DeleteRecordsResponse,
    ) -> Result<(), String> {
        let part = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let part = part.ok_or("responses: no partition in DeleteRecords")?;
        let node = asked.place.node;
        let start = part.low_watermark;
        match ErrorCode(part.error_code) {
            _ if !self.topics.is_live(&partition.0) => Ok(()),
            ErrorCode::NONE if start < offset => {
                Err(format!("visibility: a log start of {start} for {asked:?}"))
            }
            ErrorCode::NONE => self.checks.visibility.told(node, partition, Some(start), None),
            ErrorCode::REQUEST_TIMED_OUT => Ok(()),
            code => self.allowed(asked, &partition.0, code),
        }
    }

    fn described(&mut self, asked: &Asked, response: &MetadataResponse) -> Result<Reply, String> {
        let knows = self.is_calm_since(asked.sent_at);
        for topic in self.topics.by_name.values_mut() {
            let found = response.topics.iter().find(|listed| {
                listed.name.as_ref().is_some_and(|name| name.as_str() == topic.name)
            });
            let created = topic.created_at.is_some_and(|at| at < asked.sent_at)
                && !topic.doomed
                && !topic.id.is_some_and(|id| self.checks.trash.was_hidden(&id, asked.sent_at));
            let deleted = topic.deleted_at.is_some_and(|at| at < asked.sent_at);
            if knows && ((created && found.is_none()) || (deleted && found.is_some())) {
                return Err(format!("durability: the catalog is wrong about {topic:?}"));
            }
            let Some(found) = found else { continue };
            let id = *found.topic_id.as_bytes();
            if topic.id.is_some_and(|known| known != id) {
                return Err(format!("durability: topic {} has a new id", topic.name));
            }
            topic.id = Some(id);
            if topic.retained {
                self.checks.visibility.retains(id);
            }
            for part in &found.partitions {
                let number = part.partition_index as usize;
                // Nodes may give different answers. The one with the latest term counts.
                if part.leader_id.0 >= 0 && part.leader_epoch >= topic.terms[number] {
                    topic.terms[number] = part.leader_epoch;
                    topic.leaders[number] = Some(ShardAddress::of_broker(part.leader_id.0));
                }
            }
        }
        Ok(Reply::Done)
    }
}
