//! A record as a command or an endpoint gets it, and the outcome of one try.

use std::time::Duration;

pub struct Task {
    /// Standard input, or the body of a request.
    pub input: Vec<u8>,
    /// Variables of the environment, or headers. The names lack their prefix.
    pub fields: Vec<(&'static str, String)>,
}

/// How one try of a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Accepted,
    Rejected,
    /// The worker has ended the job, or can't send it. That says nothing about the endpoint.
    Abandoned,
    /// A status or an exit code that releases the record, or `--job-timeout`.
    Failed,
    /// The connection broke before the answer was complete. The job may have crashed the server.
    Unanswered,
    /// Status 502, which is how a proxy tells of such a crash, and of a server that is down.
    BadGateway,
    /// Status 503.
    Unavailable,
    /// Status 429.
    Throttled,
    /// The request wasn't sent.
    Unreached,
}

impl Ending {
    /// Whether one job can cause this for the jobs beside it.
    pub fn may_be_crash(self) -> bool {
        matches!(self, Ending::Unanswered | Ending::BadGateway)
    }

    /// Whether the endpoint has turned the job away without a judgement.
    pub fn is_refusal(self) -> bool {
        use Ending::{BadGateway, Throttled, Unavailable, Unreached};
        matches!(self, BadGateway | Unavailable | Throttled | Unreached)
    }
}

pub struct Outcome {
    pub ending: Ending,
    /// The reason, for the log.
    pub why: String,
    /// The pause for which the endpoint has asked.
    pub retry_after: Option<Duration>,
}

impl Outcome {
    pub fn new(ending: Ending, why: impl Into<String>) -> Outcome {
        Outcome { ending, why: why.into(), retry_after: None }
    }
}
