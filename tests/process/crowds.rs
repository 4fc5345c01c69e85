//! Tests crowds of clients, and clients that ask for more than they read.

use std::net::TcpStream;
use std::time::Instant;

use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, GroupId, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use nix::sys::resource::{Resource, getrlimit};

use crate::broker::Broker;
use crate::bystander::Arena;
use crate::nodes::Nodes;
use crate::raw::{
    FETCH, PRODUCE, RawClient, fetch, frame_of, join, one_record, produce, topic_name,
};
use crate::scrape::Scrape;
use crate::waiting::{PATIENCE, wait_until};
use hutong_node::os::host::raise_open_files;
use hutong_protocol::kafka::error_code::ErrorCode;

const METADATA: i16 = 12;
const CROWD: usize = 10_000;
const WAVE: usize = 1000;
/// How many file descriptors the rest of this process may need.
const DESCRIPTORS_KEPT: usize = 500;
const POLLERS: usize = 3000;
const PIPELINED: i32 = 10_000;
/// The versions of ConsumerGroupHeartbeat and JoinGroup that the members use.
const HEARTBEAT: i16 = 1;
const JOIN: i16 = 2;
/// How many connections a crowd of members shares. The requests on a connection are answered one
/// after the other.
const CONNECTIONS: usize = 100;

#[test]
fn ten_thousand_connections_that_say_nothing_are_noticed_by_nobody() {
    let arena = Arena::new(&[]);
    raise_open_files();
    let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    let count = CROWD.min(limit as usize - DESCRIPTORS_KEPT);
    let before = arena.broker.open_files();
    let rss = arena.broker.rss();
    let began = Instant::now();
    let mut crowd: Vec<TcpStream> = Vec::with_capacity(count);
    while crowd.len() < count {
        // Clients come in waves: the test measures a crowd that is there, not the rush of its
        // arrival.
        let wave = WAVE.min(count - crowd.len());
        crowd.extend((0..wave).map(|_| TcpStream::connect(arena.broker.address()).unwrap()));
        wait_until("all are taken", PATIENCE, || arena.broker.open_files() >= before + crowd.len());
    }
    println!(
        "{count} connections in {:?}, {} bytes resident for each",
        began.elapsed(),
        arena.check_memory().saturating_sub(rss) / count as u64
    );
    arena.check_served();
    // One more client is served like the first.
    assert_eq!(arena.client().fetch("bystander", 0, 0).0, 0);
    drop(crowd);
    arena.finish("a silent crowd");
}

#[test]
fn three_thousand_long_polls_on_one_partition_are_answered_by_one_record() {
    let arena = Arena::new(&[]);
    let mut client = arena.broker.with_topic("polled", 1, &[]);
    raise_open_files();
    let mut pollers: Vec<RawClient> = (0..POLLERS).map(|_| arena.client()).collect();
    for poller in &mut pollers {
        poller.send(&frame_of(FETCH, 1, &fetch("polled", 0, 0, 1 << 20, 60_000)));
    }
    // Some clients leave in the middle of their poll.
    drop(pollers.split_off(POLLERS - POLLERS / 10));
    arena.check_served();
    let began = Instant::now();
    assert_eq!(client.produce("polled", 0, one_record(100)), (0, 0));
    for poller in &mut pollers {
        assert!(!poller.fetched(1).is_empty());
    }
    println!("{} long polls answered in {:?}", pollers.len(), began.elapsed());
    drop(pollers);
    arena.finish("long polls");
}

#[test]
fn clients_beyond_the_bound_are_turned_away_and_those_within_it_stay() {
    let arena = Arena::new(&["--connections-max", "20"]);
    let mut crowd: Vec<RawClient> = (0..100).map(|_| arena.client()).collect();
    let mut taken = 0;
    for client in &mut crowd {
        let request = fetch("bystander", 0, 0, 1000, 0);
        taken += usize::from(client.try_call(FETCH, &request).is_ok());
    }
    // The limit is 20, and the bystander has one connection.
    assert_eq!(taken, 19);
    drop(crowd);
    wait_until("there is room again", PATIENCE, || {
        arena.client().try_call(FETCH, &fetch("bystander", 0, 0, 1000, 0)).is_ok()
    });
    arena.finish("more clients than allowed");
}

#[test]
fn nodes_reach_each_other_however_many_clients_there_are() {
    let mut nodes = Nodes::start(3, &["--connections-max", "1", "--metrics", "127.0.0.1:0"]);
    // One client for each node uses up the limit. More connections that say nothing then find no
    // room.
    let mut clients: Vec<RawClient> = nodes.all.iter().map(Broker::client).collect();
    let metadata = MetadataRequest::default().with_topics(None);
    for client in &mut clients {
        assert!(client.try_call(METADATA, &metadata).is_ok());
    }
    let silent = nodes.all.iter().map(Broker::client);
    let _silent: Vec<RawClient> = silent.collect();
    // The restarted node connects to both others, and neither of them connects to it.
    nodes.all[0].kill_and_restart();
    wait_until("all nodes are connected", PATIENCE, || {
        let connected = |node| Scrape::of(node).sum("hutong_peers_connected", &[]);
        nodes.all.iter().all(|node| connected(node) == 2.0)
    });
    for (node, client) in nodes.all.iter().zip(&mut clients).skip(1) {
        assert!(client.try_call(METADATA, &metadata).is_ok(), "it was there before");
        let refused = node.client().try_call(METADATA, &metadata);
        assert!(refused.is_err(), "a second client");
    }
}

