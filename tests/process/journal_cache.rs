//! Tests that the journal cache grows by itself, serves a consumer that is behind, and gives way.

use crate::broker::Broker;
use crate::cgroup::Cgroup;
use crate::raw::{FETCH, fetch, frame_of};
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{LONG_PATIENCE, PATIENCE, wait_for, wait_until};
use hutong_testkit::or_skip;

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 500_000;

fn cache_bytes(node: &Broker) -> u64 {
    Scrape::of(node).sum("hutong_journal_cache_bytes", &[]) as u64
}

/// Produces to "t" from offset `next` on, until the cache has this size. Returns the log's end.
fn fill_cache(node: &Broker, mut next: i64, bytes: u64) -> i64 {
    let mut client = node.client();
    wait_until("the cache has grown", LONG_PATIENCE, || {
        client.append("t", next..next + 10, VALUE_BYTES);
        next += 10;
        cache_bytes(node) >= bytes
    });
    next
}

/// Fetches from an offset, and returns how many bytes consumers have read from the disk so far.
fn disk_bytes_after_fetch(node: &Broker, offset: i64) -> f64 {
    let mut client = node.client();
    client.send(&frame_of(FETCH, 1, &fetch("t", 0, offset, 4 << 20, 30_000)));
    assert!(!client.fetched(1).is_empty());
    Scrape::of(node).sum("hutong_disk_bytes_total", &[("user", "readers")])
}

#[test]
fn by_default_the_cache_grows_and_serves_records_that_have_left_the_journal() {
    let node = Broker::small(1, &[&METRICS[..], &["--journal-bytes", "32MiB"]].concat());
    assert!(node.said().contains("the journal cache holds the last 5 minutes"), "{}", node.said());
    node.with_topic("t", 1, &[]);
    let end = fill_cache(&node, 0, 200 * MIB);
    assert_eq!(disk_bytes_after_fetch(&node, end - 400), 0.0);
}

#[test]
fn the_cache_gives_its_memory_back_when_its_cgroup_runs_short_and_grows_again() {
    let Some(cgroup) = or_skip("a memory limit", Cgroup::with_memory(1024 * MIB)) else { return };
    let flags = [&METRICS[..], &["--shards", "1", "--journal-cache", "304MiB"]].concat();
    let mut node = Broker::start_in_cgroup(&cgroup.path, &flags);
    node.with_topic("t", 1, &[]);
    // The cache is full, so it isn't about to take more memory when the limit is lowered.
    let end = fill_cache(&node, 0, 300 * MIB);
    // A lower limit leaves as little as another program in the same group would.
    while cache_bytes(&node) > 120 * MIB {
        // The kernel refuses the limit while it can't drop enough of the page cache.
        let used = wait_for("the limit is lowered", PATIENCE, || {
            Some(cgroup.used_bytes()).filter(|used| cgroup.limit(used + 16 * MIB).is_ok())
        });
        wait_until("memory is given back", PATIENCE, || cgroup.used_bytes() + 8 * MIB < used);
    }
    node.wait_for_line("memory is short", PATIENCE);
    assert!(disk_bytes_after_fetch(&node, end - 400) > 0.0);
    cgroup.limit(1024 * MIB).unwrap();
    fill_cache(&node, end, 160 * MIB);
    assert_eq!(node.ended(), None);
}
