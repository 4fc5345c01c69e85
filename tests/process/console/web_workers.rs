//! Tests `hutong consume --post`. Each test plays the web application, one request at a time.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::queues::{NO_BACKOFF, partitions, script};
use super::{Tool, produce, run};
use crate::broker::{Broker, Scratch, free_ports};
use crate::program::{ask, block, system};
use crate::waiting::{Background, PATIENCE, wait_for, wait_until};
use hutong_testkit::or_skip;

pub struct Request<S = TcpStream> {
    pub stream: S,
    head: Vec<String>,
    pub body: Vec<u8>,
}

impl<S: Read + Write> Request<S> {
    /// `None` if the connection ends first.
    pub fn read(mut stream: S) -> Option<Request<S>> {
        let mut reader = BufReader::new(&mut stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "))?;
        let mut body = vec![0; length.parse().unwrap()];
        reader.read_exact(&mut body).ok()?;
        Some(Request { stream, head, body })
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    #[track_caller]
    fn is(self, body: &str, delivery: u32) -> Self {
        let found = (str::from_utf8(&self.body).unwrap(), self.header("hutong-delivery").unwrap());
        assert_eq!(found, (body, &*delivery.to_string()));
        self
    }

    pub fn answer(mut self, status: u16) {
        let rest = "Location: /other\r\nConnection: close\r\nContent-Length: 0";
        write!(self.stream, "HTTP/1.1 {status} So\r\n{rest}\r\n\r\n").unwrap();
    }
}

pub struct App(TcpListener);

impl App {
    pub fn at(port: u16) -> App {
        let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        listener.set_nonblocking(true).unwrap();
        App(listener)
    }

    pub fn port(&self) -> u16 {
        self.0.local_addr().unwrap().port()
    }

    fn next_by<S: Read + Write>(&self, wrap: impl Fn(TcpStream) -> S) -> Request<S> {
        wait_for("a request comes", PATIENCE, || {
            let (socket, _) = self.0.accept().ok()?;
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            Request::read(wrap(socket))
        })
    }

    pub fn next(&self) -> Request {
        self.next_by(|socket| socket)
    }

    /// Answers all requests with the status that `status` gives.
    pub fn serve(self, status: impl Fn() -> u16 + Send + 'static) -> Background {
        Background::start(move |goes_on| {
            while goes_on() {
                match self.0.accept().ok().and_then(|(socket, _)| Request::read(socket)) {
                    Some(request) => request.answer(status()),
                    None => std::thread::sleep(Duration::from_millis(2)),
                }
            }
        })
    }
}

/// The worker is offered a proxy that is none.
fn worker(at: &str, port: u16, options: &str) -> Tool {
    let line = format!("consume t --queue g --post http://me:pw@127.0.0.1:{port}/job?a {options}");
    Tool::start_with(at, &line, |it| it.env_clear().env("ALL_PROXY", format!("http://{at}")))
}

#[test]
fn the_web_worker_of_the_manual_works_as_written() {
    let Some(()) = or_skip("the manual's web worker", system("python3", &["-V"])) else { return };
    let broker = Broker::start(1, &[]);
    let lines = block("docs/use/queues.md", 2);
    assert!(lines.lines().count() <= 10);
    let ran = script(&broker.address(), &lines.replace("8000", &free_ports(1).to_string()));
    ran.expect(0, "ann b'welcome'");
    assert!(!ran.expect(0, "bob b'invoice'").contains("drops"));
}

#[test]
fn a_record_arrives_as_data_whatever_it_holds() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let at = &broker.address();
    run(at, "group alter g --config hutong.backoff.ms=1h");
    let headers = r#"[{"key":"Host","value":"a&b=+"},{"key":"ü","value":null}]"#;
    let odd = format!(r#"{{"key":"k\r\nX: 1","value_base64":"AP8NCg==","headers":{headers}}}"#);
    let large = format!(r#"{{"key":"{}","value":"v"}}"#, "k".repeat(200_000));
    produce(at, "t --json", [&odd, r#"{"value":null}"#, &large, &large].join("\n"));
    let mut plain = worker(at, app.port(), "--count 3");
    let request = app.next();
    assert_eq!((&*request.head[0], &*request.body), ("POST /job?a HTTP/1.1", &b"\0\xff\r\n"[..]));
    assert_eq!(request.header("hutong-key"), Some("k%0D%0AX%3A%201"));
    assert_eq!(request.header("hutong-headers"), Some("Host=a%26b%3D%2B&%C3%BC"));
    assert_eq!(request.header("authorization"), Some("Basic bWU6cHc="));
    request.answer(200);
    let request = app.next().is("", 1);
    let told = ["hutong-key", "hutong-tombstone", "hutong-offset"].map(|it| request.header(it));
    assert_eq!(told, [None, Some("true"), Some("1")]);
    request.answer(200);
    plain.wait_for_words("too large for HTTP");
    plain.ends_with(0);

    let _json = worker(at, app.port(), "--json");
    let record: serde_json::Value = serde_json::from_slice(&app.next().body).unwrap();
    assert_eq!(record["key"].as_str().unwrap().len(), 200_000);
}

#[test]
fn the_answer_decides_and_a_request_without_one_is_ended() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let at = &broker.address();
    run(at, NO_BACKOFF);
    produce(at, "t", "a\n");
    let mut worker = worker(at, app.port(), "--job-timeout 3s --count 7");
    app.next().is("a", 1).answer(500);
    app.next().is("a", 2).answer(307);
    assert_eq!(app.next().is("a", 3).stream.read(&mut [0]).unwrap(), 0);
    (0..2).for_each(|_| drop(app.next().is("a", 4)));
    let mut endless = app.next().is("a", 5).stream;
    endless.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
    while endless.write_all(b"working").is_ok() {
        std::thread::sleep(Duration::from_millis(50));
    }
    worker.wait_for_words("(it took longer than --job-timeout); the job is given up, and kept");
    produce(at, "t", "b\nc\n");
    app.next().is("b", 1).answer(400);
    app.next().is("c", 1).answer(422);
    worker.ends_with(0);
    let counts = || ["lag", "dead"].map(|it| partitions(at, "g")[0][it].take());
    wait_until("the dead letters are written", PATIENCE, || counts() == [0, 3]);
    assert_eq!(worker.said().matches("given up, and kept as a dead letter").count(), 3);
    assert!(!worker.said().contains("pw"), "{}", worker.said());
}

#[test]
fn an_endpoint_that_is_down_or_busy_uses_up_no_deliveries() {
    let broker = Broker::start(1, &[]);
    let port = free_ports(1);
    let at = &broker.address();
    produce(at, "t", "a\nb\n");
    let [_, mut worker] = [true, false].map(|is_killed| {
        let worker = worker(at, port, "--until-end");
        worker.wait_for_words("jobs wait for the endpoint");
        if is_killed {
            worker.signal(nix::sys::signal::Signal::SIGKILL);
        }
        worker
    });
    let app = App::at(port);
    [429, 502, 503].into_iter().for_each(|status| app.next().is("a", 1).answer(status));
    let mut kept = app.next().is("a", 1).stream;
    kept.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap();
    // A worker that was held up has closed the connection.
    let unanswered = Request::read(kept).unwrap_or_else(|| app.next()).is("b", 1);
    drop((app, unanswered));
    wait_for("it is down again", PATIENCE, || worker.said().matches("jobs wait").nth(2).map(drop));
    App::at(port).next().is("b", 1).answer(200);
    worker.ends_with(0);
}

#[test]
fn a_job_that_alone_is_turned_away_is_released() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let at = &broker.address();
    run(at, NO_BACKOFF);
    produce(at, "t", "bad\n");
    let _worker = worker(at, app.port(), "--jobs 2");
    for _ in 0..5 {
        let bad = app.next().is("bad", 1);
        // The second one only comes when the first one has counted.
        produce(at, "t", "good\ngood\n");
        (0..2).for_each(|_| app.next().is("good", 1).answer(200));
        bad.answer(503);
    }
    app.next().is("bad", 2);
}

#[test]
fn a_success_counts_when_its_body_is_complete() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let at = &broker.address();
    run(at, "group alter g --config hutong.order=key");
    run(at, NO_BACKOFF);
    produce(at, "t -K :", "ann:pay\nann:ship\n");
    let mut worker = worker(at, app.port(), "--jobs 2 --until-end");
    let chunked = "Transfer-Encoding: chunked\r\n\r\n2\r\nso\r\n";
    for (rest, delivery) in [(chunked, 1), ("Content-Length: 9\r\n\r\nso", 1)] {
        write!(app.next().is("pay", delivery).stream, "HTTP/1.1 200 OK\r\n{rest}").unwrap();
    }
    let mut reset = app.next().is("pay", 2).stream;
    reset.write_all(b"HTTP/1.1 200 OK\r\n\r\nso").unwrap();
    setsockopt(&reset, sockopt::Linger, &nix::libc::linger { l_onoff: 1, l_linger: 0 }).unwrap();
    drop(reset);
    let mut slow = app.next().is("pay", 2).stream;
    write!(slow, "HTTP/1.1 200 OK\r\nConnection: close\r\n{chunked}").unwrap();
    slow.set_read_timeout(Some(Duration::from_millis(1500))).unwrap();
    assert!(slow.read(&mut [0]).is_err(), "the connection stays open");
    assert_eq!(partitions(at, "g")[0]["lag"], 2);
    slow.write_all(b"0\r\n\r\n").unwrap();
    app.next().is("ship", 1).stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nuntil the end").unwrap();
    worker.ends_with(0);
}

#[test]
fn an_answer_counts_although_it_comes_before_a_large_job_is_read() {
    const BYTES: usize = 900_000;
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    // With loopback's large segments, the kernels would take the whole request at once.
    setsockopt(&app.0, sockopt::TcpMaxSeg, &1460).unwrap();
    setsockopt(&app.0, sockopt::RcvBuf, &16_384).unwrap();
    let at = &broker.address();
    produce(at, "t", "x".repeat(BYTES) + "\n");
    let mut worker = worker(at, app.port(), "--until-end");
    let answer_early = |status: u16| {
        let mut stream = wait_for("a request comes", PATIENCE, || {
            let (socket, _) = app.0.accept().ok()?;
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            (socket.peek(&mut [0]).ok()? > 0).then_some(socket)
        });
        let answer = format!("HTTP/1.1 {status} So\r\nContent-Length: 0\r\n\r\n");
        stream.write_all(answer.as_bytes()).unwrap();
        stream
    };
    (0..2).for_each(|_| drop(answer_early(429)));
    let _never_read = answer_early(429);
    let request = Request::read(answer_early(200)).expect("the job is sent behind its success");
    assert_eq!((request.body.len(), request.header("hutong-delivery")), (BYTES, Some("1")));
    worker.ends_with(0);
}

#[test]
fn a_success_with_a_folded_header_or_a_chunk_extension_accepts_its_job() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let at = &broker.address();
    produce(at, "t", "a\nb\n");
    let mut worker = worker(at, app.port(), "--until-end");
    let folded = "Policy: a;\r\n b\r\nContent-Length: 0\r\n\r\n";
    let extended =
        "Transfer-Encoding: chunked\r\n\r\n2;sum=0123456789abcdef0123\r\nok\r\n0\r\n\r\n";
    for (job, rest) in [("a", folded), ("b", extended)] {
        let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n{rest}");
        app.next().is(job, 1).stream.write_all(answer.as_bytes()).unwrap();
    }
    worker.ends_with(0);
}

#[test]
fn the_login_is_decoded_and_the_type_and_a_date_to_retry_count() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let at = &broker.address();
    produce(at, "t", "a\n");
    let url = format!("http://shop:a%2Fb%23c@127.0.0.1:{}#part", app.port());
    let line = format!("consume t --queue g --post {url} --content-type text/csv --until-end");
    let mut worker = Tool::start(at, &line);
    let mut request = app.next().is("a", 1);
    assert_eq!(request.head[0], "POST / HTTP/1.1");
    assert_eq!(request.header("authorization"), Some("Basic c2hvcDphL2IjYw=="));
    assert_eq!(request.header("content-type"), Some("text/csv"));
    let day = "Sun, 01 Mar 2020 12:00";
    let refused = Instant::now();
    let dates = format!("Date: {day}:00 GMT\r\nRetry-After: {day}:02 GMT");
    write!(request.stream, "HTTP/1.1 503 No\r\n{dates}\r\n\r\n").unwrap();
    app.next().is("a", 1).answer(200);
    assert!(refused.elapsed() >= Duration::from_secs(2));
    worker.ends_with(0);
}

