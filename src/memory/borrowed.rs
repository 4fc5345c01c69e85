//! Lets another thread read a thread's buffers, without a copy.
//!
//! The buffers stay with their thread, in a [`Lender`]. The other thread gets a
//! [`BorrowedBuffers`], through which it borrows them. The lender can recall the buffers at any
//! time, so a slow reader keeps no memory that is needed elsewhere.

use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, TryLockError};

use crate::disk_memory::DiskBuffer;

/// Some bytes of a buffer that a [`Lender`] holds.
struct LentPart(*const [u8]);

// SAFETY: a part is only read, and only while its buffer is held by the lender. A buffer with a
// second handle can't be changed.
unsafe impl Send for LentPart {}
unsafe impl Sync for LentPart {}

struct Loan {
    parts: Vec<LentPart>,
    is_recalled: AtomicBool,
    /// The borrower holds this lock while it reads.
    reading: Mutex<()>,
}

/// Keeps buffers for as long as another thread may read them. Dropping it recalls the buffers, and
/// waits for a read that is under way.
pub struct Lender {
    shared: Arc<Loan>,
    _buffers: Vec<Rc<DiskBuffer>>,
}

/// The right to read parts of another thread's buffers, until they are recalled.
pub struct BorrowedBuffers(Arc<Loan>);

/// The parts of a [`BorrowedBuffers`] during a read.
pub struct Borrowed<'a>(&'a [LentPart]);

/// Lends these ranges of buffers. The borrower finds them by their index in this list.
pub fn lend(
    ranges: impl IntoIterator<Item = (Rc<DiskBuffer>, Range<usize>)>,
) -> (Lender, BorrowedBuffers) {
    let mut parts = Vec::new();
    let mut buffers = Vec::<Rc<DiskBuffer>>::new();
    for (buffer, range) in ranges {
        parts.push(LentPart(&raw const buffer.bytes()[range]));
        if !buffers.last().is_some_and(|last| Rc::ptr_eq(last, &buffer)) {
            buffers.push(buffer);
        }
    }
    let shared = Arc::new(Loan { parts, is_recalled: false.into(), reading: Mutex::new(()) });
    (Lender { shared: shared.clone(), _buffers: buffers }, BorrowedBuffers(shared))
}

impl Lender {
    /// Recalls the buffers, so that no further read can begin.
    pub fn recall(&self) {
        self.shared.is_recalled.store(true, Ordering::SeqCst);
    }

    /// Whether the borrower has dropped its handle, or the buffers were recalled and no read is
    /// under way. The lender can then be dropped without a wait.
    pub fn is_over(&self) -> bool {
        let is_idle = || !matches!(self.shared.reading.try_lock(), Err(TryLockError::WouldBlock));
        Arc::strong_count(&self.shared) == 1
            || (self.shared.is_recalled.load(Ordering::SeqCst) && is_idle())
    }
}

impl Drop for Lender {
    fn drop(&mut self) {
        self.recall();
        // A read that gets the lock after this one sees the recall.
        drop(self.shared.reading.lock());
    }
}

impl BorrowedBuffers {
    /// Reads the lent bytes. Returns `None` if they were recalled.
    pub fn read<T>(&mut self, read: impl FnOnce(Borrowed<'_>) -> T) -> Option<T> {
        let is_recalled = || self.0.is_recalled.load(Ordering::SeqCst);
        // This first check keeps the borrower from taking the lock after a recall, since the lender
        // waits for that lock.
        if is_recalled() {
            return None;
        }
        let _reading = self.0.reading.lock().unwrap_or_else(PoisonError::into_inner);
        (!is_recalled()).then(|| read(Borrowed(&self.0.parts)))
    }
}

impl Borrowed<'_> {
    /// The part with this index.
    pub fn part(&self, index: usize) -> &[u8] {
        // SAFETY: this value only exists within `BorrowedBuffers::read`, which holds the lock and
        // has found the buffers not recalled. The lender drops its buffers only after it has had
        // that lock.
        unsafe { &*self.0[index].0 }
    }
}

impl std::fmt::Debug for Lender {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Lender of {} parts", self.shared.parts.len())
    }
}

impl std::fmt::Debug for BorrowedBuffers {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "BorrowedBuffers of {} parts", self.0.parts.len())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    fn filled(byte: u8) -> Rc<DiskBuffer> {
        let mut buffer = DiskBuffer::take(4096);
        buffer.bytes_mut().fill(byte);
        Rc::new(buffer)
    }

    #[test]
    fn a_read_under_way_keeps_its_bytes_and_no_later_one_begins() {
        let (lender, mut borrowed) = lend([(filled(1), 0..3), (filled(2), 10..12)]);
        let (begin, begun) = channel();
        let (allow, allowed) = channel();
        let (end, ended) = channel();
        let borrower = std::thread::spawn(move || {
            let first = borrowed.read(|lent| {
                begin.send(()).unwrap();
                allowed.recv().unwrap();
                [lent.part(0), lent.part(1)].concat()
            });
            end.send(()).unwrap();
            (first, borrowed.read(|_| ()), borrowed)
        });
        begun.recv().unwrap();
        lender.recall();
        assert!(!lender.is_over());
        allow.send(()).unwrap();
        ended.recv().unwrap();
        assert!(lender.is_over());
        drop(lender);
        let (first, second, _) = borrower.join().unwrap();
        assert_eq!((first, second), (Some(vec![1, 1, 1, 2, 2]), None));
    }

    #[test]
    fn borrowing_ends_when_either_side_is_dropped() {
        let (lender, borrowed) = lend([(filled(1), 0..1)]);
        assert!(!lender.is_over());
        drop(borrowed);
        assert!(lender.is_over());
        let (_, mut borrowed) = lend([(filled(1), 0..1)]);
        assert_eq!(borrowed.read(|_| ()), None);
    }
}
