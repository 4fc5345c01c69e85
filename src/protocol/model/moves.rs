//! Why a partition moves to another Raft group, why its move waits, and why it was cancelled. Each
//! is stored or sent as its number, and is shown as words that follow "because".

use std::fmt;

use super::codec::{DecodeError, Reader};

/// Defines an enum with its numbers and its words.
macro_rules! reasons {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $number:literal: $words:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = $words] $variant = $number,)*
        }

        impl $name {
            /// Reads the byte with its number.
            ///
            /// # Errors
            /// If the byte is missing or unknown.
            pub fn decode(reader: &mut Reader<'_>) -> Result<$name, DecodeError> {
                match reader.u8()? {
                    $($number => Ok($name::$variant),)*
                    tag => Err(DecodeError::UnknownTag { what: "reason about a move", tag }),
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $($name::$variant => $words,)*
                })
            }
        }
    };
}

reasons! {
    /// Why `hutong cluster balance` proposes a move.
    Motive {
        LeavesCatalog = 1: "every node copies Raft group 0",
        SpreadsTopic = 2: "other shards lead less of the topic",
        RelievesShard = 3: "its shard leads too many partitions",
    }
}

reasons! {
    /// Why `hutong cluster balance` and the balancer leave a partition where it is.
    Stay {
        Pinned = 1: "an operator has chosen the place: 'hutong topic move --unpin' ends that",
        Letters = 2: "dead letters must lie beside their queues",
    }
}

reasons! {
    /// Why a move makes no progress.
    Obstacle {
        Turn = 1: "other moves come first",
        NoAnswer = 2: "the target Raft group doesn't answer: see 'hutong cluster status'",
        Replicas = 3: "a replica of the target is down, behind or cut off from its leader: see \
                       'hutong cluster status'",
        Transactions = 4: "an open transaction can't move along: end it, or start the nodes of \
                           its coordinator",
        Outrun = 5: "producers write faster than the partition is copied: slow them down",
        Unreadable = 6: "records can't be read: see the log of the partition's leader",
        Backup = 7: "a backup is choosing where its journals end",
        Uploads = 8: "the target must first upload records, or free its disks of them: see \
                      'hutong cluster status'",
        Compaction = 9: "the partition is still being compacted after its last move",
    }
}

reasons! {
    /// Why a move was cancelled.
    Cancellation {
        Asked = 1: "an operator asked for that",
        NoSpace = 2: "the target's disk is too full: free space, or choose another target",
        Unreadable = 3: "records couldn't be read: repair or trim the partition first",
        TooManyQueues = 4: "the target Raft group has no room for more queues: choose another \
                            target",
        Misfit = 5: "the copy didn't match the partition: begin the move again",
        Restored = 6: "the cluster was restored or recovered: begin the move again",
        Interrupted = 7: "it was interrupted while transactions moved along: begin the move again",
        Deadline = 8: "it has waited past max.compaction.lag.ms: the leader's log says why",
    }
}
