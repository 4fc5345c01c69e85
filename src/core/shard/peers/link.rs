//! One connection to a shard of another node: its handshake state, its requests that wait for an
//! answer, and its unsent bytes.

use std::time::Duration;

use crate::shard::boundary::output::ResponseSlice;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::trust::Trust;
use hutong_protocol::duplex::{FrameKind, HEAD_BYTES, Incoming, Outstanding, Serial, head};
use hutong_protocol::limits::PEER_REQUESTS_MAX;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// The bytes that are reserved for a frame. Most frames fit into this. They are written field by
/// field, so their buffer would otherwise grow several times.
const SMALL_FRAME_BYTES: usize = 256;

/// A connection is closed if the other side owes an answer and has sent nothing for this long. It
/// is also closed if an unanswered request has kept the window of requests full for this long.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A link that has been silent for this long is taken to be down, though it is closed only later.
const DOWN_AFTER: Duration = Duration::from_millis(1500);

/// The purpose of a request to another node. It is kept until the answer comes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    Hello,
    Raft {
        group: RaftGroupId,
    },
    /// The request is only a notification, so its answer is empty.
    Nothing,
    Layout,
    Mark,
    Where {
        group: RaftGroupId,
    },
    /// Asks where the journal of group 0 ends, for the round with this number that confirms the
    /// catalog.
    CatalogEnd {
        round: u64,
    },
    Quorum {
        request: u64,
    },
    Losses {
        number: u64,
    },
    Schemas {
        number: u64,
    },
    Members {
        group: RaftGroupId,
    },
    Settled {
        group: RaftGroupId,
        number: u64,
    },
    /// The journal entry that follows position `at`.
    Entry {
        group: RaftGroupId,
        at: Position,
    },
    /// A command for the catalog. `proposal` identifies the request that waits for the result.
    Propose {
        proposal: u64,
    },
    /// Asks for the journal entry that follows position `at`, even if the asked node doesn't know
    /// it to be committed.
    Held {
        group: RaftGroupId,
        at: Position,
    },
    Probe,
    /// A request of this node, which the other side relays to the node `to`.
    ByRelay {
        to: NodeId,
        asked: Box<Purpose>,
    },
    /// Another node's request that this node relays. `is_last` says whether the other side of this
    /// link is the request's destination.
    Relayed {
        reply: ReplyTo,
        is_last: bool,
    },
}

/// A shard of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemoteShard {
    pub node: NodeId,
    pub shard: ShardId,
}

/// The shard at the other end of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub place: RemoteShard,
    /// See [`Hello`](super::hello::Hello).
    pub incarnation: u64,
    pub directory: u128,
    /// The newest version of the protocol that both sides speak.
    pub version: u16,
}

/// The process of a node that has this cluster's id, but has never been one of its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stranger {
    pub node: NodeId,
    pub incarnation: u64,
}

/// A connection.
#[derive(Debug)]
pub struct Link {
    /// The shard that was dialed. `None` if the other side dialed.
    pub dialed: Option<RemoteShard>,
    /// The shard at the other end, once the handshake is done.
    pub peer: Option<Peer>,
    /// The other side, if it is no node of the cluster and only gives its verdict (`founder`).
    pub stranger: Option<Stranger>,
    /// Whether the other side has accepted this node. Any request after its hello shows that.
    pub has_accepted: bool,
    /// The epoch of the layout that the other side follows. It is reset to 0 when that layout is
    /// requested, so that it is only requested once.
    pub epoch: u64,
    /// The last layout epoch that was sent to the other side.
    pub told_epoch: u64,
    /// Whether the other side is an admin client and not a node. An admin client may ask about
    /// journals.
    pub is_admin_client: bool,
    /// The rights of the other side, as long as it isn't known to be a node of the cluster.
    pub trust: Trust,
    pub outstanding: Outstanding<Purpose>,
    pub incoming: Incoming,
    pub last_heard: Time,
    /// Whether the large request that tests this link for a wrong MTU has no answer yet.
    pub is_probing: bool,
    /// When to close the connection, if its node was removed from the cluster.
    pub leaves_at: Option<Time>,
    /// Since when at least one request has been unanswered.
    waits_since: Option<Time>,
    /// Since when the window of unanswered requests has been full, so that no more can be sent.
    full_since: Option<Time>,
    /// The bytes that are sent at the end of the turn. `tail` collects small frames, which follow
    /// the `parts`.
    parts: Vec<ResponseSlice>,
    tail: Vec<u8>,
    answers: usize,
    unsent_bytes: usize,
    unsent_bytes_max: usize,
}

