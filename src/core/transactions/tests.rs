//! Tests of the bytes, and of a participant that gets outdated messages.

use std::rc::Rc;

use super::id_state::Rise;
use super::message::Asker;
use super::*;
use hutong_protocol::model::ids::{FirstKey, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::{Now, Time, Wallclock};

const COORDINATOR: RaftGroupId = RaftGroupId(3);
const KEY: FirstKey = FirstKey(9);
const PRODUCER: Producer = Producer { id: 7, epoch: 2 };
const OUTCOME: Outcome = Outcome { producer: PRODUCER, number: 4, commit: true };
const ASKER: Asker = Asker { term: Term(1), caller: Caller(8) };
const ENROLMENT: Enrolment<'_> =
    Enrolment { id: "a", producer: PRODUCER, protocol: Protocol::V2, parts: &[] };

#[test]
fn records_have_the_bytes_that_journals_hold() {
    let id: Rc<str> = "a".into();
    let since = Wallclock(6);
    let state = IdState {
        former: Some((PRODUCER, Rise::Forced)),
        phase: Phase::Ongoing,
        groups: vec![COORDINATOR],
        unconfirmed: vec![(COORDINATOR, OUTCOME)],
        ..IdState::new(8, 5, since)
    };
    let opened = Opened {
        id: id.clone(),
        coordinator: COORDINATOR,
        producer: PRODUCER,
        number: 4,
        since,
        timeout_ms: 5,
    };
    let parts = vec![Part::Partition(KEY), Part::Offsets(COORDINATOR)];
    let records = [
        TransactionRecord::Id { id: id.clone(), state },
        TransactionRecord::Added { id: id.clone(), parts },
        TransactionRecord::Expired { id },
        TransactionRecord::Opened(opened),
        TransactionRecord::Ended { producer_id: 7, commit: true },
    ];
    let expected = [
        "01 0100000061 08000000000000000000 01 07000000000000000200 02 05000000 0000000000000000 \
         01 0600000000000000 00 01000000 03000000 01000000 03000000 07000000000000000200 \
         0400000000000000 01",
        "02 0100000061 02000000 0009000000 0103000000",
        "03 0100000061",
        "04 0100000061 03000000 07000000000000000200 0400000000000000 0600000000000000 05000000",
        "05 0700000000000000 01",
    ];
    for (record, expected) in records.into_iter().zip(expected) {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, expected.replace(' ', ""));
        assert_eq!(TransactionRecord::decode_all(&bytes).collect::<Vec<_>>(), [Ok(record)]);
        assert!((1..bytes.len()).all(|end| TransactionStore::decode(&bytes[..end]).is_err()));
    }
}

fn envelope(term: u64, message: Message) -> Envelope {
    Envelope { from: COORDINATOR, term: Term(term), id: "a".into(), producer: PRODUCER, message }
}

#[test]
fn messages_are_read_as_they_were_written() {
    let caller = ASKER.caller;
    let parts = vec![Part::Partition(KEY)];
    for message in [
        Message::Enrol { caller, proven: Term(2), protocol: Protocol::V1, parts },
        Message::Admit { asker: ASKER, number: 5, timeout_ms: 6, owed: vec![OUTCOME] },
        Message::Refuse { asker: ASKER, fault: Fault::NotAdded },
        Message::Outcome { number: 4, commit: true },
        Message::Confirm { number: 4 },
        Message::Remind { number: 4, abort: true },
        Message::Describe { caller },
        Message::Inherit { caller, proven: Term(2), number: 4 },
        Message::Partitions { asker: ASKER, keys: vec![PartitionKey(KEY.0)] },
    ] {
        let envelope = envelope(2, message);
        let mut bytes = Vec::new();
        envelope.encode(&mut bytes);
        assert_eq!(Envelope::decode_all(&bytes).collect::<Vec<_>>(), [Ok(envelope)]);
        assert!(
            (1..bytes.len()).all(|end| Envelope::decode_all(&bytes[..end]).flatten().count() == 0)
        );
    }
}

fn new_leader() -> TransactionLeader {
    let store = TransactionStore::default();
    TransactionLeader::recover(
        RaftGroupId(0),
        ASKER.term,
        &store,
        std::iter::empty(),
        None,
        Now::default(),
    )
}

fn receive(leader: &mut TransactionLeader, envelope: Envelope) {
    let now = Now::default();
    let producer_id = &mut || None;
    let mut context = Context {
        now,
        id_expiration_ms: 1,
        confirmed_at: None,
        epoch_max: 9,
        producer_id,
        is_disk_full: false,
        is_given_up: &|_| false,
    };
    leader.receive(envelope, &mut context);
}

/// Whether a participant opens a transaction, if it gets the messages `before` and `after` around
/// its question to the coordinator.
fn opens(before: &[Envelope], after: &[Envelope]) -> bool {
    let mut leader = new_leader();
    before.iter().for_each(|envelope| receive(&mut leader, envelope.clone()));
    assert!(!leader.enrol(ASKER.caller, Time::NEVER, COORDINATOR, &ENROLMENT, Now::default()));
    after.iter().for_each(|envelope| receive(&mut leader, envelope.clone()));
    leader.admitted(&ENROLMENT).is_some()
}

#[test]
fn an_outdated_admission_opens_no_transaction() {
    let admit = |term, number, asker| {
        envelope(term, Message::Admit { asker, number, timeout_ms: 1, owed: Vec::new() })
    };
    let outcome = || envelope(2, Message::Outcome { number: 4, commit: false });
    assert!(opens(&[outcome()], &[outcome(), admit(2, 5, ASKER), outcome()]));
    assert!(!opens(&[], &[outcome(), admit(2, 4, ASKER)]), "it was overtaken");
    assert!(!opens(&[], &[admit(2, 4, ASKER), outcome(), admit(2, 4, ASKER)]), "it is repeated");
    assert!(!opens(&[outcome()], &[admit(1, 4, ASKER)]), "its sender is deposed");
    let earlier = Asker { term: Term(0), ..ASKER };
    assert!(!opens(&[], &[admit(2, 4, earlier)]), "it is for an earlier leader");
}

#[test]
fn a_coordinator_aborts_an_unknown_transaction_once_it_has_proven_to_lead() {
    let mut coordinator = new_leader();
    receive(&mut coordinator, envelope(2, Message::Remind { number: 4, abort: false }));
    assert_eq!(coordinator.take_messages(), []);
    let (batch, _) = coordinator.take_batch().expect("an empty batch is appended");
    coordinator.applied(batch.number, &mut Numbers::default());
    assert_eq!(
        coordinator.take_messages()[0].1.message,
        Message::Outcome { number: 4, commit: false }
    );
}
