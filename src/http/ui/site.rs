//! Takes a browser's request, finds out who sent it, and passes it on.

use std::cell::RefCell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::api::changes::{self, CHANGES};
use super::api::{self, Handler, Visitor};
use super::assets;
use super::audit::Audit;
use super::form::Form;
use super::limits::{
    WEB_UI_CHANGE_BYTES_MAX, WEB_UI_CLIENT_TIMEOUT, WEB_UI_CLIENTS_MAX, WEB_UI_CONNECTION_IDLE,
    WEB_UI_LARGE_CHANGES_MAX, WEB_UI_LOGIN_CHECKS_MAX,
};
use super::problem::{Problem, Result};
use super::schemas::{SchemaOrigin, Schemas};
use super::sessions::{Sessions, VisitorIdentity};
use crate::shared::entrance::Entrance;
use hutong_client::login::{Login, random};
use hutong_node::config::WebUiConfig;
use hutong_node::http::{Call, Jobs, Priority, Refusal, Request, Response, Site, hosts};
use hutong_node::metrics::MetricsSource;
use hutong_node::metrics::node_stats::StatsCollector;
use hutong_protocol::limits::{HTTP_JOBS_MAX, HTTP_REQUEST_BYTES_MAX};
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::secret::Secret;
use hutong_tls::server::{Handshake, ShardTls};

/// Each request for data has this header, with any text before a login. A foreign site can't make
/// a browser send it. A cookie would also go to every other port of the same host.
const SESSION_HEADER: &str = "hutong-session";

/// The path from which `hutong top` reads the node's metrics. The address of `--metrics` has the
/// same path.
const SNAPSHOT: &str = "/snapshot.json";

/// The state of the web UI that the HTTP server's thread owns.
pub struct WebUi {
    config: WebUiConfig,
    tls: Option<RefCell<ShardTls>>,
    shared: Arc<SiteState>,
    jobs: Jobs,
    /// Brokers delay refusals, so guessers could occupy all threads if logins hadn't their own.
    logins: Jobs,
    large_changes: Semaphore,
}

/// The state of the web UI that the threads which answer requests share.
struct SiteState {
    entrance: Entrance,
    audit: Mutex<Audit>,
    sessions: Mutex<Sessions>,
    node_stats: Mutex<StatsCollector>,
    metrics: MetricsSource,
    schemas: SchemaOrigin,
    /// The reason why the web UI allows no changes, or `None` if it allows them.
    read_only: Option<&'static str>,
    began: Instant,
}

impl WebUi {
    /// Creates the web UI, without any sessions.
    pub fn new(config: WebUiConfig, entrance: Entrance) -> WebUi {
        let read_only = match (config.changes, entrance.listener.mechanisms.is_empty()) {
            (Some(false), _) => Some("the node was started with --page-changes=false"),
            (None, true) => Some("without a login, changes need 'hutong serve --page-changes'"),
            _ => None,
        };
        let facts = &entrance.facts;
        let tls =
            entrance.security.page.as_ref().map(|_| ShardTls::new(facts.security.tls.clone()));
        let shared = SiteState {
            audit: Mutex::new(Audit::new(facts.clone())),
            metrics: MetricsSource::new(facts.clone()),
            schemas: SchemaOrigin::new(config.registry.as_ref(), facts),
            entrance,
            sessions: Mutex::default(),
            node_stats: Mutex::default(),
            read_only,
            began: Instant::now(),
        };
        WebUi {
            config,
            tls: tls.map(RefCell::new),
            shared: Arc::new(shared),
            jobs: Jobs::new(HTTP_JOBS_MAX, Priority::Low),
            logins: Jobs::new(WEB_UI_LOGIN_CHECKS_MAX, Priority::Low),
            large_changes: Semaphore::new(WEB_UI_LARGE_CHANGES_MAX),
        }
    }

