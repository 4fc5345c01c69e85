//! Writes journals and votes, with a short task for each write and several at the same time.
//!
//! A write that has begun is never cancelled, and its task is never dropped. Otherwise it would be
//! unknown whether it has reached the disk. A failed write is reported and not tried again.
//! EINTR, EAGAIN and a short write are no failures: `DirectFile` goes on after them. A write into
//! a segment that another program has deleted or replaced fails, since nothing keeps its bytes.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::shard_io::ShardIo;
use crate::disk::failure::failure;
use crate::disk::journal_files::{Durability, FileKey, Use};
use crate::disk::segment_files::FileJob;
use crate::os::direct_file::DirectFile;
use crate::os::executor::spawn_local;
use hutong_core::journal::buffer::Buffer;
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::input::{Input, IoFailure};
use hutong_protocol::model::ids::{RaftGroupId, SegmentId, WriteId};
use hutong_protocol::model::time::Time;

/// How many fdatasync calls of a Raft group may be under way. With only one, a write that has just
/// missed a call would wait for two calls, and the disk would be idle in between.
const SYNCS_MAX: usize = 2;

/// Writes that wait for an fdatasync, by group.
#[derive(Default)]
pub struct SyncQueue {
    groups: RefCell<FxHashMap<RaftGroupId, GroupSync>>,
}

#[derive(Default)]
struct GroupSync {
    waiting: Vec<FinishedWrite>,
    running: usize,
}

/// A write that is done, but not yet known to be durable.
struct FinishedWrite {
    write: WriteId,
    file: Rc<DirectFile>,
    began: Time,
}

/// Begins a journal write. `Input::JournalWritten` follows.
pub fn write_journal(
    io: &Rc<ShardIo>,
    group: RaftGroupId,
    write: WriteId,
    segment: SegmentId,
    at: u64,
    buffer: Buffer,
) {
    let io = io.clone();
    let removals = io.files.removals();
    spawn_local(async move {
        let began = io.clock.time();
        let key = FileKey::Segment(group, segment);
        io.counters.journal_write_sizes.record(buffer.bytes().len());
        match write_buffer(&io, key, at, buffer).await {
            // A segment that has lost its name is an error, unless the shard itself has removed a
            // file while the write was under way.
            Ok(file)
                if removals == io.files.removals()
                    && file.has_lost_its_name(|| io.files.path(key)) =>
            {
                report(&io, group, write, began, Err(replaced(&io.files.path(key))));
            }
            Ok(file) if io.files.durability() == Durability::Fdatasync => {
                sync_and_report(&io, group, FinishedWrite { write, file, began }).await;
            }
            Ok(_) => report(&io, group, write, began, Ok(())),
            Err(failure) => report(&io, group, write, began, Err(failure)),
        }
    })
    .detach();
}

#[cold]
fn replaced(path: &Path) -> IoFailure {
    IoFailure::Failed(format!(
        "another program has deleted or replaced {}, and this node loses the records that were \
         only in the old file. Only change the files of a stopped node",
        path.display()
    ))
}

/// Begins a vote write. `Input::VoteWritten` follows.
pub fn write_vote(io: &Rc<ShardIo>, group: RaftGroupId, at: u64, buffer: Buffer) {
    let io = io.clone();
    spawn_local(async move {
        let vote = VoteFile::of_copy(buffer.bytes());
        let written = write_buffer(&io, FileKey::Vote(group), at, buffer).await;
        let result = written.map(|_| ());
        if result.is_ok()
            && let Some(vote) = vote
        {
            io.helper.send(FileJob::CopyVote { group, vote }, io.mailbox());
        }
        io.inbox.push(Input::VoteWritten { group, result });
    })
    .detach();
}

async fn write_buffer(
    io: &ShardIo,
    key: FileKey,
    at: u64,
    buffer: Buffer,
) -> Result<Rc<DirectFile>, IoFailure> {
    let file = io.files.get(key, Use::Write).await?;
    let bytes = buffer.bytes().len();
    io.counters.journal_writes.up();
    io.counters.journal_written_bytes.add(bytes as u64);
    match file.write_at(buffer.into_buffer(), at).await {
        Ok(written) if written == bytes => Ok(file),
        Ok(written) => Err(IoFailure::Failed(format!(
            "the disk took {written} of {bytes} bytes at byte {at} of {key:?}"
        ))),
        Err(error) => Err(failed("write", key, error)),
    }
}

/// Adds a write to those of its group that wait for an fdatasync. If fewer than `SYNCS_MAX` are
/// under way, this task does one, and continues as long as more writes arrive. A sync covers
/// everything that was written before it began.
async fn sync_and_report(io: &ShardIo, group: RaftGroupId, written: FinishedWrite) {
    {
        let mut groups = io.syncs.groups.borrow_mut();
        let sync = groups.entry(group).or_default();
        sync.waiting.push(written);
        if sync.running == SYNCS_MAX {
            return;
        }
        sync.running += 1;
    }
    loop {
        let covered = {
            let mut groups = io.syncs.groups.borrow_mut();
            let sync = groups.entry(group).or_default();
            if sync.waiting.is_empty() {
                sync.running -= 1;
                return;
            }
            std::mem::take(&mut sync.waiting)
        };
        let result = sync_files(io, group, &covered).await;
        for written in covered {
            report(io, group, written.write, written.began, result.clone());
        }
    }
}

/// Syncs each file of these writes once. The writes span two files when a journal moves to its next
/// segment.
async fn sync_files(
    io: &ShardIo,
    group: RaftGroupId,
    writes: &[FinishedWrite],
) -> Result<(), IoFailure> {
    for (nth, FinishedWrite { file, .. }) in writes.iter().enumerate() {
        if writes[..nth].iter().any(|before| Rc::ptr_eq(&before.file, file)) {
            continue;
        }
        io.counters.journal_syncs.up();
        if let Err(error) = file.fdatasync().await {
            return Err(IoFailure::Failed(format!(
                "can't sync a segment of Raft group {group}: {error}"
            )));
        }
    }
    Ok(())
}

fn report(
    io: &ShardIo,
    group: RaftGroupId,
    write: WriteId,
    began: Time,
    result: Result<(), IoFailure>,
) {
    let took = io.clock.time().since(began);
    io.counters.journal_write.record(took, 1);
    io.helper.note_written(took);
    if let Err(failure) = &result {
        let number = write.number;
        tracing::error!(
            shard = io.shard.0,
            "journal write {number} of Raft group {group}: {failure:?}"
        );
    }
    io.inbox.push(Input::JournalWritten { group, write, result });
}

/// Describes a failure, with the file's name as the core knows it.
pub fn failed(did: &str, key: FileKey, error: std::io::Error) -> IoFailure {
    let name = match key {
        FileKey::Segment(group, segment) => format!("segment {segment} of Raft group {group}"),
        FileKey::Dense(group, file) => format!("dense file {file} of Raft group {group}"),
        FileKey::Vote(group) => format!("the vote of Raft group {group}"),
    };
    failure(did, Path::new(&name), &error)
}
