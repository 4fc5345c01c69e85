//! Records after the handshake: data, new keys, the end, and everything that must be refused.

use proptest::collection::vec;
use proptest::sample::select;
use rustls::ContentType::{self, Alert, ApplicationData, ChangeCipherSpec, Handshake};
use rustls::crypto::cipher::OutboundPlainMessage;
use rustls::{
    AlertDescription, CipherSuiteCommon, ConnectionTrafficSecrets, Error, ProtocolVersion,
    Tls12CipherSuite, Tls13CipherSuite,
};

use super::super::records::{RECORD_BYTES_MAX, whole_record};
use super::{
    Configs, ErrorKind, IoSlice, Read, ReadEnd, SupportedCipherSuite, Write, both_versions, io,
    pattern, receive, receive_in, send, suites,
};
use hutong_protocol::limits::{
    TLS_DATA_BYTES_PER_KEY_MIN, TLS_KEY_UPDATES_IN_A_READ_MAX, TLS_SENT_BYTES_PER_KEY_MAX,
};

fn records(mut wire: &[u8]) -> Vec<&[u8]> {
    std::iter::from_fn(|| wire.split_off(..whole_record(wire).unwrap()?)).collect()
}

#[test]
fn data_passes_with_each_suite_however_it_is_cut() {
    let sizes = [1, 16_383, 16_384, 16_385, 5, 70_000];
    for (suite, is_server) in suites().into_iter().flat_map(|suite| [(suite, true), (suite, false)])
    {
        let (mut session, mut other) = Configs::of(suite).connect(is_server, 1000, &[]);
        for piece in [3, 1460, 16_406, 1 << 20] {
            for room in [7, RECORD_BYTES_MAX - 1, RECORD_BYTES_MAX, 256 << 10] {
                assert_eq!(other.receive(&send(&mut session, &pattern(room))), Ok(pattern(room)));
                let sizes = &sizes[..if piece < 10 { 2 } else { sizes.len() }];
                let wire: Vec<u8> =
                    sizes.iter().flat_map(|size| other.send(&pattern(*size))).collect();
                let expected =
                    (sizes.iter().flat_map(|size| pattern(*size)).collect(), ReadEnd::Waits);
                let read = receive_in(&mut session, &wire, piece, room);
                assert!(read == expected, "{suite:?}, {piece} bytes at a time into {room}");
            }
        }
    }
}

/// Takes some bytes, and is full at every other attempt.
struct NarrowSocket(Vec<u8>, bool);