    /// Says why a request is refused by its head alone, whoever has sent it.
    fn why_refused(&self, request: &Request) -> Option<&'static str> {
        let is_own = |host| hosts::is_own(self.config.address, &self.config.hosts, host);
        if !request.header("host").is_some_and(is_own) {
            return Some("the web UI doesn't answer under this name: add it to --page-hosts\n");
        }
        let lacks_session = is_for_data(request) && request.header(SESSION_HEADER).is_none();
        (lacks_session && has_known_method(request))
            .then_some("a request for data needs the header Hutong-Session\n")
    }

    /// Answers a change whose form may have a large record. Only a visitor who may change things
    /// gets the memory for it.
    async fn answer_large_change(&self, request: Request, mut call: Call) -> Response {
        let shared = self.shared.clone();
        let mut request = match self.jobs.run(move || shared.admit_change(request)).await {
            Ok(Ok(request)) => request,
            Ok(Err(problem)) => return problem.into(),
            Err(refusal) => return refusal.into(),
        };
        let _place = self.large_changes.acquire().await;
        match call.body(WEB_UI_CHANGE_BYTES_MAX).await {
            Ok(body) => request.body = body,
            Err(Refusal { status: 413, .. }) => {
                let why = format!(
                    "the form is larger than {WEB_UI_CHANGE_BYTES_MAX} bytes, which no topic \
                     takes: shorten it"
                );
                return Response::error(413, why);
            }
            Err(refusal) => return refusal.into(),
        }
        self.work_on(request, &call).await
    }

    async fn route(&self, mut request: Request, mut call: Call) -> Response {
        let why_refused = self.why_refused(&request);
        if is_change(&request) && why_refused.is_none() && call.may_be_large() {
            return self.answer_large_change(request, call).await;
        }
        let read = call.body(HTTP_REQUEST_BYTES_MAX).await.map(|body| request.body = body);
        match (read, why_refused) {
            (Err(refusal), _) if !is_change(&request) || why_refused.is_none() => refusal.into(),
            (_, Some(why)) => {
                self.shared.audit(&request, self.shared.identify(&request), Some(why.trim_end()));
                Response::error(403, why)
            }
            _ if !has_known_method(&request) => Response::only_get(),
            _ if is_for_data(&request) => self.work_on(request, &call).await,
            _ => assets::get(&request.path),
        }
    }

    async fn work_on(&self, request: Request, call: &Call) -> Response {
        let is_login = request.method == "POST" && request.path == "/api/session";
        let jobs = if is_login { &self.logins } else { &self.jobs };
        let shared = self.shared.clone();
        let job = move || match shared.answer(&request) {
            Ok(_) if request.path == SNAPSHOT => shared.metrics.snapshot(),
            Ok(value) => Response::ok("application/json", value.to_string()),
            Err(problem) => problem.into(),
        };
        jobs.answer(call, job).await
    }
}

impl Site for WebUi {
    const CLIENT_TIMEOUT: Duration = WEB_UI_CLIENT_TIMEOUT;
    const HEADERS: &'static [(&'static str, &'static str)] = &[
        (
            "content-security-policy",
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src \
             'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
             require-trusted-types-for 'script'",
        ),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-resource-policy", "same-origin"),
    ];

    fn clients_max(&self) -> usize {
        WEB_UI_CLIENTS_MAX
    }

    fn bodies_bytes_max(&self) -> usize {
        WEB_UI_LARGE_CHANGES_MAX * WEB_UI_CHANGE_BYTES_MAX
    }

    fn handshake(&self) -> Option<Handshake> {
        Some(self.tls.as_ref()?.borrow_mut().begin(self.shared.entrance.security.page_id()))
    }

    async fn answer(&self, request: Request, call: Call) -> Response {
        let response = self.route(request, call).await;
        match response.status {
            401 => response.with_header("www-authenticate", "Hutong-Session"),
            _ => response,
        }
    }

    fn tidy(&self) -> bool {
        let has_sessions = lock(&self.shared.sessions).tidy(Instant::now());
        let has_refusals = lock(&self.shared.audit).tidy();
        // The HTTP server's thread must not block on the lock of the nodes' cached metrics, whose
        // holder may be waiting for other nodes.
        let Ok(mut node_stats) = self.shared.node_stats.try_lock() else { return true };
        if node_stats.at.is_some_and(|at| at.elapsed() >= WEB_UI_CONNECTION_IDLE) {
            *node_stats = StatsCollector::default();
        }
        has_sessions || has_refusals || node_stats.at.is_some()
    }
}

impl SiteState {
    fn answer(&self, request: &Request) -> Result<Value> {
        let identity = self.identify(request);
        let outcome = self.answer_to(identity.clone(), request);
        self.audit(request, identity, outcome.as_ref().err().map(|problem| problem.told().1));
        outcome
    }

    /// Finds the identity of a request's sender. Returns `None` if the visitor must log in first.
    fn identify(&self, request: &Request) -> Option<VisitorIdentity> {
        match self.entrance.listener.mechanisms.is_empty() {
            true => Some(VisitorIdentity::default()),
            false => lock(&self.sessions).find(request.header(SESSION_HEADER)?, Instant::now()),
        }
    }

    /// Writes a request to the audit log if it is a change, whether it has succeeded, or the web UI
    /// or a broker has refused it.
    fn audit(&self, request: &Request, identity: Option<VisitorIdentity>, failure: Option<&str>) {
        if is_change(request) {
            let user = identity
                .filter(|identity| identity.login.mechanism().is_some())
                .map(|identity| identity.user);
            lock(&self.audit).change(user.as_deref(), request, failure);
        }
    }

    /// Refuses a change before its form is read, as [`SiteState::answer`] would afterwards.
    fn admit_change(&self, request: Request) -> Result<Request> {
        let identity = self.identify(&request);
        let outcome = self.entrance.admit(request.route).and_then(|()| match identity {
            Some(_) => self.check_writable(),
            None => Err(ended_session()),
        });
        if let Err(problem) = &outcome {
            self.audit(&request, identity, Some(problem.told().1));
        }
        outcome.map(|()| request)
    }

