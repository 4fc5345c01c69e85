//! Keeps foreign web sites from using this port through the browser of somebody who visits them.
//!
//! A browser names the site in the header `Origin` of each POST, and of each read by a script of
//! another site. Other programs send no such header.

use hutong_node::config::{RestApi, RestConfig};
use hutong_node::http::{Refusal, Request, Response, hosts};

/// Refuses a request from a site that isn't listed. Returns the origin of one that is.
pub fn listed_origin<'a>(
    config: &'a RestConfig,
    request: &Request,
) -> Result<Option<&'a str>, Refusal> {
    if !request.headers().any(|(name, _)| name == "origin") {
        return Ok(None);
    }
    let listed =
        config.origins.iter().find(|origin| request.header("origin") == Some(origin.as_str()));
    let name = config.api.name();
    let why = format!("this port takes no requests from that web site: add it to --{name}-origins");
    listed.map(|origin| Some(origin.as_str())).ok_or_else(|| Refusal::new(403, why))
}

/// Refuses a request under a foreign name, with which a site could pass for this port itself. That
/// only matters without a login, since a browser has none for such a name.
pub fn check_host(config: &RestConfig, request: &Request) -> Result<(), Refusal> {
    let is_own = |host: &str| hosts::is_own(config.address, &config.hosts, host);
    let mut named = request.headers().filter(|(name, _)| *name == "host");
    match named.all(|(_, host)| str::from_utf8(host).is_ok_and(is_own)) {
        true => Ok(()),
        false => Err(Refusal::new(
            403,
            format!(
                "this port doesn't answer under that host name: add it to --{}-hosts",
                config.api.name()
            ),
        )),
    }
}

/// The answer to a browser that asks whether a listed site may send a request.
pub fn preflight(api: RestApi, request: &Request) -> Response {
    let methods = match api {
        RestApi::Records => "GET, HEAD, POST",
        RestApi::Registry => "GET, HEAD, POST, PUT, DELETE",
    };
    let headers = request.header("access-control-request-headers").unwrap_or("authorization");
    Response::new(204, "text/plain", bytes::Bytes::new())
        .with_header("access-control-allow-methods", methods)
        .with_header("access-control-allow-headers", headers)
        .with_header("access-control-allow-private-network", "true")
        .with_header("access-control-max-age", "600")
}

/// Lets the scripts of a listed site read a response.
pub fn share_with(origin: &str, response: Response) -> Response {
    response
        .with_header("access-control-allow-origin", origin)
        .with_header("access-control-expose-headers", "Retry-After")
        .with_header("vary", "Origin")
}
