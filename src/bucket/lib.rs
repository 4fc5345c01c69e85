//! Puts, gets, lists and deletes the objects of a bucket. Only this crate names `object_store`.
//!
//! An `address` names a `directory` or an object store in a `cloud`. The library `object_store`
//! signs requests with the `credentials` of one source, and `transport` sends them. Each request
//! has a timeout, and its `failure` tells an absent object from a store that refuses or is
//! unreachable. An `upload` only times out if its bytes stop moving. `listing` refuses the pages
//! that would end a listing early, and hides the objects whose keys the library can't parse.

#![forbid(unsafe_code)]

mod address;
mod cloud;
mod credentials;
mod directory;
mod failure;
mod listing;
#[cfg(test)]
mod tests;
mod transport;
mod upload;

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use nix::sys::signal::SigSet;
use tokio::runtime::{Builder, Runtime};
use tracing::Dispatch;
use tracing::instrument::WithSubscriber;

pub use address::{Address, Options};
use address::{Location, check_name};
use cloud::Cloud;
use credentials::Variables;
use directory::Directory;
pub use failure::Failure;
use failure::within;

/// An open bucket. Names are relative to the prefix of its address.
#[derive(Clone)]
pub struct Bucket {
    shared: Arc<SharedBucket>,
    /// For how long a blocking call retries its request while the store is busy or unreachable.
    retry_for: Duration,
}

/// For how long a bucket from [`Bucket::with_retries`] retries a request.
const RETRY_FOR: Duration = Duration::from_secs(60);
/// The longest pause between two retries of a request.
const BACKOFF_MAX: Duration = Duration::from_secs(4);

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// The object's name relative to the bucket's prefix, and not to the listed folder.
    pub name: String,
    pub bytes: u64,
    /// When the object was stored, in milliseconds since 1970 by the bucket's clock.
    pub modified_ms: i64,
}

/// Counters of the finished requests of one kind, for the metrics. The library's own retries and
/// the further pages of a listing aren't counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub requests: u64,
    /// The number of failed requests. [`Failure::Missing`] isn't counted, since it is the
    /// answer of a working store.
    pub failures: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy)]
enum Verb {
    Put,
    Get,
    List,
    Delete,
}

const VERBS: [&str; 4] = ["put", "get", "list", "delete"];

enum BucketBackend {
    Directory(Directory),
    Cloud(Box<Cloud>),
}

struct SharedBucket {
    address: Address,
    store: BucketBackend,
    counts: Mutex<[Counts; 4]>,
    /// The tokio runtime that runs the requests. It is only `None` while the bucket is dropped.
    runtime: Option<Runtime>,
}

impl Bucket {
    /// Starts the bucket's threads, which may run on the caller's CPUs. It sends no request, so
    /// absent keys or a missing directory only show in [`Bucket::probe`].
    ///
    /// # Errors
    /// If the file of `--bucket-ca` is unusable, or no thread can be started.
    pub fn open(address: &Address) -> Result<Bucket, String> {
        Bucket::open_with(address, Variables::of_process())
    }

    fn open_with(address: &Address, variables: Variables) -> Result<Bucket, String> {
        let store = match &address.0 {
            Location::Directory(root) => BucketBackend::Directory(Directory::new(root)),
            Location::Cloud(remote) => {
                BucketBackend::Cloud(Box::new(Cloud::new(remote, variables)?))
            }
        };
        let runtime = Builder::new_multi_thread()
            // With two threads, one can serve requests while the other hashes a large object.
            .worker_threads(2)
            .max_blocking_threads(directory::THREADS_MAX)
            .thread_name("bucket")
            // If these threads received a SIGTERM, the process would end without its orderly
            // shutdown.
            .on_thread_start(|| _ = SigSet::all().thread_block())
            .enable_all()
            .build()
            .map_err(|error| format!("can't start the threads for {address}: {error}"))?;
        let shared = Arc::new(SharedBucket {
            address: address.clone(),
            store,
            counts: Mutex::default(),
            runtime: Some(runtime),
        });
        Ok(Bucket { shared, retry_for: Duration::ZERO })
    }

    /// Whether the bucket is a plain directory, which keeps no checksums of its own.
    pub fn is_directory(&self) -> bool {
        matches!(self.shared.store, BucketBackend::Directory(_))
    }

    /// Returns a handle to this bucket whose blocking calls retry for up to a minute. It is for
    /// long work such as a backup, which a short outage of the store must not end.
    pub fn with_retries(&self) -> Bucket {
        Bucket { shared: self.shared.clone(), retry_for: RETRY_FOR }
    }