    fn answer_to(&self, identity: Option<VisitorIdentity>, request: &Request) -> Result<Value> {
        self.entrance.admit(request.route)?;
        let mechanisms = &self.entrance.listener.mechanisms;
        match (request.method.as_str(), request.path.as_str(), identity) {
            ("GET", "/api/session", identity) => Ok(json!({
                "mechanisms": mechanisms.iter().map(|offered| offered.name()).collect::<Value>(),
                "user": identity.map(|identity| identity.user),
                "readOnly": self.read_only,
                "node": self.entrance.facts.node,
            })),
            ("POST", "/api/session", _) => self.log_in(&Form::new(&request.body)),
            (_, _, None) => Err(ended_session()),
            ("DELETE", "/api/session", Some(identity)) => {
                lock(&self.sessions).close(&identity);
                Ok(Value::Null)
            }
            ("POST", _, Some(identity)) => self.change(&identity, request),
            (_, SNAPSHOT, Some(identity)) => self.ask(&identity, api::may_see_all, &Form::new(b"")),
            (_, path, Some(identity)) => {
                self.ask(&identity, api::handler(path)?, &Form::new(request.query.as_bytes()))
            }
        }
    }

    fn change(&self, identity: &VisitorIdentity, request: &Request) -> Result<Value> {
        let (handler, _) = changes::find(&request.path)?;
        self.check_writable()?;
        self.ask(identity, handler, &Form::new(&request.body))
    }

    fn check_writable(&self) -> Result<()> {
        let refuse = |why| Err(Problem::Forbidden(format!("the web UI only reads: {why}")));
        self.read_only.map_or(Ok(()), refuse)
    }

    fn log_in(&self, form: &Form) -> Result<Value> {
        let mechanism = Mechanism::from_name(form.text("mechanism"))
            .filter(|mechanism| self.entrance.listener.mechanisms.contains(mechanism))
            .ok_or_else(|| Problem::Bad("the listener doesn't offer this mechanism".into()))?;
        let user = if mechanism == Mechanism::OauthBearer { "" } else { form.text("user") };
        let login = Login::of(mechanism, user, Secret::new(form.text("password")));
        let (reloads, _) = self.entrance.facts.security.tls.reloads();
        let cluster = self.entrance.connect(login.clone())?;
        let token = BASE64_URL_SAFE_NO_PAD.encode(random::<32>().map_err(anyhow::Error::msg)?);
        let user = match mechanism {
            Mechanism::OauthBearer => {
                self.entrance.user_of(form.text("password")).unwrap_or_default()
            }
            _ => user.to_owned(),
        };
        let identity = VisitorIdentity { token: token.clone(), user, login };
        let mut sessions = lock(&self.sessions);
        sessions.keep_cluster(&identity, cluster, reloads);
        sessions.open(identity, Instant::now());
        Ok(json!({ "token": token }))
    }

    /// Runs a handler on connections of this visitor.
    fn ask(&self, identity: &VisitorIdentity, handler: Handler, form: &Form) -> Result<Value> {
        let facts = &self.entrance.facts;
        let node_stats = || lock(&self.node_stats).now(facts);
        let (reloads, _) = self.entrance.facts.security.tls.reloads();
        let kept = || lock(&self.sessions).take_cluster(identity, reloads);
        let connect = || kept().map_or_else(|| self.entrance.connect(identity.login.clone()), Ok);
        let schemas = Schemas::new(&self.schemas, &connect);
        let visit = |cluster| Visitor::new(cluster, facts, &node_stats, &schemas, self.began);
        // The broker closes a connection whose user was deleted. A new login then tells why.
        let visitor = match kept().map(visit) {
            Some(Ok(visitor)) => Ok(visitor),
            _ => self.entrance.connect(identity.login.clone()).and_then(visit),
        };
        if let Err(Problem::Unknown(_)) = visitor {
            lock(&self.sessions).close(identity);
        }
        let mut visitor = visitor?;
        let answer = handler(&mut visitor, form);
        for cluster in schemas.take_cluster().into_iter().chain([visitor.cluster]) {
            lock(&self.sessions).keep_cluster(identity, cluster, reloads);
        }
        answer
    }
}

fn ended_session() -> Problem {
    Problem::Unknown("your session has ended: log in again".into())
}

fn has_known_method(request: &Request) -> bool {
    request.method == "GET" || request.path == "/api/session" || is_change(request)
}

fn is_for_data(request: &Request) -> bool {
    request.path.starts_with("/api/") || request.path == SNAPSHOT
}

fn is_change(request: &Request) -> bool {
    request.method == "POST" && request.path.starts_with(CHANGES)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
