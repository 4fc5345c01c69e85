//! What the ports for records and for the schema registry have in common. A program that uses one
//! of them is a *caller*.
//!
//! A port is a Kafka client of its own cluster, with the login of its caller. So the brokers check
//! passwords and apply their ACLs. All requests of a port run on one thread, and wait without
//! blocking it.
//!
//! - `entrance`: the Kafka listener that the ports connect to. The web UI uses it, too
//! - `browsers`: keeps foreign web sites out, and lets listed ones in
//! - `logins`: finds the caller of a request, and remembers its login
//! - `brokers`, `link`: a caller's connections to the brokers
//! - `files`: how many connections of either kind a port may have
//! - `responses`: the form of responses and refusals
//! - `limits`: the limits of all this

pub(crate) mod brokers;
mod browsers;
pub(crate) mod entrance;
mod files;
pub mod limits;
pub(crate) mod link;
mod logins;
pub(crate) mod responses;

use std::cell::RefCell;
use std::net::TcpListener;
use std::rc::Rc;

use crate::shared::entrance::Entrance;
use brokers::LocalNode;
use hutong_node::config::RestConfig;
use hutong_node::http::{Refusal, Request, Response};
use hutong_protocol::model::ids::ListenerId;
use hutong_tls::server::{Handshake, ShardTls};
pub(crate) use logins::LoginState;
use logins::Logins;
use responses::refused;

/// With this, no foreign site can load a response as a script or a picture.
pub(crate) const HEADERS: &[(&str, &str)] = &[("x-content-type-options", "nosniff")];

/// The guards of a port, and its callers.
pub(crate) struct Port<C> {
    config: RestConfig,
    pub node: Rc<LocalNode>,
    pub logins: Logins<C>,
    tls: Option<(RefCell<ShardTls>, ListenerId)>,
}

impl<C: LoginState> Port<C> {
    pub fn new(config: RestConfig, entrance: Entrance) -> Port<C> {
        let certificates = entrance.facts.security.tls.clone();
        let id = entrance.security.rest_id(config.api);
        let tls = id.map(|id| (RefCell::new(ShardTls::new(certificates)), id));
        let node = Rc::new(LocalNode::new(entrance, config.api));
        Port { config, logins: Logins::new(node.clone()), node, tls }
    }

    /// Begins TLS for a new client, if the port has TLS.
    pub fn handshake(&self) -> Option<Handshake> {
        self.tls.as_ref().map(|(tls, id)| tls.borrow_mut().begin(*id))
    }

    /// Lets `route` answer a request, unless a foreign web site may have sent it.
    pub async fn answer(
        &self,
        request: &Request,
        route: impl Future<Output = Result<Response, Refusal>>,
    ) -> Response {
        let origin = match browsers::listed_origin(&self.config, request) {
            Ok(origin) => origin,
            Err(refusal) => return refused(&refusal),
        };
        let answer = if origin.is_some() && request.method == "OPTIONS" {
            Ok(browsers::preflight(self.config.api, request))
        } else if !self.logins.are_needed()
            && let Err(refusal) = browsers::check_host(&self.config, request)
        {
            Err(refusal)
        } else {
            route.await
        };
        let mut response = answer.unwrap_or_else(|refusal| refused(&refusal));
        if response.status == 401 {
            response = response.with_header("www-authenticate", self.logins.challenge());
        }
        match origin {
            Some(origin) => browsers::share_with(origin, response),
            None => response,
        }
    }
}

/// Logs where a port is, and warns if it is open to other machines.
pub(crate) fn announce(config: &RestConfig, port: &TcpListener, entrance: &Entrance) {
    let what = config.api.words();
    let has_tls = entrance.security.rest_id(config.api).is_some();
    let address = port.local_addr().unwrap_or(config.address);
    tracing::info!("{what} at {}://{address}/", if has_tls { "https" } else { "http" });
    if !config.is_loopback() && (!has_tls || entrance.listener.mechanisms.is_empty()) {
        let lack = if has_tls { "a login" } else { "TLS" };
        tracing::warn!("other machines can use {what} without {lack} (--insecure)");
    }
}

/// Whether a path has the steps of a route's pattern. It may end with a slash.
pub(crate) fn matches(pattern: &str, path: &str) -> bool {
    let mut steps = path.strip_suffix('/').unwrap_or(path).split('/');
    let fits = |wanted: &str| {
        steps
            .next()
            .is_some_and(|step| step == wanted || wanted.starts_with('{') && !step.is_empty())
    };
    pattern.split('/').all(fits) && steps.next().is_none()
}
