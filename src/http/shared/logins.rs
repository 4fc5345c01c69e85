//! Finds the caller of a request by its header `Authorization`.
//!
//! Only a broker checks a password or a token. A login that it has accepted is remembered with its
//! connections, so a request costs one lookup. The brokers still check the ACLs of each request,
//! and close the connections of a deleted user.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

use super::brokers::{Brokers, LocalNode, is_behind};
use super::limits::{
    PORT_ADDRESS_CHECKS_MAX, PORT_CALLER_IDLE, PORT_CHECK_WAIT, PORT_LOGIN_AGE,
    PORT_LOGIN_AGE_AT_CONNECT, PORT_LOGINS_MAX, PORT_METADATA_AGE,
};
use crate::shared::entrance::Entrance;
use hutong_client::login::Login;
use hutong_client::records::now_ms;
use hutong_node::http::{Refusal, Request};
use hutong_protocol::limits::USER_NAME_BYTES_MAX;
use hutong_protocol::model::time::Wallclock;
use hutong_protocol::security::audit::AuditEvent;
use hutong_protocol::security::names::{ANONYMOUS, Mechanism, USER_PREFIX};
use hutong_protocol::security::scram::Hash;
use hutong_protocol::security::secret::Secret;

/// All that the requests with one login share.
pub trait LoginState {
    fn new(brokers: Brokers) -> Self;

    fn brokers(&self) -> &Brokers;

    /// Forgets what wasn't used for a while. Returns whether anything is left.
    fn tidy(&self) -> bool;
}

/// A value of the header `Authorization`, and what the brokers have said about it.
struct KnownLogin<C> {
    header: Vec<u8>,
    /// The caller and its mechanism, and when the last check began that has succeeded.
    accepted: RefCell<Option<(Rc<C>, Mechanism, Instant)>>,
    /// Held during a check. It has the last failure with its time, for the requests that waited.
    checking: Mutex<Option<(Instant, Refusal)>>,
    used: Cell<Instant>,
}

impl<C: LoginState> KnownLogin<C> {
    /// The caller, if its login is recent enough for an HTTP connection that began at this time.
    fn caller(&self, connected: Instant, now: Instant) -> Option<Rc<C>> {
        let accepted = self.accepted.borrow();
        let (caller, _, at) = accepted.as_ref()?;
        let is_recent = connected <= *at + PORT_LOGIN_AGE_AT_CONNECT && now <= *at + PORT_LOGIN_AGE;
        (is_recent && !caller.brokers().is_refused.get()).then(|| caller.clone())
    }
}

/// A user with its password, or a token.
struct Credentials {
    user: Option<String>,
    secret: Secret,
}

impl Credentials {
    fn parse(header: &str) -> Option<Credentials> {
        let (scheme, rest) = header.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Credentials { user: None, secret: Secret::new(rest.trim()) });
        }
        let both =
            STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let colon = both.iter().position(|byte| *byte == b':')?;
        let user =
            str::from_utf8(&both[..colon]).ok().filter(|user| user.len() <= USER_NAME_BYTES_MAX)?;
        Some(Credentials { user: Some(user.to_owned()), secret: Secret::new(&both[colon + 1..]) })
    }

    fn user_of_token(&self, entrance: &Entrance) -> Option<String> {
        entrance.user_of(str::from_utf8(self.secret.expose()).ok()?)
    }

    /// The mechanisms to try. A user may have a password for only one kind of SCRAM.
    fn mechanisms(&self, offered: &[Mechanism]) -> Vec<Mechanism> {
        let has_all_scram = Hash::ALL.iter().all(|hash| offered.contains(&Mechanism::Scram(*hash)));
        let fits = |mechanism: &Mechanism| match mechanism {
            Mechanism::OauthBearer => self.user.is_none(),
            Mechanism::Scram(_) => self.user.is_some(),
            // PLAIN is checked against the same keys, so it would only fail once more.
            Mechanism::Plain => self.user.is_some() && !has_all_scram,
        };
        Mechanism::ALL
            .into_iter()
            .filter(|mechanism| offered.contains(mechanism) && fits(mechanism))
            .collect()
    }
}

/// The callers of a node.
pub struct Logins<C> {
    node: Rc<LocalNode>,
    /// The only caller, if the listener has no login.
    anonymous: Option<Rc<C>>,
    /// The headers by their hashes, whose key is random.
    known: RefCell<HashMap<u64, Rc<KnownLogin<C>>>>,
    /// The places for checks of new logins, by the caller's address. The brokers only see the
    /// node's address, so they can't tell a guesser from the others.
    checks: RefCell<HashMap<IpAddr, Rc<Semaphore>>>,
    /// Whether some ACLs name hosts, and when the node has said so.
    acls_name_hosts: Cell<Option<(bool, Instant)>>,
}

