//! Drives one shard. It only carries inputs to the core, and outputs away from it.
//!
//! A *turn* hands all waiting inputs to the core, and carries out its outputs. A *reader* is the
//! task that reads one socket. Two rules keep the driver fair:
//! - A reader waits for the turn that takes its frames. By then it has either emptied its socket,
//!   so that its next read must wait for the kernel, or filled its buffer, so that it could read on
//!   at once. If any reader could read on, the driver polls the kernel ([`let_io_in`]) before it
//!   lets the readers continue. So completed disk writes and other sockets are noticed once in each
//!   turn, and a turn takes no more than the inbox holds.
//! - When the driver is woken, it runs after all readers that are already runnable. So a turn takes
//!   everything that they have read, and batches grow with the load by themselves.
//!
//! Its parts:
//! - `inbox`: the events that wait for the next turn
//! - `alarm`: the driver's timer
//! - `shard_io`: what all tasks of a shard share: inbox, connections, files and counters
//! - `flush_task`, `read_task`: write and read journals, with a short task for each write or read.
//!   Under a memory limit, reads for consumers wait for the sockets
//! - `mesh`: sends and receives the shard's mail
//! - `solo`: runs a core without files, for tools

pub mod alarm;
pub mod flush_task;
pub mod inbox;
#[cfg(test)]
mod measure;
pub mod mesh;
pub mod read_task;
pub mod shard_io;
pub mod solo;
#[cfg(test)]
mod test_core;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use crate::backup::source::answer;
use crate::bucket::requests;
use crate::disk::budget::{DiskShare, DiskUser};
use crate::disk::journal_files::FileKey;
use crate::disk::segment_files::FileJob;
use crate::net::connection::Connection;
use crate::net::dial::dial;
use crate::os::executor::{let_io_in, spawn_blocking, spawn_local};
use crate::os::logging::core_line;
use alarm::Alarm;
use flush_task::{write_journal, write_vote};
use hutong_core::shard::Shard;
use hutong_core::shard::boundary::files::FileQuestion;
use hutong_core::shard::boundary::request_ids::ReplyTo;
use hutong_core::shard::input::Input;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::{ConnectionId, RaftGroupId};
use hutong_protocol::model::time::{Now, Time};
use mesh::send_mail;
use read_task::{read_dense, read_journal};
use shard_io::ShardIo;

/// After the shard has been busy for this long without a wait, it polls the kernel for I/O.
/// Otherwise steps of maintenance could follow each other while the sockets are never checked.
const BUSY_MAX: Duration = Duration::from_millis(1);

/// The events of a shard that the rest of the node must know.
#[derive(Debug)]
pub(crate) enum Milestone {
    /// The shard serves clients.
    Ready,
    /// Everything is on disk, and nothing more will happen.
    Stopped,
    /// The shard can't continue.
    Fatal(String),
    /// The shard can't continue, since this node has founded a second cluster.
    SecondCluster(String),
}

/// The interface through which the driver runs a shard's core. Tests of the runtime have their own
/// implementation.
pub trait Core {
    /// See [`Shard::handle`].
    fn handle(&mut self, now: Now, input: Input);
    /// See [`Shard::advance`].
    fn advance(&mut self, now: Now);
    /// See [`Shard::poll_output`].
    fn poll_output(&mut self) -> Option<Output>;
    /// See [`Shard::next_deadline`].
    fn next_deadline(&self) -> Option<Time>;
    /// The shard, for answering questions about its state.
    fn shard(&self) -> Option<&Shard> {
        None
    }
}

impl Core for Shard {
    fn handle(&mut self, now: Now, input: Input) {
        Shard::handle(self, now, input);
    }
    fn advance(&mut self, now: Now) {
        Shard::advance(self, now);
    }
    fn poll_output(&mut self) -> Option<Output> {
        Shard::poll_output(self)
    }
    fn next_deadline(&self) -> Option<Time> {
        Shard::next_deadline(self)
    }
    fn shard(&self) -> Option<&Shard> {
        Some(self)
    }
}

