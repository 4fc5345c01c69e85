//! A connection to a node from outside its cluster, with one question at a time. It blocks, and is
//! for tools, for nodes that haven't joined or aren't open yet, and for metrics.
//!
//! Each connection begins with the hello of an admin client, which is no member of the cluster. The
//! node's answer tells which node and shard it is, and which version of the protocol it speaks.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};

use crate::os::program;
use hutong_core::shard::peers::hello::{ADMIN_CLIENT, Hello, hello_answer};
use hutong_core::shard::peers::refusal::Refusal;
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::admin_call::{self, AdminCall};
use hutong_protocol::duplex::{self, FrameKind, Frames, Outstanding};
use hutong_protocol::limits::FRAME_BYTES_MAX;
use hutong_protocol::model::refusal::AdminRefusal;
use hutong_tls::client::{ClientStream, is_tls_record};
pub use hutong_tls::dialer::Dialer;
use hutong_tls::mistakes::{is_mistake, mistake};

/// This many bytes of an answer must arrive within a connection's timeout. A backup over a slow
/// link goes
/// on, but single bytes can't keep a caller waiting for ever.
const PROGRESS_BYTES: usize = 64 << 10;

/// A connection for questions of the peer protocol.
pub struct NodeConnection {
    address: String,
    stream: ClientStream,
    timeout: Duration,
    outstanding: Outstanding<()>,
    /// The other node's description of itself, from the handshake.
    pub hello: Hello,
}

impl NodeConnection {
    /// Connects to a shard, on a stream from `dialer`. The node must belong to the cluster with
    /// this id, unless the id is empty. A question fails if its answer, or 64 KiB of a long one,
    /// takes more than `timeout`.
    ///
    /// # Errors
    /// A message that names the address.
    pub fn open_by(
        dialer: &Dialer,
        host: &str,
        port: u16,
        cluster_id: &str,
        timeout: Duration,
    ) -> Result<NodeConnection> {
        let own = Hello::of_admin_client(cluster_id);
        NodeConnection::greet_by(dialer, host, port, own, timeout)?.map_err(|refusal| {
            let address = format!("{host}:{port}");
            let why = refusal.of_old_release(&address);
            anyhow!(why.unwrap_or_else(|| format!("{address} refuses: {}", refusal.why)))
        })
    }

    /// Connects to a shard and says hello once. An admin client's hello gets the name of this
    /// program's release. The inner error is the node's refusal.
    ///
    /// # Errors
    /// A message that names the address, if no node answers there.
    pub fn greet_by(
        dialer: &Dialer,
        host: &str,
        port: u16,
        mut own: Hello,
        timeout: Duration,
    ) -> Result<std::result::Result<NodeConnection, Refusal>> {
        if own.node == ADMIN_CLIENT {
            own.release = program::name().into();
        }
        let address = format!("{host}:{port}");
        let stream = dialer.dial(host, port, timeout)?;
        stream.socket().set_write_timeout(Some(timeout))?;
        let outstanding = Outstanding::new(1);
        let hello = own.clone();
        let mut connection = NodeConnection { address, stream, timeout, outstanding, hello };
        let answer = match connection.ask(&Request::Hello(own)) {
            Err(error) if is_tls_mistake(&error) => return Err(error),
            answer => answer.with_context(|| {
                format!("{host}:{port} doesn't answer as a node does: is it one of this release?")
            })?,
        };
        let answer =
            hello_answer(&answer).with_context(|| format!("{host}:{port} says nonsense"))?;
        Ok(answer.map(|hello| NodeConnection { hello, ..connection }))
    }

    /// The address as text.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends an admin client's request. The inner error is the node's refusal.
    ///
    /// # Errors
    /// A message that names the address, if no valid answer arrives in time.
    pub fn admin_call(&mut self, call: AdminCall) -> Result<Result<Vec<u8>, AdminRefusal>> {
        let address = self.address.clone();
        let question = Request::AdminCall(call);
        let answer = self.ask(&question).map_err(|error| match is_timeout(&error) {
            true => anyhow!(
                "{address} didn't answer in time. What was asked for may be done all the same: \
                 'hutong cluster status' tells"
            ),
            false => error,
        })?;
        let answer =
            admin_call::answer(&answer).with_context(|| format!("{address} says nonsense"))?;
        Ok(answer.map(<[u8]>::to_vec))
    }

    /// Sends a request, and returns the payload of the answer.
    ///
    /// # Errors
    /// A message that names the address, if no valid answer arrives in time.
    pub fn ask(&mut self, request: &Request<'_>) -> Result<Vec<u8>> {
        let address = &self.address;
        let serial = self.outstanding.ask(()).context("one question at a time")?;
        let mut payload = Vec::new();
        let mut frame = Vec::new();
        request.encode(&mut payload);
        duplex::put(&mut frame, FrameKind::Request, serial, &payload);
        let lost = || format!("lost the connection to {address}");
        self.stream.send(&frame).with_context(lost)?;
        let mut length = [0; 4];
        self.stream.read_until(&mut length, Instant::now() + self.timeout).with_context(lost)?;
        if is_tls_record(&length) {
            let why = "it expects TLS: give a command --ssl-ca, and a node --peer-certificate";
            return Err(mistake(why)).with_context(lost);
        }
        let bytes = u32::from_be_bytes(length) as usize;
        if bytes > FRAME_BYTES_MAX {
            bail!("{address} announces a frame of {bytes} bytes: it is no node of this release");
        }
        let mut received = length.to_vec();
        received.resize(length.len() + bytes, 0);
        for part in received[length.len()..].chunks_mut(PROGRESS_BYTES) {
            self.stream.read_until(part, Instant::now() + self.timeout).with_context(lost)?;
        }
        let nonsense = || format!("{address} says nonsense");
        let answer = Frames::new(&received, FRAME_BYTES_MAX).cut().with_context(nonsense)?;
        let answer =
            answer.filter(|frame| frame.kind == FrameKind::Answer).with_context(nonsense)?;
        self.outstanding.answered(answer.serial).with_context(nonsense)?;
        Ok(answer.payload.to_vec())
    }
}

/// Whether an error means that somebody has answered, but the two sides don't agree about TLS.
pub(crate) fn is_tls_mistake(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(is_mistake)
}

fn is_timeout(error: &anyhow::Error) -> bool {
    let cause = error.root_cause().downcast_ref::<std::io::Error>();
    // The kind of error for a read that takes too long depends on the system.
    cause.is_some_and(|cause| matches!(cause.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn an_answer_that_comes_byte_by_byte_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let node = thread::spawn(move || {
            let mut socket = listener.accept()?.0;
            socket.write_all(&2000_u32.to_be_bytes())?;
            (0..2000).try_for_each(|_| {
                thread::sleep(Duration::from_millis(5));
                socket.write_all(&[0])
            })
        });
        let dialer = Dialer::default();
        let timeout = Duration::from_millis(500);
        let error = NodeConnection::open_by(&dialer, "127.0.0.1", port, "", timeout).err().unwrap();
        assert!(is_timeout(&error), "{error:#}");
        assert!(node.join().unwrap().is_err(), "the whole answer was awaited");
    }
}
