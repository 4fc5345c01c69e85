//! A record as a command or an endpoint gets it, and the outcome.

use hutong_protocol::kafka::share::Verdict;

pub struct Task {
    /// Standard input, or the body of a request.
    pub input: Vec<u8>,
    /// Variables of the environment, or headers. The names lack their prefix.
    pub fields: Vec<(&'static str, String)>,
}

/// A verdict, and its reason for the log.
pub type Outcome = (Verdict, String);
