//! Tests who can change what through the web UI, and the web UI's TLS.

use std::fs;
use std::io::{Read, Write};
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use serde_json::{Value, json};

use super::access::{secured, with_page};
use super::browser::{Browser, column, hutong};
use crate::broker::{Broker, Scratch};
use crate::console::{consume, run};
use crate::nodes::Nodes;
use crate::program::ask;
use crate::scrape::exchange;
use crate::tls::assert_no_start;
use crate::waiting::{PATIENCE, wait_until};
use hutong_tls::client::{ClientSettings, ClientStream, ClientTls};
use hutong_tls::pem::Pem;

#[test]
fn without_a_login_only_an_option_allows_changes() {
    let mut broker = Broker::small(1, &with_page(""));
    let (status, why) = Browser::at(&broker).insist("POST", "change/create-topic", "topic=t");
    assert!(status == 403 && why.contains("--page-changes"), "{status} {why}");

    broker.kill();
    broker.restart_with_flags(&with_page("--dev"));
    let browser = Browser::at(&broker);
    let at = &broker.address();
    assert_eq!(browser.status("change/create-topic?topic=t"), 404, "a link changes nothing");
    for (name, form, status) in [
        ("create-topic", "topic=t&partitions=2&settings=retention.ms=2d", 200),
        ("create-topic", "topic=t", 400),
        ("create-topic", "topic=u&settings=retention.ms=soon", 400),
        ("create-topic", "topic=u&settings=retension.ms=", 400),
        ("alter-topic", "topic=t&confirm=t", 400),
        ("alter-topic", "topic=t&confirm=t&settings=retension.ms=", 400),
        ("alter-topic", "topic=t&confirm=t&partitions=3&topicId=other", 404),
        ("alter-topic", "topic=t&confirm=t&partitions=3&settings=retention.ms=", 200),
        ("alter-topic", "topic=t&confirm=t&partitions=3&settings=retention.ms=7", 400),
        ("alter-topic", "topic=t&confirm=t&partitions=4&settings=retension.ms=7", 400),
        ("send-record", "topic=t&partition=2&key=k&value=a%0Ab&headers=x=1=2", 200),
        ("send-record", "topic=t&partition=2&tombstone=true", 200),
        ("send-record", "topic=missing&value=a", 404),
        ("send-record", "topic=t&partition=3&value=a", 400),
        ("send-record", "topic=t&partition=2", 400),
        ("reset-offsets", "group=g&confirm=g&offsets=t:0=0,1=0,2=2", 200),
        ("reset-offsets", "group=g&confirm=g&offsets=t:0=1,2=0", 400),
        ("reset-offsets", "group=g&confirm=g&to=earliest", 400),
        ("reset-offsets", "group=g&offsets=t:2=0", 400),
        ("delete-topic", "topic=t&confirm=u", 400),
    ] {
        assert_eq!(browser.change(name, form), status, "{name} {form}");
    }
    assert_eq!(consume(at, "t -p 2 --null - -f %k|%v|%h;"), "k|a\nb|x=1=2;-|-|;");
    let settings = &browser.get("settings?topic=t")["rows"];
    assert!(column(settings, "source").as_array().unwrap().iter().all(|it| it == "default"));
    let preview = &browser.get("reset?group=g&to=shift&at=-1")["rows"];
    assert_eq!(column(preview, "old"), json!([0, 0, 2]));
    assert_eq!(column(preview, "new"), json!([0, 0, 1]));
    assert_eq!(browser.get("reset?group=g&to=earliest")["offsets"], "t:0=0,1=0,2=0");
    assert_eq!(browser.get("reset?group=g&to=latest&partition=2")["offsets"], "t:2=2");
    assert_eq!(browser.status("reset?group=g&to=latest&partition=3"), 400);
    assert_eq!(column(&browser.get("groups?topic=t")["rows"], "lag"), json!([0]));
    assert_eq!(browser.change("delete-topic", "topic=t&confirm=t"), 200);
    assert_eq!(run(at, "topic list"), "there are no topics\n");
}

#[test]
fn a_change_needs_the_visitors_rights_and_goes_into_the_audit_log() {
    let dir = Scratch::new();
    let (flags, as_admin, _) = secured(&dir);
    let path = dir.path.display();
    let broker = Broker::small(1, &with_page(&format!("{flags} --audit-log {path}/audit")));
    for line in [
        "acl enable",
        &format!("user create bob --new-password-file {path}/pw"),
        "acl produce bob --topic t",
        "quota set --for-user bob --producer-byte-rate 1MiB",
    ] {
        hutong(&broker, &format!("{line} {as_admin}"));
    }
    let mut admin = Browser::at(&broker);
    let mut bob = Browser::at(&broker);
    assert_eq!(bob.change("create-topic", "topic=t"), 401);
    assert_eq!([admin.log_in("admin", "pw"), bob.log_in("bob", "pw")], [200; 2]);
    assert_eq!(admin.change("create-topic", "topic=t"), 200);
    assert_eq!(bob.change("send-record", "topic=t&value=secret"), 200);
    assert_eq!(bob.change("delete-topic", "topic=t&confirm=t"), 403);
    assert_eq!(bob.change("reset-offsets", "group=g&confirm=g&offsets=t:0=1"), 403);
    assert_eq!(bob.change("nothing", ""), 404);
    exchange(&bob.address, b"POST /api/change/delete-topic HTTP/1.1\r\nHost: a.example\r\n\r\n");

    assert_eq!(["users", "acls", "quotas"].map(|path| bob.status(path)), [403; 3]);
    assert_eq!(column(&admin.get("users")["rows"], "name"), json!(["admin", "bob"]));
    assert_eq!(admin.get("acls?filter=write")["rows"][0]["principal"], "User:bob");
    assert_eq!(admin.get("quotas")["rows"][0]["whom"], "user bob");

    let of_page = || {
        let log = fs::read_to_string(dir.path.join("audit")).unwrap();
        assert!(!log.contains("secret"), "{log}");
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let lines = lines.filter(|line| line["listener"] == "page");
        Vec::from_iter(lines.map(|it| json!([it["principal"], it["action"], it["ok"]])))
    };
    wait_until("the log has all", PATIENCE, || of_page().len() >= 7);
    assert_eq!(
        json!(of_page()),
        json!([
            ["User:ANONYMOUS", "create topic, topic t", false],
            ["User:admin", "create topic, topic t", true],
            ["User:bob", "send record, topic t", true],
            ["User:bob", "delete topic, topic t", false],
            ["User:bob", "reset offsets, group g, offsets t:0=1", false],
            ["User:bob", "an unknown change", false],
            ["User:ANONYMOUS", "delete topic", false],
        ])
    );
    let stranger = Browser::at(&broker);
    wait_until("many refusals are only counted", PATIENCE, || {
        (0..101).for_each(|_| assert_eq!(stranger.send("POST", "change/send-record", "").0, 401));
        std::thread::sleep(Duration::from_secs(2));
        of_page().contains(&json!(["*", "change", false]))
    });
}

