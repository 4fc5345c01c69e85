//! Checks the tokens of a login, for each mechanism.
//!
//! SCRAM takes microseconds, and is checked in the turn. Passwords of PLAIN and tokens of
//! OAUTHBEARER go to another thread, a few at a time.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::time::Duration;

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::login::{Login, Token};
use crate::metadata::access::Access;
use crate::shard::boundary::output::Output;
use hutong_protocol::limits::{
    FAILING_ADDRESSES_MAX, LOGIN_CHECKS_MAX, UNAUTHENTICATED_FRAME_BYTES_MAX,
};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Time;
use hutong_protocol::security::check::{LoginCheck, LoginResult};
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::scram::{ACTS_AS_ANOTHER, Credential, Hash, ScramServer};
use hutong_protocol::security::secret::Secret;
use hutong_protocol::security::{oauthbearer, plain};

/// How long a failed login waits for its error, as in Kafka.
const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// How long a failed login waits for its error if its address has had more than `FAILURES_FEW`
/// failures within `FAILURES_TIME`.
const FAILURE_DELAY_LONG: Duration = Duration::from_secs(1);
const FAILURES_FEW: u32 = 10;
const FAILURES_TIME: Duration = Duration::from_secs(60);

/// How far a client has come in proving its identity.
#[derive(Default)]
pub(super) enum Proof {
    #[default]
    None,
    Scram(ScramServer),
    /// A password or token waits for its check on another thread. `user` is the name that the
    /// client has sent, if any.
    Checking {
        token: Token,
        user: Option<String>,
        check: LoginCheck,
    },
    /// The client was told that its token is invalid, and must confirm that.
    Invalid,
}

/// A shard's state of the checks of passwords and tokens, which outlasts single logins.
#[derive(Debug, Default)]
pub struct Checks {
    waiting: VecDeque<ConnectionId>,
    under_way: usize,
    /// For each user, a keyed digest of the password that was last verified. The next login only
    /// compares the digest, and skips the slow check.
    passwords: BTreeMap<String, Secret>,
    /// Until when failures are counted, and their number, by the hash of the address.
    failures: FxHashMap<u64, (Time, u32)>,
}

impl Checks {
    pub(super) fn forget_all_but(&mut self, access: &Access) {
        self.passwords.retain(|user, _| access.users.contains_key(user));
    }

    /// Counts a failed login. Returns how long its error must wait.
    pub(super) fn count_failure(&mut self, host: &str, now: Time) -> Duration {
        let count = self.failures_of(host, now);
        *count += 1;
        if *count > FAILURES_FEW { FAILURE_DELAY_LONG } else { FAILURE_DELAY }
    }

    fn failures_of(&mut self, host: &str, now: Time) -> &mut u32 {
        let slot = FxBuildHasher.hash_one(host) % FAILING_ADDRESSES_MAX;
        let (until, count) = self.failures.entry(slot).or_default();
        if *until <= now {
            (*until, *count) = (now + FAILURES_TIME, 0);
        }
        count
    }
}

