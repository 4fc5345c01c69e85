//! Serves the requests of one connection, until its client leaves or misses a deadline.

use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Site;
use super::call::{Call, HttpClient, Refusal};
use super::message::{Request, Response};
use super::stop::GRACE;
use super::stream::HttpStream;
use hutong_protocol::limits::{HTTP_HEADERS_MAX, HTTP_REQUEST_BYTES_MAX};

/// How long to wait for the client to close after the last response. A socket that is closed with
/// unread bytes is reset, and its client may then never see why its body was refused.
const LINGER: Duration = Duration::from_secs(2);
/// The same wait while the node stops.
const LINGER_AT_STOP: Duration = Duration::from_millis(50);
/// After the order to stop, a connection stays open for so long. So a request that the kernel has
/// received is read first.
const IN_FLIGHT: Duration = Duration::from_millis(10);
/// While the node stops, a connection is only closed after it has been idle for so long.
const NEXT_REQUEST: Duration = Duration::from_millis(500);
/// The most bytes that a connection reads ahead.
const BUFFER_BYTES_MAX: usize = 64 << 10;

pub(super) async fn serve<S: Site>(site: Rc<S>, socket: TcpStream, client: Rc<HttpClient>) {
    // One timer follows all deadlines of the connection, so a request sets none.
    let deadline_passes = async {
        while client.deadline.get() > Instant::now() {
            sleep_until(client.deadline.get()).await;
        }
    };
    or(converse(&*site, socket, &client), deadline_passes).await;
}

async fn converse<S: Site>(site: &S, socket: TcpStream, client: &Rc<HttpClient>) {
    let handshake = site.handshake();
    let needs_tls = handshake.is_some();
    let accepts = async { HttpStream::accept(socket, handshake).await.ok() };
    let Some(mut stream) = or(accepts, until_closing(client)).await else { return };
    let lacks_tls = needs_tls && !stream.is_tls();
    let service = service_fn(move |request: hyper::Request<Incoming>| async move {
        client.renew();
        let (head, body) = request.into_parts();
        let request = Request::new(head, client.route);
        let call = Call::new(body, client.clone());
        let mut response = match lacks_tls {
            true => Response::error(400, "this port has TLS: write https://\n"),
            false => {
                let may_write = !matches!(request.method.as_str(), "GET" | "OPTIONS");
                or(site.answer(request, call), give_up(site, client, may_write)).await
            }
        };
        if client.stop.is_given() {
            response = response.with_header("connection", "close");
        }
        client.is_at_work.set(false);
        client.renew();
        Ok::<hyper::Response<Full<Bytes>>, Infallible>(response.for_hyper(S::HEADERS))
    });
    let mut builder = Builder::new();
    builder
        // Tools such as netcat close their side of the connection behind the request.
        .half_close(true)
        .title_case_headers(true)
        .header_read_timeout(None)
        .max_headers(HTTP_HEADERS_MAX)
        .max_header_size(HTTP_REQUEST_BYTES_MAX)
        .max_buf_size(BUFFER_BYTES_MAX);
    {
        let mut connection = pin!(builder.serve_connection(TokioIo::new(&mut stream), service));
        let ends = async { Some(connection.as_mut().await) };
        if or(ends, until_closing(client)).await.is_none() {
            // This closes an idle connection, and any other after its response.
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }
    let wait = if client.stop.is_given() { LINGER_AT_STOP } else { LINGER };
    let _ = timeout(wait, linger(stream)).await;
}

/// Waits for the order to stop, and then for the next request of a client that was just active.
/// A client can't tell a connection that was closed before its request from a lost answer.
async fn until_closing<T>(client: &HttpClient) -> Option<T> {
    client.stop.given().await;
    sleep(IN_FLIGHT).await;
    sleep_until(client.last_active() + NEXT_REQUEST).await;
    None
}

/// The response to a request that isn't done in time after the order to stop.
async fn give_up<S: Site>(site: &S, client: &HttpClient, may_write: bool) -> Response {
    client.stop.given().await;
    sleep(GRACE).await;
    site.refuse(match may_write && client.is_at_work.get() {
        true => Refusal::new(504, "the node stops, and it is unknown whether the change was made"),
        false => Refusal::new(503, "the node stops: ask another one"),
    })
}

async fn linger(mut stream: HttpStream) {
    let _ = stream.shutdown().await;
    let mut socket = stream.into_socket();
    let mut ignored = vec![0; HTTP_REQUEST_BYTES_MAX];
    while matches!(socket.read(&mut ignored).await, Ok(1..)) {}
}
