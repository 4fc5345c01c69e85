//! Lets a test inject errors and short results into the next disk requests of its thread.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;

use crate::os::executor::DiskRequest;

#[derive(Clone, Copy)]
pub enum Fault {
    /// The request isn't carried out, and gets this error number.
    Error(i32),
    /// The request reports this many bytes, and only moves the whole blocks among them.
    Short(u32),
}

thread_local! {
    static PLANNED: RefCell<VecDeque<Fault>> = RefCell::default();
}

/// Plans a fault for each of the next disk requests. Panics if an earlier fault is still pending.
pub fn plan(faults: &[Fault]) {
    assert!(PLANNED.replace(faults.iter().copied().collect()).is_empty());
}

/// Applies the next planned fault. Returns the changed request, and the result to report for it.
pub(super) fn apply(mut request: DiskRequest) -> (DiskRequest, Option<io::Result<u32>>) {
    let (moved, result) = match PLANNED.with_borrow_mut(VecDeque::pop_front) {
        None => return (request, None),
        Some(Fault::Error(number)) => (0, Err(io::Error::from_raw_os_error(number))),
        Some(Fault::Short(bytes)) => (bytes - bytes % 4096, Ok(bytes)),
    };
    match &mut request {
        DiskRequest::Read { bytes, .. } | DiskRequest::Write { bytes, .. } => *bytes = moved,
        _ => request = DiskRequest::Fdatasync { fd: -1 },
    }
    (request, Some(result))
}