    /// Stores an object durably. A PUT is only retried if the store has clearly rejected it, since
    /// some stores lose an intact object when a second PUT of it breaks off. After a failure, the
    /// object may still appear.
    pub fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        self.retry(Verb::Put, |shared| shared.put(name.into(), bytes.clone()))
    }

    /// Reads an object or exactly this range of it, up to 1 GiB.
    pub fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        self.retry(Verb::Get, |shared| shared.get(name.into(), range.clone()))
    }

    /// Lists all objects in and below a folder, sorted by name. The folder "" is the whole bucket.
    /// A listing is complete, or it is a failure.
    pub fn list(&self, folder: &str) -> Result<Vec<ListedObject>, Failure> {
        self.retry(Verb::List, |shared| shared.list(folder.trim_end_matches('/').into()))
    }

    /// Deletes an object, if it is there.
    pub fn delete(&self, name: &str) -> Result<(), Failure> {
        self.retry(Verb::Delete, |shared| shared.delete(name.into()))
    }

    /// Like [`Bucket::put`], without waiting. The bucket's threads run `done`: don't block there.
    pub fn put_then(
        &self,
        name: &str,
        bytes: Bytes,
        done: impl FnOnce(Result<(), Failure>) + Send + 'static,
    ) {
        self.start_put(name, bytes, Box::new(done));
    }

    /// Like [`Bucket::get`], without waiting. The bucket's threads run `done`: don't block there.
    pub fn get_then(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        done: impl FnOnce(Result<Bytes, Failure>) + Send + 'static,
    ) {
        self.start_get(name, range, Box::new(done));
    }

    // `start_put` and `start_get` aren't generic, so that a caller's crate doesn't compile the code
    // of the requests again.
    fn start_put(&self, name: &str, bytes: Bytes, done: Done<()>) {
        self.start(self.shared.clone().put(name.into(), bytes), done);
    }

    fn start_get(&self, name: &str, range: Option<Range<u64>>, done: Done<Bytes>) {
        self.start(self.shared.clone().get(name.into(), range), done);
    }

    /// Tests the bucket by putting, getting, listing and deleting a small object. The `timeout` is
    /// for all four requests together.
    pub fn probe(&self, timeout: Duration) -> Result<(), Failure> {
        let shared = self.shared.clone();
        let name = format!("probes/{}", random_name());
        self.wait(async move {
            let mut verb = Verb::Put;
            let tried = within(timeout, async { Ok(shared.probe(&name, &mut verb).await) }).await;
            tried.unwrap_or_else(|late| shared.finish(verb, &name, 0, Err(late)))
        })
    }

    /// The counters of each kind of request: "put", "get", "list" and "delete".
    pub fn counts(&self) -> [(&'static str, Counts); 4] {
        let counts = *self.shared.counts.lock().expect("counting doesn't panic");
        std::array::from_fn(|at| (VERBS[at], counts[at]))
    }

    fn start<T: 'static>(&self, work: impl BucketWork<T>, done: Done<T>) {
        // Logging is turned off for the request, since `object_store` would log each of its
        // retries.
        let work = work.with_subscriber(Dispatch::none());
        let task: futures_lite::future::Boxed<()> = Box::pin(async move { done(work.await) });
        self.shared.runtime.as_ref().expect("the bucket is open").spawn(task);
    }

    fn retry<T: Send + 'static, W: BucketWork<T>>(
        &self,
        verb: Verb,
        request: impl Fn(Arc<SharedBucket>) -> W,
    ) -> Result<T, Failure> {
        let began = Instant::now();
        let mut backoff = BACKOFF_MAX / 16;
        // If the store has never answered, a wrong address is more likely than an outage, and a
        // retry wouldn't help.
        let has_answered =
            || self.counts().iter().any(|(_, counts)| counts.requests > counts.failures);
        loop {
            match self.wait(request(self.shared.clone())) {
                result if began.elapsed() >= self.retry_for => return result,
                Err(Failure::Busy(_)) => {}
                Err(Failure::Away(_)) if !matches!(verb, Verb::Put) && has_answered() => {}
                result => return result,
            }
            std::thread::sleep(backoff);
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    fn wait<T: Send + 'static>(&self, work: impl BucketWork<T>) -> Result<T, Failure> {
        let (sender, receiver) = mpsc::channel();
        self.start(work, Box::new(move |result| _ = sender.send(result)));
        receiver.recv().expect("each request ends")
    }
}

type Done<T> = Box<dyn FnOnce(Result<T, Failure>) + Send>;

