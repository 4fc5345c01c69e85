//! Runs `hutong consume --post` against an endpoint that misbehaves in all ways, in an order that a
//! seed decides. `HUTONG_WORKER_SEED` names another seed.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use super::web_workers::Request;
use super::{Tool, consume, produce, run};
use crate::broker::{Broker, free_ports};
use crate::waiting::{Background, LONG_PATIENCE, wait_until};

const KEYS: usize = 24;
const STEPS: usize = 14;
/// So many jobs succeed between two troubles. At the last one, many keys still have jobs.
const CALM_JOBS: usize = 20;
/// A trouble lasts for so many requests, so that a slow machine meets the same ones.
const TROUBLED_REQUESTS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Done,
    Status(u16),
    /// 429 with `Retry-After`.
    Later,
    /// A 2xx whose body breaks off.
    BreaksOff,
    /// The connection is closed without an answer.
    Silence,
    /// So are the connections of all other running jobs.
    Crash,
    /// So is the port, for a moment.
    Restart,
    /// 503, unless no other job runs.
    Full,
}

const TROUBLES: [Answer; 9] = [
    Answer::Status(404),
    Answer::Status(401),
    Answer::Status(502),
    Answer::Status(503),
    Answer::Later,
    Answer::BreaksOff,
    Answer::Silence,
    Answer::Restart,
    Answer::Full,
];
/// Each is the answer to one job, at every try.
const BAD_JOBS: [Answer; 4] =
    [Answer::Status(500), Answer::Status(502), Answer::Status(422), Answer::Crash];

/// A job's key and its step.
type Job = (usize, usize);

struct Endpoint {
    random: fastrand::Rng,
    bad: BTreeMap<Job, Answer>,
    troubles: Vec<Answer>,
    /// The answers to the next requests.
    planned: VecDeque<Answer>,
    calm_left: usize,
    must_restart: bool,
    running: BTreeMap<Job, TcpStream>,
    /// The steps that have succeeded for each key.
    done: Vec<Vec<usize>>,
}

impl Endpoint {
    fn new(seed: u64) -> Endpoint {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut troubles = TROUBLES.to_vec();
        random.shuffle(&mut troubles);
        let keys = random.choose_multiple(0..KEYS, BAD_JOBS.len());
        let bad = keys.into_iter().map(|key| (key, random.usize(..4))).zip(BAD_JOBS).collect();
        Endpoint {
            random,
            bad,
            troubles,
            planned: VecDeque::new(),
            calm_left: CALM_JOBS,
            must_restart: false,
            running: BTreeMap::new(),
            done: vec![Vec::new(); KEYS],
        }
    }

    fn decide(&mut self, job: Job) -> Answer {
        let answer = match self.planned.pop_front() {
            Some(Answer::Full) if self.running.is_empty() => None,
            Some(Answer::Full) => Some(Answer::Status(503)),
            planned => planned,
        };
        let answer = answer.or(self.bad.get(&job).copied()).unwrap_or(Answer::Done);
        self.must_restart |= answer == Answer::Restart;
        if let Answer::Crash | Answer::Restart = answer {
            self.running.values().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        } else if answer == Answer::Done {
            self.done[job.0].push(job.1);
            self.calm_left -= 1;
        }
        if self.calm_left == 0 {
            self.calm_left = CALM_JOBS;
            self.planned.extend(self.troubles.pop().into_iter().flat_map(|trouble| {
                let is_short = matches!(trouble, Answer::Restart | Answer::Later);
                vec![trouble; if is_short { 2 } else { TROUBLED_REQUESTS }]
            }));
        }
        answer
    }
}

