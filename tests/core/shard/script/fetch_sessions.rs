//! Fetch sessions (KIP-227). The expected answers are those of Apache Kafka, unless a test says
//! otherwise. Rights, quotas, leaders and transactions have their tests in their own folders.

use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use uuid::Uuid;

use super::Rig;
use hutong_core::shard::report::numbers::ShardNumbers;
use hutong_protocol::kafka::fetch::next_session_epoch;
use hutong_protocol::limits::FETCH_SESSION_PARTITIONS_MAX;
use hutong_testkit::admin::{On, set};
use hutong_testkit::fetch_session::{changes, in_session};

const NOT_FOUND: &str = "FETCH_SESSION_ID_NOT_FOUND";
const WRONG_EPOCH: &str = "INVALID_FETCH_SESSION_EPOCH";
const BY_NAME: i16 = 12;
const BY_ID: i16 = 16;

/// The first partitions, each from offset 0.
fn first(count: usize) -> Vec<(i32, i64)> {
    (0..count as i32).map(|partition| (partition, 0)).collect()
}

fn waiting(request: FetchRequest) -> FetchRequest {
    request.with_max_wait_ms(10_000)
}

fn forgetting(request: FetchRequest, partitions: &[i32]) -> FetchRequest {
    let topic = ForgottenTopic::default().with_topic(TopicName("t".into()));
    request.with_forgotten_topics_data(vec![topic.with_partitions(partitions.to_vec())])
}

impl Rig {
    /// A shard whose topic has this many partitions, with the clients 1 to 3.
    fn with_partitions(count: usize) -> Rig {
        let mut rig = Rig::new(1);
        rig.run(&format!("grow {count}; connect 2; connect 3"));
        rig
    }

    /// Runs commands, and completes the writes of each.
    fn run(&mut self, commands: &str) {
        for command in commands.split(';') {
            self.command(command);
            self.run_until_idle();
        }
    }

    fn numbers(&self) -> ShardNumbers {
        self.node.cluster.snapshot(0)
    }

    /// The response to a client's long poll, if it has come.
    fn polled(&mut self, client: u64) -> Option<String> {
        self.fetches.remove(&client).as_ref().map(changes)
    }

    /// Fetches as client 2.
    fn ask(&mut self, version: i16, request: &FetchRequest) -> FetchResponse {
        self.begin_fetch(2, version, request);
        self.fetches.remove(&2).expect("an answer at once")
    }

    fn changes(&mut self, request: &FetchRequest) -> String {
        changes(&self.ask(BY_NAME, request))
    }

    /// Asks for a session with the first partitions. Returns its id.
    fn open_session(&mut self, partitions: usize) -> i32 {
        let response = self.ask(BY_NAME, &in_session(0, 0, &first(partitions)));
        assert_eq!(response.responses[0].partitions.len(), partitions, "it is a full response");
        response.session_id
    }

    /// The numbers of sessions, of their partitions, and of evictions.
    fn cache(&self) -> (usize, usize, u64) {
        let numbers = self.numbers().fetch;
        (numbers.sessions, numbers.session_partitions, numbers.session_evictions)
    }

    fn set_slots(&mut self, slots: &'static str) {
        self.prepare(1, &set(On::Cluster, "max.incremental.fetch.session.cache.slots", slots));
    }
}

fn with_id(mut request: FetchRequest, id: Uuid) -> FetchRequest {
    request.topics.iter_mut().for_each(|topic| topic.topic_id = id);
    request.forgotten_topics_data.iter_mut().for_each(|topic| topic.topic_id = id);
    request
}

