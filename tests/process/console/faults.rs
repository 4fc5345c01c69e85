//! Both commands while responses get lost and nodes die.

use std::io::{self, Read};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};

use kafka_protocol::messages::ApiKey;

use super::*;
use crate::broker::Broker;
use crate::nodes::Nodes;

fn frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    stream.take(u32::from_be_bytes(length).into()).read_to_end(&mut frame)?;
    Ok(frame)
}

/// Passes requests on, but hangs up instead of every second response of one API.
fn relay(mut client: TcpStream, broker: &str, api: ApiKey, count: &AtomicUsize) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker)?;
    loop {
        let request = frame(&mut client)?;
        broker.write_all(&request)?;
        let response = frame(&mut broker)?;
        if request[4..6] == (api as i16).to_be_bytes()
            && count.fetch_add(1, Ordering::SeqCst).is_multiple_of(2)
        {
            return Ok(());
        }
        client.write_all(&response)?;
    }
}

/// Starts a broker behind a [`relay`], and returns the relay's address, too. `count` counts the
/// requests of that API.
pub fn losing_responses(api: ApiKey, count: &'static AtomicUsize) -> (Broker, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = listener.local_addr().unwrap().to_string();
    let broker = Broker::start(1, &["--advertise", &at]);
    let behind = broker.address();
    std::thread::spawn(move || {
        for (client, behind) in listener.incoming().zip(std::iter::repeat(behind)) {
            std::thread::spawn(move || relay(client?, &behind, api, count));
        }
    });
    (broker, at)
}

#[test]
fn a_lost_acknowledgement_writes_no_record_twice() {
    static PRODUCED: AtomicUsize = AtomicUsize::new(0);
    let (mut broker, relay) = losing_responses(ApiKey::Produce, &PRODUCED);
    let at = &relay;
    produce(at, "t -p 0", keyed(0..30_000));
    assert!(PRODUCED.load(Ordering::SeqCst) >= 4);
    assert!(consume(at, "t") == keyed(0..30_000));

    // A topic that is made anew doesn't know the producer's sequence numbers.
    let mut producer = Tool::start(at, "produce t -p 0 --print-offsets");
    producer.feed("old\n").wait_for_lines(1);
    run(at, "topic delete t");
    run(at, "topic create t");
    producer.feed("new\n").ends_with(0);
    assert_eq!(consume(at, "t"), "new\n");

    let mut consumer = Tool::start(at, "consume t --from -1 --retry-for 1 --timeout 2");
    consumer.wait_for_lines(1);
    broker.kill();
    consumer.ends_with(1);
    assert!(consumer.said().contains("gave up after 1 s"), "{}", consumer.said());
}

#[test]
#[ignore = "it waits for many elections"]
fn each_record_arrives_once_and_in_order_while_each_node_dies() {
    const STEP: usize = 20_000;
    let mut nodes = Nodes::start(3, &[]);
    // The only node that the commands are told of dies as well.
    let at = &nodes.all[0].address();
    run(at, "topic create t --partitions 6");
    let mut producer = Tool::start(at, "produce t -K :");
    let mut alone = Tool::start(at, r"consume t -f %p:%v\n");
    let mut member = Tool::start(at, "consume t -g g");
    producer.feed(keyed(0..STEP));
    alone.wait_for_lines(STEP);
    member.wait_for_lines(STEP);
    for (node, from) in nodes.all.iter_mut().zip((STEP..).step_by(2 * STEP)) {
        producer.feed(keyed(from..from + STEP));
        node.kill();
        producer.feed(keyed(from + STEP..from + 2 * STEP));
        alone.wait_for_lines(from + 2 * STEP);
        node.restart();
    }
    producer.ends_with(0);
    assert!(sorted_numbers(&consume(at, "t")).into_iter().eq(0..7 * STEP));
    let printed = alone.interrupt();
    let mut last = std::collections::BTreeMap::new();
    assert_eq!(printed.lines().count(), 7 * STEP);
    for (partition, number) in printed.lines().filter_map(|line| line.split_once(':')) {
        let number: usize = number.parse().unwrap();
        assert!(last.insert(partition, number) < Some(number));
    }
    member.wait_for_lines(7 * STEP);
    let mut read = sorted_numbers(&(member.interrupt() + &consume(at, "t -g g")));
    read.dedup();
    assert!(read.into_iter().eq(0..7 * STEP));
}