impl Link {
    /// A new connection.
    pub fn new(dialed: Option<RemoteShard>, unsent_bytes_max: usize, now: Time) -> Link {
        Link {
            dialed,
            peer: None,
            stranger: None,
            has_accepted: false,
            epoch: 0,
            told_epoch: 0,
            is_admin_client: false,
            trust: Trust::NONE,
            outstanding: Outstanding::new(PEER_REQUESTS_MAX),
            incoming: Incoming::default(),
            last_heard: now,
            is_probing: false,
            leaves_at: None,
            waits_since: None,
            full_since: None,
            parts: Vec::new(),
            tail: Vec::new(),
            answers: 0,
            unsent_bytes: 0,
            unsent_bytes_max,
        }
    }

    /// Sends a request. `payload` appends its bytes, and `buffers` follow without being copied.
    /// Returns false if there is no room for the request.
    pub fn ask(
        &mut self,
        asked: Purpose,
        payload: impl FnOnce(&mut Vec<u8>),
        buffers: Vec<ResponseSlice>,
    ) -> bool {
        if self.is_choked() {
            return false;
        }
        let Some(serial) = self.outstanding.ask(asked) else { return false };
        self.put(FrameKind::Request, serial, payload, buffers);
        true
    }

    /// Why the connection must be closed, if it must. The text continues a sentence that begins
    /// with the name of the other side.
    pub(crate) fn why_given_up(&mut self, now: Time) -> Option<String> {
        match self.outstanding.is_empty() {
            true => self.waits_since = None,
            false => _ = self.waits_since.get_or_insert(now),
        }
        match self.outstanding.is_full() {
            true => _ = self.full_since.get_or_insert(now),
            false => self.full_since = None,
        }
        if self.leaves_at.is_some_and(|at| at <= now) {
            return Some("isn't of this cluster any more".into());
        }
        let silent_since = self.waits_since.map(|since| since.max(self.last_heard));
        if silent_since.is_some_and(|since| now.since(since) > SILENCE_MAX) {
            return Some(format!("has been silent for {SILENCE_MAX:?}"));
        }
        let is_full = self.full_since.is_some_and(|since| now.since(since) > SILENCE_MAX);
        is_full.then(|| {
            format!(
                "has not answered one of the last {PEER_REQUESTS_MAX} requests: it is connected to \
                 anew"
            )
        })
    }

    /// Whether this link has passed the MTU probe, and data has arrived on it lately.
    pub(crate) fn works(&self, now: Time) -> bool {
        !self.is_probing && now.since(self.last_heard) < DOWN_AFTER
    }

    /// Whether so many bytes wait for the socket that no further requests are sent for now.
    pub(crate) fn is_choked(&self) -> bool {
        self.unsent_bytes > self.unsent_bytes_max
    }

    /// Answers a request.
    pub fn answer(&mut self, serial: Serial, payload: impl FnOnce(&mut Vec<u8>)) {
        self.put(FrameKind::Answer, serial, payload, Vec::new());
        self.answers += 1;
    }

    /// The number of answers that wait to be sent.
    pub(crate) fn answers_unsent(&self) -> usize {
        self.answers
    }

    /// Whether small frames wait to be sent.
    pub(crate) fn has_held(&self) -> bool {
        !self.tail.is_empty()
    }

    fn put(
        &mut self,
        kind: FrameKind,
        serial: Serial,
        payload: impl FnOnce(&mut Vec<u8>),
        buffers: Vec<ResponseSlice>,
    ) {
        let at = self.tail.len();
        self.tail.reserve(SMALL_FRAME_BYTES);
        self.tail.extend([0; HEAD_BYTES]);
        payload(&mut self.tail);
        let buffer_bytes: usize = buffers.iter().map(ResponseSlice::len).sum();
        let payload_bytes = self.tail.len() - at - HEAD_BYTES + buffer_bytes;
        self.tail[at..at + HEAD_BYTES].copy_from_slice(&head(kind, serial, payload_bytes));
        self.unsent_bytes += HEAD_BYTES + payload_bytes;
        if !buffers.is_empty() {
            self.flush_tail();
            self.parts.extend(buffers);
        }
    }

    fn flush_tail(&mut self) {
        if !self.tail.is_empty() {
            self.parts.push(ResponseSlice::Bytes(std::mem::take(&mut self.tail).into()));
        }
    }

    /// Takes everything that is to be sent now.
    pub(crate) fn take_parts(&mut self) -> Vec<ResponseSlice> {
        self.flush_tail();
        self.answers = 0;
        std::mem::take(&mut self.parts)
    }

    /// The socket has accepted this many bytes.
    pub fn sent(&mut self, bytes: usize) {
        self.unsent_bytes = self.unsent_bytes.saturating_sub(bytes);
    }
}
