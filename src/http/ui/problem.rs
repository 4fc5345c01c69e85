//! Why a request has no answer, as a status of HTTP and a sentence for the visitor.

use hutong_client::connection::{ClientError, code_of, is_denial, without_code};
use hutong_client::records::retry::is_final;
use hutong_client::registry::Failure;
use hutong_node::http::Response;

/// The result of everything that answers a browser.
pub type Result<T> = std::result::Result<T, Problem>;

/// Why a request has no answer.
#[derive(Debug)]
pub enum Problem {
    /// The request is wrong.
    Bad(String),
    /// The visitor must log in.
    Unknown(String),
    Forbidden(String),
    Missing(String),
    /// The change has an effect that the visitor must accept first.
    Unconfirmed(String),
    /// The cluster can't tell now. Another try may work.
    Unavailable(String),
}

impl From<anyhow::Error> for Problem {
    fn from(error: anyhow::Error) -> Problem {
        let why = without_code(&error);
        match code_of(&error) {
            Some(code) if is_denial(code) => Problem::Forbidden(why),
            Some(_) if is_final(&error) => Problem::Bad(why),
            _ => Problem::Unavailable(why),
        }
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Problem {
        Problem::Unavailable(error.to_string())
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Problem {
        let why = failure.to_string();
        match failure {
            _ if failure.is_not_found() => Problem::Missing(why),
            // A 401 is about the node's login at the registry, and must not end the visitor's.
            _ if failure.is_denied() => Problem::Forbidden(why),
            _ if failure.may_pass() => Problem::Unavailable(why),
            _ => Problem::Bad(why),
        }
    }
}

impl Problem {
    /// The HTTP status and the error message for the visitor.
    pub fn told(&self) -> (u16, &str) {
        match self {
            Problem::Bad(why) => (400, why),
            Problem::Unknown(why) => (401, why),
            Problem::Forbidden(why) => (403, why),
            Problem::Missing(why) => (404, why),
            Problem::Unconfirmed(why) => (409, why),
            Problem::Unavailable(why) => (503, why),
        }
    }
}

impl From<Problem> for Response {
    fn from(problem: Problem) -> Response {
        let (status, why) = problem.told();
        Response::error(status, why)
    }
}
