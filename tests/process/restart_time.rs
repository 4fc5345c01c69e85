//! Tests restarts with much data, and what a broker uses while it is idle.
//!
//! The tests print how soon the broker is ready.

use std::io::Write;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ProduceRequest;

use crate::broker::Broker;
use crate::raw::{PRODUCE, RawClient, frame_of, one_record, produce};

const IDLE: Duration = Duration::from_secs(5);
/// CPU time, to which other tests add little. It catches a shard that never sleeps.
const IDLE_CPU_PERCENT_MAX: f64 = 10.0;
const RSS_MAX: u64 = 200 << 20;
const BATCHES: i32 = 1100;
/// The number of requests in flight: enough to keep the disk busy.
const WINDOW: i32 = 8;

#[test]
#[ignore = "it keeps the disk from other tests"]
fn a_gibibyte_of_journal_is_there_again_after_a_kill_and_after_a_stop() {
    let mut broker = Broker::start(1, &[]);
    let mut client = broker.with_topic("much", 1, &[]);
    let began = Instant::now();
    pipeline(&mut client, &[produce("much", 0, -1, one_record((1 << 20) - 200))], BATCHES, WINDOW);
    println!("{BATCHES} MB in {:?}; {} MB resident", began.elapsed(), broker.rss() >> 20);
    let after_kill = broker.kill_and_restart();
    client = broker.client();
    assert_eq!(client.offset("much", 0, -1), i64::from(BATCHES));
    assert_eq!(client.fetch("much", 0, 0).0, 0);
    let after_stop = broker.stop_and_restart();
    client = broker.client();
    assert_eq!(client.offset("much", 0, -1), i64::from(BATCHES));
    assert_eq!(client.produce("much", 0, one_record(10)), (0, i64::from(BATCHES)));
    println!(
        "ready with {BATCHES} MB of journal: {after_kill:?} after a kill, \
         {after_stop:?} after a stop"
    );
}

/// 10 GiB in batches of 64 KiB, on two shards. `HUTONG_RESTART_GIB` sets another size.
fn ten_batches() -> i32 {
    std::env::var("HUTONG_RESTART_GIB").map_or(10, |gib| gib.parse::<i32>().unwrap()) << 14
}

const TEN_TOPICS: [&str; 4] = ["ten-a", "ten-b", "ten-c", "ten-d"];
const TEN_PARTITIONS: i32 = 8;
const RESTARTS: usize = 5;

#[test]
#[ignore = "a measurement for a release build, which writes 10 GiB"]
fn measure_restarts_with_ten_gibibytes() {
    let mut broker = Broker::start(2, &[]);
    let mut clients = [0, 1].map(|shard| RawClient::connect(&broker.shard_address(shard)));
    for topic in TEN_TOPICS {
        clients[0].create_topic(topic, TEN_PARTITIONS, &[]);
    }
    let began = Instant::now();
    std::thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(|| fill_ten(client));
        }
    });
    let wrote = began.elapsed();
    // The ends of the partitions before the first kill. No record may be missing later.
    let ends = ten_ends(&mut clients);
    println!("{} GiB in {wrote:.1?}; {} MB resident", ten_batches() >> 14, broker.rss() >> 20);
    for _ in 0..RESTARTS {
        let ready = broker.kill_and_restart();
        clients = [0, 1].map(|shard| RawClient::connect(&broker.shard_address(shard)));
        assert_eq!(ten_ends(&mut clients), ends);
        println!("ready {ready:.2?} after a kill");
    }
    assert!(ends.iter().sum::<i64>() == i64::from(ten_batches()), "{ends:?}");
}

/// The partitions that this client's shard has.
fn ten_partitions(client: &mut RawClient) -> Vec<(&'static str, i32)> {
    let all = TEN_TOPICS.into_iter().flat_map(|topic| (0..TEN_PARTITIONS).map(move |p| (topic, p)));
    all.filter(|(topic, partition)| client.fetch(topic, *partition, 0).0 == 0).collect()
}

fn ten_ends(clients: &mut [RawClient; 2]) -> Vec<i64> {
    let end = |client: &mut RawClient, (topic, partition)| client.offset(topic, partition, -1);
    let ends = clients.iter_mut().flat_map(|client| {
        let mine = ten_partitions(client);
        mine.into_iter().map(|place| end(client, place)).collect::<Vec<_>>()
    });
    ends.collect()
}

/// Appends half of all batches, in turn to the partitions that this client's shard has.
fn fill_ten(client: &mut RawClient) {
    let places = ten_partitions(client);
    assert_eq!(places.len() as i32, TEN_PARTITIONS * TEN_TOPICS.len() as i32 / 2);
    let batch = one_record((64 << 10) - 80);
    let requests: Vec<_> =
        places.into_iter().map(|(t, p)| produce(t, p, -1, batch.clone())).collect();
    pipeline(client, &requests, ten_batches() / 2, 16 * WINDOW);
}

/// Sends `count` requests, which it takes from `requests` in turn. `window` of them are in flight.
fn pipeline(client: &mut RawClient, requests: &[ProduceRequest], count: i32, window: i32) {
    for number in 0..count + window {
        if number >= window {
            assert_eq!(client.produced(number - window).error_code, 0);
        }
        if number < count {
            let request = &requests[number as usize % requests.len()];
            client.stream.write_all(&frame_of(PRODUCE, number, request)).unwrap();
        }
    }
}

#[test]
fn a_fresh_broker_takes_little_while_nothing_happens() {
    let began = Instant::now();
    let broker = Broker::start(1, &[]);
    let ready = began.elapsed();
    let before = broker.cpu_time();
    std::thread::sleep(IDLE);
    let used = broker.cpu_time() - before;
    let percent = used.as_secs_f64() / IDLE.as_secs_f64() * 100.0;
    let rss = broker.rss();
    println!(
        "a fresh directory is ready in {ready:?}; idle, one shard has {} MB resident and takes \
         {percent:.1}% of a CPU",
        rss >> 20
    );
    assert!(percent < IDLE_CPU_PERCENT_MAX, "{percent:.1}% of a CPU");
    assert!(rss < RSS_MAX, "{} MB", rss >> 20);
}

#[test]
fn a_hundred_thousand_partitions_are_there_again_after_a_kill() {
    let mut broker = Broker::small(1, &[]);
    let mut client = broker.client();
    let last = 99_999;
    client.create_topic("wide", last + 1, &[]);
    assert_eq!(client.produce("wide", last, one_record(10)), (0, 0));
    let after_kill = broker.kill_and_restart();
    client = broker.client();
    assert_eq!(client.produce("wide", last, one_record(10)), (0, 1));
    assert_eq!(client.produce("wide", 0, one_record(10)), (0, 0));
    let after_stop = broker.stop_and_restart();
    client = broker.client();
    assert_eq!(client.offset("wide", last, -1), 2);
    println!(
        "ready with {} partitions: {after_kill:?} after a kill, {after_stop:?} after a stop; {} MB \
         resident",
        last + 1,
        broker.rss() >> 20
    );
}