#[test]
fn readers_that_never_read_are_owed_no_more_than_a_bounded_amount() {
    let arena = Arena::new(&[]);
    let mut client = arena.broker.with_topic("big", 1, &[]);
    // More records than the cache holds, so that some are read from disk and others from memory.
    client.append("big", 0..120, 512 << 10);
    let greedy = |correlation_id, offset| {
        frame_of(FETCH, correlation_id, &fetch("big", 0, offset, 64 << 20, 0))
    };
    let mut readers: Vec<RawClient> = (0..60).map(|_| arena.client()).collect();
    for (number, reader) in readers.iter_mut().enumerate() {
        reader.stream.set_nonblocking(true).unwrap();
        let mut requests = Vec::new();
        for round in 0..3000 {
            let offset = (number as i64 * 7 + i64::from(round)) % 120;
            requests.extend_from_slice(&greedy(round, offset));
        }
        // The broker may stop reading before all requests are sent.
        reader.send(&requests);
    }
    // More records are written meanwhile, so that those which the readers asked for leave the
    // cache.
    for _ in 0..120 {
        assert_eq!(client.produce("big", 0, one_record(1 << 20 >> 1)).0, 0);
        arena.check_memory();
    }
    println!("60 readers that never read: {} MB resident", arena.check_memory() >> 20);
    arena.check_served();
    drop(readers);
    arena.finish("readers that never read");
}

#[test]
fn ten_thousand_produce_requests_and_a_closed_connection_leave_nothing_behind() {
    let arena = Arena::new(&[]);
    let mut client = arena.broker.with_topic("pipelined", 1, &[]);
    for round in 0..5 {
        let mut hasty = arena.client();
        let mut requests = Vec::new();
        for number in 0..PIPELINED {
            let request = produce("pipelined", 0, -1, one_record(100));
            requests.extend_from_slice(&frame_of(PRODUCE, number, &request));
        }
        hasty.send(&requests);
        // Only in the last round the client waits for its responses, which must come in order.
        if round == 4 {
            for number in 0..PIPELINED {
                assert_eq!(hasty.produced(number).error_code, 0);
            }
        }
    }
    let end = client.offset("pipelined", 0, -1);
    println!("5 times {PIPELINED} requests pipelined: {end} records appended");
    assert!(end >= i64::from(PIPELINED) && end <= i64::from(PIPELINED) * 5);
    arena.finish("pipelined requests");
}

/// The heartbeat of a member of the new protocol. It joins with epoch 0 and leaves with -1.
fn heartbeat(name: &'static str, member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(name.into()))
        .with_member_id(StrBytes::from_string(member.to_string()))
        .with_member_epoch(epoch);
    if epoch != 0 {
        return request;
    }
    request
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic_name("shared")]))
        .with_topic_partitions(Some(Vec::new()))
}

/// Sends a heartbeat for each member, spread over the connections. Returns the error codes.
fn beat_all(clients: &mut [RawClient], members: &[String], epoch: i32) -> Vec<i16> {
    let shares = || members.chunks(members.len().div_ceil(CONNECTIONS));
    for (client, members) in clients.iter_mut().zip(shares()) {
        let beats = members.iter().map(|member| heartbeat("restless", member, epoch));
        let frames = beats.flat_map(|beat| frame_of(HEARTBEAT, 1, &beat));
        client.send(&frames.collect::<Vec<u8>>());
    }
    let answers = clients.iter_mut().zip(shares()).flat_map(|(client, members)| {
        members.iter().map(|_| client.try_receive::<ConsumerGroupHeartbeatRequest>(HEARTBEAT, 1))
    });
    answers.map(|answer| answer.unwrap().error_code).collect()
}

#[test]
fn ten_thousand_members_that_come_and_go_harm_no_other_group() {
    // No session may end during the test, however slow the machine is.
    let arena = Arena::new(&["--set", "group.consumer.session.timeout.ms=1800000"]);
    let mut neighbour = arena.client();
    neighbour.create_topic("shared", 100, &[]);
    assert_eq!(neighbour.call(HEARTBEAT, &heartbeat("quiet", "one", 0)).error_code, 0);
    let mut clients: Vec<RawClient> = (0..CONNECTIONS).map(|_| arena.client()).collect();
    // Half of the members leave the group. The others vanish, and come back under other names. So
    // in the second round there are more members than a group may have.
    for (round, refused) in [(0, 0), (1, CROWD / 2)] {
        let mut members: Vec<String> = (0..CROWD).map(|n| format!("{round}-{n}")).collect();
        let mut errors = beat_all(&mut clients, &members, 0);
        errors.retain(|code| *code != 0);
        assert_eq!(errors, vec![ErrorCode::GROUP_MAX_SIZE_REACHED.code(); refused]);
        members.truncate(CROWD / 2);
        beat_all(&mut clients, &members, -1);
        let beat = neighbour.call(HEARTBEAT, &heartbeat("quiet", "one", 1));
        assert_eq!((beat.error_code, beat.member_epoch), (0, 1));
    }
    drop((clients, neighbour));
    arena.finish("members that come and go");
}

#[test]
fn ten_thousand_classic_members_that_join_and_vanish_hold_nobody_up_for_long() {
    let arena = Arena::new(&[]);
    raise_open_files();
    let join = join("restless", 6000, 10_000);
    for _ in 0..CROWD / WAVE {
        let mut wave: Vec<RawClient> = (0..WAVE).map(|_| arena.client()).collect();
        wave.iter_mut().for_each(|client| client.send(&frame_of(JOIN, 1, &join)));
    }
    // The members that vanished are removed when the broker notices that they are gone.
    let mut patient = arena.client();
    wait_until("a member is alone in the group", PATIENCE, || {
        let joined = patient.call(JOIN, &join);
        joined.error_code == 0 && joined.members.len() == 1
    });
    arena.finish("classic members that vanish");
}
