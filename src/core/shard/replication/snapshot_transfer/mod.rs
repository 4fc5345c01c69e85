//! A member that lacks entries which its leader has trimmed gets a snapshot.
//!
//! A snapshot is a checkpoint of the leader's, and the leader's journal from its first segment up
//! to the last entry of the checkpoint. The member stores the journal byte for byte at the same
//! positions. After that the group is like one that was opened from disk, and `catch_up` and Raft
//! bring the entries that follow.
//!
//! `send` is the leader's side, which drives the transfer. It offers a snapshot and then sends it
//! in parts, a few at a time. The member answers each part once it is on disk, and says in each
//! answer all that it has (`ReplicaStatus`). So the slower of the two disks sets the pace, and a
//! broken connection costs only the parts that were on their way. Another leader can send the rest,
//! since committed bytes are the same everywhere.
//!
//! `install` is the member's side, which installs the snapshot. The member discards its journal
//! first, and runs no Raft until it has the whole snapshot. The discarded entries may have been
//! counted towards a majority, so the member must remember their loss even after a crash. So its
//! checkpoint is replaced by an in-progress file before anything is removed. The new checkpoint
//! replaces that file once the whole journal is on disk. A group that opens with an in-progress
//! file waits for a snapshot, and installs it from the beginning. The vote file and the dense files
//! stay as they are. The member fetches the settled records that it lacks (`storage/settle/repair`)
//! before it writes the checkpoint.
//!
//! `turn/snapshots` has the shard's work for both sides. `relief` begins a transfer to a member
//! that is stuck on a full disk. `verify` keeps a member from discarding an entry's last intact
//! copy.

pub mod install;
mod relief;
pub mod send;
pub mod transfers;
mod verify;

use crate::shard::peers::wire::Reach;
use hutong_protocol::model::position::Chain;

/// Whether a snapshot up to the entry `until` helps a member with this journal, and is safe for it
/// to take.
///
/// The member discards its whole journal for the snapshot, including entries that it has
/// acknowledged. All entries that the snapshot covers are committed. Any later committed entry has
/// at least the term of the snapshot's last entry. So the member loses no committed entry in two
/// cases: it has no entry after the snapshot, or its entries there are of earlier terms. Those were
/// never committed and never will be.
pub(crate) fn helps(until: &Chain, reach: &Reach) -> bool {
    let loses_nothing = reach.last.index <= until.index || reach.last.term < until.term;
    reach.applied.index < until.index && loses_nothing
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::position::{LogIndex, Position, Term};

    fn entry(index: u64, term: u64) -> Chain {
        Chain { index: LogIndex(index), term: Term(term), crc: 1, end: Position(index << 12) }
    }

    #[test]
    fn a_member_gives_nothing_up_that_may_count() {
        let reach = |last, applied| Reach { last, applied };
        let until = entry(20, 5);
        assert!(helps(&until, &Reach::default()), "one that has nothing");
        assert!(helps(&until, &reach(entry(20, 5), entry(10, 3))));
        assert!(helps(&until, &reach(entry(30, 4), entry(10, 3))), "what was never committed");
        assert!(!helps(&until, &reach(entry(30, 5), entry(10, 3))), "that may be committed");
        assert!(!helps(&until, &reach(entry(21, 6), entry(10, 3))), "that may be, too");
        assert!(!helps(&until, &reach(entry(20, 5), entry(20, 5))), "it has all of it");
    }
}
