//! Tests listeners with TLS: traffic, wrong certificates on both sides, reloads, and strangers.

mod certificates;
mod from_guides;
mod one_port;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiVersionsRequest;
use nix::sys::signal::Signal;

use crate::broker::{Broker, Scratch, free_ports};
use crate::raw::{
    Answer, FETCH, PRODUCE, RawClient, batch_of, fetch, frame_of, one_record, produce,
};
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{PATIENCE, wait_until};
use certificates::write;
use hutong_node::os::host::raise_open_files;
use hutong_protocol::limits::{UNAUTHENTICATED_FRAME_BYTES_MAX, UNAUTHENTICATED_MAX};
use hutong_tls::client::{ClientSettings, ClientStream, ClientTls, is_tls_record};

pub use certificates::{Ca, Issued};

/// The flags for one listener with TLS.
pub fn ssl_flags(own: &Issued) -> Vec<&str> {
    let files = ["--ssl-certificate", &own.certificate, "--ssl-key", &own.key];
    [&["--listeners", "SSL://127.0.0.1:{port}"], &files[..]].concat()
}

fn start(own: &Issued, more: &[&str]) -> Broker {
    Broker::small(1, &[&ssl_flags(own), more].concat())
}

/// Connects, and waits for a first answer. Only that shows whether the broker takes the client.
pub fn connect(broker: &Broker, tls: &ClientTls) -> anyhow::Result<RawClient<ClientStream>> {
    let mut stream = ClientStream::connect("127.0.0.1", broker.port(), Some(tls), PATIENCE)?;
    stream.write_all(&frame_of(0, 0, &ApiVersionsRequest::default()))?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize])?;
    Ok(RawClient::over(stream))
}

#[track_caller]
pub fn assert_refused<T>(result: anyhow::Result<T>, words: &str) {
    let said = format!("{:#}", result.err().expect("it is refused"));
    assert!(said.contains(words), "{said}");
}

/// Checks that a node with these flags doesn't start, and says these words.
pub fn assert_no_start(flags: &[&str], words: &str) {
    let mut broker = Broker::member(0, &[free_ports(1)]).with_flags(flags);
    broker.spawn();
    wait_until("it ends", PATIENCE, || broker.ended().is_some());
    assert_eq!(broker.ended().unwrap().code(), Some(2));
    broker.kill();
    assert!(broker.said().contains(words), "{words}");
}

#[test]
fn frames_of_all_sizes_pass_in_both_directions() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let broker = start(&ca.below("between").issue("node"), &[]);
    let tls = ca.client(None);
    let mut client = connect(&broker, &tls).unwrap();
    client.create_topic("t", 1, &[]);
    // All requests leave together, so frames and records end at different places.
    let sizes = [1, 900_000, 16_300, 70_000, 5, 16_384, 300_000, 65_400, 1_000_000, 40].repeat(4);
    let value = |size: &usize| (0..*size).map(|at| (at % 251) as u8).collect::<Vec<u8>>();
    let batches: Vec<Vec<u8>> = sizes.iter().map(|size| batch_of(&value(size))).collect();
    let request = |(id, batch)| frame_of(PRODUCE, id, &produce("t", 0, -1, batch));
    client.send(&(0..).zip(batches.clone()).map(request).collect::<Vec<_>>().concat());
    for id in 0..batches.len() as i32 {
        assert_eq!(client.produced(id).base_offset, i64::from(id));
    }

    // The responses are more than the sockets hold, so the broker has to wait within a record.
    let mut reader = connect(&broker, &tls).unwrap();
    assert!(reader.stream.is_resumed() && !client.stream.is_resumed());
    for id in 0..batches.len() as i32 {
        reader.send(&frame_of(FETCH, id, &fetch("t", 0, id.into(), 1 << 20, 0)));
    }
    assert_eq!(client.produce("t", 0, one_record(1)).0, 0);
    for (id, batch) in (0..).zip(&batches) {
        // The first bytes have the offset and the leader's epoch.
        assert!(reader.fetched(id)[16..batch.len()] == batch[16..], "batch {id}");
    }

    // A record that doesn't open ends only its own connection.
    reader.stream.socket().write_all(&[&[0x17, 3, 3, 0, 32][..], &[7; 32]].concat()).unwrap();
    assert_refused(reader.stream.read(&mut [0]).map_err(Into::into), "BadRecordMac");
    assert_eq!(client.produce("t", 0, one_record(1)).0, 0);
}

