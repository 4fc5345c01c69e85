//! Li waits in the lane. In each meeting he answers Zhang's question and asks two of his own.

use std::time::{Duration, Instant};

use hutong_protocol::duplex::{Frame, FrameKind, Incoming, Outstanding, put};

use crate::dialogue::{
    A_STROLL, COME_BY, EATEN, FAREWELL, JUST_NOW, RESPECTS, Side, Transcript, WHERE_TO, Who, Wrong,
    check, progress,
};
use crate::hello::{Plan, encode_answer};

/// How many meetings a transcript may have.
pub const TRANSCRIPT_MEETS_MAX: u64 = 1000;

/// What a request of his asked.
#[derive(Clone, Copy, Debug)]
enum Asked {
    WhereTo,
    ComeBy,
}

/// Li's side of the talk.
#[derive(Debug)]
pub(crate) struct Li {
    /// How many meetings he wants. `None` means as many as Zhang proposes.
    meets: Option<u64>,
    /// The plan, once both have agreed.
    pub plan: Option<Plan>,
    asked: Outstanding<Asked>,
    incoming: Incoming,
    /// How many meetings Zhang has begun, and how many answers he has given.
    begun: u64,
    answers: u64,
    /// Why he refused to meet, if he did.
    pub refused: Option<String>,
    done: bool,
    clock: Instant,
    /// The time from his agreement to his farewell.
    pub elapsed: Duration,
    pub transcript: Transcript,
}

impl Li {
    /// Li while he waits. He wants exactly `meets` meetings if that is given, or else as many as
    /// Zhang proposes. With `transcript`, he remembers every sentence, and refuses more than
    /// [`TRANSCRIPT_MEETS_MAX`] meetings.
    pub fn new(meets: Option<u64>, transcript: bool) -> Li {
        Li {
            meets,
            plan: None,
            // A placeholder. He asks nothing before there is a plan, and then this is replaced.
            asked: Outstanding::new(1),
            incoming: Incoming::default(),
            begun: 0,
            answers: 0,
            refused: None,
            done: false,
            clock: Instant::now(),
            elapsed: Duration::ZERO,
            transcript: Transcript(transcript.then(Vec::new)),
        }
    }

    /// Whether he agrees to this plan. The error is his reason to refuse.
    fn agree(&self, plan: Plan) -> Result<(), String> {
        match self.meets {
            Some(meets) if meets != plan.meets => {
                Err(format!("Zhang wants {} meetings, and Li waits for {meets}", plan.meets))
            }
            _ if self.transcript.0.is_some() && plan.meets > TRANSCRIPT_MEETS_MAX => Err(format!(
                "Zhang wants {} meetings, and Li prints, which he does for up to \
                 {TRANSCRIPT_MEETS_MAX}",
                plan.meets
            )),
            _ => Ok(()),
        }
    }

    fn hear_hello(&mut self, frame: Frame<'_>, out: &mut Vec<u8>) -> Result<(), Wrong> {
        let plan = Plan::decode(frame.payload)?;
        let agreed = self.agree(plan);
        put(out, FrameKind::Answer, frame.serial, &encode_answer(&agreed));
        self.done = agreed.is_err();
        self.refused = agreed.err();
        self.asked = Outstanding::new(2 * plan.in_flight);
        self.plan = Some(plan);
        self.clock = Instant::now();
        Ok(())
    }
}

impl Side for Li {
    const OTHER: Who = Who::Zhang;

    /// He only speaks in response to Zhang.
    fn speak(&mut self, _: &mut Vec<u8>) {}

    fn hear_question(&mut self, frame: Frame<'_>, out: &mut Vec<u8>) -> Result<(), Wrong> {
        self.incoming.check(frame.serial)?;
        let Some(plan) = self.plan else { return self.hear_hello(frame, out) };
        if self.begun == plan.meets {
            check(frame.payload, FAREWELL)?;
            if !self.asked.is_empty() {
                return Err(Wrong::LeavesEarly(self.asked.len()));
            }
            put(out, FrameKind::Answer, frame.serial, FAREWELL.as_bytes());
            self.elapsed = self.clock.elapsed();
            self.done = true;
            return Ok(());
        }
        check(frame.payload, EATEN)?;
        let under_way = || Wrong::TooMany(plan.in_flight);
        let where_to = self.asked.ask(Asked::WhereTo).ok_or_else(under_way)?;
        let come_by = self.asked.ask(Asked::ComeBy).ok_or_else(under_way)?;
        put(out, FrameKind::Answer, frame.serial, JUST_NOW.as_bytes());
        put(out, FrameKind::Request, where_to, WHERE_TO.as_bytes());
        put(out, FrameKind::Request, come_by, COME_BY.as_bytes());
        self.begun += 1;
        self.transcript.note(Who::Zhang, FrameKind::Request, frame.serial, EATEN);
        self.transcript.note(Who::Li, FrameKind::Answer, frame.serial, JUST_NOW);
        self.transcript.note(Who::Li, FrameKind::Request, where_to, WHERE_TO);
        self.transcript.note(Who::Li, FrameKind::Request, come_by, COME_BY);
        Ok(())
    }

    fn hear_answer(&mut self, frame: Frame<'_>) -> Result<(), Wrong> {
        let due = match self.asked.answered(frame.serial)? {
            Asked::WhereTo => A_STROLL,
            Asked::ComeBy => RESPECTS,
        };
        check(frame.payload, due)?;
        self.answers += 1;
        self.transcript.note(Who::Zhang, FrameKind::Answer, frame.serial, due);
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.done
    }

    fn progress(&self) -> String {
        progress(self.answers / 2, self.plan.map(|plan| plan.meets))
    }
}
