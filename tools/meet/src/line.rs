//! The connection between the two: one TCP stream, one buffer for sending and one for receiving.
//!
//! Both may speak at any time. So both might have more to say than the other has room for. If
//! neither of them listened then, they would wait for each other forever. That can't happen,
//! because **each always listens**, whether or not he can send: a `Side` can't refuse a
//! frame. What he says in response waits in `out`. The number of meetings in progress limits how
//! much that is. Only what he says on his own initiative must wait for room. So both sockets are
//! emptied again and again, the other side can send, and the talk always continues.
//!
//! Neither socket blocks. If nothing could be sent or received, the task waits for its executor.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_lite::future::or;
use thiserror::Error;

use crate::dialogue::{Side, Who, Wrong};
use crate::executor::Socket;
use hutong_protocol::duplex::{FrameKind, Frames, HEAD_BYTES};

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
    /// How often he had to wait because nothing could be sent or received.
    pub waits: u64,
    /// The longest time from one read to the next.
    pub wait_max: Duration,
    /// The largest number of bytes that waited to be sent.
    pub unsent_bytes_max: usize,
}

/// One end of the connection.
struct Line<T> {
    socket: T,
    /// Received bytes that aren't handled yet are the first `heard_bytes` of this buffer.
    heard: Box<[u8]>,
    heard_bytes: usize,
    heard_at: Option<Instant>,
    /// Bytes that aren't sent yet are those from `sent_bytes` on.
    out: Vec<u8>,
    sent_bytes: usize,
    /// Whether the other side accepts no more bytes. What it sent before can still be received.
    deaf: bool,
    effort: Effort,
}

/// Runs the talk until `side` is done and everything that he said has been sent. `silence` is how
/// long to wait for the other side.
pub(crate) async fn talk<T: Socket>(
    stream: TcpStream,
    side: &mut impl Side,
    silence: Duration,
) -> Result<Effort, TalkError> {
    stream.set_nodelay(true)?;
    stream.set_nonblocking(true)?;
    let mut line = Line {
        socket: T::adopt(stream),
        heard: vec![0; HEARD_BYTES].into(),
        heard_bytes: 0,
        heard_at: None,
        out: Vec::with_capacity(HEARD_BYTES),
        sent_bytes: 0,
        deaf: false,
        effort: Effort::default(),
    };
    loop {
        side.speak(&mut line.out);
        match (side.is_done(), line.out.is_empty(), line.deaf) {
            (true, true, _) => return Ok(line.effort),
            // His last words can't be sent any more.
            (true, false, true) => return Err(blame(side, Wrong::Gone)),
            _ => {}
        }
        let exchange = poll_fn(|context| line.exchange(context, side).map(Some));
        let mut waited = false;
        // This only begins if the exchange has to wait.
        let patience = async {
            waited = true;
            T::sleep(silence).await;
            None
        };
        or(exchange, patience).await.ok_or_else(|| blame(side, Wrong::Silent(silence)))??;
        line.effort.waits += u64::from(waited);
    }
}

