//! Tests that the journal cache grows for a consumer that is behind, and gives its memory back.

use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::Duration;

use nix::libc;
use nix::sys::resource::{Resource, setrlimit};

use crate::broker::{Broker, Scratch, free_ports, serve};
use crate::cgroup::Cgroup;
use crate::program::{Process, ask};
use crate::raw::{FETCH, RawClient, fetch, frame_of, one_record};
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{LONG_PATIENCE, PATIENCE, wait_for, wait_until};
use hutong_testkit::or_skip;

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 500_000;

fn cache_bytes(node: &Broker) -> u64 {
    Scrape::of(node).sum("hutong_journal_cache_bytes", &[]) as u64
}

/// Produces to "t" from offset `next` on, until the cache has this size. Returns the log's end.
fn fill_cache(node: &Broker, next: i64, bytes: u64) -> i64 {
    fill_cache_and(node, next, bytes, |_| ())
}

/// The same, with other work after every ten records. That is told the log's end.
fn fill_cache_and(node: &Broker, mut next: i64, bytes: u64, mut work: impl FnMut(i64)) -> i64 {
    let mut client = node.client();
    wait_until("the cache has grown", LONG_PATIENCE, || {
        client.append("t", next..next + 10, VALUE_BYTES);
        next += 10;
        work(next);
        cache_bytes(node) >= bytes
    });
    next
}

/// Fetches from an offset, and returns how many bytes of the answer came from the disk.
fn disk_bytes_of_fetch(node: &Broker, offset: i64) -> f64 {
    let uncached = || Scrape::of(node).sum("hutong_uncached_read_bytes_total", &[]);
    let mut client = node.client();
    let before = uncached();
    client.send(&frame_of(FETCH, 1, &fetch("t", 0, offset, 4 << 20, 30_000)));
    assert!(!client.fetched(1).is_empty());
    uncached() - before
}

#[test]
fn by_default_the_process_grows_only_while_a_consumer_is_behind() {
    let node = Broker::small(1, &[&METRICS[..], &["--journal-bytes", "32MiB"]].concat());
    assert!(node.said().contains("the last 5 minutes stay in memory"), "{}", node.said());
    let mut producer = node.with_topic("t", 1, &[]);
    let mut consumer = node.client();
    let mut read = |offset| {
        consumer.send(&frame_of(FETCH, 1, &fetch("t", 0, offset, 4 << 20, 30_000)));
        assert!(!consumer.fetched(1).is_empty());
    };
    // At most 50 MB a second, of which the cache keeps less than three seconds.
    let first = 700;
    for offset in 0..first {
        producer.append("t", offset..offset + 1, VALUE_BYTES);
        read(offset);
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(node.rss_of_data() < 300 * MIB, "{}", node.rss_of_data());

    let end = fill_cache_and(&node, first, 320 * MIB, |end| read(first + (end - first) / 10));
    assert_eq!(disk_bytes_of_fetch(&node, end - 600), 0.0);
    read(end - 1);
    wait_until("the memory is given back", LONG_PATIENCE, || node.rss_of_data() < 200 * MIB);
}

#[test]
fn deleted_records_free_their_memory_although_quiet_journals_have_entries_between_them() {
    let node =
        Broker::small(1, &[&METRICS[..], &["--groups", "3", "--journal-cache", "1GiB"]].concat());
    let mut client = node.with_topic("t", 3, &[]);
    let mut end = 0;
    wait_until("the cache has grown", LONG_PATIENCE, || {
        for partition in [1, 2].repeat(5) {
            client.append("t", end..end + 2, VALUE_BYTES);
            end += 2;
            assert_eq!(client.produce("t", partition, one_record(10)).0, 0);
        }
        cache_bytes(&node) >= 320 * MIB
    });
    assert_eq!(client.delete_records(2, "t", end), (0, end));
    wait_until("the memory is given back", LONG_PATIENCE, || node.rss_of_data() < 160 * MIB);
    assert!(!client.fetch("t", 1, 0).3.is_empty());
}

#[test]
fn the_cache_gives_way_when_the_address_space_runs_short() {
    let mut node = Broker::small(1, &[&METRICS[..], &["--journal-cache", "2GiB"]].concat());
    let mut client = node.with_topic("t", 1, &[]);
    let end = fill_cache(&node, 0, 160 * MIB);
    let statm = std::fs::read_to_string(format!("/proc/{}/statm", node.pid())).unwrap();
    let pages: u64 = statm.split(' ').next().unwrap().parse().unwrap();
    // SAFETY: `sysconf` takes no memory, and `prlimit` only reads the limit.
    let result = unsafe {
        let bytes = pages * libc::sysconf(libc::_SC_PAGESIZE) as u64 + 256 * MIB;
        let limit = libc::rlimit { rlim_cur: bytes, rlim_max: bytes };
        libc::prlimit(node.pid() as i32, libc::RLIMIT_AS, &raw const limit, std::ptr::null_mut())
    };
    assert_eq!(result, 0);
    node.wait_for_line("memory is short", PATIENCE);
    client.append("t", end..end + 200, VALUE_BYTES);
    assert!(cache_bytes(&node) < 160 * MIB);
    assert_eq!(node.ended(), None);
}

/// The default cache has threads of its own, and each could map a heap of 64 MiB.
#[test]
fn a_node_with_the_default_cache_works_in_a_small_address_space() {
    let dir = Scratch::new();
    let port = free_ports(1);
    let mut command = serve(&dir.path.join("data"), port, 1);
    command.args(["--no-pin", "--segment-bytes", "32MiB"]).stderr(Stdio::null());
    let bytes = std::fs::metadata(command.get_program()).unwrap().len() + 400 * MIB;
    // SAFETY: `setrlimit` may be called between `fork` and `exec`.
    unsafe { command.pre_exec(move || Ok(setrlimit(Resource::RLIMIT_AS, bytes, bytes)?)) };
    let node = Process(command.spawn().unwrap());
    let address = format!("127.0.0.1:{port}");
    wait_until("it serves", PATIENCE, || ask(&address, "topic create t -p 1").is_ok());
    RawClient::connect(&address).append("t", 0..200, 500_000);
    drop(node);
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
    assert!(disk_bytes_of_fetch(&node, end - 400) > 0.0);
    cgroup.limit(1024 * MIB).unwrap();
    fill_cache(&node, end, 160 * MIB);
    assert_eq!(node.ended(), None);
}
