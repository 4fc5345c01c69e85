//! Tests what ten million delayed records cost a queue.

use crate::broker::Broker;
use crate::console::{Tool, produce, run};
use crate::raw::now_ms;
use crate::scrape::Scrape;
use crate::waiting::{PATIENCE, wait_until};
use hutong_protocol::kafka::queue_headers::DELIVER_AT;
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_full_batch};

const REMINDERS: i64 = 10_000_000;
const PER_BATCH: i64 = 1_000;
const HOUR_MS: i64 = 3_600_000;

/// A record for each of these delays.
fn batch(delays: impl Iterator<Item = i64>) -> Vec<u8> {
    let now = now_ms();
    let headers =
        Vec::from_iter(delays.map(|ms| [(DELIVER_AT.into(), Some((now + ms).to_string().into()))]));
    let record = NewRecord { value: Some(b"job"), ..NewRecord::default() };
    build_full_batch(headers.iter().map(|it| (record, &it[..])), now, BatchProducer::NONE, 0)
        .unwrap()
}

/// A broker whose worker has done all that is due. Without `delays`, a filter passes over the same
/// records, so that the caches are as full.
fn after_work(delays: bool) -> Broker {
    let broker = Broker::start(1, &["--metrics", "127.0.0.1:0"]);
    let at = &broker.address();
    let batches = REMINDERS / PER_BATCH;
    let longest = if delays { 720 * HOUR_MS } else { 0 }.to_string();
    let mut client = broker.with_topic("t", 1, &[("hutong.delay.max.ms", &longest)]);
    if !delays {
        run(at, "group alter g --config hutong.filter=kind=last");
    }
    let jobs = 1 + if delays { batches } else { 0 };
    let mut worker =
        Tool::start(at, &format!("consume t --queue g --from beginning --count {jobs}"));
    let reminders = batch((0..PER_BATCH).map(|at| HOUR_MS + at * 982_451_653 % (700 * HOUR_MS)));
    let mut cpu = Vec::new();
    for number in 1..=batches {
        assert_eq!(client.produce("t", 0, reminders.clone()).0, 0);
        assert_eq!(client.produce("t", 0, batch(std::iter::once(number % 3000))).0, 0);
        cpu.extend((number % (batches / 10) == 0).then(|| broker.cpu_time()));
    }
    produce(at, "t -H kind=last", "now\n");
    worker.ends_with(0);
    wait_until("only the reminders are left", PATIENCE, || {
        let waiting = Scrape::of(&broker).sum("hutong_queue_records", &[("state", "waiting")]);
        waiting as i64 == if delays { REMINDERS } else { 0 }
    });
    // A worker may have lagged, which fills the caches for disk reads. This fills them in any case.
    run(at, "group alter late --config hutong.filter=kind=last");
    run(at, "consume t --queue late --from beginning --count 1");
    println!("{} MiB; CPU time after each million: {cpu:?}", broker.rss_of_data() >> 20);
    broker
}

#[test]
#[ignore = "it writes twenty million records"]
fn ten_million_reminders_between_short_delays_hold_up_no_job_and_take_little_memory() {
    let most = after_work(false).rss_of_data() + (32 << 20);
    let broker = after_work(true);
    // Idle pages go back to the system after ten seconds.
    wait_until("it takes little more memory", PATIENCE, || broker.rss_of_data() <= most);
}