impl<T: Socket> Line<T> {
    /// Sends and receives once. Is pending if neither is possible.
    fn exchange(
        &mut self,
        context: &mut Context<'_>,
        side: &mut impl Side,
    ) -> Poll<Result<(), TalkError>> {
        let sent = self.send(context)?;
        let heard = !side.is_done() && self.listen(context, side)?;
        if sent || heard { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Sends as much as the socket accepts. Returns whether it accepted anything.
    fn send(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let unsent_bytes = self.out.len() - self.sent_bytes;
        self.effort.unsent_bytes_max = self.effort.unsent_bytes_max.max(unsent_bytes);
        if unsent_bytes == 0 || self.deaf {
            return Ok(false);
        }
        match self.socket.write(context, &self.out[self.sent_bytes..]) {
            Poll::Pending => return Ok(false),
            Poll::Ready(Err(error)) if gone(&error) => self.deaf = true,
            Poll::Ready(written) => {
                self.effort.writes += 1;
                self.sent_bytes += written?;
                if self.sent_bytes == self.out.len() {
                    self.out.clear();
                    self.sent_bytes = 0;
                } else if self.sent_bytes >= self.out.len() / 2 {
                    // The rest is now smaller than what was sent since the last move, so moving it
                    // is cheap.
                    self.out.drain(..self.sent_bytes);
                    self.sent_bytes = 0;
                }
            }
        }
        Ok(true)
    }

    /// Reads once and handles all complete frames. Returns whether anything was received.
    fn listen(
        &mut self,
        context: &mut Context<'_>,
        side: &mut impl Side,
    ) -> Result<bool, TalkError> {
        self.heard_bytes += match self.socket.read(context, &mut self.heard[self.heard_bytes..]) {
            Poll::Pending => return Ok(false),
            Poll::Ready(Ok(0)) => return Err(blame(side, Wrong::Gone)),
            Poll::Ready(Err(error)) if gone(&error) => return Err(blame(side, Wrong::Gone)),
            Poll::Ready(read) => read?,
        };
        self.effort.reads += 1;
        let now = Instant::now();
        let waited = now - self.heard_at.replace(now).unwrap_or(now);
        self.effort.wait_max = self.effort.wait_max.max(waited);
        self.hear(side).map_err(|wrong| blame(side, wrong))?;
        Ok(true)
    }

    fn hear(&mut self, side: &mut impl Side) -> Result<(), Wrong> {
        let mut frames = Frames::new(&self.heard[..self.heard_bytes], PAYLOAD_BYTES_MAX);
        while !side.is_done()
            && let Some(frame) = frames.cut()?
        {
            match frame.kind {
                FrameKind::Request => side.hear_question(frame, &mut self.out)?,
                FrameKind::Answer => side.hear_answer(frame)?,
            }
        }
        // The beginning of an incomplete frame moves to the front. Behind it, there is room for the
        // largest frame.
        let rest_bytes = frames.rest().len();
        self.heard.copy_within(self.heard_bytes - rest_bytes..self.heard_bytes, 0);
        self.heard_bytes = rest_bytes;
        Ok(())
    }
}

const _: () = assert!(HEARD_BYTES > 2 * (PAYLOAD_BYTES_MAX + HEAD_BYTES));

fn blame<S: Side>(side: &S, wrong: Wrong) -> TalkError {
    TalkError::Wrong { who: S::OTHER, wrong, progress: side.progress() }
}

/// Whether the error means that the other side has closed the connection.
fn gone(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted
    )
}

#[cfg(test)]
mod tests {
    use std::thread;

    use clap::ValueEnum;

    use hutong_protocol::duplex::{Frame, Serial, put};

    use super::*;
    use crate::executor::Executor;
    use crate::lane::{self, Manner, MeetError};

    /// Says `frames` frames of the largest size as soon as possible. Is done when he has heard as
    /// many.
    struct Talker {
        said: u32,
        heard: u32,
        frames: u32,
    }

    impl Side for Talker {
        const OTHER: Who = Who::Li;

        fn speak(&mut self, out: &mut Vec<u8>) {
            for serial in self.said..self.frames {
                put(out, FrameKind::Request, Serial::new(serial), &[7; PAYLOAD_BYTES_MAX]);
            }
            self.said = self.frames;
        }

        fn hear_question(&mut self, frame: Frame<'_>, _: &mut Vec<u8>) -> Result<(), Wrong> {
            assert_eq!((frame.serial.number(), frame.payload.len()), (self.heard, 256));
            self.heard += 1;
            Ok(())
        }

        fn hear_answer(&mut self, frame: Frame<'_>) -> Result<(), Wrong> {
            panic!("nobody answers: {frame:?}")
        }

        fn is_done(&self) -> bool {
            self.heard == self.frames
        }

        fn progress(&self) -> String {
            String::new()
        }
    }

    /// Each has more to say than fits into all buffers of the system.
    #[test]
    fn two_who_both_say_all_at_once_hear_each_other() {
        for &executor in Executor::value_variants() {
            let manner = Manner { executor, silence: Duration::from_secs(60), ..Manner::default() };
            let talkers = lane::connect().unwrap().map(|stream| {
                let side = Talker { said: 0, heard: 0, frames: 200_000 };
                thread::spawn(move || lane::run(stream, side, manner).unwrap().side)
            });
            for talker in talkers {
                let side = talker.join().unwrap();
                assert_eq!((side.said, side.heard), (200_000, 200_000));
            }
        }
    }

    #[test]
    fn last_words_that_reach_nobody_are_no_end() {
        for &executor in Executor::value_variants() {
            let [stream, other] = lane::connect().unwrap();
            drop(other);
            // This is more than the buffers hold, so he must notice that the other one is gone.
            let done = Talker { said: 0, heard: 250_000, frames: 250_000 };
            let ended = lane::run(stream, done, Manner { executor, ..Manner::default() });
            assert!(ended.err().as_ref().is_some_and(MeetError::is_gone));
        }
    }
}
