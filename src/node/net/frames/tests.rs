//! Tests that frames come out whole, and what memory they reserve meanwhile.

use super::*;
use hutong_core::journal::format::{EntryHeader, Run, RunKind, entry_bytes, write_entry};
use hutong_core::shard::input::Input;
use hutong_core::shard::peers::wire::Request;
use hutong_protocol::duplex::{self, FrameKind, Serial};
use hutong_protocol::limits::{LARGE_FRAMES_BYTES_MAX, MemorySizes};
use hutong_protocol::model::ids::{ConnectionId, NodeId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{LogIndex, Offset, Position, Term};
use hutong_protocol::model::time::Wallclock;
use proptest::prelude::*;

fn frame(len: usize, byte: u8) -> Vec<u8> {
    let mut frame = (len as u32).to_be_bytes().to_vec();
    frame.resize(4 + len, byte);
    frame
}

/// The frame of a Raft message with entries that have these many bytes of records.
fn message(entries: &[usize], byte: u8) -> Vec<u8> {
    let header = EntryHeader {
        position: Position(4096),
        index: LogIndex(1),
        term: Term(1),
        leader: NodeId(1),
        previous_crc: 0,
        flushed: Position(0),
        appended_at: Wallclock(0),
        run_count: 1,
        body_bytes: 0,
    };
    let mut payload = Vec::new();
    Request::Raft { group: RaftGroupId(1), at_once: false, message: &[0; 80] }.encode(&mut payload);
    for bytes in entries {
        let runs = [Run {
            kind: RunKind::Records,
            partition: PartitionKey(0),
            bytes: *bytes as u32,
            batches: 1,
            base_offset: Offset(0),
            last_offset: Offset(0),
            max_timestamp: 0,
        }];
        let mut entry = vec![0; entry_bytes(&runs)];
        write_entry(&mut entry, &header, &runs, |records| records.fill(byte));
        payload.extend(entry);
    }
    let mut frame = Vec::new();
    duplex::put(&mut frame, FrameKind::Request, Serial::new(byte.into()), &payload);
    frame
}

/// The frames that were cut from a connection's bytes.
struct Fed {
    /// All frames, with the parts of each entry's frame joined again.
    bytes: Vec<u8>,
    /// How many entries had a buffer of their own.
    entries: usize,
}

/// Feeds `bytes` in reads of the given sizes. Unless memory `is_free`, each large frame has to wait
/// for it.
fn feed(
    bytes: &[u8],
    mut sizes: impl Iterator<Item = usize>,
    is_free: bool,
    is_of_node: bool,
) -> Fed {
    let budget = FrameBudget::new(LARGE_FRAMES_BYTES_MAX);
    let mut scratch = ReadBuffer::take(READ_BYTES + CARRIED_FRAME_BYTES_MAX);
    let mut partial = Partial { is_of_node, ..Partial::default() };
    let mut out = Vec::new();
    let mut entries = 0;
    let mut at = 0;
    while at < bytes.len() {
        let space = partial.space(&mut scratch, false);
        let n = sizes.next().unwrap_or(1 << 20).max(1).min(space.len()).min(bytes.len() - at);
        space[..n].copy_from_slice(&bytes[at..at + n]);
        at += n;
        let try_reserve = |total| budget.try_reserve(total).filter(|_| is_free);
        let cut = partial.take(&mut scratch, n, try_reserve).unwrap();
        if let Some(frames) = cut.frames {
            assert_eq!(whole_frames(&frames, FRAME_BYTES_MAX), Ok((frames.len(), None)));
            out.extend_from_slice(&frames);
        }
        if let Some(Input::EntryFrame { frame, entry, .. }) =
            cut.entry.map(|entry| entry.into_input(ConnectionId(1)))
        {
            assert_eq!(whole_frames(&frame, FRAME_BYTES_MAX), Ok((frame.len(), None)));
            out.extend(hutong_testkit::with_length(
                &[&frame[LENGTH_BYTES..], entry.bytes()].concat(),
            ));
            entries += 1;
        }
        if let Some(total) = cut.reserve {
            let reservation = futures_lite::future::block_on(budget.reserve(total));
            partial.grant(total, reservation);
        }
    }
    assert!(!partial.is_begun());
    assert_eq!(budget.left.get(), LARGE_FRAMES_BYTES_MAX, "all memory came back");
    Fed { bytes: out, entries }
}

proptest! {
    #[test]
    fn frames_come_out_as_they_went_in(
        lens in prop::collection::vec(
            prop_oneof![1..300usize, 3_000..9_000usize, 30_000..400_000usize], 1..8),
        sizes in prop::collection::vec(1..300_000usize, 0..40),
        is_free: bool,
    ) {
        let bytes: Vec<u8> =
            lens.iter().enumerate().flat_map(|(i, len)| frame(*len, i as u8 + 1)).collect();
        prop_assert!(feed(&bytes, sizes.into_iter(), is_free, false).bytes == bytes);
    }

    #[test]
    fn messages_of_a_node_come_out_as_they_went_in(
        messages in prop::collection::vec(prop::collection::vec(
            prop_oneof![1..9_000usize, 60_000..400_000usize], 0..3), 1..8),
        sizes in prop::collection::vec(prop_oneof![1..300usize, 1..300_000usize], 0..40),
        is_free: bool,
    ) {
        let bytes = Vec::from_iter(messages.iter().zip(1..).flat_map(|(of, i)| message(of, i)));
        prop_assert!(feed(&bytes, sizes.into_iter(), is_free, true).bytes == bytes);
    }
}

#[test]
fn only_the_large_and_lone_entry_of_a_node_gets_a_buffer_of_its_own() {
    let own_buffers = |entries: &[usize], is_of_node| {
        let bytes = [message(entries, 1), message(&[], 2)].concat().repeat(3);
        feed(&bytes, std::iter::empty(), true, is_of_node).entries
    };
    assert_eq!(own_buffers(&[300_000], true), 3);
    assert_eq!(own_buffers(&[300_000], false), 0);
    assert_eq!(own_buffers(&[300_000, 300_000], true), 0);
    assert_eq!(own_buffers(&[50_000], true), 0);
}

#[test]
fn a_large_frame_that_was_only_announced_is_paid_for_as_a_small_one() {
    let budget = FrameBudget::new(LARGE_FRAMES_BYTES_MAX);
    let mut scratch = ReadBuffer::take(READ_BYTES + CARRIED_FRAME_BYTES_MAX);
    let mut partial = Partial::default();
    let large = frame(1 << 20, 1);
    let mut read = |partial: &mut Partial, from: usize, to: usize| {
        let space = partial.space(&mut scratch, false);
        space[..to - from].copy_from_slice(&large[from..to]);
        partial.take(&mut scratch, to - from, |_| None).unwrap().reserve
    };
    assert_eq!(read(&mut partial, 0, 4), Some(CARRIED_FRAME_BYTES_MAX));
    let reserved = futures_lite::future::block_on(budget.reserve(CARRIED_FRAME_BYTES_MAX));
    partial.grant(CARRIED_FRAME_BYTES_MAX, reserved);
    assert_eq!(read(&mut partial, 4, 10_000), None);
    assert_eq!(read(&mut partial, 10_000, LARGE_FRAME_BEGUN_BYTES), Some(large.len()));
}

#[test]
fn a_large_frame_stays_in_the_buffer_of_its_first_read_if_memory_is_free() {
    let budget = FrameBudget::new(LARGE_FRAMES_BYTES_MAX);
    let large = frame(200 << 10, 1);
    let mut partial = Partial::default();
    let mut scratch = ReadBuffer::take(READ_BYTES);
    let first_buffer = scratch.as_ref().as_ptr();
    let mut read = |bytes: &[u8]| {
        partial.space(&mut scratch, false)[..bytes.len()].copy_from_slice(bytes);
        partial.take(&mut scratch, bytes.len(), |total| budget.try_reserve(total)).unwrap()
    };
    assert_eq!(read(&large[..64 << 10]).reserve, None);
    assert_eq!(budget.left.get(), LARGE_FRAMES_BYTES_MAX - large.len());
    let frames = read(&large[64 << 10..]).frames.unwrap();
    assert!(frames == large && frames.as_ptr() == first_buffer);
}

#[test]
fn a_unauthenticated_may_send_empty_frames_but_no_large_ones() {
    let mut partial = Partial::default();
    let mut scratch = ReadBuffer::take(READ_BYTES);
    let mut read = |bytes: &[u8]| {
        partial.space(&mut scratch, true)[..bytes.len()].copy_from_slice(bytes);
        partial.take_from_unauthenticated(&scratch, bytes.len()).map(|cut| cut.frames)
    };
    let sent = [frame(0, 0), frame(1, 1), frame(UNAUTHENTICATED_FRAME_BYTES_MAX, 2), frame(0, 0)];
    let bytes = sent.concat();
    let taken: Vec<Bytes> = bytes.chunks(3).filter_map(|chunk| read(chunk).unwrap()).collect();
    assert!(taken == sent);
    let too_large = frame(UNAUTHENTICATED_FRAME_BYTES_MAX + 1, 3);
    assert!(matches!(read(&too_large[..4]), Err(FrameError::TooLong { .. })));
}

#[test]
fn a_frame_larger_than_the_budget_is_read_alone_and_holds_up_no_other_node() {
    use futures_lite::future::{block_on, poll_once};

    let budgets = Budgets::new(&MemorySizes { large_frames: 4 << 20, ..MemorySizes::DEFAULT });
    let reserve = |bytes, is_node| block_on(poll_once(budgets.reserve(bytes, is_node)));
    let largest = reserve(FRAME_BYTES_MAX, false).expect("nothing else is taken");
    assert!(reserve(1 << 20, false).is_none());
    assert!(reserve(1 << 20, true).is_some());
    drop(largest);
    assert!(reserve(1 << 20, false).is_some());
}

#[test]
fn the_budget_serves_in_order_and_survives_who_gives_up() {
    let budget = FrameBudget::new(FRAME_BYTES_MAX + 4);
    let all = futures_lite::future::block_on(budget.reserve(FRAME_BYTES_MAX + 4));
    let waker = std::task::Waker::noop();
    let mut context = std::task::Context::from_waker(waker);
    let mut first = Box::pin(budget.reserve(1000));
    let mut second = Box::pin(budget.reserve(10));
    assert!(first.as_mut().poll(&mut context).is_pending());
    assert!(second.as_mut().poll(&mut context).is_pending());
    assert!(budget.is_contended());
    drop(all);
    assert!(second.as_mut().poll(&mut context).is_pending(), "the first goes first");
    assert!(budget.try_reserve(1).is_none(), "nobody passes those who wait");
    drop(first);
    assert!(second.as_mut().poll(&mut context).is_ready());
    assert!(!budget.is_contended());
}
