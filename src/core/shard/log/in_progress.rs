//! The *in-progress file* replaces a group's checkpoint file while the group installs a snapshot.
//! It says that the group has discarded its journal.

use crate::journal::format::{checksum, u32_at};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::{LogIndex, Term};

/// The first bytes of the file that replaces a group's checkpoint while the group receives a
/// snapshot.
const MAGIC: [u8; 4] = *b"HTFM";

/// Encodes the in-progress file, which replaces the checkpoint while a group installs a snapshot.
/// `discarded` is the last discarded entry that anyone may rely on, if known.
pub fn in_progress_file(group: RaftGroupId, discarded: Option<LogIndex>) -> Vec<u8> {
    let mut body = group.0.to_le_bytes().to_vec();
    body.extend(discarded.unwrap_or_default().0.to_le_bytes());
    let mut out = MAGIC.to_vec();
    out.extend(checksum(&body).to_le_bytes());
    out.extend(body);
    out
}

/// Appends a term to an in-progress file. It is the term of the discarded entry whose index the
/// file holds.
pub fn add_term(in_progress_file: &mut Vec<u8>, term: Term) {
    in_progress_file.extend(term.0.to_le_bytes());
    let crc = checksum(&in_progress_file[8..]);
    in_progress_file.extend(crc.to_le_bytes());
}

/// The term stored in an in-progress file. `None` if the term fails its checksum, as when its bytes
/// are left over from the overwritten checkpoint.
pub(crate) fn term_of(in_progress_file: &[u8]) -> Option<Term> {
    let is_whole =
        in_progress_file.get(28..32)? == checksum(&in_progress_file[8..28]).to_le_bytes();
    is_whole.then(|| {
        Term(u64::from_le_bytes(in_progress_file[20..28].try_into().expect("eight bytes")))
    })
}

/// Whether a group's checkpoint file holds the in-progress file of a snapshot instead.
pub fn is_in_progress_file(file: &[u8]) -> bool {
    file.starts_with(&MAGIC)
}

/// The group that an intact in-progress file names.
pub(crate) fn group_of(file: &[u8]) -> Option<RaftGroupId> {
    let body = file.get(8..20).filter(|_| is_in_progress_file(file))?;
    (u32_at(file, 4) == checksum(body)).then(|| RaftGroupId(u32_at(body, 0)))
}

/// The last discarded entry that anyone may rely on, according to an in-progress file. `None` if
/// the file is damaged, or names no entry, as those of older releases.
pub fn discarded(in_progress_file: &[u8]) -> Option<LogIndex> {
    let body = in_progress_file.get(8..20)?;
    let is_whole = in_progress_file[4..8] == checksum(body).to_le_bytes();
    let index = LogIndex(u64::from_le_bytes(body[4..].try_into().expect("eight bytes")));
    (is_whole && index > LogIndex(0)).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::log::checkpoint;

    #[test]
    fn an_in_progress_file_is_no_checkpoint() {
        for index in [None, Some(LogIndex(1 << 40))] {
            let in_progress_file = in_progress_file(RaftGroupId(7), index);
            assert!(is_in_progress_file(&in_progress_file));
            assert!(checkpoint::decode(&in_progress_file).is_err());
            assert_eq!(discarded(&in_progress_file), index);
        }
        assert!(!is_in_progress_file(b"HTCP"));
    }

    #[test]
    fn a_file_that_is_damaged_or_from_before_says_nothing_of_what_was_discarded() {
        let in_progress_file = in_progress_file(RaftGroupId(7), Some(LogIndex(9)));
        for byte in 4..in_progress_file.len() {
            let mut damaged = in_progress_file.clone();
            damaged[byte] ^= 4;
            assert_eq!(
                (is_in_progress_file(&damaged), discarded(&damaged)),
                (true, None),
                "byte {byte}"
            );
        }
        assert_eq!(discarded(&in_progress_file[..12]), None);
    }

    #[test]
    fn a_term_only_counts_behind_the_entry_that_it_was_written_with() {
        let mut file = in_progress_file(RaftGroupId(7), Some(LogIndex(9)));
        assert_eq!(term_of(&file), None);
        add_term(&mut file, Term(4));
        assert_eq!((discarded(&file), term_of(&file)), (Some(LogIndex(9)), Some(Term(4))));
        file[..20].copy_from_slice(&in_progress_file(RaftGroupId(7), Some(LogIndex(10))));
        assert_eq!((discarded(&file), term_of(&file)), (Some(LogIndex(10)), None));
    }
}
