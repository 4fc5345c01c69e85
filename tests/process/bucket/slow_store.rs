//! Tests the garbage collector with an object store whose speed and clock the test controls.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::broker::{Broker, Scratch};
use crate::console::run;
use crate::waiting::{PATIENCE, wait_until};

/// An S3 bucket `b` in memory.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Object>,
    /// The store's clock, in hours of a day.
    hour: u32,
    /// Whether uploads of claims must wait, and whether one does.
    stalls: bool,
    has_stalled: bool,
}

struct Object {
    bytes: Vec<u8>,
    hour: u32,
}

impl Store {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn claims(&self) -> Vec<String> {
        self.state().objects.keys().filter(|key| key.starts_with("claims/")).cloned().collect()
    }

    fn serve(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = self.clone();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let store = store.clone();
                std::thread::spawn(move || store.answer(&stream));
            }
        });
        address
    }

    fn answer(&self, stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
        let mut bytes = vec![0; header("content-length: ").unwrap_or("0").parse().ok()?];
        reader.read_exact(&mut bytes).ok()?;
        let [method, target, _] = Vec::from_iter(head.first()?.split(' '))[..] else { return None };
        let key = target.strip_prefix("/b")?.trim_start_matches('/');
        match method {
            "PUT" => self.put(key, bytes),
            "DELETE" => _ = self.state().objects.remove(key),
            _ if key.starts_with('?') => return send(stream, "", &self.list(key)),
            _ => {
                let whole = self.state().objects.get(key)?.bytes.clone();
                let Some(asked) = header("range: bytes=") else { return send(stream, "", &whole) };
                let (first, last) = asked.split_once('-')?;
                let part = &whole[first.parse::<usize>().ok()?..=last.parse().ok()?];
                let range = format!("content-range: bytes {asked}/{}\r\n", whole.len());
                return send(stream, &range, part);
            }
        }
        send(stream, "", &[])
    }

    fn put(&self, key: &str, bytes: Vec<u8>) {
        wait_until("the test lets the upload go on", PATIENCE, || {
            let mut state = self.state();
            state.has_stalled = state.stalls && key.starts_with("claims/");
            !state.has_stalled
        });
        let mut state = self.state();
        let hour = state.hour;
        state.objects.insert(key.into(), Object { bytes, hour });
    }

    fn list(&self, query: &str) -> Vec<u8> {
        let prefix = query.split(['?', '&']).find_map(|pair| pair.strip_prefix("prefix="));
        let prefix = prefix.unwrap_or_default().replace("%2F", "/");
        let state = self.state();
        let found = state.objects.iter().filter(|(key, _)| key.starts_with(&prefix));
        let rows = String::from_iter(found.map(|(key, Object { bytes, hour })| {
            let time = format!("<LastModified>2020-01-01T{hour:02}:00:00Z</LastModified>");
            format!("<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>", bytes.len())
        }));
        format!("<ListBucketResult>{rows}</ListBucketResult>").into()
    }
}

fn send(mut to: &TcpStream, headers: &str, body: &[u8]) -> Option<()> {
    let usual = format!("connection: close\r\netag: 1\r\ncontent-length: {}", body.len());
    let head = format!("HTTP/1.1 200 OK\r\n{headers}{usual}\r\n\r\n");
    to.write_all(&[head.as_bytes(), body].concat()).ok()
}

#[test]
fn a_grace_time_that_is_raised_during_a_round_keeps_the_claims_that_were_within_it() {
    let store = Store::default();
    let dir = Scratch::new();
    let keys = dir.path.join("keys");
    std::fs::write(&keys, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=key").unwrap();
    let bucket =
        format!("s3://b?endpoint=http://{}&credentials=file:{}", store.serve(), keys.display());
    let broker = Broker::small(1, &["--bucket", &bucket]);
    let set = |settings: &str| run(&broker.address(), &format!("cluster config set {settings}"));
    set("hutong.backup.enable=false hutong.backup.interval.ms=200 hutong.bucket.grace.ms=60000");
    let count = || store.claims().iter().filter(|key| key.contains("-cluster-")).count();
    let wait_for_rounds = |rounds| {
        let before = count();
        wait_until("the node writes its claims", PATIENCE, || count() >= before + rounds);
    };
    wait_for_rounds(3);

    store.state().stalls = true;
    wait_until("a round waits for the store", PATIENCE, || store.state().has_stalled);
    let young = store.claims();
    set("hutong.bucket.grace.ms=604800000");
    store.state().hour = 1;
    store.state().stalls = false;
    wait_for_rounds(2);
    let left = store.claims();
    assert!(young.iter().all(|claim| left.contains(claim)), "{young:?} {left:?}");

    set("hutong.bucket.grace.ms=60000");
    wait_until("the short grace time deletes", PATIENCE, || !store.claims().contains(&young[0]));
}
