//! `hutong consume` as a member of a group.

use std::io::Read;

use serde_json::Value;

use super::*;
use crate::broker::Broker;
use crate::group_members::{GROUP, Member, PARTITIONS, Protocol, Seen, TOPIC};

fn described(at: &str) -> Value {
    let printed = run(at, &format!("group describe {GROUP} --json"));
    serde_json::from_str::<Value>(&printed).unwrap()[0].take()
}

fn sum(group: &Value, field: &str) -> usize {
    let partitions = group["partitions"].as_array().unwrap().iter();
    partitions.filter_map(|partition| partition[field].as_u64()).sum::<u64>() as usize
}

#[test]
fn only_what_is_written_out_is_committed() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    let line = format!("consume t -g {GROUP}");
    produce(at, "t -p 0", keyed(0..50_000));
    // Nobody empties this pipe, so the command is stuck in a write when it is interrupted.
    let mut stuck = Tool::start_into(at, &line, Some(Stdio::piped()));
    let mut pipe = stuck.child.0.stdout.take().unwrap();
    let mut printed = String::new();
    (&mut pipe).take(100_000).read_to_string(&mut printed).unwrap();
    stuck.interrupt();
    pipe.read_to_string(&mut printed).unwrap();
    let group = described(at);
    let committed = sum(&group, "committed");
    assert_eq!(group["state"], "Empty");
    assert!(committed > 0 && printed.starts_with(&keyed(0..committed)), "{group}");
    assert_eq!(run(at, &format!("{line} -n 3")), keyed(committed..committed + 3));
    assert_eq!(sum(&described(at), "committed"), committed + 3);
}

#[test]
fn a_paused_consumer_reads_a_topic_that_was_made_anew_from_its_beginning() {
    let broker = Broker::start(1, &["--group-initial-rebalance-delay-ms", "0"]);
    let at = &broker.address();
    produce(at, "t -p 0", keyed(0..5));
    let mut consumers = ["consume t".to_owned(), format!("consume t -g {GROUP}")]
        .map(|line| Tool::start(at, &line));
    let mut expected = keyed(0..5);
    let mut count = 5;
    // The new topic has as many records as the old one, then more, and then fewer.
    for numbers in [10..15, 20..40, 50..52] {
        consumers[1].wait_for_lines(expected.lines().count());
        wait_until("all is committed", PATIENCE, || sum(&described(at), "committed") == count);
        count = numbers.len();
        for consumer in &consumers {
            consumer.wait_for_lines(expected.lines().count());
            consumer.signal(Signal::SIGSTOP);
        }
        run(at, "topic delete t");
        produce(at, "t -p 0", keyed(numbers.clone()));
        expected += &keyed(numbers);
        consumers.iter().for_each(|consumer| consumer.signal(Signal::SIGCONT));
    }
    for consumer in &mut consumers {
        consumer.wait_for_lines(expected.lines().count());
        assert_eq!(consumer.interrupt(), expected);
        assert_eq!(consumer.said().matches("made anew; going on").count(), 3);
    }
    assert_eq!(sum(&described(at), "committed"), 2);
}

#[test]
fn an_offset_of_a_deleted_topic_is_not_committed_for_the_new_one() {
    let broker = Broker::start(1, &["--group-initial-rebalance-delay-ms", "0"]);
    let at = &broker.address();
    let line = format!("t -g {GROUP}");
    produce(at, "t -p 0", format!("{}\n", "x".repeat(9999)).repeat(30));
    let mut slow = Tool::start_into(at, &format!("consume {line} -e"), Some(Stdio::piped()));
    let mut pipe = slow.child.0.stdout.take().unwrap();
    pipe.read_exact(&mut [0]).unwrap();
    slow.signal(Signal::SIGSTOP);
    run(at, "topic delete t");
    produce(at, "t -p 0", keyed(0..50));
    slow.signal(Signal::SIGCONT);
    std::io::copy(&mut pipe, &mut std::io::sink()).unwrap();
    assert!(slow.said().contains("topic t was made anew"), "{}", slow.said());
    assert_eq!(consume(at, &line), keyed(0..50));
}

#[test]
#[ignore = "it waits for many rebalances"]
fn a_group_is_shared_with_librdkafka() {
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        let broker = Broker::start(2, &[]);
        let at = &broker.address();
        let send = |numbers| produce(at, &format!("{TOPIC} -K :"), keyed(numbers));
        run(at, &format!("topic create {TOPIC} --partitions 2"));
        let mut ours = Tool::start(at, &format!("consume {TOPIC} -g {GROUP}"));
        send(0..50);
        ours.wait_for_lines(50);
        run(at, &format!("topic alter {TOPIC} --partitions {PARTITIONS}"));
        send(50..100);
        ours.wait_for_lines(100);

        let theirs = Member::start(at, protocol, &Seen::default());
        wait_until("each has half", PATIENCE, || theirs.owns().len() == 3);
        let placed = produce(at, &format!("{TOPIC} -K : --print-offsets"), keyed(100..200));
        let mut expected: Vec<usize> = (0..100).collect();
        for line in placed.lines() {
            let fields: Vec<i32> = line.split(' ').map(|field| field.parse().unwrap()).collect();
            expected
                .extend((!theirs.owns().contains(&fields[1])).then_some(99 + fields[0] as usize));
        }
        expected.sort_unstable();
        wait_until("all is read", PATIENCE, || sum(&described(at), "committed") == 200);
        assert_eq!(sorted_numbers(&ours.interrupt()), expected);
        assert_eq!(described(at)["members"].as_array().unwrap().len(), 1);
    }
}
