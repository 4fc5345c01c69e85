//! Detects that a group has lost files: a folder or a file is missing, empty, or from an older copy
//! than the rest.
//!
//! Two records reveal such a loss. The vote file says how much of the journal was on disk. And a
//! copy of the vote, which lies outside the group's folder, says how recent the vote file must be.
//! Each may lag behind what it describes, but is never ahead. So a crash doesn't look like a loss.

use crate::journal::source::GroupFiles;
use crate::replica::vote::VoteFile;
use crate::shard::start::open::Replayed;
use hutong_protocol::model::position::{Position, Term};

/// How many terms a recovered node skips (`restore/last_node`). The other nodes may have led in
/// later terms than it knows. Clients that have seen those terms ignore a leader with an earlier
/// one.
pub(crate) const TERMS_LEFT_OUT: u64 = 1000;

/// The advice in the error message of a node that has lost files and has no other node to get them
/// from.
pub const CURE_ALONE: &str = "Put the Raft group's folder back as it was, or restore the whole \
                              data directory from a backup. To go on with what is left, run \
                              'hutong cluster recover' on the data directory";

/// The part of a group's files that is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The whole folder of the group is lost, with its vote and its journal.
    #[error("its files are missing, or older than the rest")]
    Folder,
    /// Only the vote file is lost, as far as is known.
    #[error("its vote file is missing, damaged, or older than the rest")]
    Vote,
    /// The last entries of the journal are lost.
    #[error(
        "its journal ends at position {end}, and was on disk up to {flushed}: the last segment is \
         missing, damaged, or older than the rest"
    )]
    Tail { end: Position, flushed: Position },
    /// All segments of the journal are lost.
    #[error("all of its segments are missing")]
    Journal,
    /// The checkpoint is lost, and its state can't be rebuilt from the journal.
    #[error("its checkpoint is missing or damaged, and the journal alone doesn't tell its state")]
    Checkpoint,
}

/// The vote of a group, if its file is whole and as new as the copy.
///
/// # Errors
/// The last vote that is known, if the file is damaged or outdated. The node may have given later
/// votes.
pub(crate) fn vote_of(files: &GroupFiles) -> Result<VoteFile, VoteFile> {
    vote_in(&files.vote, VoteFile::of_copy(&files.vote_copy))
}

/// The vote in the bytes of a vote file, if these are whole and as new as the copy.
///
/// # Errors
/// The last vote that is known, if the bytes are damaged or outdated.
pub fn vote_in(file: &[u8], copy: Option<VoteFile>) -> Result<VoteFile, VoteFile> {
    match VoteFile::decode(file) {
        Ok(own) if copy.is_none_or(|copy| !own.is_older_than(&copy)) => Ok(own),
        _ => Err(copy.unwrap_or_else(VoteFile::first)),
    }
}

/// Compares the journal that was found with the vote file and its copy, to find out whether files
/// are lost.
pub fn loss_of(files: &GroupFiles, found: &Replayed) -> Option<Loss> {
    let end = found.recovered.tail.append;
    let last_term = found.recovered.last.term;
    let lacks = |flushed| found.recovered.segments.entry_start(end) < flushed;
    // The segment in which a checkpoint ends is never trimmed. So if there is no segment at all,
    // the journal is lost.
    let ends_within = !end.0.is_multiple_of(found.recovered.segments.segment_bytes());
    if files.segments.is_empty() && found.applied.index.0 > 0 && ends_within {
        return Some(Loss::Journal);
    }
    match vote_of(files) {
        Err(known) if lacks(known.flushed) || last_term < known.vote.term => Some(Loss::Folder),
        Err(_) => Some(Loss::Vote),
        Ok(VoteFile { flushed, .. }) if lacks(flushed) => Some(Loss::Tail { end, flushed }),
        Ok(own) => (!found.has_checkpoint() && was_left_alone(found, own.vote.term))
            .then_some(Loss::Checkpoint),
    }
}

/// Whether a backup or `hutong cluster recover` has changed the group. Both write the change to
/// the checkpoint only. The gap that they leave in the terms shows it.
fn was_left_alone(found: &Replayed, term: Term) -> bool {
    let terms = || found.entries.iter().map(|entry| entry.term.0);
    let mut steps = [0].into_iter().chain(terms()).zip(terms().chain([term.0]));
    steps.any(|(before, after)| after >= before + TERMS_LEFT_OUT)
}
