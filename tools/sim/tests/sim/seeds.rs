//! Runs fixed seeds, new seeds, and the same seed twice, for single nodes and for clusters.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::path::Path;

use crate::{bucket, lasting, nodes, queues, transactions};
use hutong_sim::access::SECURED_FROM;
use hutong_sim::{Options, Report, run};

const ALL_LASTING: &str = "links,clocks,sectors,writes";

fn passes(options: Options, seed: u64) -> Report {
    let options = Options { seed, ..options };
    run(&options).unwrap_or_else(|why| panic!("{}", options.failure(&why)))
}

fn all_pass(options: Options, seeds: impl IntoIterator<Item = u64>) -> Report {
    let mut total = Report::default();
    seeds.into_iter().for_each(|seed| total.add(&passes(options, seed)));
    total
}

fn runs_the_same_twice(options: Options, seed: u64) -> Report {
    let report = passes(options, seed);
    assert_eq!(passes(options, seed), report, "seed {seed}");
    report
}

/// Runs the `known` seeds, and then others up to `last` until each of these counts has risen. Any
/// change of the core changes the runs, so a rare event may move to another seed.
fn pass_and_count<Counts: Iterator<Item = (u64, &'static str)>>(
    options: Options,
    known: &[u64],
    last: u64,
    counts: impl Fn(Report) -> Counts,
) {
    let total = all_pass(options, known.iter().copied());
    let mut missing: Vec<_> = counts(total).filter(|(count, _)| *count == 0).collect();
    let mut more = (1..=last).filter(|seed| !known.contains(seed));
    while !missing.is_empty() {
        let seed = more.next().unwrap_or_else(|| panic!("no seed has counted {missing:?}"));
        let counted: Vec<_> = counts(passes(options, seed)).collect();
        for (_, name) in missing.extract_if(.., |zero| !counted.contains(zero)) {
            println!("seed {seed} of {} nodes has counted '{name}'", options.nodes);
        }
    }
}

/// Seeds that have probably never been run before. They depend on the code that a run executes, so
/// only a change of that leads to new ones. A few are enough, since `tests/release` runs many.
fn fresh(count: u64) -> impl Iterator<Item = u64> {
    let mut source = DefaultHasher::new();
    let simulator = Path::new(env!("CARGO_MANIFEST_DIR"));
    for folder in ["src", "../../src/core", "../../src/protocol"] {
        read(&simulator.join(folder), &mut source);
    }
    let first = source.finish() % 1_000_000_000;
    println!("fresh seeds {first}..{}", first + count);
    first..first + count
}

fn read(at: &Path, into: &mut DefaultHasher) {
    if at.is_dir() {
        let entries = fs::read_dir(at).expect("a folder of the source");
        let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
        paths.sort();
        paths.iter().for_each(|path| read(path, into));
    } else {
        into.write(&fs::read(at).expect("a file of the source"));
    }
}

#[test]
fn fixed_seeds_of_one_node_pass_and_run_the_same_each_time() {
    runs_the_same_twice(nodes(1), 1);
    all_pass(nodes(1), 2..4);
}

#[test]
fn fixed_seeds_of_three_nodes_pass_and_run_the_same_each_time() {
    let mut total = runs_the_same_twice(nodes(3), 1);
    total.add(&all_pass(nodes(3), 2..4));
    assert!(total.dense.settled > 0 && total.dense.compacted > 0, "{}", total.dense);
    assert!(total.deliveries.delivered > 0, "{}", total.deliveries);
}

#[test]
#[ignore = "rare events take many seeds"]
fn seeds_do_everything_to_dense_files() {
    pass_and_count(nodes(3), &[2, 3, 9, 26, 103, 149, 158, 616], 300, |report| {
        report.dense.named().chain([(report.counts.reliefs, "offers to full disks")])
    });
}

#[test]
#[ignore = "rare events take many seeds"]
fn some_seed_needs_the_vote_of_a_member_that_gets_a_snapshot() {
    pass_and_count(nodes(3), &[], 300, |report| {
        [(report.counts.votes_while_installing, "votes during a snapshot")].into_iter()
    });
}

#[test]
fn leaders_move_by_load_under_faults() {
    pass_and_count(nodes(3), &[], 60, |report| {
        [(report.counts.leader_moves, "leaders moved by load")].into_iter()
    });
}

#[test]
fn partitions_move_under_faults() {
    // Only runs with a bucket and with compaction that has time have these two.
    let is_of_copies = |(_, name): &(u64, &str)| name.starts_with("copies ");
    pass_and_count(crate::with_moves(transactions(3)), &[6, 7, 16, 26], 80, |report| {
        report.moves.named().filter(|count| !is_of_copies(count))
    });
    pass_and_count(crate::with_moves(bucket(1)), &[13], 80, |report| {
        report.moves.named().filter(is_of_copies)
    });
    for load in [nodes(1), nodes(3), queues(3), bucket(3), Options { racks: true, ..nodes(3) }] {
        pass_and_count(crate::with_moves(load), &[2], 20, |report| {
            [(report.moves.finished, "moves")].into_iter()
        });
    }
}

