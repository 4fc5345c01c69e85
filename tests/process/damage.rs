//! Tests journals that were damaged while the broker was down, before the last checkpoint. A start
//! doesn't read that part, so readers find the damage.

use std::time::Duration;

use crate::broker::Broker;
use crate::disk::FilePosition;
use crate::program::hutong;
use crate::raw::{KAFKA_STORAGE_ERROR, RawClient, now_ms};
use hutong_protocol::kafka::record_batch::{BatchProducer, batches, build_batch};

const RECORDS: i64 = 40;
/// How long the broker's message about the damage may take on a busy machine.
const TOLD_TIMEOUT: Duration = Duration::from_secs(60);

fn value(topic: &str, number: i64) -> String {
    format!("{topic}/{number:03}/{}", "filling".repeat(100))
}

/// Writes records to the topics in turn, each in an entry of its own.
fn fill(client: &mut RawClient, topics: &[&str]) {
    for number in 0..RECORDS {
        for topic in topics {
            let value = value(topic, number);
            let batch = build_batch(&[(None, value.as_bytes())], now_ms(), BatchProducer::NONE);
            assert_eq!(client.produce(topic, 0, batch), (0, number), "{topic}");
        }
    }
}

/// The error of one fetch, and the offsets of all batches that it returned.
fn fetch(client: &mut RawClient, topic: &str, offset: i64) -> (i16, Vec<i64>) {
    let (error, end, start, records) = client.fetch(topic, 0, offset);
    assert_eq!((start, end), (0, RECORDS), "{topic}");
    (error, batches(&records).map(|(_, batch)| batch.base_offset).collect())
}

/// Starts a broker whose journal is damaged. Record 20 of the topic `hurt` lies in the damaged
/// entry. `place` is given where the entry and the record's value begin, and returns which byte to
/// flip. Returns the broker and the entry's position.
fn damaged(place: impl Fn(u64, u64) -> u64) -> (Broker, u64) {
    // The scrub is off, as it might find the damage before a reader does.
    let mut broker = Broker::small(1, &["--scrub-per-second", "0"]);
    let mut client = broker.client();
    for topic in ["hurt", "fine"] {
        client.create_topic(topic, 1, &[]);
    }
    fill(&mut client, &["hurt", "fine"]);
    // A stop takes a checkpoint, so the next start reads nothing of what was written up to now.
    broker.stop_cleanly();
    let FilePosition { path, at } = FilePosition::find(&broker.data_dir(), &value("hurt", 20));
    let entry = at / 4096 * 4096;
    FilePosition { path, at: place(entry, at) }.flip();
    broker.restart();
    (broker, entry)
}

/// Checks what must hold wherever in the entry the damage is. Behind it, the records `from` this
/// offset on can be read.
fn check(mut broker: Broker, position: u64, from: i64) {
    let mut client = broker.client();
    // Records before the damage are returned. A fetch at the damage gets an error each time.
    assert_eq!(fetch(&mut client, "hurt", 0), (0, (0..20).collect()));
    for _ in 0..3 {
        assert_eq!(fetch(&mut client, "hurt", 20), (KAFKA_STORAGE_ERROR, vec![]));
    }
    assert_eq!(fetch(&mut client, "hurt", 7), (0, (7..20).collect()));
    // A reader that continues behind the damage gets the rest.
    assert_eq!(fetch(&mut client, "hurt", from), (0, (from..RECORDS).collect()));
    assert_eq!(fetch(&mut client, "fine", from), (0, (from..RECORDS).collect()));
    for topic in ["hurt", "fine"] {
        let batch = build_batch(&[(None, b"more")], now_ms(), BatchProducer::NONE);
        assert_eq!(client.produce(topic, 0, batch), (0, RECORDS), "{topic}");
    }
    let line = format!("group 0: damaged entry in segment 0 at position {position}:");
    broker.wait_for_line(&line, TOLD_TIMEOUT);
    let said = broker.said();
    assert_eq!(said.matches(&line).count(), 1, "{said}");
    assert!(said.contains("at offset 20 of partition key"), "{said}");
    broker.stop_cleanly();
    hutong(&["journal", "verify", broker.data_dir().to_str().unwrap()])
        .expect(1, &position.to_string());
}

#[test]
fn a_damaged_record_before_the_checkpoint_is_told_to_its_readers_and_to_nobody_else() {
    let (broker, position) = damaged(|_, value| value + 9);
    // The other topic has records before and behind the damage, and all of them can be read.
    let mut client = broker.client();
    assert_eq!(fetch(&mut client, "fine", 0), (0, (0..RECORDS).collect()));
    assert_eq!(fetch(&mut client, "fine", 20), (0, (20..RECORDS).collect()));
    check(broker, position, 21);
}

/// Without an entry's header its end isn't known. So readers continue at the next place that their
/// partition's index knows.
#[test]
fn a_damaged_entry_header_is_told_to_who_would_have_to_pass_it() {
    // The entry's size, its position, the checksum of the entry before it, and its own.
    for field in [9, 17, 57, 5] {
        let (broker, position) = damaged(|entry, _| entry + field);
        check(broker, position, 30);
    }
}
