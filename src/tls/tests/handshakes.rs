//! The steps of a handshake, and the way from it to a session.

use rustls::crypto::aws_lc_rs::kx_group::{SECP384R1, X25519};

use super::*;
use hutong_protocol::limits::{TLS_FIRST_MESSAGE_BYTES_MAX, TLS_MESSAGE_BYTES_MAX};

/// Does a whole handshake. Returns for each step whether it was nearly done before it.
fn cheap_steps(
    suite: SupportedCipherSuite,
    lacks_key_exchange: bool,
    asks_for_certificates: bool,
) -> Vec<bool> {
    let kx_groups = vec![if lacks_key_exchange { SECP384R1 } else { X25519 }];
    let configs = Configs::new(offering(suite), CryptoProvider { kx_groups, ..offering(suite) });
    let mut client = configs.own_client();
    let mut server = configs.own_server(asks_for_certificates);
    let mut steps = Vec::new();
    let mut reply = Vec::new();
    while steps.len() < 5 {
        let mut wire = Vec::new();
        client.step(&std::mem::take(&mut reply), &mut wire).unwrap();
        steps.push(server.is_nearly_done());
        if server.step(&wire, &mut reply).unwrap().is_some() {
            break;
        }
    }
    steps
}

#[test]
fn only_a_step_without_public_keys_is_left_to_the_shard() {
    let [tls13, tls12] = both_versions();
    assert_eq!(cheap_steps(tls13, false, false), [false, true]);
    assert_eq!(cheap_steps(tls13, true, false), [false, false, true]);
    assert_eq!(cheap_steps(tls13, false, true), [false, false]);
    assert_eq!(cheap_steps(tls12, false, false), [false, false]);
}

#[test]
fn data_right_behind_the_handshake_is_read_first() {
    let configs = Configs::of(both_versions()[0]);
    for bytes in [1, 20_000, 200_000] {
        let (mut session, mut other) = configs.connect(true, usize::MAX, &pattern(bytes));
        let expected = [pattern(bytes), b"later".to_vec()].concat();
        assert!(receive(&mut session, &other.send(b"later")) == (expected, ReadEnd::Waits));
    }
}

#[test]
fn messages_and_tickets_may_come_in_tiny_records_and_byte_by_byte() {
    for (suite, is_server) in
        both_versions().into_iter().flat_map(|suite| [(suite, true), (suite, false)])
    {
        let mut configs = Configs::of(suite);
        configs.client.max_fragment_size = Some(32);
        configs.server.max_fragment_size = Some(32);
        for resumes in [false, true] {
            let (mut session, mut other) = configs.connect(is_server, 1, &[]);
            assert_eq!(session.is_resumed(), resumes, "{suite:?}");
            assert_eq!(other.receive(&send(&mut session, b"ping")).unwrap(), b"ping");
            assert_eq!(
                receive(&mut session, &other.send(b"pong")),
                (b"pong".into(), ReadEnd::Waits)
            );
        }
    }
}

#[test]
fn a_message_without_an_end_is_refused() {
    let configs = Configs::of(both_versions()[1]);
    // The message is as long as rustls allows, but each byte comes in a record of its own.
    let message = |kind: u8| [kind, 0, 0xff, 0xff].into_iter().chain(std::iter::repeat(0));
    let taken = |mut server: Handshake, kind| {
        let records = message(kind).take(60_000).map(|byte| [0x16, 3, 3, 0, 1, byte]);
        records.take_while(|record| server.step(record, &mut Vec::new()).is_ok()).count()
    };
    assert_eq!(taken(configs.own_server(false), 1), TLS_FIRST_MESSAGE_BYTES_MAX / 6);
    let mut server = configs.own_server(false);
    server.step(&configs.other_client().send(&[]), &mut Vec::new()).unwrap();
    assert_eq!(taken(server, 16), TLS_MESSAGE_BYTES_MAX / 6);
}

/// rustls tries each skipped record again with every further one, on the shard's thread.
#[test]
fn few_records_are_skipped_as_early_data() {
    let mut configs = Configs::of(both_versions()[0]);
    configs.client.enable_early_data = true;
    for (bytes, most) in [(0, 0), (1, 200), (17, 50)] {
        // Only a ticket of a server that takes early data makes rustls's client announce it.
        configs.server.max_early_data_size = 1000;
        configs.connect(true, 1000, &[]);
        configs.server.max_early_data_size = 0;
        let mut client = configs.other_client();
        let mut server = configs.own_server(false);
        server.step(&client.send(&[]), &mut Vec::new()).unwrap();
        let record = [vec![23, 3, 3, 0, bytes], vec![0; bytes.into()]].concat();
        let skipped = (0..1000).take_while(|_| server.step(&record, &mut Vec::new()).is_ok());
        let skipped = skipped.count();
        assert!((most / 2..=most).contains(&skipped), "{skipped} records of {bytes} bytes");
    }
}

#[test]
fn a_refused_client_gets_an_alert() {
    let [tls13, tls12] = both_versions();
    let configs = Configs::new(offering(tls13), offering(tls12));
    let mut client = configs.other_client();
    let mut reply = Vec::new();
    let error = configs.own_server(false).step(&client.send(&[]), &mut reply).unwrap_err();
    assert!(error.to_string().contains("it must offer TLS 1.2 or 1.3"), "{error}");
    assert!(matches!(client.receive(&reply), Err(rustls::Error::AlertReceived(_))));
}