#[test]
fn a_response_has_only_the_partitions_with_records_new_offsets_or_errors() {
    let rig = &mut Rig::with_partitions(3);
    rig.run("produce 1 partition=1");
    let opened = rig.ask(BY_NAME, &in_session(0, 0, &first(3)));
    assert_eq!(changes(&opened), "0: 0..0, 1: 0..1 +1, 2: 0..0");
    let id = opened.session_id;
    assert_eq!(rig.changes(&in_session(id, 1, &[])), "1: 0..1 +1", "its offset is still 0");
    assert_eq!(rig.changes(&in_session(id, 2, &[(1, 1)])), "");
    rig.run("produce 1 partition=2; delete 1 before=1 partition=1");
    assert_eq!(rig.changes(&in_session(id, 3, &[])), "2: 0..1 +1, 1: 1..1");
    assert_eq!(rig.changes(&in_session(id, 4, &[(2, 1), (0, 9)])), "0: OFFSET_OUT_OF_RANGE");
    assert_eq!(rig.changes(&in_session(id, 5, &[])), "0: OFFSET_OUT_OF_RANGE");
    assert_eq!(rig.changes(&in_session(id, 6, &[(0, 0)])), "0: 0..0", "the error has ended");
    assert_eq!(rig.changes(&in_session(id, 7, &[(2, 0)])), "2: 0..1 +1", "the consumer went back");
    assert_eq!(rig.changes(&in_session(id, 8, &[(2, 1), (3, 0)])), "3: UNKNOWN_TOPIC_OR_PARTITION");
    rig.run("grow 4");
    let last = rig.ask(BY_NAME, &in_session(id, 9, &[]));
    assert_eq!((changes(&last).as_str(), last.session_id), ("3: 0..0", id));
    assert_eq!((rig.cache(), rig.numbers().fetch.incremental), ((1, 4, 0), 9));
}

#[test]
fn forgotten_partitions_leave_the_session_and_the_last_one_closes_it() {
    let rig = &mut Rig::with_partitions(3);
    let id = rig.open_session(3);
    rig.run("produce 1 partition=0");
    assert_eq!(rig.changes(&forgetting(in_session(id, 1, &[]), &[0, 1, 7])), "");
    rig.run("produce 1 partition=1");
    assert_eq!(rig.changes(&in_session(id, 2, &[])), "");
    assert_eq!(rig.cache(), (1, 1, 0));
    assert_eq!(rig.changes(&in_session(id, 3, &[(1, 1)])), "1: 0..1", "it is new again");
    let closed = rig.ask(BY_NAME, &waiting(forgetting(in_session(id, 4, &[]), &[1, 2])));
    assert_eq!((closed.error_code, closed.session_id, rig.cache()), (0, 0, (0, 0, 0)));
    rig.run("produce 1 partition=2");
    assert_eq!(rig.changes(&in_session(id, 5, &[])), NOT_FOUND);
}

#[test]
fn a_full_request_closes_its_session_and_a_wrong_epoch_changes_nothing() {
    let rig = &mut Rig::with_partitions(2);
    let old = rig.open_session(2);
    for epoch in [2, -2, i32::MAX] {
        assert_eq!(rig.changes(&in_session(old, epoch, &[(0, 9)])), WRONG_EPOCH);
    }
    assert_eq!(rig.changes(&in_session(old, 1, &[])), "");
    assert_eq!(rig.changes(&in_session(old, 1, &[])), WRONG_EPOCH);
    assert_eq!(rig.changes(&in_session(0, 2, &first(1))), NOT_FOUND);
    let new = rig.ask(BY_NAME, &in_session(old, 0, &first(1))).session_id;
    assert!(new > 0 && new != old);
    assert_eq!(rig.changes(&in_session(old, 2, &[])), NOT_FOUND);
    assert_eq!(rig.cache(), (1, 1, 0));
    let last = rig.ask(BY_NAME, &in_session(new, -1, &first(2)));
    assert_eq!((changes(&last).as_str(), last.session_id), ("0: 0..0, 1: 0..0", 0));
    // This is how Java's consumer ends. It must not have to wait.
    let id = rig.open_session(2);
    assert_eq!(rig.changes(&waiting(in_session(id, -1, &[]))), "");
    assert_eq!(rig.cache(), (0, 0, 0));
    assert_eq!([0, 1, i32::MAX - 1, i32::MAX].map(next_session_epoch), [1, 2, i32::MAX, 1]);
}

