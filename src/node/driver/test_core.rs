//! A core for tests of the runtime. It writes what clients send to the journal, and echoes it once
//! it is on disk.
//!
//! A frame whose payload begins with `!` is a command:
//! - `!close` closes the connection.
//! - `!pause` stops reading for 50 ms, and answers `paused`.
//! - `!hold`, with any bytes behind it, stops reading for good.
//! - `!read` answers with the first block of the journal.
//! - `!vote` writes a vote.
//! - `!again` begins the next segment.
//! - `!dial HOST PORT` connects to an address. It answers `dialed`, or why that failed. It sends
//!   `hello` there, and then echoes as to any client.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::Core;
use hutong_core::journal::buffer::{Buffer, align_up};
use hutong_core::shard::input::Input;
use hutong_core::shard::output::{Output, ResponseSlice};
use hutong_protocol::limits::JOURNAL_WRITES_IN_FLIGHT_MAX;
use hutong_protocol::model::ids::{
    ConnectionId, DIALED_CONNECTION, RaftGroupId, ReadFor, ReadId, SegmentId, WriteFor, WriteId,
};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time};

const GROUP: RaftGroupId = RaftGroupId(0);
/// The most bytes of one write.
const WRITE_BYTES_MAX: usize = 512 << 10;

/// Frames of a connection that are echoed once they are on disk.
struct Echo {
    connection: ConnectionId,
    frames: Bytes,
}

/// A journal write whose frames weren't echoed yet.
struct PendingWrite {
    id: WriteId,
    is_done: bool,
    echoes: Vec<Echo>,
}

/// A core for tests that writes each frame to the journal, and then sends it back.
pub struct EchoCore {
    segment_bytes: u64,
    segment: SegmentId,
    at: u64,
    waiting: VecDeque<Echo>,
    in_flight: VecDeque<PendingWrite>,
    writes: u64,
    outputs: VecDeque<Output>,
    readers: VecDeque<ConnectionId>,
    paused: Option<(ConnectionId, Time)>,
    dials: u64,
    stopping: bool,
}

impl EchoCore {
    /// A core over one group whose segments have this size.
    pub fn new(segment_bytes: u64) -> EchoCore {
        let header = Bytes::from_static(b"header");
        let create = Output::CreateSegment { group: GROUP, segment: SegmentId(0), header };
        EchoCore {
            segment_bytes,
            segment: SegmentId(0),
            at: 4096,
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            writes: 0,
            outputs: VecDeque::from([create]),
            readers: VecDeque::new(),
            paused: None,
            dials: 0,
            stopping: false,
        }
    }

    fn order(&mut self, now: Now, connection: ConnectionId, order: &[u8]) {
        match order {
            b"!close" => self.outputs.push_back(Output::CloseConnection { connection }),
            b"!pause" => {
                self.outputs.push_back(Output::PauseReading { connection });
                self.paused = Some((connection, now.time + Duration::from_millis(50)));
                self.say(connection, "paused");
            }
            [b'!', b'h', b'o', b'l', b'd', ..] => {
                self.outputs.push_back(Output::PauseReading { connection });
            }
            b"!read" => {
                self.readers.push_back(connection);
                self.outputs.push_back(Output::ReadJournal {
                    group: GROUP,
                    read: ReadId { purpose: ReadFor::Fetch, number: 1 },
                    segment: self.segment,
                    at: 0,
                    bytes: 4096,
                    user: crate::disk::budget::DiskUser::Readers,
                });
            }
            b"!vote" => {
                self.readers.push_back(connection);
                let buffer = Buffer::build(4096, |bytes| bytes.fill(7));
                self.outputs.push_back(Output::WriteVote { group: GROUP, at: 4096, buffer });
            }
            b"!again" => {
                let group = GROUP;
                let segment = self.segment;
                self.outputs.push_back(Output::RemoveSegment { group, segment });
                self.segment = SegmentId(segment.0 + 1);
                self.at = 4096;
                let header = Bytes::from_static(b"header of the next");
                self.readers.push_back(connection);
                let segment = self.segment;
                self.outputs.push_back(Output::CreateSegment { group, segment, header });
                let bytes = Bytes::from_static(b"checkpoint");
                self.outputs.push_back(Output::WriteCheckpoint {
                    group,
                    position: Position(1),
                    bytes,
                });
            }
            _ => match order.strip_prefix(b"!dial ") {
                Some(address) => self.dial(connection, address),
                None => self.outputs.push_back(Output::Fatal { reason: "unknown order".into() }),
            },
        }
    }

    fn dial(&mut self, asked_by: ConnectionId, address: &[u8]) {
        let address = std::str::from_utf8(address).expect("tests write text");
        let (host, port) = address.split_once(' ').expect("tests give both");
        self.readers.push_back(asked_by);
        self.dials += 1;
        self.outputs.push_back(Output::Dial {
            connection: ConnectionId(DIALED_CONNECTION | self.dials),
            host: host.to_string(),
            port: port.parse().expect("a port"),
        });
    }

