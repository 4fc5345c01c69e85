//! Recycled buffers for the bytes that clients send, so that memory is zeroed and paged in only
//! once.
//!
//! A read goes into a buffer of this pool, which is then passed on as [`Bytes`] without a copy.
//! When the core drops the last of them, the buffer returns to the pool of the thread on which it
//! was dropped.

use std::cell::{Cell, RefCell};

use bytes::Bytes;

use hutong_protocol::limits::SPARE_BUFFERS_BYTES_MAX;

/// The size of the smallest pooled buffer. A request for less gets a buffer of this size.
const CLASS_BYTES_MIN: usize = 64 << 10;
/// The number of buffer sizes in the pool. They double from 64 KiB to 4 MiB, and larger buffers
/// aren't pooled.
const CLASSES: usize = 7;

#[derive(Default)]
struct BufferPool {
    kept: [Vec<Box<[u8]>>; CLASSES],
    kept_bytes: usize,
}

thread_local! {
    static POOL: RefCell<BufferPool> = RefCell::default();
    static KEPT_BYTES_MAX: Cell<usize> = const { Cell::new(SPARE_BUFFERS_BYTES_MAX) };
}

/// Sets how many bytes the calling thread keeps for reuse.
pub(crate) fn keep_at_most(bytes: usize) {
    KEPT_BYTES_MAX.set(bytes);
}

/// Initialized memory of at least the requested size. It returns to the pool when it is dropped.
#[derive(Debug)]
pub struct ReadBuffer {
    memory: Box<[u8]>,
}

/// The class for a size, if buffers of that size are kept.
fn class_of(bytes: usize) -> Option<usize> {
    let class = bytes.max(CLASS_BYTES_MIN).next_power_of_two() / CLASS_BYTES_MIN;
    let class = class.trailing_zeros() as usize;
    (class < CLASSES).then_some(class)
}

impl ReadBuffer {
    /// A buffer of at least `bytes` bytes. It may still contain bytes from an earlier use.
    pub fn take(bytes: usize) -> ReadBuffer {
        let Some(class) = class_of(bytes) else {
            return ReadBuffer { memory: vec![0; bytes].into() };
        };
        let kept = POOL.with_borrow_mut(|pool| {
            let memory = pool.kept[class].pop()?;
            pool.kept_bytes -= memory.len();
            Some(memory)
        });
        let memory = kept.unwrap_or_else(|| vec![0; CLASS_BYTES_MIN << class].into());
        ReadBuffer { memory }
    }

    /// How many bytes [`ReadBuffer::take`] really takes for this request.
    pub(crate) fn cost(bytes: usize) -> usize {
        class_of(bytes).map_or(bytes, |class| CLASS_BYTES_MIN << class)
    }

    /// Turns the first `len` bytes into [`Bytes`] without a copy.
    pub fn into_bytes(self, len: usize) -> Bytes {
        Bytes::from_owner(self).slice(..len)
    }

    /// The whole buffer.
    pub fn memory(&mut self) -> &mut [u8] {
        &mut self.memory
    }
}

impl AsRef<[u8]> for ReadBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory
    }
}

impl Drop for ReadBuffer {
    fn drop(&mut self) {
        let memory = std::mem::take(&mut self.memory);
        let Some(class) = class_of(memory.len()) else { return };
        // A thread that is ending no longer has a pool. Then the memory is freed.
        let _ = POOL.try_with(|pool| {
            let mut pool = pool.borrow_mut();
            if pool.kept_bytes + memory.len() <= KEPT_BYTES_MAX.get() {
                pool.kept_bytes += memory.len();
                pool.kept[class].push(memory);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_comes_back_when_the_last_bytes_go() {
        let buffer = ReadBuffer::take(200 << 10);
        let at = buffer.as_ref().as_ptr();
        assert_eq!(buffer.as_ref().len(), 256 << 10);
        let bytes = buffer.into_bytes(10);
        let part = bytes.slice(2..4);
        drop(bytes);
        assert_ne!(ReadBuffer::take(200 << 10).as_ref().as_ptr(), at, "still in use");
        drop(part);
        assert_eq!(ReadBuffer::take(200 << 10).as_ref().as_ptr(), at);
    }

    #[test]
    fn large_buffers_are_exact_and_not_kept() {
        assert_eq!(ReadBuffer::take(20 << 20).as_ref().len(), 20 << 20);
        assert_eq!(ReadBuffer::cost(20 << 20), 20 << 20);
        assert_eq!(ReadBuffer::cost(65 << 10), 128 << 10);
    }
}
