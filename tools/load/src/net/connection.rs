//! One non-blocking connection. It queues bytes to send, and splits what it receives into frames.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;

use anyhow::Result;

use super::renewal::Renewal;
use hutong_protocol::limits::FRAME_BYTES_MAX;
use hutong_tls::records::{PLAIN_BYTES_MAX, RECORD_BYTES_MAX};
use hutong_tls::sender::Sender;
use hutong_tls::session::Session;

/// The least number of bytes that a read asks for.
const READ_BYTES_MIN: usize = 16 << 10;
/// The most that a read asks for, unless a frame is larger.
const READ_BYTES_MAX: usize = 512 << 10;
/// With this many unsent bytes, a connection gets no more requests until some have been sent.
pub const UNSENT_BYTES_MAX: usize = 256 << 10;
/// The largest response. It may be larger than the largest request that a broker accepts, because
/// there are more fields around the records.
const ANSWER_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;

/// A connection. Its memory grows with the bytes in flight and isn't freed again.
pub struct Connection {
    stream: TcpStream,
    tls: Option<Box<Session>>,
    /// The SASL session, if it has an end.
    renewal: Option<Box<Renewal>>,
    out: Vec<u8>,
    sent: usize,
    /// How many bytes of `out` may be sent. They are whole frames. The rest may have to wait for a
    /// new login.
    released: usize,
    /// Whether the socket had no room for all of the last flush. Nothing more is sealed then,
    /// because the records would only pile up.
    is_blocked: bool,
    input: Vec<u8>,
    /// How many bytes of `input` are filled.
    filled: usize,
}

