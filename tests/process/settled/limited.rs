//! Tests a node under a memory limit. This needs root and the memory controller of cgroups; without
//! them the test is skipped.

use super::PATIENCE;
use super::files::wait_until_trimmed;
use super::stream::{COMPACTED, Client, PER_BATCH, Stream};
use crate::broker::Broker;
use crate::cgroup::Cgroup;
use crate::raw::{FETCH, RawClient, fetch, frame_of, list_offsets};
use crate::waiting::wait_until;
use hutong_testkit::or_skip;

const TOPICS: [&str; 4] = ["a", "b", "c", "d"];

#[test]
fn a_node_takes_settles_compacts_and_serves_more_than_its_memory_limit() {
    let Some(cgroup) = or_skip("a memory limit", Cgroup::with_memory(200 << 20)) else { return };
    // Its segments have the default size, so a whole one doesn't fit beside the usual caches.
    let mut node = Broker::start_in_cgroup(&cgroup.path, &["--journal-bytes", "128MiB"]);
    let address = node.address();
    let client = &mut Client::new(&address);
    let keyed = Stream::keyed(client, "keyed", &COMPACTED);
    keyed.send(client, 200);
    let streams = TOPICS.map(|topic| Stream::plain(client, topic, &[]));
    let all_at_once = |work: fn(&Stream, &mut Client)| {
        std::thread::scope(|scope| {
            for stream in &streams {
                let mut client = Client::new(&address);
                scope.spawn(move || work(stream, &mut client));
            }
        });
    };
    // Together this is a little more than two segments.
    all_at_once(|stream, client| stream.send(client, 345));
    wait_until_trimmed(&node, 1);
    all_at_once(Stream::check);
    // These consumers ask for more than the limit together, each at another place.
    let mut crowd = Vec::from_iter((0..128).map(|_| RawClient::connect(&address)));
    for (at, client) in (0_i64..).zip(&mut crowd) {
        let request = fetch(TOPICS[at as usize % 4], 0, at / 4 * 10 * PER_BATCH, 8 << 20, 30_000);
        client.send(&frame_of(FETCH, 1, &request));
    }
    std::thread::scope(|scope| {
        for mut client in crowd {
            scope.spawn(move || assert!(!client.fetched(1).is_empty()));
        }
    });
    // So do these searches by time, if each keeps its batches until all are done.
    let mut search = list_offsets("a", 0, 1);
    search.topics[0].partitions = vec![search.topics[0].partitions[0].clone(); 2000];
    let found = RawClient::connect(&address).call(4, &search).topics.remove(0).partitions;
    assert_eq!(found.iter().filter(|it| (it.error_code, it.offset) == (0, 0)).count(), 2000);
    wait_until("values are compacted away", PATIENCE, || {
        keyed.fetch(client, 0).unwrap().iter().zip(0..).any(|(offset, next)| *offset != next)
    });
    keyed.check(client);
    assert_eq!(node.ended(), None);

    // A start reads the journal since the last checkpoint, and must fit as well.
    node.kill_and_restart();
    streams[0].check(client);
    node.kill();
    node.restart_without_cgroup();
    node.kill();
    assert_eq!(node.said().matches("limited to 200MiB of memory").count(), 2);
    assert_eq!(node.said().matches(", 1 shard at ").count(), 3, "it keeps its number of ports");
}
