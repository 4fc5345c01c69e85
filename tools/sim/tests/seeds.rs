//! Runs fixed seeds, new seeds, and the same seed twice, for single nodes and for clusters.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::path::Path;

use hutong_sim::access::SECURED_FROM;
use hutong_sim::{Options, Report, run};

fn all_pass(seeds: impl Iterator<Item = u64>, nodes: usize) -> Report {
    all_pass_with(seeds, Options::new(0, nodes))
}

fn all_pass_with_large_journals(seeds: &[u64], nodes: usize) {
    all_pass_with(seeds.iter().copied(), Options { settles: false, ..Options::new(0, nodes) });
}

fn all_pass_with_transactions(seeds: impl Iterator<Item = u64>, nodes: usize) -> Report {
    all_pass_with(seeds, Options { transactions: true, ..Options::new(0, nodes) })
}

fn all_pass_with(seeds: impl Iterator<Item = u64>, options: Options) -> Report {
    let mut total = Report::default();
    for seed in seeds {
        let options = Options { seed, ..options };
        total.add(&run(&options).unwrap_or_else(|why| panic!("{}", options.failure(&why))));
    }
    total
}

/// Seeds that have probably never been run before. They depend on the source code, so each change
/// leads to new ones. Without a change, they give the same results as before. A few are enough
/// here, because `tests/full` runs two thousand seeds.
fn fresh(count: u64) -> impl Iterator<Item = u64> {
    let mut source = DefaultHasher::new();
    let simulator = Path::new(env!("CARGO_MANIFEST_DIR"));
    read(&simulator.join("src"), &mut source);
    read(&simulator.join("../../src"), &mut source);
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
fn fixed_seeds_of_one_node_pass() {
    all_pass(1..5, 1);
}

#[test]
fn fixed_seeds_of_three_nodes_pass_and_do_everything_to_dense_files() {
    let mut total = all_pass(1..11, 3);
    // Any change of the core changes the runs, so a rare event may need some more of them.
    let mut more = 11..60;
    while total.counts.reliefs == 0 || total.dense.named().any(|(count, _)| count == 0) {
        let seed = more.next().unwrap_or_else(|| panic!("no seed has counted it all: {total:?}"));
        total.add(&all_pass(seed..=seed, 3));
    }
}

#[test]
#[ignore = "takes long; tests/full runs it"]
fn some_seed_needs_the_vote_of_a_member_that_gets_a_snapshot() {
    assert!((1..300).any(|seed| all_pass(seed..=seed, 3).counts.filling_votes > 0));
}

#[test]
fn seeds_with_transactions_pass_and_do_everything_to_them() {
    for nodes in [1, 3] {
        let mut counts = all_pass_with_transactions(1..4, nodes).transactions;
        let mut more = 4..40;
        while let Some((_, never)) = counts.named().find(|(count, _)| *count == 0) {
            let seed = more.next().unwrap_or_else(|| panic!("no seed has counted '{never}'"));
            counts.add(all_pass_with_transactions(seed..=seed, nodes).transactions);
        }
    }
}

#[test]
fn a_fresh_seed_with_transactions_passes_and_runs_the_same_each_time() {
    assert_eq!(all_pass_with_transactions(fresh(1), 3), all_pass_with_transactions(fresh(1), 3));
}

#[test]
fn fixed_seeds_of_five_nodes_pass() {
    all_pass(1..3, 5);
}

#[test]
#[ignore = "takes long; tests/full runs it"]
fn seeds_that_once_found_something_pass() {
    // These seeds once found the following problems:
    //
    // - A node's log ended within another leader's entry.
    // - Turns were repeated without end while a disk hung.
    // - A coordinator didn't know a topic yet, and handled it as one without offsets.
    // - The journal had records of a deleted topic after a checkpoint without that topic.
    // - A node was elected while it was being removed.
    // - A damaged leader needed a node that waited to start, because no other node had reached the
    //   damaged entry, or because nothing was committed there yet.
    // - Only a waiting node had the entry, and the leader had no majority without a member that was
    //   being filled. Or no other node could take over the leadership.
    // - A segment was removed while it was read.
    // - An entry's size was damaged. It was read again and again, or led into the middle of an
    //   entry.
    // - A coordinator that switched a group's protocol didn't know the group's topics.
    all_pass_with_large_journals(&[57, 261, 346, 770, 2048, 3188, 4111, 5085, 5678], 3);
    all_pass_with_large_journals(&[7042, 7553, 8466, 20448], 3);
    all_pass_with_large_journals(&[526], 5);
}

#[test]
#[ignore = "takes long; tests/full runs it"]
fn seeds_of_clusters_that_change_that_once_found_something_pass() {
    // These seeds once found the following problems:
    //
    // - Nodes waited for each other.
    // - A coordinator used another group's records.
    // - Turns were repeated without end when a group was removed.
    // - A member started to catch up from the beginning again.
    // - A damaged entry was in the chain of checksums.
    // - A leader had no majority without a member that lacked trimmed entries.
    // - An answer was missing on a connection.
    // - An entry was damaged where a member's last entries differed.
    // - A member's last entries were another leader's, and there were remains of that leader's log.
    // - A group was moved before it had a leader.
    // - A partition was known to be deleted, but was still in a checkpoint.
    // - A shard only had a group that was added later. It talked to no other node after it had
    //   dropped the catalog.
    // - A candidate with a shorter log got votes, because the one with a longer log had asked too
    //   early.
    // - A group was removed while one of its entries was being repaired.
    all_pass_with_large_journals(&[105, 127, 228, 399, 487, 801, 1329, 1573, 2234, 2514], 3);
    all_pass_with_large_journals(&[3355, 4233, 4304, 4338, 4359, 5862, 6323, 7205, 910036], 3);
}

#[test]
fn seeds_with_small_journals_that_once_found_something_pass() {
    // A follower, or a snapshot for it, needed an entry that was damaged on the leader. The third
    // node had settled and trimmed it.
    all_pass([513, 1078].into_iter(), 3);
    // A full follower got a snapshot that began before its own journal.
    all_pass(616..=616, 3);
}

#[test]
fn fresh_seeds_of_one_node_pass() {
    all_pass(fresh(3), 1);
}

#[test]
fn fresh_seeds_of_three_nodes_pass() {
    all_pass(fresh(3), 3);
}

#[test]
fn fresh_seeds_of_five_nodes_pass() {
    all_pass(fresh(1), 5);
}

#[test]
fn a_seed_with_security_changes_users_and_runs_the_same_each_time() {
    let options = Options::new(SECURED_FROM + 1, 3);
    let report = run(&options).expect("it passes");
    assert!(report.counts.access_changes > 1 && report.counts.logins > 20, "{report:?}");
    assert!(report.incremental_fetches > 20, "{report:?}");
    assert_eq!(run(&options), Ok(report));
}

#[test]
fn a_seed_runs_the_same_each_time() {
    for (seed, nodes) in [(30, 1), (31, 3)] {
        let first = run(&Options::new(seed, nodes)).expect("it passes");
        let second = run(&Options::new(seed, nodes)).expect("it passes");
        assert_eq!(first, second, "seed {seed}");
    }
}

/// In this seed, a block of dead letters is damaged while another node is far behind.
#[test]
fn the_last_copy_of_dead_letters_is_never_damaged() {
    all_pass_with(1299..=1299, Options { queues: true, ..Options::new(0, 3) });
}

#[test]
fn seeds_with_queues_pass_and_do_everything_to_their_records() {
    for (nodes, transactions) in [(1, false), (3, false), (3, true)] {
        let options = Options { queues: true, transactions, ..Options::new(0, nodes) };
        // Only fixed seeds are counted, so that luck decides nothing.
        let counts = all_pass_with(1..3, options).queues;
        let mut expected = counts.named().filter(|(_, name)| !transactions || *name != "delayed");
        assert!(expected.all(|(count, _)| count > 0), "{counts}");
        all_pass_with(fresh(1), options);
    }
}

#[test]
fn seeds_with_racks_pass_and_read_from_followers() {
    for (nodes, transactions) in [(3, true), (6, false)] {
        let options = Options { racks: true, transactions, ..Options::new(0, nodes) };
        let (mut counts, mut more) = (all_pass_with(1..3, options).racks, 3..40);
        // A run with transactions is brief. It may lose no rack, and has no audit without one.
        let lacks = |it: &(u64, &str)| it.0 == 0 && !(transactions && it.1.starts_with("audits"));
        while let Some((_, never)) = counts.named().find(lacks) {
            let seed = more.next().unwrap_or_else(|| panic!("no seed has counted '{never}'"));
            counts.add(all_pass_with(seed..=seed, options).racks);
        }
    }
    all_pass_with(fresh(1), Options { racks: true, ..Options::new(0, 3) });
}

#[test]
fn seeds_with_a_mirror_pass_and_promote_its_topic() {
    let options = Options { mirror: true, ..Options::new(0, 3) };
    let (mut counts, mut more) = (all_pass_with(1..3, options).mirror, 3..40);
    while let Some((_, never)) = counts.named().find(|(count, _)| *count == 0) {
        let seed = more.next().unwrap_or_else(|| panic!("no seed has counted '{never}'"));
        counts.add(all_pass_with(seed..=seed, options).mirror);
    }
    all_pass_with(fresh(1), options);
}

#[test]
#[ignore = "takes long; tests/full runs it"]
fn seeds_with_late_news_pass() {
    // A failed read is reported after the other reads of its block.
    all_pass_with_transactions(56..=56, 3);
    // A verdict comes for a lock of an earlier term.
    all_pass_with(66..=66, Options { mirror: true, queues: true, ..Options::new(0, 3) });
}