#[test]
fn a_server_with_one_thread_that_keeps_connections_gets_all_jobs() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let at = &broker.address();
    produce(at, "t", "a\n".repeat(20));
    let mut worker = worker(at, app.port(), "--jobs 4 --until-end");
    let mut done = 0;
    while done < 20 {
        let mut next = Some(app.next());
        while let Some(mut request) = next {
            request.stream.write_all(b"HTTP/1.1 204 Done\r\n\r\n").unwrap();
            (next, done) = (Request::read(request.stream), done + 1);
        }
    }
    worker.ends_with(0);
    assert_eq!(done, 20);
}

#[test]
fn a_port_that_stays_closed_ends_the_worker_after_its_outage_timeout() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    produce(at, "t", "a\n");
    let mut worker = worker(at, free_ports(1), "--outage-timeout 1s");
    worker.ends_with(1);
    worker.wait_for_words("(--outage-timeout)");
    assert_eq!(partitions(at, "g")[0]["lag"], 1);
}

#[test]
fn over_https_a_job_waits_for_a_certificate_that_is_trusted() {
    let broker = Broker::start(1, &[]);
    let app = App::at(0);
    let dir = Scratch::new();
    let at = &broker.address();
    let file = dir.path.join("ca.pem");
    let [unknown, trusted] = [(); 2].map(|()| {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(&file, made.cert.pem()).unwrap();
        let chain = vec![made.cert.der().clone()];
        let key = made.signing_key.serialize_der();
        let config = ServerConfig::builder_with_provider(default_provider().into());
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        Arc::new(config.with_single_cert(chain, key.try_into().unwrap()).unwrap())
    });
    // The job needs many TLS records.
    let job = "a".repeat(600_000);
    produce(at, "t", format!("{job}\n"));
    let line = format!("consume t --queue g --post https://127.0.0.1:{} --count 1", app.port());
    let mut worker = Tool::start_with(at, &line, |it| it.env("SSL_CERT_FILE", &file));
    let request = app.next_by(|socket| {
        let config = if worker.said().contains("certificate") { &trusted } else { &unknown };
        StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), socket)
    });
    request.is(&job, 1).answer(200);
    worker.ends_with(0);
    worker.wait_for_words("name that CA with SSL_CERT_FILE");
}

#[test]
fn options_that_make_no_sense_are_refused() {
    let at = &format!("127.0.0.1:{}", free_ports(1));
    for (options, words) in [
        (format!("--queue g --post {at}"), "write a URL"),
        (format!("--queue g --post http://{at}999"), "write a URL"),
        (format!("--queue g --post http://{at} --exec true"), "cannot be used"),
        (format!("--group g --post http://{at}"), "--queue"),
        (format!("--queue g --post http://{at} --content-type json"), "write a type"),
        ("--queue g --exec true --content-type a/b".into(), "cannot be used"),
        ("--queue g --outage-timeout 1m".into(), "--exec"),
        ("--queue g --jobs 2".into(), "--exec"),
        ("--queue g --exec true --jobs 0".into(), "--jobs"),
        ("--queue g --exec true --job-timeout 0s".into(), "leave it out"),
    ] {
        ask(at, &format!("consume t {options}")).expect(2, words);
    }
}