impl Connection {
    /// Takes over a connected socket, whose handshake and login are done.
    ///
    /// # Errors
    /// The system's error, if the socket is closed.
    pub fn new(
        stream: TcpStream,
        tls: Option<Session>,
        renewal: Option<Renewal>,
    ) -> io::Result<Connection> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Connection {
            stream,
            tls: tls.map(Box::new),
            renewal: renewal.map(Box::new),
            out: Vec::new(),
            sent: 0,
            released: 0,
            is_blocked: false,
            input: Vec::new(),
            filled: 0,
        })
    }

    /// The socket, so that a poller can watch it.
    pub fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// The buffer for requests. The next [`Connection::flush`] sends them.
    pub fn out(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Appends bytes to the requests. With TLS, whole records of them go straight to the session,
    /// which saves a copy of a large batch.
    pub fn put(&mut self, mut bytes: &[u8]) {
        // A new login may have to come before these bytes.
        if let (Some(tls), None, false) = (&mut self.tls, &self.renewal, self.is_blocked) {
            while bytes.len() >= PLAIN_BYTES_MAX {
                let earlier = &self.out[self.sent..];
                let pieces = [IoSlice::new(earlier), IoSlice::new(&bytes[..PLAIN_BYTES_MAX])];
                // A session that fails is closed, which the next flush reports.
                let Ok(taken) = tls.write(&pieces) else { break };
                self.sent += taken.min(earlier.len());
                bytes = &bytes[taken.saturating_sub(earlier.len())..];
            }
        }
        self.out.extend_from_slice(bytes);
    }

    /// How many bytes wait to be sent.
    pub fn unsent(&self) -> usize {
        self.out.len() - self.sent + self.tls.as_ref().map_or(0, |tls| tls.unsent())
    }

    /// Whether further requests must wait until some bytes have been sent.
    pub fn is_full(&self) -> bool {
        self.unsent() >= UNSENT_BYTES_MAX
    }

    /// Sends as much as the kernel accepts. Returns true if nothing waits for room in the socket.
    ///
    /// # Errors
    /// The connection is closed or broken.
    pub fn flush(&mut self) -> io::Result<bool> {
        self.release()?;
        let is_done = loop {
            match self.write_released() {
                Ok(()) => break true,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        };
        self.is_blocked = !is_done;
        self.move_up();
        Ok(is_done)
    }

    /// Lets new requests go, unless a login must come first. An idle connection needs none: brokers
    /// only mind the end of a session when the next request comes.
    fn release(&mut self) -> io::Result<()> {
        if let Some(renewal) = &mut self.renewal
            && self.released < self.out.len()
        {
            if let Some(request) = renewal.next_request()? {
                let at = self.released;
                self.released += request.len();
                self.out.splice(at..at, request);
            }
            if renewal.is_under_way() {
                return Ok(());
            }
        }
        self.released = self.out.len();
        Ok(())
    }

    /// Writes until the kernel has all released bytes.
    fn write_released(&mut self) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            if self.is_blocked {
                tls.send(&mut Sender(&self.stream))?;
            }
            // All requests are sealed first, so that they take few system calls.
            while self.sent < self.released {
                self.sent += tls.write(&[IoSlice::new(&self.out[self.sent..self.released])])?;
            }
            return tls.send(&mut Sender(&self.stream));
        }
        while self.sent < self.released {
            match self.stream.write(&self.out[self.sent..self.released])? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.sent += count,
            }
        }
        Ok(())
    }

    /// Removes bytes that were sent from the front of the buffer once they are more than half of
    /// it.
    fn move_up(&mut self) {
        if self.sent > self.out.len() / 2 {
            self.out.copy_within(self.sent.., 0);
            self.out.truncate(self.out.len() - self.sent);
            self.released -= self.sent;
            self.sent = 0;
        }
    }

    /// Reads what has arrived, at least up to the end of the next frame. The poller reports the
    /// socket again if there is more.
    ///
    /// # Errors
    /// The connection is closed or broken. The error is `UnexpectedEof` if the broker closed it.
    pub fn read(&mut self) -> io::Result<()> {
        // Whether these bytes can be a frame is for `frames` to say.
        let want = match next_frame_bytes(&self.input[..self.filled]) {
            Ok(Some(frame)) => frame.saturating_sub(self.filled),
            _ => 0,
        };
        // Records are longer than their plain text, and the last one may go on behind the frame.
        let for_tls = if self.tls.is_some() { want / 64 + RECORD_BYTES_MAX } else { 0 };
        let space = want.max(READ_BYTES_MIN) + for_tls;
        if self.input.len() - self.filled < space {
            self.input.resize(self.filled + space, 0);
        }
        let mut is_full = false;
        let mut receive = |room: &mut [u8]| {
            self.stream.read(room).inspect(|count| is_full = *count == room.len())
        };
        let room = &mut self.input[self.filled..];
        let read = match &mut self.tls {
            Some(tls) => tls.read(room, receive),
            None => receive(room),
        };
        match read {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                self.filled += count;
                if is_full && self.input.len() < READ_BYTES_MAX {
                    let doubled = self.input.len() * 2;
                    self.input.resize(doubled, 0);
                }
                Ok(())
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) =>
            {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Passes each complete frame to `take`, without its length prefix, and removes it from the
    /// buffer. A flush must follow while bytes are unsent, because they may wait for a login.
    ///
    /// # Errors
    /// The bytes can't be a frame, or `take` returned an error. Both end the loop.
    pub fn frames(&mut self, mut take: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let mut at = 0;
        while let Some(frame) = next_frame_bytes(&self.input[at..self.filled])? {
            if self.filled - at < frame {
                break;
            }
            let response = &self.input[at + 4..at + frame];
            let is_of_login = match &mut self.renewal {
                Some(renewal) => renewal.takes(response)?,
                None => false,
            };
            if !is_of_login {
                take(response)?;
            }
            at += frame;
        }
        self.remove(at);
        Ok(())
    }

    /// Passes what was received to `take`, which returns how many bytes its first message has, or 0
    /// if that isn't complete yet. This is for protocols that have other frames than Kafka's.
    ///
    /// # Errors
    /// `take` returned an error.
    pub fn messages(&mut self, mut take: impl FnMut(&[u8]) -> Result<usize>) -> Result<()> {
        let mut at = 0;
        loop {
            match take(&self.input[at..self.filled])? {
                0 => break,
                bytes => at += bytes,
            }
        }
        self.remove(at);
        Ok(())
    }

    /// Removes handled bytes from the front of the buffer.
    fn remove(&mut self, bytes: usize) {
        self.input.copy_within(bytes..self.filled, 0);
        self.filled -= bytes;
    }
}

/// The size of the frame at the front, including its length prefix. `None` if the prefix isn't
/// complete yet.
fn next_frame_bytes(bytes: &[u8]) -> io::Result<Option<usize>> {
    let Some(prefix) = bytes.first_chunk::<4>() else { return Ok(None) };
    let body = i32::from_be_bytes(*prefix);
    match usize::try_from(body) {
        Ok(body) if body <= ANSWER_BYTES_MAX => Ok(Some(4 + body)),
        _ => Err(io::Error::new(
            ErrorKind::InvalidData,
            format!("it announced an answer of {body} bytes; is it a Kafka broker?"),
        )),
    }
}
