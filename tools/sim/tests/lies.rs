//! Tests that the checkers find planted bugs. Each one must be found within 200 seeds.
//!
//! The core isn't changed for that. A disk that breaks its promises has the same effect as a broker
//! that acknowledges records before they are flushed, forgets its vote or doesn't truncate its log.
//! Votes that count twice and responses that are sent too early are created by changing a byte on
//! its way. See `lie`.

use hutong_sim::lie::Lie;
use hutong_sim::{Options, run};

/// Returns the rule that was broken.
fn is_caught(lie: Lie, nodes: usize) -> String {
    is_caught_with(Options { lie, settles: false, ..Options::new(0, nodes) }, |_| true)
}

fn is_caught_with(options: Options, counts: impl Fn(&str) -> bool) -> String {
    let Options { lie, nodes, .. } = options;
    for seed in 1..=200 {
        let options = Options { seed, ..options };
        if let Some(why) = run(&options).err().filter(|why| counts(why)) {
            println!("{lie:?} of {nodes} nodes: seed {seed} caught it: {why:.300}");
            return why;
        }
    }
    panic!("{lie:?} was not caught in 200 seeds");
}

/// The five typical bugs of a replicated log.
mod cluster {
    use super::*;

    #[test]
    fn acknowledging_before_the_flush() {
        is_caught(Lie::AcknowledgesEarly, 3);
    }

    #[test]
    fn counting_a_vote_twice() {
        is_caught(Lie::CountsVoteTwice, 3);
    }

    #[test]
    fn skipping_the_truncation() {
        is_caught(Lie::SkipsTruncation, 3);
    }

    #[test]
    fn forgetting_the_vote() {
        is_caught(Lie::ForgetsVote, 3);
    }

    #[test]
    fn releasing_at_the_wrong_position() {
        is_caught(Lie::ReleasesEarly, 3);
    }
}

/// A node that doesn't know that it has lost its data.
mod membership {
    use super::*;

    #[test]
    fn coming_back_without_a_disk_under_the_old_name() {
        is_caught(Lie::KeepsPlace, 3);
    }

    #[test]
    fn taking_a_lost_folder_for_a_new_one() {
        assert!(is_caught(Lie::ForgetsGroups, 1).contains("starts after"));
        is_caught(Lie::ForgetsGroups, 3);
    }
}

/// Bugs of a coordinator of consumer groups.
mod groups {
    use super::*;

    #[test]
    fn forgetting_an_acknowledged_commit() {
        is_caught(Lie::ForgetsCommit, 3);
    }

    #[test]
    fn a_partition_with_two_owners() {
        is_caught(Lie::GivesTwice, 3);
    }

    #[test]
    fn never_telling_a_member_to_join_again() {
        is_caught(Lie::SaysAllIsWell, 3);
    }
}

/// Bugs in who may do what.
mod access {
    use super::*;

    #[test]
    fn a_revoked_password_that_still_works() {
        assert!(is_caught(Lie::KeepsOldPassword, 3).contains(": Password("));
    }

    #[test]
    fn a_right_that_was_never_given() {
        assert!(is_caught(Lie::GrantsToAll, 3).contains(": Right("));
    }
}

/// Bugs of settling, compaction and pulls.
mod dense {
    use super::*;

    /// Another check may find the bug first. Then the search goes on, to test this one.
    fn breaks(lie: Lie, nodes: usize, rule: &str) {
        is_caught_with(Options { lie, ..Options::new(0, nodes) }, |why| why.contains(rule));
    }

    #[test]
    fn a_run_that_is_left_out() {
        breaks(Lie::LeavesRunOut, 1, "is left out");
    }

    #[test]
    fn trimming_the_journal_before_the_file_is_on_disk() {
        breaks(Lie::ForgetsDenseFile, 3, "neither in a block");
    }

    #[test]
    fn a_kept_block_with_the_run_of_another_partition() {
        breaks(Lie::KeepsWrongRun, 1, "writes file");
    }

    #[test]
    fn using_a_kept_segment_again() {
        breaks(Lie::ReusesKeptSegment, 1, "is damaged");
    }

    #[test]
    fn a_checksum_without_the_head_of_a_batch() {
        breaks(Lie::SealsWithoutHead, 1, "was committed as");
    }

    #[test]
    fn compacting_the_last_record_away() {
        breaks(Lie::DropsLastRecord, 1, "it is the last record");
    }

    #[test]
    fn dropping_tombstones_alone() {
        breaks(Lie::DropsTombstonesAlone, 3, "goes too early");
    }

    #[test]
    fn dropping_tombstones_while_a_member_is_down() {
        breaks(Lie::ForgetsMembersThatAreDown, 3, "goes too early");
    }

