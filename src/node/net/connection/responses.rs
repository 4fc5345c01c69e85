//! Queues and writes what the core sends on a connection.
//!
//! The driver makes the first write itself, at the end of a turn. Most responses leave with it. The
//! connection's task only wakes up for a rest, or to let the disk go first.

use std::future::poll_fn;
use std::io::IoSlice;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::{Connection, Ended, wake};
use crate::driver::shard_io::ShardIo;
use hutong_core::shard::input::Input;
use hutong_core::shard::output::ResponseSlice;
use hutong_protocol::model::time::Time;

/// The most pieces of responses in one write.
const WRITE_PIECES_MAX: usize = 256;
/// Most writes have no more pieces than this.
const WRITE_PIECES_USUAL: usize = 8;

impl Connection {
    /// Queues a response, which leaves when the turn is over.
    pub fn respond(self: &Rc<Self>, io: &ShardIo, now: Time, parts: Vec<ResponseSlice>) {
        if self.dead.get() {
            return;
        }
        if self.unread_since.get().is_none() {
            self.unread_since.set(Some(now));
        }
        let mut queue = self.queue.borrow_mut();
        if queue.is_empty() {
            io.responding.borrow_mut().push(self.clone());
        }
        queue.extend(parts);
    }

    /// Begins to write what a turn has queued. If that turn `has_begun_journal_write`, a client's
    /// responses are left to its task, so that the executor can submit the write to the disk first.
    pub(crate) fn begin_write(&self, io: &ShardIo, has_begun_journal_write: bool) {
        if has_begun_journal_write && !self.to_node.get() {
            return wake(&self.writer);
        }
        // Without a waker, the task is about to run anyway.
        let Some(writer) = self.writer.take() else { return };
        self.handed_at.set(Some(io.turn_end()));
        match self.poll_write(&mut Context::from_waker(&writer), io) {
            Poll::Ready(Ok(sent)) => self.took(sent, io),
            Poll::Ready(Err(Ended)) => self.kill(),
            Poll::Pending => {}
        }
        match self.queue.borrow().is_empty() && !self.dead.get() {
            true => *self.writer.borrow_mut() = Some(writer),
            false => writer.wake(),
        }
    }

    pub(super) async fn write_all(&self, io: &ShardIo) -> Result<(), Ended> {
        loop {
            poll_fn(|context| {
                if self.dead.get() || (self.closing.get() && self.queue.borrow().is_empty()) {
                    return Poll::Ready(Err(Ended));
                }
                if !self.queue.borrow().is_empty() {
                    return Poll::Ready(Ok(()));
                }
                *self.writer.borrow_mut() = Some(context.waker().clone());
                Poll::Pending
            })
            .await?;
            if self.handed_at.get().is_none() {
                // The response counts as handed to its connection at the end of the shard's last
                // turn. Had an earlier turn queued it, the task that writes to the socket would
                // have run before.
                self.handed_at.set(Some(io.turn_end()));
            }
            let sent = poll_fn(|context| self.poll_write(context, io)).await?;
            self.took(sent, io);
        }
    }

    fn poll_write(&self, context: &mut Context<'_>, io: &ShardIo) -> Poll<Result<usize, Ended>> {
        if self.dead.get() {
            return Poll::Ready(Err(Ended));
        }
        // A long list of pieces would take time to initialize.
        let written = match self.queue.borrow().len() {
            ..=WRITE_PIECES_USUAL => self.write_pieces::<WRITE_PIECES_USUAL>(context),
            _ => self.write_pieces::<WRITE_PIECES_MAX>(context),
        };
        written.map_err(|error| self.broken(io, &error))
    }

    /// Writes from the first `COUNT` parts of the queue.
    fn write_pieces<const COUNT: usize>(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<std::io::Result<usize>> {
        let queue = self.queue.borrow();
        let mut pieces = [IoSlice::new(&[]); COUNT];
        let mut skip = self.sent_of_first.get();
        for (piece, part) in pieces.iter_mut().zip(queue.iter()) {
            *piece = IoSlice::new(&bytes_of(part)[skip..]);
            skip = 0;
        }
        self.transport.borrow_mut().poll_write(context, &pieces[..queue.len().min(COUNT)])
    }

    /// Removes the bytes that were sent from the queue, and tells the core.
    fn took(&self, sent: usize, io: &ShardIo) {
        let mut queue = self.queue.borrow_mut();
        let mut left = self.sent_of_first.get() + sent;
        while let Some(first) = queue.front() {
            let len = bytes_of(first).len();
            if left < len {
                break;
            }
            left -= len;
            queue.pop_front();
        }
        self.sent_of_first.set(left);
        let all_left = queue.is_empty();
        if all_left && queue.capacity() > 64 {
            queue.shrink_to(0);
        }
        drop(queue);
        let now = io.clock.time();
        self.unread_since.set((!all_left).then_some(now));
        if all_left && let Some(handed_at) = self.handed_at.take() {
            io.counters.socket.record(now.since(handed_at), 1);
        }
        io.counters.writes.up();
        io.counters.sent_bytes.add(sent as u64);
        let input = Input::Sent { connection: self.id, bytes: sent };
        // Only requests that are held back wait for this, and they have paused the connection.
        if all_left && !self.paused.get() {
            io.inbox.push_quietly(input);
        } else {
            io.inbox.push(input);
        }
    }
}

fn bytes_of(part: &ResponseSlice) -> &[u8] {
    match part {
        ResponseSlice::Bytes(bytes) => bytes,
        ResponseSlice::Buffer { buffer, start, end } => &buffer.bytes()[*start..*end],
    }
}