impl Write for NarrowSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1 = !self.1;
        if self.1 {
            self.0.write(&bytes[..bytes.len().min(7000)])
        } else {
            Err(ErrorKind::WouldBlock.into())
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn short_pieces_are_joined_into_records_which_wait_for_the_socket() {
    let (mut session, mut other) = Configs::of(both_versions()[0]).connect(true, 1000, &[]);
    let plain = pattern(300_000);
    let mut socket = NarrowSocket(Vec::new(), false);
    let taken = session.write(&plain.chunks(1234).map(IoSlice::new).collect::<Vec<_>>()).unwrap();
    let sealed = session.unsent();
    while session.send(&mut socket).is_err() {
        assert_eq!(session.unsent(), sealed - socket.0.len());
    }
    assert_eq!((taken, records(&socket.0).len(), session.unsent()), (256 << 10, 16, 0));
    assert!(other.receive(&socket.0).unwrap() == plain[..taken]);
}

/// With less in each turn, a consumer of hutong-load would fall behind its own producers.
#[test]
fn one_read_takes_a_large_response_whole() {
    let (mut session, mut other) = Configs::of(both_versions()[0]).connect(false, 1000, &[]);
    let plain = pattern(1 << 20);
    let mut into = vec![0; 2 << 20];
    let wire = other.send(&plain);
    let mut socket = &wire[..];
    let read = session.read(&mut into, |room| socket.read(room)).unwrap();
    assert!(into[..read] == plain);
}

#[test]
fn the_other_side_may_change_its_key_and_ask_for_a_new_one() {
    for is_server in [true, false] {
        let (mut session, mut other) = Configs::of(both_versions()[0]).connect(is_server, 99, &[]);
        for _ in 0..2 * TLS_KEY_UPDATES_IN_A_READ_MAX {
            other.0.refresh_traffic_keys().unwrap();
            assert_eq!(
                receive(&mut session, &other.send(b"ping")),
                (b"ping".into(), ReadEnd::Waits)
            );
            for expected in [2, 1] {
                let wire = send(&mut session, b"pong");
                assert_eq!(records(&wire).len(), expected);
                assert_eq!(other.receive(&wire).unwrap(), b"pong");
            }
        }
    }
}

#[test]
fn a_side_that_asks_for_keys_and_never_reads_is_owed_one_answer() {
    let (mut session, mut other) = Configs::of(both_versions()[0]).connect(true, 1000, &[]);
    for _ in 0..1000 {
        other.0.refresh_traffic_keys().unwrap();
        assert_eq!(receive(&mut session, &other.send(b"ping")), (b"ping".into(), ReadEnd::Waits));
    }
    assert_eq!(records(&send(&mut session, b"pong")).len(), 2);
}

#[test]
fn both_sides_change_their_keys_long_before_java_would_ask() {
    const { assert!(TLS_SENT_BYTES_PER_KEY_MAX <= (128 << 30) / 4) };
    for (suite, is_server) in suites().into_iter().flat_map(|suite| [(suite, true), (suite, false)])
    {
        let (mut session, mut other) = Configs::of(suite).connect(is_server, 1000, &[]);
        session.key_bytes_max = 1000;
        let wire: Vec<u8> = (0..35).flat_map(|_| send(&mut session, &[7; 100])).collect();
        let updates = (0..).zip(records(&wire)).filter(|(_, record)| record.len() < 100);
        // TLS 1.2 can't change keys, and goes on with the one it has.
        let expected: &[i32] = if suite.tls13().is_some() { &[10, 21, 32] } else { &[] };
        assert_eq!(updates.map(|(at, _)| at).collect::<Vec<_>>(), expected, "{suite:?}");
        assert_eq!(other.receive(&wire).unwrap(), [7; 3500]);
        assert_eq!(receive(&mut session, &other.send(b"pong")), (b"pong".into(), ReadEnd::Waits));
    }
}

#[test]
fn one_read_brings_few_new_keys_unless_they_are_used() {
    let few = TLS_KEY_UPDATES_IN_A_READ_MAX;
    let enough = TLS_DATA_BYTES_PER_KEY_MIN;
    for (keys, bytes, is_taken) in [(few, 1, true), (few + 1, 1, false), (200, enough, true)] {
        let (mut session, mut other) = Configs::of(both_versions()[0]).connect(true, 1000, &[]);
        let with_new_key = |_| {
            other.0.refresh_traffic_keys().unwrap();
            other.send(&pattern(bytes))
        };
        let wire: Vec<u8> = (0..keys).flat_map(with_new_key).collect();
        match receive_in(&mut session, &wire, 1 << 20, 1 << 20) {
            (plain, ReadEnd::Waits) => assert!(is_taken && plain.len() == keys * bytes),
            (_, end) => assert!(!is_taken && format!("{end:?}").contains("every few bytes")),
        }
    }
}

/// Returns a copy of a cipher suite whose keys may only encrypt ten records.
fn short_lived(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let common =
        |usual: &CipherSuiteCommon| CipherSuiteCommon { confidentiality_limit: 10, ..*usual };
    match suite {
        SupportedCipherSuite::Tls13(suite) => {
            (&*Box::leak(Box::new(Tls13CipherSuite { common: common(&suite.common), ..*suite })))
                .into()
        }
        SupportedCipherSuite::Tls12(suite) => {
            (&*Box::leak(Box::new(Tls12CipherSuite { common: common(&suite.common), ..*suite })))
                .into()
        }
    }
}

#[test]
fn a_key_seals_no_more_records_than_is_safe() {
    let [tls13, tls12] = both_versions().map(short_lived);
    let (mut session, mut other) = Configs::of(tls13).connect(false, 1000, &[]);
    let wire: Vec<u8> = (0..30).flat_map(|_| send(&mut session, &[7; 100])).collect();
    let updates = (0..).zip(records(&wire)).filter(|(_, record)| record.len() < 100);
    assert_eq!(updates.count(), 3);
    assert_eq!(other.receive(&wire).unwrap(), [7; 3000]);

    let (mut session, mut other) = Configs::of(tls12).connect(false, 1000, &[]);
    let error = (0..30).find_map(|_| session.write(&[IoSlice::new(&[7])]).err()).unwrap();
    assert!(error.to_string().contains("use TLS 1.3"), "{error}");
    assert!((8..10).contains(&other.receive(&send(&mut session, &[])).unwrap().len()));
    assert!(other.0.process_new_packets().unwrap().peer_has_closed());
}

#[test]
fn nothing_counts_behind_a_goodbye() {
    for suite in both_versions() {
        let (mut session, mut other) = Configs::of(suite).connect(true, 1000, &[]);
        let last = other.send(b"last");
        other.0.send_close_notify();
        let wire = [last, other.send(&[]), vec![0xff; 100]].concat();
        assert_eq!(receive(&mut session, &wire), (b"last".into(), ReadEnd::Closed));
        assert_eq!(other.receive(&send(&mut session, b"answer")).unwrap(), b"answer");
        (0..2).for_each(|_| session.close());
        assert_eq!(session.write(&[IoSlice::new(b"x")]).unwrap_err().kind(), ErrorKind::BrokenPipe);
        other.receive(&send(&mut session, &[])).unwrap();
        assert!(other.0.process_new_packets().unwrap().peer_has_closed());
    }
}

#[test]
fn no_changed_record_is_read_and_none_behind_it() {
    for suite in suites() {
        let configs = Configs::of(suite);
        // The minor version in the header means nothing (RFC 8446, 5.1).
        for at in (0..40).filter(|at| *at != 2) {
            let (mut session, mut other) = configs.connect(true, 1000, &[]);
            let mut wire = [other.send(&[1; 19]), other.send(&[2; 1000])].concat();
            wire[at] ^= 1;
            let (plain, end) = receive(&mut session, &wire);
            assert!(plain.is_empty() && matches!(end, ReadEnd::Mistake(_)), "byte {at}: {end:?}");
            assert_eq!(receive(&mut session, &other.send(b"more")), (Vec::new(), end));
            // rustls never sees a record of another type or version, so that gets no alert.
            let told = other.receive(&send(&mut session, &[]));
            assert!(at < 2 || matches!(told, Err(Error::AlertReceived(_))), "byte {at}");
        }
        for order in [&[1][..], &[0, 0], &[1, 0]] {
            let (mut session, mut other) = configs.connect(true, 1000, &[]);
            let sealed = [other.send(b"first"), other.send(b"second")];
            let wire: Vec<u8> = order.iter().flat_map(|at| sealed[*at].clone()).collect();
            assert!(matches!(receive(&mut session, &wire).1, ReadEnd::Mistake(_)), "{order:?}");
            let alert = Error::AlertReceived(AlertDescription::BadRecordMac);
            assert_eq!(other.receive(&send(&mut session, &[])), Err(alert));
        }
    }
}

#[test]
fn the_records_before_a_wrong_one_are_read_however_they_arrive() {
    for piece in [1, 1000] {
        let (mut session, mut other) = Configs::of(both_versions()[0]).connect(true, 1000, &[]);
        let good = other.send(b"good");
        let (plain, end) = receive_in(&mut session, &good.repeat(2), piece, 64 << 10);
        assert!(plain == b"good" && matches!(end, ReadEnd::Mistake(_)), "{plain:?} {end:?}");
    }
}

#[test]
fn a_record_too_short_for_its_nonce_and_tag_is_refused() {
    for suite in suites() {
        let configs = Configs::of(suite);
        for bytes in [0, 7, 8, 15, 16, 17, 23, 24] {
            let wire = [vec![23, 3, 3, 0, bytes], vec![0; bytes.into()]].concat();
            let (_, end) = receive(&mut configs.connect(true, 1000, &[]).0, &wire);
            assert!(
                matches!(&end, ReadEnd::Mistake(why) if why.contains("was changed")),
                "{end:?}"
            );
        }
    }
}

/// The type and the plain text.
type TlsRecord<'a> = (ContentType, &'a [u8]);

