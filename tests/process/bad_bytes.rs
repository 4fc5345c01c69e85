//! Tests bytes that are no frames, frames that are no requests, and counts that can't be true.

use std::net::Shutdown;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::Decodable;

use crate::broker::Broker;
use crate::bystander::Arena;
use crate::raw::{Answer, PRODUCE, RawClient, frame_around, frame_of, one_record, produce};
use hutong_protocol::kafka::api::{API_VERSIONS_KEY, APIS};
use hutong_protocol::limits::FRAME_BYTES_MAX;
use hutong_testkit::Dice;

/// From one to `len_max` random bytes.
fn noise(dice: &mut Dice, len_max: usize) -> Vec<u8> {
    (0..=dice.roll(len_max)).map(|_| dice.roll(256) as u8).collect()
}

/// Sends bytes and then closes its side, since the broker waits for the rest of what looks like the
/// start of a long frame.
fn send_all(arena: &Arena, bytes: &[u8]) -> RawClient {
    let mut client = arena.client();
    client.send(bytes);
    let _ = client.stream.shutdown(Shutdown::Write);
    client
}

/// Sends bytes after which the connection must be closed.
fn must_close(arena: &Arena, what: &str, bytes: &[u8]) {
    let mut client = arena.client();
    client.send(bytes);
    assert_eq!(client.answer(), Answer::Closed, "{what}");
}

#[test]
fn bytes_that_are_no_frames_close_the_connection() {
    let arena = Arena::new(&[]);
    for length in [i32::MAX, 0x4000_0000, FRAME_BYTES_MAX as i32 + 1, 0, -1, i32::MIN] {
        must_close(&arena, &format!("length {length}"), &length.to_be_bytes());
    }
    must_close(&arena, "HTTP", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    must_close(&arena, "TLS", &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3, 0, 0, 0, 0, 0]);
    // The noise is the same in every run.
    let dice = &mut Dice(1);
    for round in 0..300 {
        assert_eq!(send_all(&arena, &noise(dice, 5000)).answer(), Answer::Closed, "noise {round}");
    }
    // Now the noise comes in frames: the length is right, the rest isn't.
    for round in 0..300 {
        let body = noise(dice, 300);
        let frame = [&(body.len() as u32).to_be_bytes()[..], &body].concat();
        assert_eq!(send_all(&arena, &frame).answer(), Answer::Closed, "framed noise {round}");
    }
    arena.finish("bytes that are no frames");
}

#[test]
fn frames_cut_off_or_begun_or_in_single_bytes_cost_the_others_nothing() {
    let arena = Arena::new(&[]);
    let request = frame_of(PRODUCE, 1, &produce("bystander", 7, -1, one_record(3000)));
    for cut in [1, 3, 4, 5, 8, 20, 100, request.len() - 1] {
        let mut client = arena.client();
        client.send(&request[..cut]);
        drop(client);
    }
    // Hundreds of clients announce the largest frame there is, send half a request, and fall
    // silent.
    let announced = (FRAME_BYTES_MAX as u32).to_be_bytes();
    let silent: Vec<RawClient> = (0..300)
        .map(|_| {
            let mut client = arena.client();
            client.send(&[&announced[..], &request[4..]].concat());
            client
        })
        .collect();
    // A client that sends one byte at a time is slow, but makes no mistake.
    let mut client = arena.client();
    for byte in &request[..] {
        client.send(&[*byte]);
    }
    // 3 is UNKNOWN_TOPIC_OR_PARTITION: there is no partition 7.
    assert_eq!(client.produced(1).error_code, 3);
    arena.check_memory();
    arena.check_served();
    let mut large = arena.client();
    let began = Instant::now();
    let answer = large.produce("bystander", 7, one_record(100_000));
    println!("a large frame beside {} begun: {:?}", silent.len(), began.elapsed());
    assert_eq!(answer.0, 3);
    drop(silent);
    arena.finish("frames cut off or begun");
}

#[test]
fn what_is_half_sent_is_not_waited_for_forever() {
    let arena = Arena::around(Broker::small(1, &[]).with_timings("half-frame=1000"));
    let mut client = arena.client();
    client.stream.set_read_timeout(Some(Duration::from_secs(50))).unwrap();
    client.send(&[0, 0, 1, 0, 1, 2, 3]);
    assert_eq!(client.answer(), Answer::Closed);
    arena.finish("half a frame");
}

#[test]
fn unknown_apis_and_versions_are_closed_and_api_versions_is_answered() {
    let arena = Arena::new(&[]);
    for key in [-1, 127, 128, 1000, i16::MAX, i16::MIN] {
        must_close(&arena, &format!("API {key}"), &frame_around(key, 0, false, &[0; 20]));
    }
    for api in APIS.iter().filter(|api| api.key != API_VERSIONS_KEY) {
        for version in [-1, api.accepted_min - 1, api.max + 1, i16::MAX] {
            let what = format!("{} v{version}", api.name);
            must_close(&arena, &what, &frame_around(api.key, version, true, &[0; 20]));
        }
    }
    for version in [5, 99, i16::MAX] {
        let mut client = arena.client();
        client.send(&frame_around(API_VERSIONS_KEY, version, true, &[0; 3]));
        let Answer::Frame(mut frame) = client.answer() else { panic!("ApiVersions v{version}") };
        assert_eq!(frame.split_to(4)[..], 7i32.to_be_bytes(), "no tagged fields in its header");
        let response = ApiVersionsResponse::decode(&mut frame, 0).unwrap();
        assert!(frame.is_empty(), "a body of version 0");
        assert_eq!(response.error_code, 35);
        assert!(response.api_keys.iter().any(|api| api.api_key == API_VERSIONS_KEY));
        // The connection stays open.
        assert_eq!(client.call(2, &ApiVersionsRequest::default()).error_code, 0);
    }
    arena.finish("unknown APIs and versions");
}

#[test]
fn counts_of_two_thousand_million_allocate_nothing() {
    let arena = Arena::new(&[]);
    // The `kafka-protocol` crate crashed on this request.
    let known = [0, 0xff, 0xff, 0, 0, 3, 0xe8, 0xff, 0xff, 0xff, 0xff, 7];
    must_close(&arena, "Produce v9", &frame_around(0, 9, true, &known));
    for api in APIS {
        for version in api.accepted_min..=api.max {
            let flexible = version >= api.flexible_from;
            // Each request has its counts at other places, so the huge count is tried at every
            // place.
            for before in 0..28 {
                let mut body = vec![0; before];
                let count: &[u8] =
                    if flexible { &[0xff, 0xff, 0xff, 0xff, 7] } else { &[0x7f, 0xff, 0xff, 0xff] };
                body.extend_from_slice(count);
                body.extend_from_slice(&[0; 8]);
                let mut client = send_all(&arena, &frame_around(api.key, version, flexible, &body));
                // Some of these are valid requests and get a response. In the end the connection is
                // closed in any case.
                while matches!(client.answer(), Answer::Frame(_)) {}
            }
        }
    }
    arena.finish("counts of 2^31-1");
}
