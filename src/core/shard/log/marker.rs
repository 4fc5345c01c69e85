//! The marker replaces a group's checkpoint file while the group receives a snapshot. It says that
//! the group has given up its journal.

use crate::journal::format::checksum;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::LogIndex;

/// The first bytes of a checkpoint file whose group is being filled.
const MARKER: [u8; 4] = *b"HTFM";

/// The marker that replaces the checkpoint file while a group is being filled. `given_up` is the
/// last discarded entry that anyone may rely on, if known.
pub fn marker(group: RaftGroupId, given_up: Option<LogIndex>) -> Vec<u8> {
    let mut body = group.0.to_le_bytes().to_vec();
    body.extend(given_up.unwrap_or_default().0.to_le_bytes());
    let mut out = MARKER.to_vec();
    out.extend(checksum(&body).to_le_bytes());
    out.extend(body);
    out
}

/// Whether a checkpoint file is a marker.
pub fn is_marker(file: &[u8]) -> bool {
    file.starts_with(&MARKER)
}

/// The last discarded entry that anyone may rely on, as a marker states it. Older markers don't.
pub fn given_up(marker: &[u8]) -> Option<LogIndex> {
    let body = marker.get(8..20)?;
    let is_whole = marker[4..8] == checksum(body).to_le_bytes();
    let index = LogIndex(u64::from_le_bytes(body[4..].try_into().expect("eight bytes")));
    (is_whole && index > LogIndex(0)).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::log::checkpoint;

    #[test]
    fn a_marker_is_no_checkpoint() {
        for index in [None, Some(LogIndex(1 << 40))] {
            let marker = marker(RaftGroupId(7), index);
            assert!(is_marker(&marker));
            assert!(checkpoint::decode(&marker).is_err());
            assert_eq!(given_up(&marker), index);
        }
        assert!(!is_marker(b"HTCP"));
    }

    #[test]
    fn a_marker_that_is_damaged_or_from_before_says_nothing_of_what_was_given_up() {
        let marker = marker(RaftGroupId(7), Some(LogIndex(9)));
        for byte in 4..marker.len() {
            let mut damaged = marker.clone();
            damaged[byte] ^= 4;
            assert_eq!((is_marker(&damaged), given_up(&damaged)), (true, None), "byte {byte}");
        }
        assert_eq!(given_up(&marker[..12]), None);
    }
}
