//! A client's connection, in plain text or with TLS. Nothing here waits for the socket.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};

use hutong_tls::records::RECORD_BYTES_MAX;
use hutong_tls::server::{HANDSHAKE_BYTE, Handshake};
use hutong_tls::session::Session;

/// A socket, and how far its TLS has come.
pub(super) struct Stream {
    pub socket: TcpStream,
    handshake: Option<Box<Handshake>>,
    /// The bytes that the TLS handshake has yet to send.
    reply: Vec<u8>,
    session: Option<Session>,
    is_new: bool,
    /// Whether its client speaks plain text to a server with TLS.
    pub lacks_tls: bool,
}

impl Stream {
    /// With a handshake, the client must speak TLS.
    pub fn new(socket: TcpStream, handshake: Option<Handshake>) -> Stream {
        let (handshake, reply) = (handshake.map(Box::new), Vec::new());
        Stream { socket, handshake, reply, session: None, is_new: true, lacks_tls: false }
    }

    /// Whether a read can only go on once the socket takes bytes.
    pub fn must_write(&self) -> bool {
        !self.reply.is_empty()
    }

    /// Appends what has arrived. Returns how much that is, which is 0 at the end.
    pub fn receive(&mut self, into: &mut Vec<u8>) -> io::Result<usize> {
        let mut piece = [0; RECORD_BYTES_MAX];
        self.shake_hands(&mut piece)?;
        let read = match &mut self.session {
            Some(session) => session.read(&mut piece, |wire| self.socket.read(wire))?,
            None => self.socket.read(&mut piece)?,
        };
        into.extend_from_slice(&piece[..read]);
        Ok(read)
    }

    /// Succeeds once no handshake is under way.
    fn shake_hands(&mut self, wire: &mut [u8]) -> io::Result<()> {
        if self.is_new && self.handshake.is_some() && self.socket.peek(&mut wire[..1])? > 0 {
            self.is_new = false;
            self.lacks_tls = wire[0] != HANDSHAKE_BYTE;
            if self.lacks_tls {
                self.handshake = None;
            }
        }
        self.send_reply()?;
        let Some(handshake) = &mut self.handshake else { return Ok(()) };
        let read = self.socket.read(wire)?;
        if read == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let step = handshake.step(&wire[..read], &mut self.reply);
        // If the TLS handshake has failed, the reply to send is its alert.
        let (sent, done) = (self.send_reply(), step?);
        let Some((session, _)) = done else { return sent.and(Err(ErrorKind::WouldBlock.into())) };
        self.session = Some(session);
        self.handshake = None;
        sent
    }

    fn send_reply(&mut self) -> io::Result<()> {
        while !self.reply.is_empty() {
            let sent = self.socket.write(&self.reply)?;
            self.reply.drain(..sent);
        }
        Ok(())
    }

    /// Sends the bytes from `sent` on, and counts them. It succeeds when all have left, and the
    /// client knows that no more will come.
    pub fn send_last(&mut self, bytes: &[u8], sent: &mut usize) -> io::Result<()> {
        while *sent < bytes.len() {
            let rest = &bytes[*sent..];
            *sent += match &mut self.session {
                Some(session) => {
                    session.send(&mut self.socket)?;
                    session.write(&[IoSlice::new(rest)])?
                }
                None => self.socket.write(rest)?,
            };
        }
        if let Some(session) = &mut self.session {
            session.close();
            session.send(&mut self.socket)?;
        }
        self.socket.shutdown(Shutdown::Write)
    }
}
