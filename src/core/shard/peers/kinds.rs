//! The list of all requests between nodes.
//!
//! A new request begins with a line here. It gets a number that was never used, and the first
//! version of the protocol that has it. That version must be newer than those of all releases
//! (`PEER_PROTOCOL` in `model/release`).
//!
//! The compiler then points to each place that must handle the request: its fields and encoding in
//! `wire`, and what a shard does with it in `hearing`. Tests require an example of its bytes
//! (`kinds/tests`) and a line in `docs/dev/peer-protocol.md`. Nodes that haven't opened their
//! journals yet refuse the request, unless it is a question about journals (`wire/repair`).
//!
//! `Request::Hello` and `Request::AdminCall` aren't in the list. They begin with magic bytes in
//! place of a number.

use hutong_protocol::model::release::PEER_PROTOCOL_OLDEST;

#[cfg(test)]
mod tests;

/// The kinds of senders that may send a request, after a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Senders {
    /// Only nodes of the cluster.
    Nodes,
    /// Nodes of the cluster, tools, and nodes that haven't opened their journals yet.
    All,
}

/// The answer that a request gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerKind {
    /// The answer has the data that the request asks for.
    Full,
    /// The answer is empty, because the request is only a notification.
    Empty,
    /// No answer is sent, because the sender closes the connection.
    Missing,
}

macro_rules! requests {
    ($($kind:ident = $number:literal, $(since $version:literal,)? from $senders:ident,
        answer $answer:ident;)*) => {
        /// The kind of a [`Request`](super::wire::Request), whose variants say what each asks for.
        /// The number is the first byte of the request.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum RequestKind {
            $($kind = $number,)*
        }

        impl RequestKind {
            /// All kinds of requests between nodes.
            pub const ALL: &[RequestKind] = &[$(RequestKind::$kind,)*];

            /// The kind with this number.
            pub(crate) fn from_number(number: u8) -> Option<RequestKind> {
                match number {
                    $($number => Some(RequestKind::$kind),)*
                    _ => None,
                }
            }

            /// The first version of the protocol that has the request, among those that this
            /// program speaks.
            pub fn since(self) -> u16 {
                match self {
                    $($(RequestKind::$kind => $version,)?)*
                    _ => PEER_PROTOCOL_OLDEST,
                }
            }

            /// The kinds of senders that may send this request.
            pub(crate) fn senders(self) -> Senders {
                match self {
                    $(RequestKind::$kind => Senders::$senders,)*
                }
            }

            /// The kind of answer that this request gets.
            pub fn answer(self) -> AnswerKind {
                match self {
                    $(RequestKind::$kind => AnswerKind::$answer,)*
                }
            }
        }
    };
}

requests! {
    Raft     = 1,  from Nodes, answer Full;
    Leads    = 2,  from Nodes, answer Empty;
    Propose  = 3,  from Nodes, answer Full;
    Where    = 4,  from Nodes, answer Full;
    Members  = 5,  from Nodes, answer Full;
    Refuse   = 6,  from Nodes, answer Missing;
    Epoch    = 7,  from Nodes, answer Empty;
    Layout   = 8,  from All,   answer Full;
    Offer    = 10, from Nodes, answer Full;
    Part     = 11, from Nodes, answer Full;
    Status   = 12, from Nodes, answer Empty;
    BadDisk  = 13, from Nodes, answer Empty;
    Mark     = 14, from Nodes, answer Full;
    Entry    = 16, from All,   answer Full;
    Sums     = 17, from All,   answer Full;
    Held     = 18, from All,   answer Full;
    Led      = 19, from All,   answer Full;
    Damaged  = 20, from All,   answer Full;
    Give     = 21, from All,   answer Empty;
    Records  = 22, from Nodes, answer Full;
    Cleaned  = 23, from Nodes, answer Full;
    Transact = 24, from Nodes, answer Empty;
    Leaves   = 28, from Nodes, answer Empty;
    Queues   = 29, from Nodes, answer Empty;
    Clock    = 30, from Nodes, answer Empty;
    Gossip   = 40, from Nodes, answer Empty;
    Catalog  = 41, from Nodes, answer Empty;
    Relay    = 42, from Nodes, answer Full;
    Probe    = 43, from Nodes, answer Empty;
    Move     = 44, from Nodes, answer Empty;
    Spared   = 45, from Nodes, answer Empty;
    Losses   = 49, from Nodes, answer Full;
    Quorum   = 50, from Nodes, answer Full;
    Starts   = 51, from Nodes, answer Empty;
    Schemas  = 60, from Nodes, answer Full;
}
