//! The node that is started on a backup. It has one shard, one client, and a disk without faults.

use std::collections::VecDeque;

use bytes::Bytes;
use kafka_protocol::protocol::Request;

use crate::base::Plan;
use crate::disk::Disk;
use crate::kafka::wire;
use crate::machine::{config, joined};
use hutong_core::shard::Shard;
use hutong_core::shard::boundary::schemas::{SchemaInput, SchemaOutput, SchemaVerdict};
use hutong_core::shard::input::Input;
use hutong_core::shard::output::Output;
use hutong_core::shard::restore::last_node::LastNode;
use hutong_protocol::model::ids::{ConnectionId, ListenerId, ShardId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::{Now, Wallclock};

const CLIENT: ConnectionId = ConnectionId(1);
/// The time between two turns.
const TURN_MS: u32 = 5;
/// Longer than a node holds any request.
const PATIENCE_MS: u32 = 15_000;

/// A restored node that runs.
pub struct Restored {
    pub shard: Shard,
    pub now: Now,
    disk: Disk,
    inputs: VecDeque<Input>,
    is_ready: bool,
    response: Vec<u8>,
}

impl Restored {
    /// Does to the copied files what `hutong backup` does, and starts a node on them.
    ///
    /// # Errors
    /// If it doesn't start.
    pub fn start(
        plan: &Plan,
        node: usize,
        formed_level: FeatureLevel,
        mut disk: Disk,
        now: Now,
    ) -> Result<Restored, String> {
        let mut config = config(plan, node, 1, ShardId(0), 1);
        config.nodes.retain(|address| address.node == config.node);
        config.formed_level = formed_level;
        config.scrub_bytes_per_second = 0;
        config.journal_bytes = u64::MAX;
        let node = config.node;
        let formed = &config.formed;
        let segment_bytes = plan.segment_bytes;
        let last = LastNode { node, formed, groups: plan.groups, formed_level, segment_bytes };
        let files_of =
            |disk: &Disk| disk.groups_here().map(|group| disk.group_files(group)).collect();
        let files: Vec<_> = files_of(&disk);
        for group in last.copied(&files, &mut disk, config.directory)?.groups {
            disk.replace(group.group, group.vote, group.checkpoint);
        }
        let shard = Shard::open(config, files_of(&disk), &mut disk, now)?;
        let inputs = VecDeque::new();
        let response = Vec::new();
        let mut copy = Restored { shard, now, disk, inputs, is_ready: false, response };
        copy.until("the start", |copy| copy.is_ready)?;
        let host = "client".into();
        let listener = ListenerId::default();
        copy.inputs.push_back(Input::ConnectionOpened { connection: CLIENT, host, listener });
        Ok(copy)
    }

    /// Sends a request, and waits for its answer.
    ///
    /// # Errors
    /// If none comes.
    pub fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, String> {
        let frames = wire::request(version, 1, request);
        self.inputs.push_back(Input::Frames { connection: CLIENT, frames });
        self.until("an answer", |copy| !copy.response.is_empty())?;
        wire::response(version, &Bytes::from(std::mem::take(&mut self.response)).slice(4..))
    }

    /// Lets time pass until something is so.
    ///
    /// # Errors
    /// If that takes too long.
    pub fn until(&mut self, what: &str, is_so: impl Fn(&Restored) -> bool) -> Result<(), String> {
        for _ in 0..PATIENCE_MS / TURN_MS {
            self.turn()?;
            if is_so(self) {
                return Ok(());
            }
        }
        Err(format!("{what} doesn't come"))
    }

    /// The one client sends no bad record.
    fn pass_checks(&mut self, output: SchemaOutput) {
        let SchemaOutput::Check { number, batches } = output else { return };
        let verdicts = batches.iter().map(|_| SchemaVerdict::Passed).collect();
        self.inputs.push_back(Input::Schemas(Box::new(SchemaInput::Checked { number, verdicts })));
    }

    fn turn(&mut self) -> Result<(), String> {
        let wallclock = Wallclock(self.now.wallclock.0 + i64::from(TURN_MS));
        self.now = Now { time: self.now.time.after_ms(TURN_MS), wallclock };
        for input in self.inputs.drain(..) {
            self.shard.handle(self.now, input);
        }
        self.shard.advance(self.now);
        while let Some(output) = self.shard.poll_output() {
            match output {
                Output::WriteJournal { .. }
                | Output::ReadJournal { .. }
                | Output::WriteVote { .. }
                | Output::CreateSegment { .. }
                | Output::GrowSegment { .. }
                | Output::ShrinkSegment { .. }
                | Output::RemoveSegment { .. }
                | Output::MarkDirectory { .. }
                | Output::WriteCheckpoint { .. } => {
                    let operation = self.disk.begin(output)?;
                    self.inputs.extend(self.disk.complete(operation, false));
                }
                Output::Fatal { reason } => return Err(reason),
                Output::Ready => self.is_ready = true,
                Output::Respond { parts, .. } => self.response.extend(joined(&parts)),
                Output::Schemas(output) => self.pass_checks(*output),
                // Jobs on dense files may take any time, and nothing here waits for them.
                _ => {}
            }
        }
        Ok(())
    }
}
