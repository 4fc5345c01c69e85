//! Zhang visits Li and begins each meeting. His clock counts.

use std::time::{Duration, Instant};

use hutong_protocol::duplex::{Frame, FrameKind, Incoming, Outstanding, Serial, put};

use crate::dialogue::{
    A_STROLL, COME_BY, EATEN, FAREWELL, JUST_NOW, RESPECTS, Side, Transcript, WHERE_TO, Who, Wrong,
    check, progress,
};
use crate::hello::{Plan, decode_answer};

/// How many unsent bytes stop him from beginning more meetings. That way, the data that he sends
/// and receives stays in the CPU's cache, and his answers don't wait behind many greetings.
pub const SPEAK_BYTES: usize = 64 << 10;

/// What a request of his asked.
#[derive(Clone, Copy, Debug)]
enum Asked {
    Hello,
    Eaten,
    Farewell,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Arriving,
    Agreeing,
    Meeting,
    Leaving,
    Gone,
}

/// Zhang's side of the talk.
#[derive(Debug)]
pub(crate) struct Zhang {
    plan: Plan,
    stage: Stage,
    asked: Outstanding<Asked>,
    incoming: Incoming,
    /// How many meetings he has begun, how many answers he got to that, and how many of Li's
    /// questions he has answered.
    begun: u64,
    answers: u64,
    questions: u64,
    clock: Instant,
    /// The time from before the first sentence until Li's farewell, which says that he has heard
    /// the last one.
    pub elapsed: Duration,
    pub transcript: Transcript,
}

impl Zhang {
    /// Zhang before he has said anything. With `transcript`, he remembers every sentence.
    pub fn new(plan: Plan, transcript: bool) -> Zhang {
        Zhang {
            plan,
            stage: Stage::Arriving,
            asked: Outstanding::new(plan.in_flight),
            incoming: Incoming::default(),
            begun: 0,
            answers: 0,
            questions: 0,
            clock: Instant::now(),
            elapsed: Duration::ZERO,
            transcript: Transcript(transcript.then(Vec::new)),
        }
    }

    /// How many meetings are complete for him: he has heard everything and answered everything.
    fn complete(&self) -> u64 {
        self.answers.min(self.questions / 2)
    }

    fn ask(&mut self, what: Asked, words: &[u8], out: &mut Vec<u8>) -> Serial {
        let serial = self.asked.ask(what).expect("he looks for room before he asks");
        put(out, FrameKind::Request, serial, words);
        serial
    }
}

impl Side for Zhang {
    const OTHER: Who = Who::Li;

    fn speak(&mut self, out: &mut Vec<u8>) {
        match self.stage {
            Stage::Arriving => {
                self.ask(Asked::Hello, &self.plan.encode(), out);
                self.stage = Stage::Agreeing;
            }
            Stage::Meeting if self.complete() == self.plan.meets => {
                self.ask(Asked::Farewell, FAREWELL.as_bytes(), out);
                self.stage = Stage::Leaving;
            }
            Stage::Meeting => {
                let end = self.complete() + u64::from(self.plan.in_flight);
                let end = end.min(self.plan.meets);
                // The window can be full earlier, if Li answers newer greetings before the oldest
                // one.
                while self.begun < end && !self.asked.is_full() && out.len() < SPEAK_BYTES {
                    let serial = self.ask(Asked::Eaten, EATEN.as_bytes(), out);
                    self.transcript.note(Who::Zhang, FrameKind::Request, serial, EATEN);
                    self.begun += 1;
                }
            }
            Stage::Agreeing | Stage::Leaving | Stage::Gone => {}
        }
    }

    fn hear_answer(&mut self, frame: Frame<'_>) -> Result<(), Wrong> {
        match self.asked.answered(frame.serial)? {
            Asked::Eaten => {
                check(frame.payload, JUST_NOW)?;
                self.transcript.note(Who::Li, FrameKind::Answer, frame.serial, JUST_NOW);
                self.answers += 1;
            }
            Asked::Hello => {
                decode_answer(frame.payload)?;
                self.stage = Stage::Meeting;
                self.clock = Instant::now();
            }
            Asked::Farewell => {
                check(frame.payload, FAREWELL)?;
                self.elapsed = self.clock.elapsed();
                self.stage = Stage::Gone;
            }
        }
        Ok(())
    }

    fn hear_question(&mut self, frame: Frame<'_>, out: &mut Vec<u8>) -> Result<(), Wrong> {
        self.incoming.check(frame.serial)?;
        let (question, answer) = if self.questions.is_multiple_of(2) {
            (WHERE_TO, A_STROLL)
        } else {
            (COME_BY, RESPECTS)
        };
        check(frame.payload, question)?;
        if self.questions / 2 >= self.begun {
            return Err(Wrong::TooEarly(question));
        }
        self.questions += 1;
        put(out, FrameKind::Answer, frame.serial, answer.as_bytes());
        self.transcript.note(Who::Li, FrameKind::Request, frame.serial, question);
        self.transcript.note(Who::Zhang, FrameKind::Answer, frame.serial, answer);
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.stage == Stage::Gone
    }

    fn progress(&self) -> String {
        let agreed = !matches!(self.stage, Stage::Arriving | Stage::Agreeing);
        progress(self.complete(), agreed.then_some(self.plan.meets))
    }
}
