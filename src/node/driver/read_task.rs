//! Reads journals and dense files, with a short task for each read. The reads bypass the page
//! cache, so they don't displace anything there.

use std::rc::Rc;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::flush_task::failed;
use super::shard_io::ShardIo;
use crate::disk::budget::DiskUser;
use crate::disk::failure::is_bad_sector;
use crate::disk::journal_files::{FileKey, Use};
use crate::net::frames::{FrameBudget, Reservation};
use crate::os::executor::{sleep, spawn_local};
use hutong_core::journal::buffer::Buffer;
use hutong_core::shard::input::{Input, IoFailure};
use hutong_protocol::limits::MemorySizes;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, ReadId, SegmentId};

/// How often a waiting disk read checks whether clients have read their earlier responses.
const UNREAD_PAUSE: Duration = Duration::from_millis(10);
/// A disk read waits for unread responses at most this many times, so that clients that never read
/// can't stop the others.
const UNREAD_PAUSES_MAX: u32 = 100;

/// Keeps the reads for consumers from getting ahead of the sockets. Otherwise each consumer that
/// lags would hold megabytes. To the core, this looks like a slow disk.
pub struct ReadGate {
    under_way: Rc<FrameBudget>,
    unread_bytes_max: usize,
}

impl ReadGate {
    /// The gate of a shard with these sizes, if it needs one.
    pub fn of(memory: &MemorySizes) -> Option<ReadGate> {
        let under_way = FrameBudget::new(memory.consumer_reads?);
        Some(ReadGate { under_way, unread_bytes_max: memory.unsent })
    }

    async fn pass(&self, io: &ShardIo, bytes: usize) -> Reservation {
        let reservation = self.under_way.reserve(bytes).await;
        for _ in 0..UNREAD_PAUSES_MAX {
            if unread_bytes(io) <= self.unread_bytes_max || io.stopping.get() {
                break;
            }
            sleep(UNREAD_PAUSE).await;
        }
        reservation
    }
}

/// The memory that unread responses hold. A response that refers to a few bytes of a page keeps the
/// whole page in memory.
fn unread_bytes(io: &ShardIo) -> usize {
    let mut buffers = FxHashMap::default();
    for connection in io.connections.borrow().values() {
        connection.unread_buffers(|buffer| {
            buffers.insert(buffer.bytes().as_ptr(), buffer.bytes().len());
        });
    }
    buffers.values().sum()
}

/// Begins to read from a journal's segment. `Input::JournalRead` follows.
pub fn read_journal(
    io: &Rc<ShardIo>,
    group: RaftGroupId,
    read: ReadId,
    segment: SegmentId,
    at: u64,
    bytes: usize,
    user: DiskUser,
) {
    io.counters.journal_reads.up();
    let io = io.clone();
    spawn_local(async move {
        let result = read_buffer(&io, user, FileKey::Segment(group, segment), at, bytes).await;
        io.inbox.push(Input::JournalRead { group, read, result });
    })
    .detach();
}

/// Begins to read from a dense file. `Input::DenseRead` follows.
pub fn read_dense(
    io: &Rc<ShardIo>,
    group: RaftGroupId,
    file: DenseId,
    read: u64,
    at: u64,
    bytes: usize,
) {
    let io = io.clone();
    spawn_local(async move {
        let result =
            read_buffer(&io, DiskUser::Readers, FileKey::Dense(group, file), at, bytes).await;
        io.inbox.push(Input::DenseRead { read, result });
    })
    .detach();
}

async fn read_buffer(
    io: &ShardIo,
    user: DiskUser,
    key: FileKey,
    at: u64,
    bytes: usize,
) -> Result<Buffer, IoFailure> {
    // The file is opened before the read waits for its turn, since the file may be removed
    // meanwhile.
    let file = io.files.get(key, Use::Read).await?;
    let _reservation = match &io.read_gate {
        Some(gate) if user == DiskUser::Readers => Some(gate.pass(io, bytes).await),
        _ => None,
    };
    match io.reads[user as usize].read(&file, at, bytes).await {
        Ok(read) if read.bytes().len() == bytes => Ok(Buffer::from(read)),
        Ok(read) => Err(IoFailure::Failed(format!(
            "the disk gave {} of {bytes} bytes at byte {at} of {key:?}",
            read.bytes().len()
        ))),
        Err(error) if is_bad_sector(&error) => {
            Err(IoFailure::BadSector(failed("read", key, error).to_string()))
        }
        Err(error) => Err(failed("read", key, error)),
    }
}