#[test]
fn a_command_makes_no_part_of_a_change_if_another_is_refused() {
    let dir = Scratch::new();
    let (flags, as_admin, _) = secured(&dir);
    let path = dir.path.display();
    let broker = Broker::small(1, &with_page(&flags));
    let at = &broker.address();
    let as_bob = as_admin.replace("--user admin", "--user bob");
    let admin = |line: &str| ask(at, &format!("{line} {as_admin}")).ok();
    for line in [
        "acl enable",
        &format!("user create bob --new-password-file {path}/pw"),
        "acl allow bob alter,describe-configs --cluster",
        "acl allow bob read,alter-configs --topic own --group own",
        "acl allow bob alter --topic other",
        &format!("produce own {path}/pw"),
        "topic create other",
        "group reset-offsets own --topic own --topic other --to-earliest --execute",
    ] {
        admin(line);
    }
    // The lines of producers change with the time.
    let lasts = |line: &&str| !line.ends_with(" ago") && !line.ends_with("LAST RECORD");
    let lasting = |text: String| String::from_iter(text.lines().filter(lasts));
    let lines = ["topic describe own other", "group describe own", "user list"];
    let state = || lines.map(admin).map(lasting);
    let before = state();
    for (line, words) in [
        ("topic alter own -c retention.ms=1h -p 9", "TOPIC_AUTHORIZATION_FAILED"),
        ("topic alter other -c retention.ms=1h -p 9", "TOPIC_AUTHORIZATION_FAILED"),
        ("group reset-offsets own --all-topics --to-latest --execute", "topic other"),
        (&format!("user create eve --super --new-password-file {path}/pw"), "super user eve"),
    ] {
        ask(at, &format!("{line} {as_bob}")).expect_line(1, words);
    }
    assert_eq!(state(), before);
}

#[test]
fn the_page_has_tls_with_the_certificate_of_the_listener() {
    assert_no_start(&with_page("--page-tls"), "needs a listener with TLS");
    let dir = Scratch::new();
    let (flags, _, ca) = secured(&dir);
    let broker = Broker::small(1, &with_page(&format!("{flags} --page-tls")));
    let browser = Browser::at(&broker);
    let plain = browser.send("GET", "session", "");
    assert_eq!(plain, (400, "this port has TLS: write https://\n".into()));

    let ca = Some(Pem::read(ca.path().as_ref()).unwrap());
    let tls = ClientTls::new(&ClientSettings { ca, ..ClientSettings::default() }).unwrap();
    let port = browser.address.rsplit(':').next().unwrap().parse().unwrap();
    let connect = || ClientStream::connect("127.0.0.1", port, Some(&tls), Duration::from_secs(30));
    // A client that stops within its handshake holds nobody up.
    let mut slow = std::net::TcpStream::connect(&browser.address).unwrap();
    slow.write_all(&[0x16, 3]).unwrap();
    let mut stream = connect().unwrap();
    let mut answer = String::new();
    stream.send(b"GET /style.css HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.ends_with(include_str!("../../../src/http/ui/web/style.css")), "{answer}");
}

#[test]
fn the_page_tells_of_a_lost_majority() {
    let mut nodes = Nodes::start(3, &with_page(""));
    let browser = Browser::at(&nodes.all[0]);
    let is_told = |down: usize, has_leaders: bool| {
        let told = browser.get("trouble");
        told["down"].as_array().unwrap().len() == down && (told["leaderless"] == 0) == has_leaders
    };
    wait_until("all is well", PATIENCE, || is_told(0, true));
    hutong(&nodes.all[0], "topic create t");
    nodes.all[2].kill();
    wait_until("a node is down", PATIENCE, || is_told(1, true));
    nodes.all[1].kill();
    wait_until("the majority is lost", PATIENCE, || is_told(2, false));
    wait_until("the node sends its clients away", PATIENCE, || {
        let mut client = nodes.all[0].client();
        (0..2).any(|_| client.try_call(1, &MetadataRequest::default()).is_err())
    });
    assert!(is_told(2, false));
    assert_eq!(browser.status("settings?topic=t"), 200);
}
