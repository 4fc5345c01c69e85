//! Reads the frames that nodes send to each other.

use hutong_core::journal::buffer::Buffer;
use hutong_core::shard::input::Input;
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::lone_entry::frame_before_entry;
use hutong_protocol::duplex::{Frame, FrameKind, Frames, HEAD_BYTES};
use hutong_protocol::kafka::frame::{LENGTH_BYTES, frame_at};
use hutong_protocol::limits::FRAME_BYTES_MAX;

/// Offsets in a Raft message: its type, and whether it refuses a request.
pub(super) const TYPE_AT: usize = 0;
pub(super) const REJECT_AT: usize = 1;

/// Splits bytes into frames. Nodes only send complete frames.
pub(super) fn frames(bytes: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    let mut frames = Frames::new(bytes, FRAME_BYTES_MAX);
    std::iter::from_fn(move || frames.cut().expect("a node sends frames"))
}

/// The request in a frame, if it is one.
pub(super) fn request<'a>(frame: &Frame<'a>) -> Option<Request<'a>> {
    let is_request = frame.kind == FrameKind::Request;
    is_request.then(|| Request::decode(frame.payload).expect("a node sends requests"))
}

/// Passes an input on. About every second entry of a leader comes in a buffer of its own, as the
/// large ones do from a real driver.
pub fn split_at_entries(input: Input, mut pass: impl FnMut(Input)) {
    let Input::Frames { connection, frames } = input else { return pass(input) };
    let mut passed = 0;
    let mut at = 0;
    while let Some(body) = frame_at(&frames, at) {
        let whole = &frames[body.start - LENGTH_BYTES..body.end];
        let has_odd_serial = whole.get(HEAD_BYTES - 1).is_some_and(|byte| byte % 2 == 1);
        if has_odd_serial && let Some(frame) = frame_before_entry(whole) {
            if passed < at {
                pass(Input::Frames { connection, frames: frames.slice(passed..at) });
            }
            let entry = Buffer::copy_of(&whole[frame.len()..]);
            pass(Input::EntryFrame { connection, frame, entry });
            passed = body.end;
        }
        at = body.end;
    }
    if passed == 0 || passed < frames.len() {
        pass(Input::Frames { connection, frames: frames.slice(passed..) });
    }
}

/// Describes frames between two nodes, for people who read a trace.
pub fn describe(bytes: &[u8]) -> String {
    let names = frames(bytes).map(|frame| match request(&frame) {
        None => "answer".to_string(),
        Some(Request::Raft { group, message, .. }) => {
            let number = |at: usize| {
                let word = message[at..].first_chunk().expect("a message has all its numbers");
                u64::from_le_bytes(*word)
            };
            let term = number(2);
            let index = number(18);
            let commit = number(26);
            let refused = if message[REJECT_AT] == 1 { " refused" } else { "" };
            let name = match message[TYPE_AT] {
                3 => "append",
                4 => "appended",
                5 => "vote?",
                6 => "vote",
                7 => "snapshot",
                8 => "heartbeat",
                9 => "alive",
                13 => "transfer",
                14 => "now",
                17 => "would vote?",
                18 => "would vote",
                _ => "raft",
            };
            let bytes = HEAD_BYTES + frame.payload.len();
            format!("{name}{refused} g{group} t{term} i{index} c{commit} {bytes}B")
        }
        Some(request) => match request.kind() {
            Some(kind) => format!("{kind:?}").to_lowercase(),
            None => "hello".to_string(),
        },
    });
    names.collect::<Vec<_>>().join(", ")
}

/// The version of the newest catalog of which these frames tell, if they tell of one.
pub fn newest_catalog(bytes: &[u8]) -> Option<u64> {
    let marks = frames(bytes).filter_map(|frame| match request(&frame)? {
        Request::Catalog(mark) => Some(mark),
        Request::Gossip(gossip) => gossip.catalog,
        _ => None,
    });
    marks.map(|mark| mark.version).max()
}
