//! The connection between the two: one TCP stream, one buffer for sending and one for receiving.
//!
//! Both may speak at any time. So both might have more to say than the other has room for. If
//! neither of them listened then, they would wait for each other forever. That can't happen,
//! because **each always listens**, whether or not he can send: [`Side::hear`] can't refuse a
//! frame. What he says in response waits in `out`. The number of meetings in progress limits how
//! much that is. Only what he says on his own initiative must wait for room. So both sockets are
//! emptied again and again, the other side can send, and the talk always continues.
//!
//! Neither socket blocks. If nothing could be sent or received, the thread sleeps in `poll`.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use thiserror::Error;

use crate::dialogue::{Side, Who, Wrong};
use hutong_protocol::duplex::{FrameError, Frames};

/// The longest payload. No sentence and no reason for a refusal is longer.
pub const PAYLOAD_BYTES_MAX: usize = 256;

/// The size of the buffer for received bytes. A read returns no more.
const HEARD_BYTES: usize = 128 << 10;

/// How long to wait for a word from the other side by default.
pub const SILENCE: Duration = Duration::from_secs(10);

/// Why the talk ended too early.
#[derive(Debug, Error)]
pub enum TalkError {
    /// The other one did something wrong.
    #[error("{who} {wrong}; {progress}")]
    Wrong {
        /// Who did it.
        who: Who,
        /// What he did.
        wrong: Wrong,
        /// How many meetings were complete.
        progress: String,
    },
    /// The other one sent bytes that aren't frames.
    #[error("{who} doesn't speak hutong-meet: {error}; {progress}")]
    NoFrames {
        /// Who sent them.
        who: Who,
        /// What is wrong with the bytes.
        error: FrameError,
        /// How many meetings were complete.
        progress: String,
    },
    /// The connection was closed.
    #[error("{who} went away in the middle of the talk; {progress}")]
    Gone {
        /// Who closed it.
        who: Who,
        /// How many meetings were complete.
        progress: String,
    },
    /// Nothing was received for too long.
    #[error("{who} has said nothing for {} s; {progress}", silence.as_secs_f32())]
    Silent {
        /// Who is silent.
        who: Who,
        /// How long he was silent.
        silence: Duration,
        /// How many meetings were complete.
        progress: String,
    },
    /// A system call failed.
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
}

/// How much work the connection was for one side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effort {
    /// How many writes sent something.
    pub writes: u64,
    /// How many reads returned something.
    pub reads: u64,
    /// How often the thread had to sleep because nothing could be sent or received.
    pub waits: u64,
    /// The largest number of bytes that waited to be sent.
    pub unsent_bytes_max: usize,
}

/// One end of the connection.
#[derive(Debug)]
pub struct Line {
    stream: TcpStream,
    silence: Duration,
    /// Received bytes that aren't handled yet are the first `heard_bytes` of this buffer.
    heard: Box<[u8]>,
    heard_bytes: usize,
    /// Bytes that aren't sent yet are those from `sent_bytes` on.
    out: Vec<u8>,
    sent_bytes: usize,
    /// Whether the other side accepts no more bytes. What it sent before can still be received.
    deaf: bool,
    effort: Effort,
}