    #[test]
    fn a_pull_that_loses_a_batch() {
        breaks(Lie::PullsTooLittle, 3, "is left out");
    }

    #[test]
    fn blocks_that_expire_too_early() {
        breaks(Lie::BackdatesBlocks, 1, "retention:");
    }

    #[test]
    fn files_that_are_never_removed() {
        breaks(Lie::KeepsDeadFiles, 1, "a dead file");
    }

    #[test]
    fn a_full_disk_without_a_reserve() {
        breaks(Lie::KeepsNoReserve, 1, "the full disk keeps segment");
    }

    #[test]
    fn an_empty_batch() {
        breaks(Lie::KeepsEmptyBatch, 1, "is empty");
    }

    #[test]
    fn a_fetch_in_a_gap_that_brings_no_record() {
        breaks(Lie::StopsAtGap, 1, "no record below the end");
    }

    #[test]
    fn a_journal_that_never_shrinks() {
        breaks(Lie::NeverSettles, 1, "the journal keeps");
    }
}

/// Bugs of transactions.
mod transactions {
    use super::*;

    fn breaks(lie: Lie, rule: &str) {
        let options = Options { lie, transactions: true, ..Options::new(0, 1) };
        is_caught_with(options, |why| why.contains(rule));
    }

    #[test]
    fn an_outcome_that_is_confirmed_and_not_written() {
        breaks(Lie::ConfirmsUnwritten, "aborts by a marker");
    }

    #[test]
    fn a_decision_that_is_answered_before_it_is_durable() {
        breaks(Lie::DecidesEarly, "commits by an answer, aborts by a marker");
    }

    #[test]
    fn a_stable_offset_that_is_one_too_high() {
        breaks(Lie::StableTooHigh, "the stable offset is");
    }

    #[test]
    fn a_marker_in_front_of_the_last_batch() {
        breaks(Lie::MarksTooEarly, "marker in front of a batch");
    }

    #[test]
    fn a_forgotten_previous_epoch() {
        breaks(Lie::ForgetsPreviousEpoch, "refused without a cause");
    }
}

/// Bugs of queues.
mod queues {
    use super::*;

    fn breaks(lie: Lie, rule: &str) {
        let options = Options { lie, queues: true, ..Options::new(0, 1) };
        is_caught_with(options, |why| why.contains(rule));
    }

    #[test]
    fn an_accept_that_is_confirmed_and_not_written() {
        breaks(Lie::ForgetsAccept, "comes again after");
    }

    #[test]
    fn a_letter_without_its_cause_and_a_cause_without_its_letter() {
        breaks(Lie::WritesLetterAlone, "is one too many");
        // Beside transactions a fetch may wait, so only the check at the end finds it.
        let options = Options { queues: true, transactions: true, ..Options::new(0, 1) };
        let options = Options { lie: Lie::WritesNoLetter, ..options };
        is_caught_with(options, |why| why.contains("is forgotten by"));
    }

    #[test]
    fn a_delayed_record_that_is_passed_over_or_comes_early() {
        breaks(Lie::SkipsDelayed, "waits in vain");
        breaks(Lie::DeliversEarly, "it is early");
    }

    #[test]
    fn a_lost_wake_up() {
        breaks(Lie::LosesWakeUp, "waits in vain");
    }
}

/// Bugs of a journal.
mod alone {
    use super::*;

    #[test]
    fn acknowledging_before_the_flush() {
        is_caught(Lie::AcknowledgesEarly, 1);
    }

    #[test]
    fn a_written_entry_that_is_gone() {
        is_caught(Lie::DropsWritten, 1);
    }

    #[test]
    fn a_written_entry_that_is_torn() {
        is_caught(Lie::TearsWritten, 1);
    }

    #[test]
    fn a_segment_that_is_gone() {
        is_caught(Lie::LosesSegment, 1);
    }

    #[test]
    fn a_checkpoint_that_was_not_replaced() {
        is_caught(Lie::KeepsOldCheckpoint, 1);
    }

    #[test]
    fn a_bit_that_flips_on_the_way_from_the_disk() {
        is_caught(Lie::ReadsWrong, 1);
    }

    /// A single node can lose its vote without harm. The term is in its entries, and there is no
    /// other candidate. So this must not be a failure.
    #[test]
    fn a_forgotten_vote_harms_no_lone_node() {
        for seed in 1..=3 {
            let options =
                Options { lie: Lie::ForgetsVote, settles: false, ..Options::new(seed, 1) };
            run(&options).expect("a lone node doesn't need its vote");
        }
    }
}