/// Sends a server these records of TLS 1.3, and then data. Returns its error, or the data and how
/// it ended.
fn outcome(records: &[TlsRecord<'_>]) -> String {
    let suite = rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
    let (mut session, other) = Configs::of(suite).connect(true, 1000, &[]);
    let (first, ConnectionTrafficSecrets::Aes128Gcm { key, iv }) =
        other.0.dangerous_extract_secrets().unwrap().tx
    else {
        panic!("the suite has another cipher");
    };
    let mut sealer = suite.tls13().unwrap().aead_alg.encrypter(key, iv);
    let all = [records, &[(ApplicationData, &b"data"[..])]].concat();
    let sealed = (first..).zip(all).flat_map(|(number, (typ, plain))| {
        let version = ProtocolVersion::TLSv1_2;
        let payload = plain.into();
        sealer.encrypt(OutboundPlainMessage { typ, version, payload }, number).unwrap().encode()
    });
    match receive(&mut session, &sealed.collect::<Vec<u8>>()) {
        (_, ReadEnd::Mistake(why)) => why,
        (plain, end) => format!("{} {end:?}", String::from_utf8_lossy(&plain)),
    }
}

#[test]
fn records_that_break_the_rules_end_the_connection() {
    let empty = [(ApplicationData, &[][..]); TLS_KEY_UPDATES_IN_A_READ_MAX + 1];
    let cases: &[(&[TlsRecord<'_>], &str)] = &[
        (&empty[1..], "data Waits"),
        (&empty, "TooManyEmptyFragments"),
        // Neither kind is too many for rustls.
        (&[&empty[1..], &[(Alert, &[1, 90][..])]].concat(), "every few bytes"),
        (&[(ApplicationData, &[1; (16 << 10) + 1])], "excess record size"),
        (&[(ApplicationData, &[1; 20_000])], "excess record size"),
        // Java says "user canceled" before it closes.
        (&[(Alert, &[1, 90]), (Alert, &[1, 0])], " Closed"),
        (&[(Alert, &[1, 90])], "data Waits"),
        (&[(Alert, &[2, 80])], "the alert InternalError"),
        (&[(ChangeCipherSpec, &[1])], "ChangeCipherSpec"),
        (&[(Handshake, &[24, 1, 0, 0])], "HandshakePayloadTooLarge"),
        // The update is whole, but the data still has the old key.
        (&[(Handshake, &[24, 0]), (Handshake, &[0, 1, 0])], "was changed on the way"),
    ];
    for (at, (records, words)) in cases.iter().enumerate() {
        let said = outcome(records);
        assert!(said.contains(words), "case {at}: {said}");
    }
}

#[test]
fn a_renegotiation_ends_the_connection() {
    let (mut session, _) = Configs::of(both_versions()[1]).connect(true, 1000, &[]);
    let (_, end) = receive(&mut session, &[22, 3, 3, 0, 1, 0]);
    assert!(format!("{end:?}").contains("if it renegotiates"), "{end:?}");
}

proptest::proptest! {
    /// Any stranger gets as far as sealing records of its choice.
    #[test]
    fn no_record_of_tls_itself_is_taken_for_data(
        records in vec((20..23_u8, vec(select(&[0_u8, 1, 2, 4, 24, 90][..]), 0..8)), 1..4),
    ) {
        let records: Vec<_> =
            records.iter().map(|(kind, bytes)| ((*kind).into(), &bytes[..])).collect();
        let said = outcome(&records);
        assert!(said == "data Waits" || !said.ends_with(" Waits"), "{said:?}");
    }
}
