//! Serves the requests of one connection, until its client leaves or misses a deadline.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

use super::Site;
use super::call::{Call, HttpClient};
use super::message::{Request, Response};
use super::stream::HttpStream;
use hutong_protocol::limits::{HTTP_HEADERS_MAX, HTTP_REQUEST_BYTES_MAX};

/// How long to wait for the client to close after the last response. A socket that is closed with
/// unread bytes is reset, and its client may then never see why its body was refused.
const LINGER: Duration = Duration::from_secs(2);
/// The most bytes that a connection reads ahead.
const BUFFER_BYTES_MAX: usize = 64 << 10;

pub(super) async fn serve<S: Site>(site: Rc<S>, socket: TcpStream, client: Rc<HttpClient>) {
    // One timer follows all deadlines of the connection, so a request sets none.
    let deadline_passes = async {
        while client.deadline.get() > Instant::now() {
            sleep_until(client.deadline.get()).await;
        }
    };
    futures_lite::future::or(converse(&*site, socket, &client), deadline_passes).await;
}

async fn converse<S: Site>(site: &S, socket: TcpStream, client: &Rc<HttpClient>) {
    let handshake = site.handshake();
    let needs_tls = handshake.is_some();
    let Ok(mut stream) = HttpStream::accept(socket, handshake).await else { return };
    let lacks_tls = needs_tls && !stream.is_tls();
    let service = service_fn(move |request: hyper::Request<Incoming>| async move {
        client.renew();
        let (head, body) = request.into_parts();
        let request = Request::new(head, client.route);
        let call = Call::new(body, client.clone());
        let response = match lacks_tls {
            true => Response::error(400, "this port has TLS: write https://\n"),
            false => site.answer(request, call).await,
        };
        client.is_at_work.set(false);
        client.renew();
        Ok::<hyper::Response<Full<Bytes>>, Infallible>(response.for_hyper(S::HEADERS))
    });
    let _ = Builder::new()
        // Tools such as netcat close their side of the connection behind the request.
        .half_close(true)
        .title_case_headers(true)
        .header_read_timeout(None)
        .max_headers(HTTP_HEADERS_MAX)
        .max_header_size(HTTP_REQUEST_BYTES_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(&mut stream), service)
        .await;
    let _ = timeout(LINGER, linger(stream)).await;
}

async fn linger(mut stream: HttpStream) {
    let _ = stream.shutdown().await;
    let mut socket = stream.into_socket();
    let mut ignored = vec![0; HTTP_REQUEST_BYTES_MAX];
    while matches!(socket.read(&mut ignored).await, Ok(1..)) {}
}
