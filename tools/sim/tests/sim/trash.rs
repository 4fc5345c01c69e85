//! Runs in which topics go into the trash and come back, and the planted bugs of these runs.

use crate::lies::breaks;
use crate::{bucket, nodes, queues, transactions, with_moves};
use hutong_sim::lie::Lie;
use hutong_sim::{Options, Report, run};

fn with_trash(options: Options) -> Options {
    Options { trash: true, ..options }
}

/// Runs seeds from 1 on, which must pass, until their counts are enough.
#[track_caller]
fn pass_until(options: Options, is_enough: impl Fn(&Report) -> bool) {
    let mut total = Report::default();
    for seed in 1..=100 {
        let options = Options { seed, ..with_trash(options) };
        total.add(&run(&options).unwrap_or_else(|why| panic!("{}", options.failure(&why))));
        if is_enough(&total) {
            return;
        }
    }
    panic!("100 seeds only have {}", total.trash);
}

#[test]
fn topics_come_back_whole_beside_each_kind_of_load() {
    for load in [nodes(1), nodes(3), with_moves(transactions(3)), queues(1), bucket(1)] {
        pass_until(load, |total| total.trash.restored > total.trash.replaced);
    }
}

#[test]
#[ignore = "rare events take many seeds"]
fn topics_are_replaced_and_are_purged_for_each_reason() {
    pass_until(nodes(3), |total| total.trash.named().all(|(count, _)| count > 0));
}

#[test]
fn a_deletion_that_skips_the_trash_is_found() {
    breaks(with_trash(nodes(1)), Lie::PurgesAtDeletion, 1, "purges without a reason");
}

#[test]
#[ignore = "takes long"]
fn an_early_expiry_is_found() {
    breaks(with_trash(nodes(1)), Lie::ExpiresEarly, 4, "purges without a reason");
}

#[test]
#[ignore = "takes long"]
fn a_shard_that_drops_the_partitions_of_the_trash_is_found() {
    breaks(with_trash(nodes(1)), Lie::DropsTrashedPartitions, 1, "lacks partition");
}

#[test]
#[ignore = "takes long"]
fn a_shard_that_forgets_a_topic_of_the_trash_is_found() {
    breaks(with_trash(nodes(1)), Lie::ForgetsTrashedTopic, 2, "has another trash");
}

#[test]
#[ignore = "takes long"]
fn a_restart_that_loses_the_trash_is_found() {
    breaks(with_trash(nodes(1)), Lie::EncodesNoTrash, 7, "trash: ");
}

#[test]
#[ignore = "takes long"]
fn a_restore_that_keeps_the_old_leader_epochs_is_found() {
    breaks(with_trash(nodes(1)), Lie::RestoresOldEpochs, 1, "the leader epoch of a name falls");
}