impl<C: LoginState> Logins<C> {
    pub fn new(node: Rc<LocalNode>) -> Logins<C> {
        let is_open = node.entrance.listener.mechanisms.is_empty();
        let anonymous =
            is_open.then(|| Rc::new(C::new(Brokers::new(node.clone(), Login::default()))));
        let (known, checks, acls_name_hosts) = Default::default();
        Logins { node, anonymous, known, checks, acls_name_hosts }
    }

    /// Whether callers must log in.
    pub fn are_needed(&self) -> bool {
        self.anonymous.is_none()
    }

    /// The value of the header `WWW-Authenticate`.
    pub fn challenge(&self) -> &'static str {
        match self.node.entrance.listener.mechanisms[..] {
            [Mechanism::OauthBearer] => "Bearer realm=\"hutong\"",
            _ => "Basic realm=\"hutong\", charset=\"UTF-8\"",
        }
    }

    /// The caller of a request on an HTTP connection that began at this time.
    pub async fn caller(&self, request: &Request, connected: Instant) -> Result<Rc<C>, Refusal> {
        let from = request.route.client;
        let now = Instant::now();
        self.admit(from, now).await?;
        if let Some(caller) = &self.anonymous {
            return Ok(caller.clone());
        }
        let why = "this needs a login: send the header Authorization, as 'curl -u USER' does";
        let header = request.header("authorization").ok_or_else(|| Refusal::new(401, why))?;
        let known = self.find(header, now);
        match known.caller(connected, now) {
            Some(caller) => Ok(caller),
            None => Box::pin(self.check_in_turn(&known, header, from, (connected, now))).await,
        }
    }

    /// The principal of a request whose caller has been accepted.
    pub fn principal(&self, request: &Request) -> String {
        let header = request.header("authorization").filter(|_| self.are_needed());
        let who = header.and_then(Credentials::parse);
        principal(
            who.and_then(|who| who.user.clone().or_else(|| who.user_of_token(&self.node.entrance))),
        )
    }

    /// Forgets unused logins, and closes idle connections. Returns whether any are left.
    pub fn tidy(&self) -> bool {
        let mut known = self.known.borrow_mut();
        known.retain(|_, known| {
            let caller = known.accepted.borrow().as_ref().map(|(caller, ..)| caller.tidy());
            let is_wanted = caller.is_some() && known.used.get().elapsed() < PORT_CALLER_IDLE;
            is_wanted || Rc::strong_count(known) > 1
        });
        self.checks.borrow_mut().retain(|_, places| Rc::strong_count(places) > 1);
        self.anonymous.as_ref().is_some_and(|caller| caller.tidy()) || !known.is_empty()
    }

    /// Refuses a caller whom the brokers can't judge.
    async fn admit(&self, from: IpAddr, now: Instant) -> Result<(), Refusal> {
        let entrance = &self.node.entrance;
        if entrance.listener.needs_certificate() {
            let why = "every listener with a login asks for a client's certificate, and this port \
                       has none to show: add a SASL_SSL listener that doesn't";
            return Err(Refusal::new(403, why));
        }
        if from.is_loopback() {
            return Ok(());
        }
        let name_hosts = match self.acls_name_hosts.get() {
            Some((name_hosts, at)) if now < at + PORT_METADATA_AGE => name_hosts,
            _ => {
                let told =
                    Box::pin(entrance.facts.acls_name_hosts()).await.ok_or_else(is_behind)?;
                self.acls_name_hosts.set(Some((told, now)));
                told
            }
        };
        let why = "some ACLs name hosts, and the brokers would see the node's address instead of \
                   yours: use a Kafka client, or write these ACLs without hosts";
        if name_hosts { Err(Refusal::new(403, why)) } else { Ok(()) }
    }

    fn find(&self, header: &str, now: Instant) -> Rc<KnownLogin<C>> {
        let mut all = self.known.borrow_mut();
        let hash = std::hash::BuildHasher::hash_one(all.hasher(), header);
        if let Some(known) = all.get(&hash)
            && verify_slices_are_equal(&known.header, header.as_bytes()).is_ok()
        {
            known.used.set(now);
            return known.clone();
        }
        // Logins that have failed make room first, so guesses push out no caller.
        all.retain(|_, known| known.accepted.borrow().is_some() || Rc::strong_count(known) > 1);
        let accepted = all.iter().filter(|(_, known)| known.accepted.borrow().is_some());
        let accepted = Vec::from_iter(accepted.map(|(hash, known)| (known.used.get(), *hash)));
        if let Some((_, oldest)) =
            accepted.iter().min().filter(|_| accepted.len() >= PORT_LOGINS_MAX)
        {
            all.remove(oldest);
        }
        let accepted = RefCell::new(None);
        let checking = Mutex::new(None);
        let used = Cell::new(now);
        let known = Rc::new(KnownLogin { header: header.into(), accepted, checking, used });
        all.insert(hash, known.clone());
        known
    }

    /// Lets a broker check a login. Concurrent requests with the same header share the check.
    async fn check_in_turn(
        &self,
        known: &KnownLogin<C>,
        header: &str,
        from: IpAddr,
        (connected, arrived): (Instant, Instant),
    ) -> Result<Rc<C>, Refusal> {
        let mut last_failure = known.checking.lock().await;
        if let Some(caller) = known.caller(connected, arrived) {
            return Ok(caller);
        }
        if let Some((_, refusal)) = last_failure.as_ref().filter(|(at, _)| *at > arrived) {
            return Err(refusal.clone());
        }
        let checked = self.check(known, header, from).await;
        *last_failure = checked.as_ref().err().map(|refusal| (Instant::now(), refusal.clone()));
        checked
    }

    async fn check(
        &self,
        known: &KnownLogin<C>,
        header: &str,
        from: IpAddr,
    ) -> Result<Rc<C>, Refusal> {
        let why = "the header Authorization can't be read: send Basic with a user and a password, \
                   or Bearer with a token";
        let credentials = Credentials::parse(header).ok_or_else(|| Refusal::new(401, why))?;
        let began = Instant::now();
        let earlier = known.accepted.borrow().clone();
        let (mechanism, outcome) = match earlier {
            Some((caller, mechanism, _)) => {
                let logged_in = caller.brokers().log_in(false).await;
                (mechanism, logged_in.map(|()| caller))
            }
            None => self.check_new(&credentials, from).await?,
        };
        match outcome {
            Ok(caller) => {
                self.audit(&credentials, mechanism, from, None);
                known.accepted.replace(Some((caller.clone(), mechanism, began)));
                Ok(caller)
            }
            Err(Refusal { status: 401, .. }) => {
                let why = match credentials.user {
                    Some(_) => "the login is refused: check the user's name and password",
                    None => "the token is refused: check its issuer, audience and expiry",
                };
                self.audit(&credentials, mechanism, from, Some(why));
                known.accepted.replace(None);
                Err(Refusal::new(401, why))
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Tries each mechanism that fits. Returns the last one, with its outcome.
    async fn check_new(
        &self,
        credentials: &Credentials,
        from: IpAddr,
    ) -> Result<(Mechanism, Result<Rc<C>, Refusal>), Refusal> {
        let new_places = || Rc::new(Semaphore::new(PORT_ADDRESS_CHECKS_MAX));
        let places = self.checks.borrow_mut().entry(from).or_insert_with(new_places).clone();
        let why = "too many logins from this address wait for their checks: try again";
        let place = timeout(PORT_CHECK_WAIT, places.acquire()).await;
        let _place = place.map_err(|_| Refusal::new(429, why))?;
        let mut last = None;
        for mechanism in credentials.mechanisms(&self.node.entrance.listener.mechanisms) {
            let user = credentials.user.as_deref().unwrap_or_default();
            let login = Login::of(mechanism, user, credentials.secret.clone());
            let caller = C::new(Brokers::new(self.node.clone(), login));
            let logged_in = caller.brokers().log_in(true).await;
            let is_refused = caller.brokers().is_refused.get();
            last = Some((mechanism, logged_in.map(|()| Rc::new(caller))));
            if !is_refused {
                break;
            }
        }
        last.ok_or_else(|| match credentials.user {
            Some(_) => {
                Refusal::new(401, "this cluster takes no passwords: send Bearer with a token")
            }
            None => Refusal::new(401, "this cluster takes no tokens: send a user and a password"),
        })
    }

    /// Writes a login to the audit log with the caller's address. The broker's line has the node's.
    fn audit(&self, who: &Credentials, mechanism: Mechanism, from: IpAddr, failure: Option<&str>) {
        let entrance = &self.node.entrance;
        let user =
            who.user.clone().or_else(|| who.user_of_token(entrance).filter(|_| failure.is_none()));
        entrance.facts.security.helpers.audit(Box::new(AuditEvent {
            at: Wallclock(now_ms()),
            kind: "login",
            principal: principal(user),
            host: from.to_string(),
            listener: self.node.api.name().into(),
            action: mechanism.name().into(),
            failure: failure.map(String::from),
            count: 1,
        }));
    }
}

fn principal(user: Option<String>) -> String {
    user.map_or(ANONYMOUS.to_owned(), |user| format!("{USER_PREFIX}{user}"))
}
