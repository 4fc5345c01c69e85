//! Runs members of a consumer group with librdkafka, in threads of the test and in processes of
//! their own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};

use crate::program::Process;
use crate::records::config;
use crate::waiting::Background;
use hutong_testkit::server::kill_with_test;

/// The topic that all members read.
pub const TOPIC: &str = "shared";
pub const GROUP: &str = "group";
pub const PARTITIONS: i32 = 6;
/// How long anything may take that needs a rebalance.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// The protocol that a group's members use.
#[derive(Clone, Copy, PartialEq)]
pub enum Protocol {
    Classic,
    /// The protocol of KIP-848, in which the broker assigns the partitions.
    Consumer,
}

fn consumer(bootstrap: &str, protocol: Protocol) -> BaseConsumer {
    let mut config = config(bootstrap);
    config
        .set("group.id", GROUP)
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", "false");
    match protocol {
        Protocol::Classic => {
            config.set("session.timeout.ms", "6000").set("heartbeat.interval.ms", "500")
        }
        // In this protocol the broker decides how long sessions are.
        Protocol::Consumer => config.set("group.protocol", "consumer"),
    };
    let consumer: BaseConsumer = config.create().unwrap();
    consumer.subscribe(&[TOPIC]).unwrap();
    consumer
}

/// Reads a message, if there is one, and commits its offset.
fn read(consumer: &BaseConsumer, seen: impl FnOnce(usize)) {
    // Errors are expected while the broker is killed. librdkafka recovers by itself.
    match consumer.poll(Duration::from_millis(100)) {
        Some(Ok(message)) => {
            seen(std::str::from_utf8(message.payload().unwrap()).unwrap().parse().unwrap());
            // A rebalance may forbid this commit. Then the partition's next owner reads the message
            // again and commits it.
            let _ = consumer.commit_message(&message, CommitMode::Async);
        }
        Some(Err(_)) => {}
        // If no other member takes over, a failed commit must be repeated here: librdkafka doesn't
        // send it again. Offsets that are committed already aren't sent twice.
        None => {
            let _ = consumer.commit_consumer_state(CommitMode::Async);
        }
    }
}

/// Which numbers the members have read, and how often each.
#[derive(Clone, Default)]
pub struct Seen(Arc<Mutex<BTreeMap<usize, u32>>>);

impl Seen {
    fn add(&self, number: usize) {
        *self.0.lock().unwrap().entry(number).or_default() += 1;
    }

    pub fn has_all(&self, count: usize) -> bool {
        self.0.lock().unwrap().keys().copied().eq(0..count)
    }
}

/// A member that reads and commits in a thread of its own until it is dropped.
pub struct Member {
    owns: Arc<Mutex<BTreeSet<i32>>>,
    _thread: Background,
}

impl Member {
    pub fn start(bootstrap: &str, protocol: Protocol, seen: &Seen) -> Member {
        let owns = Arc::<Mutex<BTreeSet<i32>>>::default();
        let bootstrap = bootstrap.to_owned();
        let seen = seen.clone();
        let owned = Arc::clone(&owns);
        let thread = Background::start(move |goes_on| {
            let consumer = consumer(&bootstrap, protocol);
            while goes_on() {
                read(&consumer, |number| seen.add(number));
                let assignment = consumer.assignment().unwrap();
                *owned.lock().unwrap() =
                    assignment.elements().iter().map(|element| element.partition()).collect();
            }
        });
        Member { owns, _thread: thread }
    }

    pub fn owns(&self) -> BTreeSet<i32> {
        self.owns.lock().unwrap().clone()
    }
}

/// The environment variables that tell [`process`] the broker's address and the protocol.
const ENVIRONMENT: [&str; 2] = ["HUTONG_TEST_MEMBER", "HUTONG_TEST_MEMBER_PROTOCOL"];

/// A member in a process of its own, so that it can be killed.
pub struct MemberProcess {
    _process: Process,
    has_read: Arc<AtomicBool>,
}

impl MemberProcess {
    /// Runs this test program again, with [`process`] as its only test. It prints the numbers that
    /// it reads on standard error.
    pub fn start(bootstrap: &str, protocol: Protocol, seen: &Seen) -> MemberProcess {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let protocol = if protocol == Protocol::Classic { "classic" } else { "consumer" };
        command
            .args(["--exact", "group_members::process", "--ignored", "--nocapture"])
            .envs(ENVIRONMENT.into_iter().zip([bootstrap, protocol]))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        kill_with_test(&mut command);
        let mut child = command.spawn().unwrap();
        let has_read = Arc::new(AtomicBool::new(false));
        let said = child.stderr.take().unwrap();
        let seen = seen.clone();
        let read = Arc::clone(&has_read);
        std::thread::spawn(move || {
            for line in BufReader::new(said).lines().map_while(Result::ok) {
                // librdkafka prints there as well, for example when it loses a connection.
                let Ok(number) = line.parse() else { continue };
                seen.add(number);
                read.store(true, Ordering::Relaxed);
            }
        });
        MemberProcess { _process: Process(child), has_read }
    }

    /// Whether it has read anything.
    pub fn has_read(&self) -> bool {
        self.has_read.load(Ordering::Relaxed)
    }
}

/// The program of a [`MemberProcess`]. Without its variables, it does nothing.
#[test]
#[ignore = "other tests run it as a process"]
fn process() {
    let [Ok(bootstrap), Ok(protocol)] = ENVIRONMENT.map(std::env::var) else { return };
    let protocol = if protocol == "classic" { Protocol::Classic } else { Protocol::Consumer };
    let consumer = consumer(&bootstrap, protocol);
    loop {
        read(&consumer, |number| eprintln!("{number}"));
    }
}

/// Whether these members together own all partitions, each of which has one owner.
pub fn share(members: &[&Member]) -> bool {
    let owned: Vec<BTreeSet<i32>> = members.iter().map(|member| member.owns()).collect();
    let all: BTreeSet<i32> = owned.iter().flatten().copied().collect();
    all.len() == PARTITIONS as usize
        && owned.iter().map(BTreeSet::len).sum::<usize>() == all.len()
        && owned.iter().all(|owned| !owned.is_empty())
}
