//! A connection to the endpoint of `--post`, with or without TLS.

use std::io::{self, BufReader, IoSlice, Read};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::answer::{self, EndpointAnswer};
use super::socket::Socket;
use hutong_client::connection::{Endpoint, dial};
use hutong_tls::client::{ClientStream, ClientTls};
use hutong_tls::records::RECORD_BYTES_MAX;
use hutong_tls::session::Session;

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub struct EndpointConnection {
    socket: Socket,
    session: Option<Session>,
}

impl EndpointConnection {
    /// Connects to the server itself. Proxy settings are ignored: a proxy that is meant for
    /// downloads must not get the jobs.
    pub fn open(server: &Endpoint, tls: Option<&ClientTls>) -> Result<EndpointConnection> {
        let stream = dial(server, CONNECT_TIMEOUT)?;
        let (stream, session) = match tls {
            None => (stream, None),
            Some(tls) => {
                ClientStream::secure(stream, &server.host, tls).map_err(for_worker)?.into_parts()
            }
        };
        Ok(EndpointConnection { socket: Socket::new(stream)?, session })
    }

    /// The socket, whose shutdown aborts a request.
    pub fn stream(&self) -> Arc<TcpStream> {
        self.socket.stream.clone()
    }

    /// Whether another request may be sent now.
    pub fn is_idle(&self) -> bool {
        self.socket.is_idle()
    }

    /// Sends a request, and reads its answer.
    pub fn exchange(&mut self, request: Vec<u8>) -> io::Result<EndpointAnswer> {
        let request = match &mut self.session {
            Some(session) => encrypted(session, &request)?,
            None => request,
        };
        self.socket.begin(request.into())?;
        // With a buffer of this size, TLS holds no received bytes back.
        let mut reader = BufReader::with_capacity(RECORD_BYTES_MAX, &mut *self);
        let mut answer = answer::read(&mut reader)?;
        answer.keeps_connection &= reader.buffer().is_empty();
        // An application may confirm a job first, and read it afterwards.
        if answer.is_success() {
            self.socket.finish_sending()?;
        }
        Ok(answer)
    }
}

impl Read for EndpointConnection {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.session {
            Some(session) => session.read(into, |wire| self.socket.read(wire)),
            None => self.socket.read(into),
        }
    }
}

fn encrypted(session: &mut Session, mut plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut records = Vec::new();
    while !plain.is_empty() {
        let taken = session.write(&[IoSlice::new(plain)])?;
        plain = &plain[taken..];
        session.send(&mut records)?;
    }
    Ok(records)
}

/// Corrects the advice in a failed handshake. It names the options that hold the CAs of brokers,
/// and these don't count for an endpoint.
fn for_worker(error: anyhow::Error) -> anyhow::Error {
    match format!("{error:#}").split_once("--ssl-ca") {
        Some((cause, _)) => anyhow!("{cause}SSL_CERT_FILE"),
        None => error,
    }
}