#[test]
fn partitions_take_turns_when_a_response_has_room_for_one() {
    let rig = &mut Rig::with_partitions(3);
    let id = rig.open_session(3);
    rig.run("fill 2 partitions=3");
    let mut next = |epoch, moved| rig.changes(&in_session(id, epoch, moved).with_max_bytes(1));
    assert_eq!(next(1, &[]), "0: 0..2 +1, 1: 0..2, 2: 0..2");
    assert_eq!(next(2, &[(0, 1)]), "1: 0..2 +1");
    assert_eq!(next(3, &[(1, 1)]), "2: 0..2 +1");
    assert_eq!(next(4, &[(2, 1)]), "0: 0..2 +1");
}

#[test]
fn a_session_keeps_to_names_or_to_ids_and_an_id_ends_with_its_topic() {
    let rig = &mut Rig::with_partitions(2);
    let old = rig.node.cluster.topic_id("t");
    let named = rig.open_session(1);
    let id = rig.ask(BY_ID, &with_id(in_session(0, 0, &first(1)), old)).session_id;
    let mixed = "FETCH_SESSION_TOPIC_ID_ERROR";
    assert_eq!(changes(&rig.ask(BY_ID, &in_session(named, 1, &[]))), mixed);
    assert_eq!(rig.changes(&in_session(id, 1, &[])), mixed);

    rig.begin_fetch(3, BY_ID, &waiting(in_session(id, 1, &[])));
    rig.run("renew; produce 1");
    let woken = rig.fetches.remove(&3).expect("the deletion ends the long poll");
    assert_eq!(changes(&woken), "0: UNKNOWN_TOPIC_OR_PARTITION");
    assert_eq!(changes(&rig.ask(BY_ID, &in_session(id, 2, &[]))), "0: UNKNOWN_TOPIC_ID");
    let new = rig.node.cluster.topic_id("t");
    let mut request = with_id(forgetting(in_session(id, 3, &first(1)), &[0]), new);
    request.forgotten_topics_data[0].topic_id = old;
    let response = rig.ask(BY_ID, &request);
    assert_eq!((changes(&response).as_str(), response.responses[0].topic_id), ("0: 0..1 +1", new));
    assert_eq!(rig.changes(&in_session(named, 1, &[])), "0: 0..1 +1", "a name means the new topic");
    assert_eq!(rig.cache(), (2, 2, 0));
}

#[test]
fn a_long_poll_waits_for_all_partitions_of_its_session() {
    let rig = &mut Rig::with_partitions(3);
    let id = rig.open_session(3);
    rig.begin_fetch(2, BY_NAME, &waiting(in_session(id, 1, &[])).with_min_bytes(1500));
    rig.run("produce 1 partition=2 bytes=1000");
    assert_eq!(rig.polled(2), None);
    rig.run("produce 1 partition=1 bytes=1000");
    assert_eq!(rig.polled(2).unwrap(), "2: 0..1 +1, 1: 0..1 +1");

    assert_eq!(rig.changes(&in_session(id, 2, &[(1, 1), (2, 1)])), "");
    rig.begin_fetch(2, BY_NAME, &waiting(in_session(id, 3, &[])));
    rig.run("delete 1 before=1 partition=2; wait 9999");
    assert_eq!(rig.polled(2), None, "only records and errors end it");
    rig.run("wait 1");
    assert_eq!(rig.polled(2).unwrap(), "2: 1..1");
}

#[test]
fn records_that_arrive_while_the_disk_is_read_are_not_missed() {
    let rig = &mut Rig::with_partitions(2);
    rig.run("fill 150");
    let id = rig.ask(BY_NAME, &in_session(0, 0, &[(0, 150), (1, 0)])).session_id;
    let mut request = in_session(id, 1, &[(0, 0)]);
    request.topics[0].partitions[0].partition_max_bytes = 15_000;
    rig.run("reads held");
    rig.begin_fetch(2, BY_NAME, &request);
    rig.run("produce 1 partition=1");
    assert_eq!(rig.polled(2), None);
    rig.run("reads done");
    assert_eq!(rig.polled(2).unwrap(), "0: 0..150 +1, 1: 0..1 +1");
}

