//! Tests the metrics server with shards that a test plays.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::*;
use crate::os::channel;
use hutong_core::shard::report::readiness::{Readiness, Uncounted};
use hutong_protocol::model::ids::RaftGroupId;

fn asked(shards: Vec<Mailbox>) -> Arc<MetricsSource> {
    let data_dir = std::env::temp_dir();
    let security = NodeSecurity::default();
    let disk = Arc::default();
    let schemas = Schemas::new(shards.clone(), usize::MAX);
    let facts = NodeFacts { node: 7, data_dir, shards, security, disk, bucket: None, schemas };
    let scraped = Scraped {
        consumers: LastSeen::default(),
        topics: TopicSizes::default(),
        queues: Queues::default(),
    };
    Arc::new(MetricsSource { facts, at: Mutex::default(), scraped: Mutex::new(scraped) })
}

fn send(address: SocketAddr, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    stream
}

fn response(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn a_shard_that_does_not_answer_is_told_of_and_not_buried() {
    let (stuck, _inbox) = channel::unbounded();
    let asked = asked(vec![stuck, channel::unbounded().0]);
    let text = text::render(&asked.page());
    assert!(text.contains("\nhutong_shard_up{shard=\"0\"} 0\n"), "{text}");
    assert!(text.contains("\nhutong_shard_up{shard=\"1\"} 0\n"), "{text}");
    for _ in asked.facts.shards[0].len()..SHARD_MAIL_MAX {
        asked.facts.shards[0].unbounded_send(ShardMail::Shutdown).unwrap();
    }
    let told = asked.ask_shards(ShardQuestion::Readiness);
    assert_eq!(
        asked.facts.shards[0].len(),
        SHARD_MAIL_MAX,
        "no more is asked of one who doesn't listen"
    );
    assert_eq!(ready::answer(&told).status, 503);
}

#[test]
fn probes_are_answered_while_scrapes_wait() {
    let (shard, mut mail) = channel::blocking().unwrap();
    let asked = asked(vec![shard]);
    let (listener, address) = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    serve(listener, asked.clone()).unwrap();
    let held = asked.scraped.lock().unwrap();
    let _scrapes: Vec<_> = (0..=HTTP_JOBS_MAX).map(|_| send(address, "/metrics")).collect();
    assert!(response(send(address, "/healthz")).ends_with("\r\n\r\nok\n"));
    let probe = send(address, "/ready");
    let question = mail.wait(Some(Instant::now() + Duration::from_secs(60)));
    assert!(matches!(question, Ok(ShardMail::Ask(ShardQuestion::Readiness(_)))), "{question:?}");
    assert!(response(probe).ends_with("0 of 1 shards serve\n"));
    drop(held);
}

#[test]
fn a_node_is_ready_once_all_its_replicas_count() {
    let shard = |uncounted| Some(Readiness { serving: true, groups_full: 0, uncounted });
    assert_eq!(ready::answer(&[shard(vec![]), shard(vec![])]).status, 200);
    let behind = (1..20).map(|group| (RaftGroupId(group), Uncounted::Behind)).collect();
    let answer = ready::answer(&[shard(behind), shard(vec![(RaftGroupId(0), Uncounted::Learner)])]);
    let text = str::from_utf8(&answer.body).unwrap();
    assert_eq!(answer.status, 503);
    assert!(
        text.contains("2 of 2 shards serve\nthe replica of Raft group 0 has no vote yet\n"),
        "{text}"
    );
    assert!(
        text.ends_with("group 7 is catching up with its leader\n20 replicas don't count in all\n")
    );
}