/// Answers the requests of one connection.
fn serve(endpoint: &Mutex<Endpoint>, mut socket: TcpStream) -> Option<()> {
    loop {
        let request = Request::read(socket)?;
        let key = request.header("hutong-key").unwrap().parse().unwrap();
        let job = (key, str::from_utf8(&request.body).unwrap().parse().unwrap());
        socket = request.stream;
        let mut state = endpoint.lock().unwrap();
        let answer = state.decide(job);
        let work_ms = state.random.u64(..10);
        state.running.insert(job, socket.try_clone().unwrap());
        drop(state);
        thread::sleep(Duration::from_millis(work_ms));
        endpoint.lock().unwrap().running.remove(&job);
        let rest = match answer {
            Answer::Done => {
                "200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n".into()
            }
            Answer::Status(status) => format!("{status} No\r\nContent-Length: 0\r\n\r\n"),
            Answer::Later => "429 No\r\nRetry-After: 1\r\nContent-Length: 0\r\n\r\n".into(),
            Answer::BreaksOff => {
                return socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nso").ok();
            }
            _ => return None,
        };
        socket.write_all(format!("HTTP/1.1 {rest}").as_bytes()).ok()?;
    }
}

fn listen(endpoint: Arc<Mutex<Endpoint>>, port: u16) -> Background {
    Background::start(move |goes_on| {
        while goes_on() {
            // A process that another test is starting may still have the last listener.
            if let Ok(listener) = TcpListener::bind(("127.0.0.1", port)) {
                listener.set_nonblocking(true).unwrap();
                while goes_on() && !std::mem::take(&mut endpoint.lock().unwrap().must_restart) {
                    let endpoint = Arc::clone(&endpoint);
                    match listener.accept() {
                        Ok((socket, _)) => drop(thread::spawn(move || serve(&endpoint, socket))),
                        Err(_) => thread::sleep(Duration::from_millis(2)),
                    }
                }
            }
            thread::sleep(Duration::from_millis(300));
        }
    })
}

#[test]
fn each_sound_job_is_done_in_the_order_of_its_key_and_only_bad_ones_die() {
    let seed = std::env::var("HUTONG_WORKER_SEED").map_or(1, |seed| seed.parse().unwrap());
    let broker = Broker::start(1, &[]);
    let port = free_ports(1);
    let at = &broker.address();
    let endpoint = Arc::new(Mutex::new(Endpoint::new(seed)));
    run(at, "topic create t --partitions 2");
    run(at, "topic create dlq.t --config errors.deadletterqueue.group.enable=true");
    run(at, "group alter g --config hutong.order=key --config share.delivery.count.limit=8");
    run(at, "group alter g --config hutong.backoff.ms=20 --config hutong.backoff.max.ms=100");
    let set = "--config errors.deadletterqueue";
    run(at, &format!("group alter g {set}.topic.name=dlq.t {set}.copy.record.enable=true"));
    let jobs = (0..STEPS).flat_map(|step| (0..KEYS).map(move |key| format!("{key}:{step}\n")));
    produce(at, "t -K :", String::from_iter(jobs));
    let _listening = listen(Arc::clone(&endpoint), port);
    let line = format!("consume t --queue g --post http://127.0.0.1:{port} --jobs 4 --until-end");
    let mut worker = Tool::start(at, &line);
    wait_until("the worker ends", LONG_PATIENCE, || worker.child.0.try_wait().unwrap().is_some());
    worker.ends_with(0);

    let mut state = endpoint.lock().unwrap();
    let said = worker.said();
    assert_eq!(state.troubles, []);
    for key in 0..KEYS {
        let sound = (0..STEPS).filter(|step| !state.bad.contains_key(&(key, *step)));
        let sound = Vec::from_iter(sound);
        state.done[key].dedup();
        assert_eq!(state.done[key], sound, "seed {seed}, key {key}: {said}");
    }
    let letters = consume(at, "dlq.t --format %k:%v,");
    let mut dead = Vec::from_iter(letters.split_terminator(',').map(|letter| {
        let (key, step) = letter.split_once(':').unwrap();
        (key.parse().unwrap(), step.parse().unwrap())
    }));
    dead.sort_unstable();
    assert!(dead.iter().eq(state.bad.keys()), "seed {seed}: {dead:?} {said}");
    assert_eq!(said.matches("given up, with a dead letter in dlq.t").count(), BAD_JOBS.len());
}
