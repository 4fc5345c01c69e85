//! Tests that the checkers find planted bugs. Each one must be found within 200 seeds.
//!
//! An ordinary run of the tests tries a few of them, from different subjects. The others run with
//! `cargo test --workspace --test sim -- --ignored`.
//!
//! The core isn't changed for that. A disk that breaks its promises has the same effect as a broker
//! that acknowledges records before they are flushed, forgets its vote or doesn't truncate its log.
//! Votes that count twice and responses that are sent too early are created by changing a byte on
//! its way. See `lie`.

use std::io::{Write, stderr};
use std::iter::once;
use std::panic::Location;

use crate::{bucket, lasting, nodes, queues, transactions};
use hutong_sim::lie::Lie;
use hutong_sim::{Options, run};

/// The rule that a member keeps the entries that it has acknowledged.
const LOST: &str = "has less than it acknowledged";
/// The rule that an applied entry never changes.
const REPLACED: &str = "was applied before";

fn large_journals(count: usize) -> Options {
    Options { settles: false, ..nodes(count) }
}

/// Checks that a run with this bug fails with the words of `rule`. If another check finds the bug
/// first, the search goes on.
///
/// The seed `known` is tried first. A change of the core may change its run. Then the test prints
/// the seed to write in its place.
#[track_caller]
pub fn breaks(options: Options, lie: Lie, known: u64, rule: &str) {
    for seed in once(known).chain((1..=200).filter(|seed| *seed != known)) {
        let Err(why) = run(&Options { seed, lie, ..options }) else { continue };
        println!("{lie:?}, seed {seed}: {why:.300}");
        if why.contains(rule) {
            if seed != known {
                // The harness would hide `eprintln!` in a test that passes.
                let place = Location::caller();
                writeln!(stderr(), "{place}: seed {seed} finds {lie:?} now, not {known}").ok();
            }
            return;
        }
    }
    panic!("{lie:?} breaks '{rule}' in none of 200 seeds");
}

/// The five typical bugs of a replicated log.
mod cluster {
    use super::*;

    #[test]
    fn acknowledging_before_the_flush() {
        breaks(large_journals(3), Lie::AcknowledgesEarly, 7, LOST);
    }

    #[test]
    fn counting_a_vote_twice() {
        breaks(large_journals(3), Lie::CountsVoteTwice, 1, "both lead group");
    }

    #[test]
    #[ignore = "takes long"]
    fn skipping_the_truncation() {
        breaks(large_journals(3), Lie::SkipsTruncation, 7, "doesn't hold Written");
    }

    #[test]
    #[ignore = "takes long"]
    fn forgetting_the_vote() {
        breaks(large_journals(3), Lie::ForgetsVote, 1, "both lead group");
    }

    #[test]
    #[ignore = "takes long"]
    fn releasing_at_the_wrong_position() {
        breaks(large_journals(3), Lie::ReleasesEarly, 1, "at level durable");
    }
}

/// A node that doesn't know that it has lost its data.
mod membership {
    use super::*;

    #[test]
    #[ignore = "takes long"]
    fn coming_back_without_a_disk_under_the_old_name() {
        breaks(large_journals(3), Lie::KeepsPlace, 1, LOST);
    }

    #[test]
    #[ignore = "takes long"]
    fn taking_a_lost_folder_for_a_new_one() {
        breaks(large_journals(1), Lie::ForgetsGroups, 4, "starts after");
        breaks(large_journals(3), Lie::ForgetsGroups, 5, LOST);
    }

    #[test]
    #[ignore = "takes long"]
    fn taking_the_planned_holders_for_the_replicas() {
        breaks(large_journals(3), Lie::ListsPlannedHolders, 2, "is a voter");
    }

    #[test]
    #[ignore = "takes long"]
    fn forgetting_a_node_that_still_votes() {
        breaks(lasting(4, "removals"), Lie::ForgetsVoter, 1, "is forgotten, and votes");
    }

    #[test]
    #[ignore = "takes long"]
    fn taking_the_catalog_from_a_node_with_the_only_replica() {
        breaks(lasting(4, "removals"), Lie::TakesCatalogFromLeaver, 29, "takes no record");
    }
}

/// Bugs of a coordinator of consumer groups.
mod groups {
    use super::*;

