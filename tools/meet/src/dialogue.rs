//! The sentences, who says them, and the errors if anything else is said.

use std::fmt;
use std::time::Duration;

use thiserror::Error;

use hutong_protocol::duplex::{Frame, FrameError, FrameKind, Serial, SerialError};

/// Zhang's question, which begins a meeting.
pub const EATEN: &str = "吃了没，您吶?";
/// Li's answer to [`EATEN`].
pub const JUST_NOW: &str = "刚吃。";
/// Li's first question.
pub const WHERE_TO: &str = "您这，嘛去？";
/// Zhang's answer to [`WHERE_TO`].
pub const A_STROLL: &str = "嗨！吃饱了溜溜弯儿。";
/// Li's second question. It is an invitation, but it needs an answer, too.
pub const COME_BY: &str = "有空家里坐坐啊。";
/// Zhang's answer to [`COME_BY`].
pub const RESPECTS: &str = "回头去给老太太请安！";
/// Both say this after the last meeting. It belongs to no meeting and isn't counted.
pub const FAREWELL: &str = "再见！";

/// The sentences of a meeting, in their order.
pub const MEETING: [&str; 6] = [EATEN, JUST_NOW, WHERE_TO, A_STROLL, COME_BY, RESPECTS];

/// One of the two men.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// The visitor, who begins each meeting.
    Zhang,
    /// The one who waits for him.
    Li,
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Who::Zhang => "Zhang",
            Who::Li => "Li",
        })
    }
}

/// Why one of them ends the talk: the other one did something wrong.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Wrong {
    /// He said another sentence than the expected one.
    #[error("said {said:?} where {due:?} was due")]
    Sentence {
        /// What he said, made printable and shortened.
        said: String,
        /// The expected sentence.
        due: &'static str,
    },
    /// He used a wrong serial.
    #[error("sent {0}")]
    Serial(#[from] SerialError),
    /// Li asked a question about a meeting that hadn't begun.
    #[error("asked {0:?} in a meeting that had not begun")]
    TooEarly(&'static str),
    /// Zhang began more meetings at a time than he had announced.
    #[error("began another meeting while {0} were under way, the most he had announced")]
    TooMany(u32),
    /// Zhang said farewell before he had answered all questions.
    #[error("said farewell and left {0} questions unanswered")]
    LeavesEarly(usize),
    /// The other program isn't `hutong-meet`, or has another version.
    #[error("{0}")]
    Stranger(String),
    /// Li refused to meet.
    #[error("refused to meet: {0}")]
    Refused(String),
    /// He sent bytes that aren't frames.
    #[error("doesn't speak hutong-meet: {0}")]
    NoFrames(#[from] FrameError),
    /// He closed the connection.
    #[error("went away in the middle of the talk")]
    Gone,
    /// He sent nothing for this long.
    #[error("has said nothing for {} s", .0.as_secs_f32())]
    Silent(Duration),
}

/// Checks that a sentence is exactly the expected one.
#[inline]
pub fn check(payload: &[u8], due: &'static str) -> Result<(), Wrong> {
    if payload == due.as_bytes() { Ok(()) } else { Err(wrong_sentence(payload, due)) }
}

#[cold]
fn wrong_sentence(payload: &[u8], due: &'static str) -> Wrong {
    let said = String::from_utf8_lossy(payload).chars().take(40).collect();
    Wrong::Sentence { said, due }
}

/// One sentence that was said during the talk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spoken {
    /// Who said it.
    pub who: Who,
    /// Whether it was a request or an answer.
    pub kind: FrameKind,
    /// The request's number.
    pub serial: Serial,
    /// The sentence itself.
    pub sentence: &'static str,
}

impl fmt::Display for Spoken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.kind {
            FrameKind::Request => "asks",
            FrameKind::Answer => "answers",
        };
        write!(f, "{:5} {verb:7} #{}  {}", self.who, self.serial, self.sentence)
    }
}

/// All sentences in the order in which a man said and heard them, or `None` if he keeps none.
#[derive(Debug)]
pub(crate) struct Transcript(pub Option<Vec<Spoken>>);

impl Transcript {
    pub fn note(&mut self, who: Who, kind: FrameKind, serial: Serial, sentence: &'static str) {
        if let Some(transcript) = &mut self.0 {
            transcript.push(Spoken { who, kind, serial, sentence });
        }
    }
}

/// One of the two men. The line calls him whenever he may speak, and for each frame that arrived.
pub(crate) trait Side: Send + 'static {
    /// The other one.
    const OTHER: Who;

    /// Adds what he says on his own initiative, if there is room for it.
    fn speak(&mut self, out: &mut Vec<u8>);

    /// Handles a request of the other one, and adds what he says in response.
    ///
    /// He can't refuse to listen, so he must limit himself how much this adds to `out`.
    fn hear_question(&mut self, frame: Frame<'_>, out: &mut Vec<u8>) -> Result<(), Wrong>;

    /// Handles the answer to a request of his own.
    fn hear_answer(&mut self, frame: Frame<'_>) -> Result<(), Wrong>;

    /// Whether he will neither say nor hear anything more. `out` may still have unsent bytes.
    fn is_done(&self) -> bool;

    /// How many meetings are complete, for an error message.
    fn progress(&self) -> String;
}

/// Says in words how many meetings are complete.
pub fn progress(complete: u64, meets: Option<u64>) -> String {
    match meets {
        None => "they had not agreed to meet yet".to_owned(),
        Some(meets) => format!("{complete} of {meets} meetings were complete"),
    }
}