    fn say(&mut self, connection: ConnectionId, text: impl Into<Bytes>) {
        let parts = vec![ResponseSlice::Bytes(text.into())];
        self.outputs.push_back(Output::Respond { connection, parts });
    }

    fn answer(&mut self, text: impl Into<Bytes>) {
        if let Some(connection) = self.readers.pop_front() {
            self.say(connection, text);
        }
    }

    fn write(&mut self) {
        while !self.waiting.is_empty() && self.in_flight.len() < JOURNAL_WRITES_IN_FLIGHT_MAX {
            let mut echoes = Vec::new();
            let mut bytes = 0;
            while let Some(Echo { frames, .. }) = self.waiting.front() {
                if bytes > 0 && bytes + frames.len() > WRITE_BYTES_MAX {
                    break;
                }
                bytes += frames.len();
                echoes.extend(self.waiting.pop_front());
            }
            let buffer = Buffer::build(align_up(bytes), |buffer| {
                let mut at = 0;
                for Echo { frames, .. } in &echoes {
                    buffer[at..at + frames.len()].copy_from_slice(frames);
                    at += frames.len();
                }
                buffer[at..].fill(0);
            });
            if self.at + buffer.bytes().len() as u64 > self.segment_bytes {
                self.at = 4096;
            }
            self.writes += 1;
            let write = WriteId { purpose: WriteFor::Append, number: self.writes };
            let at = self.at;
            self.at += buffer.bytes().len() as u64;
            self.in_flight.push_back(PendingWrite { id: write, is_done: false, echoes });
            self.outputs.push_back(Output::WriteJournal {
                group: GROUP,
                write,
                segment: self.segment,
                at,
                buffer,
            });
        }
    }
}

impl Core for EchoCore {
    fn handle(&mut self, now: Now, input: Input) {
        match input {
            Input::Frames { connection, frames } => {
                if frames.get(4) == Some(&b'!') {
                    self.order(now, connection, &frames[4..]);
                } else {
                    self.waiting.push_back(Echo { connection, frames });
                }
            }
            Input::JournalWritten { write, result, .. } => {
                result.expect("the disk takes it");
                for PendingWrite { id, is_done: done, .. } in &mut self.in_flight {
                    *done |= *id == write;
                }
                while self.in_flight.front().is_some_and(|pending| pending.is_done) {
                    for Echo { connection, frames } in
                        self.in_flight.pop_front().expect("is there").echoes
                    {
                        self.say(connection, frames);
                    }
                }
            }
            Input::JournalRead { result, .. } => {
                let buffer = result.expect("the disk gives it");
                if let Some(connection) = self.readers.pop_front() {
                    let parts = vec![ResponseSlice::Buffer { buffer, start: 0, end: 10 }];
                    self.outputs.push_back(Output::Respond { connection, parts });
                }
            }
            Input::VoteWritten { result, .. } => {
                result.expect("the disk takes it");
                self.answer("voted");
            }
            Input::SegmentCreated { segment: SegmentId(0), result, .. } => {
                result.expect("there is space");
                self.outputs.push_back(Output::Ready);
            }
            Input::SegmentCreated { result, .. } => {
                result.expect("there is space");
                self.answer("again");
            }
            Input::CheckpointWritten { result, .. } => result.expect("there is space"),
            Input::GroupCreated { result, .. } => drop(result.expect("there is space")),
            Input::Shutdown => self.stopping = true,
            Input::ConnectionOpened { connection, .. } if connection.0 & DIALED_CONNECTION != 0 => {
                self.say(connection, "hello");
                self.answer("dialed");
            }
            Input::DialFailed { connection, reason } => {
                assert_eq!(connection, ConnectionId(DIALED_CONNECTION | self.dials));
                self.answer(reason);
            }
            Input::ConnectionOpened { .. }
            | Input::ConnectionClosed { .. }
            | Input::Sent { .. }
            | Input::DenseRead { .. }
            | Input::JobDone(_)
            | Input::Secured { .. }
            | Input::CertificateRefused { .. }
            | Input::LoginChecked { .. }
            | Input::EntryFrame { .. }
            | Input::Receiving { .. }
            | Input::FromShard { .. }
            | Input::DirectoryMarked { .. }
            | Input::DiskMeasured { .. }
            | Input::CacheLimit(_)
            | Input::LimitUses(_)
            | Input::Bucket(_)
            | Input::Schemas(_)
            | Input::FilesRead { .. } => {}
        }
    }

    fn advance(&mut self, now: Now) {
        self.write();
        if let Some((connection, until)) = self.paused
            && now.time >= until
        {
            self.paused = None;
            self.outputs.push_back(Output::ResumeReading { connection });
        }
        if self.stopping && self.in_flight.is_empty() && self.waiting.is_empty() {
            self.outputs.push_back(Output::Stopped);
        }
    }

    fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn next_deadline(&self) -> Option<Time> {
        self.paused.map(|(_, until)| until)
    }
}