/// Runs the core until it has stopped or can't continue.
pub(crate) async fn drive(io: Rc<ShardIo>, mut core: impl Core, mut tell: impl FnMut(Milestone)) {
    spawn_local(io.clone().tick()).detach();
    let mut inputs = VecDeque::new();
    let mut alarm = Alarm::default();
    let mut busy = Duration::ZERO;
    loop {
        let now = io.clock.now();
        io.inbox.begin_turn(&mut inputs);
        io.counters.turns.up();
        for input in inputs.drain(..) {
            core.handle(now, input);
        }
        let released = core.shard().map_or(0, Shard::released);
        core.advance(now);
        let journal_writes = io.counters.journal_writes.get();
        if let Some(end) = perform_all(&io, now.time, &mut core, &mut tell) {
            io.send_responses(false);
            return tell(end);
        }
        // Questions for the metrics are answered before the turn ends, so that their cost appears
        // in the next report.
        if let Some(shard) = core.shard() {
            io.answer(shard);
            io.cache.borrow_mut().end_turn(|| shard.cache_use(now.time));
            io.access.borrow_mut().follow(shard);
        }
        busy += io.end_outputs(now.time, core.shard().map_or(0, Shard::released) - released);
        // The time of these writes doesn't count as busy, so they must not lead from turn to turn.
        let goes_on = io.send_responses(io.counters.journal_writes.get() > journal_writes);
        if io.inbox.take_more_to_read() || goes_on || busy > BUSY_MAX {
            busy = Duration::ZERO;
            let_io_in().await;
        }
        io.inbox.end_turn();
        let deadline = core.next_deadline().unwrap_or(Time::NEVER);
        poll_fn(|context| {
            if io.inbox.poll_ready(context).is_ready() {
                return Poll::Ready(());
            }
            let polled = alarm.poll(context, io.clock.time(), deadline);
            if polled.is_pending() {
                busy = Duration::ZERO;
            }
            polled
        })
        .await;
    }
}

/// Carries out the outputs of a turn. Returns the milestone that ends the shard, if there is one.
fn perform_all(
    io: &Rc<ShardIo>,
    now: Time,
    core: &mut impl Core,
    tell: &mut impl FnMut(Milestone),
) -> Option<Milestone> {
    loop {
        match core.poll_output()? {
            Output::Ready => tell(Milestone::Ready),
            Output::Stopped => return Some(Milestone::Stopped),
            Output::Fatal { reason } => return Some(Milestone::Fatal(reason)),
            Output::SecondCluster { reason } => return Some(Milestone::SecondCluster(reason)),
            Output::SendShard { to, message } => {
                if let Err(reason) = send_mail(io, to, message) {
                    return Some(Milestone::Fatal(reason));
                }
            }
            output => perform(io, now, output),
        }
    }
}

/// Acts on a connection, unless it has ended.
fn with(io: &ShardIo, id: ConnectionId, act: impl FnOnce(&Rc<Connection>)) {
    if let Some(connection) = io.connection(id) {
        act(&connection);
    }
}