    #[test]
    fn forgetting_an_acknowledged_commit() {
        breaks(large_journals(3), Lie::ForgetsCommit, 1, "has read partition");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_partition_with_two_owners() {
        breaks(large_journals(3), Lie::GivesTwice, 1, "belongs to");
    }

    #[test]
    #[ignore = "takes long"]
    fn never_telling_a_member_to_join_again() {
        breaks(large_journals(3), Lie::SaysAllIsWell, 18, "belongs to");
    }
}

/// Bugs in who may do what.
mod access {
    use super::*;

    #[test]
    #[ignore = "takes long"]
    fn a_revoked_password_that_still_works() {
        breaks(large_journals(3), Lie::KeepsOldPassword, 1, ": Password(");
    }

    #[test]
    fn a_right_that_was_never_given() {
        breaks(large_journals(3), Lie::GrantsToAll, 1, ": Right(");
    }
}

/// Bugs of settling, compaction and pulls.
mod dense {
    use super::*;

    #[test]
    fn a_run_that_is_left_out() {
        breaks(nodes(1), Lie::LeavesRunOut, 1, "is left out");
    }

    #[test]
    #[ignore = "takes long"]
    fn trimming_the_journal_before_the_file_is_on_disk() {
        breaks(nodes(3), Lie::ForgetsDenseFile, 1, "neither in a block");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_kept_block_with_the_run_of_another_partition() {
        breaks(nodes(1), Lie::KeepsWrongRun, 3, "writes file");
    }

    #[test]
    #[ignore = "takes long"]
    fn erasing_a_disk_block_of_another_topic() {
        breaks(nodes(1), Lie::ErasesNeighbour, 1, "erases records");
    }

    #[test]
    #[ignore = "takes long"]
    fn erasing_too_little() {
        breaks(nodes(1), Lie::ErasesTooLittle, 8, "has the removed value");
    }

    #[test]
    #[ignore = "takes long"]
    fn noting_an_erasure_before_it_is_done() {
        breaks(nodes(1), Lie::ErasesHeaderFirst, 8, "has the removed value");
    }

    #[test]
    #[ignore = "takes long"]
    fn using_a_kept_segment_again() {
        breaks(nodes(1), Lie::ReusesKeptSegment, 3, "KAFKA_STORAGE_ERROR in answer");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_checksum_without_the_head_of_a_batch() {
        breaks(nodes(1), Lie::SealsWithoutHead, 1, "was committed as");
    }

    #[test]
    #[ignore = "takes long"]
    fn compacting_the_last_record_away() {
        breaks(nodes(1), Lie::DropsLastRecord, 2, "it is the last record");
    }

    #[test]
    #[ignore = "takes long"]
    fn dropping_tombstones_alone() {
        breaks(nodes(3), Lie::DropsTombstonesAlone, 1, "goes too early");
    }

    #[test]
    #[ignore = "takes long"]
    fn dropping_tombstones_while_a_member_is_down() {
        breaks(nodes(3), Lie::ForgetsMembersThatAreDown, 1, "goes too early");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_pull_that_loses_a_batch() {
        breaks(nodes(3), Lie::PullsTooLittle, 1, "is left out");
    }

    #[test]
    #[ignore = "takes long"]
    fn blocks_that_expire_too_early() {
        breaks(nodes(1), Lie::BackdatesBlocks, 3, "retention:");
    }

    #[test]
    #[ignore = "takes long"]
    fn files_that_are_never_removed() {
        breaks(nodes(1), Lie::KeepsDeadFiles, 2, "a dead file");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_full_disk_without_a_reserve() {
        breaks(nodes(1), Lie::KeepsNoReserve, 5, "the full disk keeps segment");
    }

    #[test]
    #[ignore = "takes long"]
    fn an_empty_batch() {
        breaks(nodes(1), Lie::KeepsEmptyBatch, 1, "is empty");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_fetch_in_a_gap_that_brings_no_record() {
        breaks(nodes(1), Lie::StopsAtGap, 1, "no record below the end");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_journal_that_never_shrinks() {
        breaks(nodes(1), Lie::NeverSettles, 1, "the journal keeps");
    }
}

/// Bugs of transactions.
mod transactions {
    use super::*;

    #[test]
    fn an_outcome_that_is_confirmed_and_not_written() {
        breaks(transactions(1), Lie::ConfirmsUnwritten, 1, "aborts by a marker");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_decision_that_is_answered_before_it_is_durable() {
        breaks(transactions(1), Lie::DecidesEarly, 2, "commits by an answer, aborts by a marker");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_stable_offset_that_is_one_too_high() {
        breaks(transactions(1), Lie::StableTooHigh, 1, "the stable offset is");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_marker_in_front_of_the_last_batch() {
        breaks(transactions(1), Lie::MarksTooEarly, 2, "marker in front of a batch");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_forgotten_previous_epoch() {
        breaks(transactions(1), Lie::ForgetsPreviousEpoch, 1, "refused without a cause");
    }
}

/// Bugs of queues.
mod queues {
    use super::*;

    #[test]
    fn an_accept_that_is_confirmed_and_not_written() {
        breaks(queues(1), Lie::ForgetsAccept, 7, "comes again after");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_letter_without_its_cause_and_a_cause_without_its_letter() {
        breaks(queues(1), Lie::WritesLetterAlone, 1, "is one too many");
        // Beside transactions a fetch may wait, so only the final check finds this bug.
        let options = Options { transactions: true, ..queues(1) };
        breaks(options, Lie::WritesNoLetter, 1, "is forgotten by");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_delayed_record_that_is_passed_over_or_comes_early() {
        breaks(queues(1), Lie::SkipsDelayed, 2, "waits in vain");
        breaks(queues(1), Lie::DeliversEarly, 4, "it is early");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_bound_that_is_not_reported() {
        breaks(queues(1), Lie::HidesBound, 47, "waits in vain");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_renewal_without_effect() {
        breaks(queues(1), Lie::DropsRenewed, 4, "two locks");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_record_that_overtakes_another_with_its_key() {
        breaks(queues(1), Lie::IgnoresKeys, 1, "out of order");
        breaks(queues(1), Lie::FreesKeyAtRelease, 41, "out of order");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_lost_wake_up() {
        breaks(queues(1), Lie::LosesWakeUp, 2, "waits in vain");
    }
}

#[test]
#[ignore = "takes long"]
fn a_backup_that_cuts_each_journal_once() {
    breaks(large_journals(1), Lie::CutsOnce, 3, "has the later Commit");
    breaks(queues(1), Lie::CutsOnce, 12, "has the later Queue");
}

/// Bugs of a journal.
mod alone {
    use super::*;

    #[test]
    #[ignore = "takes long"]
    fn acknowledging_before_the_flush() {
        breaks(large_journals(1), Lie::AcknowledgesEarly, 3, REPLACED);
    }

    #[test]
    #[ignore = "takes long"]
    fn a_written_entry_that_is_gone() {
        breaks(large_journals(1), Lie::DropsWritten, 1, REPLACED);
    }

    #[test]
    #[ignore = "takes long"]
    fn a_written_entry_that_is_torn() {
        breaks(large_journals(1), Lie::TearsWritten, 1, REPLACED);
    }

    #[test]
    #[ignore = "takes long"]
    fn a_segment_that_is_gone() {
        breaks(large_journals(1), Lie::LosesSegment, 1, REPLACED);
    }

    #[test]
    #[ignore = "takes long"]
    fn a_checkpoint_that_was_not_replaced() {
        breaks(
            large_journals(1),
            Lie::KeepsOldCheckpoint,
            1,
            "the checkpoint is missing or damaged",
        );
    }

    #[test]
    #[ignore = "takes long"]
    fn a_bit_that_flips_on_the_way_from_the_disk() {
        breaks(large_journals(1), Lie::ReadsWrong, 1, "KAFKA_STORAGE_ERROR in answer");
    }

    /// A single node can lose its vote without harm. The term is in its entries, and there is no
    /// other candidate. So this must not be a failure.
    #[test]
    fn a_forgotten_vote_harms_no_lone_node() {
        for seed in 1..=3 {
            let options = Options { seed, lie: Lie::ForgetsVote, ..large_journals(1) };
            run(&options).expect("a lone node doesn't need its vote");
        }
    }
}

/// Bugs of tiered storage, such as records that are taken to be in the bucket but aren't.
mod packs {
    use super::*;

    #[test]
    fn confirming_an_upload_before_it_is_stored() {
        breaks(bucket(1), Lie::ConfirmsPutEarly, 2, "isn't in the bucket");
    }

    #[test]
    #[ignore = "takes long"]
    fn leaving_a_block_out() {
        breaks(bucket(1), Lie::PacksTooLittle, 2, "is in no pack");
    }

    #[test]
    #[ignore = "takes long"]
    fn collecting_an_object_whose_record_is_on_its_way() {
        breaks(bucket(1), Lie::CollectsUploads, 1, "isn't in the bucket");
    }

    #[test]
    #[ignore = "takes long"]
    fn freeing_blocks_before_their_pack_counts() {
        breaks(bucket(1), Lie::FreesBeforeAdded, 2, "isn't on the disk");
    }

    #[test]
    #[ignore = "takes long"]
    fn leaving_a_pack_out_of_an_index() {
        breaks(bucket(1), Lie::IndexesTooLittle, 2, "is in no pack");
    }

    #[test]
    #[ignore = "takes long"]
    fn counting_bytes_twice() {
        breaks(bucket(1), Lie::CountsBytesTwice, 2, "retention_bytes: Some");
    }

    #[test]
    #[ignore = "takes long"]
    fn taking_a_timeout_for_the_end() {
        breaks(bucket(1), Lie::EndsAtTimeout, 2, "and is now");
    }

    #[test]
    #[ignore = "takes long"]
    fn searching_only_the_disk() {
        breaks(bucket(1), Lie::SearchesDiskAlone, 6, "a search for");
    }

    #[test]
    #[ignore = "takes long"]
    fn naming_objects_without_a_token() {
        breaks(bucket(1), Lie::NamesWithoutToken, 2, "is sent twice");
    }

    #[test]
    #[ignore = "takes long"]
    fn restoring_with_the_old_owner() {
        breaks(bucket(1), Lie::KeepsOwner, 2, "keeps the owner");
    }

    #[test]
    #[ignore = "takes long"]
    fn ignoring_the_claim_of_a_twin() {
        breaks(bucket(1), Lie::IgnoresTwin, 2, "a twin needs");
    }

    #[test]
    #[ignore = "takes long"]
    fn freeing_blocks_whose_bucket_was_replaced() {
        breaks(bucket(1), Lie::SkipsPackCheck, 8, "whose pack is lost");
    }

    #[test]
    #[ignore = "takes long"]
    fn letting_an_empty_cluster_adopt() {
        breaks(bucket(1), Lie::AdoptsStranger, 2, "deletes the last copy");
    }

    #[test]
    #[ignore = "takes long"]
    fn choosing_a_backup_by_its_clock() {
        breaks(bucket(1), Lie::DatesBackupsByClock, 2, "isn't the newest backup");
    }
}

/// Bugs that show while a fault lasts, or after a change of settings.
mod while_faults_last {
    use super::*;

    #[test]
    fn deleting_by_an_old_retention() {
        breaks(lasting(1, "links"), Lie::KeepsOldRetention, 2, "is deleted early");
    }

    #[test]
    #[ignore = "takes long"]
    fn compacting_by_an_old_policy() {
        breaks(lasting(1, "links"), Lie::KeepsCompacting, 2, "compaction was turned off");
    }

    #[test]
    #[ignore = "takes long"]
    fn deleting_by_a_wrong_clock() {
        breaks(lasting(1, "clocks"), Lie::TrustsWrongClock, 1, "is deleted early");
    }

    #[test]
    #[ignore = "takes long"]
    fn acknowledging_into_a_deleted_topic() {
        breaks(lasting(1, "links"), Lie::MissesDeletion, 1, "a topic that was deleted");
    }

    #[test]
    #[ignore = "takes long"]
    fn forgetting_the_base_of_leader_epochs() {
        breaks(lasting(1, "links"), Lie::ForgetsEpochBase, 1, "that of a deleted one had");
    }

    #[test]
    #[ignore = "takes long"]
    fn electing_nobody_while_a_link_is_down() {
        breaks(lasting(3, "links"), Lie::NeedsAllVotes, 2, "takes no record");
    }

    #[test]
    #[ignore = "takes long"]
    fn leaving_a_lost_write_unrepaired() {
        breaks(
            Options { settles: false, ..lasting(3, "writes") },
            Lie::SkipsRepair,
            3,
            "doesn't hold Written",
        );
    }

    #[test]
    #[ignore = "takes long"]
    fn losing_more_than_the_damaged_entry() {
        breaks(lasting(1, "sectors"), Lie::LosesNeighbour, 4, "the intact offset");
    }

    #[test]
    #[ignore = "takes long"]
    fn settling_nothing_behind_damage() {
        breaks(lasting(1, "sectors"), Lie::StopsAtDamage, 1, "behind damage, the journal keeps");
    }
}

/// Bugs in what a partition takes along to another Raft group.
mod moves {
    use super::*;
    use crate::with_moves;

    #[test]
    fn losing_a_batch_of_a_copied_range() {
        breaks(with_moves(nodes(1)), Lie::MovesTooLittle, 1, "moves: the copy");
    }

    #[test]
    #[ignore = "takes long"]
    fn leaving_the_producers_behind() {
        breaks(with_moves(nodes(1)), Lie::MovesWithoutProducers, 6, "idempotence:");
    }

    #[test]
    #[ignore = "takes long"]
    fn leaving_the_queues_behind() {
        breaks(with_moves(queues(1)), Lie::MovesWithoutQueues, 1, "it comes again after");
    }

    #[test]
    #[ignore = "takes long"]
    fn losing_an_abort_marker_or_a_tombstone() {
        breaks(with_moves(transactions(1)), Lie::MovesWithoutAborts, 1, "moves: the copy");
        breaks(with_moves(nodes(1)), Lie::MovesWithoutTombstones, 1, "moves: the copy");
    }

    #[test]
    #[ignore = "takes long"]
    fn reporting_an_adoption_before_it_commits() {
        breaks(with_moves(nodes(1)), Lie::AdoptsEarly, 1, "whose adoption isn't committed");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_source_that_takes_records_after_the_move() {
        breaks(with_moves(nodes(1)), Lie::LosesSeal, 1, "has left, and gets");
        breaks(with_moves(nodes(1)), Lie::CancelsAtSourceAlone, 1, "has left, and gets");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_leader_epoch_without_a_base() {
        breaks(with_moves(nodes(1)), Lie::MovesWithoutEpochBase, 1, "whose leader epoch falls");
    }

    #[test]
    #[ignore = "takes long"]
    fn losing_the_marker_of_a_transaction_that_has_moved_along() {
        breaks(with_moves(transactions(1)), Lie::LosesInheritedMarker, 3, "aborts by a marker");
    }

    #[test]
    #[ignore = "takes long"]
    fn balancing_by_loads_that_have_ended() {
        breaks(with_moves(large_journals(1)), Lie::ReportsOldLoads, 2, "has long been idle");
    }

    #[test]
    #[ignore = "takes long"]
    fn a_backup_that_ignores_moves() {
        breaks(with_moves(large_journals(1)), Lie::CutsThroughMoves, 41, "of the moved key");
    }
}

/// Bugs that mislead the producers and consumers of real client libraries.
mod deliveries {
    use super::*;

    /// In these runs, a name passes from one topic to another.
    fn reused_names() -> Options {
        Options { trash: true, ..large_journals(1) }
    }

    #[test]
    fn taking_a_batch_behind_a_stale_refusal() {
        breaks(large_journals(1), Lie::RepeatsStaleRefusal, 1, "a refused batch is passed over");
    }

    #[test]
    #[ignore = "takes long"]
    fn taking_a_batch_behind_one_whose_topic_was_unknown() {
        breaks(reused_names(), Lie::ForgetsUnknownTopic, 1, "a refused batch is passed over");
    }

    #[test]
    #[ignore = "takes long"]
    fn saying_not_written_of_an_appended_batch() {
        breaks(large_journals(1), Lie::DeniesAppended, 2, "was answered 'not written'");
    }

    #[test]
    #[ignore = "takes long"]
    fn taking_other_records_for_a_duplicate() {
        breaks(large_journals(1), Lie::ComparesNumbersOnly, 1, "an offset with other records");
    }

    #[test]
    #[ignore = "takes long"]
    fn answering_a_duplicate_without_its_append_time() {
        breaks(large_journals(1), Lie::ForgetsAppendTime, 1, "lacks the stored append time");
    }

    #[test]
    #[ignore = "takes long"]
    fn ending_a_producer_whose_topic_was_created_again() {
        breaks(reused_names(), Lie::RefusesRunningProducer, 1, "a healthy producer");
    }

    #[test]
    #[ignore = "takes long"]
    fn serving_a_batch_that_ends_before_the_fetch_offset() {
        breaks(large_journals(1), Lie::ServesEarlierBatch, 2, "its first batch ends at");
    }

    #[test]
    #[ignore = "takes long"]
    fn ending_an_epoch_below_what_was_read() {
        breaks(large_journals(1), Lie::EndsEpochEarly, 2, "truncation:");
    }
}
