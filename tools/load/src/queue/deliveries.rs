//! The `hutong-load deliveries` command: how long a record takes to an idle consumer of a queue.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::Args;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use serde_json::json;

use super::worker::Work;
use super::{FIRST_RECORD_TIMEOUT, new_group};
use crate::args::{Bootstrap, NewTopicArgs, rate, time};
use crate::offsets::End;
use crate::topic::Topic;
use hutong_client::cluster::topic as topic_name;
use hutong_client::connection::{Connection, check};
use hutong_client::login::LoginArgs;
use hutong_client::records::leaders::Leaders;
use hutong_client::records::{FetchOptions, fetch};
use hutong_protocol::kafka::queue_headers::DELIVER_AT;
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_full_batch};
use hutong_protocol::kafka::share::Verdict;

#[derive(Args, Debug)]
#[command(about = "Measure how soon single records reach an idle consumer of a new share group")]
pub struct DeliveriesArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,

    /// The topic, with one partition; made if it isn't there. Nobody else may write to it
    #[arg(long, value_name = "NAME", default_value = "deliveries")]
    topic: String,

    /// Records a second. Each is sent when the last one was acknowledged, or later
    #[arg(long, value_name = "N", default_value = "200", value_parser = rate)]
    rate: f64,

    /// How long to send
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time)]
    duration: Duration,

    /// Delay each record by a random time up to this, and count from when it is due
    #[arg(long, value_name = "TIME", value_parser = time)]
    delay: Option<Duration>,

    /// Use an ordinary consumer, to compare
    #[arg(long, conflicts_with = "delay")]
    ordinary: bool,

    #[command(flatten)]
    login: LoginArgs,
}

/// The time since 1970, because the broker's clock decides when a record is due.
fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Runs the command, and prints its result as JSON.
pub fn deliveries(args: &DeliveriesArgs) -> Result<()> {
    let topic = &args.bootstrap.topic(&args.topic, args.login.login()?);
    topic.prepare(Some(NewTopicArgs { partitions: Some(1), replication: -1 }))?;
    let first = topic.offsets(&mut topic.reach()?, 1, End::End)?[0];
    let (arrive, arrivals) = channel();
    let stop = &AtomicBool::new(false);
    let arrive = &|offset: i64| _ = (offset >= first).then(|| arrive.send((offset - first, now())));
    thread::scope(|scope| {
        let consumer = scope.spawn(|| match args.ordinary {
            true => read(topic, first, arrive, stop),
            false => {
                let judge = &|offset, _| {
                    arrive(offset);
                    Verdict::Accept
                };
                let group = &new_group(topic)?;
                Work { topic, group, fetch_records: 500, judge, tell: &drop, stop }.run(0, || ())
            }
        });
        let measured = measure(args, topic, &arrivals);
        stop.store(true, Relaxed);
        consumer.join().expect("it doesn't panic").and(measured)
    })
}

fn measure(
    args: &DeliveriesArgs,
    topic: &Topic,
    arrivals: &Receiver<(i64, Duration)>,
) -> Result<()> {
    let found = topic.reach()?.metadata(Some(std::slice::from_ref(&topic.name)))?.topics.pop();
    let named = TopicProduceData::default().with_name(topic_name(&topic.name));
    let mut leader = leader(topic)?;
    let topic = &named.with_topic_id(found.unwrap_or_default().topic_id);
    // This record shows that the consumer has come to the end.
    let mut due = vec![send(&mut leader, topic, None)?];
    arrivals.recv_timeout(FIRST_RECORD_TIMEOUT).context("the first record isn't delivered")?;
    let began = Instant::now();
    while began.elapsed() < args.duration {
        let next = Duration::from_secs_f64(due.len() as f64 / args.rate);
        thread::sleep(next.saturating_sub(began.elapsed()));
        due.push(send(&mut leader, topic, args.delay.map(|it| it.mul_f64(fastrand::f64())))?);
    }
    let mut late = Vec::new();
    let timeout = args.delay.unwrap_or_default() + FIRST_RECORD_TIMEOUT;
    for _ in 1..due.len() {
        let (number, at) = arrivals.recv_timeout(timeout).context("a record isn't delivered")?;
        let due = due.get(number as usize).context("somebody else writes to the topic")?;
        ensure!(at >= *due, "a record has come {:?} early", *due - at);
        late.push((at - *due).as_nanos() as u64);
    }
    late.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| late.get(late.len() * percent / 100));
    println!("{:#}", json!({ "records": late.len(), "p50_ns": p50, "p99_ns": p99 }));
    Ok(())
}

fn leader(topic: &Topic) -> Result<Connection> {
    let mut cluster = topic.reach()?;
    let leader = Leaders::ask(&mut cluster, &topic.name, false)?.of(0)?;
    cluster.dialer(leader)?.open()
}

/// Sends a record, and returns when it is due.
fn send(
    leader: &mut Connection,
    topic: &TopicProduceData,
    delay: Option<Duration>,
) -> Result<Duration> {
    let sent_at = now();
    let record = NewRecord { key: None, value: Some(&[0; 100]), timestamp_delta_ms: 0 };
    let due_ms = delay.map(|delay| (sent_at + delay).as_millis() as u64);
    let headers = Vec::from_iter(due_ms.map(|ms| (DELIVER_AT.into(), Some(ms.to_string().into()))));
    let records = [(record, &headers[..])].into_iter();
    let batch = build_full_batch(records, sent_at.as_millis() as i64, BatchProducer::NONE, 0)?;
    let partition = PartitionProduceData::default().with_records(Some(batch.into()));
    let data = topic.clone();
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000);
    let answer =
        leader.send(&request.with_topic_data(vec![data.with_partition_data(vec![partition])]))?;
    let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.try_for_each(|it| check(it.error_code, it.error_message.as_ref()))?;
    Ok(due_ms.map_or(sent_at, Duration::from_millis))
}

fn read(topic: &Topic, mut next: i64, arrive: impl Fn(i64), stop: &AtomicBool) -> Result<()> {
    let mut leader = leader(topic)?;
    let wait = Duration::from_millis(100);
    let options = FetchOptions { wait, bytes: 1 << 20, committed_only: false, is_delayed: true };
    while !stop.load(Relaxed) {
        for fetched in fetch(&mut leader, &topic.name, &[(0, next)], options)? {
            check(fetched.code.0, None)?;
            next = fetched.read(&mut { u64::MAX }, |record| {
                arrive(record.offset);
                ControlFlow::Continue(())
            })?;
        }
    }
    Ok(())
}
