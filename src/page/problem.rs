//! Why a request has no answer, as a status of HTTP and a sentence for the visitor.

use hutong_client::connection::{ClientError, code_of, is_denial};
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
    /// The cluster can't tell now. Another try may work.
    Unavailable(String),
}

impl From<anyhow::Error> for Problem {
    fn from(error: anyhow::Error) -> Problem {
        match code_of(&error) {
            Some(code) if is_denial(code) => Problem::Forbidden(format!("{error:#}")),
            _ => Problem::Unavailable(format!("{error:#}")),
        }
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Problem {
        Problem::Unavailable(error.to_string())
    }
}

impl From<Problem> for Response {
    fn from(problem: Problem) -> Response {
        match problem {
            Problem::Bad(why) => Response::error(400, why),
            Problem::Unknown(why) => Response::error(401, why),
            Problem::Forbidden(why) => Response::error(403, why),
            Problem::Missing(why) => Response::error(404, why),
            Problem::Unavailable(why) => Response::error(503, why),
        }
    }
}