#[test]
fn single_nodes_and_clusters_add_groups_under_faults() {
    for count in [1, 3] {
        pass_and_count(nodes(count), &[3], 40, |report| {
            [(report.counts.growths, "growths")].into_iter()
        });
    }
}

#[test]
fn fixed_seeds_of_five_nodes_pass() {
    all_pass(nodes(5), 1..3);
}

#[test]
fn a_fresh_seed_of_one_node_passes() {
    all_pass(nodes(1), fresh(1));
}

#[test]
fn fresh_seeds_of_three_nodes_pass() {
    all_pass(nodes(3), fresh(2));
}

#[test]
#[ignore = "takes long"]
fn a_fresh_seed_of_five_nodes_passes() {
    all_pass(nodes(5), fresh(1));
}

#[test]
fn a_seed_with_security_changes_users_and_runs_the_same_each_time() {
    let report = runs_the_same_twice(nodes(3), SECURED_FROM + 1);
    assert!(report.counts.access_changes > 1 && report.counts.logins > 20, "{report:?}");
    assert!(report.incremental_fetches > 20, "{report:?}");
}

#[test]
fn seeds_with_transactions_pass_and_do_everything_to_them() {
    pass_and_count(transactions(1), &[1, 2, 3, 8], 40, |report| report.transactions.named());
    pass_and_count(transactions(3), &[2, 5, 6, 7], 40, |report| report.transactions.named());
}

#[test]
fn a_fresh_seed_with_transactions_passes_and_runs_the_same_each_time() {
    for seed in fresh(1) {
        runs_the_same_twice(transactions(3), seed);
    }
}

#[test]
fn seeds_with_queues_pass_and_do_everything_to_their_records() {
    for (count, transactions) in [(1, false), (3, false), (3, true)] {
        let options = Options { transactions, ..queues(count) };
        pass_and_count(options, &[1, 2], 40, |report| {
            report.queues.named().filter(|(_, name)| !transactions || *name != "delayed")
        });
        all_pass(options, fresh(1));
    }
}

/// In this run, a node restarts with older members, and asks one that has left for its vote.
#[test]
fn a_member_that_has_left_does_not_take_itself_for_an_old_copy() {
    passes(queues(3), 345_909_040);
}

/// If such damage counted as repaired, the simulator could damage the last copy as well.
#[test]
#[ignore = "rare events take many seeds"]
fn damage_to_dead_letters_is_seen() {
    pass_and_count(queues(3), &[5], 100, |report| {
        [(report.counts.damaged_letters, "damaged dead letters")].into_iter()
    });
}

/// A topic stays if its deletion fails. Its damage must not count as repaired either.
#[test]
#[ignore = "rare events take many seeds"]
fn damage_to_a_topic_that_was_to_be_deleted_is_seen() {
    pass_and_count(Options { trash: true, ..nodes(1) }, &[63_039], 200, |report| {
        [(report.counts.damaged_doomed, "damage in topics to be deleted")].into_iter()
    });
}

#[test]
fn seeds_with_racks_pass_and_read_from_followers() {
    // In the second seed, a balance begins just before the audit without a rack.
    let seeds = [1, 47_073];
    pass_and_count(Options { racks: true, ..nodes(6) }, &seeds, 40, |report| report.racks.named());
    // A run with transactions is brief, and has no audit without a rack.
    pass_and_count(Options { racks: true, ..transactions(3) }, &[1, 4], 40, |report| {
        report.racks.named().filter(|(_, name)| !name.starts_with("audits"))
    });
    all_pass(Options { racks: true, ..nodes(3) }, fresh(1));
}

#[test]
fn seeds_pass_with_maintenance_in_small_time_slices() {
    all_pass(Options { small_steps: true, ..nodes(3) }, 1..3);
    all_pass(Options { small_steps: true, ..transactions(3) }, 1..3);
}

#[test]
fn seeds_with_a_mirror_pass_and_promote_its_topic() {
    let options = Options { mirror: true, ..nodes(3) };
    // In the second seed, a mirror's deletion gets no barrier proof before its deadline.
    pass_and_count(options, &[5, 510_436], 40, |report| report.mirror.named());
    all_pass(options, fresh(1));
}

#[test]
fn seeds_with_a_bucket_pass_and_make_free_and_read_packs() {
    // Only a few seeds rewrite an object in the bucket, so that count isn't required to rise.
    pass_and_count(bucket(3), &[2, 3], 40, |report| {
        report.bucket.named().filter(|(_, name)| *name != "repacks")
    });
}

#[test]
fn seeds_pass_with_each_kind_of_lasting_fault() {
    for (kind, seed) in
        [("links", 1), ("clocks", 6), ("sectors", 2), ("writes", 14), ("removals", 1)]
    {
        passes(lasting(3, kind), seed);
    }
    runs_the_same_twice(lasting(1, ALL_LASTING), 7);
}

#[test]
fn an_entry_that_is_reported_at_both_sides_of_a_segments_start_is_written_once() {
    passes(lasting(3, ALL_LASTING), SECURED_FROM + 35_599);
}

#[test]
#[ignore = "rare events take many seeds"]
fn seeds_have_all_lasting_faults() {
    pass_and_count(lasting(3, ALL_LASTING), &[1], 100, |report| report.lasting.named());
}