trait BucketWork<T>: Future<Output = Result<T, Failure>> + Send + 'static {}
impl<T, F: Future<Output = Result<T, Failure>> + Send + 'static> BucketWork<T> for F {}

impl SharedBucket {
    async fn put(self: Arc<Self>, name: String, bytes: Bytes) -> Result<(), Failure> {
        let length = bytes.len();
        let result = match (check_name(&name), &self.store) {
            (Err(why), _) => Err(Failure::Refused(why)),
            (_, BucketBackend::Directory(directory)) => directory.put(name.clone(), bytes).await,
            (_, BucketBackend::Cloud(cloud)) => cloud.put(&name, bytes).await,
        };
        self.finish(Verb::Put, &name, length, result)
    }

    async fn get(
        self: Arc<Self>,
        name: String,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, Failure> {
        // An HTTP request can't express an empty range.
        if range.as_ref().is_some_and(Range::is_empty) {
            return Ok(Bytes::new());
        }
        let result = match (check_name(&name), &self.store) {
            (Err(why), _) => Err(Failure::Refused(why)),
            (_, BucketBackend::Directory(directory)) => directory.get(name.clone(), range).await,
            (_, BucketBackend::Cloud(cloud)) => cloud.get(&name, range).await,
        };
        self.finish(Verb::Get, &name, result.as_ref().map_or(0, Bytes::len), result)
    }

    async fn list(self: Arc<Self>, folder: String) -> Result<Vec<ListedObject>, Failure> {
        let result = match (check_name(&folder), &self.store) {
            (Err(why), _) if !folder.is_empty() => Err(Failure::Refused(why)),
            (_, BucketBackend::Directory(directory)) => directory.list(&folder).await,
            (_, BucketBackend::Cloud(cloud)) => cloud.list(&folder).await,
        };
        let mut listed = self.finish(Verb::List, &folder, 0, result)?;
        listed.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(listed)
    }

    async fn delete(self: Arc<Self>, name: String) -> Result<(), Failure> {
        let result = match (check_name(&name), &self.store) {
            (Err(why), _) => Err(Failure::Refused(why)),
            (_, BucketBackend::Directory(directory)) => directory.delete(name.clone()).await,
            (_, BucketBackend::Cloud(cloud)) => cloud.delete(&name).await,
        };
        match self.finish(Verb::Delete, &name, 0, result) {
            Err(Failure::Missing(_)) => Ok(()),
            other => other,
        }
    }

    /// Puts, gets, lists and deletes a small object. `verb` always names the running request, so
    /// that the caller can say which one has timed out.
    async fn probe(self: &Arc<Self>, name: &str, verb: &mut Verb) -> Result<(), Failure> {
        let lost = |verb| {
            let why = "the store doesn't show what was just put there: check --bucket-endpoint";
            Err(self.named(verb, name, Failure::Refused(why.into())))
        };
        self.clone().put(name.into(), Bytes::from_static(b"hutong")).await?;
        let read = async {
            *verb = Verb::Get;
            match self.clone().get(name.into(), Some(2..5)).await {
                Ok(bytes) if bytes == "ton" => {}
                Ok(_) | Err(Failure::Missing(_)) => return lost(Verb::Get),
                Err(failure) => return Err(failure),
            }
            *verb = Verb::List;
            let listed = self.clone().list("probes".into()).await?;
            if listed.iter().any(|object| object.name == name) { Ok(()) } else { lost(Verb::List) }
        };
        let read = read.await;
        *verb = Verb::Delete;
        read.and(self.clone().delete(name.into()).await)
    }

    /// Adds a finished request to the counters. If it has failed, its verb and object are put at
    /// the start of the message.
    fn finish<T>(
        &self,
        verb: Verb,
        name: &str,
        bytes: usize,
        result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        let result = result.map_err(|failure| self.named(verb, name, failure));
        let counts = &mut self.counts.lock().expect("counting doesn't panic")[verb as usize];
        counts.requests += 1;
        match result {
            Ok(_) => counts.bytes += bytes as u64,
            Err(Failure::Missing(_)) => {}
            Err(_) => counts.failures += 1,
        }
        result
    }

    fn named(&self, verb: Verb, name: &str, failure: Failure) -> Failure {
        failure.after(&format!("can't {} {}/{name}", VERBS[verb as usize], self.address))
    }
}

impl Drop for SharedBucket {
    fn drop(&mut self) {
        // The threads aren't awaited: this code may run on one of them, and another may hang on a
        // dead network file system.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.shared.address)
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({self})")
    }
}

fn random_name() -> String {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has random numbers");
    format!("{:032x}", u128::from_le_bytes(bytes))
}