#[test]
fn a_request_that_is_overtaken_while_it_reads_the_disk_gets_an_error() {
    let rig = &mut Rig::with_partitions(2);
    rig.run("fill 150");
    let id = rig.ask(BY_NAME, &in_session(0, 0, &[(0, 150), (1, 0)])).session_id;
    rig.run("reads held");
    rig.begin_fetch(3, BY_NAME, &waiting(in_session(id, 1, &[(0, 0)])).with_min_bytes(8 << 20));
    assert_eq!(rig.changes(&forgetting(in_session(id, 2, &[]), &[0])), "");
    rig.run("reads done");
    assert_eq!(rig.polled(3).unwrap(), WRONG_EPOCH);
}

#[test]
fn a_later_request_of_the_session_ends_its_long_poll() {
    let rig = &mut Rig::with_partitions(2);
    let id = rig.open_session(2);
    rig.begin_fetch(3, BY_NAME, &waiting(in_session(id, 1, &[])));
    assert_eq!(rig.changes(&in_session(id, 1, &[])), WRONG_EPOCH);
    assert_eq!(rig.polled(3), None, "a duplicate doesn't disturb it");
    rig.begin_fetch(2, BY_NAME, &waiting(in_session(id, 2, &[])));
    assert_eq!((rig.polled(3).unwrap().as_str(), rig.polled(2)), (WRONG_EPOCH, None));
    rig.run("produce 1 partition=1");
    assert_eq!(rig.polled(2).unwrap(), "1: 0..1 +1");

    // Kafka would let it wait for records, and only refuse the next request.
    rig.begin_fetch(3, BY_NAME, &waiting(in_session(id, 3, &[(1, 1)])));
    assert_eq!(rig.changes(&in_session(id, -1, &[])), "");
    assert_eq!(rig.polled(3).unwrap(), NOT_FOUND);
}

#[test]
fn a_session_outlives_its_connection_but_not_a_restart() {
    let rig = &mut Rig::with_partitions(2);
    rig.begin_fetch(3, BY_NAME, &waiting(in_session(0, 0, &first(2))));
    assert_eq!(rig.cache(), (1, 2, 0));
    rig.run("disconnect 3; connect 4");
    assert_eq!(rig.cache(), (0, 0, 0), "nobody knows its id");

    let id = rig.open_session(2);
    rig.begin_fetch(4, BY_NAME, &waiting(in_session(id, 1, &[])).with_min_bytes(1000));
    rig.run("produce 1 partition=0; disconnect 4; produce 1 partition=1");
    assert_eq!(rig.numbers().reads_under_way, 0);
    assert_eq!(rig.changes(&in_session(id, 1, &[])), WRONG_EPOCH);
    assert_eq!(rig.changes(&in_session(id, 2, &[])), "0: 0..1 +1, 1: 0..1 +1");

    rig.run("wait 1; restart; connect 2");
    assert_ne!(rig.open_session(2), id);
    assert_eq!(rig.changes(&in_session(id, 1, &[])), NOT_FOUND);
}

#[test]
fn a_full_cache_evicts_a_stale_session_or_an_old_and_smaller_one() {
    let rig = &mut Rig::with_partitions(4);
    rig.set_slots("2");
    let small = rig.open_session(1);
    let large = rig.open_session(3);
    rig.run("wait 120000");
    assert_eq!(rig.open_session(4), 0, "both are young");
    rig.run("wait 1");
    for id in [small, large] {
        assert_eq!(rig.changes(&in_session(id, 1, &[])), "");
    }
    assert_eq!(rig.open_session(1), 0, "it isn't larger than any");
    let middle = rig.open_session(2);
    assert_eq!(rig.changes(&in_session(small, 2, &[])), NOT_FOUND);
    assert_eq!(rig.cache(), (2, 5, 1));
    rig.run("wait 120001");
    assert_eq!(rig.changes(&in_session(middle, 1, &[])), "");
    assert_ne!(rig.open_session(1), 0);
    assert_eq!(rig.changes(&in_session(large, 2, &[])), NOT_FOUND, "it was stale");
    assert_eq!(rig.cache(), (2, 3, 2));

    rig.set_slots("0");
    assert_eq!(rig.changes(&in_session(middle, 2, &[])), NOT_FOUND);
    assert_eq!(rig.open_session(4), 0);
}

