//! A *task*, which is a record in the form that a command or an endpoint gets, and the outcome of
//! one try to process it.

use std::time::Duration;

pub struct Task {
    /// The command's standard input, or the body of the HTTP request.
    pub input: Vec<u8>,
    /// The command's environment variables, or the request's headers. The names lack the prefix
    /// `HUTONG_` or `Hutong-`.
    pub fields: Vec<(&'static str, String)>,
}

/// How one try of a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Accepted,
    Rejected,
    /// The worker itself has ended the job, or can't send it, so the try says nothing about the
    /// endpoint.
    Abandoned,
    /// The try has exceeded `--job-timeout`, or ended with an HTTP status or an exit code that asks
    /// for another delivery.
    Failed,
    /// The connection broke before the answer was complete. The job may have crashed the server.
    Unanswered,
    /// The endpoint answered with HTTP status 502. A proxy does that when the server behind it
    /// crashes or is down.
    BadGateway,
    /// The endpoint answered with HTTP status 503 (Service Unavailable).
    Unavailable,
    /// The endpoint answered with HTTP status 429 (Too Many Requests).
    Throttled,
    /// The HTTP request wasn't sent, because no connection could be made.
    Unreached,
}

impl Ending {
    /// Whether the try may have ended in a crash of the server. One bad job can cause that for all
    /// jobs that run with it.
    pub fn may_be_crash(self) -> bool {
        matches!(self, Ending::Unanswered | Ending::BadGateway)
    }

    /// Whether the endpoint was unavailable for the job, and so has neither accepted nor failed it.
    pub fn is_refusal(self) -> bool {
        use Ending::{BadGateway, Throttled, Unavailable, Unreached};
        matches!(self, BadGateway | Unavailable | Throttled | Unreached)
    }
}

pub struct JobOutcome {
    pub ending: Ending,
    /// Why the try has ended in this way, in words for the log.
    pub why: String,
    /// The pause for which the endpoint has asked.
    pub retry_after: Option<Duration>,
}

impl JobOutcome {
    pub fn new(ending: Ending, why: impl Into<String>) -> JobOutcome {
        JobOutcome { ending, why: why.into(), retry_after: None }
    }
}