#[test]
fn both_sides_are_told_when_tls_meets_plain_text() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let secured = start(&ca.issue("node"), &[]);
    let mut client = secured.client();
    let mut answer = Vec::new();
    client.send(&frame_of(0, 0, &ApiVersionsRequest::default()));
    client.stream.read_to_end(&mut answer).unwrap();
    assert!(is_tls_record(&answer), "{answer:?}");
    secured.wait_for_line(
        "listener SSL (SSL) closed a connection of 127.0.0.1: it speaks plain",
        PATIENCE,
    );

    let plain = Broker::small(1, &[]);
    assert_refused(connect(&plain, &ca.client(None)), "does that listener expect plain text?");
    plain.wait_for_line("(PLAINTEXT) closed a connection of 127.0.0.1: it speaks TLS", PATIENCE);
}

#[test]
fn a_client_needs_a_valid_certificate_that_the_rules_give_a_name() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let other = Ca::new(&dir.path, "other");
    let flags = ["--ssl-ca", ca.path(), "--ssl-client-auth", "required", "--audit-log", "stderr"];
    let rules = ["--ssl-principal-mapping-rules", "RULE:^CN=app-(.*)$/$1/U"];
    let mut broker = start(&ca.issue("node"), &[&flags[..], &rules].concat());
    let wrong = [
        (ca.issue_for("app-old", &["old"], -1), "has expired"),
        (other.issue("app-foreign"), "doesn't trust the CA"),
        (ca.issue("unmapped"), "refuses this side's certificate"),
        (ca.issue("app-anonymous"), "refuses this side's certificate"),
    ];
    let refuses_all = |broker: &Broker| {
        for (own, words) in &wrong {
            assert_refused(connect(broker, &ca.client(Some(own))), words);
        }
    };
    refuses_all(&broker);
    broker.wait_for_line("of 127.0.0.1: its certificate expired at", PATIENCE);
    assert_refused(connect(&broker, &ca.client(None)), "requires a client certificate");
    let alice = ca.client(Some(&ca.issue("app-alice")));
    connect(&broker, &alice).unwrap().create_topic("t", 1, &[]);
    broker.wait_for_line("User:ALICE", PATIENCE);
    assert!(!connect(&broker, &alice).unwrap().stream.is_resumed());

    broker.kill();
    broker.set_flag("--ssl-client-auth", "requested");
    broker.restart();
    refuses_all(&broker);
    connect(&broker, &ca.client(None)).unwrap();
}

#[test]
fn certificates_are_swapped_while_the_node_runs() {
    let dir = Scratch::new();
    let old = Ca::new(&dir.path, "old");
    let new = Ca::new(&dir.path, "new");
    let own = old.issue_for("node", &["127.0.0.1"], -1);
    let broker = start(&own, &[]);
    let reload = |words| {
        broker.signal(Signal::SIGHUP);
        broker.wait_for_line(words, PATIENCE);
    };
    broker.wait_for_line("node.crt expired at", PATIENCE);
    assert_refused(connect(&broker, &old.client(None)), "its certificate expired at");

    // This change is found without a signal.
    old.issue_for("node", &["elsewhere.example"], 3);
    broker.wait_for_line("node.crt expires at", PATIENCE);
    assert_refused(connect(&broker, &old.client(None)), "but for [elsewhere.example]");
    let any_host = |ca: &Ca| {
        ClientTls::new(&ClientSettings { skips_host_check: true, ..ca.settings(None) }).unwrap()
    };
    assert_refused(connect(&broker, &any_host(&new)), "isn't signed by a CA that is trusted");
    let with_ticket = any_host(&old);
    let mut stays = connect(&broker, &with_ticket).unwrap();

    fs::copy(new.issue("next").certificate, &own.certificate).unwrap();
    reload("keeps the old certificates: the key in");
    new.issue_for("node", &["127.0.0.1"], -1);
    reload("node.crt is only valid from");
    connect(&broker, &any_host(&old)).unwrap();

    new.issue("node");
    broker.signal(Signal::SIGHUP);
    wait_until("it has the new one", PATIENCE, || connect(&broker, &new.client(None)).is_ok());
    assert_refused(connect(&broker, &with_ticket), "isn't signed by a CA that is trusted");
    stays.create_topic("t", 1, &[]);
}