#[test]
fn a_first_request_whose_session_is_evicted_is_answered_in_full() {
    let rig = &mut Rig::with_partitions(2);
    rig.set_slots("1");
    rig.begin_fetch(3, BY_NAME, &in_session(0, 0, &first(2)).with_max_wait_ms(500_000));
    rig.run("wait 120001");
    assert_ne!(rig.open_session(1), 0);
    let response = rig.fetches.remove(&3).expect("an answer");
    assert_eq!((changes(&response).as_str(), response.session_id), ("0: 0..0, 1: 0..0", 0));
}

/// Kafka has no such bounds.
#[test]
fn the_partitions_and_names_of_all_sessions_are_bounded() {
    let rig = &mut Rig::with_partitions(2);
    let mut long = in_session(0, 0, &first(1));
    long.topics[0].topic = TopicName("t".repeat(250).into());
    assert_eq!(rig.ask(BY_NAME, &long).session_id, 0);
    let id = rig.open_session(1);
    assert_eq!(rig.changes(&long.with_session_id(id).with_session_epoch(1)), NOT_FOUND);

    let quarter = FETCH_SESSION_PARTITIONS_MAX / 4;
    let ids = [(); 4].map(|()| rig.open_session(quarter));
    assert_eq!(rig.open_session(1), 0);
    assert_eq!(rig.cache(), (4, 4 * quarter, 1));
    assert_eq!(rig.changes(&in_session(ids[0], 1, &[(-1, 0)])), NOT_FOUND, "it can't grow");
    rig.run("wait 120001");
    assert_ne!(rig.open_session(quarter + 1), 0);
    assert_eq!(rig.cache(), (3, 3 * quarter + 1, 3));
}

#[test]
fn the_bytes_of_a_fetch_do_not_grow_with_its_idle_partitions() {
    // The bytes of a request and its response, for one record of 100 bytes.
    let bytes_of_a_fetch = |partitions: usize, has_session: bool| {
        let rig = &mut Rig::with_partitions(partitions);
        let topic = rig.node.cluster.topic_id("t");
        let mut offsets = first(partitions);
        let id = rig.ask(BY_ID, &with_id(in_session(0, 0, &offsets), topic)).session_id;
        let bytes = |rig: &Rig| {
            let apis = rig.numbers().apis;
            let (_, fetch) = apis.iter().find(|(api, _)| *api == "Fetch").expect("an API");
            fetch.request_bytes + fetch.response_bytes
        };
        let before = bytes(rig);
        for round in 0..10 {
            let request = match has_session {
                true => in_session(id, round as i32 + 1, &offsets[round.max(1) - 1..][..1]),
                false => in_session(0, -1, &offsets),
            };
            rig.begin_fetch(2, BY_ID, &waiting(with_id(request, topic)));
            rig.run(&format!("produce 1 bytes=100 partition={round}"));
            let response = rig.fetches.remove(&2).expect("the record ends the long poll");
            assert!(changes(&response).contains(&format!("{round}: 0..1 +1")));
            offsets[round].1 = 1;
        }
        (bytes(rig) - before) / 10
    };
    let incremental = bytes_of_a_fetch(2000, true);
    assert_eq!(incremental, bytes_of_a_fetch(10, true));
    assert!(incremental < 400, "{incremental}");
    assert!(bytes_of_a_fetch(2000, false) > 140_000);
}