impl Line {
    /// A line over a connected stream. `silence` is how long to wait for the other side.
    pub fn new(stream: TcpStream, silence: Duration) -> io::Result<Line> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Line {
            stream,
            silence,
            heard: vec![0; HEARD_BYTES].into(),
            heard_bytes: 0,
            out: Vec::with_capacity(HEARD_BYTES),
            sent_bytes: 0,
            deaf: false,
            effort: Effort::default(),
        })
    }

    /// How much work the connection has been so far.
    pub fn effort(&self) -> Effort {
        self.effort
    }

    /// Runs the talk until `side` is done and everything that he said has been sent.
    pub fn talk<S: Side>(&mut self, side: &mut S) -> Result<(), TalkError> {
        loop {
            side.speak(&mut self.out);
            let sent = self.send()?;
            let heard = !side.is_done() && self.listen(side)?;
            if side.is_done() {
                match (self.out.is_empty(), self.deaf) {
                    (true, _) => return Ok(()),
                    // His last words can't be sent any more.
                    (false, true) => return Err(lost(side)),
                    (false, false) => {}
                }
            }
            if !sent && !heard {
                self.wait(side)?;
            }
        }
    }

    /// Sends as much as the socket accepts. Returns whether it accepted anything.
    fn send(&mut self) -> io::Result<bool> {
        let unsent_bytes = self.out.len() - self.sent_bytes;
        self.effort.unsent_bytes_max = self.effort.unsent_bytes_max.max(unsent_bytes);
        if unsent_bytes == 0 || self.deaf {
            return Ok(false);
        }
        match self.stream.write(&self.out[self.sent_bytes..]) {
            Ok(bytes) => {
                self.effort.writes += 1;
                self.sent_bytes += bytes;
                if self.sent_bytes == self.out.len() {
                    self.out.clear();
                    self.sent_bytes = 0;
                } else if self.sent_bytes >= self.out.len() / 2 {
                    // The rest is now smaller than what was sent since the last move, so moving it
                    // is cheap.
                    self.out.drain(..self.sent_bytes);
                    self.sent_bytes = 0;
                }
                Ok(true)
            }
            Err(error) if gone(&error) => {
                self.deaf = true;
                Ok(true)
            }
            Err(error) => later(error),
        }
    }

    /// Reads once and handles all complete frames. Returns whether anything was received.
    fn listen<S: Side>(&mut self, side: &mut S) -> Result<bool, TalkError> {
        match self.stream.read(&mut self.heard[self.heard_bytes..]) {
            Ok(0) => Err(lost(side)),
            Ok(bytes) => {
                self.effort.reads += 1;
                self.heard_bytes += bytes;
                self.hear(side)?;
                Ok(true)
            }
            Err(error) if gone(&error) => Err(lost(side)),
            Err(error) => Ok(later(error)?),
        }
    }

    fn hear<S: Side>(&mut self, side: &mut S) -> Result<(), TalkError> {
        let mut frames = Frames::new(&self.heard[..self.heard_bytes], PAYLOAD_BYTES_MAX);
        while !side.is_done() {
            match frames.cut() {
                Ok(Some(frame)) => {
                    if let Err(wrong) = side.hear(frame, &mut self.out) {
                        let progress = side.progress();
                        return Err(TalkError::Wrong { who: S::OTHER, wrong, progress });
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    let progress = side.progress();
                    return Err(TalkError::NoFrames { who: S::OTHER, error, progress });
                }
            }
        }
        // The beginning of an incomplete frame moves to the front. Behind it, there is room for the
        // largest frame.
        let rest_bytes = frames.rest().len();
        self.heard.copy_within(self.heard_bytes - rest_bytes..self.heard_bytes, 0);
        self.heard_bytes = rest_bytes;
        Ok(())
    }

    /// Sleeps until something can be received, or until unsent bytes can be sent.
    fn wait<S: Side>(&mut self, side: &S) -> Result<(), TalkError> {
        self.effort.waits += 1;
        let mut events = PollFlags::POLLIN;
        if !self.out.is_empty() && !self.deaf {
            events |= PollFlags::POLLOUT;
        }
        let timeout = PollTimeout::try_from(self.silence).unwrap_or(PollTimeout::MAX);
        match poll(&mut [PollFd::new(self.stream.as_fd(), events)], timeout) {
            Ok(0) => Err(TalkError::Silent {
                who: S::OTHER,
                silence: self.silence,
                progress: side.progress(),
            }),
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(error) => Err(TalkError::Io(error.into())),
        }
    }
}

const _: () = assert!(HEARD_BYTES > 2 * (PAYLOAD_BYTES_MAX + hutong_protocol::duplex::HEAD_BYTES));

fn lost<S: Side>(side: &S) -> TalkError {
    TalkError::Gone { who: S::OTHER, progress: side.progress() }
}

/// Whether the error means that the other side has closed the connection.
fn gone(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted
    )
}

/// Returns false if the call would only have blocked, and true if it can be repeated at once.
fn later(error: io::Error) -> io::Result<bool> {
    match error.kind() {
        ErrorKind::WouldBlock => Ok(false),
        // The call can be repeated at once.
        ErrorKind::Interrupted => Ok(true),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use hutong_protocol::duplex::{Frame, Kind, Serial, put};

    use super::*;

    /// Says `said` frames of the largest size as soon as possible, and hears as many.
    struct Talker {
        said: u32,
        heard: u32,
        frames: u32,
    }

    impl Side for Talker {
        const OTHER: Who = Who::Li;

        fn speak(&mut self, out: &mut Vec<u8>) {
            for serial in self.said..self.frames {
                put(out, Kind::Request, Serial::new(serial), &[7; PAYLOAD_BYTES_MAX]);
            }
            self.said = self.frames;
        }

        fn hear(&mut self, frame: Frame<'_>, _: &mut Vec<u8>) -> Result<(), Wrong> {
            assert_eq!((frame.serial.number(), frame.payload.len()), (self.heard, 256));
            self.heard += 1;
            Ok(())
        }

        fn is_done(&self) -> bool {
            self.heard == self.frames
        }

        fn progress(&self) -> String {
            String::new()
        }
    }

    fn lines() -> [Line; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let one = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let other = listener.accept().unwrap().0;
        [one, other].map(|stream| Line::new(stream, Duration::from_secs(60)).unwrap())
    }

    /// Each has more to say than fits into all buffers of the system.
    #[test]
    fn two_who_both_say_all_at_once_hear_each_other() {
        thread::scope(|scope| {
            for mut line in lines() {
                scope.spawn(move || {
                    let mut side = Talker { said: 0, heard: 0, frames: 200_000 };
                    line.talk(&mut side).unwrap();
                    assert_eq!(side.heard, side.said);
                });
            }
        });
    }

    #[test]
    fn last_words_that_reach_nobody_are_no_end() {
        let [mut line, other] = lines();
        // This is more than the buffers hold, so that he must notice that the other one is gone.
        line.out = vec![0; 64 << 20];
        drop(other);
        let mut done = Talker { said: 0, heard: 0, frames: 0 };
        assert!(matches!(line.talk(&mut done), Err(TalkError::Gone { .. })));
    }
}