/// Does one thing that the core has requested, or begins it.
fn perform(io: &Rc<ShardIo>, now: Time, output: Output) {
    match output {
        Output::Respond { connection, parts } => {
            with(io, connection, |open| open.respond(io, now, parts))
        }
        Output::CloseConnection { connection } => with(io, connection, |open| open.close(now)),
        Output::PauseReading { connection } => with(io, connection, |open| open.pause()),
        Output::ResumeReading { connection } => with(io, connection, |open| open.resume()),
        Output::Admit { connection } => with(io, connection, |open| open.admit(io)),
        Output::CheckLogin { connection, check } => {
            io.access.borrow().check_login(connection, check, io.mailbox());
        }
        Output::Audit(event) => io.access.borrow().audit(event),
        Output::Dial { connection, host, port } => dial(io, connection, host, port),
        Output::WriteJournal { group, write, segment, at, buffer } => {
            io.helper.note_write(group, segment, at, buffer.bytes().len());
            write_journal(io, group, write, segment, at, buffer);
        }
        Output::ReadJournal { group, read, segment, at, bytes, user } => {
            read_journal(io, group, read, segment, at, bytes, user);
        }
        Output::ReadDense { group, file, read, at, bytes } => {
            read_dense(io, group, file, read, at, bytes);
        }
        Output::RemoveDense { group, file } => {
            io.files.forget(FileKey::Dense(group, file));
            io.helper.dense.remove(group, file);
        }
        Output::RunJob(job) => io.helper.dense.run(job, io.mailbox()),
        Output::Bucket(request) => {
            requests::send(io.bucket.borrow().as_ref(), *request, io.mailbox())
        }
        Output::Schemas(output) => {
            if let Some(schemas) = io.schemas.borrow_mut().as_mut() {
                schemas.perform(*output, io.mailbox());
            }
        }
        Output::HurryJob { group, job_slot } => io.helper.dense.hurry(group, job_slot),
        Output::WriteVote { group, at, buffer } => write_vote(io, group, at, buffer),
        Output::CreateSegment { group, segment, header } => {
            // After a truncation, an older file with this name may still be open.
            io.files.forget(FileKey::Segment(group, segment));
            io.helper.send(FileJob::Create { group, segment, header }, io.mailbox());
        }
        Output::GrowSegment { group, segment, bytes, header } => {
            // A segment that grows from byte 0 is a new file, so any older open file of that name
            // is closed. A segment that grows from a later byte is being written to, and stays
            // open.
            if bytes.start == 0 {
                io.files.forget(FileKey::Segment(group, segment));
            }
            io.helper.send(FileJob::Grow { group, segment, bytes, header }, io.mailbox());
        }
        Output::ShrinkSegment { group, segment, bytes } => {
            if bytes == 0 {
                io.files.forget(FileKey::Segment(group, segment));
            }
            io.helper.send(FileJob::Shrink { group, segment, bytes }, io.mailbox());
        }
        Output::RemoveSegment { group, segment } => {
            io.files.forget(FileKey::Segment(group, segment));
            io.helper.send(FileJob::Remove { group, segment }, io.mailbox());
        }
        Output::SetErasing { group, is_on } => {
            io.helper.send(FileJob::SetErasing { group, is_on }, io.mailbox());
        }
        Output::WriteCheckpoint { group, position, bytes } => {
            io.helper.send(FileJob::Checkpoint { group, position, bytes }, io.mailbox());
        }
        Output::CreateGroup { group, checkpoint } => {
            io.helper.send(FileJob::CreateGroup { group, checkpoint }, io.mailbox());
        }
        Output::RemoveGroup { group, checkpoint } => {
            io.files.forget_group(group);
            io.helper.send(FileJob::RemoveGroup { group, checkpoint }, io.mailbox());
        }
        Output::RememberNodes { nodes } => {
            io.helper.send(FileJob::RememberNodes { nodes }, io.mailbox());
        }
        Output::RememberAges(notes) => io.helper.send(FileJob::RememberAges(notes), io.mailbox()),
        Output::MarkDirectory { level } => io.helper.send(FileJob::Mark { level }, io.mailbox()),
        Output::MeasureDisk => io.helper.send(FileJob::MeasureDisk, io.mailbox()),
        Output::ReadFiles { reply, group, question } => read_files(io, reply, group, question),
        Output::Log { level, line } => core_line(io.shard, level, &line),
        Output::Ready
        | Output::Stopped
        | Output::Fatal { .. }
        | Output::SecondCluster { .. }
        | Output::SendShard { .. } => {}
    }
}

/// Answers a backup's question about files, on a thread of its own.
fn read_files(io: &Rc<ShardIo>, reply: ReplyTo, group: RaftGroupId, question: FileQuestion) {
    let io = io.clone();
    let dir = io.files.data_dir().to_path_buf();
    spawn_local(async move {
        let share = DiskShare::new(&io.helper.budget, DiskUser::Backups);
        let read = spawn_blocking("backup", move || answer(&dir, group, question, share)).await;
        let result = read.map_err(anyhow::Error::from).flatten().map_err(|why| format!("{why:#}"));
        io.inbox.push(Input::FilesRead { reply, result });
    })
    .detach();
}