impl Login<'_> {
    /// Handles a client's next token.
    pub(super) fn on_token(&mut self, token: Token, bytes: &[u8]) {
        let Some(proof) = self.take_proof(token.request_id.connection) else { return };
        let next = match (proof, token.mechanism) {
            _ if bytes.len() > UNAUTHENTICATED_FRAME_BYTES_MAX => Err("its token is too large"),
            (Proof::None, Mechanism::Scram(hash)) => self.begin_scram(token, hash, bytes),
            (Proof::None, Mechanism::Plain) => plain::read(bytes).map(|(user, password)| {
                let own = self.access.users.get(user).and_then(|own| own.keys().next());
                let hash = own.copied().unwrap_or(Hash::Sha256);
                let credential = self.access.credential_or_decoy(user, hash);
                let check = LoginCheck::Password { password, credential };
                Proof::Checking { token, user: Some(user.to_owned()), check }
            }),
            (Proof::None, Mechanism::OauthBearer) => {
                oauthbearer::read(bytes).map(|(user, secret)| {
                    let check = LoginCheck::Token { token: secret, now: self.audit.now.wallclock };
                    Proof::Checking { token, user, check }
                })
            }
            (Proof::Scram(server), _) => {
                let proved = server.finish(bytes);
                return match self.is_current(&server.user, &server.credential).and(proved) {
                    Ok(last) => self.accept(token, &server.user, &last, None),
                    Err(why) => self.refuse(token, Some(&server.user), why),
                };
            }
            (Proof::Invalid | Proof::Checking { .. }, _) => return self.fail_later(token),
        };
        match next {
            Ok(proof) => self.go_on(token, proof),
            Err(why) => self.refuse(token, None, why),
        }
    }

    fn begin_scram(
        &mut self,
        token: Token,
        hash: Hash,
        first: &[u8],
    ) -> Result<Proof, &'static str> {
        let random = self.sessions.random();
        let credential_of = |user: &str| self.access.credential_or_decoy(user, hash);
        let (server, answer) = ScramServer::begin(first, random.expose(), credential_of)?;
        self.answer(token, &answer, None);
        Ok(Proof::Scram(server))
    }

    /// Stores the state of a login for its next step. If it needs a check on another thread, that
    /// check is started or queued.
    fn go_on(&mut self, token: Token, proof: Proof) {
        let connection = token.request_id.connection;
        let Some(exchange) = self.exchange(connection) else { return };
        exchange.proof = proof;
        let Some(check) = self.check_of(connection) else { return };
        self.connections.hold(token.request_id);
        if self.checks.under_way < LOGIN_CHECKS_MAX && self.checks.waiting.is_empty() {
            self.start_check(connection, check);
        } else {
            self.checks.waiting.push_back(connection);
        }
    }

    /// The check that a connection waits for. If its password is known to be right, the client is
    /// accepted instead.
    fn check_of(&mut self, connection: ConnectionId) -> Option<LoginCheck> {
        let Proof::Checking { token, user, check } = &self.exchange(connection)?.proof else {
            return None;
        };
        let token = *token;
        let user = user.clone();
        let check = check.clone();
        // An address with many failed logins may be guessing passwords. It doesn't get the
        // shortcut, so each guess must wait for the slow check.
        let host = &self.sessions.client(connection)?.host;
        let now = self.audit.now.time;
        if let (Some(user), LoginCheck::Password { password, credential }) = (user, &check)
            && *self.checks.failures_of(host, now) <= FAILURES_FEW
            && self.checks.passwords.get(&user) == Some(&self.digest(password, credential))
            && self.is_current(&user, credential).is_ok()
        {
            self.accept(token, &user, "", None);
            return None;
        }
        Some(check)
    }

    fn start_checks(&mut self) {
        while self.checks.under_way < LOGIN_CHECKS_MAX
            && let Some(connection) = self.checks.waiting.pop_front()
        {
            // Another connection may have proved the same password meanwhile.
            if let Some(check) = self.check_of(connection) {
                self.start_check(connection, check);
            }
        }
    }

    fn start_check(&mut self, connection: ConnectionId, check: LoginCheck) {
        self.checks.under_way += 1;
        self.audit.outputs.push_back(Output::CheckLogin { connection, check: Box::new(check) });
    }

    /// Forgets a closed connection. If the client has left before its check was done, that counts
    /// as a failed login: the delay alone may have told it that its password is wrong.
    pub(crate) fn on_closed(&mut self, connection: ConnectionId) {
        if let Some(Proof::Checking { token, user, .. }) = self.take_proof(connection) {
            self.checks.waiting.retain(|waiting| *waiting != connection);
            self.refuse(token, user.as_deref(), "it has left before its login was checked");
        }
        self.sessions.closed(connection);
    }

    fn take_proof(&mut self, connection: ConnectionId) -> Option<Proof> {
        self.exchange(connection).map(|exchange| std::mem::take(&mut exchange.proof))
    }

    /// Handles the result of a check.
    pub(crate) fn on_checked(&mut self, connection: ConnectionId, verdict: LoginResult) {
        self.checks.under_way -= 1;
        if let Some(Proof::Checking { token, user, check }) = self.take_proof(connection) {
            self.decide(token, user.as_deref(), check, verdict);
        }
        self.start_checks();
    }

    fn decide(
        &mut self,
        token: Token,
        claimed: Option<&str>,
        check: LoginCheck,
        verdict: LoginResult,
    ) {
        match (check, verdict) {
            (_, LoginResult::Unavailable(why)) => self.break_off(token.request_id.connection, &why),
            (LoginCheck::Password { password, credential }, verdict) => {
                let user = claimed.unwrap_or_default();
                match self.is_current(user, &credential) {
                    Ok(()) if verdict == LoginResult::Password => {
                        let digest = self.digest(&password, &credential);
                        self.checks.passwords.insert(user.to_owned(), digest);
                        self.accept(token, user, "", None);
                    }
                    Ok(()) => self.refuse(token, claimed, "the password is wrong"),
                    Err(why) => self.refuse(token, claimed, why),
                }
            }
            (_, LoginResult::Token { user, .. }) if claimed.is_some_and(|other| other != user) => {
                self.refuse(token, Some(&user), ACTS_AS_ANOTHER);
            }
            (_, LoginResult::Token { user, expires }) => {
                let left = expires.0.saturating_sub(self.audit.now.wallclock.0).max(0);
                self.accept(token, &user, "", Some(Duration::from_millis(left as u64)));
            }
            (_, LoginResult::Refused(why)) => {
                self.report_failure(token, claimed, &why);
                self.answer(token, oauthbearer::INVALID_TOKEN, None);
                self.go_on(token, Proof::Invalid);
            }
            (_, LoginResult::Password) => unreachable!("a token is no password"),
        }
    }

    /// Checks that `credential` is still the user's. It may be a decoy for a user that doesn't
    /// exist, or may have changed during the login.
    fn is_current(&self, user: &str, credential: &Credential) -> Result<(), &'static str> {
        match self.access.credential(user, credential.hash) {
            Some(current) if current == credential => Ok(()),
            Some(_) => Err("the password has just changed"),
            None => Err("there is no such user, or it has no credential for this mechanism"),
        }
    }

    fn digest(&self, password: &Secret, credential: &Credential) -> Secret {
        let parts = [b"password", credential.stored_key.expose(), password.expose()];
        self.sessions.config.secret.derive(&parts)
    }
}
