//! What a producer makes of responses.

use hutong_client::cluster::topic;
use hutong_protocol::kafka::record_batch::{self, BatchHeader, build_batch, crc_matches};

use super::producer::Need;
use super::requests::{Ask, Heard};
use super::*;
use crate::report::Interval;

const OK: ErrorCode = ErrorCode::NONE;
const BUSY: ErrorCode = ErrorCode::CONCURRENT_TRANSACTIONS;
const COMMIT: Need = Need::Request(Ask::End { commit: true });
const DONE: Need = Need::NextCall(Ok(()));

struct Rig {
    producer: Producer,
    now: Instant,
}

impl Rig {
    /// A producer with the id 7 and the epoch 3.
    fn new(version: Version) -> Rig {
        let mut rig = Rig { producer: Producer::new("id".into(), version), now: Instant::now() };
        assert_eq!(rig.call(Call::Init), Need::Request(Ask::Find));
        assert_eq!(rig.found(), Need::Request(Ask::Init));
        assert_eq!(rig.hear(Heard::Epoch(OK, 7, 3)), DONE);
        rig
    }

    fn need(&mut self) -> Need {
        let time = Duration::from_secs(10);
        let settings = Settings {
            topic: topic("topic"),
            transaction_timeout: time,
            request_timeout: time,
            patience: time,
            retry_backoff: Duration::from_millis(100),
        };
        self.producer.need(&settings, self.now)
    }

    fn call(&mut self, call: Call) -> Need {
        self.producer.begin(call);
        self.need()
    }

    fn hear(&mut self, heard: Heard) -> Need {
        self.producer.hear(heard, &mut Interval::default());
        self.need()
    }

    fn found(&mut self) -> Need {
        self.hear(Heard::Coordinator(OK, "localhost:1".parse().unwrap()))
    }

    fn pause(&self, millis: u64) -> Need {
        Need::Pause(self.now + Duration::from_millis(millis))
    }

    /// A batch of two records.
    fn batch(&mut self, partition: u32) -> Batch {
        let plain =
            build_batch(&[(None, b"a"), (None, b"b")], 0, record_batch::BatchProducer::NONE);
        self.producer.batch(partition, plain)
    }

    /// The producer id, the epoch and the sequence of the next batch.
    fn numbers(&mut self) -> (i64, i16, i32) {
        let bytes = self.batch(0).bytes;
        let header = BatchHeader::read(&bytes).unwrap();
        assert!(header.is_transactional() && crc_matches(&bytes));
        (header.producer_id, header.producer_epoch, header.base_sequence)
    }
}

#[test]
fn retries_pause_as_in_javas_client_and_repeat_only_what_failed() {
    let mut rig = Rig::new(Version::One);
    let batches = vec![rig.batch(5), rig.batch(2)];
    assert_eq!(rig.call(Call::Send(batches)), Need::Request(Ask::Add));
    assert_eq!(rig.hear(Heard::Added(vec![BUSY, BUSY])), rig.pause(20));
    assert_eq!(rig.need(), Need::Request(Ask::Add));
    assert_eq!(rig.hear(Heard::Added(vec![OK, OK])), Need::Request(Ask::Produce));
    assert_eq!(rig.hear(Heard::Produced(vec![(OK, 5, 40), (BUSY, 2, -1)])), rig.pause(100));
    assert_eq!(rig.need(), Need::Request(Ask::Produce));
    assert!(rig.producer.unacknowledged().map(|batch| batch.partition).eq([2]));
    assert_eq!(rig.hear(Heard::Produced(vec![(OK, 2, 9)])), DONE);
}

#[test]
fn sequences_begin_anew_only_with_an_epoch_that_the_producer_takes() {
    for (version, call, heard, expected) in [
        (Version::One, Call::End { commit: true }, Heard::Epoch(OK, -1, -1), (7, 3, 2)),
        (Version::Two, Call::End { commit: true }, Heard::Epoch(OK, 8, 0), (8, 0, 0)),
        (Version::Two, Call::Fence, Heard::Epoch(OK, 7, 5), (7, 3, 2)),
    ] {
        let mut rig = Rig::new(version);
        assert_eq!(rig.numbers(), (7, 3, 0));
        rig.call(call);
        assert_eq!(rig.hear(heard), DONE);
        assert_eq!(rig.numbers(), expected);
    }
}

#[test]
fn a_refusal_tells_whether_an_earlier_try_may_have_succeeded() {
    let code = ErrorCode::PRODUCER_FENCED;
    let refused = |repeated| Need::NextCall(Err(Failure::Refused { code, repeated }));
    let mut rig = Rig::new(Version::Two);
    assert_eq!(rig.call(Call::End { commit: true }), COMMIT);
    assert_eq!(rig.hear(Heard::Epoch(code, -1, -1)), refused(false));
    rig.call(Call::End { commit: true });
    rig.producer.lost(Ask::End { commit: true });
    assert_eq!(rig.need(), rig.pause(20));
    assert_eq!(rig.need(), Need::Request(Ask::Find));
    assert_eq!(rig.found(), COMMIT);
    assert_eq!(rig.hear(Heard::Epoch(code, -1, -1)), refused(true));
}

#[test]
fn a_call_is_given_up_when_the_patience_is_over() {
    let mut rig = Rig::new(Version::Two);
    rig.call(Call::Init);
    assert_eq!(rig.hear(Heard::Epoch(BUSY, -1, -1)), rig.pause(100));
    rig.now += Duration::from_secs(11);
    let gave_up = Need::NextCall(Err(Failure::GaveUp(Some(BUSY))));
    assert_eq!(rig.hear(Heard::Epoch(BUSY, -1, -1)), gave_up);
}
