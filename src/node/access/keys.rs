//! Keeps the identity provider's keys up to date, on a thread of its own.
//!
//! The keys are read at intervals, and when a token names an unknown key. Only one login of the
//! node waits for that read. Other logins with an unknown key are told to try again. So a slow
//! provider can't use up a shard's limit of pending checks, and a new key is never refused because
//! the node's keys are stale.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use flume::RecvTimeoutError;

use super::logins::LoginAsker;
use crate::config::ConfigError;
use crate::config::security::{KeySource, Oauth};
use hutong_protocol::model::text;
use hutong_protocol::model::time::Wallclock;
use hutong_protocol::security::check::LoginResult;
use hutong_protocol::security::secret::Secret;
use hutong_protocol::security::token::{KeySet, TokenRules, UnknownKey};
use hutong_tls::{https, secret_file};

#[cfg(test)]
mod tests;

/// How often a URL is read. A key that the provider has withdrawn works this long at most.
const URL_PERIOD: Duration = Duration::from_secs(300);
/// How often a file of keys is read, and how soon a URL of keys is tried again after a failure.
const SHORT_PERIOD: Duration = Duration::from_secs(10);
/// The shortest time between two reads of the keys that tokens with unknown keys cause. Any client
/// can send such tokens.
const UNKNOWN_KEY_PAUSE: Duration = Duration::from_secs(3);
/// How long the provider may take. With the pause, this is less than a client has for its login.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

const NO_KEYS: &str = "it has no key for signatures by RSA, P-256, P-384 or Ed25519";

/// The identity provider's current keys, and the handle of the thread that renews them.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    shared: Arc<KeyState>,
    /// Asks for a read, with the login that waits for it.
    wishes: flume::Sender<Option<WaitingLogin>>,
}

#[derive(Debug)]
struct KeyState {
    rules: TokenRules,
    set: Mutex<KeySet>,
    has_waiting: AtomicBool,
    failures: AtomicU64,
}

/// A login whose key was unknown.
struct WaitingLogin {
    asker: LoginAsker,
    token: Secret,
    now: Wallclock,
}

impl Keys {
    /// Starts the thread that renews the keys. A file must have keys from the start. A provider's
    /// URL may be down, since the node has other clients to serve.
    pub fn start(oauth: Oauth) -> Result<Keys> {
        let Oauth { keys: source, rules } = oauth;
        let mut set = KeySet::default();
        if let KeySource::File(_) = source {
            let wrong = |why: &str| {
                ConfigError::Invalid(format!(
                    "--sasl-oauthbearer-jwks-endpoint-url {source} can't be used: {why}. Name the \
                     identity provider's JWKS."
                ))
            };
            set = read(&source).and_then(|text| KeySet::parse(&text)).map_err(|why| wrong(&why))?;
            if set.count() == 0 {
                return Err(wrong(NO_KEYS).into());
            }
        }
        let (keys, wishes) = Keys::new(rules, set);
        let reader = KeyReader { source, shared: keys.shared.clone(), last: None };
        let thread = std::thread::Builder::new().name("oauth-keys".into());
        thread
            .spawn(move || reader.run(|period| wishes.recv_timeout(period)))
            .context("can't start the thread for keys")?;
        Ok(keys)
    }

    fn new(rules: TokenRules, set: KeySet) -> (Keys, flume::Receiver<Option<WaitingLogin>>) {
        let shared =
            KeyState { rules, set: set.into(), has_waiting: false.into(), failures: 0.into() };
        let (wishes, receiver) = flume::unbounded();
        (Keys { shared: Arc::new(shared), wishes }, receiver)
    }

    /// Checks a token, and answers now or after the next read.
    pub fn check(&self, asker: LoginAsker, token: Secret, now: Wallclock) {
        match self.shared.check(&token, now) {
            Ok(verdict) => asker.answer(verdict),
            Err(UnknownKey) if self.shared.has_waiting.swap(true, Ordering::SeqCst) => {
                let why = "the token's key is unknown, and the keys are being read again";
                asker.answer(LoginResult::Unavailable(why.into()));
            }
            Err(UnknownKey) => {
                // Sending can't fail, since the thread that reads the keys runs as long as there is
                // a sender.
                let _ = self.wishes.send(Some(WaitingLogin { asker, token, now }));
            }
        }
    }

    pub fn reload(&self) {
        if self.wishes.is_empty() {
            let _ = self.wishes.send(None);
        }
    }

    pub fn failures(&self) -> u64 {
        self.shared.failures.load(Ordering::Relaxed)
    }
}

impl KeyState {
    fn set(&self) -> MutexGuard<'_, KeySet> {
        self.set.lock().expect("a panic ends the process")
    }

    fn check(&self, token: &Secret, now: Wallclock) -> Result<LoginResult, UnknownKey> {
        self.set().check(&self.rules, token, now)
    }
}

/// The state of the thread that reads the identity provider's keys.
struct KeyReader {
    source: KeySource,
    shared: Arc<KeyState>,
    /// The text of the last read, if that has worked.
    last: Option<String>,
}

impl KeyReader {
    /// Renews the keys for as long as the node runs. `next_wish` waits for a request to read them,
    /// up to the given timeout.
    fn run(
        mut self,
        mut next_wish: impl FnMut(Duration) -> Result<Option<WaitingLogin>, RecvTimeoutError>,
    ) {
        let mut pause_ends = Instant::now();
        self.renew();
        loop {
            let period = match (&self.source, &self.last) {
                (KeySource::Url { .. }, Some(_)) => URL_PERIOD,
                _ => SHORT_PERIOD,
            };
            match next_wish(period) {
                Ok(Some(waiting)) => {
                    std::thread::sleep(pause_ends.saturating_duration_since(Instant::now()));
                    self.renew();
                    pause_ends = Instant::now() + UNKNOWN_KEY_PAUSE;
                    self.answer(waiting);
                }
                Ok(None) | Err(RecvTimeoutError::Timeout) => self.renew(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Reads the keys. If that fails, the old ones stay.
    fn renew(&mut self) {
        let source = &self.source;
        let before = self.last.take();
        match read(source).and_then(|text| Ok((KeySet::parse(&text)?, text))) {
            Ok((set, text)) => {
                let count = set.count();
                // An empty set of keys also replaces the old one, since the provider may have
                // withdrawn its only key.
                *self.shared.set() = set;
                self.last = Some(text);
                match count {
                    _ if self.last == before => {}
                    0 => tracing::warn!("no token is valid by {source}: {NO_KEYS}"),
                    _ => tracing::info!("keys for tokens: {count} from {source}"),
                }
            }
            Err(why) => {
                self.shared.failures.fetch_add(1, Ordering::Relaxed);
                let count = self.shared.set().count();
                tracing::warn!(
                    "can't get the keys for tokens from {source}: {why}; known keys: {count}"
                );
            }
        }
    }

    fn answer(&self, WaitingLogin { asker, token, now }: WaitingLogin) {
        let verdict = self.shared.check(&token, now).unwrap_or_else(|UnknownKey| match self.last {
            Some(_) => {
                LoginResult::Refused("the token names no key of the identity provider".into())
            }
            None => LoginResult::Unavailable("the identity provider's keys can't be read".into()),
        });
        self.shared.has_waiting.store(false, Ordering::SeqCst);
        asker.answer(verdict);
    }
}

fn read(source: &KeySource) -> Result<String, String> {
    match source {
        KeySource::File(path) => secret_file::read_small(path),
        KeySource::Url { url, is_loopback } => {
            text::decode(&https::get(url, None, *is_loopback, FETCH_TIMEOUT)?)
        }
    }
}