#[test]
fn files_are_read_in_any_text_form_and_other_formats_are_explained() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let own = ca.issue("node");
    let [chain, key] = [&own.certificate, &own.key].map(|it| fs::read_to_string(it).unwrap());
    for (bytes, words) in [
        (&b"\xfe\xed\xfe\xed\0\0\0\x02"[..], "keytool -importkeystore"),
        (b"\x30\x82\x04\x10\x02\x01\x03\x30", "is a PKCS12 store"),
        (b"\x30\x81\x87\x02\x01\x00", "is in DER"),
        (key.replace("PRIVATE", "ENCRYPTED PRIVATE").as_bytes(), "is encrypted"),
        (&key.as_bytes()[..100], "cut or damaged"),
        (chain.as_bytes(), "has no private key"),
        (&fs::read(ca.issue("other").key).unwrap(), "doesn't fit"),
    ] {
        let key = write(&dir.path, "wrong", bytes);
        assert_no_start(&ssl_flags(&Issued { certificate: own.certificate.clone(), key }), words);
    }
    let text =
        format!("\u{feff}Notes\r\n{}{}", key.replace('\n', " "), chain.replace('\n', "\r\n"));
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let both = write(&dir.path, "both.pem", utf16);
    let broker = start(&Issued { certificate: both.clone(), key: both }, &[]);
    connect(&broker, &ca.client(None)).unwrap();
}

#[test]
fn silent_strangers_make_room_for_clients() {
    raise_open_files();
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let broker = start(&ca.issue("node"), &[]);
    let mut known = connect(&broker, &ca.client(None)).unwrap();
    let mut oldest = broker.client();
    let _crowd: Vec<TcpStream> =
        (0..UNAUTHENTICATED_MAX).map(|_| TcpStream::connect(broker.address()).unwrap()).collect();
    assert_eq!(oldest.answer(), Answer::Closed);
    broker.wait_for_line("connections are in their handshake or login", PATIENCE);
    connect(&broker, &ca.client(None)).unwrap();
    known.create_topic("t", 1, &[]);
}

#[test]
#[ignore = "waits for 10 s"]
fn a_handshake_has_ten_seconds_however_busy_the_client_is() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let broker = start(&ca.issue("node"), &METRICS);
    let mut known = connect(&broker, &ca.client(None)).unwrap();
    let began = Instant::now();
    let [mut silent, mut slow] = [(); 2].map(|()| broker.client());
    // This announces a record of 16 KiB, which never gets complete.
    slow.send(&[0x16, 3, 1, 0x40, 0]);
    wait_until("the slow one is closed", PATIENCE, || {
        std::thread::sleep(Duration::from_millis(100));
        slow.stream.write_all(&[0]).is_err()
    });
    assert!(began.elapsed() >= Duration::from_secs(10));
    assert_eq!(silent.answer(), Answer::Closed);
    assert_eq!(Scrape::of(&broker).sum("hutong_connections_timed_out_total", &[]), 2.0);
    known.create_topic("t", 1, &[]);
}

#[test]
fn large_frames_need_a_login_where_the_listener_has_one() {
    let dir = Scratch::new();
    let ca = Ca::new(&dir.path, "ca");
    let password = write(&dir.path, "password", "a long password");
    let sasl = ["--listener-security-protocol-map", "SSL:SASL_SSL"];
    let user = ["--bootstrap-user", "admin", "--bootstrap-password-file", &password];
    let broker = start(&ca.issue("node"), &[&sasl[..], &user].concat());
    let mut stranger = connect(&broker, &ca.client(None)).unwrap();
    stranger.send(&(UNAUTHENTICATED_FRAME_BYTES_MAX as u32 + 1).to_be_bytes());
    assert_eq!(stranger.answer(), Answer::Closed);
    broker.wait_for_line("before its login, a frame of", PATIENCE);

    let properties = format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=admin\n\
         sasl.password=a long password\nssl.ca.location={}",
        ca.path()
    );
    let login = hutong_client::login::Login::from_properties(&properties).unwrap();
    let (stream, _) = login.connect(&broker.address().parse().unwrap(), PATIENCE).unwrap();
    let mut client = RawClient::over(stream);
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, one_record(4 * UNAUTHENTICATED_FRAME_BYTES_MAX)), (0, 0));
}
